//! The private RPCs of the schema registry.

use bytes::Bytes;
use uuid::Uuid;

message! {
    /// A request to the registry's REST API, as the principal of the connection.
    SchemaRegistryCallRequest [0] flexible [0+] {
        method: String, [0+];
        // Percent-encoded, with the query.
        path: String, [0+];
        body: Bytes, [0+];
    }
}

message! {
    /// The errors of the REST API are in `status` and `body`. `error_code` is set only if the broker has no registry.
    SchemaRegistryCallResponse [0] flexible [0+] {
        error_code: i16, [0+];
        status: i16, [0+];
        body: Bytes, [0+];
    }
}

wire_message! { request SchemaRegistryCallRequest, key 10050, response SchemaRegistryCallResponse }
wire_message! { response SchemaRegistryCallResponse }

message! {
    /// A request from the registry of one broker to that of another. Each operation uses some of the fields.
    SchemaLogRequest [0] flexible [0+] {
        operation: i8, [0+];
        topic_id: Uuid, [0+];
        leader_epoch: i32, [0+];
        // The first offset to read.
        offset: i64, [0+];
        // The leader epoch of the last batch that the reader has replayed, or -1.
        last_batch_epoch: i32, [0+];
        // The offset after that batch.
        last_batch_end: i64, [0+];
        // The command to write, in JSON.
        command: Bytes, [0+];
        timeout_ms: i32, [0+];
    }
}

impl SchemaLogRequest {
    /// Reads committed batches from the leader of `_schemas`.
    pub const READ: i8 = 0;
    /// Runs a command on the leader of `_schemas`.
    pub const WRITE: i8 = 1;
    /// Asks a group coordinator for the group of an outside registry.
    pub const FIND_REGISTRY_GROUP: i8 = 2;
}

message! {
    /// A write that fails with an `error_code` other than `REQUEST_TIMED_OUT` has appended nothing.
    SchemaLogResponse [0] flexible [0+] {
        error_code: i16, [0+];
        log_start_offset: i64, [0+];
        // Where the next read begins.
        next_offset: i64, [0+];
        high_watermark: i64, [0+];
        delete_retention_ms: i64, [0+];
        // The batches of a read, the result of a command in JSON, or the id of a group.
        data: Bytes, [0+];
        // What a command counts towards its sender's quota. Earlier releases do not report it.
        written_bytes: i64, [0+], tag 0 [0+], default -1;
    }
}

wire_message! { request SchemaLogRequest, key 10051, response SchemaLogResponse }
wire_message! { response SchemaLogResponse }
