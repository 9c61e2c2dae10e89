//! Classic, consumer and streams groups, and committed offsets.

use crate::config::property::properties;

const ASSIGNOR_THREADS: &str = "assignments are computed in the coordinator";
const NO_WARMUPS: &str = "tasks move without warm-up, as in Kafka 4.4";
const COORDINATOR_THREADS: &str =
    "all requests and coordinators share one thread pool, sized to the number of CPUs plus two";

properties! {
    /// Classic, consumer and streams groups, and committed offsets.
    pub(super) GROUPS;

    /// Minimum time between two assignments of a group.
    "group.consumer.assignment.interval.ms", Int, Is("1000"), AtLeast(0), ClusterWide;
    /// Whether assignments are calculated apart from the coordinator's loop.
    "group.consumer.assignor.offload.enable", Boolean, Is("true"), Any, ClusterWide, internal,
        ignored: ASSIGNOR_THREADS;
    /// Assignors on the broker; the first is used where the group names none.
    "group.consumer.assignors", List, Is("uniform,range"), Any, ReadOnly;
    /// How often members send heartbeats.
    "group.consumer.heartbeat.interval.ms", Int, Is("5000"), AtLeast(1), ReadOnly;
    /// Maximum assignment interval that a group may configure.
    "group.consumer.max.assignment.interval.ms", Int, Is("15000"), AtLeast(0), ReadOnly;
    /// Maximum heartbeat interval that a group may configure.
    "group.consumer.max.heartbeat.interval.ms", Int, Is("15000"), AtLeast(1), ReadOnly;
    /// Maximum session timeout that a group may configure.
    "group.consumer.max.session.timeout.ms", Int, Is("60000"), AtLeast(1), ReadOnly;
    /// Maximum members of a consumer group.
    "group.consumer.max.size", Int, Is("2147483647"), AtLeast(1), ReadOnly;
    /// Directions in which groups may convert between the classic and consumer protocols.
    "group.consumer.migration.policy", String, Is("bidirectional"),
        OneOfIgnoringCase(&["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL"]), ReadOnly;
    /// Minimum assignment interval that a group may configure.
    "group.consumer.min.assignment.interval.ms", Int, Is("0"), AtLeast(0), ReadOnly;
    /// Minimum heartbeat interval that a group may configure.
    "group.consumer.min.heartbeat.interval.ms", Int, Is("5000"), AtLeast(1), ReadOnly;
    /// Minimum session timeout that a group may configure.
    "group.consumer.min.session.timeout.ms", Int, Is("45000"), AtLeast(1), ReadOnly;
    /// How often subscriptions by pattern are matched again.
    "group.consumer.regex.refresh.interval.ms", Int, Is("600000"), AtLeast(10_000), ReadOnly,
        internal;
    /// Time without a heartbeat after which a member is removed.
    "group.consumer.session.timeout.ms", Int, Is("45000"), AtLeast(1), ReadOnly;
    /// How long coordinator records wait for company; -1 lets the load decide.
    "group.coordinator.append.linger.ms", Int, Is("-1"), AtLeast(-1), ReadOnly,
        ignored: "writes do not linger: records that arrive during a write share the next one";
    /// Threads for the group coordinator's long calculations.
    "group.coordinator.background.threads", Int, Is("2"), AtLeast(1), ReadOnly,
        ignored: COORDINATOR_THREADS;
    /// Largest buffer that the group coordinator keeps for its next write.
    "group.coordinator.cached.buffer.max.bytes", Int, Is("1048588"), AtLeast(524_288), ClusterWide,
        ignored: "buffers are sized to their contents";
    /// Enabled group protocols. `classic` is required, and `share` has no effect.
    "group.coordinator.rebalance.protocols", List, Is("classic,consumer,streams"),
        Members(&["consumer", "classic", "share", "streams"]), ReadOnly;
    /// Threads of the group coordinator.
    "group.coordinator.threads", Int, Is("4"), AtLeast(1), ReadOnly, ignored: COORDINATOR_THREADS;
    /// How long an empty group waits for more members before its first rebalance.
    "group.initial.rebalance.delay.ms", Int, Is("3000"), Any, ReadOnly;
    /// Maximum session timeout that a member may request.
    "group.max.session.timeout.ms", Int, Is("1800000"), Any, ReadOnly;
    /// Maximum members of a classic group.
    "group.max.size", Int, Is("2147483647"), AtLeast(1), ReadOnly;
    /// Minimum session timeout that a member may request.
    "group.min.session.timeout.ms", Int, Is("6000"), Any, ReadOnly;
    /// How far behind a task may be and still count as caught up.
    "group.streams.acceptable.recovery.lag", Long, Is("10000"), AtLeast(0), ReadOnly, internal;
    /// Minimum time between two assignments of a group.
    "group.streams.assignment.interval.ms", Int, Is("1000"), AtLeast(0), ClusterWide;
    /// Whether assignments are calculated apart from the coordinator's loop.
    "group.streams.assignor.offload.enable", Boolean, Is("true"), Any, ClusterWide, internal,
        ignored: ASSIGNOR_THREADS;
    /// Task assignors on the broker; the first is used where the group names none.
    "group.streams.assignors", List, Is("sticky"), Any, ReadOnly;
    /// How often members send heartbeats.
    "group.streams.heartbeat.interval.ms", Int, Is("5000"), AtLeast(1), ReadOnly;
    /// How long an empty group waits for more members before its first assignment.
    "group.streams.initial.rebalance.delay.ms", Int, Is("3000"), AtLeast(0), ReadOnly;
    /// Maximum assignment interval that a group may configure.
    "group.streams.max.assignment.interval.ms", Int, Is("15000"), AtLeast(0), ReadOnly;
    /// Maximum heartbeat interval that a group may configure.
    "group.streams.max.heartbeat.interval.ms", Int, Is("15000"), AtLeast(1), ReadOnly;
    /// Maximum session timeout that a group may configure.
    "group.streams.max.session.timeout.ms", Int, Is("60000"), AtLeast(1), ReadOnly;
    /// Maximum members of a streams group.
    "group.streams.max.size", Int, Is("2147483647"), AtLeast(1), ReadOnly;
    /// Maximum standby replicas that a group may configure.
    "group.streams.max.standby.replicas", Int, Is("2"), AtLeast(0), ReadOnly;
    /// Most warm-up tasks that a group may configure.
    "group.streams.max.warmup.replicas", Int, Is("20"), AtLeast(0), ReadOnly, internal;
    /// Minimum assignment interval that a group may configure.
    "group.streams.min.assignment.interval.ms", Int, Is("0"), AtLeast(0), ReadOnly;
    /// Minimum heartbeat interval that a group may configure.
    "group.streams.min.heartbeat.interval.ms", Int, Is("5000"), AtLeast(1), ReadOnly;
    /// Minimum session timeout that a group may configure.
    "group.streams.min.session.timeout.ms", Int, Is("45000"), AtLeast(1), ReadOnly;
    /// Minimum reporting interval that a group may configure.
    "group.streams.min.task.offset.interval.ms", Int, Is("15000"), AtLeast(1), ReadOnly, internal;
    /// Standby replicas of every stateful task.
    "group.streams.num.standby.replicas", Int, Is("0"), AtLeast(0), ReadOnly;
    /// Tasks that may warm up elsewhere at the same time.
    "group.streams.num.warmup.replicas", Int, Is("2"), AtLeast(0), ReadOnly, internal,
        ignored: NO_WARMUPS;
    /// Client tags over which standby replicas are spread.
    "group.streams.rack.aware.assignment.tags", List, Is(""), Any, ReadOnly;
    /// Time without a heartbeat after which a member is removed.
    "group.streams.session.timeout.ms", Int, Is("45000"), AtLeast(1), ReadOnly;
    /// How often members report the offsets of their tasks.
    "group.streams.task.offset.interval.ms", Int, Is("60000"), AtLeast(1), ReadOnly, internal;
    /// Class that keeps descriptions of topologies.
    "group.streams.topology.description.plugin.class", Class, Null, Any, ReadOnly,
        ignored: "Java classes cannot be loaded";
    /// Maximum size of the metadata string of a committed offset.
    "offset.metadata.max.bytes", Int, Is("4096"), Any, ReadOnly;
    /// How long an offset commit may take to be replicated.
    "offsets.commit.timeout.ms", Int, Is("5000"), AtLeast(1), ReadOnly;
    /// Read buffer size when offsets are loaded.
    "offsets.load.buffer.size", Int, Is("5242880"), AtLeast(1), ReadOnly;
    /// How often expired offsets are removed.
    "offsets.retention.check.interval.ms", Long, Is("600000"), AtLeast(1), ReadOnly;
    /// How long the offsets of an empty group are kept.
    "offsets.retention.minutes", Int, Is("10080"), AtLeast(1), ReadOnly;
    /// Codec of the offsets topic, by number; 0 for none.
    "offsets.topic.compression.codec", Int, Is("0"), Any, ReadOnly;
    /// Partitions of the offsets topic when it is created.
    "offsets.topic.num.partitions", Int, Is("50"), AtLeast(1), ReadOnly;
    /// Replication factor of the offsets topic when it is created.
    "offsets.topic.replication.factor", Short, Is("3"), AtLeast(1), ReadOnly;
    /// Segment size of the offsets topic.
    "offsets.topic.segment.bytes", Int, Is("104857600"), AtLeast(1), ReadOnly;
}
