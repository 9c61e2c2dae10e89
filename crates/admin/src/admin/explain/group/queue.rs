//! Findings about a share group, from the states of its records.

use std::collections::BTreeSet;

use super::partitions::GroupOffsets;
use super::progress::Selection;
use super::{Facts, STALL_MS, finding};
use crate::admin::explain::{Finding, Severity};
use crate::admin::items::Partition;
use crate::admin::queues::{self, SharePartitionStatus};
use crate::admin::text::{duration, option};
use crate::admin::{AdminClient, AdminError};
use crate::schema::message_text::http_holder_principal;
use crate::telemetry::text::counted;
use crate::types::{CollectBTree, Ms};
use ottla_core::health::Code;

fn records(count: i64) -> String {
    counted(usize::try_from(count).unwrap_or(0), "record")
}

fn name((topic, index): &Partition) -> String {
    format!("{topic}-{index}")
}

/// The totals of the partitions whose state is known, as a sentence.
pub(super) fn summary(facts: &Facts) -> Option<String> {
    let report = facts.queue.as_ref()?;
    let known = || report.partitions.values().filter(|it| it.is_known());
    known().next()?;
    let sum = |pick: fn(&SharePartitionStatus) -> i64| known().map(pick).fold(0, i64::saturating_add);
    let oldest = known().filter_map(|it| it.oldest_age_ms(report.now_ms)).max().filter(|ms| *ms > 0);
    let letters = match sum(|it| it.awaiting_dead_letter) {
        0 => String::new(),
        count => format!(" The dead letters of {} are not written yet.", records(count)),
    };
    Some(format!(
        "Its queue has {} waiting, {} in flight and {} backing off.{letters}{}",
        records(sum(SharePartitionStatus::waiting)),
        sum(|it| it.acquired),
        sum(SharePartitionStatus::retained_backing_off),
        oldest
            .map_or_else(String::new, |ms| format!(" The oldest unsettled record is {} old.", duration(ms)))
    ))
}

/// The causes that one report proves. Removes the partitions that they stop from `behind`.
pub(super) fn findings(facts: &Facts, offsets: &GroupOffsets, behind: &mut Selection<'_>) -> Vec<Finding> {
    let Some(report) = &facts.queue else { return Vec::new() };
    let (mut unwritable, mut backing_off, mut skipped, mut unknown) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let mut skipped_topic = None;
    for (partition, position) in &offsets.partitions {
        let Some(it) = report.partitions.get(partition) else { continue };
        if let Some(why) = queues::unknown_because(it) {
            unknown.push(format!("The records of {} are unknown: {why}.", name(partition)));
        } else if it.dead_letter_failure_ms >= 0 {
            behind.remove(partition);
            unwritable.push(dead_letter_text(partition, it));
        } else if is_backing_off(it) {
            behind.remove(partition);
            backing_off.push(backoff_text(partition, it, report.now_ms));
        } else if is_old_from_backoff(it, report.now_ms) {
            // The partition stays in `behind`: its other records may be held, or lag, as well.
            backing_off.push(backoff_text(partition, it, report.now_ms));
        } else if position.is_new && it.has_started && it.unsettled() == 0 && it.start > it.log_start {
            skipped_topic.get_or_insert(partition.0.as_str());
            skipped.push(format!(
                "The group started {} at offset {}, after {}, and has settled none since.",
                name(partition),
                it.start,
                records(it.start.saturating_sub(it.log_start))
            ));
        }
    }
    let (dead_letters, group) = (Code::DeadLettersUnwritable.info(), facts.argument());
    let findings = [
        finding(
            dead_letters.name,
            Severity::Problem,
            "Dead letters cannot be written, so their records stay unsettled and count against the record-lock limit.",
            unwritable,
            format!("{} See docs/runbooks/{}.md.", dead_letters.next_step, dead_letters.runbook),
        ),
        finding(
            "RECORDS_BACKING_OFF",
            Severity::Warning,
            "Records were released or timed out, and stay unsettled while they back off.",
            backing_off,
            "Check the members' logs for the error that fails these records. The group's share.release.backoff.mode, \
             share.release.backoff.ms and share.release.backoff.max.ms set the wait.",
        ),
        finding(
            "STARTED_AT_END",
            Severity::Warning,
            "The group is new and started after the existing records, which it will not deliver (share.auto.offset.reset).",
            skipped,
            format!(
                "If it should process them, stop the members and run `ottla groups reset-offsets {} --to-earliest {group}`.",
                option("--topic", skipped_topic.unwrap_or_default())
            ),
        ),
        finding(
            "INCOMPLETE",
            Severity::Warning,
            "The state of some of the group's records could not be checked.",
            unknown,
            "Resolve what the evidence names if you can, then ask again.",
        ),
    ];
    findings.into_iter().filter(|it| !it.evidence.is_empty()).chain(unsubscribed(facts)).collect()
}

