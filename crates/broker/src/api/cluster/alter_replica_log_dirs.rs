//! AlterReplicaLogDirs: which directory a replica is to lie in (KIP-113). The answer does not wait for the move.

use std::collections::BTreeMap;
use std::path::Path;

use kafka_protocol::protocol::StrBytes;

use crate::api::{Api, On, RequestContext};
use crate::schema::api::alter_replica_log_dirs_request::AlterReplicaLogDir;
use crate::schema::api::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use crate::schema::api::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::{ErrorCode, PartitionIndex};

/// Key 34.
pub struct AlterReplicaLogDirs;

impl Api for AlterReplicaLogDirs {
    type Request = AlterReplicaLogDirsRequest;
    type Response = AlterReplicaLogDirsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse {
        let is_authorized = cx.authorize(Operation::Alter, Resource::Cluster);
        let replicas = &cx.broker.replicas;
        let mut results = Vec::new();
        for (topic, dirs) in wanted(request.dirs) {
            let mut partitions = Vec::new();
            for (index, dir) in dirs {
                let error = if is_authorized {
                    replicas.place_unless_hung(&topic, index, Path::new(&*dir)).await.err()
                } else {
                    Some(ErrorCode::ClusterAuthorizationFailed)
                };
                let result = AlterReplicaLogDirPartitionResult::default().with_partition_index(index);
                partitions.push(result.with_error_code(error.unwrap_or(ErrorCode::None).code()));
            }
            let result = AlterReplicaLogDirTopicResult::default().with_topic_name(topic.into());
            results.push(result.with_partitions(partitions));
        }
        AlterReplicaLogDirsResponse::default().with_results(results)
    }
}

/// The directory that each replica is to lie in. One that is named twice goes where it is named last.
fn wanted(dirs: Vec<AlterReplicaLogDir>) -> BTreeMap<StrBytes, BTreeMap<PartitionIndex, StrBytes>> {
    let mut wanted: BTreeMap<StrBytes, BTreeMap<PartitionIndex, StrBytes>> = BTreeMap::new();
    for dir in dirs {
        for topic in dir.topics {
            let partitions = topic.partitions.into_iter().map(|index| (index, dir.path.clone()));
            wanted.entry(topic.name.0).or_default().extend(partitions);
        }
    }
    wanted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::api::alter_replica_log_dirs_request::AlterReplicaLogDirTopic;

    #[test]
    fn the_last_directory_counts() {
        let dir = |path: &'static str, partitions: Vec<i32>| {
            let topic = AlterReplicaLogDirTopic::default()
                .with_name(StrBytes::from_static_str("t").into())
                .with_partitions(partitions);
            AlterReplicaLogDir::default().with_path(StrBytes::from_static_str(path)).with_topics(vec![topic])
        };
        let wanted = wanted(vec![dir("/a", vec![0, 1, 1]), dir("/b", vec![1])]);
        let found: Vec<_> = wanted.values().flatten().map(|(index, path)| (*index, &**path)).collect();
        assert_eq!(found, [(0, "/a"), (1, "/b")]);
    }
}
