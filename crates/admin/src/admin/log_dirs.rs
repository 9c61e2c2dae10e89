//! The log directories of a broker: their replicas, cordons (KIP-1066), and moves between them.

use std::collections::BTreeMap;

use super::configs::{self, ConfigChange, ConfigKind, ConfigOperation};
use super::items::{ItemResult, only};
use super::{AdminClient, AdminError, KafkaError, Target, partition_states};
use crate::schema::api::AlterReplicaLogDirsRequest;
use crate::schema::api::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use crate::schema::text;
use crate::types::{NodeId, TopicPartition};

pub struct LogDir {
    pub path: String,
    /// An error if the directory is offline.
    pub status: ItemResult,
    pub is_cordoned: bool,
    pub total_bytes: Option<u64>,
    pub usable_bytes: Option<u64>,
    pub replicas: BTreeMap<TopicPartition, ReplicaLog>,
}

pub struct ReplicaLog {
    pub bytes: u64,
    pub offset_lag: i64,
    /// True for the copy that a move into this directory writes.
    pub is_future: bool,
}

/// The directories of `broker` with their replicas of `topics`, or of all topics if that is empty.
pub async fn describe(
    client: &AdminClient,
    broker: NodeId,
    topics: &[String],
) -> Result<Vec<LogDir>, AdminError> {
    let mut dirs = Vec::new();
    for dir in partition_states::log_dirs(client, broker, true).await? {
        let mut replicas = BTreeMap::new();
        for topic in dir
            .topics
            .iter()
            .filter(|it| topics.is_empty() || topics.iter().any(|name| name == it.name.as_str()))
        {
            for it in &topic.partitions {
                let log = ReplicaLog {
                    bytes: it.partition_size.max(0) as u64,
                    offset_lag: it.offset_lag,
                    is_future: it.is_future_key,
                };
                replicas.insert(TopicPartition::new(topic.name.as_str(), it.partition_index), log);
            }
        }
        dirs.push(LogDir {
            path: dir.log_dir.to_string(),
            status: KafkaError::check(
                dir.error_code,
                Some(&format!("Log directory {} is offline", dir.log_dir.as_str())),
            ),
            is_cordoned: dir.is_cordoned,
            total_bytes: u64::try_from(dir.total_bytes).ok(),
            usable_bytes: u64::try_from(dir.usable_bytes).ok(),
            replicas,
        });
    }
    Ok(dirs)
}

/// Keeps new replicas off all directories of `broker`.
pub async fn cordon(client: &AdminClient, broker: NodeId) -> Result<(), AdminError> {
    set_config(client, broker, "cordoned.log.dirs", Some("*".to_owned())).await
}

/// Sets or removes the limit, in bytes per second, on moves between the directories of `broker`.
pub async fn throttle(client: &AdminClient, broker: NodeId, rate: Option<u64>) -> Result<(), AdminError> {
    set_config(
        client,
        broker,
        "replica.alter.log.dirs.io.max.bytes.per.second",
        rate.map(|it| it.to_string()),
    )
    .await
}

async fn set_config(
    client: &AdminClient,
    broker: NodeId,
    key: &str,
    value: Option<String>,
) -> Result<(), AdminError> {
    let operation = if value.is_some() { ConfigOperation::Set } else { ConfigOperation::Delete };
    let change = ConfigChange { key: key.to_owned(), operation, value };
    configs::alter(client, ConfigKind::Broker, &broker.to_string(), &[change], false).await
}

/// Starts to move a replica to the directory `path`. Naming its current directory cancels a move.
pub async fn move_replica(
    client: &AdminClient,
    broker: NodeId,
    partition: &TopicPartition,
    path: &str,
) -> Result<(), AdminError> {
    let topic = AlterReplicaLogDirTopic::default()
        .with_name(text(&partition.topic).into())
        .with_partitions(vec![partition.partition]);
    let dir = AlterReplicaLogDir::default().with_path(text(path)).with_topics(vec![topic]);
    let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]);
    let response = client.call(Target::Broker(broker), 1..=2, &request).await?;
    let result = only(only(response.results)?.partitions)?;
    let why = format!("Cannot move {partition} to {path} on broker {broker}");
    Ok(KafkaError::check(result.error_code, Some(&why))?)
}
