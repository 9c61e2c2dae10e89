//! The topic settings that a copy takes from its source. All other keys belong to the operator.

/// These decide what is deleted. The copy always gets the effective value, so that no local default can apply.
pub const CLEANUP_KEYS: [&str; 6] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// Producers notice these. The copy also gets an inherited value, if the local default differs.
pub const PRODUCE_KEYS: [&str; 5] = [
    "compression.type",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
];
/// The copy gets these only if they are set on the source topic itself.
const OVERRIDE_KEYS: [&str; 9] = [
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.zstd.level",
    "errors.deadletterqueue.group.enable",
    "max.decompressed.message.bytes",
    "min.cleanable.dirty.ratio",
    "segment.bytes",
    "segment.jitter.ms",
    "segment.ms",
];

/// Before Kafka 4.0, this stands in for a timestamp limit that is missing or unlimited.
pub const OLD_TIMESTAMP_KEY: &str = "message.timestamp.difference.max.ms";

pub fn copied_keys() -> impl Iterator<Item = &'static str> {
    CLEANUP_KEYS.into_iter().chain(PRODUCE_KEYS).chain(OVERRIDE_KEYS)
}

/// True for the group settings that backups and mirrors keep with a share group.
pub fn is_share_setting(key: &str) -> bool {
    key.starts_with("share.") || key.starts_with("errors.deadletterqueue.")
}
