//! The health checks: whether this node is ready, and whether it may stop.

use std::time::Duration;

use tokio::time::Instant;

use super::{Monitor, NodeState};
use crate::api::Broker;
use crate::api::cluster::node_report::min_isr_of;
use crate::api::cluster::quorum_sample::{QuorumSample, sample_quorum_within};
use crate::config::Layers;
use crate::metadata::racks::RackRules;
use crate::metadata::{MetadataImage, Partition};
use crate::telemetry::text::{counted, id_list};
use crate::types::TopicName;
use crate::types::{Ms, NodeId};

/// The most partitions that a reason names.
const EXAMPLES_MAX: usize = 5;
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);
/// A voter that has had the whole metadata log within this time is given until then to respond again.
const CAUGHT_UP_MS_MAX: Ms = 2000;
const VOTER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why a check fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reason {
    /// A stable name for scripts.
    pub(crate) code: &'static str,
    pub(crate) message: String,
}

fn reason(code: &'static str, message: impl Into<String>) -> Reason {
    Reason { code, message: message.into() }
}

/// The result of a check. It passes if there are no reasons.
#[derive(Default)]
pub(crate) struct Verdict {
    pub(crate) reasons: Vec<Reason>,
    /// Consequences that waiting would not avoid.
    pub(crate) warnings: Vec<Reason>,
}

impl From<Vec<Reason>> for Verdict {
    fn from(reasons: Vec<Reason>) -> Verdict {
        Verdict { reasons, warnings: Vec::new() }
    }
}

impl Monitor {
    /// Depends only on this node's own state, so an outage elsewhere cannot take it out of a load balancer.
    pub(crate) fn readiness(&self) -> Verdict {
        let mut verdict = self.check_running();
        if verdict.reasons.is_empty() && self.services.unregistered.is_given() {
            let message = "The broker has lost its registration, and serves no clients until it restarts";
            verdict.reasons.push(reason("unregistered", message));
        }
        verdict
    }

    pub(super) fn check_running(&self) -> Verdict {
        let reason = match self.state() {
            NodeState::Running => return Verdict::default(),
            NodeState::Starting => reason("starting", "The node is starting and does not accept clients yet"),
            NodeState::Recovery => reason("recovering", "The node is recovering its logs"),
            NodeState::PendingControlledShutdown | NodeState::ShuttingDown => {
                reason("stopping", "The node is shutting down")
            }
        };
        vec![reason].into()
    }

    pub(crate) async fn safe_to_stop(&self) -> Verdict {
        let Some(broker) = self.broker() else { return self.readiness() };
        // This may take a while, so the metadata is read afterwards.
        let voters = responding_voters(broker.config.node_id, || sample_quorum(broker)).await;
        let (me, image, layers) = (broker.config.node_id, broker.image(), broker.layers.load_full());
        let checked = broker.tasks.run_blocking(move || partitions_without(&image, &layers, me)).await;
        let mut verdict = checked.unwrap_or_else(|| self.readiness());
        match voters {
            // Without a controller, no other broker can take over this one's partitions.
            None => verdict.reasons.push(no_controller()),
            Some(voters) => check_quorum_without(&voters, me, &mut verdict),
        }
        self.check_certificates(broker.clock.now(), &mut verdict);
        verdict
    }

    /// Open connections outlive a certificate, so a node can work until its restart and then be unable to rejoin.
    fn check_certificates(&self, now: Ms, verdict: &mut Verdict) {
        for (name, listener) in &self.security.listeners {
            for it in listener.tls.iter().flat_map(|tls| tls.expiring_certificates(now / 1000)) {
                let state = match &it.valid_from {
                    Some(start) => format!("becomes valid only on {start}"),
                    None if it.has_expired => format!("expired on {}", it.date),
                    None => continue,
                };
                let message = format!("{} of listener {name} {state}. Renew it before a restart", it.subject);
                // Peers may accept another entry of the key store, or trust another path than an expired CA.
                let list = if it.breaks_handshakes { &mut verdict.reasons } else { &mut verdict.warnings };
                list.push(reason("certificate_expired", message));
            }
        }
    }
}

