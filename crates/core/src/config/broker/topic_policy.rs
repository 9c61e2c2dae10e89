//! The topic policy. `config::topic_policy` applies these settings.

use crate::config::property::properties;

const INT_MAX: i64 = i32::MAX as i64;

properties! {
    /// The topic policy.
    pub(in crate::config) TOPIC_POLICY_KEYS;

    /// The only values that topic settings may have, as in `unclean.leader.election.enable:false`. Repeat a key to allow several values.
    "topic.policy.allowed.values", List, Is(""), Any, ClusterWide;
    /// A regular expression for the whole names of topics to which no rule applies. Empty for none.
    "topic.policy.exempt.pattern", String, Is(""), Any, ClusterWide;
    /// Maximum number of partitions of all topics together, without the internal topics; -1 for no limit.
    "topic.policy.max.cluster.partitions", Int, Is("-1"), OrBetween(-1, 1, INT_MAX), ClusterWide;
    /// Maximum `max.message.bytes` of a topic; -1 for no limit.
    "topic.policy.max.message.bytes", Int, Is("-1"), OrBetween(-1, 1, INT_MAX), ClusterWide;
    /// Maximum number of partitions of a topic; -1 for no limit.
    "topic.policy.max.partitions", Int, Is("-1"), OrBetween(-1, 1, INT_MAX), ClusterWide;
    /// Maximum `retention.bytes` of a topic that is not only compacted; -1 for no limit.
    "topic.policy.max.retention.bytes", Long, Is("-1"), OrBetween(-1, 1, i64::MAX), ClusterWide;
    /// Maximum `retention.ms` of a topic that is not only compacted; -1 for no limit.
    "topic.policy.max.retention.ms", Long, Is("-1"), OrBetween(-1, 1, i64::MAX), ClusterWide;
    /// Minimum `min.insync.replicas` of a topic, which also needs that many replicas.
    "topic.policy.min.insync.replicas", Short, Is("1"), AtLeast(1), ClusterWide;
    /// Minimum replication factor of a topic.
    "topic.policy.min.replication.factor", Short, Is("1"), AtLeast(1), ClusterWide;
    /// Minimum `retention.ms` of a topic that is not only compacted.
    "topic.policy.min.retention.ms", Long, Is("0"), AtLeast(0), ClusterWide;
    /// Minimum `segment.bytes` of a topic.
    "topic.policy.min.segment.bytes", Int, Is("0"), AtLeast(0), ClusterWide;
    /// Minimum `segment.ms` of a topic.
    "topic.policy.min.segment.ms", Long, Is("0"), AtLeast(0), ClusterWide;
    /// A regular expression that the whole name of a new topic must match. Empty for any name.
    "topic.policy.name.pattern", String, Is(""), Any, ClusterWide;
}
