//! [`ListGroupSummariesRequest`], a private RPC: a page of the groups that a broker coordinates, with their lag.

use std::sync::Arc;

message! {
    /// Asks for the first `limit` groups, by name or by descending lag in records. Each filter applies unless it is empty:
    /// `name_contains` ignores case, `topic` also restricts the lag to that topic, and `group_ids` are exact names. Without
    /// `with_details`, the response has only what is needed to merge the lists of several brokers.
    /// `without_lag` leaves the lag out of the details.
    ListGroupSummariesRequest [0] flexible [0+] {
        name_contains: String, [0+];
        topic: String, [0+];
        group_ids: Vec<Arc<str>>, [0+];
        order_by_lag: bool, [0+];
        with_details: bool, [0+];
        limit: i32, [0+];
        without_lag: bool, [0+], tag 0 [0+];
    }
}

message! {
    /// `total` counts all groups that pass the filters. With COORDINATOR_LOAD_IN_PROGRESS, the groups of the other shards are listed.
    ListGroupSummariesResponse [0] flexible [0+] {
        error_code: i16, [0+];
        total: i32, [0+];
        groups: Vec<SummarizedGroup>, [0+];
    }
}

structure! {
    /// `topics` has the first few of the `topic_count` topics that the group subscribes to or has offsets for. A lag is -1 if it is
    /// unknown. `members` is -1, and there are no topics, if the caller may list the group but not describe it.
    /// The lag leaves out `uncommitted_partitions` partitions of those topics.
    SummarizedGroup {
        id: Arc<str>, [0+];
        kind: String, [0+];
        protocol_type: Arc<str>, [0+];
        state: String, [0+];
        is_paused: bool, [0+];
        members: i32, [0+];
        topics: Vec<Arc<str>>, [0+];
        topic_count: i32, [0+];
        lag_records: i64, [0+], default -1;
        lag_ms: i64, [0+], default -1;
        uncommitted_partitions: i32, [0+], tag 0 [0+];
    }
}

wire_message! { request ListGroupSummariesRequest, key 10028, response ListGroupSummariesResponse }
wire_message! { response ListGroupSummariesResponse }
