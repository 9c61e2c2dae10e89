//! Logs: segments, retention, compaction, what records may look like.

use crate::config::property::properties;

properties! {
    /// Logs: segments, retention, compaction, what records may look like.
    pub(super) LOG;

    /// When an acks=all write is acknowledged: `fsync` once every ISR member has synced it to disk, `replicated` once
    /// it is in their page caches, as in Kafka.
    "acks.all.durability", String, Is("fsync"), OneOf(&["fsync", "replicated"]), ClusterWide;
    /// Compression level for gzip when the broker recompresses.
    "compression.gzip.level", Int, Is("-1"), OrBetween(-1, 1, 9), ClusterWide;
    /// Compression level for LZ4 when the broker recompresses.
    "compression.lz4.level", Int, Is("9"), Between(1, 17), ClusterWide,
        ignored: "lz4 always uses its fastest level";
    /// Codec of stored batches; `producer` keeps the producer's codec.
    "compression.type", String, Is("producer"),
        OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), ClusterWide;
    /// Compression level for Zstandard when the broker recompresses.
    "compression.zstd.level", Int, Is("3"), Between(-131_072, 22), ClusterWide;
    /// How long the log cleaner sleeps when there is nothing to compact.
    "log.cleaner.backoff.ms", Long, Is("15000"), AtLeast(0), ClusterWide;
    /// Memory for the log cleaner's offset map. A low [memory limit](memory.md) reduces the default.
    "log.cleaner.dedupe.buffer.size", Long, Is("134217728"), Any, ClusterWide;
    /// How long compaction keeps tombstones.
    "log.cleaner.delete.retention.ms", Long, Is("86400000"), AtLeast(0), ClusterWide;
    /// Whether compaction runs.
    "log.cleaner.enable", Boolean, Is("true"), Any, ReadOnly;
    /// Maximum load factor of the log cleaner's offset map.
    "log.cleaner.io.buffer.load.factor", Double, Is("0.9"), Any, ClusterWide;
    /// Memory for compaction's reading and writing.
    "log.cleaner.io.buffer.size", Int, Is("524288"), AtLeast(0), ClusterWide,
        ignored: "compaction sizes its buffers by the batches it reads";
    /// Limit on the log cleaner's reads and writes, in bytes per second.
    "log.cleaner.io.max.bytes.per.second", Double, Is("1.7976931348623157E308"), Any, ClusterWide;
    /// Maximum time that a record stays ineligible for compaction.
    "log.cleaner.max.compaction.lag.ms", Long, Is("9223372036854775807"), AtLeast(1), ClusterWide;
    /// Fraction of a log that must be uncompacted before it is compacted.
    "log.cleaner.min.cleanable.ratio", Double, Is("0.5"), Fraction(0.0, 1.0), ClusterWide;
    /// Minimum time that a record stays uncompacted.
    "log.cleaner.min.compaction.lag.ms", Long, Is("0"), AtLeast(0), ClusterWide;
    /// Number of logs that are compacted concurrently.
    "log.cleaner.threads", Int, Is("1"), AtLeast(0), ClusterWide;
    /// How old records are removed: `delete` by age and size, `compact` by key, both, or neither.
    "log.cleanup.policy", List, Is("delete"), Members(&["compact", "delete"]), ClusterWide;
    /// Syncs a log after this many records.
    "log.flush.interval.messages", Long, Is("9223372036854775807"), AtLeast(1), ClusterWide;
    /// Syncs a log when its oldest unsynced record reaches this age.
    "log.flush.interval.ms", Long, Null, Any, ClusterWide;
    /// Age at which an unsynced log is synced, and maximum interval between full recovery point checkpoints.
    "log.flush.offset.checkpoint.interval.ms", Int, Is("60000"), AtLeast(0), ReadOnly;
    /// Used as `log.flush.interval.ms` if that is not set.
    "log.flush.scheduler.interval.ms", Long, Is("9223372036854775807"), Any, ReadOnly;
    /// How often log start offsets are checkpointed.
    "log.flush.start.offset.checkpoint.interval.ms", Int, Is("60000"), AtLeast(0), ReadOnly,
        ignored: "the log start offset is checkpointed before DeleteRecords returns, and within a second of retention";
    /// Bytes of log between two entries of the offset index.
    "log.index.interval.bytes", Int, Is("4096"), AtLeast(0), ClusterWide;
    /// Maximum size of a segment's index. A full index rolls the segment.
    "log.index.size.max.bytes", Int, Is("10485760"), AtLeast(4), ClusterWide;
    /// Delay after start-up before retention and other periodic log tasks begin.
    "log.initial.task.delay.ms", Long, Is("30000"), AtLeast(0), ReadOnly, internal;
    /// Maximum size of each log directory's journal. About as much again is reserved for its replay. With 0, every partition syncs its own
    /// files.
    "log.journal.bytes", Long, Is("134217728"), AtLeast(0), ReadOnly;
    /// A partition with more than this waiting for the next commit skips the journal and syncs its segment, so that large
    /// batches are not written twice.
    "log.journal.max.append.bytes", Int, Is("49152"), Between(0, 8_388_608), ReadOnly;
    /// How far in the future a record's timestamp may be.
    "log.message.timestamp.after.max.ms", Long, Is("3600000"), AtLeast(0), ClusterWide;
    /// How far in the past a record's timestamp may be.
    "log.message.timestamp.before.max.ms", Long, Is("9223372036854775807"), AtLeast(0), ClusterWide;
    /// Whether records keep their producer's timestamp or get the time of the append.
    "log.message.timestamp.type", String, Is("CreateTime"), OneOf(&["CreateTime", "LogAppendTime"]),
        ClusterWide;
    /// Whether segment files are preallocated.
    "log.preallocate", Boolean, Is("false"), Any, ClusterWide;
    /// A partition's oldest segment is deleted if at least this many bytes remain without it; -1 for no limit.
    "log.retention.bytes", Long, Is("-1"), Any, ClusterWide;
    /// How often the broker checks for segments to delete.
    "log.retention.check.interval.ms", Long, Is("300000"), AtLeast(1), ReadOnly;
    /// How long records are kept, in hours, if neither minutes nor milliseconds are set.
    "log.retention.hours", Int, Is("168"), Any, ReadOnly;
    /// How long records are kept, in minutes, if `log.retention.ms` is not set.
    "log.retention.minutes", Int, Null, Any, ReadOnly;
    /// How long records are retained, in milliseconds; -1 for no limit.
    "log.retention.ms", Long, Null, Any, ClusterWide;
    /// Age at which a segment is rolled, in hours, if `log.roll.ms` is not set.
    "log.roll.hours", Int, Is("168"), AtLeast(1), ReadOnly;
    /// Maximum random jitter subtracted from the roll time, in hours, if `log.roll.jitter.ms` is not set.
    "log.roll.jitter.hours", Int, Is("0"), AtLeast(0), ReadOnly;
    /// Maximum random jitter subtracted from the roll time, so that partitions do not roll together.
    "log.roll.jitter.ms", Long, Null, Any, ClusterWide;
    /// Age at which a segment is rolled even if it is not full, in milliseconds.
    "log.roll.ms", Long, Null, Any, ClusterWide;
    /// Size at which a segment is rolled.
    "log.segment.bytes", Int, Is("1073741824"), AtLeast(1_048_576), ClusterWide;
    /// How long a deleted segment's files stay on disk under another name.
    "log.segment.delete.delay.ms", Long, Is("60000"), AtLeast(0), ClusterWide;
    /// Memory for large appends, which are written with direct I/O. With -1, a [share of the memory limit](memory.md). With 0, segments are
    /// written through the page cache. Any other value also bounds the journal's buffers.
    "log.tail.bytes", Long, Is("-1"), AtLeast(-1), ReadOnly;
    /// Maximum size of a record batch after decompression.
    "max.decompressed.message.bytes", Int, Is("2147483639"), Between(1, 2_147_483_639), ClusterWide;
    /// Maximum size of a record batch, after compression.
    "message.max.bytes", Int, Is("1048588"), AtLeast(0), ClusterWide;
    /// How often expired producer ids are removed.
    "producer.id.expiration.check.interval.ms", Int, Is("600000"), AtLeast(1), ReadOnly, internal;
    /// How long a producer's sequence numbers are remembered after its last write.
    "producer.id.expiration.ms", Int, Is("86400000"), AtLeast(1), ClusterWide;
}
