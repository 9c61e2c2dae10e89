//! Compares restored topics with the ledger. Of a manifest it takes only what it promises: its times, its gaps and its topic ids.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::ledger::{
    COMPACTED, Content, EXPIRING, Incarnation, Ledger, LogId, NEVER, OffsetCommit, RecordId, SentRecord, Span,
};

use crate::backup::format::Gap;
use crate::sim::model::topic_name;
use crate::sim::site::SKEW_MS_MAX;
use crate::sim::workload::mirrored::reader::Log;
use crate::types::{Ms, Offset};

/// A restored partition as clients see it.
pub(super) struct RestoredPartition {
    /// The number of the source's topic.
    pub(super) topic: u32,
    pub(super) source: LogId,
    /// The id of the topic that the restore has created.
    pub(super) topic_id: Uuid,
    pub(super) log: Log<Content>,
    /// The offset of each group that the restore had to set, or -1.
    pub(super) offsets: BTreeMap<u32, Offset>,
}

impl RestoredPartition {
    fn name(&self) -> String {
        format!("{}-{}", topic_name(self.topic), self.source.1)
    }

    /// The visible records that were written to the source.
    fn restored<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = &'a (Offset, Content)> {
        let is_new = |id| ledger.records.get(id).is_some_and(|it: &SentRecord| it.log.0 == self.topic_id);
        self.log.records.iter().filter(move |(_, content)| !is_new(content.id))
    }
}

/// The check of the partitions that were restored from one point.
pub(super) struct PointCheck<'a> {
    pub(super) ledger: &'a Ledger,
    /// The point has what was acknowledged before this span, and nothing that was sent after it.
    pub(super) cut: Span,
    /// When the point was complete at the latest.
    pub(super) written_at: Ms,
    pub(super) gaps: &'a [Gap],
    pub(super) partitions: &'a [RestoredPartition],
    /// That of the expiring topic at the source.
    pub(super) retention_ms: Ms,
    /// Counts a situation that the check has met.
    pub(super) reached: &'a dyn Fn(&'static str),
}

/// Checks the id and the partition count that a point has for a topic name, or that it lacks the topic.
pub(super) fn check_topic(
    lives: &[Incarnation],
    cut: Span,
    found: Option<(Uuid, usize)>,
) -> Result<(), String> {
    let Some((id, count)) = found else {
        let existed = lives.iter().any(|it| it.exists_throughout(cut));
        return if existed { Err("the topic is missing".to_owned()) } else { Ok(()) };
    };
    let life = lives.iter().find(|it| it.id == id && it.may_exist_during(cut));
    let partitions = &life.ok_or(format!("the topic with id {id} did not exist at that time"))?.partitions;
    let least = partitions.iter().filter(|it| it.ended < cut.began).count();
    let most = partitions.iter().filter(|it| it.began <= cut.ended).count();
    require((least..=most).contains(&count), || format!("{count} partitions instead of {least} to {most}"))
}

/// Checks the records that were written to a restored partition: the acknowledged ones are visible, and the aborted ones are not.
pub(super) fn check_new_records(ledger: &Ledger, partition: &RestoredPartition) -> Result<(), String> {
    let visible = BTreeMap::from_iter(partition.log.records.iter().map(|(offset, it)| (it.id, *offset)));
    for record in ledger.records.iter().filter(|it| it.log == (partition.topic_id, partition.source.1)) {
        let found = visible.get(&record.content.id).copied();
        let is_right = match ledger.visibility(record) {
            None => found.is_none(),
            Some(Span { ended: NEVER, .. }) => true,
            Some(_) => found.is_some() && (record.offset.is_none() || found == record.offset),
        };
        require(is_right, || format!("{}: after the restore, {record:?} is at {found:?}", partition.name()))?;
    }
    Ok(())
}

pub(super) fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise()) }
}

