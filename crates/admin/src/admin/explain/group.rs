//! Explains why a group rebalanced, and why it does not advance.

mod membership;
mod partitions;
mod progress;
mod rebalances;

use std::collections::BTreeSet;

use super::{Explanation, Finding, Severity, rejected};
use crate::admin::group_control::{self, GroupActivity};
use crate::admin::groups::{self, Group, GroupMember};
use crate::admin::items::has_code;
use crate::admin::rejections::{self, RecentRejections, Rejection};
use crate::admin::text::last_argument;
use crate::admin::{AdminClient, AdminError};
use crate::security::acl::Resource;
use crate::telemetry::text::counted;
use crate::types::{CollectBTree, ErrorCode, Ms};

/// A longer list ends with a count.
const EVIDENCE_MAX: usize = 10;
/// A delay counts as a stall after three intervals of the default auto-commit.
const STALL_MS: Ms = 15_000;

/// What is known about the group.
struct Facts {
    group: Group,
    /// `None` if the coordinator is Apache Kafka or an older release.
    activity: Option<GroupActivity>,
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

    fn is_held(&self) -> bool {
        self.activity.as_ref().is_some_and(|it| it.control.is_some()) || self.holding_mirror().is_some()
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
    let subject = format!("Group {group}");
    let described = groups::describe(client, group).await;
    if has_code(&described, ErrorCode::GroupIdNotFound) {
        let (entries, _) = recent_rejections(client, group, &[]).await;
        let mut findings = rejected::findings(&entries);
        let mut missing = not_found();
        if !findings.is_empty() {
            missing.next_step = "Its clients were rejected. The next findings say why.".to_owned();
        }
        findings.push(missing);
        return Ok(Explanation::new(subject, findings));
    }
    let (described, activity) = (described?, group_control::activity(client, group).await?);
    let now_ms = activity.as_ref().map_or_else(|| client.now(), |it| it.now_ms);
    let facts = Facts { group: described, activity, now_ms };

    let offsets = partitions::load(client, &facts).await?;
    let mut findings = membership::findings(&facts, &offsets);
    findings.extend(partitions::findings(&facts, &offsets));
    findings.extend(progress::findings(client, &facts, &offsets).await?);
    if facts.activity.is_some() {
        let (entries, gaps) = recent_rejections(client, group, &facts.group.members).await;
        add_rejections(&mut findings, &entries, gaps);
    }
    findings.extend(rebalances::findings(&facts));
    if !facts.is_held() && findings.iter().all(|it| it.severity == Severity::Info) {
        findings.insert(0, no_problem(&facts, &offsets));
    }
    if facts.activity.is_none() {
        findings.push(limited_evidence(&facts));
    }
    Ok(Explanation::new(subject, findings))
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
        is_current && (it.is_throttle() || ["Fetch", "OffsetCommit"].contains(&it.listed.request.as_str()))
    });
    for stall in findings.iter_mut().filter(|it| {
        is_held_back && ["MEMBER_NOT_COMMITTING", "OFFSET_NOT_MOVING", "LAGGING"].contains(&it.code)
    }) {
        stall.next_step =
            "Brokers throttle or reject members of this group. Resolve those findings first.".to_owned();
    }
    findings.extend(rejected::findings(entries));
    if !gaps.is_empty() {
        findings.push(Finding::incomplete(gaps));
    }
}

fn not_found() -> Finding {
    finding(
        "GROUP_NOT_FOUND",
        Severity::Problem,
        "The group does not exist.",
        vec!["Its coordinator has no members and no offsets for it.".to_owned()],
        "Compare the consumers' group.id with `ottla groups list`. An empty group is deleted when its offsets expire \
         (offsets.retention.minutes).",
    )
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
    evidence.extend(groups::lag_caveat(uncommitted));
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
        "The causes of rebalances, commit times and rejected commits are unknown.",
        vec![format!(
            "Broker {}, the coordinator, is Apache Kafka or an older ottla release, so only the public protocol was used.",
            facts.group.coordinator
        )],
        "Search that broker's log for the group's name.",
    )
}
