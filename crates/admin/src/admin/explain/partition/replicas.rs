//! The findings about a partition's leader and ISR (pure).

use std::collections::BTreeMap;

use crate::admin::explain::probe::{ProbeError, Settings, replica_failure};
use crate::admin::explain::writability::{self, WriteFacts, WriteRejection, write_rejection};
use crate::admin::explain::{Finding, Severity};
use crate::admin::text::{bytes, duration, last_argument, option};
use crate::schema::messages::describe_partition_activity::{FollowerActivity, ReplicaActivity};
use crate::telemetry::text::id_list;
use crate::types::{ErrorCode, Ms, NodeId, PartitionIndex};

/// A follower that has not fetched, or an ISR member that has not caught up, for this long is worth a finding.
const STALLED_MS: Ms = 5000;
const UNCLEAN: &str = "unclean.leader.election.enable";

#[derive(Default)]
pub(super) struct PartitionFacts {
    pub(super) topic: String,
    /// Empty unless the topic is a mirror's copy.
    pub(super) mirror: String,
    pub(super) index: PartitionIndex,
    pub(super) leader: Option<NodeId>,
    /// Metadata hides the leader, because it does not advertise the client's listener.
    pub(super) lacks_listener: bool,
    pub(super) replicas: Vec<Replica>,
    pub(super) isr: Vec<NodeId>,
    pub(super) elr: Vec<NodeId>,
    pub(super) last_known_elr: Vec<NodeId>,
    pub(super) adding: Vec<NodeId>,
    pub(super) removing: Vec<NodeId>,
    pub(super) settings: Settings,
    /// A line of evidence for each of [`PartitionFacts::throttling_brokers`].
    pub(super) throttle_rates: BTreeMap<NodeId, String>,
}

pub(super) struct Replica {
    pub(super) broker: NodeId,
    /// The controller knows that the broker or the log directory is offline.
    pub(super) is_listed_offline: bool,
    /// The broker has responded, although it may be fenced.
    pub(super) is_running: bool,
    /// `None` if the broker is offline.
    pub(super) activity: Option<Result<ReplicaActivity, ProbeError>>,
}

impl Replica {
    /// Metadata lists a broker for a while after it was fenced. Its replicas are listed as offline then, although no log has failed.
    pub(super) fn new(
        broker: NodeId,
        is_listed_offline: bool,
        activity: Option<Result<ReplicaActivity, ProbeError>>,
    ) -> Replica {
        let is_running = !matches!(activity, None | Some(Err(ProbeError::Unreachable(_))));
        let has_no_fault =
            matches!(activity, Some(Ok(ReplicaActivity { error_code: 0, is_directory_missing: false, .. })));
        let is_fenced = is_listed_offline && (!is_running || has_no_fault);
        Replica { broker, is_listed_offline, is_running, activity: activity.filter(|_| !is_fenced) }
    }

    fn report(&self) -> Option<&ReplicaActivity> {
        self.activity.as_ref()?.as_ref().ok()
    }

    /// The report, if its offsets are valid.
    fn log(&self) -> Option<&ReplicaActivity> {
        self.report().filter(|it| it.error_code == 0)
    }

    fn has_offline_log(&self) -> bool {
        let is_reported = self.report().is_some_and(|it| {
            it.is_directory_missing || it.error_code == ErrorCode::KafkaStorageError.code()
        });
        self.activity.is_some() && (self.is_listed_offline || is_reported)
    }

    fn state(&self) -> String {
        let state = match &self.activity {
            None if self.is_running => "its broker runs, but is fenced".to_owned(),
            None => "its broker is offline".to_owned(),
            Some(Ok(it)) if it.is_directory_missing => "its log directory is missing".to_owned(),
            Some(Ok(it)) if it.error_code == 0 => {
                format!("log end offset {}, {}", it.log_end_offset, bytes(it.local_bytes))
            }
            Some(Ok(it)) if it.has_missing_files => "files of its log are missing".to_owned(),
            Some(Ok(it)) if it.is_corrupt => "its log is corrupt".to_owned(),
            _ if self.has_offline_log() => "its log is offline".to_owned(),
            Some(Ok(it)) => replica_failure(it.error_code),
            Some(Err(ProbeError::Unsupported)) => "its broker is online".to_owned(),
            Some(Err(error)) => format!("its broker is registered, but the request to it failed: {error}"),
        };
        format!("Replica {}: {state}", self.broker)
    }
}

