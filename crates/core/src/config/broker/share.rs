//! Share groups.

use crate::config::property::properties;

const OFFLOAD: &str = "assignments are computed in the coordinator";
const ASSIGNORS: &str = "there is one assignor for share groups, `simple`";
const LINGER: &str = "writes do not linger: records that arrive during a write share the next one";
const BUFFER: &str = "buffers are sized to their contents";
const THREADS: &str =
    "all requests and coordinators share one thread pool, sized to the number of CPUs plus two";
const PURGATORY: &str = "completed requests leave nothing to purge";
const JAVA: &str = "Java classes cannot be loaded";

properties! {
    /// Share groups.
    pub(super) SHARE;

    /// Whether a missing dead-letter topic is created.
    "errors.deadletterqueue.auto.create.topics.enable", Boolean, Is("false"), Any, ClusterWide;
    /// Required prefix of dead-letter topic names.
    "errors.deadletterqueue.topic.name.prefix", String, Is("dlq."), Any, ClusterWide;
    /// Minimum time between two assignments of a group.
    "group.share.assignment.interval.ms", Int, Is("1000"), AtLeast(0), ClusterWide;
    /// Whether assignments are calculated apart from the coordinator's loop.
    "group.share.assignor.offload.enable", Boolean, Is("true"), Any, ClusterWide, internal,
        ignored: OFFLOAD;
    /// Assignors on the broker; the first is used.
    "group.share.assignors", List, Is("simple"), Any, ReadOnly, ignored: ASSIGNORS;
    /// Maximum delivery attempts for a record.
    "group.share.delivery.count.limit", Int, Is("5"), Between(2, 10), ReadOnly;
    /// Class that writes to dead-letter queues.
    "group.share.dlq.manager.class.name", String,
        Is("org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager"), Any, ReadOnly, internal,
        ignored: JAVA;
    /// How often members send heartbeats.
    "group.share.heartbeat.interval.ms", Int, Is("5000"), AtLeast(1), ReadOnly;
    /// How long the coordinator backs off before it initialises a partition's state again.
    "group.share.initialize.retry.interval.ms", Int, Is("30000"), AtLeast(1), ReadOnly, internal;
    /// Maximum assignment interval that a group may configure.
    "group.share.max.assignment.interval.ms", Int, Is("15000"), AtLeast(0), ReadOnly;
    /// Maximum delivery limit that a group may configure.
    "group.share.max.delivery.count.limit", Int, Is("10"), Between(5, 25), ReadOnly;
    /// Maximum heartbeat interval that a group may configure.
    "group.share.max.heartbeat.interval.ms", Int, Is("15000"), AtLeast(1), ReadOnly;
    /// Upper bound for a group's `share.partition.max.record.locks`.
    "group.share.max.partition.max.record.locks", Int, Is("4000"), Between(2000, 10_000), ReadOnly;
    /// Maximum lock duration that a group may configure.
    "group.share.max.record.lock.duration.ms", Int, Is("60000"), Between(30_000, 3_600_000), ReadOnly;
    /// Maximum `share.release.backoff.ms` and `share.release.backoff.max.ms` that a group may configure.
    "group.share.max.release.backoff.ms", Int, Is("60000"), AtLeast(0), ClusterWide;
    /// Maximum session timeout that a group may configure.
    "group.share.max.session.timeout.ms", Int, Is("60000"), AtLeast(1), ReadOnly;
    /// Maximum share sessions of the broker.
    "group.share.max.share.sessions", Int, Is("2000"), AtLeast(1), ReadOnly;
    /// Maximum members of a share group.
    "group.share.max.size", Int, Is("200"), Between(1, 1000), ReadOnly;
    /// Minimum assignment interval that a group may configure.
    "group.share.min.assignment.interval.ms", Int, Is("0"), AtLeast(0), ReadOnly;
    /// Minimum delivery limit that a group may configure.
    "group.share.min.delivery.count.limit", Int, Is("2"), Between(2, 5), ReadOnly;
    /// Minimum heartbeat interval that a group may configure.
    "group.share.min.heartbeat.interval.ms", Int, Is("5000"), AtLeast(1), ReadOnly;
    /// Lower bound for a group's `share.partition.max.record.locks`.
    "group.share.min.partition.max.record.locks", Int, Is("100"), Between(100, 2000), ReadOnly;
    /// Minimum lock duration that a group may configure.
    "group.share.min.record.lock.duration.ms", Int, Is("15000"), Between(1000, 30_000), ReadOnly;
    /// Minimum session timeout that a group may configure.
    "group.share.min.session.timeout.ms", Int, Is("45000"), AtLeast(1), ReadOnly;
    /// Maximum in-flight records per group and partition.
    "group.share.partition.max.record.locks", Int, Is("2000"), Between(100, 10_000), ReadOnly;
    /// Who keeps the state of share groups: share coordinators, or nobody if this is empty or names `NoOpStatePersister`.
    "group.share.persister.class.name", String,
        Is("org.apache.kafka.server.share.persister.DefaultStatePersister"), Any, ReadOnly, internal;
    /// How long a consumer holds an acquired record.
    "group.share.record.lock.duration.ms", Int, Is("30000"), Between(1000, 3_600_000), ReadOnly;
    /// Time without a heartbeat after which a member is removed.
    "group.share.session.timeout.ms", Int, Is("45000"), AtLeast(1), ReadOnly;
    /// How long coordinator records wait for company; -1 lets the load decide.
    "share.coordinator.append.linger.ms", Int, Is("-1"), AtLeast(-1), ReadOnly,
        ignored: LINGER;
    /// Largest buffer that the share coordinator keeps for its next write.
    "share.coordinator.cached.buffer.max.bytes", Int, Is("1048588"), AtLeast(524_288), ClusterWide,
        ignored: BUFFER;
    /// How often a snapshot is written for share state that does not change.
    "share.coordinator.cold.partition.snapshot.interval.ms", Int, Is("300000"), AtLeast(1), ReadOnly,
        internal;
    /// Read buffer size when share state is loaded.
    "share.coordinator.load.buffer.size", Int, Is("5242880"), AtLeast(1), ReadOnly;
    /// Update records between two snapshots of share state.
    "share.coordinator.snapshot.update.records.per.snapshot", Int, Is("500"), Between(0, 500), ReadOnly;
    /// Codec of the share state topic, by number; 0 for none. It applies only if the topic's `compression.type` is
    /// `producer`.
    "share.coordinator.state.topic.compression.codec", Int, Is("0"), Any, ReadOnly;
    /// `min.insync.replicas` of the share state topic.
    "share.coordinator.state.topic.min.isr", Short, Is("2"), AtLeast(1), ReadOnly;
    /// Partitions of the share state topic when it is created.
    "share.coordinator.state.topic.num.partitions", Int, Is("50"), AtLeast(1), ReadOnly;
    /// How often old records of the share state topic are deleted.
    "share.coordinator.state.topic.prune.interval.ms", Int, Is("300000"), AtLeast(1), ReadOnly,
        internal;
    /// Replication factor of the share state topic when it is created.
    "share.coordinator.state.topic.replication.factor", Short, Is("3"), AtLeast(1), ReadOnly;
    /// Segment size of the share state topic.
    "share.coordinator.state.topic.segment.bytes", Int, Is("104857600"), AtLeast(1), ReadOnly;
    /// Threads of the share coordinator.
    "share.coordinator.threads", Int, Is("1"), AtLeast(1), ReadOnly, ignored: THREADS;
    /// How long a write of share state may take to be replicated.
    "share.coordinator.write.timeout.ms", Int, Is("5000"), AtLeast(1), ReadOnly;
    /// How many finished share fetches may pile up before they are cleared away.
    "share.fetch.purgatory.purge.interval.requests", Int, Is("1000"), Any, ReadOnly,
        ignored: PURGATORY;
}