impl PointCheck<'_> {
    pub(super) fn run(&self) -> Result<(), String> {
        let ledger = self.ledger;
        let mut visible = BTreeSet::new();
        for partition in self.partitions {
            self.check_visible(partition).map_err(|why| format!("{}: {why}", partition.name()))?;
            visible.extend(partition.restored(ledger).map(|it| it.1.id));
        }
        let is_promised =
            |it: &&SentRecord| ledger.visibility(it).is_some_and(|it| it.ended < self.cut.began);
        for record in ledger.records.iter().filter(is_promised) {
            self.check_present(record.content.id, &visible)
                .map_err(|why| format!("a record is lost: {why}"))?;
            if record.acks == 1 && visible.contains(&record.content.id) {
                (self.reached)("a record with acks=1 is restored");
            }
        }
        for (index, transaction) in ledger.transactions.iter().enumerate().filter(|it| it.1.is_version_2) {
            if transaction.records.iter().any(|id| visible.contains(id)) {
                let all = transaction.records.iter().try_for_each(|id| self.check_present(*id, &visible));
                all.map_err(|why| format!("transaction {index} is half visible: {why}"))?;
            }
        }
        for partition in self.partitions {
            for (group, offset) in &partition.offsets {
                let checked = self.check_group(partition, *group, *offset, &visible);
                checked.map_err(|why| {
                    format!("group {group} at offset {offset} of {} {why}", partition.name())
                })?;
            }
        }
        Ok(())
    }

    /// Checks that each visible record was the source's at that offset, and was visible there by the point's time.
    fn check_visible(&self, partition: &RestoredPartition) -> Result<(), String> {
        let (ledger, log) = (self.ledger, &partition.log);
        require(log.open_transaction.is_none(), || {
            format!("a transaction is open at {:?}", log.open_transaction)
        })?;
        let durable = ledger.records.iter().filter(|it| it.log == partition.source && it.is_durable);
        let owners = BTreeMap::from_iter(durable.filter_map(|it| Some((it.offset?, it.content.id))));
        let mut seen = BTreeSet::new();
        for (offset, content) in partition.restored(ledger) {
            let sent = ledger
                .records
                .get(content.id)
                .filter(|it| it.content == *content && it.log == partition.source);
            let sent = sent.ok_or_else(|| format!("offset {offset} has a foreign record: {content:?}"))?;
            let is_in_place = sent.offset.is_none_or(|it| it == *offset)
                && owners.get(offset).is_none_or(|id| *id == content.id)
                && seen.insert(content.id);
            require(is_in_place, || format!("offset {offset} differs from the source's: {sent:?}"))?;
            let visibility = ledger.visibility(sent);
            require(visibility.is_some_and(|it| it.began <= self.cut.ended), || {
                format!(
                    "offset {offset} is visible, but was aborted, open or not yet sent: {sent:?}, {visibility:?}"
                )
            })?;
        }
        let purges = ledger.purges.get(&partition.source).into_iter().flatten();
        let purged = purges.filter(|it| it.0.ended < self.cut.began).map(|it| it.1).max().unwrap_or(0);
        require(log.start >= purged, || {
            format!("the log starts at {}, but was purged up to {purged}", log.start)
        })
    }

    /// Passes if the record is visible, belongs to another point, or is gone for a valid reason.
    fn check_present(&self, id: RecordId, visible: &BTreeSet<RecordId>) -> Result<(), String> {
        let record = &self.ledger.records[id];
        let partition = self.partitions.iter().find(|it| it.source == record.log);
        let Some(partition) = partition.filter(|_| !visible.contains(&id)) else { return Ok(()) };
        let (Log { start, end, .. }, name) = (&partition.log, topic_name(partition.topic));
        let lacks = || format!("{} with offsets {start}..{end} lacks {record:?}", partition.name());
        // Only a retry whose first response was lost leaves the offset unknown.
        let offset = record.offset.unwrap_or(0);
        require(offset < *end, lacks)?;
        let is_gap =
            |it: &Gap| it.topic == name && it.partition == record.log.1 && (it.from..it.to).contains(&offset);
        let is_in_gap = self.gaps.iter().any(is_gap);
        let reason = if offset < *start && self.may_be_deleted(partition, record, offset, self.cut.ended) {
            "a record is gone by retention or DeleteRecords"
        } else if partition.topic == COMPACTED && self.is_replaced(partition, record, offset) {
            "a record is gone by compaction"
        } else if is_in_gap && self.may_be_gone_during_copy(partition, record, offset) {
            "only a gap explains a missing record"
        } else {
            return Err(lacks());
        };
        (self.reached)(reason);
        Ok(())
    }

    fn may_be_deleted(
        &self,
        partition: &RestoredPartition,
        record: &SentRecord,
        offset: Offset,
        by: Ms,
    ) -> bool {
        let mut purges = self.ledger.purges.get(&partition.source).into_iter().flatten();
        purges.any(|(span, below)| span.began <= by && offset < *below)
            || partition.topic == EXPIRING
                && record.content.timestamp <= by - self.retention_ms + SKEW_MS_MAX as Ms
    }

    /// A gap explains only what the source may really have removed before the point was written.
    fn may_be_gone_during_copy(
        &self,
        partition: &RestoredPartition,
        record: &SentRecord,
        offset: Offset,
    ) -> bool {
        let is_removable =
            || record.content.value.is_none() || self.later_of_key(record, offset).next().is_some();
        self.may_be_deleted(partition, record, offset, self.written_at)
            || partition.topic == COMPACTED && is_removable()
    }

    /// The records with the same key that may follow `record`.
    fn later_of_key<'a>(
        &'a self,
        record: &'a SentRecord,
        offset: Offset,
    ) -> impl Iterator<Item = &'a SentRecord> {
        self.ledger.records.iter().filter(move |it| {
            it.log == record.log
                && it.content.key == record.content.key
                && it.offset.is_none_or(|it| it > offset)
        })
    }

    /// Whether the key has a later value, or has no record and was deleted by a tombstone that may have expired.
    fn is_replaced(&self, partition: &RestoredPartition, record: &SentRecord, offset: Offset) -> bool {
        let last = partition.restored(self.ledger).filter(|it| it.1.key == record.content.key).last();
        let deletes = |it: &SentRecord| {
            it.content.value.is_none()
                && self.ledger.visibility(it).is_some_and(|it| it.began <= self.cut.ended)
        };
        last.map_or_else(
            || deletes(record) || self.later_of_key(record, offset).any(deletes),
            |it| it.0 > offset,
        )
    }

    /// Checks that the offset was the group's during the cut, and that the point has the output for all input below it.
    fn check_group(
        &self,
        partition: &RestoredPartition,
        group: u32,
        offset: Offset,
        visible: &BTreeSet<RecordId>,
    ) -> Result<(), String> {
        let (ledger, cut) = (self.ledger, self.cut);
        let mut lives = ledger.topics[&partition.topic].iter();
        let life = lives.find(|it| it.id == partition.source.0).ok_or("is on an unknown topic")?;
        let may_count = |it: &&OffsetCommit| {
            let decision = it.transaction.map_or(Some(it.span), |index| ledger.transactions[index].commit);
            decision.is_some_and(|it| it.began <= cut.ended) && life.may_exist_during(it.span)
        };
        let commits = ledger.commits.get(&(group, (partition.topic, partition.source.1)));
        let commits = Vec::from_iter(commits.into_iter().flatten().filter(may_count));
        let acked = || commits.iter().filter(|it| it.span.ended != NEVER && life.exists_throughout(it.span));
        let check_outputs = |it: &OffsetCommit| {
            let all = it.outputs.iter().try_for_each(|id| self.check_present(*id, visible));
            all.map_err(|why| format!("skips input whose output is not restored: {why}"))
        };
        let newest = acked().rfind(|it| it.span.ended < cut.began);
        if offset < 0 {
            return require(newest.is_none(), || format!("has lost its commit {newest:?}"));
        }
        let mut result = Err("skips records: it had not committed that offset".to_owned());
        // A restore moves an offset into the log. A commit that overlaps a recreation may belong to the other topic.
        let leads_to_offset = |it: &&&OffsetCommit| {
            it.offset == offset
                || it.offset < offset && offset <= partition.log.start
                || it.offset > offset && !life.exists_throughout(it.span)
        };
        for commit in commits.iter().filter(leads_to_offset) {
            let is_replaced = newest.is_some_and(|it| commit.span.ended < it.span.began);
            let is_past_end = life.exists_throughout(commit.span) && offset > partition.log.end;
            result = result.or_else(|_| {
                require(!is_replaced, || format!("is behind its commit {newest:?}"))?;
                require(!is_past_end, || format!("skips records: the log ends at {}", partition.log.end))?;
                check_outputs(commit)
            });
        }
        (self.reached)("a group's offset is restored");
        result.and_then(|()| acked().filter(|it| it.offset < offset).try_for_each(|it| check_outputs(it)))
    }
}