fn no_controller() -> Reason {
    reason("no_active_controller", "No active controller responds to this node")
}

pub(super) fn is_under_replicated(partition: &Partition) -> bool {
    partition.isr.len() + partition.adding.len() < partition.replicas.len()
}

/// The partitions that have one problem.
#[derive(Default)]
struct Affected {
    count: usize,
    examples: Vec<String>,
}

impl Affected {
    fn reason(&self, code: &'static str, label: &str) -> Option<Reason> {
        let more = if self.count > self.examples.len() { ", ..." } else { "" };
        let (count, examples) = (counted(self.count, "partition"), self.examples.join(", "));
        (self.count > 0).then(|| reason(code, format!("{label}: {count} ({examples}{more})")))
    }
}

/// Sorts the partitions into `N` classes. `classify` also gets the effective `min.insync.replicas`.
fn classify<const N: usize>(
    image: &MetadataImage,
    layers: &Layers,
    classify: impl Fn(&TopicName, &Partition, usize) -> [bool; N],
) -> [Affected; N] {
    let mut classes = std::array::from_fn(|_| Affected::default());
    for topic in image.topics().iter() {
        let min_isr = min_isr_of(image, layers, &topic.name);
        for (index, partition) in topic.iter() {
            let applies = classify(&topic.name, partition, partition.effective_min_isr(min_isr));
            for (class, _) in classes.iter_mut().zip(applies).filter(|(_, applies)| *applies) {
                class.count += 1;
                class
                    .examples
                    .extend((class.count <= EXAMPLES_MAX).then(|| format!("{}-{index}", topic.name)));
            }
        }
    }
    classes
}

/// Checks what happens to the partitions if `me` leaves every ISR.
fn partitions_without(image: &MetadataImage, layers: &Layers, me: NodeId) -> Verdict {
    let rules = RackRules::of(image);
    let rack = image.brokers().get(me).and_then(|it| it.rack.as_deref());
    // The controllers waive `min.insync.racks` when the last broker of a rack stops.
    let is_last = image.brokers().unfenced().all(|it| it.id == me || it.rack.as_deref() != rack);
    let [avoidable, unavoidable, awaited, only, waived] =
        classify(image, layers, |topic, partition, min_isr| {
            let is_needed = partition.isr.contains(&me) && partition.isr.len() <= min_isr;
            // Below the minimum ISR this broker may have the only copy of acks=1 records, and a replica without them may return first.
            let should_wait = partition.replicas.len() > min_isr || partition.isr.len() < min_isr;
            let rule = rules
                .rule(topic, partition)
                .filter(|rule| !rule.allows_shrink(&partition.isr, |it| it != me));
            let has_peer = rule
                .as_ref()
                .zip(rack)
                .map(|(rule, rack)| partition.replicas.iter().any(|it| *it != me && rule.is_in(*it, rack)));
            [
                is_needed && should_wait,
                is_needed && !should_wait,
                has_peer == Some(true),
                has_peer == Some(false) && !is_last,
                has_peer == Some(false) && is_last,
            ]
        });
    let reasons = [
        avoidable.reason("min_isr", "Would fall below min.insync.replicas"),
        awaited.reason("min_racks", "Would fall below min.insync.racks"),
    ];
    let warnings = [
        unavoidable.reason("no_spare_replica", "Need every replica, so any restart interrupts them"),
        only.reason(
            "no_spare_replica_in_rack",
            "Need this rack and have no other replica in it, so a restart interrupts them",
        ),
        waived.reason("last_broker_of_rack", "Will acknowledge records without this rack"),
    ];
    Verdict {
        reasons: reasons.into_iter().flatten().collect(),
        warnings: warnings.into_iter().flatten().collect(),
    }
}

