//! What concerns the records of partitions.

mod access;
mod delete_records;
mod describe_lag;
mod describe_producers;
mod fetch;
mod fetch_outcome;
mod fetch_reply;
mod fetch_response;
mod fetch_stream;
mod fetch_targets;
mod fetch_wait;
mod list_offsets;
mod offset_for_leader_epoch;
mod produce;
mod produce_leaders;
mod produce_mirrored;
mod produce_outcome;
#[cfg(feature = "schema-registry")]
mod produce_schemas;
mod refused_batches;
mod remote_log;
mod replica_synced;

pub(super) use access::RejectedTopics;
pub use delete_records::DeleteRecords;
pub(crate) use describe_lag::DescribeLag;
pub use describe_lag::{LeaderOffsets, ask_leader_for_lag};
pub use describe_producers::DescribeProducers;
pub use fetch::Fetch;
pub(crate) use fetch_stream::StreamConnection;
pub use list_offsets::ListOffsets;
pub use offset_for_leader_epoch::OffsetForLeaderEpoch;
pub use produce::Produce;
pub use refused_batches::RefusedBatches;
pub(crate) use remote_log::{LocalStart, RemoteLog};
pub use replica_synced::ReplicaSynced;
