//! [`ListDeletedTopicsRequest`], a private RPC: lists the deleted topics that can be restored.

use uuid::Uuid;

message! {
    /// An empty name lists all deleted topics.
    ListDeletedTopicsRequest [0] flexible [0+] {
        name: String, [0+];
    }
}

message! {
    /// The topics that the client may describe, by name and then newest first.
    ListDeletedTopicsResponse [0] flexible [0+] {
        error_code: i16, [0+];
        topics: Vec<ListedDeletedTopic>, [0+];
    }
}

structure! {
    /// A part of [`ListDeletedTopicsResponse`]. The times are by the controller's clock.
    ListedDeletedTopic {
        name: String, [0+];
        topic_id: Uuid, [0+];
        partition_count: i32, [0+];
        replication_factor: i32, [0+];
        deleted_at_ms: i64, [0+];
        expires_at_ms: i64, [0+];
    }
}

wire_message! { request ListDeletedTopicsRequest, key 10024, response ListDeletedTopicsResponse }
wire_message! { response ListDeletedTopicsResponse }
