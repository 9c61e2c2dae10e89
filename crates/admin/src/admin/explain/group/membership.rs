//! Findings about who is in the group, and whom it waits for.

use super::partitions::GroupOffsets;
use super::{Facts, STALL_MS, finding, queue};
use crate::admin::explain::{Finding, Severity};
use crate::admin::group_control::{AwaitedStep, GroupActivity, GroupControl};
use crate::admin::groups::GroupType;
use crate::admin::text::duration;
use crate::telemetry::text::counted;
use crate::types::Ms;

/// Older rejections no longer say why the group is stuck.
const REJECTION_RECENT_MS: Ms = 300_000;

pub(super) fn findings(facts: &Facts, offsets: &GroupOffsets) -> Vec<Finding> {
    if facts.holding_mirror().is_some() {
        return Vec::from_iter(facts.activity.as_ref().and_then(|it| rejected_commits(facts, it)));
    }
    let mut findings = Vec::from_iter(no_members(facts, offsets));
    findings.extend(unassigned(facts, offsets));
    findings.extend(idle_members(facts));
    let waiting = facts.activity.as_ref().and_then(|it| waiting_for_members(facts, it));
    findings.extend(waiting.or_else(|| rebalancing(facts)));
    if let Some(activity) = &facts.activity {
        findings.extend(activity.control.as_ref().map(|it| held(facts, it)));
        findings.extend(rejected_commits(facts, activity));
    }
    findings
}

fn held(facts: &Facts, control: &GroupControl) -> Finding {
    let (principal, ago, group) =
        (&control.principal, duration(facts.age(control.since_ms)), facts.argument());
    if control.is_paused {
        let evidence = vec![format!("{principal} paused it {ago} ago.")];
        let cause = "The group is paused, so its members have no partitions.";
        return finding(
            "GROUP_PAUSED",
            Severity::Problem,
            cause,
            evidence,
            format!("Run `ottla groups resume {group}`."),
        );
    }
    finding(
        "GROUP_REVOKING",
        Severity::Warning,
        "A pause or seek is waiting for the members to revoke their partitions.",
        vec![format!("{principal} started it {ago} ago.")],
        format!("Wait for that command, or cancel it with `ottla groups resume {group}`."),
    )
}

fn no_members(facts: &Facts, offsets: &GroupOffsets) -> Option<Finding> {
    if !facts.group.members.is_empty() {
        return None;
    }
    let mut evidence =
        vec![format!("The group is {}, and its lag is {}.", facts.group.state, offsets.total_lag())];
    evidence.extend(queue::summary(facts));
    evidence.extend(facts.last_commit_age().map(|age| format!("Its last commit was {} ago.", duration(age))));
    if facts.is_self_assigned() {
        let cause = "The group has no members, but a client that assigns partitions itself commits to it.";
        let next_step = "No action is needed if the application uses assign() instead of subscribe().";
        return Some(finding("COMMITS_WITHOUT_MEMBERS", Severity::Info, cause, evidence, next_step));
    }
    Some(finding(
        "NO_MEMBERS",
        if offsets.total_lag() > 0 { Severity::Problem } else { Severity::Warning },
        "The group has no members, so nothing consumes its partitions.",
        evidence,
        "Start the consumers. If they are running, check their group.id and their logs for connection or authorization errors.",
    ))
}

/// A stable group gives every partition of its topics to a member.
fn unassigned(facts: &Facts, offsets: &GroupOffsets) -> Option<Finding> {
    let group = &facts.group;
    let has_partitions = group.group_type != GroupType::Classic || group.protocol_type == "consumer";
    if !has_partitions || group.state != "Stable" || group.members.is_empty() || facts.is_held() {
        return None;
    }
    let unowned = offsets.partitions.iter().filter(|(_, it)| it.owner.is_none());
    let mut evidence: Vec<_> = unowned
        .map(|((topic, index), it)| format!("{topic}-{index} has no member, and ends at offset {}.", it.end))
        .collect();
    let has_none = group.members.iter().all(|it| it.assignment.is_empty());
    if has_none && (!evidence.is_empty() || !offsets.has_unusable_topics()) {
        evidence.insert(
            0,
            format!("The group has {}, and none has a partition.", counted(group.members.len(), "member")),
        );
    }
    // A cooperative rebalance, and the first assignment of a share or streams group, pass through this state.
    let last_rebalance = facts.activity.as_ref().and_then(|it| it.rebalances.first());
    let is_recent = last_rebalance.is_some_and(|it| facts.age(it.time_ms) < STALL_MS);
    (!evidence.is_empty()).then(|| {
        finding(
            "PARTITIONS_UNASSIGNED",
            if is_recent { Severity::Warning } else { Severity::Problem },
            "The group is stable, but its members have not been assigned the partitions that they should consume.",
            evidence,
            "Check that the subscription or its pattern matches a topic, that the consumers have Describe and Read on it (`ottla \
             explain access`), and that a custom assignor covers every partition. A client sees new partitions after metadata.max.age.ms.",
        )
    })
}

