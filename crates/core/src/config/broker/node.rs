//! Who the node is, where its data is, how it works.

use crate::config::property::properties;

const THREADS: &str =
    "all requests and coordinators share one thread pool, sized to the number of CPUs plus two";

const POLICY_PLUGIN: &str = "Java plug-ins cannot be loaded, and a node with TLS, SASL or an authorizer does not start with one. \
                             State the rules with the `topic.policy.*` settings instead";

properties! {
    /// Who the node is, where its data is, how it works.
    pub(super) NODE;

    /// Class that may reject changes of configuration.
    "alter.config.policy.class.name", Class, Null, Any, ReadOnly, ignored: POLICY_PLUGIN;
    /// Whether a topic is created when a client first requests it.
    "auto.create.topics.enable", Boolean, Is("true"), Any, ReadOnly;
    /// Threads for background work.
    "background.threads", Int, Is("10"), AtLeast(1), ClusterWide,
        ignored: "background work runs on the request threads, and blocking calls on threads that start on demand";
    /// Maximum interval between heartbeats to the active controller. `broker.lease.ms` can shorten it.
    "broker.heartbeat.interval.ms", Int, Is("2000"), Any, ReadOnly;
    /// Old name of `node.id`; if both are set, they must agree.
    "broker.id", Int, Is("-1"), Any, ReadOnly;
    /// Length of a broker's leader lease, and the shortest silence after which the controller fences it. Heartbeats are sent four times per
    /// lease. Must be equal on all nodes.
    "broker.lease.ms", Int, Is("1500"), AtLeast(100), ReadOnly;
    /// Rack or zone of the broker, reported to clients and used for replica placement.
    "broker.rack", String, Null, Any, ReadOnly;
    /// Maximum time without a heartbeat before the controller fences a broker. Sessions start at `broker.lease.ms`,
    /// and late heartbeats widen them up to this value.
    "broker.session.timeout.ms", Int, Is("9000"), Any, ReadOnly;
    /// Providers that resolve `${name:path:key}` in values. `config.providers.<name>.class` must name Kafka's
    /// environment, file or directory provider. See [secrets](secrets.md).
    "config.providers", List, Is(""), Any, ClusterWide;
    /// Whether a broker hands over leadership before it shuts down.
    "controlled.shutdown.enable", Boolean, Is("true"), Any, ReadOnly;
    /// Log directories that accept no new partitions, or `*` for all.
    "cordoned.log.dirs", List, Is(""), Any, PerBroker;
    /// Class that may reject topic creation.
    "create.topic.policy.class.name", Class, Null, Any, ReadOnly, ignored: POLICY_PLUGIN;
    /// Replication factor of topics that are created without one. CreateTopics uses the active controller's value.
    "default.replication.factor", Int, Is("1"), Any, ReadOnly;
    /// Whether topics can be deleted.
    "delete.topic.enable", Boolean, Is("true"), Any, ReadOnly;
    /// How long a starting broker waits for its registration.
    "initial.broker.registration.timeout.ms", Int, Is("60000"), Any, ReadOnly;
    /// The log directory, if `log.dirs` is not set.
    "log.dir", List, Is("/tmp/kafka-logs"), NonEmpty, ReadOnly;
    /// How long a broker tries to report a failed log directory to the controller before it exits.
    "log.dir.failure.timeout.ms", Long, Is("30000"), AtLeast(1), ReadOnly;
    /// Comma-separated log directories.
    "log.dirs", List, Null, NonEmpty, ReadOnly;
    /// Directory of the metadata log. Defaults to the first of `log.dirs`.
    "metadata.log.dir", String, Null, Any, ReadOnly;
    /// The node's id, unique in the cluster.
    "node.id", Int, Required, AtLeast(0), ReadOnly;
    /// Threads that serve requests.
    "num.io.threads", Int, Is("8"), AtLeast(1), ClusterWide, ignored: THREADS;
    /// Threads that read requests and write responses.
    "num.network.threads", Int, Is("3"), AtLeast(1), ClusterWide, ignored: THREADS;
    /// Partition count of topics that are created without one.
    "num.partitions", Int, Is("1"), AtLeast(1), ReadOnly;
    /// Logs per directory that are recovered concurrently after an unclean shutdown.
    "num.recovery.threads.per.data.dir", Int, Is("2"), AtLeast(1), ClusterWide;
    /// The node's roles: `broker`, `controller`, or both.
    "process.roles", List, Required, MembersNonEmpty(&["broker", "controller"]), ReadOnly;
    /// How long a node waits for the response to a request of its own.
    "request.timeout.ms", Int, Is("30000"), Any, ReadOnly,
        ignored: "each RPC between nodes has its own timeout";
    /// Maximum time that starting may take before the node gives up.
    "server.max.startup.time.ms", Long, Is("9223372036854775807"), AtLeast(0), ReadOnly, internal,
        ignored: "start-up has no time limit";
    /// How long a deleted topic can be restored, unless it sets `deletion.grace.ms`. The active controller's value counts.
    "topic.deletion.grace.ms", Long, Is("0"), AtLeast(0), ClusterWide;
    /// Whether DeleteTopics is rejected for topics that do not set `deletion.protection.enable`. The active controller's value counts.
    "topic.deletion.protection.enable", Boolean, Is("false"), Any, ClusterWide;
    /// Whether versions that are not final are offered.
    "unstable.api.versions.enable", Boolean, Is("false"), Any, ReadOnly, internal,
        ignored: "only stable API versions are served";
    /// Whether a directory may be formatted with feature levels that are not final.
    "unstable.feature.versions.enable", Boolean, Is("false"), Any, ReadOnly, internal,
        ignored: "there are no unstable feature levels";
}
