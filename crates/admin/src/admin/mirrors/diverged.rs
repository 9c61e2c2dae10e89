//! Saves the records that a failback removes from a topic.
//!
//! A pass reads the diverged records beside the saved ones, and appends those that it does not find. The first pass copies, a later one
//! continues after an interruption, and a pass that appends nothing proves that all are saved.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::common_prefix::log_ends;
use super::log_reader::{Content, LogReader, LogRecord};
use crate::admin::configs::{self, ConfigKind};
use crate::admin::fetching::{EARLIEST, LATEST, list_offsets};
use crate::admin::items::{has_code, only};
use crate::admin::leaders::Leaders;
use crate::admin::producer::Producer;
use crate::admin::record::NewRecord;
use crate::admin::topics::{self, NewTopic, Topic};
use crate::admin::{AdminClient, AdminError, KafkaError};
use crate::env::Env;
use crate::schema::mirror::{SAVED_KINDS, Switch, saved_topic_name};
use crate::types::{ErrorCode, Ms, Offset, ProducerId, TopicPartition};
use crate::wire::compress::Codec;
use crate::wire::control::ControlType;

const OFFSET_HEADER: &str = "ottla.original.offset";
const TRANSACTION_HEADER: &str = "ottla.transaction";
const FLUSH_BYTES: usize = 4 << 20;
const PASSES_MAX: usize = 3;
/// No default of the cluster may delete, change or reject a saved record.
const SETTINGS: [(&str, &str); 9] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.after.max.ms", "9223372036854775807"),
    ("max.message.bytes", "1073741824"),
    ("segment.bytes", "1073741824"),
    ("acks.all.durability", "fsync"),
];

/// A topic for saved records. It is not created if it would be empty.
pub struct Saved {
    pub topic: String,
    pub records: u64,
}

/// The topic in which a record is saved, in the order of [`Diverged::saved`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SavedKind {
    Diverged,
    Uncommitted,
    /// The other cluster copied the record or should have, and may have deleted its key since. So it must not be replayed unseen.
    Unmatched,
}

/// Selects the diverged records of one partition.
#[derive(Default)]
pub(super) struct Selection {
    pub(super) shared_end: Offset,
    /// The offsets below `shared_end` that the failback removes although the other cluster lacks them.
    pub(super) unmatched: Vec<Range<Offset>>,
    /// The first offset of each transaction that the other cluster aborted. Its records stay in the log, but become invisible.
    pub(super) aborted_there: BTreeMap<ProducerId, Offset>,
    /// Whether each marker commits. Of a producer's consecutive markers of one kind, only the last is kept.
    pub(super) markers: BTreeMap<ProducerId, Vec<(Offset, bool)>>,
}

impl Selection {
    pub(super) fn note_marker(&mut self, record: &LogRecord) {
        let is = |kind: ControlType| record.is_control && record.content.key.as_deref() == Some(&kind.key());
        let commits = is(ControlType::Commit);
        if let Some(producer) = record.transaction.filter(|_| commits || is(ControlType::Abort)) {
            let markers = self.markers.entry(producer).or_default();
            markers.pop_if(|last| last.1 == commits);
            markers.push((record.offset, commits));
        }
    }

    /// Where to save a record, and what of it. All markers must have been noted.
    pub(super) fn select(&self, record: LogRecord) -> Option<(SavedKind, Content)> {
        let LogRecord { offset, transaction, is_control, mut content } = record;
        let is_committed = transaction.map_or(Some(true), |producer| {
            let markers = self.markers.get(&producer)?;
            markers.get(markers.partition_point(|it| it.0 < offset)).map(|it| it.1)
        });
        let is_aborted_there =
            transaction.and_then(|it| self.aborted_there.get(&it)).is_some_and(|first| offset >= *first);
        let differs = offset >= self.shared_end || (is_aborted_there && is_committed != Some(false));
        let kind = match (differs, is_committed) {
            _ if is_control => return None,
            (true, Some(true)) => SavedKind::Diverged,
            (true, _) => SavedKind::Uncommitted,
            (false, Some(true) | None) if self.unmatched.iter().any(|it| it.contains(&offset)) => {
                SavedKind::Unmatched
            }
            (false, _) => return None,
        };
        content.headers.push((OFFSET_HEADER.into(), Some(offset.to_string().into())));
        let status = is_committed.map_or(Some("open"), |it| (!it).then_some("aborted"));
        content.headers.extend(status.map(|it| (TRANSACTION_HEADER.into(), Some(it.into()))));
        Some((kind, content))
    }
}

