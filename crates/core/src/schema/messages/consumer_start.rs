//! [`ConsumerStartRequest`], a private RPC between brokers: a group coordinator asks a leader where consumers began to read.

use uuid::Uuid;

message! {
    /// The group has had members for `active_ms`, which is -1 if the coordinator does not know.
    ConsumerStartRequest [0] flexible [0+] {
        active_ms: i64, [0+];
        partitions: Vec<StartQuery>, [0+];
    }
}

structure! {
    /// A part of [`ConsumerStartRequest`]. `client` is the hash of the owner's client id and host, or 0 without an owner.
    StartQuery {
        topic_id: Uuid, [0+];
        partition: i32, [0+];
        client: i64, [0+];
    }
}

message! {
    /// One result for each partition of the request, in the same order.
    ConsumerStartResponse [0] flexible [0+] {
        error_code: i16, [0+];
        partitions: Vec<StartResult>, [0+];
    }
}

structure! {
    /// A part of [`ConsumerStartResponse`]. An offset is -1 if the receiver is not the leader, or does not know it.
    StartResult {
        log_start_offset: i64, [0+], default -1;
        high_watermark: i64, [0+], default -1;
        client_start_offset: i64, [0+], default -1;
    }
}

wire_message! { request ConsumerStartRequest, key 10029, response ConsumerStartResponse }
wire_message! { response ConsumerStartResponse }
