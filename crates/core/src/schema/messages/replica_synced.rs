//! [`ReplicaSyncedRequest`], a private call between brokers: a follower's disk has caught up.
//!
//! Where `acks.all.durability` is `fsync`, a replica counts with what is on its disk. A follower says so in a tagged field of
//! each partition that it fetches, and with this call while a fetch waits. Kafka's brokers know neither and need neither.
//!
//! By the same call a new leader has those before it give way, in a tagged field: an older release, which does not know it, answers too.
//! Leadership probes use tagged fields too, so an older release responds to them without promising anything.

use uuid::Uuid;

message! {
    /// What is on a follower's disk. With `end_wait` its fetches that wait for records are to be answered now: it has more
    /// to ask for. With `replaced_at`, an offset of the metadata log, there is nothing of a follower in it: the answer comes once the
    /// receiver leads nothing any more that others had taken over by then.
    ///
    /// With `promise_ms` it is a leadership probe: the sender, which has applied the metadata log up to `metadata_offset`, asks the
    /// receiver not to serve any of the sender's partitions for that long. `yielded_to` reports that the sender has stopped leading
    /// until it has applied that offset.
    ReplicaSyncedRequest [0] flexible [0+] {
        broker_id: i32, [0+], default -1;
        broker_epoch: i64, [0+], default -1;
        topics: Vec<ReplicaSyncedTopic>, [0+];
        end_wait: bool, [0+];
        replaced_at: i64, [0+], tag 0 [0+], default -1;
        promise_ms: i64, [0+], tag 1 [0+], default -1;
        metadata_offset: i64, [0+], tag 2 [0+], default -1;
        yielded_to: i64, [0+], tag 3 [0+], default -1;
        cluster_id: String, [0+], tag 4 [0+];
    }
}

structure! {
    /// A part of [`ReplicaSyncedRequest`].
    ReplicaSyncedTopic {
        topic_id: Uuid, [0+];
        partitions: Vec<ReplicaSyncedPartition>, [0+];
    }
}

structure! {
    /// A part of [`ReplicaSyncedRequest`].
    ReplicaSyncedPartition {
        partition: i32, [0+];
        leader_epoch: i32, [0+], default -1;
        synced_end_offset: i64, [0+];
    }
}

message! {
    /// The answer: that it was heard. What it changed is nobody's business but the leader's.
    ///
    /// A probe gets either `promised_ms` and whether the receiver `lacks_controller`, or the offset `replaced_at` of a leader change that
    /// the sender has not applied and whether the receiver `is_waiting` for the sender to yield.
    ReplicaSyncedResponse [0] flexible [0+] {
        error_code: i16, [0+];
        promised_ms: i64, [0+], tag 0 [0+], default -1;
        lacks_controller: bool, [0+], tag 1 [0+];
        replaced_at: i64, [0+], tag 2 [0+], default -1;
        is_waiting: bool, [0+], tag 3 [0+];
    }
}

wire_message! { request ReplicaSyncedRequest, key 10010, response ReplicaSyncedResponse }
wire_message! { response ReplicaSyncedResponse }
