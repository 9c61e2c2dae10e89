//! The rack that should lead a topic's partitions.

use super::Layers;

/// The setting of a topic.
pub const TOPIC_KEY: &str = "balance.leader.rack";
/// The default for all topics.
pub const CLUSTER_KEY: &str = "cluster.balance.leader.rack";

/// The value of [`CLUSTER_KEY`], unless it is empty.
pub fn of_cluster(layers: &Layers) -> Option<&str> {
    named(layers.lookup(CLUSTER_KEY)?.0)
}

/// The rack of a topic whose [`TOPIC_KEY`] is `own`. An empty value exempts the topic from the cluster's `default`.
pub fn of_topic<'a>(own: Option<&'a str>, default: Option<&'a str>) -> Option<&'a str> {
    own.map_or(default, named)
}

fn named(value: &str) -> Option<&str> {
    Some(value.trim()).filter(|name| !name.is_empty())
}
