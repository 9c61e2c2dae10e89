//! DescribeLogDirs: log directories, the replicas in them and their sizes (KIP-113, KIP-827), and whether they take new ones
//! (KIP-1066).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use kafka_protocol::protocol::StrBytes;

use crate::api::{Api, On, RequestContext};
use crate::config::directories::absolute_log_dir;
use crate::metadata::versions::CORDONED_LOG_DIRS;
use crate::replica::ReplicaManager;
use crate::schema::api::describe_log_dirs_request::DescribableLogDirTopic;
use crate::schema::api::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use crate::schema::api::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use crate::schema::text;
use crate::security::acl::{Operation, Resource};
use crate::types::{ErrorCode, Offset, PartitionIndex, TopicName};

/// Key 35.
pub struct DescribeLogDirs;

impl Api for DescribeLogDirs {
    type Request = DescribeLogDirsRequest;
    type Response = DescribeLogDirsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=5;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    async fn handle(cx: &RequestContext, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
        if !cx.authorize(Operation::Describe, Resource::Cluster) {
            let error_code = ErrorCode::ClusterAuthorizationFailed.code();
            return DescribeLogDirsResponse { error_code, ..Default::default() };
        }
        let wanted = request.topics.map(Wanted::of);
        let dirs = describe(&cx.broker.replicas, wanted.as_ref()).await;
        // Before this version it has no effect.
        let knows_cordons = cx.broker.image().features().metadata_version() >= CORDONED_LOG_DIRS;
        let shown = |dir: Described| Described { cordoned: dir.cordoned && knows_cordons, ..dir };
        let results = dirs.into_iter().map(|(path, dir)| shown(dir).wire(&path)).collect();
        cx.listed(DescribeLogDirsResponse { results, ..Default::default() })
    }
}

/// The replicas asked for.
struct Wanted(BTreeMap<TopicName, BTreeSet<PartitionIndex>>);

impl Wanted {
    fn of(topics: Vec<DescribableLogDirTopic>) -> Wanted {
        let mut wanted: BTreeMap<TopicName, BTreeSet<PartitionIndex>> = BTreeMap::new();
        for topic in topics {
            wanted.entry((&**topic.topic).into()).or_default().extend(topic.partitions);
        }
        Wanted(wanted)
    }

    fn has(&self, topic: &str, index: PartitionIndex) -> bool {
        self.0.get(topic).is_some_and(|partitions| partitions.contains(&index))
    }
}

/// One log directory.
#[derive(Default)]
struct Described {
    /// It is offline, or it hangs.
    failed: bool,
    cordoned: bool,
    /// Bytes of its file system, if known: all, and free.
    space: Option<(u64, u64)>,
    replicas: BTreeMap<TopicName, BTreeMap<PartitionIndex, Held>>,
}

/// A replica in a directory, or its copy there while it moves.
#[derive(Clone, Copy, Default)]
struct Held {
    bytes: u64,
    /// Records that a copy lacks.
    lag: Offset,
    is_copy: bool,
}

/// The directories and, in those that work, the replicas that were asked for; `None` asks for all.
async fn describe(replicas: &ReplicaManager, wanted: Option<&Wanted>) -> BTreeMap<PathBuf, Described> {
    let logs = replicas.logs();
    let mut dirs: BTreeMap<PathBuf, Described> = BTreeMap::new();
    let usage = replicas.dir_usage(|topic, index| wanted.is_none_or(|it| it.has(topic, index))).await;
    for (dir, usage) in logs.dirs().iter().zip(&usage) {
        let (failed, space) = (usage.is_none(), usage.as_ref().and_then(|it| it.space));
        let cordoned = dir.is_cordoned();
        dirs.insert(dir.path().to_owned(), Described { failed, cordoned, space, ..Described::default() });
    }
    for (path, _fault) in logs.unusable() {
        dirs.insert(path.clone(), Described { failed: true, ..Described::default() });
    }
    for replica in usage.into_iter().flatten().flat_map(|it| it.replicas) {
        if let Some(dir) = dirs.get_mut(&replica.dir).filter(|dir| !dir.failed) {
            let (lag, is_copy) = (replica.future_lag.unwrap_or(0), replica.future_lag.is_some());
            let held = Held { bytes: replica.bytes, lag, is_copy };
            dir.replicas.entry(replica.name.topic).or_default().insert(replica.name.partition, held);
        }
    }
    dirs
}

impl Described {
    fn wire(self, path: &Path) -> DescribeLogDirsResult {
        let log_dir = StrBytes::from_string(absolute_log_dir(path).to_string_lossy().into_owned());
        if self.failed {
            let error_code = ErrorCode::KafkaStorageError.code();
            return DescribeLogDirsResult { error_code, log_dir, ..Default::default() };
        }
        let bytes = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        let topics = self.replicas.into_iter().map(|(name, partitions)| {
            let partitions = partitions.into_iter().map(|(partition_index, held)| DescribeLogDirsPartition {
                partition_index,
                partition_size: bytes(held.bytes),
                offset_lag: held.lag,
                is_future_key: held.is_copy,
            });
            DescribeLogDirsTopic { name: text(&name).into(), partitions: partitions.collect() }
        });
        DescribeLogDirsResult {
            log_dir,
            topics: topics.collect(),
            total_bytes: self.space.map_or(-1, |(total, _)| bytes(total)),
            usable_bytes: self.space.map_or(-1, |(_, free)| bytes(free)),
            is_cordoned: self.cordoned,
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_lists_its_replicas_or_its_failure() {
        let mut dir = Described { cordoned: true, space: Some((10, 4)), ..Described::default() };
        let copy = Held { bytes: 7, lag: 3, is_copy: true };
        let log = Held { bytes: u64::MAX, ..Held::default() };
        dir.replicas.entry("t".into()).or_default().extend([(1, copy), (0, log)]);
        let shown = dir.wire(Path::new("/a"));
        assert_eq!((&*shown.log_dir, shown.total_bytes, shown.usable_bytes), ("/a", 10, 4));
        assert!(shown.is_cordoned);
        let sizes: Vec<_> =
            shown.topics[0].partitions.iter().map(|p| (p.partition_index, p.partition_size)).collect();
        assert_eq!(sizes, [(0, i64::MAX), (1, 7)]);
        let copies: Vec<_> =
            shown.topics[0].partitions.iter().map(|p| (p.is_future_key, p.offset_lag)).collect();
        assert_eq!(copies, [(false, 0), (true, 3)]);
        let failed = Described { failed: true, ..Described::default() }.wire(Path::new("/b"));
        assert_eq!((failed.error_code, failed.total_bytes), (ErrorCode::KafkaStorageError.code(), -1));
    }

    #[test]
    fn only_replicas_that_were_asked_for_are_had() {
        let topic = |name: &'static str, partitions: Vec<i32>| DescribableLogDirTopic {
            topic: StrBytes::from_static_str(name).into(),
            partitions,
        };
        let wanted = Wanted::of(vec![topic("t", vec![0]), topic("t", vec![2])]);
        assert!(wanted.has("t", 0) && wanted.has("t", 2));
        assert!(!wanted.has("t", 1) && !wanted.has("u", 0));
    }
}
