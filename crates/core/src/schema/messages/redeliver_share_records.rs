//! [`RedeliverShareRecordsRequest`], a private RPC to a partition's leader, delivers settled records to one share group again.

use uuid::Uuid;

/// The most offsets in one request.
pub const OFFSETS_MAX: usize = 500;

message! {
    /// It applies only if the share partition has `state_epoch`, which it then raises. -1 only asks for that epoch.
    RedeliverShareRecordsRequest [0] flexible [0+] {
        group_id: String, [0+];
        topic_id: Uuid, [0+];
        partition: i32, [0+];
        state_epoch: i32, [0+];
        offsets: Vec<i64>, [0+];
    }
}

message! {
    /// `FENCED_STATE_EPOCH` comes with the current `state_epoch`. If one of the lists has an offset, nothing has changed.
    RedeliverShareRecordsResponse [0] flexible [0+] {
        error_code: i16, [0+];
        error_message: String, [0+];
        state_epoch: i32, [0+];
        unsettled: Vec<i64>, [0+];
        not_in_log: Vec<i64>, [0+];
    }
}

wire_message! { request RedeliverShareRecordsRequest, key 10091, response RedeliverShareRecordsResponse }
wire_message! { response RedeliverShareRecordsResponse }
