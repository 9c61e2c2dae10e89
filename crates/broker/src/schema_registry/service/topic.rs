//! Finds and creates `_schemas`, and checks that it can keep schemas.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::SchemaRegistry;
use super::cluster::{RegistryCluster, SchemasLeader};
pub use crate::config::internal_topics::SCHEMAS_TOPIC;
use crate::controller::command::{Command, NewTopic, Reply};
use crate::metadata::ConfigResource;
use crate::replica::Partition;
use crate::schema_registry::state::{RECORD_BYTES_MAX, RegistryError};
use crate::types::ErrorCode;

const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(4);
/// 100 years. The largest value would overflow Kafka's delete horizon after a migration.
const DELETE_RETENTION_MS: i64 = 3_153_600_000_000;

pub(super) fn read_only(cause: &str) -> RegistryError {
    RegistryError::new(RegistryError::NOT_PERMITTED, format!("The schema registry is read-only: {cause}"))
}

impl RegistryCluster {
    /// Returns `None` only if the controller has no `_schemas` either. This broker's metadata may be older than the first registration.
    pub(super) async fn find_leader(&self) -> Result<Option<SchemasLeader>, RegistryError> {
        self.check_not_awaiting_restore()?;
        if self.leader().is_none() {
            // This needs no ACL, and returns when this broker has the controller's metadata or the deadline has passed.
            let barrier = Command::IncrementalAlterConfigs { changes: Vec::new(), validate_only: true };
            let deadline = Instant::now() + CONTROLLER_TIMEOUT;
            if Box::pin(self.controller.submit(barrier, deadline)).await.is_err()
                || Instant::now() >= deadline
            {
                let message = format!(
                    "Cannot tell whether topic {SCHEMAS_TOPIC} exists: this broker gets no metadata from a controller"
                );
                return Err(RegistryError::new(RegistryError::NO_LEADER, message));
            }
            self.check_not_awaiting_restore()?;
        }
        Ok(self.leader())
    }

    /// A deletion that can be undone counts as an outage. An empty registry would make clients drop valid records.
    fn check_not_awaiting_restore(&self) -> Result<(), RegistryError> {
        let image = self.metadata.image();
        // A topic that a client has auto-created in the meantime has no settings.
        let is_replaced =
            image.configs().of(&ConfigResource::topic(SCHEMAS_TOPIC)).contains_key("cleanup.policy");
        if is_replaced || !image.deleted_topics().any(|it| *it.name == *SCHEMAS_TOPIC) {
            return Ok(());
        }
        let message =
            format!("Topic {SCHEMAS_TOPIC} was deleted. Restore it, or purge it to start again at id 1");
        Err(RegistryError::new(RegistryError::STORE, message))
    }

    pub(super) fn check_writable(&self, partition: &Partition) -> Result<(), RegistryError> {
        let cleanup = partition.settings().log.cleanup;
        let partitions =
            self.metadata.image().topics().get(SCHEMAS_TOPIC).map_or(1, |it| it.partitions.len());
        let cause = if partition.mirrored().is_some_and(|it| it.restore.is_some()) {
            "is being restored from a backup".to_owned()
        } else if let Some(copy) = partition.mirrored() {
            format!(
                "is a copy in mirror {}. Write to the source's registry, or promote the topic",
                copy.mirror
            )
        } else if cleanup.delete || !cleanup.compact {
            "must have cleanup.policy=compact, so that retention deletes no schema".to_owned()
        } else if partitions > 1 {
            format!("has {partitions} partitions, and must have one")
        } else {
            return Ok(());
        };
        Err(read_only(&format!("topic {SCHEMAS_TOPIC} {cause}")))
    }

    /// A new topic would give out the ids of a deleted or a mirrored one again, and would take its name.
    fn check_creatable(&self) -> Result<(), RegistryError> {
        let image = self.metadata.image();
        let cause = if image.topics().get(SCHEMAS_TOPIC).is_some() {
            return Ok(());
        } else if image.deleted_topics().any(|it| *it.name == *SCHEMAS_TOPIC) {
            "was deleted. Restore it, or purge it to start again at id 1".to_owned()
        } else if let Some(mirror) = image.mirrors().find(|it| image.mirror_selects(&it.name, SCHEMAS_TOPIC))
        {
            format!(
                "is left to mirror {}. If the source has none, create it with one partition and cleanup.policy=compact",
                mirror.name
            )
        } else {
            return Ok(());
        };
        Err(read_only(&format!("topic {SCHEMAS_TOPIC} {cause}")))
    }

