//! Compares a point with a cluster, which is its source or has restored it.
//!
//! A topic is matched by its name, because a restored topic has a new id. Records after the point's end, and those that retention or
//! compaction has removed since, are no difference.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use serde::Serialize;

use super::records::BatchComparison;
use crate::admin::AdminClient;
use crate::admin::configs::{self, ConfigEntry, ConfigKind};
use crate::admin::mirrors::{ClusterLogs, LogRead};
use crate::admin::throttles::is_throttle;
use crate::admin::topics;
use crate::backup::format::{Chunk, Manifest, PartitionPoint, StreamId, TopicPoint};
use crate::backup::select::selects;
use crate::backup::{BackupError, BackupStore, ChunkReader, Progress, select};
use crate::config::topic;
use crate::telemetry::text::escaped;
use crate::types::{Ms, Offset, TopicPartition};
use crate::wire::batch::batches;

/// Its texts are safe to print.
#[derive(Debug, Default, Serialize)]
pub struct Comparison {
    /// The topics that the point and the cluster both have.
    pub topics: usize,
    /// The batches that are equal in both.
    pub batches: u64,
    /// Where the cluster does not have what the point has, or could not be read. A partition has at most one entry.
    pub differences: Vec<String>,
    /// What the cluster has beyond the point, which may have been added since.
    pub notes: Vec<String>,
}

impl Comparison {
    pub(super) fn failed(error: &BackupError) -> Comparison {
        Comparison { differences: vec![format!("The comparison stopped: {error}")], ..Comparison::default() }
    }

    fn differ(&mut self, text: &str) {
        self.differences.push(escaped(text).into_owned());
    }

    fn note(&mut self, text: &str) {
        self.notes.push(escaped(text).into_owned());
    }
}

/// A partition that both sides have.
struct Subject<'a> {
    partition: TopicPartition,
    point: &'a PartitionPoint,
    is_compacted: bool,
    /// The offsets to compare.
    offsets: Range<Offset>,
}

pub(super) async fn compare(
    store: &BackupStore,
    client: &AdminClient,
    at: Option<Ms>,
    progress: &Progress,
) -> Result<Comparison, BackupError> {
    let (selection, mut result) = (select(store, at).await?, Comparison::default());
    let listed = topics::describe(client, None).await?;
    let mut counts: BTreeMap<&str, usize> =
        listed.iter().map(|it| (it.name.as_str(), it.partitions.len())).collect();
    let logs = ClusterLogs::open(client).await?;
    for manifest in &selection.manifests {
        let mut shared = Vec::new();
        for (_, topic) in selection.topics().filter(|it| it.0.id == manifest.id) {
            match counts.remove(topic.name.as_str()) {
                Some(count) => shared.push((topic, count)),
                None => result.differ(&format!(
                    "Topic {} is not in the cluster, or not visible to this user",
                    topic.name
                )),
            }
        }
        let subjects = compare_topics(client, shared, &mut result).await?;
        let subjects = compare_bounds(&logs, subjects, &mut result).await;
        compare_records(store, &logs, manifest, subjects, &mut result, progress).await?;
    }
    for matcher in selection.manifests.iter().filter_map(|it| it.selection.compile().ok()) {
        for (name, _) in counts.extract_if(.., |name, _| selects(&matcher, name)) {
            result.note(&format!("Topic {name} is selected, but not in the point"));
        }
    }
    Ok(result)
}

/// `shared` has each topic's number of partitions in the cluster.
async fn compare_topics<'a>(
    client: &AdminClient,
    shared: Vec<(&'a TopicPoint, usize)>,
    result: &mut Comparison,
) -> Result<Vec<Subject<'a>>, BackupError> {
    /// Bounds the memory of the described settings.
    const TOPICS_AT_ONCE: usize = 200;
    let mut subjects = Vec::new();
    for shared in shared.chunks(TOPICS_AT_ONCE) {
        let names = Vec::from_iter(shared.iter().map(|it| it.0.name.clone()));
        let described = configs::describe(client, ConfigKind::Topic, &names).await?;
        for (&(topic, count), entries) in shared.iter().zip(described) {
            let (name, stored) = (&topic.name, topic.partitions.len());
            result.topics += 1;
            let counts =
                format!("Topic {name} has {count} partitions in the cluster, and {stored} in the point");
            match count.cmp(&stored) {
                std::cmp::Ordering::Less => result.differ(&counts),
                std::cmp::Ordering::Greater => result.note(&counts),
                std::cmp::Ordering::Equal => {}
            }
            match &entries {
                Ok(entries) => compare_settings(topic, entries, result),
                Err(error) => result.differ(&format!("Cannot read the settings of topic {name}: {error}")),
            }
            let policy = "cleanup.policy";
            let policies = [
                stored_value(topic, policy),
                entries.as_ref().ok().and_then(|it| configs::value(it, policy)),
            ];
            let is_compacted = policies.iter().flatten().any(|it| it.contains("compact"));
            subjects.extend((0..).zip(&topic.partitions).take(count).map(|(index, point)| Subject {
                partition: TopicPartition::new(name.as_str(), index),
                point,
                is_compacted,
                offsets: point.start..point.end,
            }));
        }
    }
    Ok(subjects)
}

