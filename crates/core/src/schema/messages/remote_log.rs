//! The private RPCs of tiered storage: [`RemoteLogRequest`] to the leader of a partition of `__remote_log_metadata`, and
//! [`LocalStartRequest`] from a follower to its leader.

use bytes::Bytes;
use uuid::Uuid;

use crate::schema::remote_log::{
    RemoteLogSegmentMetadataRecord, SegmentLeaderEpochEntry, TopicIdPartitionEntry,
};

message! {
    /// With a `segment`, the leader of `partition` in `leader_epoch` records that segment's new state. An existing segment must be in
    /// `expected_state`. Without one, a replica asks for the changes after `version`; `forgotten_to` comes from the last response.
    RemoteLogRequest [0] flexible [0+] {
        partition: TopicIdPartitionEntry, [0+];
        version: i64, [0+], default -1;
        forgotten_to: i64, [0+], default -1;
        leader_epoch: i32, [0+], default -1;
        expected_state: i8, [0+];
        segment: Option<RemoteLogSegmentMetadataRecord>, [0+], null [0+];
    }
}

message! {
    /// The segments that changed, up to `version`. With `is_reset` they replace all that the sender has, because deletions up to
    /// `forgotten_to` are no longer known. `deleted_to` has, for each epoch, the offset up to which uploaded records were deleted.
    RemoteLogResponse [0] flexible [0+] {
        error_code: i16, [0+];
        is_reset: bool, [0+];
        has_more: bool, [0+];
        version: i64, [0+], default -1;
        forgotten_to: i64, [0+], default -1;
        segments: Vec<RemoteLogSegmentMetadataRecord>, [0+];
        deleted_to: Vec<SegmentLeaderEpochEntry>, [0+];
    }
}

message! {
    /// Asks where a follower that lacks the remote records starts its log: at the leader's first local segment, or with
    /// `skips_uploaded` at the first one that is not uploaded yet (KIP-1023).
    LocalStartRequest [0] flexible [0+] {
        topic_id: Uuid, [0+];
        partition: i32, [0+];
        leader_epoch: i32, [0+], default -1;
        skips_uploaded: bool, [0+];
    }
}

message! {
    /// The offset at which the follower starts, with the leader epochs before it, the producer snapshot at it, and the
    /// producers' earlier batches.
    LocalStartResponse [0] flexible [0+] {
        error_code: i16, [0+];
        log_start_offset: i64, [0+];
        offset: i64, [0+];
        epochs: Vec<SegmentLeaderEpochEntry>, [0+];
        producer_snapshot: Bytes, [0+];
        evicted_batches: Bytes, [0+];
    }
}

wire_message! { request RemoteLogRequest, key 10012, response RemoteLogResponse }
wire_message! { response RemoteLogResponse }
wire_message! { request LocalStartRequest, key 10013, response LocalStartResponse }
wire_message! { response LocalStartResponse }
