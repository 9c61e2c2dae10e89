//! Assembles tiered storage: opens the object store, connects the replicas to `__remote_log_metadata`, and deletes the remote data of
//! deleted topics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::{Instant, sleep};

use super::remote_log_client::RemoteLogClient;
use crate::api::Broker;
use crate::config::remote_storage::{self, StoreConfig};
use crate::config::{BrokerConfig, Layers};
use crate::coordinator::remote_log::{Command, RemoteLogShard};
use crate::coordinator::runtime::Coordinator;
use crate::env::Env;
use crate::metadata::MetadataImage;
use crate::replica::{Activity, Tiering, TieringError};
use crate::storage::REMOTE_STORAGE_DIR;
use crate::tiered::{PartitionKey, RemoteStore, StoreOwner, StoreSettings};
use crate::types::PartitionIndex;

/// Gives the broker's replicas their [`Tiering`]. Call it before any log is opened.
pub(super) async fn attach(env: &Env, broker: &Broker, coordinator: &Arc<Coordinator<RemoteLogShard>>) {
    let image: Arc<ArcSwap<MetadataImage>> = Arc::clone(&broker.metadata);
    broker.replicas.logs().set_tiered_topics(move |topic| image.load().is_tiered(topic));
    let layers = broker.layers.load_full();
    let store = if broker.config.is_broker && layers.boolean("remote.log.storage.system.enable") {
        let (env_for_store, config) = (env.clone(), Arc::clone(&broker.config));
        let owner = StoreOwner::new(Arc::clone(&broker.cluster_id), Arc::clone(&env.disk), &config.log_dirs);
        let opened =
            env.tasks.run_blocking(move || open_store(&env_for_store, &config, &layers, owner)).await;
        let opened = opened.unwrap_or_else(|| Err("the node is stopping".to_owned()));
        match &opened {
            Ok(store) => tracing::info!("Tiered storage is enabled, with remote storage at {}", store.url()),
            Err(why) => tracing::error!(
                "Tiered storage cannot run: {why}. This broker uploads nothing and cannot serve remote records"
            ),
        }
        opened.map(Arc::new)
    } else {
        Err("remote.log.storage.system.enable is false on this broker".to_owned())
    };
    let client = Arc::new(RemoteLogClient::new(broker, Arc::clone(coordinator)));
    broker.replicas.set_tiering(Tiering::new(env, Arc::clone(&broker.layers), store, client));
}

/// Blocks.
fn open_store(
    env: &Env,
    config: &BrokerConfig,
    layers: &Layers,
    owner: Arc<StoreOwner>,
) -> Result<RemoteStore, String> {
    let store = match StoreConfig::new(layers).map_err(|error| error.to_string())? {
        Some(store) => store,
        // Other brokers could not read this node's disk.
        None if config.begins_alone() => {
            let candidates: Vec<_> = config.log_dirs.iter().map(|dir| dir.join(REMOTE_STORAGE_DIR)).collect();
            let existing = candidates.iter().find(|path| env.disk.exists(path));
            StoreConfig::directory(existing.or(candidates.first()).ok_or("log.dirs is empty")?.clone())
        }
        None => {
            return Err(format!(
                "{} is not set, and a cluster needs a store that all brokers share",
                remote_storage::URL
            ));
        }
    };
    let settings = StoreSettings {
        timeout: Duration::from_millis(layers.number("remote.storage.request.timeout.ms").unsigned_abs()),
        chunk_bytes: layers.number("remote.storage.chunk.bytes").unsigned_abs(),
    };
    RemoteStore::open(env, store, settings, owner)
}

