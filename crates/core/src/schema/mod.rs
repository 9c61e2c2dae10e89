//! Messages declared once: the records that Kafka's own topics hold, and what kafka-protocol lacks or lags
//! on. Pure.
//!
//! # Which type to take
//!
//! Requests and responses come from [`api`], for every API. It is kafka-protocol's set with our own
//! [`messages`] in place of those that lag behind Apache Kafka 4.4; both sorts implement kafka-protocol's
//! traits and have the same field names and types. Where a handler may build either, `let mut x =
//! T::default(); x.field = …;` works with both.
//!
//! Records of internal topics are in [`metadata`], [`quorum`], [`groups`], [`transactions`],
//! [`share_state`] and [`remote_log`]. They use `String`, for they are kept; messages of the wire use
//! `StrBytes`, which points into the request.
//!
//! # How
//!
//! A declaration gives the type, its codec and its layout (see `macros.rs` for the grammar). Decoding our own
//! types is safe on hostile bytes by itself, see [`codec`]; kafka-protocol's decoder is not, and what meets
//! it has passed `wire::guard`, which walks [`requests`] and [`responses`].

#[macro_use]
pub(crate) mod macros;
pub mod api;
pub mod balance;
pub mod codec;
pub mod consumer_protocol;
mod debug;
pub mod groups;
pub mod layout;
pub mod message_text;
pub mod messages;
pub mod metadata;
pub mod mirror;
pub mod quorum;
pub mod remote_log;
pub mod requests;
pub mod responses;
pub mod restore;
pub mod sessionless_share;
pub mod share_state;
pub mod transactions;

use kafka_protocol::protocol::StrBytes;

/// A tagged field of DescribeCluster that Kafka ignores. In a request, it asks what is wrong with the broker's remote storage. The
/// response has the field, in UTF-8, if something is.
pub const REMOTE_STORAGE_PROBLEM_TAG: i32 = 10_000;
/// The same for the partitions that the broker leads with a missing or corrupt log.
pub const UNREADABLE_PARTITIONS_TAG: i32 = 10_001;
/// The same for a query and the node's report, both in JSON.
pub const NODE_REPORT_TAG: i32 = 10_002;
/// Only in a request: the id of the sending broker and a description of its hung disk, as a JSON array.
pub const HUNG_DISK_TAG: i32 = 10_003;
/// In a request, why the sending node exits. In the response, the brokers that it should notify too. Both are JSON.
pub const EXIT_NOTICE_TAG: i32 = 10_004;
/// In a request, partitions of compacted topics. In the response, how far the broker has compacted each. Both are JSON.
pub const COMPACTION_REPORT_TAG: i32 = 10_005;
/// In a request and in its response, how long the syncs of the sender's log directories take, as JSON.
pub const SYNC_LATENCY_TAG: i32 = 10_006;
/// In a DescribeQuorum response that has [`NODE_REPORT_TAG`], the controller's wall clock as a big-endian `i64`.
pub const WALL_CLOCK_TAG: i32 = 10_007;
/// In a DescribeConfigs request, it asks for the mirror that copies each topic. The topic's result has the name, which is empty for none.
pub const MIRROR_TAG: i32 = 10_008;

/// A copy of `text`, as messages of the wire have it.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