fn idle_members(facts: &Facts) -> Option<Finding> {
    let group = &facts.group;
    let owns_partitions = group.group_type == GroupType::Consumer || group.protocol_type == "consumer";
    let assigned: usize = group.members.iter().map(|it| it.assignment.len()).sum();
    let idle: Vec<_> = group.members.iter().filter(|it| it.assignment.is_empty()).collect();
    if !owns_partitions || group.state != "Stable" || facts.is_held() || assigned == 0 || idle.is_empty() {
        return None;
    }
    let mut evidence =
        vec![format!("{} share {}.", counted(group.members.len(), "member"), counted(assigned, "partition"))];
    evidence.extend(idle.iter().map(|it| format!("Member {} has no partition.", it.identity())));
    Some(if assigned < group.members.len() {
        let cause = "The group has more members than partitions, so some members are idle.";
        let next_step = "Run fewer consumers, or add partitions with `ottla topics alter`.";
        finding("MORE_MEMBERS_THAN_PARTITIONS", Severity::Warning, cause, evidence, next_step)
    } else {
        let cause = format!("The assignor {} leaves some members idle.", group.assignor);
        let next_step = "Check that all members subscribe to the same topics. The range assignor balances each topic separately.";
        finding("IDLE_MEMBERS", Severity::Warning, cause, evidence, next_step)
    })
}

fn waiting_for_members(facts: &Facts, activity: &GroupActivity) -> Option<Finding> {
    let (first, step) = activity.waiting_for.first()?;
    let action = |step: AwaitedStep| match step {
        AwaitedStep::Rejoin => "rejoin",
        AwaitedStep::Sync => "finish joining (SyncGroup)",
        AwaitedStep::Revoke => "revoke partitions",
    };
    let started = activity.rebalances.iter().filter(|it| it.duration_ms.is_none()).map(|it| it.time_ms).min();
    let waited = started.map(|at| facts.age(at));
    let mut evidence =
        Vec::from_iter(waited.map(|ms| format!("The rebalance started {} ago.", duration(ms))));
    evidence.extend(
        activity
            .waiting_for
            .iter()
            .map(|(member, step)| format!("Member {member} has yet to {}.", action(*step))),
    );
    Some(finding(
        "WAITING_FOR_MEMBER",
        if waited.is_some_and(|ms| ms >= STALL_MS) { Severity::Problem } else { Severity::Warning },
        format!("The group is waiting for member {} to {}.", first.id, action(*step)),
        evidence,
        "A consumer does this when it next polls. Take a thread dump of that client, or restart it. The coordinator removes it \
         after its max.poll.interval.ms, or after its session timeout if it is down.",
    ))
}

fn rebalancing(facts: &Facts) -> Option<Finding> {
    let group = &facts.group;
    let evidence = || vec![format!("It is {} with {}.", group.state, counted(group.members.len(), "member"))];
    match group.state.as_str() {
        "Stable" | "Empty" => None,
        "NotReady" => {
            let cause = "The streams group cannot assign tasks until the topics of its topology are ready.";
            let next_step = "The application's log names the source or internal topic that is missing or wrongly partitioned.";
            Some(finding("TOPOLOGY_NOT_READY", Severity::Problem, cause, evidence(), next_step))
        }
        _ => {
            let next_step = "Run this command again in a few seconds. A rebalance that lasts is waiting for a member to poll.";
            Some(finding(
                "REBALANCE_IN_PROGRESS",
                Severity::Warning,
                "The group is rebalancing.",
                evidence(),
                next_step,
            ))
        }
    }
}

fn rejected_commits(facts: &Facts, activity: &GroupActivity) -> Option<Finding> {
    let recent: Vec<_> = activity
        .rejected_commits
        .iter()
        .filter(|it| facts.age(it.last_time_ms) < REJECTION_RECENT_MS)
        .collect();
    let last = recent.iter().map(|it| it.last_time_ms).max()?;
    let evidence = recent.iter().map(|it| {
        let sender = it
            .member
            .as_ref()
            .map_or_else(|| "a client that is not a member".to_owned(), |it| format!("member {it}"));
        let commits = counted(it.count.unsigned_abs() as usize, "commit");
        format!(
            "{commits} of {sender} failed with {}, the last {} ago.",
            it.error.name(),
            duration(facts.age(it.last_time_ms))
        )
    });
    let has_recovered = facts.age(last) >= STALL_MS && activity.last_commits.values().any(|at| *at > last);
    Some(finding(
        "COMMITS_REJECTED",
        if has_recovered { Severity::Info } else { Severity::Warning },
        "The coordinator rejected offset commits, so those records may be processed again.",
        evidence.collect(),
        "A member's commit fails after a rebalance, a pause or a seek took its partitions. A client that is not a member cannot \
         commit while the group has members: give it another group.id.",
    ))
}