/// Starts the periodic tasks, if the broker has a store.
pub(super) fn start(broker: &Arc<Broker>, coordinator: &Arc<Coordinator<RemoteLogShard>>) {
    let Some(tiering) = broker.replicas.tiering() else { return };
    let Some(store) = tiering.store() else { return };
    broker.replicas.start_tiering();
    let deleter = TopicDeleter {
        image: Arc::clone(&broker.metadata),
        coordinator: Arc::clone(coordinator),
        tiering: Arc::clone(tiering),
        store: Arc::clone(store),
    };
    broker.tasks.spawn("remote topic deletion", deleter.run());
}

/// Deletes the objects of partitions that `__remote_log_metadata` knows and the cluster no longer has. The coordinator does this, because
/// the topic's replicas may be down or gone when it is deleted.
struct TopicDeleter {
    image: Arc<ArcSwap<MetadataImage>>,
    coordinator: Arc<Coordinator<RemoteLogShard>>,
    tiering: Arc<Tiering>,
    store: Arc<RemoteStore>,
}

impl TopicDeleter {
    async fn run(self) {
        // When each partition's topic was first found missing.
        let mut missing_since = BTreeMap::new();
        loop {
            sleep(self.tiering.settings().interval).await;
            let mut missing = BTreeMap::new();
            for shard in self.coordinator.partitions() {
                for key in
                    self.coordinator.inspect(shard, |state, ()| state.partitions()).await.unwrap_or_default()
                {
                    if self.is_needed(&key) {
                        continue;
                    }
                    // The first round only notes the partition: the image may be about to catch up with the coordinator's election.
                    if let Some(&since) = missing_since.get(&key) {
                        let result = self.delete(shard, &key, since).await;
                        self.tiering.report(Activity::TopicDeletion, Some(&key), result);
                    }
                    let since = missing_since.get(&key).copied().unwrap_or_else(Instant::now);
                    missing.insert(key, since);
                }
            }
            missing_since = missing;
        }
    }

    /// True if the partition's topic exists or can be restored. One image answers both, because a restore moves the topic between them.
    fn is_needed(&self, key: &PartitionKey) -> bool {
        let image = self.image.load();
        image.topics().get_by_id(key.topic_id).is_some() || image.deleted_topic(key.topic_id).is_some()
    }

    /// Deletes the partition's objects. It is forgotten only once no request of an interrupted upload can still arrive.
    async fn delete(
        &self,
        shard: PartitionIndex,
        key: &Arc<PartitionKey>,
        missing_since: Instant,
    ) -> Result<(), TieringError> {
        let request = |command| async move {
            self.coordinator
                .request(shard, command)
                .await
                .map_err(|refused| TieringError::Metadata(refused.to_string()))
        };
        request(Command::StartDeletion(Arc::clone(key))).await?;
        self.store.verify_marker().await?;
        let is_last_round = missing_since.elapsed() > 2 * self.store.timeout();
        let mut after = String::new();
        loop {
            let objects = self.store.list(key, &after).await?;
            let Some(last) = objects.last().filter(|last| last.key > after) else { break };
            after = last.key.clone();
            self.store
                .delete_objects(
                    objects
                        .iter()
                        .filter(|object| object.segment.is_some())
                        .map(|object| object.key.clone())
                        .collect(),
                )
                .await?;
        }
        if is_last_round {
            self.delete_relocated(key).await?;
            request(Command::FinishDeletion(Arc::clone(key))).await?;
            tracing::info!("Deleted the remote segments of {key}, whose topic was deleted");
        }
        Ok(())
    }

    /// Aiven's plugin can record a segment under another prefix, where the listing does not find it.
    async fn delete_relocated(&self, key: &Arc<PartitionKey>) -> Result<(), TieringError> {
        let view = self.tiering.load_view(key, Default::default()).await?;
        for segment in view.segments().filter(|segment| self.store.is_relocated(segment)) {
            self.store.delete(segment).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
impl super::Node {
    /// The replicas, for tests that check the health and the gauges of tiered storage.
    pub(crate) fn replicas(&self) -> Arc<crate::replica::ReplicaManager> {
        Arc::clone(&self.broker.replicas)
    }
}
