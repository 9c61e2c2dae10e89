//! Reads the other cluster's copy back before a failback relies on it.
//!
//! A truncation empties a compacted partition, and a tiered one whose end would be in remote storage. The records that the other cluster
//! lacks would then be lost. A compacted partition that is kept may in turn have keys whose tombstones have expired there, or an
//! open transaction whose marker has.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::future::join;

use super::verify::records::{self, Compared, LogPair};
use super::verify::report::{Finding, FindingKind, Progress, is_denial};
use super::verify::settings::{self, Settings};
use super::verify::site::{OffsetQuery, Site};
use super::verify::{gaps, record_findings};
use crate::admin::{AdminClient, AdminError};
use crate::schema::mirror::Switch;
use crate::types::{CollectBTree, Ms, NodeId, Offset, TopicPartition};

/// The records that a topic shares with its stopped copy, according to the leader epochs and the last records.
pub(super) struct Prefix<'a> {
    pub(super) topic: &'a str,
    pub(super) switch: &'a Switch,
    /// The time since the other cluster took over.
    pub(super) age_ms: Ms,
    /// The other cluster may never have copied the oldest records.
    pub(super) may_lack_old_records: bool,
    /// By partition: the end of the shared records, and that of the local log.
    pub(super) shared: &'a [Offset],
    pub(super) ends: &'a [Offset],
}

#[derive(Clone, Default)]
pub(super) struct CheckedPrefix {
    pub(super) findings: Vec<Finding>,
    /// The partitions that must be copied again from their start.
    pub(super) outdated: BTreeSet<usize>,
    /// By partition, the shared offsets that the failback removes although the other cluster lacks them.
    pub(super) unmatched: BTreeMap<usize, Vec<Range<Offset>>>,
    /// By partition, the offsets after the shared ones that the other cluster has already deleted.
    pub(super) gaps: BTreeMap<usize, Range<Offset>>,
}

/// What a failback may remove from a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    /// Only the diverged records, if there are any.
    Diverged,
    /// The log has gaps, so earlier compaction may have replaced shared records with diverged ones. It is then copied again.
    EverythingIfIncomplete,
    Everything,
}

pub(super) struct FailbackCheck {
    local: Site,
    other: Site,
    /// The brokers that can scan their logs for gaps, here and in the other cluster.
    scanning_brokers: [BTreeSet<NodeId>; 2],
}

impl FailbackCheck {
    pub(super) fn new(
        client: &AdminClient,
        other: &AdminClient,
        scanning_brokers: [BTreeSet<NodeId>; 2],
    ) -> Self {
        FailbackCheck { local: Site::direct(client), other: Site::direct(other), scanning_brokers }
    }

    pub(super) async fn run(&self, prefix: &Prefix<'_>) -> Result<CheckedPrefix, AdminError> {
        let (known, theirs) = Box::pin(self.settings(prefix.topic)).await?;
        // The other cluster's settings began as copies of the local ones.
        let ours = known.as_ref().unwrap_or(&theirs);
        let is_compacted = ours.has_policy("compact") || theirs.has_policy("compact");
        // A key below the other cluster's log start may have lost its tombstone there by the time the copy reaches it.
        let tombstone_ms = [ours, &theirs].iter().filter_map(|it| it.limit("delete.retention.ms")).min();
        let may_miss_tombstones = is_compacted && tombstone_ms.is_none_or(|ms| prefix.age_ms > ms / 2);
        let may_be_compacted = is_compacted || known.is_none();
        let (mut pairs, removals) =
            Box::pin(self.log_pairs(prefix, ours, is_compacted, may_be_compacted)).await?;
        // Otherwise the records below the other cluster's log start are those that its retention has deleted.
        let has_own_old_records = prefix.may_lack_old_records || !theirs.has_policy("delete");
        let mut checked = CheckedPrefix::default();
        for (index, (pair, removal)) in pairs.iter_mut().zip(&removals).enumerate() {
            let gap = prefix.shared[index]..pair.copy.start;
            let may_miss_tombstones = may_miss_tombstones || (is_compacted && !gap.is_empty());
            if !(has_own_old_records && (*removal == Removal::Everything || may_miss_tombstones)) {
                pair.offsets.start = pair.offsets.start.max(pair.copy.start);
            }
            checked.outdated.extend(may_miss_marker(pair).then_some(index));
            if gap.start > 0 && !gap.is_empty() {
                checked.gaps.insert(index, gap);
            }
        }
        pairs.retain(|it| !it.offsets.is_empty());
        let removal = |pair: &LogPair| removals[pair.partition.partition as usize];
        if !is_compacted {
            let tiered = BTreeSet::from_iter(theirs.is_tiered().then_some(prefix.topic));
            checked.findings =
                gaps::select_parts(&self.other, &self.scanning_brokers[1], &tiered, &mut pairs).await;
            pairs.iter_mut().filter(|it| removal(it) != Removal::Diverged).for_each(|it| it.parts = None);
        }
        let (compared, _) =
            records::compare([&self.local, &self.other], &pairs, None, &Progress::default()).await;
        for (pair, compared) in pairs.iter().zip(&compared) {
            checked.findings.extend(record_findings(pair, compared, ["here", "in the other cluster"]));
            let (index, mut unmatched) = (pair.partition.partition as usize, unmatched(compared));
            let is_outdated = match is_compacted {
                true => !unmatched.is_empty() || has_expiring_records(compared),
                false => {
                    removal(pair) != Removal::Diverged
                        && compared.differences.contains_key(&FindingKind::RecordsExtra)
                }
            };
            checked.outdated.extend(is_outdated.then_some(index));
            if is_outdated || removal(pair) == Removal::Everything {
                unmatched.extend(
                    Some(pair.source.start..pair.offsets.start)
                        .filter(|it| has_own_old_records && !it.is_empty()),
                );
                checked.unmatched.insert(index, unmatched);
            }
        }
        Ok(checked)
    }