    fn new_topic(&self) -> NewTopic {
        let replication_factor = self.config.offsets_topic_replication_factor;
        let configs = [
            ("cleanup.policy", "compact".to_owned()),
            // A replica that is offline until a tombstone expires keeps the deleted version, and serves it once it is the leader.
            ("delete.retention.ms", DELETE_RETENTION_MS.to_string()),
            // A new topic would start at id 1, and stored records would be decoded with other schemas.
            ("deletion.protection.enable", "true".to_owned()),
            // An id that a power loss takes back would be given out again, so records are synced in every durability mode.
            ("flush.messages", "1".to_owned()),
            ("max.message.bytes", (2 * RECORD_BYTES_MAX).to_string()),
            ("min.insync.replicas", replication_factor.clamp(1, 2).to_string()),
            ("segment.bytes", (16 * RECORD_BYTES_MAX).to_string()),
            ("unclean.leader.election.enable", "false".to_owned()),
        ];
        NewTopic {
            name: SCHEMAS_TOPIC.to_owned(),
            partitions: 1,
            replication_factor,
            assignments: Vec::new(),
            configs: configs.into_iter().map(|(key, value)| (key.to_owned(), Some(value))).collect(),
        }
    }
}

impl SchemaRegistry {
    /// A restorable deletion that no reader reports, as after a restart. Clients cache their schemas,
    /// so the grace period could end before the first request.
    pub(super) fn unread_deletion(&self) -> Option<String> {
        if self.reader.is_started() || !self.cluster.accepts_writes {
            return None;
        }
        self.cluster.check_not_awaiting_restore().err().map(|error| error.message)
    }

    /// Why the topic's settings prevent writes. Only its leader reports that, and only if it has a listener.
    pub(crate) fn misconfiguration(&self) -> Option<String> {
        let cluster = &self.cluster;
        // Correcting an auto-created topic would make it replace the deleted one.
        cluster.check_not_awaiting_restore().ok()?;
        let leader =
            cluster.leader().filter(|it| cluster.accepts_writes && it.node == cluster.config.node_id)?;
        let partition = cluster.replicas.topic_by_id(leader.topic_id)?.partition(0).ok()?;
        let error = cluster.check_writable(&partition).err()?;
        partition.mirrored().is_none().then_some(error.message)
    }

    /// Creates the topic as the node's principal, unless another broker just has.
    pub(super) async fn create_topic(&self) -> Result<(), RegistryError> {
        self.cluster.check_creatable()?;
        let command = Command::CreateTopics { topics: vec![self.cluster.new_topic()], validate_only: false };
        let (controller, (sender, reply)) = (self.cluster.controller.clone(), oneshot::channel());
        // A cancelled call would close a connection that also carries the admin requests of clients.
        self.env.tasks.spawn("schema topic creation", async move {
            drop(sender.send(controller.submit(command, Instant::now() + CONTROLLER_TIMEOUT).await));
        });
        let error = match reply.await {
            Ok(Ok(Reply::CreateTopics(outcomes))) => {
                outcomes.into_iter().find_map(|(_, outcome)| outcome.err())
            }
            Ok(Err(error)) => Some(error.to_api_error()),
            Ok(Ok(_)) | Err(_) => Some(ErrorCode::UnknownServerError.into()),
        };
        let Some(error) = error else {
            tracing::info!("Created topic {SCHEMAS_TOPIC} for the schema registry");
            return Ok(());
        };
        let remedy = match error.code {
            ErrorCode::TopicAlreadyExists => return Ok(()),
            ErrorCode::InvalidReplicationFactor => {
                " Start more brokers, or lower offsets.topic.replication.factor."
            }
            ErrorCode::TopicAuthorizationFailed => " Allow this node's principal to create it.",
            _ => "",
        };
        Err(RegistryError::new(
            RegistryError::STORE,
            format!("Failed to create topic {SCHEMAS_TOPIC}: {error}{remedy}"),
        ))
    }
}
