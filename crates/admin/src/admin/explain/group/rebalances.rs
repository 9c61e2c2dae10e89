//! Findings about the group's recent rebalances.

use std::collections::{BTreeMap, BTreeSet};

use super::{Facts, finding};
use crate::admin::explain::{Finding, Severity};
use crate::admin::group_control::{Rebalance, RebalanceCause};
use crate::admin::groups::GroupType;
use crate::admin::text::duration;
use crate::types::{CollectBTree, Ms};

/// Of older rebalances only the last is reported.
const RECENT_MS: Ms = 600_000;
/// The number of recent rebalances that counts as repeated.
const REPEATED_MIN: usize = 5;

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let Some(history) = facts.activity.as_ref().map(|it| &it.rebalances) else { return Vec::new() };
    let is_recent = |it: &Rebalance| facts.age(it.time_ms) < RECENT_MS;
    let mut by_cause: Vec<(RebalanceCause, Vec<&Rebalance>)> = Vec::new();
    for (at, it) in history.iter().enumerate().filter(|(at, it)| *at == 0 || is_recent(it)) {
        let cause =
            if has_returned(it, &history[..at]) { RebalanceCause::PollIntervalExceeded } else { it.cause };
        match by_cause.iter_mut().find(|(known, _)| *known == cause) {
            Some((_, rebalances)) => rebalances.push(it),
            None => by_cause.push((cause, vec![it])),
        }
    }
    let mut findings = Vec::from_iter(repeated(facts, history.iter().filter(|it| is_recent(it))));
    findings.extend(by_cause.iter().map(|(cause, rebalances)| {
        let is_fault = matches!(
            cause,
            RebalanceCause::SessionTimeout
                | RebalanceCause::PollIntervalExceeded
                | RebalanceCause::RebalanceTimeout
        );
        let last = rebalances[0];
        let member = last.member.as_ref().map_or_else(String::new, |it| format!(": {it}"));
        let severity = if *cause == RebalanceCause::GroupTooLarge && facts.group.state != "Stable" {
            Severity::Problem
        } else if is_fault && is_recent(last) {
            Severity::Warning
        } else {
            Severity::Info
        };
        finding(
            cause.code(),
            severity,
            format!("{} {} ago{member}.", cause.summary(), duration(facts.age(last.time_ms))),
            rebalances.iter().map(|it| evidence(facts, it, *cause)).collect(),
            next_step(*cause),
        )
    }));
    findings
}

/// The newer protocols give no reason for leaving. Their member id lasts as long as the consumer, though, so a member that leaves and
/// returns was not closed: it missed its poll interval, or unsubscribed for a while.
fn has_returned(left: &Rebalance, later: &[Rebalance]) -> bool {
    let is_return = |it: &Rebalance| it.cause == RebalanceCause::MemberJoined && it.member == left.member;
    left.cause == RebalanceCause::MemberLeft && left.reason.is_none() && later.iter().any(is_return)
}

fn evidence(facts: &Facts, it: &Rebalance, cause: RebalanceCause) -> String {
    let epoch = if facts.group.group_type == GroupType::Classic { "Generation" } else { "Epoch" };
    let member = it.member.as_ref().map_or_else(String::new, |it| format!(", member {it}"));
    let took = it.duration_ms.map_or_else(|| "in progress".to_owned(), |ms| format!("took {}", duration(ms)));
    let reason = match &it.reason {
        Some(reason) => format!(" The client's reason: {reason}"),
        None if cause != it.cause => {
            " It left and returned with the same id, as it also does if it unsubscribes.".to_owned()
        }
        None => String::new(),
    };
    format!("{epoch} {}, {} ago, {took}{member}.{reason}", it.epoch, duration(facts.age(it.time_ms)))
}

fn next_step(cause: RebalanceCause) -> &'static str {
    match cause {
        RebalanceCause::MemberJoined => {
            "No action is needed if a consumer was started. With group.instance.id, a restart causes no rebalance."
        }
        RebalanceCause::MemberLeft => {
            "No action is needed if the consumer was stopped. If it is still running, check its log for max.poll.interval.ms: some \
             clients leave without a reason when they exceed it."
        }
        RebalanceCause::SessionTimeout => {
            "Check whether that client crashed, was paused by garbage collection, or lost its network."
        }
        RebalanceCause::PollIntervalExceeded | RebalanceCause::RebalanceTimeout => {
            "That client takes too long between polls. Lower max.poll.records, speed up its processing, or raise max.poll.interval.ms."
        }
        RebalanceCause::SubscriptionChanged => {
            "No action is needed if the application meant to subscribe to other topics."
        }
        RebalanceCause::MetadataChanged => {
            "No action is needed if a subscribed topic was created, deleted or given more partitions."
        }
        RebalanceCause::MemberRejoined => "If this repeats, check that client's log for why it rejoins.",
        RebalanceCause::PartitionsRevoked => {
            "No action is needed: this is the second round of a cooperative rebalance."
        }
        RebalanceCause::OperatorHold | RebalanceCause::OperatorSeek | RebalanceCause::OperatorResume => {
            "No action is needed. The coordinator's log names the operator."
        }
        RebalanceCause::GroupTooLarge => {
            "Restarting the clients does not help. A classic group is stored in one record: raise its limit with `ottla configs set \
             --topic __consumer_offsets max.message.bytes=BYTES`, or use group.protocol=consumer, which stores each member apart."
        }
        RebalanceCause::Other => {
            "The coordinator's log has the reason, after \"Preparing to rebalance group\"."
        }
    }
}

fn repeated<'a>(facts: &Facts, recent: impl Iterator<Item = &'a Rebalance>) -> Option<Finding> {
    use RebalanceCause::{MemberJoined, OperatorHold, OperatorResume, OperatorSeek, PartitionsRevoked};
    let recent: Vec<_> = recent
        .filter(|it| ![OperatorHold, OperatorSeek, OperatorResume, PartitionsRevoked].contains(&it.cause))
        .collect();
    let epochs: BTreeSet<i32> = recent.iter().map(|it| it.epoch).collect_btree();
    // A group that starts has a rebalance for each member.
    if epochs.len() < REPEATED_MIN || recent.iter().filter(|it| it.cause != MemberJoined).count() < 2 {
        return None;
    }
    let mut clients: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for member in recent.iter().filter_map(|it| it.member.as_ref()) {
        *clients.entry((&member.client_id, member.host.trim_start_matches('/'))).or_default() += 1;
    }
    let mut clients = Vec::from_iter(clients);
    clients.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let mut evidence =
        vec![format!("The oldest of them was {} ago.", duration(facts.age(recent.last()?.time_ms)))];
    evidence.extend(
        clients.iter().map(|((client, host), count)| {
            format!("Client {client} at {host} caused {count} of the events.")
        }),
    );
    Some(finding(
        "REPEATED_REBALANCES",
        Severity::Warning,
        format!("The group rebalanced at least {} times in {}.", epochs.len(), duration(RECENT_MS)),
        evidence,
        format!(
            "Unless this is a deployment, check whether the first client restarts or stalls. `ottla groups history {}` lists the events.",
            facts.argument()
        ),
    ))
}