    /// The local settings, unless the user may not read them, and the other cluster's.
    async fn settings(&self, topic: &str) -> Result<(Option<Settings>, Settings), AdminError> {
        let (ours, theirs) = join(settings_of(&self.local, topic), settings_of(&self.other, topic)).await;
        let theirs = theirs?;
        Ok((ours.map(Some).or_else(|error| if is_denial(&error) { Ok(None) } else { Err(error) })?, theirs))
    }

    /// Returns the shared part of each partition, and what its truncation may remove.
    async fn log_pairs(
        &self,
        prefix: &Prefix<'_>,
        ours: &Settings,
        is_compacted: bool,
        may_be_compacted: bool,
    ) -> Result<(Vec<LogPair>, Vec<Removal>), AdminError> {
        let partitions: Vec<_> =
            (0..).take(prefix.shared.len()).map(|it| TopicPartition::new(prefix.topic, it)).collect();
        let starts = offsets(&self.local, &partitions, OffsetQuery::LogStart).await?;
        let their_starts = offsets(&self.other, &partitions, OffsetQuery::LogStart).await?;
        let their_ends = offsets(&self.other, &partitions, OffsetQuery::HighWatermark).await?;
        // Local retention can move the shared end of a tiered log to remote storage at any time before the truncation.
        let may_be_emptied = may_be_compacted || ours.is_tiered();
        let (mut pairs, mut kept) = (Vec::new(), Vec::new());
        for (at, partition) in partitions.into_iter().enumerate() {
            let (shared, end) = (prefix.shared[at], prefix.ends[at]);
            kept.push(if shared < end && !may_be_emptied { starts[at]..shared } else { 0..0 });
            let aborted = prefix.switch.aborted.iter().filter(|it| it.partition == partition.partition);
            pairs.push(LogPair {
                aborted_by_failover: Some(
                    aborted.map(|it| (it.producer_id, it.first_offset)).collect_btree(),
                ),
                partition,
                is_compacted,
                source: starts[at]..end,
                copy: their_starts[at]..their_ends[at],
                offsets: starts[at]..shared,
                parts: None,
            });
        }
        let contiguous =
            Box::pin(gaps::are_contiguous(&self.local, &self.scanning_brokers[0], &pairs, kept)).await;
        let removals = contiguous.into_iter().enumerate().map(|(at, is_contiguous)| match is_contiguous {
            _ if may_miss_marker(&pairs[at]) => Removal::Everything,
            _ if prefix.shared[at] >= prefix.ends[at] => Removal::Diverged,
            _ if may_be_emptied => Removal::Everything,
            // An older release also empties a log that was compacted earlier, and does not report that.
            None => Removal::Everything,
            Some(false) => Removal::EverythingIfIncomplete,
            Some(true) => Removal::Diverged,
        });
        let removals = removals.collect();
        Ok((pairs, removals))
    }
}

async fn settings_of(site: &Site, topic: &str) -> Result<Settings, AdminError> {
    Box::pin(site.list(Some(&[topic.to_owned()]))).await?;
    settings::read(site, &[topic]).await.remove(topic).expect("each topic has a result")
}

async fn offsets(
    site: &Site,
    partitions: &[TopicPartition],
    query: OffsetQuery,
) -> Result<Vec<Offset>, AdminError> {
    let queries: Vec<_> = partitions.iter().map(|it| (it, query)).collect();
    Box::pin(site.offsets(&queries)).await.into_iter().collect()
}

/// True if the other cluster has begun to expire a tombstone or an abort marker that the kept records need. The copier cannot protect
/// those, because it counts `delete.retention.ms` from the failback on.
fn has_expiring_records(compared: &Compared) -> bool {
    compared.has_cleaned_deletion || compared.has_cleaned_open_transaction
}

/// True if the other cluster has begun to delete a transaction that its failover aborted. Without the marker it would stay open here.
fn may_miss_marker(pair: &LogPair) -> bool {
    pair.aborted_by_failover.iter().flat_map(BTreeMap::values).any(|first| *first < pair.copy.start)
}

/// The local offsets that were not read back from the other cluster.
fn unmatched(compared: &Compared) -> Vec<Range<Offset>> {
    let kinds = [FindingKind::RecordsMissing, FindingKind::RecordsChanged];
    let differing = kinds.iter().filter_map(|it| compared.differences.get(it)).flatten();
    differing.chain(compared.failure.iter().map(|it| &it.0)).cloned().collect()
}