/// A group keeps its state in a topic that its members have left, so those records keep ageing, and the alert fires.
fn unsubscribed(facts: &Facts) -> Option<Finding> {
    let (group, report) = (&facts.group, facts.queue.as_ref()?);
    let assigned = group.members.iter().flat_map(|it| &it.assignment).map(|it| &it.0);
    let consumed: BTreeSet<&String> = group.subscribed_topics.iter().chain(assigned).collect_btree();
    if consumed.is_empty() {
        return None;
    }
    let left = report.partitions.iter().filter(|((topic, _), _)| !consumed.contains(topic));
    let left = Vec::from_iter(left.filter(|(_, it)| it.is_known() && it.unsettled() > 0));
    let ((topic, _), _) = left.first()?;
    let evidence = left.iter().map(|(partition, it)| {
        let age = it.oldest_age_ms(report.now_ms).map(|ms| format!(" The oldest is {} old.", duration(ms)));
        format!("{} has {} unsettled.{}", name(partition), records(it.unsettled()), age.unwrap_or_default())
    });
    Some(finding(
        "TOPIC_NOT_SUBSCRIBED",
        Severity::Problem,
        "The group has unsettled records in a topic to which no member subscribes.",
        evidence.collect(),
        format!(
            "Start a member that subscribes to it. If the group no longer needs these records, stop all members and run `ottla groups \
             delete-offsets {} {}`.",
            option("--topic", topic),
            facts.argument()
        ),
    ))
}

/// A short back-off is part of normal operation, and is not reported while other records are delivered.
fn is_old_from_backoff(it: &SharePartitionStatus, now_ms: Ms) -> bool {
    it.is_oldest_backing_off && it.retained_backing_off() > 0 && it.oldest_age_ms(now_ms) >= Some(STALL_MS)
}

/// The offset from which records count as a backlog. More members do not help a record that backs off.
pub(super) fn backlog_start(it: &SharePartitionStatus) -> i64 {
    if it.is_oldest_backing_off { it.end } else { it.start }
}

fn is_backing_off(it: &SharePartitionStatus) -> bool {
    let is_blocked = it.deliverable() == 0 || (it.is_at_backoff_limit && it.available == 0);
    it.retained_backing_off() > 0 && it.acquired == 0 && is_blocked
}

fn dead_letter_text(partition: &Partition, it: &SharePartitionStatus) -> String {
    let stop =
        if it.is_at_lock_limit { " The partition is at the limit, and delivers no new record." } else { "" };
    format!(
        "{} has {} whose dead letters have failed for {}: {}.{stop}",
        name(partition),
        records(it.awaiting_dead_letter),
        duration(it.dead_letter_failure_ms),
        it.dead_letter_failure
    )
}

