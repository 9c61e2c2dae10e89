//! Explains why a group rebalanced, and why it does not advance.

mod coordinator;
mod membership;
mod partitions;
mod progress;
mod queue;
mod rebalances;
mod state_topics;
mod transactions;

use std::collections::BTreeSet;

pub use self::coordinator::{NOT_FOUND, UNAVAILABLE};
use self::state_topics::StateTopics;
pub use self::state_topics::{OFFSETS_UNWRITABLE, SHARE_STATE_UNWRITABLE};
use super::internal_topics::TRANSACTIONS;
use super::{Explanation, Finding, Severity, mirror, rejected};
use crate::admin::group_control::{self, GroupActivity};
use crate::admin::groups::{self, Group, GroupMember, GroupType};
use crate::admin::items::Partition;
use crate::admin::queues::{self, QueueReport, SharePartitionStatus};
use crate::admin::rejections::{self, RecentRejections, Rejection};
use crate::admin::text::last_argument;
use crate::admin::{AdminClient, AdminError};
use crate::security::acl::Resource;
use crate::telemetry::text::counted;
use crate::types::{CollectBTree, Ms};

/// A longer list ends with a count.
const EVIDENCE_MAX: usize = 10;
/// When the delay of a rebalance or a transaction counts as a stall.
const STALL_MS: Ms = 15_000;
/// Even a client that commits often may pause for this long, to process one batch or until a timer expires.
const COMMIT_STALL_MIN_MS: Ms = 40_000;
/// Three times the default `commit.interval.ms` of Kafka Streams. It also applies while a group's interval is unknown.
const STREAMS_STALL_MS: Ms = 90_000;
/// Three times the default `offset.flush.interval.ms` of Kafka Connect.
const CONNECT_STALL_MS: Ms = 180_000;

const QUEUE_UNKNOWN: &str = "Which records are in flight or backing off is unknown.";

/// What is known about the group.
struct Facts {
    group: Group,
    /// `None` if the coordinator is Apache Kafka or an older release.
    activity: Option<GroupActivity>,
    /// `None` unless the group is a share group whose coordinator reports its records.
    queue: Option<QueueReport>,
    now_ms: Ms,
}

impl Facts {
    /// The group as the last argument of a command.
    fn argument(&self) -> String {
        last_argument(&self.group.id)
    }

    fn age(&self, time_ms: Ms) -> Ms {
        self.now_ms.saturating_sub(time_ms).max(0)
    }

    /// The state of a share partition, if its leader has reported it.
    fn share_status(&self, partition: &Partition) -> Option<&SharePartitionStatus> {
        self.queue.as_ref()?.partitions.get(partition).filter(|it| it.is_known())
    }

    fn is_held(&self) -> bool {
        self.activity.as_ref().is_some_and(|it| it.control.is_some()) || self.holding_mirror().is_some()
    }

    /// True if a client that is not a member commits regularly, as one does that assigns partitions itself.
    fn is_self_assigned(&self) -> bool {
        let group = &self.group;
        let has_no_protocol = group.group_type == GroupType::Classic && group.protocol_type.is_empty();
        group.members.is_empty()
            && has_no_protocol
            && self.last_commit_age().is_some_and(|age| age < self.commit_stall_ms())
    }

    fn commit_interval_ms(&self) -> Option<Ms> {
        self.activity.as_ref()?.commit_interval_ms
    }

    /// The least stall of the frameworks that are known to commit seldom.
    fn framework_stall_ms(&self) -> Option<Ms> {
        let group = &self.group;
        if group.group_type == GroupType::Streams || group.assignor == "stream" {
            return Some(STREAMS_STALL_MS);
        }
        group
            .members
            .iter()
            .any(|it| it.client_id.starts_with("connector-consumer-"))
            .then_some(CONNECT_STALL_MS)
    }

    /// How long the group's clients may go without a commit.
    fn commit_stall_ms(&self) -> Ms {
        if self.group.group_type == GroupType::Share {
            return STALL_MS;
        }
        let measured = self.commit_interval_ms().map_or(STREAMS_STALL_MS, |ms| ms.saturating_mul(2));
        measured.max(self.framework_stall_ms().unwrap_or(COMMIT_STALL_MIN_MS))
    }

