//! The keys of a broker and controller, by area.
//!
//! The tables are concatenated; [`property`] finds a key in any of them. What the keys mean together is checked where
//! the typed view is made, in [`view`].

mod groups;
mod log;
mod metrics;
mod network;
mod node;
mod quorum;
mod replication;
mod rest;
mod schema_registry;
mod security;
pub mod security_check;
mod security_usage;
mod share;
mod tiered;
pub(super) mod topic_policy;
mod transactions;
pub mod view;

use std::sync::LazyLock;

use super::property::{Property, Update};

/// The tables, by the title they have in documentation.
pub static AREAS: &[(&str, &[Property])] = &[
    ("Node and directories", node::NODE),
    ("Network", network::NETWORK),
    ("Logs", log::LOG),
    ("Replication", replication::REPLICATION_KEYS),
    ("Metadata quorum", quorum::QUORUM),
    ("Groups", groups::GROUPS),
    ("Transactions", transactions::TRANSACTION_KEYS),
    ("Share groups", share::SHARE),
    ("Security", security::SECURITY),
    ("Tiered storage", tiered::TIERED_KEYS),
    ("Metrics and quotas", metrics::METRIC_KEYS),
    ("Topic policies", topic_policy::TOPIC_POLICY_KEYS),
    ("Schema registry", schema_registry::SCHEMA_REGISTRY_KEYS),
    ("REST API", rest::REST_KEYS),
];

static BY_NAME: LazyLock<Vec<&'static Property>> = LazyLock::new(|| {
    let mut all: Vec<&'static Property> = AREAS.iter().flat_map(|(_, table)| table.iter()).collect();
    all.sort_by_key(|p| p.name);
    all
});

/// Every key, ordered by name.
pub fn properties() -> &'static [&'static Property] {
    &BY_NAME
}

/// The property of a key; `None` if Kafka does not know it either. Listener prefixes are not looked through; see
/// [`split_listener_prefix`].
pub fn property(key: &str) -> Option<&'static Property> {
    BY_NAME.binary_search_by_key(&key, |p| p.name).ok().map(|at| BY_NAME[at])
}

/// Splits `listener.name.<listener>.<key>` into listener and key, where the rest names a key that listeners may have of
/// their own; a SASL mechanism may stand between (`listener.name.sasl_ssl.plain.sasl.jaas.config`).
pub fn split_listener_prefix(key: &str) -> Option<(&str, &'static Property)> {
    let (listener, rest) = key.strip_prefix("listener.name.")?.split_once('.')?;
    let own = |name: &str| property(name).filter(|p| listener_may_have(p.name));
    let of_mechanism = |p: &&Property| p.name.starts_with("sasl.") || p.name == "connections.max.reauth.ms";
    let found = own(rest).or_else(|| own(rest.split_once('.')?.1).filter(of_mechanism))?;
    Some((listener, found))
}

fn listener_may_have(key: &str) -> bool {
    const SINGLE: &[&str] = &[
        "connections.max.reauth.ms",
        "max.connections",
        "max.connection.creation.rate",
        "num.network.threads",
        "principal.builder.class",
    ];
    key.starts_with("ssl.") || key.starts_with("sasl.") || SINGLE.contains(&key)
}

/// Keys of which a listener's own value may be set for all brokers at once.
const CLUSTER_WIDE_OF_LISTENERS: &[&str] =
    &["max.connection.creation.rate", "max.connections", "num.network.threads"];

/// When a key may change; keys that carry a listener's prefix change for one broker at a time, but for a few.
pub fn update_mode(key: &str) -> Option<Update> {
    if let Some(property) = property(key) {
        return Some(property.update);
    }
    let (_, property) = split_listener_prefix(key)?;
    Some(match property.update {
        Update::ReadOnly => Update::ReadOnly,
        Update::ClusterWide if CLUSTER_WIDE_OF_LISTENERS.contains(&property.name) => Update::ClusterWide,
        Update::PerBroker | Update::ClusterWide => Update::PerBroker,
    })
}

/// What is wrong with a number that the definition of its key takes and no broker does, in Kafka's words.
pub(super) fn unmet(key: &str, number: i64) -> Option<&'static str> {
    match key {
        "log.roll.ms" if number < 1 => Some("log.roll.ms must be greater than or equal to 1"),
        "log.roll.jitter.ms" if number < 0 => Some("log.roll.jitter.ms must be greater than or equal to 0"),
        "log.retention.ms" if number == 0 => {
            Some("log.retention.ms must be unlimited (-1) or, greater than or equal to 1")
        }
        _ => None,
    }
}

/// Keys that only exist dynamically, on brokers (KIP-73); numbers from 0 up.
pub const DYNAMIC_ONLY: &[&str] = &[
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// Keys that Kafka's brokers change while they run, and this one only by a new start: a change that would be taken and
/// not done is refused.
pub const NOT_DYNAMIC_YET: &[&str] = &["listener.security.protocol.map", "listeners"];

/// Keys of Kafka versions before 4.0 that are still found in files, with what to say about them.
pub const REMOVED: &[(&str, &str)] = &[
    ("control.plane.listener.name", "ZooKeeper mode is not supported"),
    ("inter.broker.protocol.version", "feature levels replace it"),
    ("inter.broker.protocol.version.auto", "feature levels replace it"),
    ("log.message.downconversion.enable", "Kafka 4 converts no record formats"),
    ("log.message.format.version", "Kafka 4 has only one record format"),
    ("log.message.timestamp.difference.max.ms", "use log.message.timestamp.before.max.ms and .after.max.ms"),
    ("offsets.commit.required.acks", "offset commits are always acks=all"),
    ("zookeeper.connect", "ZooKeeper mode is not supported"),
    ("zookeeper.connection.timeout.ms", "ZooKeeper mode is not supported"),
    ("zookeeper.session.timeout.ms", "ZooKeeper mode is not supported"),
];

/// Keys that Kafka's definition lacks but that its StandardAuthorizer reads, each with its description.
pub const PLUGIN_KEYS: &[(&str, &str)] = &[
    (
        "allow.everyone.if.no.acl.found",
        "Whether a resource without any ACL is open to everyone. The default is `false`.",
    ),
    (
        "super.users",
        "Principals that are allowed everything, separated by semicolons, as in `User:admin;User:broker;Group:platform`.",
    ),
];

#[cfg(test)]
#[path = "broker_test.rs"]
mod tests;
