//! The private RPCs that restore topics from a backup. The JSON bodies are the types of [`crate::schema::restore`].

use bytes::Bytes;
use uuid::Uuid;

use super::mirror::{MirrorResponse, json_request};

/// The most partitions in one [`RestoreLogsRequest`].
pub const RESTORE_LOGS_MAX: usize = 10_000;

/// The values of [`RestoredLog::state`].
pub const LOG_APPENDING: i8 = 0;
pub const LOG_SEALED: i8 = 1;
pub const LOG_WRITABLE: i8 = 2;

json_request! {
    /// Takes a `RestoreCommand`.
    AlterRestoreRequest, key 10070, values 500_000, containers 125_000
}

message! {
    /// Appends to partitions that are being restored, and carries out the leader's part of sealing them.
    RestoreLogsRequest [0] flexible [0+] {
        timeout_ms: i32, [0+];
        logs: Vec<LogPiece>, [0+];
    }
}

structure! {
    /// Consecutive batches of a partition. They are accepted only if the log reaches `follows`, the end of the batch before them.
    /// `log_start` becomes the log start offset once it is committed.
    ///
    /// The response waits until the earlier batches are committed, so a piece without batches confirms the whole log.
    LogPiece {
        topic_id: Uuid, [0+];
        partition: i32, [0+];
        log_start: i64, [0+];
        follows: i64, [0+];
        batches: Vec<Bytes>, [0+];
    }
}

message! {
    /// `logs` has the order of the request, and is empty after an error.
    RestoreLogsResponse [0] flexible [0+] {
        error_code: i16, [0+];
        logs: Vec<RestoredLog>, [0+];
    }
}

structure! {
    /// The restored batches below `end` are committed. It excludes the batches of this request, and the markers that sealed the log.
    RestoredLog {
        error_code: i16, [0+];
        error_message: String, [0+];
        state: i8, [0+];
        log_start: i64, [0+];
        end: i64, [0+];
    }
}

wire_message! { request RestoreLogsRequest, key 10071, response RestoreLogsResponse }
wire_message! { response RestoreLogsResponse }