    fn last_commit_age(&self) -> Option<Ms> {
        self.activity.as_ref()?.last_commits.values().max().map(|at| self.age(*at))
    }

    fn holding_mirror(&self) -> Option<&str> {
        self.activity.as_ref()?.holding_mirror.as_deref()
    }
}

/// Like [`Finding::new`], with a bound on the evidence: a group may have thousands of partitions.
fn finding(
    code: &'static str,
    severity: Severity,
    cause: impl Into<String>,
    mut evidence: Vec<String>,
    next_step: impl Into<String>,
) -> Finding {
    if evidence.len() > EVIDENCE_MAX {
        let more = evidence.len() - EVIDENCE_MAX;
        evidence.truncate(EVIDENCE_MAX);
        evidence.push(format!("{more} more"));
    }
    Finding::new(code, severity, cause, evidence, next_step)
}

/// A group that lags is watched for a few seconds, to see whether its offsets move.
pub async fn explain_group(client: &AdminClient, group: &str) -> Result<Explanation, AdminError> {
    let mut checks = StateTopics::default();
    checks.check_offsets(client, group).await;
    let own = Box::pin(findings(client, group, &mut checks)).await;
    Ok(Explanation::new(format!("Group {group}"), checks.merge(own)?))
}

async fn findings(
    client: &AdminClient,
    group: &str,
    checks: &mut StateTopics,
) -> Result<Vec<Finding>, AdminError> {
    let described = match Box::pin(coordinator::describe(client, group)).await? {
        Ok(described) => described,
        Err(mut missing) => {
            let (entries, _) = recent_rejections(client, group, &[]).await;
            let mut findings = rejected::findings(&entries);
            if missing.code == NOT_FOUND && !findings.is_empty() {
                missing.next_step = "Its clients were rejected. The next findings say why.".to_owned();
            }
            findings.push(missing);
            return Ok(findings);
        }
    };
    checks.check_share_state(client, &described).await;
    let activity = group_control::activity(client, group).await?;
    let now_ms = activity.as_ref().map_or_else(|| client.now(), |it| it.now_ms);
    let has_queue = described.group_type == GroupType::Share && activity.is_some();
    let queue = if has_queue { Box::pin(queues::report(client, group)).await? } else { None };
    let facts = Facts { group: described, activity, queue, now_ms };

    let offsets = partitions::load(client, &facts).await?;
    let mut findings = Vec::new();
    if let Some(name) = facts.holding_mirror() {
        findings.extend(Box::pin(mirror::group_findings(client, name, facts.group.members.len())).await);
    }
    findings.extend(membership::findings(&facts, &offsets));
    findings.extend(partitions::findings(&facts, &offsets));
    findings.extend(Box::pin(progress::findings(client, &facts, &offsets)).await?);
    if facts.activity.is_some() {
        let (entries, gaps) = recent_rejections(client, group, &facts.group.members).await;
        add_rejections(&mut findings, &entries, gaps);
    }
    findings.extend(rebalances::findings(&facts));
    findings.extend(checks.suspect_transactions(client, &findings).await);
    defer_to_causes(&mut findings);
    let is_clear = |it: &Finding| it.severity == Severity::Info && it.code != progress::UNKNOWN;
    if !facts.is_held() && findings.iter().all(is_clear) {
        findings.insert(0, no_problem(&facts, &offsets));
    }
    if facts.activity.is_none() {
        findings.push(limited_evidence(&facts));
    } else if has_queue && facts.queue.is_none() {
        findings.push(Finding { cause: QUEUE_UNKNOWN.to_owned(), ..limited_evidence(&facts) });
    }
    Ok(findings)
}