fn stored_value<'a>(topic: &'a TopicPoint, key: &str) -> Option<&'a str> {
    topic.configs.get(key).or_else(|| topic.inherited_configs.get(key)).map(String::as_str)
}

/// Compares the values in effect, because a restore turns the source's defaults into settings of the topic.
fn compare_settings(topic: &TopicPoint, entries: &[ConfigEntry], result: &mut Comparison) {
    for entry in entries.iter().filter(|it| !it.is_sensitive) {
        let (key, value) = (entry.key.as_str(), entry.value.as_deref().unwrap_or_default());
        let stored = stored_value(topic, key);
        if stored.map_or(!entry.is_override, |it| it == value) {
            continue;
        }
        let text = format!(
            "Topic {} has {key}={value} in the cluster, and {} in the point",
            topic.name,
            stored.unwrap_or("the default")
        );
        if is_cluster_specific(key, stored) { result.note(&text) } else { result.differ(&text) }
    }
    for key in topic.configs.keys().filter(|key| entries.iter().all(|it| it.key != **key)) {
        result.note(&format!("Topic {} has {key} in the point, which the cluster does not know", topic.name));
    }
}

/// True for a setting that depends on the brokers of a cluster, or whose stored value ottla rejects. A restore changes or omits it.
fn is_cluster_specific(key: &str, stored: Option<&str>) -> bool {
    key.starts_with("min.insync.")
        || key.starts_with("remote.")
        || is_throttle(key)
        || topic::property(key).zip(stored).is_some_and(|(property, value)| property.parse(value).is_err())
}

/// Returns the partitions that reach the point's end, with the offsets that the cluster still has.
async fn compare_bounds<'a>(
    logs: &ClusterLogs,
    subjects: Vec<Subject<'a>>,
    result: &mut Comparison,
) -> BTreeMap<StreamId, Subject<'a>> {
    let bounds = logs.bounds(&Vec::from_iter(subjects.iter().map(|it| it.partition.clone()))).await;
    let mut left = BTreeMap::new();
    for (subject, bounds) in subjects.into_iter().zip(bounds) {
        let (partition, Range { start, end }) = (&subject.partition, subject.offsets.clone());
        match bounds {
            Err(error) => result.differ(&format!("Cannot read the offsets of {partition}: {error}")),
            Ok(log) if log.end < end => {
                result.differ(&format!(
                    "{partition} ends at offset {} in the cluster, and at {end} in the point",
                    log.end
                ));
            }
            Ok(log) if start.max(log.start) < end => {
                left.insert(subject.point.stream, Subject { offsets: start.max(log.start)..end, ..subject });
            }
            Ok(_) => {}
        }
    }
    left
}

async fn compare_records(
    store: &BackupStore,
    logs: &ClusterLogs,
    manifest: &Manifest,
    mut subjects: BTreeMap<StreamId, Subject<'_>>,
    result: &mut Comparison,
    progress: &Progress,
) -> Result<(), BackupError> {
    let length = |offsets: &Range<Offset>| offsets.end.saturating_sub(offsets.start).max(0).unsigned_abs();
    progress.begin(
        "Comparing records",
        subjects.values().map(|it| length(&it.offsets)).fold(0, u64::saturating_add),
    );
    let wanted = subjects.iter().map(|(stream, it)| (*stream, it.offsets.clone())).collect();
    let mut reader = ChunkReader::new(store, manifest, wanted);
    while let Some(chunks) = reader.next().await? {
        let mut by_stream = BTreeMap::<StreamId, Vec<(Chunk, Bytes)>>::new();
        for chunk in chunks.into_iter().filter(|it| subjects.contains_key(&it.0.stream)) {
            by_stream.entry(chunk.0.stream).or_default().push(chunk);
        }
        let mut reads =
            Vec::from_iter(by_stream.iter().map(|(stream, chunks)| log_read(&subjects[stream], chunks)));
        logs.read(&mut reads).await;
        for (stream, read) in by_stream.keys().zip(reads) {
            progress.advance(length(&read.offsets), read.expected_bytes as u64);
            result.batches += read.visitor.equal_batches;
            let difference = match read.error {
                Some(error) => Some(format!("cannot read the offsets {:?}: {error}", read.offsets)),
                None => read.visitor.finish(read.offsets.end),
            };
            if let Some(difference) = difference {
                result.differ(&format!("{}: {difference}", read.partition));
                subjects.remove(stream);
            }
        }
    }
    Ok(())
}

/// `chunks` are adjacent, and not empty.
fn log_read<'a, 'p: 'a>(subject: &Subject<'p>, chunks: &'a [(Chunk, Bytes)]) -> LogRead<BatchComparison<'a>> {
    let (from, to) = (chunks[0].0.from, chunks[chunks.len() - 1].0.to);
    let offsets = from.max(subject.offsets.start)..to.min(subject.offsets.end);
    // The check of the objects has reported an invalid batch.
    let stored = chunks.iter().flat_map(|(_, bytes)| batches(bytes).flatten());
    LogRead {
        partition: subject.partition.clone(),
        is_compacted: subject.is_compacted,
        expected_bytes: chunks.iter().map(|it| it.1.len()).sum(),
        visitor: BatchComparison::new(
            stored,
            offsets.start,
            subject.is_compacted,
            &subject.point.late_commits,
        ),
        offsets,
        error: None,
    }
}
