//! Tiered storage.

use crate::config::property::properties;

const CACHE: &str = "indexes are cached in memory, within remote.storage.cache.bytes";
const BUCKET: &str = "the rate is enforced by a token bucket that holds one second";
const POOL: &str = "this work shares remote.log.manager.expiration.thread.pool.size";
const RETRY: &str = "a failed task is retried at the next remote.log.manager.task.interval.ms";
const JAVA: &str = "Java classes cannot be loaded";

properties! {
    /// Tiered storage.
    pub(super) TIERED_KEYS;

    /// Whether an empty follower skips all uploaded records, instead of copying the leader's whole local log.
    "follower.fetch.last.tiered.offset.enable", Boolean, Is("false"), Any, ClusterWide;
    /// Bytes of a tiered partition kept on local disk; -2 means `log.retention.bytes`.
    "log.local.retention.bytes", Long, Is("-2"), AtLeast(-2), ClusterWide;
    /// How long data of a tiered partition is kept on local disk; -2 means `log.retention.ms`.
    "log.local.retention.ms", Long, Is("-2"), AtLeast(-2), ClusterWide;
    /// The default of a topic's `remote.copy.lag.bytes`.
    "log.remote.copy.lag.bytes", Long, Is("-1"), AtLeast(-1), ClusterWide;
    /// The default of a topic's `remote.copy.lag.ms`.
    "log.remote.copy.lag.ms", Long, Is("0"), AtLeast(-1), ClusterWide;
    /// How long a fetch waits for remote data.
    "remote.fetch.max.wait.ms", Int, Is("500"), AtLeast(1), ClusterWide;
    /// How long a search by timestamp waits for remote data.
    "remote.list.offsets.request.timeout.ms", Long, Is("30000"), AtLeast(1), ClusterWide;
    /// Bytes of remote indexes that are kept on local disk.
    "remote.log.index.file.cache.total.size.bytes", Long, Is("1073741824"), AtLeast(1), ClusterWide, ignored: CACHE;
    /// How long a remote index that nobody uses is kept on local disk.
    "remote.log.index.file.cache.ttl.ms", Long, Is("900000"), AtLeast(-1), ReadOnly, internal, ignored: CACHE;
    /// Segments of a log directory that are uploaded at the same time, and the number of 5 MiB upload buffers.
    "remote.log.manager.copier.thread.pool.size", Int, Is("10"), AtLeast(1), ClusterWide;
    /// Maximum bytes that are copied in a second.
    "remote.log.manager.copy.max.bytes.per.second", Long, Is("9223372036854775807"), AtLeast(1),
        ClusterWide;
    /// Windows over which the copying rate is measured.
    "remote.log.manager.copy.quota.window.num", Int, Is("11"), AtLeast(1), ReadOnly, ignored: BUCKET;
    /// Length of such a window.
    "remote.log.manager.copy.quota.window.size.seconds", Int, Is("1"), AtLeast(1), ReadOnly, ignored: BUCKET;
    /// Partitions of a log directory whose local and remote segments are deleted at the same time.
    "remote.log.manager.expiration.thread.pool.size", Int, Is("10"), AtLeast(1), ClusterWide;
    /// Maximum bytes that are read from remote storage in a second.
    "remote.log.manager.fetch.max.bytes.per.second", Long, Is("9223372036854775807"), AtLeast(1),
        ClusterWide;
    /// Windows over which the reading rate is measured.
    "remote.log.manager.fetch.quota.window.num", Int, Is("11"), AtLeast(1), ReadOnly, ignored: BUCKET;
    /// Length of such a window.
    "remote.log.manager.fetch.quota.window.size.seconds", Int, Is("1"), AtLeast(1), ReadOnly, ignored: BUCKET;
    /// Followers whose remote state is followed at the same time.
    "remote.log.manager.follower.thread.pool.size", Int, Is("2"), AtLeast(1), ClusterWide, ignored: POOL;
    /// How often segments to copy or expire are checked for.
    "remote.log.manager.task.interval.ms", Long, Is("30000"), AtLeast(1), ReadOnly;
    /// How long a remote task backs off after many failures.
    "remote.log.manager.task.retry.backoff.max.ms", Long, Is("30000"), AtLeast(1), ReadOnly, internal, ignored: RETRY;
    /// How long a remote task backs off after the first failure.
    "remote.log.manager.task.retry.backoff.ms", Long, Is("500"), AtLeast(1), ReadOnly, internal, ignored: RETRY;
    /// Random share that is added to these backs off.
    "remote.log.manager.task.retry.jitter", Double, Is("0.2"), Fraction(0.0, 0.5), ReadOnly, internal, ignored: RETRY;
    /// Threads for remote work that has no pool of its own.
    "remote.log.manager.thread.pool.size", Int, Is("2"), AtLeast(1), ReadOnly, ignored: POOL;
    /// Maximum bytes of a remote store's own data about a segment.
    "remote.log.metadata.custom.metadata.max.bytes", Int, Is("128"), AtLeast(0), ReadOnly, ignored: "no custom metadata is written";
    /// Only the default is supported: the topic `__remote_log_metadata`.
    "remote.log.metadata.manager.class.name", String,
        Is("org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager"),
        NonEmpty, ReadOnly;
    /// Where that store's class is.
    "remote.log.metadata.manager.class.path", String, Null, Any, ReadOnly, ignored: JAVA;
    /// The prefix of the settings of `__remote_log_metadata`.
    "remote.log.metadata.manager.impl.prefix", String, Is("rlmm.config."), NonEmpty, ReadOnly;
    /// Listener that the metadata store connects to.
    "remote.log.metadata.manager.listener.name", String, Null, NonEmpty, ReadOnly, ignored: "brokers use the inter-broker listener";
    /// Remote reads that may be under way. Further fetches return no records until one has finished.
    "remote.log.reader.max.pending.tasks", Int, Is("100"), AtLeast(1), ReadOnly;
    /// Downloads at the same time.
    "remote.log.reader.threads", Int, Is("10"), AtLeast(1), ClusterWide;
    /// Only the class of Aiven's plugin is accepted, which selects its `rsm.config.*` keys. `remote.storage.url` overrides it.
    "remote.log.storage.manager.class.name", String, Null, NonEmpty, ReadOnly;
    /// Where the remote store's class is.
    "remote.log.storage.manager.class.path", String, Null, Any, ReadOnly, ignored: JAVA;
    /// The prefix of the keys of Aiven's plugin.
    "remote.log.storage.manager.impl.prefix", String, Is("rsm.config."), NonEmpty, ReadOnly;
    /// Whether tiered storage is on.
    "remote.log.storage.system.enable", Boolean, Is("false"), Any, ReadOnly;
    /// The access key id for S3, or the account name for Azure. Without it the provider's environment variables and roles apply.
    "remote.storage.access.key.id", String, Null, Any, ReadOnly;
    /// Memory for downloaded records and indexes. A sequential reader uses about 20 MiB of it. A low [memory limit](memory.md) reduces the
    /// default.
    "remote.storage.cache.bytes", Long, Is("268435456"), AtLeast(0), ClusterWide;
    /// The size of one download. An upload part is a quarter larger, and S3 needs parts of 5 MiB.
    "remote.storage.chunk.bytes", Int, Is("4194304"), Between(64, 67_108_864), ReadOnly, internal;
    /// The address of an S3-compatible server or an emulator, such as `https://minio:9000`.
    "remote.storage.endpoint", String, Null, Any, ReadOnly;
    /// How long a leader keeps a segment after finding that `__remote_log_metadata` lacks it. A complete one also stays until the log start
    /// offset has passed it.
    "remote.storage.orphan.grace.ms", Long, Is("604800000"), AtLeast(0), ReadOnly;
    /// The region of an S3 bucket. The default is `AWS_REGION`, or else `us-east-1`.
    "remote.storage.region", String, Null, Any, ReadOnly;
    /// The deadline of each request to the object store.
    "remote.storage.request.timeout.ms", Int, Is("30000"), AtLeast(1), ReadOnly;
    /// The secret access key for S3, or the account key for Azure.
    "remote.storage.secret.access.key", Password, Null, Any, ReadOnly;
    /// The object store: `s3://bucket/prefix`, `gs://bucket/prefix`, `az://container/prefix` or `file:///directory`. A single node
    /// defaults to `remote-storage` in its first log directory.
    "remote.storage.url", String, Null, Any, ReadOnly;
}