/// Replaces the advice of findings that are only symptoms: it would have the operator restart clients that are not at fault.
fn defer_to_causes(findings: &mut [Finding]) {
    const REBALANCE_SYMPTOMS: &[&str] = &[
        "NO_MEMBERS",
        "WAITING_FOR_MEMBER",
        "REBALANCE_IN_PROGRESS",
        "REPEATED_REBALANCES",
        "REBALANCE_TIMEOUT",
        "MEMBER_REJOINED",
        "MEMBER_LEFT",
    ];
    const UNREADABLE_SYMPTOMS: &[&str] = &["MEMBER_NOT_COMMITTING", "OFFSET_NOT_MOVING", progress::UNKNOWN];
    for (cause, symptoms) in [
        ("GROUP_TOO_LARGE", REBALANCE_SYMPTOMS),
        ("SHARE_STATE_LOST", UNREADABLE_SYMPTOMS),
        ("OFFSETS_UNAVAILABLE", UNREADABLE_SYMPTOMS),
        (TRANSACTIONS.code, &["OPEN_TRANSACTION", "PENDING_TRANSACTIONAL_OFFSETS"]),
    ] {
        let Some(at) = findings.iter().position(|it| it.code == cause && it.severity == Severity::Problem)
        else {
            continue;
        };
        for symptom in findings.iter_mut().filter(|it| symptoms.contains(&it.code)) {
            symptom.next_step = format!("Resolve {cause} first.");
        }
        findings[..=at].rotate_right(1);
    }
}

/// The rejections of the group and its members, and what could not be checked.
async fn recent_rejections(
    client: &AdminClient,
    group: &str,
    members: &[GroupMember],
) -> (Vec<Rejection>, Vec<String>) {
    let RecentRejections { mut entries, unchecked } = rejections::recent(client).await;
    let mut gaps: Vec<String> = unchecked.into_iter().map(rejected::gap).collect();
    if entries.iter().any(|it| members.iter().any(|member| it.may_be_from(member))) {
        gaps.push(
            "Brokers rejected or throttled another user's fetches of this group's topics. Matching them with members needs \
             Describe on the cluster".to_owned(),
        );
    }
    entries.retain(|it| {
        it.resource() == Resource::Group(group) || members.iter().any(|member| it.is_from(member))
    });
    (entries, gaps)
}

fn add_rejections(findings: &mut Vec<Finding>, entries: &[Rejection], gaps: Vec<String>) {
    // A member that the broker holds back looks stalled, and neither a thread dump nor skipping a record would help it.
    let is_held_back = entries.iter().any(|it| {
        let is_current = it.listed.age_ms < it.listed.throttle_ms.saturating_add(STALL_MS);
        let consuming = ["Fetch", "OffsetCommit", "ShareFetch", "ShareAcknowledge"];
        is_current && (it.is_throttle() || consuming.contains(&it.listed.request.as_str()))
    });
    for stall in findings.iter_mut().filter(|it| {
        is_held_back
            && ["MEMBER_NOT_COMMITTING", "OFFSET_NOT_MOVING", "LAGGING", progress::UNKNOWN].contains(&it.code)
    }) {
        stall.next_step =
            "Brokers throttle or reject members of this group. Resolve those findings first.".to_owned();
    }
    findings.extend(rejected::findings(entries));
    if !gaps.is_empty() {
        findings.push(Finding::incomplete(gaps));
    }
}

fn no_problem(facts: &Facts, offsets: &partitions::GroupOffsets) -> Finding {
    let group = &facts.group;
    let topics: BTreeSet<_> = offsets.partitions.keys().map(|it| &it.0).collect_btree();
    let mut evidence = vec![
        format!(
            "The {} group is {} with {}.",
            group.group_type.name(),
            group.state,
            counted(group.members.len(), "member")
        ),
        format!(
            "Its lag is {} in {} of {}.",
            offsets.total_lag(),
            counted(offsets.partitions.len(), "partition"),
            counted(topics.len(), "topic")
        ),
    ];
    let uncommitted = offsets.partitions.values().filter(|it| it.committed.is_none()).count();
    evidence.extend(queue::summary(facts).or_else(|| groups::lag_caveat(uncommitted)));
    finding(
        "NO_PROBLEM_FOUND",
        Severity::Info,
        "Nothing keeps the group from advancing.",
        evidence,
        "No action is needed.",
    )
}

fn limited_evidence(facts: &Facts) -> Finding {
    finding(
        "LIMITED_EVIDENCE",
        Severity::Info,
        match facts.group.group_type {
            GroupType::Share => format!("The causes of rebalances are unknown. {QUEUE_UNKNOWN}"),
            _ => "The causes of rebalances, commit times and rejected commits are unknown.".to_owned(),
        },
        vec![format!(
            "Broker {}, the coordinator, is Apache Kafka or an older ottla release, so only the public protocol was used.",
            facts.group.coordinator
        )],
        "Search that broker's log for the group's name.",
    )
}
