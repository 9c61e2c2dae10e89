//! [`DescribeLagRequest`], a private RPC between brokers: a group coordinator asks a leader how far consumers are behind.

use uuid::Uuid;

message! {
    /// The partitions whose high watermarks the sender needs.
    DescribeLagRequest [0] flexible [0+] {
        partitions: Vec<LagQuery>, [0+];
    }
}

structure! {
    /// A part of [`DescribeLagRequest`]. The leader looks up the timestamp of the first record at or after each of `offsets`.
    /// The bitwise complement of a partition index asks for its log start offset in place of the high watermark.
    LagQuery {
        topic_id: Uuid, [0+];
        partition: i32, [0+];
        offsets: Vec<i64>, [0+];
    }
}

message! {
    /// One result for each partition of the request, in the same order.
    DescribeLagResponse [0] flexible [0+] {
        error_code: i16, [0+];
        partitions: Vec<LagResult>, [0+];
    }
}

structure! {
    /// A part of [`DescribeLagResponse`]. The high watermark is -1 if the receiver is not the leader. A timestamp is -1 if no record
    /// follows its offset. There are fewer timestamps than offsets if the request asks for too many.
    LagResult {
        high_watermark: i64, [0+], default -1;
        timestamps: Vec<i64>, [0+];
    }
}

wire_message! { request DescribeLagRequest, key 10011, response DescribeLagResponse }
wire_message! { response DescribeLagResponse }