/// The log start offsets or the high watermarks of the first `count` partitions.
pub(super) async fn offsets_of(
    client: &AdminClient,
    topic: &str,
    count: usize,
    timestamp: Ms,
) -> Result<Vec<Offset>, AdminError> {
    let partitions: Vec<_> = (0..).take(count).map(|index| TopicPartition::new(topic, index)).collect();
    let offsets = Box::pin(list_offsets(client, &partitions, timestamp, false)).await?;
    let missing = |it| AdminError::Other(format!("The leader returned no offset for {it}"));
    partitions.iter().map(|it| offsets.get(it).copied().ok_or_else(|| missing(it))).collect()
}

pub(super) struct Diverged<'a> {
    client: &'a AdminClient,
    topic: &'a Topic,
    partitions: Vec<(TopicPartition, Range<Offset>, Selection)>,
    /// By [`SavedKind`].
    pub(super) saved: [Saved; 3],
}

impl<'a> Diverged<'a> {
    /// Finds and counts the records that a truncation from `ends` to `shared` would lose.
    pub(super) async fn find(
        client: &'a AdminClient,
        topic: &'a Topic,
        switch: &Switch,
        shared: &[Offset],
        ends: &[Offset],
        unmatched: &BTreeMap<usize, Vec<Range<Offset>>>,
    ) -> Result<Diverged<'a>, AdminError> {
        let name = topic.name.as_str();
        let mut saved = SAVED_KINDS
            .map(|kind| Saved { topic: saved_topic_name(name, kind, switch.first_local_epoch), records: 0 });
        let mut selections: Vec<_> =
            shared.iter().map(|end| Selection { shared_end: *end, ..Selection::default() }).collect();
        for (at, ranges) in unmatched {
            selections[*at].unmatched.clone_from(ranges);
        }
        for it in &switch.aborted {
            if let Some(selection) = usize::try_from(it.partition).ok().and_then(|at| selections.get_mut(at))
            {
                selection.aborted_there.insert(it.producer_id, it.first_offset);
            }
        }
        let starts = offsets_of(client, name, ends.len(), EARLIEST).await?;
        let leaders = Leaders::fetch(client, Some(&[name.to_owned()]), false).await?;
        let mut partitions = Vec::new();
        for ((index, mut selection), (start, end)) in (0..).zip(selections).zip(starts.into_iter().zip(ends))
        {
            let firsts = selection
                .aborted_there
                .values()
                .copied()
                .chain(selection.unmatched.iter().map(|it| it.start));
            let first = firsts.fold(selection.shared_end, Offset::min);
            let (partition, range) = (TopicPartition::new(name, index), first.max(start)..*end);
            let mut log = LogReader::new(client, &leaders, partition.clone(), range.clone());
            while let Some(record) = log.next().await? {
                selection.note_marker(&record);
            }
            let mut log = LogReader::new(client, &leaders, partition.clone(), range.clone());
            while let Some(record) = log.next().await? {
                if let Some((kind, _)) = selection.select(record) {
                    saved[kind as usize].records += 1;
                }
            }
            partitions.push((partition, range, selection));
        }
        Ok(Diverged { client, topic, partitions, saved })
    }

    /// Succeeds once every record has been read back from its new topic.
    pub(super) async fn save(&self, env: &Env) -> Result<(), AdminError> {
        let kinds = [SavedKind::Diverged, SavedKind::Uncommitted, SavedKind::Unmatched];
        for (saved, kind) in self.saved.iter().zip(kinds).filter(|it| it.0.records > 0) {
            self.create_topic(&saved.topic).await?;
            let mut passes = 1;
            while self.append_missing(env, &saved.topic, kind).await? > 0 {
                passes += 1;
                if passes > PASSES_MAX {
                    return Err(AdminError::Other(format!(
                        "Topic {} does not return the records that were saved in it",
                        saved.topic
                    )));
                }
            }
        }
        Ok(())
    }

    async fn create_topic(&self, name: &str) -> Result<(), AdminError> {
        let count = self.partitions.len() as i32;
        let new = NewTopic {
            partitions: Some(count),
            replication_factor: self.topic.replication_factor().try_into().ok(),
            assignment: Vec::new(),
            configs: SETTINGS.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        };
        let created = topics::create(self.client, name, &new, false).await;
        if !has_code(&created, ErrorCode::TopicAlreadyExists) {
            return created;
        }
        let described = only(configs::describe(self.client, ConfigKind::Topic, &[name.to_owned()]).await?)?;
        let entries = described.map_err(|error| match error.code {
            ErrorCode::UnknownTopicOrPartition => {
                KafkaError::new(ErrorCode::LeaderNotAvailable, format!("Topic {name} is being created"))
            }
            _ => error,
        })?;
        let is_set = |key: &str, value: &str| {
            entries.iter().any(|it| it.key == key && it.value.as_deref() == Some(value))
        };
        if let Some((key, value)) = SETTINGS.iter().find(|(key, value)| !is_set(key, value)) {
            return Err(AdminError::Other(format!(
                "Topic {name} exists, but needs {key}={value} to keep the diverged records"
            )));
        }
        if topics::partitions(self.client, name, &[]).await?.len() < self.partitions.len() {
            topics::add_partitions(self.client, name, count, &[], false).await?;
        }
        Ok(())
    }

    /// Makes one pass, and returns the number of records that it appended to `target`.
    async fn append_missing(&self, env: &Env, target: &str, kind: SavedKind) -> Result<u64, AdminError> {
        let (client, count, topic) = (self.client, self.partitions.len(), Arc::<str>::from(target));
        let starts = offsets_of(client, target, count, EARLIEST).await?;
        let appended = Box::pin(log_ends(client, target)).await?;
        let ends = offsets_of(client, target, count, LATEST).await?;
        // The uncommitted records of an interrupted pass cannot be read, and would be saved twice.
        if appended.iter().zip(&ends).any(|(appended, committed)| appended > committed) {
            let why = format!("Records in {target} are waiting for their replicas");
            return Err(KafkaError::new(ErrorCode::OffsetNotAvailable, why).into());
        }
        let leaders =
            Leaders::fetch(client, Some(&[self.topic.name.clone(), target.to_owned()]), false).await?;
        let (mut producer, mut queued_bytes) = (Producer::new(env, client, Codec::None, -1).await?, 0);
        for ((partition, range, selection), (start, end)) in
            self.partitions.iter().zip(starts.into_iter().zip(ends))
        {
            let mut log = LogReader::new(client, &leaders, partition.clone(), range.clone());
            let mut saved = LogReader::new(
                client,
                &leaders,
                TopicPartition::new(target, partition.partition),
                start..end,
            );
            'records: while let Some(record) = log.next().await? {
                let Some((_, content)) = selection.select(record).filter(|it| it.0 == kind) else {
                    continue;
                };
                while let Some(found) = saved.next().await? {
                    if found.content == content {
                        continue 'records;
                    }
                }
                let Content { timestamp, key, value, headers } = content;
                let record = NewRecord {
                    topic: Arc::clone(&topic),
                    partition: Some(partition.partition),
                    timestamp: Some(timestamp),
                    key,
                    value,
                    headers,
                };
                queued_bytes += record.size();
                producer.push(record).await?;
                if queued_bytes >= FLUSH_BYTES {
                    producer.flush().await?;
                    queued_bytes = 0;
                }
            }
        }
        producer.flush().await?;
        Ok(producer.acknowledged())
    }
}
