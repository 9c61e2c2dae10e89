//! Partitions that this broker leads or follows.
//!
//! `storage` below does not know that partitions have leaders; this layer does not know that requests exist. A metadata
//! change comes in through [`roles`](ReplicaManager::apply); appends and reads go to a [`Partition`]; what must wait does
//! so in `purgatory`; what waits for the disk does so in `lanes` or `journal_syncer`.
//!
//! # Rooms
//!
//! - `state`: the types that own a partition's log, high watermark and replication state. They do not import `partition`.
//! - `partition`: one partition, with the lock around those types and the operations that span them.
//! - `leading`: what is done for followers. What a leader concludes from them is [`leader`], pure.
//! - `following`: how records are copied from leaders. What a follower does next is [`follower`], pure.
//! - `fetch_plan`: the reads of one fetch.
//! - `tiering`: uploads to remote storage, and reads from it.
//! - `upkeep`: what replicas need besides: retention, compaction, repair, moves to other disks.

mod decompression;
mod dir_usage;
mod fetch_plan;
mod following;
mod journal_syncer;
mod kept_logs;
mod lanes;
mod leading;
mod manager;
mod partition;
mod purgatory;
mod roles;
mod settings;
mod shared;
mod state;
mod stats;
#[cfg(test)]
#[path = "fixture_test.rs"]
mod test_cluster;
mod throttle;
mod tiering;
mod upkeep;

pub use crate::storage::MirrorLogError;
pub use decompression::{INLINE_BYTES_MAX, MEDIUM_BYTES_MAX};
#[doc(hidden)]
pub use dir_usage::{DirUsage, ReplicaUsage};
pub use fetch_plan::{FetchClient, FetchPlan, FetchReads, FetchTarget};
pub use following::assignment::{Endpoints, FetcherSettings};
pub use following::leader_endpoint::{
    Asked, BoundsAnswer, EndpointError, FetchedFrom, FetchedPartition, FollowerFetchAnswer,
    FollowerFetchRequest, LeaderEndpoint, ReplicaSynced, SYNCED_END_OFFSET_TAG, SyncedPartition,
};
pub use following::remote_leader::{FollowerIdentity, ask_to_give_way, remote_endpoints};
pub use following::{follower, leader_messages};
pub use kept_logs::PurgedTopics;
pub use leading::alter_partition::{AlterPartition, IsrChange};
pub use leading::follower_waits::FollowerWaits;
pub use leading::hung_disk::DiskWatchdog;
pub use leading::lease::Lease;
pub use leading::predecessors::AskToGiveWay;
pub use leading::probes::{METADATA_WAIT, ProbeTiming, Prober};
pub use leading::session_shards::ShardedSessions;
pub use leading::{fetch_session, leader};
pub use manager::{ReplicaManager, TopicReplicas};
pub use partition::{
    Acks, Append, AppendError, Appended, Deleted, FollowerRead, Isolation, OffsetAsker, OffsetAt,
    OffsetQuery, Partition, PartitionRead, Rack, Read, TxnBegin, TxnEnd, Verification,
};
pub use partition::{IdleTransaction, ReplicaStatus};
pub use purgatory::{FetchWaiter, ProduceWait, ProduceWaitSlot, WaitingFetches};
pub use roles::SettingsOf;
pub use settings::PartitionSettings;
pub use state::SessionNews;
pub use stats::Traffic;
pub use throttle::UNLIMITED as UNLIMITED_RATE;
pub use tiering::{Activity, RemoteLogMetadata, TierOffset, Tiering, TieringError, TopicTieringStatus};
pub use upkeep::assignments::AssignReplicasToDirs;
pub use upkeep::cleaner::CleanerSettings;
#[doc(hidden)]
pub use upkeep::cleaner_stats::CleanerStats;
pub use upkeep::damage::Reader;
