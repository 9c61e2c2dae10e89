//! Compares the ends of partitions, and decides from which offset on the copy must have the source's records.

use std::time::Duration;

use futures_util::future::{join, join3};

use super::records::LogPair;
use super::report::{Finding, FindingKind};
use super::settings::Settings;
use super::site::{OffsetQuery, Site};
use super::topics::TopicPair;
use crate::admin::AdminError;
use crate::config::internal_topics::SCHEMAS_TOPIC;
use crate::schema::mirror::MirrorOptions;
use crate::types::{Ms, Offset, TopicPartition};

/// The copy's brokers applied the retention by their own clocks.
const CLOCK_SKEW_MS: Ms = 60_000;

pub(super) struct Subject<'a> {
    pub(super) topic: &'a TopicPair,
    pub(super) partition: TopicPartition,
    /// The source's settings and the copy's.
    pub(super) settings: [&'a Settings; 2],
}

impl Subject<'_> {
    fn copied_end(&self) -> Option<Offset> {
        self.topic.copied_ends.as_ref()?.get(self.partition.partition as usize).copied()
    }

    /// The copy may lack the records before this time, by its own retention or by `--start-at`.
    fn optional_before(&self, options: &MirrorOptions, now: Ms) -> Option<Ms> {
        let local = self.settings[1];
        let retention_ms = local.limit("retention.ms").filter(|_| local.has_policy("delete"));
        // A state is wrong without its old records.
        let is_state = self.settings[0].has_policy("compact") || &*self.partition.topic == SCHEMAS_TOPIC;
        let start_at = options.start_at.filter(|_| !is_state);
        start_at.max(retention_ms.map(|ms| now.saturating_sub(ms) + CLOCK_SKEW_MS))
    }
}

#[derive(Clone, Copy)]
struct Ends {
    /// The source's log end offset when the check began, unless the log has been truncated since.
    goal: Offset,
    source_log_end: Offset,
    source_high_watermark: Offset,
    copy: Offset,
    /// The source's last stable offset when the check began. The markers of all earlier transactions are below `goal`.
    stable_goal: Offset,
    copy_stable: Offset,
}

impl Ends {
    /// True if the transaction at `copy_stable` is open in a copy that should have its marker.
    fn lacks_marker(&self) -> bool {
        self.copy >= self.goal && self.copy_stable < self.stable_goal.min(self.goal)
    }
}

fn queries<'a>(
    subjects: &'a [Subject<'_>],
    places: &[usize],
    query: OffsetQuery,
) -> Vec<(&'a TopicPartition, OffsetQuery)> {
    places.iter().map(|at| (&subjects[*at].partition, query)).collect()
}

