//! Assembles tiered storage: opens the object store, connects the replicas to `__remote_log_metadata`, and starts the tasks.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use super::remote_log_client::RemoteLogClient;
use super::remote_topic_deletion::TopicDeleter;
use crate::api::Broker;
use crate::config::remote_storage::{self, StoreConfig};
use crate::config::{BrokerConfig, Layers};
use crate::coordinator::remote_log::RemoteLogShard;
use crate::coordinator::runtime::Coordinator;
use crate::env::Env;
use crate::metadata::MetadataImage;
use crate::quorum::Publisher;
use crate::replica::Tiering;
use crate::storage::REMOTE_STORAGE_DIR;
use crate::tiered::{RemoteStore, StoreOwner, StoreSettings};

/// Gives the broker's replicas their [`Tiering`]. Call it before any log is opened.
pub(super) async fn attach(env: &Env, broker: &Broker, coordinator: &Arc<Coordinator<RemoteLogShard>>) {
    let image: Arc<ArcSwap<MetadataImage>> = Arc::clone(&broker.metadata);
    broker.replicas.logs().set_tiered_topics(move |topic| image.load().is_tiered(topic));
    // A dedicated controller opens no store, and must not report that as a failure.
    if !broker.config.is_broker {
        return;
    }
    let layers = broker.layers.load_full();
    let store = if layers.boolean("remote.log.storage.system.enable") {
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

/// Starts the periodic tasks.
pub(super) fn start(
    publisher: &Publisher,
    broker: &Arc<Broker>,
    coordinator: &Arc<Coordinator<RemoteLogShard>>,
) {
    let Some(tiering) = broker.replicas.tiering() else { return };
    broker.replicas.start_tiering();
    let deleter = TopicDeleter {
        image: Arc::clone(&broker.metadata),
        coordinator: Arc::clone(coordinator),
        tiering: Arc::clone(tiering),
        removed: publisher.removed_topics.watch(),
    };
    if let Some(store) = tiering.store() {
        broker.tasks.spawn("remote topic deletion", deleter.clone().delete_objects(Arc::clone(store)));
    }
    broker.tasks.spawn("remote topic deletion records", deleter.record_deletions());
}
