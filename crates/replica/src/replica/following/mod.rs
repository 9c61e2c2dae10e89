//! The follower side of replication. See `docs/architecture/replication.md`.
//!
//! - `assignment` gives each partition to a `fetcher`, the loop that fetches and appends. `fetch_requests` builds that loop's requests,
//!   and `recovery` has its slow paths.
//! - `follower` (pure) decides a partition's next step, and the `FollowerReplica` in `followed` applies it to the log.
//! - `leader_endpoint` is the interface to a leader. `remote_leader` implements it over the network, with `leader_messages`.
//! - `leader_stream` tracks the requests and responses in flight, and `fetch_session_state` and `pending_reports` what the leader has yet
//!   to learn. `side_requests` reaches a leader that does not stream while its fetch waits.
//! - `leader_contacts` records which leaders respond.

pub(super) mod assignment;
mod control;
mod fetch_requests;
mod fetch_session_state;
mod fetcher;
pub(super) mod followed;
pub mod follower;
pub(super) mod leader_contacts;
pub(super) mod leader_endpoint;
pub mod leader_messages;
mod leader_stream;
pub(super) mod pending_reports;
mod recovery;
pub(super) mod remote_leader;
mod side_requests;

type Key = (crate::types::TopicId, crate::types::PartitionIndex);
