//! Dynamic configuration: from the metadata image into the layers that everything resolves its values from.
//!
//! A key that may change while the node runs is looked up in the layers when its value is needed, or followed from here:
//! what the typed view of the file says of it is only where it began.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::watch;

use crate::config::directories::absolute_log_dir;
use crate::config::internal_topics;
use crate::config::property::{one_line, split_list};
use crate::config::{BrokerConfig, Layers, Source, broker};
use crate::env::Env;
use crate::metadata::ConfigResource;
use crate::quorum::Publisher;
use crate::replica::{PartitionSettings, ReplicaManager, SettingsOf, UNLIMITED_RATE};
use crate::server::{ConnectionLimits, Most};
use crate::telemetry::Repeats;
use crate::types::NodeId;

/// How a topic's settings follow from the image and the broker's layers.
pub(super) fn settings_of(layers: Arc<ArcSwap<Layers>>) -> SettingsOf {
    let repeats = Repeats::default();
    Box::new(move |image, topic| {
        let own = image.configs().props(&ConfigResource::topic(topic));
        let layers = layers.load();
        for warning in internal_topics::warnings(&layers, topic, &own).iter().filter(|it| repeats.is_due(it))
        {
            tracing::warn!("{warning}");
        }
        PartitionSettings::from(&layers.topic(&internal_topics::enforced(&layers, topic, own)))
    })
}

/// Keeps the layers up to date, and gives back a channel that has them whenever they change. To be called before
/// whoever resolves values from them subscribes.
pub(super) fn subscribe(
    env: &Env,
    publisher: &Publisher,
    node_id: NodeId,
    layers: &Arc<ArcSwap<Layers>>,
) -> watch::Receiver<Arc<Layers>> {
    let (layers, disk) = (Arc::clone(layers), Arc::clone(&env.disk));
    let (cluster, own) = (ConfigResource::cluster(), ConfigResource::broker(node_id));
    let sender = watch::Sender::new(layers.load_full());
    let changes = sender.subscribe();
    publisher.subscribe(Box::new(move |delta, image| {
        if delta.is_snapshot || delta.configs.contains(&cluster) || delta.configs.contains(&own) {
            let before = layers.load_full();
            // DescribeConfigs builds its layers from the image again, and so shows references instead of what they resolve to.
            let (dynamic, failures) = image.configs().over(&before, node_id).with_resolved_references(&*disk);
            for (_, error) in failures {
                tracing::error!("{error}. The dynamic value is ignored");
            }
            let dynamic = Arc::new(dynamic);
            for warning in without_effect(&before, &dynamic) {
                tracing::warn!("{warning}");
            }
            layers.store(Arc::clone(&dynamic));
            sender.send_replace(dynamic);
        }
    }));
    changes
}

/// A warning for each key without effect that was just set, as at the start for those in the file. Whoever set it was told that all is
/// well, as by Kafka.
pub fn without_effect(before: &Layers, now: &Layers) -> Vec<String> {
    let is_set = |key: &str| now.lookup(key).is_some_and(|(_, source)| source != Source::StaticBroker);
    let is_new = |key: &str| is_set(key) && before.lookup(key) != now.lookup(key);
    let ignored = now.dynamic_keys().into_iter().filter_map(|key| {
        // A listener may have a value of its own.
        let property = broker::property(key).or_else(|| broker::split_listener_prefix(key).map(|(_, p)| p));
        let is_sasl = property?.name.starts_with("sasl.");
        let needs_restart = is_sasl.then_some("SASL settings are read from the file when the node starts");
        Some((key, property?.ignored.or(needs_restart)?))
    });
    let file_only = now.new_prefixed_tiering_keys(before).into_iter();
    ignored
        .filter(|(key, _)| is_new(key))
        .chain(file_only.map(|key| (key, "it is read from the file when the node starts")))
        .map(|(key, why)| format!("Configuration {} has no effect: {why}.", one_line(key)))
        .collect()
}

/// How much of replication goes on at once: `num.replica.fetchers`, and the rates at which replicas may catch up (KIP-73) and
/// move between log directories; and which of those take no new partitions (KIP-1066). They follow the configuration for as long as
/// the node runs.
pub(super) fn follow_replication(
    env: &Env,
    mut layers: watch::Receiver<Arc<Layers>>,
    replicas: &Arc<ReplicaManager>,
) {
    let replicas = Arc::clone(replicas);
    env.tasks.spawn("replication settings", async move {
        loop {
            let now = layers.borrow_and_update().clone();
            let rate = |key: &str| now.dynamic_rate(key).unwrap_or(UNLIMITED_RATE);
            replicas.set_throttled_rates(
                rate("leader.replication.throttled.rate"),
                rate("follower.replication.throttled.rate"),
            );
            replicas.set_move_rate(rate("replica.alter.log.dirs.io.max.bytes.per.second"));
            replicas.set_fetchers(usize::try_from(now.number("num.replica.fetchers")).unwrap_or(1));
            if let Some(tiering) = replicas.tiering() {
                tiering.configure(&now, replicas.now());
            }
            replicas.logs().cordon(|dir| is_cordoned(&now, dir));
            if layers.changed().await.is_err() {
                return;
            }
        }
    });
}

/// True if a log directory takes no new partitions. One that is named beside it may be out of `log.dirs` by now: who empties disks
/// takes them out one after the other.
pub fn is_cordoned(layers: &Layers, dir: &Path) -> bool {
    let named = layers.lookup("cordoned.log.dirs").map(|(names, _)| split_list(names)).unwrap_or_default();
    named.iter().any(|name| name == "*" || absolute_log_dir(Path::new(name)) == absolute_log_dir(dir))
}

/// Limits of connections that follow the configuration for as long as the node runs: of those to the broker, and of those to the
/// controller. They are counted apart, as in Kafka, or clients behind a node's address could keep it out of the quorum.
pub(super) async fn connection_limits(
    env: &Env,
    mut layers: watch::Receiver<Arc<Layers>>,
    began_with: &BrokerConfig,
) -> [Arc<ConnectionLimits>; 2] {
    let now = layers.borrow_and_update().clone();
    let first = match BrokerConfig::new(&now) {
        Ok(config) => most(env, &config).await,
        Err(_) => most(env, began_with).await,
    };
    let limits = [ConnectionLimits::new(first.clone()), ConnectionLimits::new(first)];
    let (env_of_task, followed) = (env.clone(), limits.clone());
    env.tasks.spawn("connection limits", async move {
        while layers.changed().await.is_ok() {
            let now = layers.borrow_and_update().clone();
            match BrokerConfig::new(&now) {
                Ok(config) => {
                    let now = most(&env_of_task, &config).await;
                    followed.iter().for_each(|limits| limits.set(now.clone()));
                }
                Err(e) => tracing::warn!("Keeping the previous connection limits: {e}"),
            }
        }
    });
    limits
}

/// The limits of a configuration, with the names in `max.connections.per.ip.overrides` looked up.
async fn most(env: &Env, config: &BrokerConfig) -> Most {
    let mut per_ip_overrides = BTreeMap::new();
    for (host, &max) in &config.max_connections_per_ip_overrides {
        match env.net.resolve(host).await {
            Ok(addresses) => {
                per_ip_overrides.extend(addresses.into_iter().map(|address| (address.to_canonical(), max)));
            }
            Err(e) => tracing::warn!("Ignoring host {host} in max.connections.per.ip.overrides: {e}"),
        }
    }
    Most {
        in_all: config.max_connections,
        per_listener: config.max_connections_per_listener.clone(),
        per_ip: config.max_connections_per_ip,
        per_ip_overrides,
    }
}
