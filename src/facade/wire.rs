//! Bytes on the wire and in the log.
//!
//! Nothing here waits, reads the clock or opens a file. Lengths and counts are checked against the input before anything is allocated,
//! and invalid input returns an error.

/// The header of a record batch, format v2 (magic 2), in place.
pub mod batch {
    pub(crate) use ottla_core::wire::batch::*;
    pub use ottla_core::wire::batch::{
        Batch, BatchError, BatchHeader, HEADER_BYTES, LOG_OVERHEAD_BYTES, MAGIC, batches, checksum,
        set_base_offset, set_partition_leader_epoch, without_records,
    };
}

/// The codecs of record batches: gzip, snappy, lz4 and zstd, as Kafka's clients write them.
pub mod compress {
    pub use ottla_core::wire::compress::{
        Codec, CompressError, Compression, Inflate, Scratch, compress, decompress, plain, with_scratch,
    };
}

/// Control records: which there are, and what markers of transactions say.
pub mod control {
    pub use ottla_core::wire::control::{
        ControlError, ControlRecord, ControlType, EndTxnMarker, end_txn_batch,
    };
}

/// Frames: a big-endian int32 length and so many bytes.
pub mod frame {
    pub use ottla_core::wire::frame::{FrameError, PREFIX_BYTES, begin, finish, size, take};
}

/// Walks a message by its declared layout before anything decodes it.
///
/// kafka-protocol's decoder trusts the counts that it reads, so four bytes can make it abort the process. Pass untrusted bytes through
/// the guard first. It checks every length and count against the remaining bytes, and limits the memory of the decoded message, of its
/// tagged fields and, for a request, of the response. It allocates nothing.
pub mod guard {
    pub(crate) use ottla_core::wire::guard::*;
    pub use ottla_core::wire::guard::{GuardError, Limits, check, check_layout, check_response, cost};
}

/// The headers of requests and responses.
pub mod header {
    pub use ottla_core::wire::header::{
        HeaderError, RequestHeader, decode_response, encode_request, encode_response,
    };
}

/// The records inside a batch (format v2): a walk that copies and allocates nothing, and a builder.
pub mod records {
    pub use ottla_core::wire::records::{
        BatchBuilder, Header, Headers, Record, RecordError, Records, put_record, put_varint, put_varlong,
        varint_bytes, varlong_bytes,
    };
}

/// Kafka 4.4's API keys: names, valid versions, and which versions are flexible (KIP-482).
pub mod versions {
    pub use ottla_core::wire::versions::{API_VERSIONS, APIS, ApiVersion, PRIVATE_APIS, PRODUCE, api, known};
}