/// Waits until each copy has the records that its source had at the start.
async fn ends(
    [source, copy]: [&Site; 2],
    subjects: &[Subject<'_>],
    wait: Duration,
) -> Vec<Result<Ends, AdminError>> {
    let mut pending = Vec::from_iter(0..subjects.len());
    let unknown = Ends {
        goal: Offset::MAX,
        source_log_end: 0,
        source_high_watermark: 0,
        copy: 0,
        stable_goal: Offset::MAX,
        copy_stable: 0,
    };
    let (mut all, mut retry) = (vec![Ok(unknown); subjects.len()], source.retry_for(wait));
    loop {
        let (committed, appended) = (
            queries(subjects, &pending, OffsetQuery::HighWatermark),
            queries(subjects, &pending, OffsetQuery::LogEnd),
        );
        let stable = queries(subjects, &pending, OffsetQuery::LastStable);
        // In this order, a correct copy is never beyond the source, and its last stable offset is never behind.
        let (copied, source_stable) = Box::pin(join(copy.offsets(&committed), source.offsets(&stable))).await;
        let (committed, appended, copy_stable) =
            Box::pin(join3(source.offsets(&committed), source.offsets(&appended), copy.offsets(&stable)))
                .await;
        let (logs, stable) = (
            copied.into_iter().zip(committed.into_iter().zip(appended)),
            source_stable.into_iter().zip(copy_stable),
        );
        for (at, ((copy, (committed, appended)), (source_stable, copy_stable))) in
            pending.iter().zip(logs.zip(stable))
        {
            all[*at] = all[*at].clone().and_then(|before| {
                let (source_high_watermark, copy) =
                    (committed?, subjects[*at].copied_end().map_or(copy.clone(), Ok)?);
                let source_log_end = appended?.max(source_high_watermark);
                Ok(Ends {
                    goal: before.goal.min(source_log_end),
                    source_log_end,
                    source_high_watermark,
                    copy,
                    stable_goal: before.stable_goal.min(source_stable?),
                    copy_stable: copy_stable?,
                })
            });
        }
        pending.retain(|at| {
            // A new leader's high watermark is behind for a moment.
            let is_open =
                |it: &Ends| it.copy < it.goal || it.source_high_watermark < it.copy || it.lacks_marker();
            subjects[*at].topic.state.is_copying() && all[*at].as_ref().is_ok_and(is_open)
        });
        if pending.is_empty() || !retry.pause().await {
            return all;
        }
    }
}

fn end_findings(subject: &Subject<'_>, ends: Ends) -> Vec<Finding> {
    let (is_stopped, committed) = (subject.copied_end().is_some(), ends.source_high_watermark.min(ends.goal));
    let behind = match is_stopped {
        true => (FindingKind::RecordsMissing, ends.copy..committed, "were not copied before the switch"),
        false => (FindingKind::Behind, ends.copy..committed, "are not copied yet"),
    };
    let uncommitted = "are above the source's high watermark, where no consumer can read them. Restore its ISR to min.insync.replicas";
    let ranges = [
        behind,
        (FindingKind::AboveHighWatermark, committed.max(ends.copy)..ends.goal, uncommitted),
        (FindingKind::RecordsExtra, ends.source_log_end..ends.copy, "are beyond the end of the source's log"),
        (
            FindingKind::Unreadable,
            ends.source_high_watermark..ends.copy.min(ends.source_log_end),
            uncommitted,
        ),
    ];
    let found = ranges.into_iter().filter(|it| !it.1.is_empty() && !subject.topic.is_reversed);
    found.map(|(kind, offsets, text)| Finding::in_range(kind, &subject.partition, &offsets, text)).collect()
}

/// Returns the offsets to compare in each partition, and the findings about the others.
pub(super) async fn compare(
    sites: [&Site; 2],
    subjects: &[Subject<'_>],
    options: &MirrorOptions,
    now: Ms,
    wait: Duration,
) -> (Vec<LogPair>, Vec<Finding>) {
    let ends = ends(sites, subjects, wait).await;
    let readable: Vec<_> = (0..subjects.len()).filter(|at| ends[*at].is_ok()).collect();
    let starts = queries(subjects, &readable, OffsetQuery::LogStart);
    let latest = queries(subjects, &readable, OffsetQuery::HighWatermark);
    let (source_starts, copy_starts, copy_ends) =
        Box::pin(join3(sites[0].offsets(&starts), sites[1].offsets(&starts), sites[1].offsets(&latest)))
            .await;
    let mut bounds = source_starts.into_iter().zip(copy_starts).zip(copy_ends);
    let (mut pairs, mut findings, mut late) = (Vec::new(), Vec::new(), Vec::new());
    let unreadable = |partition: &TopicPartition, error: AdminError| {
        Finding::in_partition(
            FindingKind::Unreadable,
            partition,
            &format!("cannot read the offsets: {error}"),
        )
    };
    for (subject, ends) in subjects.iter().zip(ends) {
        let pair = ends.and_then(|ends| {
            findings.extend(end_findings(subject, ends));
            let ((source_start, copy_start), copy_end) =
                bounds.next().expect("each readable partition has bounds");
            let (source, copy) = (source_start?..ends.source_high_watermark, copy_start?..copy_end?);
            // A last stable offset is never below the log start offset, even if a transaction began there.
            if ends.lacks_marker() && ends.stable_goal > source.start && subject.copied_end().is_none() {
                findings.push(Finding::in_range(
                    FindingKind::TransactionOutcome,
                    &subject.partition,
                    &(ends.copy_stable..ends.copy_stable + 1),
                    "begin a transaction that has ended at the source, but is open here. Delete the local topic to copy it again",
                ));
            }
            Ok(LogPair {
                partition: subject.partition.clone(),
                is_compacted: subject.settings.iter().any(|it| it.has_policy("compact")),
                offsets: source.start..source.end.min(ends.copy),
                source,
                copy,
                parts: None,
                aborted_by_failover: None,
            })
        });
        match pair {
            Ok(mut pair) if subject.topic.may_read => {
                let local = subject.settings[1];
                // The segments of the two logs end at different offsets, so the same size limit keeps different records.
                let has_size_limit = local.has_policy("delete") && local.limit("retention.bytes").is_some();
                match subject.optional_before(options, now) {
                    _ if pair.copy.start <= pair.source.start => {}
                    _ if has_size_limit || subject.topic.is_reversed => pair.offsets.start = pair.copy.start,
                    Some(time) => late.push((pairs.len(), &subject.partition, time)),
                    None => {}
                }
                pairs.push(pair);
            }
            Ok(_) => {}
            Err(error) => findings.push(unreadable(&subject.partition, error)),
        }
    }
    let by_time: Vec<_> = late.iter().map(|it| (it.1, OffsetQuery::Time(it.2))).collect();
    for ((at, partition, _), first) in late.iter().zip(Box::pin(sites[0].offsets(&by_time)).await) {
        let first =
            first.map_err(|error| findings.push(unreadable(partition, error))).ok().filter(|it| *it >= 0);
        let pair = &mut pairs[*at];
        pair.offsets.start = first.unwrap_or(Offset::MAX).clamp(pair.source.start, pair.copy.start);
    }
    pairs.retain(|it| !it.offsets.is_empty());
    (pairs, findings)
}
