//! The coordinator of remote segment metadata (KIP-405): one shard is one partition of `__remote_log_metadata` (pure).
//!
//! In Kafka every broker produces to that topic and consumes it. Here only the partition's leader does, and replicas ask it. So a write
//! can be fenced and checked against the current state, and a broker holds only the metadata of its own partitions.
//!
//! `record` is Kafka's format, `state` is what the topic says, and `shard` decides.

mod record;
mod shard;
mod state;

pub use shard::{Command, RemoteLogShard};

#[cfg(test)]
#[path = "remote_log_test.rs"]
mod tests;
