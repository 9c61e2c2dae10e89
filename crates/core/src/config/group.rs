//! The keys of a group (resource type GROUP, KIP-848, KIP-932, KIP-1071).
//!
//! A group key that nobody sets on the group takes the value of its broker key.

use super::property::{Property, properties};

const NO_WARMUPS: &str = "tasks move without warm-up, as in Kafka 4.4";
const IN_PLACE: &str = "assignments are computed in the coordinator";

properties! {
    /// Every key of the resource type GROUP, ordered by name.
    pub GROUP_PROPERTIES;

    /// Minimum time between two assignments of the group.
    "consumer.assignment.interval.ms", Int, Is("1000"), AtLeast(0), ClusterWide;
    /// Whether assignments are calculated apart from the coordinator's loop.
    "consumer.assignor.offload.enable", Boolean, Is("true"), Any, ClusterWide, internal,
        ignored: IN_PLACE;
    /// How often members send heartbeats.
    "consumer.heartbeat.interval.ms", Int, Is("5000"), AtLeast(1), ClusterWide;
    /// Time without a heartbeat after which a member is removed.
    "consumer.session.timeout.ms", Int, Is("45000"), AtLeast(1), ClusterWide;
    /// Whether a dead letter contains the original record or only its position.
    "errors.deadletterqueue.copy.record.enable", Boolean, Is("false"), Any, ClusterWide;
    /// Dead-letter topic of the share group; empty for none.
    "errors.deadletterqueue.topic.name", String, Is(""), Any, ClusterWide;
    /// Minimum time between two assignments of the group.
    "share.assignment.interval.ms", Int, Is("1000"), AtLeast(0), ClusterWide;
    /// Whether assignments are calculated apart from the coordinator's loop.
    "share.assignor.offload.enable", Boolean, Is("true"), Any, ClusterWide, internal,
        ignored: IN_PLACE;
    /// Where the group starts in a partition that it has no state for.
    "share.auto.offset.reset", String, Is("latest"), ShareOffsetReset, ClusterWide;
    /// Maximum delivery attempts for a record.
    "share.delivery.count.limit", Int, Is("5"), AtLeast(2), ClusterWide;
    /// How often members send heartbeats.
    "share.heartbeat.interval.ms", Int, Is("5000"), AtLeast(1), ClusterWide;
    /// Whether records of transactions are delivered before they are committed.
    "share.isolation.level", String, Is("read_uncommitted"), OneOf(&["read_committed", "read_uncommitted"]),
        ClusterWide;
    /// Maximum in-flight records per group and partition.
    "share.partition.max.record.locks", Int, Is("2000"), AtLeast(100), ClusterWide;
    /// How long a consumer holds an acquired record.
    "share.record.lock.duration.ms", Int, Is("30000"), AtLeast(1000), ClusterWide;
    /// Longest wait in the `exponential` mode. It has no effect below `share.release.backoff.ms`.
    "share.release.backoff.max.ms", Int, Is("60000"), AtLeast(0), ClusterWide;
    /// Whether a released or timed-out record waits before its next delivery. `exponential` doubles the wait with each delivery.
    "share.release.backoff.mode", String, Is("off"), OneOf(&["off", "fixed", "exponential"]), ClusterWide;
    /// Wait after the first delivery, and in the `fixed` mode after every delivery.
    "share.release.backoff.ms", Int, Is("2000"), AtLeast(0), ClusterWide;
    /// Whether consumers may renew the lock of a record.
    "share.renew.acknowledge.enable", Boolean, Is("true"), Any, ClusterWide;
    /// Time without a heartbeat after which a member is removed.
    "share.session.timeout.ms", Int, Is("45000"), AtLeast(1), ClusterWide;
    /// How far behind a task may be and still count as caught up.
    "streams.acceptable.recovery.lag", Long, Is("10000"), AtLeast(0), ClusterWide, internal;
    /// Minimum time between two assignments of the group.
    "streams.assignment.interval.ms", Int, Is("1000"), AtLeast(0), ClusterWide;
    /// The task assignor of the group; the broker's first if it names none.
    "streams.assignor.name", String, Null, OneOf(&["sticky"]), ClusterWide;
    /// Whether assignments are calculated apart from the coordinator's loop.
    "streams.assignor.offload.enable", Boolean, Is("true"), Any, ClusterWide, internal,
        ignored: IN_PLACE;
    /// How often members send heartbeats.
    "streams.heartbeat.interval.ms", Int, Is("5000"), AtLeast(1), ClusterWide;
    /// How long the empty group waits for more members before its first assignment.
    "streams.initial.rebalance.delay.ms", Int, Is("3000"), AtLeast(0), ClusterWide;
    /// Standby replicas of every stateful task.
    "streams.num.standby.replicas", Int, Is("0"), AtLeast(0), ClusterWide;
    /// Tasks that may warm up elsewhere at the same time.
    "streams.num.warmup.replicas", Int, Is("2"), AtLeast(0), ClusterWide, internal,
        ignored: NO_WARMUPS;
    /// Client tags over which standby replicas are spread.
    "streams.rack.aware.assignment.tags", List, Is(""), Any, ClusterWide;
    /// Time without a heartbeat after which a member is removed.
    "streams.session.timeout.ms", Int, Is("45000"), AtLeast(1), ClusterWide;
    /// How often members report the offsets of their tasks.
    "streams.task.offset.interval.ms", Int, Is("60000"), AtLeast(1), ClusterWide, internal;
}

/// The property of a group key.
pub fn property(key: &str) -> Option<&'static Property> {
    GROUP_PROPERTIES.binary_search_by_key(&key, |p| p.name).ok().map(|at| &GROUP_PROPERTIES[at])
}

/// The broker key behind a group key; `None` if there is none.
pub fn broker_synonym(key: &str) -> Option<&'static str> {
    property(key)?;
    super::broker::property(&format!("group.{key}")).map(|p| p.name)
}

/// The bounds that the broker sets for a group key, by name of its own keys; either may be missing.
pub(crate) fn broker_bounds(key: &str) -> [Option<&'static Property>; 2] {
    let bound = |which: &str| {
        let (prefix, rest) = key.split_once('.')?;
        // The bound of a number of replicas is not called one.
        let rest = rest.strip_prefix("num.").unwrap_or(rest);
        let rest = if rest == "release.backoff.max.ms" { "release.backoff.ms" } else { rest };
        super::broker::property(&format!("group.{prefix}.{which}.{rest}"))
    };
    [bound("min"), bound("max")]
}