fn backoff_text(partition: &Partition, it: &SharePartitionStatus, now_ms: Ms) -> String {
    let mut text = format!("{} has {} backing off.", name(partition), records(it.retained_backing_off()));
    if it.next_redelivery_in_ms >= 0 {
        text += &format!(" The next is due in {}.", duration(it.next_redelivery_in_ms));
    }
    if let Some(ms) = it.oldest_age_ms(now_ms).filter(|_| it.is_oldest_backing_off) {
        text += &format!(" The oldest unsettled record is one of them, and is {} old.", duration(ms));
    }
    if it.is_at_backoff_limit {
        text += &format!(
            " The partition is at the limit of records that back off, which holds back {}.",
            records(it.deliverable())
        );
    }
    text
}

/// The partitions in which records have been settled since the first report. The lag can hide that: it grows with new records, and the
/// start offset stays at one that backs off.
pub(super) async fn advanced(client: &AdminClient, facts: &Facts) -> Result<Vec<Partition>, AdminError> {
    if facts.queue.is_none() {
        return Ok(Vec::new());
    }
    let settled = |it: &SharePartitionStatus| {
        [it.available, it.acquired, it.backing_off, it.awaiting_dead_letter]
            .into_iter()
            .fold(it.end, i64::saturating_sub)
    };
    let now = queues::report(client, &facts.group.id).await?.into_iter().flat_map(|it| it.partitions);
    let advanced = now.filter(|(partition, now)| {
        let before = facts.share_status(partition).filter(|it| it.has_started && now.is_known());
        before.is_some_and(|before| settled(now) > settled(before))
    });
    Ok(advanced.map(|(partition, _)| partition).collect())
}

/// True if members or the record-lock limit explain why the partition did not advance.
pub(super) fn is_locked(facts: &Facts, partition: &Partition) -> bool {
    facts.share_status(partition).is_some_and(|it| it.acquired > 0 || is_at_lock_limit(it))
}

fn is_at_lock_limit(it: &SharePartitionStatus) -> bool {
    it.is_at_lock_limit && it.available == 0 && it.deliverable() > 0
}

/// The findings about `halted`, which did not advance while they were watched. A busy queue also has locked records, and is often at
/// its limit.
pub(super) fn lock_findings(facts: &Facts, halted: &[&Partition]) -> Vec<Finding> {
    let (mut limited, mut held) = (Vec::new(), Vec::new());
    for &partition in halted {
        let Some(it) = facts.share_status(partition) else { continue };
        if is_at_lock_limit(it) {
            limited.push(format!(
                "{} has {} in flight and {} awaiting their dead letters. The limit holds back {}.",
                name(partition),
                records(it.acquired),
                it.awaiting_dead_letter,
                records(it.deliverable())
            ));
        }
        for holder in &it.holders {
            let member = facts.group.members.iter().find(|it| *it.id == *holder.member_id);
            let holder_name = member.map_or_else(
                || match http_holder_principal(&holder.member_id) {
                    Some(principal) => format!("An HTTP worker of {}", principal.escape_debug()),
                    None => format!("Client {}, which is not a member,", holder.member_id.escape_debug()),
                },
                |it| format!("Member {}", it.identity()),
            );
            held.push(format!("{holder_name} holds {} of {}.", records(holder.records), name(partition)));
        }
    }
    let findings = [
        finding(
            "RECORD_LOCK_LIMIT",
            Severity::Warning,
            "Partitions are at share.partition.max.record.locks, and deliver no new record until others are settled.",
            limited,
            "Have the members settle the records that they hold, or raise the group's share.partition.max.record.locks.",
        ),
        finding(
            "RECORDS_HELD",
            Severity::Warning,
            "Clients hold records, and settled none of them while the group was watched.",
            held,
            "If a client holds more records than it can process within share.record.lock.duration.ms, raise that, or have the producers \
             send smaller batches. Otherwise, unless a job takes that long, take a thread dump of the client, or restart it. Records are \
             delivered again when their lock expires, or when the member that holds them disconnects.",
        ),
    ];
    findings.into_iter().filter(|it| !it.evidence.is_empty()).collect()
}
