//! [`RestoreTopicRequest`], a private RPC: restores or purges a deleted topic.

use uuid::Uuid;

/// The `retention_ms` of a request that leaves the topic's `retention.ms` as it was.
pub const RETENTION_UNCHANGED: i64 = i64::MIN;

message! {
    /// `topic_id` may be nil if only one deleted topic has the name. An empty `new_name` keeps the name. With `purge`, the topic is
    /// deleted permanently instead.
    RestoreTopicRequest [0] flexible [0+] {
        name: String, [0+];
        topic_id: Uuid, [0+];
        new_name: String, [0+];
        retention_ms: i64, [0+], default RETENTION_UNCHANGED;
        purge: bool, [0+];
        validate_only: bool, [0+];
        timeout_ms: i32, [0+];
    }
}

message! {
    /// `retention_ms` is the age at which the restored topic's records are deleted, or -1 if they never are.
    RestoreTopicResponse [0] flexible [0+] {
        error_code: i16, [0+];
        error_message: String, [0+];
        topic_id: Uuid, [0+];
        partition_count: i32, [0+];
        retention_ms: i64, [0+], default -1;
    }
}

wire_message! { request RestoreTopicRequest, key 10025, response RestoreTopicResponse }
wire_message! { response RestoreTopicResponse }
