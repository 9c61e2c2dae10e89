//! Replication between brokers.

use crate::config::property::properties;

const PURGATORY: &str = "completed requests leave nothing to purge";

properties! {
    /// Replication between brokers.
    pub(super) REPLICATION_KEYS;

    /// Whether leadership returns to preferred replicas automatically.
    "auto.leader.rebalance.enable", Boolean, Is("true"), Any, ReadOnly;
    /// The share of a disk's capacity above which balancing moves replicas away. Not even a drain fills more than half of the rest.
    "cluster.balance.disk.max.percent", Int, Is("80"), Between(10, 100), ClusterWide;
    /// How often the balancer measures and plans while nothing moves. Its other waits last ten intervals.
    "cluster.balance.interval.ms", Int, Is("30000"), AtLeast(100), ClusterWide;
    /// The `broker.rack` that leads the topics without a `balance.leader.rack`, including the internal ones. Empty for no preference.
    "cluster.balance.leader.rack", String, Is(""), Any, ClusterWide;
    /// `on` balances the cluster continuously, `advise` only reports what that would gain, and `off` does neither. Commands such as
    /// `ottla cluster drain` work in every mode.
    "cluster.balance.mode", String, Is("advise"), OneOf(&["off", "advise", "on"]), ClusterWide;
    /// How long a broker may be offline before its replicas are replaced on other brokers, in any mode; -1 for never. A replica
    /// stays if its partition would otherwise span fewer racks.
    "cluster.balance.replace.after.ms", Long, Is("-1"), AtLeast(-1), ClusterWide;
    /// How many finished DeleteRecords may pile up before they are cleared away.
    "delete.records.purgatory.purge.interval.requests", Int, Is("1"), Any, ReadOnly,
        ignored: PURGATORY;
    /// How many finished fetches may pile up before they are cleared away.
    "fetch.purgatory.purge.interval.requests", Int, Is("1000"), Any, ReadOnly, ignored: PURGATORY;
    /// How often the controller checks the leader balance.
    "leader.imbalance.check.interval.seconds", Long, Is("300"), AtLeast(1), ReadOnly;
    /// Minimum number of racks in the ISR for acks=all writes and for reads, also of the internal topics. A file's value above 1 becomes
    /// the cluster-wide dynamic value, unless there is one.
    "min.insync.racks", Int, Is("1"), AtLeast(1), ClusterWide;
    /// Minimum ISR size for acks=all writes, capped at the replication factor. With eligible leader replicas, the file's value
    /// counts only at the cluster's first start.
    "min.insync.replicas", Int, Is("1"), AtLeast(1), ClusterWide;
    /// How often a mirror reads the topics, topic settings and ACLs of its source.
    "mirror.metadata.refresh.interval.ms", Int, Is("5000"), AtLeast(100), ReadOnly;
    /// Replicas that move between directories at the same time.
    "num.replica.alter.log.dirs.threads", Int, Null, Any, ReadOnly,
        ignored: "the number of concurrent replica moves equals the number of log directories";
    /// Fetcher connections to each leader broker, up to 32.
    "num.replica.fetchers", Int, Is("1"), AtLeast(1), ClusterWide;
    /// How many finished produces may pile up before they are cleared away.
    "producer.purgatory.purge.interval.requests", Int, Is("1000"), Any, ReadOnly, ignored: PURGATORY;
    /// Maximum backoff of a follower after failed fetches.
    "replica.fetch.backoff.ms", Int, Is("1000"), AtLeast(0), ReadOnly;
    /// Maximum bytes per partition in a follower's fetch.
    "replica.fetch.max.bytes", Int, Is("1048576"), AtLeast(0), ReadOnly;
    /// Minimum bytes that a follower's fetch waits for.
    "replica.fetch.min.bytes", Int, Is("1"), Any, ReadOnly;
    /// Maximum size of the response to a follower's fetch, capped at 64 MiB. A low [memory limit](memory.md) reduces the default.
    "replica.fetch.response.max.bytes", Int, Is("10485760"), AtLeast(0), ReadOnly;
    /// Maximum time that a follower's fetch waits for data.
    "replica.fetch.wait.max.ms", Int, Is("500"), Any, ReadOnly;
    /// How often high watermarks are checkpointed.
    "replica.high.watermark.checkpoint.interval.ms", Long, Is("5000"), Any, ReadOnly;
    /// How long a follower may lag before it leaves the ISR. An unreachable one can leave sooner.
    "replica.lag.time.max.ms", Long, Is("30000"), Any, ReadOnly;
    /// Set to `org.apache.kafka.common.replica.RackAwareReplicaSelector` to let consumers read from a follower in their
    /// rack.
    "replica.selector.class", String, Null, Any, ReadOnly;
    /// Size of a follower's receive buffer in the system.
    "replica.socket.receive.buffer.bytes", Int, Is("65536"), Any, ReadOnly,
        ignored: "receive buffers are sized by the kernel, or from a low memory limit";
    /// How long a follower waits for a response.
    "replica.socket.timeout.ms", Int, Is("30000"), Any, ReadOnly;
    /// Whether a replica outside the ISR may be elected as a last resort, which can lose records.
    "unclean.leader.election.enable", Boolean, Is("false"), Any, ClusterWide;
    /// How often the controller checks for unclean elections.
    "unclean.leader.election.interval.ms", Long, Is("300000"), AtLeast(1), ReadOnly, internal;
}
