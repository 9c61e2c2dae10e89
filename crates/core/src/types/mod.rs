//! Words of the domain, with no behaviour of their own.
//!
//! Everything may import this module; it imports nothing of ours.

mod backoff;
mod allowance;
mod calendar;
mod collect_btree;
mod coordinator_key;
mod error_code;
mod ids;
mod murmur2;
mod planted;
mod rng;
mod shrink;
mod threshold;
mod time_text;
mod transaction_version;

pub use backoff::Backoff;
pub use allowance::Allowance;
pub use calendar::{Civil, civil, java_date};
pub use collect_btree::CollectBTree;
pub use coordinator_key::partition_for;
pub use error_code::ErrorCode;
pub use ids::{
    BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicId, TopicName,
    TopicPartition, uuid_from_base64, uuid_to_base64,
};
pub use murmur2::murmur2;
pub use planted::WriteBug;
pub use planted::{Bug, TieringBug};
pub use rng::Rng;
#[doc(hidden)]
pub use shrink::ShrinkIfSparse;
pub use threshold::Threshold;
pub(crate) use time_text::parse_iso_duration;
pub use time_text::{TimeSpec, parse_duration};
pub use transaction_version::TransactionVersion;

/// The topic of the metadata log; it has one partition. No other topic may have this name: its log would lie in the directory of the
/// metadata log, and overwrite it.
pub const CLUSTER_METADATA: &str = "__cluster_metadata";

/// Milliseconds since the Unix epoch, or a span of milliseconds. -1 often means "none" on the wire.
pub type Ms = i64;

/// A hash map with a fixed seed, for data paths; iteration order is the same in every run.
pub type FastMap<K, V> = rustc_hash::FxHashMap<K, V>;

/// A hash set with a fixed seed, for data paths; iteration order is the same in every run.
pub type FastSet<K> = rustc_hash::FxHashSet<K>;

/// A negative time counts as none.
pub fn millis(ms: Ms) -> std::time::Duration {
    std::time::Duration::from_millis(ms.max(0).unsigned_abs())
}
