//! ShareFetch and ShareAcknowledge without a share session, for the REST API.
//!
//! A session belongs to one connection, and its end releases the member's records. An HTTP worker acknowledges through another
//! connection, often of another broker. These epochs are valid only on a connection that a node has opened for a user. Apache Kafka and
//! older releases respond to them with `SHARE_SESSION_NOT_FOUND`.
//!
//! The member id is then a random text for each fetch. The leader combines it with the principal, so it is useless to another user.
//! A fetch with `max_records` 0 acquires nothing: it waits, and lists the partitions that have records or an error.

pub const SESSIONLESS_EPOCH: i32 = -2;
/// Also has the leader check its loaded state, because the group's offsets may have been reset while it had no members.
pub const SESSIONLESS_JOIN_EPOCH: i32 = -3;
/// The client id of the REST API. Its members of a share group take records from every partition.
pub const REST_CLIENT_ID: &str = "ottla-rest";