/// Returns each voter and whether it has been caught up since this call began. An earlier response does not count, because a script may have
/// stopped that voter a moment ago.
async fn responding_voters<F>(me: NodeId, sample: impl Fn() -> F) -> Option<Vec<(NodeId, bool)>>
where
    F: Future<Output = Option<QuorumSample>>,
{
    let mut latest = sample().await?;
    let (leader, began, mut waited_ms) = (latest.leader, Instant::now(), 0);
    let deadline = began + QUORUM_TIMEOUT;
    loop {
        // The leader's wall clock can step between two samples, so only the ages within one sample count.
        let has_responded =
            |&(id, at): &(NodeId, Ms)| id == leader || (0..waited_ms).contains(&(latest.now - at));
        let others = || latest.voters.iter().filter(|(id, _)| *id != me);
        let has_majority = others().filter(|it| has_responded(it)).count() > latest.voters.len() / 2;
        let is_awaited = others().any(|it| !has_responded(it) && latest.now - it.1 <= CAUGHT_UP_MS_MAX);
        if has_majority || !is_awaited || Instant::now() >= deadline {
            return Some(latest.voters.iter().map(|it| (it.0, has_responded(it))).collect());
        }
        tokio::time::sleep(VOTER_POLL_INTERVAL).await;
        waited_ms = began.elapsed().as_millis() as Ms;
        latest = sample().await.filter(|it| it.leader == leader)?;
    }
}

pub(super) async fn sample_quorum(broker: &Broker) -> Option<QuorumSample> {
    sample_quorum_within(broker, QUORUM_TIMEOUT).await
}

fn check_quorum_without(voters: &[(NodeId, bool)], me: NodeId, verdict: &mut Verdict) {
    let majority = voters.len() / 2 + 1;
    let others: Vec<NodeId> =
        voters.iter().filter(|(id, is_caught_up)| *id != me && *is_caught_up).map(|(id, _)| *id).collect();
    if others.len() >= majority || !voters.iter().any(|(id, _)| *id == me) {
        return;
    }
    let (count, others) = (voters.len(), id_list(&others));
    let message = format!(
        "The controller quorum needs {majority} of {count} voters, and the others that are caught up are {others}"
    );
    if count > majority {
        verdict.reasons.push(reason("controller_quorum", message));
    } else {
        verdict.warnings.push(reason("no_spare_controller", message));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_voter_that_has_just_stopped_does_not_count() {
        let started = Instant::now();
        let sample = || async {
            let now = 1000 + started.elapsed().as_millis() as Ms;
            Some(QuorumSample { leader: 1, now, voters: vec![(1, now), (2, now - 100), (3, 1000)] })
        };
        assert_eq!(responding_voters(1, sample).await.unwrap(), [(1, true), (2, true), (3, false)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_of_the_leaders_clock_between_samples_changes_no_verdict() {
        for step in [-600_000, 600_000] {
            let started = Instant::now();
            let sample = || async {
                let elapsed = started.elapsed().as_millis() as Ms;
                let now = 1_000_000 + elapsed + if elapsed > 0 { step } else { 0 };
                Some(QuorumSample {
                    leader: 1,
                    now,
                    voters: vec![(1, now), (2, now - 100), (3, now - elapsed)],
                })
            };
            assert_eq!(responding_voters(1, sample).await.unwrap(), [(1, true), (2, true), (3, false)]);
        }
    }

    #[test]
    fn a_voter_may_stop_if_the_others_are_a_majority_or_never_can_be() {
        let check = |voters: &[(NodeId, bool)], me| {
            let mut verdict = Verdict::default();
            check_quorum_without(voters, me, &mut verdict);
            (verdict.reasons.len(), verdict.warnings.len())
        };
        let one_down = [(1, true), (2, true), (3, false)];
        assert_eq!(check(&[(1, true), (2, true), (3, true)], 1), (0, 0));
        assert_eq!([1, 3, 4].map(|me| check(&one_down, me)), [(1, 0), (0, 0), (0, 0)]);
        assert_eq!(check(&[(1, true)], 1), (0, 1));
    }
}