impl PartitionFacts {
    pub(super) fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }

    fn leading(&self) -> Option<&Replica> {
        self.replicas.iter().find(|it| Some(it.broker) == self.leader)
    }

    pub(super) fn leader_activity(&self) -> Option<&ReplicaActivity> {
        self.leading()?.log().filter(|it| it.is_leader)
    }

    /// The elected leader reports that it has not taken the role.
    fn is_leader_inactive(&self) -> bool {
        self.leading().and_then(Replica::log).is_some_and(|it| !it.is_leader)
    }

    pub(super) fn leader_error(&self) -> Option<&ProbeError> {
        self.leading()?.activity.as_ref()?.as_ref().err()
    }

    pub(super) fn may_have_open_transactions(&self) -> bool {
        self.leader_activity().is_some_and(|it| it.last_stable_offset < it.high_watermark)
            || self.leader_error() == Some(&ProbeError::Unsupported)
    }

    /// The brokers whose replication rate limits apply to a replica outside the ISR.
    pub(super) fn throttling_brokers(&self) -> Vec<NodeId> {
        let mut brokers: Vec<_> = self.replicas.iter().flat_map(|it| self.throttled_by(it)).collect();
        brokers.sort_unstable();
        brokers.dedup();
        brokers
    }

    fn throttled_by(&self, replica: &Replica) -> Vec<NodeId> {
        let Some((leader, log)) = self.leader_activity().zip(replica.log()) else { return Vec::new() };
        let by_leader = self.leader.filter(|_| leader.throttles_followers);
        let brokers = by_leader.into_iter().chain(log.is_throttled.then_some(replica.broker));
        brokers.filter(|_| !self.isr.contains(&replica.broker)).collect()
    }

    fn follower(&self, broker: NodeId) -> Option<&FollowerActivity> {
        self.leader_activity()?.followers.iter().find(|it| it.broker == broker)
    }

    fn write_rejection(&self) -> Option<WriteRejection> {
        write_rejection(&WriteFacts {
            name: &self.name(),
            has_leader: self.leader.is_some(),
            isr: &self.isr,
            replica_count: self.replicas.len(),
            leader: self.leader_activity(),
            settings: &self.settings,
        })
    }

    fn assignment(&self) -> String {
        let leader = self.leader.map_or_else(|| "No leader".to_owned(), |id| format!("Leader {id}"));
        let replicas = id_list(self.replicas.iter().map(|it| &it.broker));
        format!("{leader}, replicas {replicas}, ISR {}", id_list(&self.isr))
    }

    pub(super) fn offsets(&self) -> Option<String> {
        self.leader_activity().map(|it| {
            format!(
                "Log start offset {}, last stable offset {}, high watermark {}, log end offset {}",
                it.log_start_offset, it.last_stable_offset, it.high_watermark, it.log_end_offset
            )
        })
    }

    pub(super) fn summary(&self) -> Vec<String> {
        [self.assignment()].into_iter().chain(self.offsets()).collect()
    }

    pub(super) fn healthy(&self) -> Finding {
        let next_step = format!(
            "For its disk usage, run `ottla explain topic {}`. For its brokers, run `ottla explain cluster`.",
            last_argument(&self.topic)
        );
        let cause = format!("{} has a leader and a complete ISR, and serves reads.", self.name());
        let evidence = self.summary().into_iter().chain(self.replicas.iter().map(Replica::state));
        Finding::new("HEALTHY", Severity::Info, cause, evidence.collect(), next_step)
    }

    /// The replicas that could not be checked, unless a finding says so.
    pub(super) fn gaps(&self) -> Vec<String> {
        let gap = |replica: &Replica| {
            let is_leader = Some(replica.broker) == self.leader;
            let why = match replica.activity.as_ref()? {
                _ if replica.has_offline_log() => return None,
                Err(ProbeError::Unreachable(_)) if is_leader || !self.isr.contains(&replica.broker) => {
                    return None;
                }
                Err(error) => error.to_string(),
                Ok(it) if it.error_code != 0 => replica_failure(it.error_code),
                Ok(_) => return None,
            };
            Some(format!("Broker {} did not describe its replica: {why}", replica.broker))
        };
        self.replicas.iter().filter_map(gap).collect()
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        if self.lacks_listener {
            return vec![self.missing_listener()];
        }
        let mut findings =
            Vec::from_iter(if self.leader.is_some() { self.isr_finding() } else { Some(self.no_leader()) });
        let is_unavailable = self.write_rejection().is_some();
        for replica in &self.replicas {
            let is_vital = is_unavailable || Some(replica.broker) == self.leader;
            findings.extend(
                self.replica_finding(replica, if is_vital { Severity::Problem } else { Severity::Warning }),
            );
        }
        findings.extend(self.unclean_election());
        findings.extend(self.reassignment());
        findings
    }

    /// The replicas that the controller elects without an unclean election, as soon as one is usable.
    fn candidates(&self) -> &[NodeId] {
        [&self.isr, &self.elr].into_iter().find(|set| !set.is_empty()).unwrap_or(&self.last_known_elr)
    }

    fn missing_listener(&self) -> Finding {
        Finding::new(
            "LEADER_UNREACHABLE",
            Severity::Problem,
            format!(
                "{} has a leader, but it does not advertise the listener that this client uses.",
                self.name()
            ),
            vec![format!("Metadata returns LISTENER_NOT_FOUND. The ISR is {}", id_list(&self.isr))],
            "Add that listener to listeners and advertised.listeners on each of these brokers that lacks it.",
        )
    }

    fn no_leader(&self) -> Finding {
        let candidates = id_list(self.candidates());
        let sets = format!("ELR {}, last known ELR {}", id_list(&self.elr), id_list(&self.last_known_elr));
        let evidence = [self.assignment(), sets].into_iter().chain(self.replicas.iter().map(Replica::state));
        Finding::new(
            "NO_LEADER",
            Severity::Problem,
            format!(
                "{} has no leader: none of the replicas that may be elected, {candidates}, is usable.",
                self.name()
            ),
            evidence.collect(),
            format!(
                "Bring back one of the replicas {candidates}: the next findings say how. See docs/runbooks/partition-offline.md."
            ),
        )
    }

    fn unclean_election(&self) -> Option<Finding> {
        let is_spare = |it: &&Replica| {
            it.activity.is_some() && !it.has_offline_log() && !self.candidates().contains(&it.broker)
        };
        let spare: Vec<_> = self.replicas.iter().filter(is_spare).collect();
        if self.leader.is_some() || spare.is_empty() || self.settings.get(UNCLEAN) == Some("true") {
            return None;
        }
        Some(Finding::new(
            "UNCLEAN_ELECTION_DISABLED",
            Severity::Info,
            format!(
                "The replicas {} are online, but may lack acknowledged records, so the controller does not elect them.",
                id_list(spare.iter().map(|it| &it.broker))
            ),
            spare.iter().map(|it| it.state()).chain([self.settings.line(&[UNCLEAN])]).collect(),
            "Only if the other replicas are gone for good, run an unclean election, which loses those records. \
             See docs/runbooks/partition-offline.md.",
        ))
    }

    fn isr_finding(&self) -> Option<Finding> {
        let brokers = self.replicas.iter().map(|it| it.broker);
        let missing: Vec<_> =
            brokers.filter(|id| !self.isr.contains(id) && !self.adding.contains(id)).collect();
        let name = self.name();
        let evidence =
            self.summary().into_iter().chain([self.settings.line(writability::SETTINGS)]).collect();
        if let Some(WriteRejection { code, cause, remedy, .. }) = self.write_rejection() {
            let next_step = format!("{remedy} The next findings say why each is missing.");
            return Some(Finding::new(code, Severity::Problem, cause, evidence, next_step));
        }
        // An acks=all write waits for every ISR member, so each must have responded.
        let mut members = self.replicas.iter().filter(|it| self.isr.contains(&it.broker));
        let is_serving = self.leader_activity().is_some()
            && members.all(|it| {
                it.log().is_some_and(|log| !log.is_corrupt && !log.is_disk_full)
                    && self.lag(it.broker).is_none()
            });
        let effect = if is_serving { " Reads and writes still work." } else { "" };
        let cause = format!("The ISR of {name} lacks the replicas {}.{effect}", id_list(&missing));
        let next_step = "Bring these replicas back into the ISR. The next findings say why each is missing.";
        (!missing.is_empty())
            .then(|| Finding::new("UNDER_REPLICATED", Severity::Warning, cause, evidence, next_step))
    }

    /// How far a follower is behind, as the leader sees it.
    fn progress(&self, broker: NodeId) -> Vec<String> {
        let Some((leader, follower)) = self.leader_activity().zip(self.follower(broker)) else {
            return Vec::new();
        };
        let ago = |event: &str, ms: Ms| (ms >= 0).then(|| format!("{event}: {} ago", duration(ms)));
        let own_end = self
            .replicas
            .iter()
            .find(|it| it.broker == broker)
            .and_then(Replica::log)
            .map(|it| it.log_end_offset);
        let end = Some(follower.log_end_offset).filter(|end| *end >= 0).or(own_end);
        let behind = end.map(|end| {
            let count = leader.log_end_offset.saturating_sub(end).max(0);
            format!("It is {count} offsets behind the leader's log end offset {}", leader.log_end_offset)
        });
        let fetched = match ago("Last fetch", follower.fetched_ms_ago) {
            Some(when) => {
                format!("{when}. The leader has appended {} offsets since", follower.appended_since_fetch)
            }
            None => "It has not fetched from this leader".to_owned(),
        };
        behind.into_iter().chain([fetched]).chain(ago("Last caught up", follower.caught_up_ms_ago)).collect()
    }

    fn replica_finding(&self, replica: &Replica, severity: Severity) -> Option<Finding> {
        let (broker, name) = (replica.broker, self.name());
        let mut evidence: Vec<_> = [replica.state()].into_iter().chain(self.progress(broker)).collect();
        let throttled_by = self.throttled_by(replica);
        let (code, cause, next_step) = if replica.activity.is_none() && replica.is_running {
            (
                "REPLICA_OFFLINE",
                format!(
                    "Broker {broker} runs, but its replica is offline: the broker is fenced, or has not finished starting."
                ),
                format!(
                    "Read the log of broker {broker}, which says whether it reaches a controller, is registered, and has its log directories."
                ),
            )
        } else if replica.activity.is_none() {
            (
                "REPLICA_OFFLINE",
                format!(
                    "Broker {broker} is offline: it has stopped, or the controller has fenced it for missing heartbeats."
                ),
                format!(
                    "If the process of broker {broker} has exited, start it. If it runs, read its log: it may not reach a controller, or need a restart because it was unregistered. If it is gone for good, move its replicas and unregister it with `ottla cluster decommission {broker}`."
                ),
            )
        } else if replica.report().is_some_and(|it| it.is_directory_missing) {
            (
                "LOG_DIRECTORY_MISSING",
                format!(
                    "Broker {broker} is online, but lacks the log directory that stored {name}: its disk was replaced or is not mounted."
                ),
                "Mount the old disk again, or let another replica lead. See docs/runbooks/disk-replaced.md."
                    .to_owned(),
            )
        } else if replica.report().is_some_and(|it| it.has_missing_files) {
            (
                "LOG_FILES_MISSING",
                format!("Files of the log of {name} on broker {broker} are missing."),
                "Run `ottla cluster health`, which names them. See docs/runbooks/files-missing.md."
                    .to_owned(),
            )
        } else if replica.report().is_some_and(|it| it.is_corrupt) {
            let runbook = if self.isr.iter().any(|id| *id != broker) {
                "corrupt-replica"
            } else {
                "corrupt-only-replica"
            };
            (
                "REPLICA_CORRUPT",
                format!("The log of {name} on broker {broker} is corrupt."),
                format!("Check the disk of broker {broker}. See docs/runbooks/{runbook}.md."),
            )
        } else if replica.has_offline_log() {
            (
                "LOG_DIRECTORY_FAILED",
                format!("Broker {broker} is online, but its log of {name} is not: the log directory has failed, or the log is lost."),
                "Run `ottla cluster health`, which names failed directories. See docs/runbooks/disk-failed.md.".to_owned(),
            )
        } else if replica.report().is_some_and(|it| it.is_disk_full) {
            (
                "DISK_FULL",
                format!(
                    "The log directory of {name} on broker {broker} has no space left, so the replica cannot append."
                ),
                format!("Free disk space on broker {broker}. See docs/runbooks/disk-full.md."),
            )
        } else if self.is_leader_inactive() {
            // No follower can fetch, so its lag is not a finding of its own.
            self.leader.filter(|leader| *leader == broker)?;
            evidence = self.summary().into_iter().chain(self.replicas.iter().map(Replica::state)).collect();
            (
                "LEADER_INACTIVE",
                format!(
                    "Broker {broker} is elected for {name} but does not lead it, so reads and writes fail."
                ),
                format!(
                    "This is normal for a moment after an election. If it lasts, search the log of broker {broker} for \"Not leading\", \
                     which names the replica with the newest records."
                ),
            )
        } else if Some(broker) == self.leader {
            let Some(ProbeError::Unreachable(_)) = self.leader_error() else { return None };
            evidence.insert(0, self.assignment());
            (
                "LEADER_UNREACHABLE",
                format!("Broker {broker} leads {name}, but does not respond at its advertised address."),
                format!(
                    "Check that broker {broker} runs, and its advertised.listeners. If it has crashed, a new leader needs an active \
                     controller and another ISR member."
                ),
            )
        } else if !throttled_by.is_empty() {
            let rates = throttled_by
                .iter()
                .filter_map(|id| Some(format!("Broker {id}: {}", self.throttle_rates.get(id)?)));
            evidence.extend(rates);
            (
                "REPLICA_THROTTLED",
                format!("Replica {broker} is catching up under a replication throttle."),
                format!(
                    "Wait, raise the rates, or remove the throttle with `ottla configs delete {} \
                     leader.replication.throttled.replicas follower.replication.throttled.replicas`.",
                    option("--topic", &self.topic)
                ),
            )
        } else {
            let (cause, next_step) = self.lag(broker)?;
            ("REPLICA_LAGGING", cause, next_step)
        };
        Some(Finding::new(code, severity, cause, evidence, next_step))
    }

    /// The cause and the next step for a follower that is online and has no fault of its own.
    fn lag(&self, broker: NodeId) -> Option<(String, String)> {
        let (leader, follower) = (self.leader?, self.follower(broker));
        let check = format!(
            "Check the log of broker {broker}, its disk, and the network between brokers {broker} and {leader}."
        );
        if self.isr.contains(&broker) {
            let (follower, end) = (follower?, self.leader_activity()?.log_end_offset);
            let cause = format!(
                "Replica {broker} is in the ISR but behind, so acks=all writes wait for it until replica.lag.time.max.ms has passed."
            );
            return (follower.log_end_offset < end && follower.caught_up_ms_ago > STALLED_MS)
                .then_some((cause, check));
        }
        Some(match follower.map(|it| (0..=STALLED_MS).contains(&it.fetched_ms_ago)) {
            Some(true) => (
                format!("Replica {broker} is fetching, but has not caught up."),
                format!("Ask again to see whether the distance shrinks. {check}"),
            ),
            Some(false) => (format!("Broker {broker} is online, but does not fetch from the leader."), check),
            None => (format!("Broker {broker} is online, but its replica is not in the ISR."), check),
        })
    }

    fn reassignment(&self) -> Option<Finding> {
        let (adding, removing) = (id_list(&self.adding), id_list(&self.removing));
        (!self.adding.is_empty() || !self.removing.is_empty()).then(|| {
            Finding::new(
                "REASSIGNMENT",
                Severity::Info,
                format!(
                    "{} is being reassigned, which ends when the new replicas are in the ISR.",
                    self.name()
                ),
                vec![format!("Adding {adding}, removing {removing}"), self.assignment()],
                "Follow it with `ottla reassign list`, or undo it with `ottla reassign cancel`.",
            )
        })
    }
}

#[cfg(test)]
#[path = "replicas_test.rs"]
mod tests;
