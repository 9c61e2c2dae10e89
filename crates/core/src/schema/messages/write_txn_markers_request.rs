//! [`WriteTxnMarkersRequest`].

use kafka_protocol::messages::{ProducerId, TopicName};

message! {
    /// Tells partition leaders to end transactions (KIP-98, KIP-1228). Ours are `sender_epoch`, the epoch of the broker that
    /// sends it, and `number`, which grows with its requests: by them what comes late is known.
    WriteTxnMarkersRequest [1-2] flexible [1+] {
        markers: Vec<WritableTxnMarker>, [0+];
        sender_epoch: i64, [1+], tag 10000 [1+], default -1;
        number: i64, [1+], tag 10001 [1+], default -1;
    }
}

structure! {
    /// A part of [`WriteTxnMarkersRequest`].
    WritableTxnMarker {
        producer_id: ProducerId, [0+];
        producer_epoch: i16, [0+];
        transaction_result: bool, [0+];
        topics: Vec<WritableTxnMarkerTopic>, [0+];
        coordinator_epoch: i32, [0+];
        transaction_version: i8, [2+];
    }
}

structure! {
    /// A part of [`WriteTxnMarkersRequest`]. `leader_epochs` is ours: the leader epoch of each partition that it is meant for.
    WritableTxnMarkerTopic {
        name: TopicName, [0+];
        partition_indexes: Vec<i32>, [0+];
        leader_epochs: Vec<i32>, [1+], tag 10000 [1+];
    }
}

wire_message! {
    request WriteTxnMarkersRequest, key 27,
    response super::write_txn_markers_response::WriteTxnMarkersResponse
}
