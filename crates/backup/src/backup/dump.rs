//! Decodes a single object, for `ottla log dump`.

use bytes::Bytes;
use serde::Serialize;

use super::BackupError;
pub use super::format::OBJECT_BYTES_MAX;
use super::format::{DataHeader, DecodeError, Envelope, IndexPage, MAGIC, Manifest, NamedChunk, ObjectKind};
use crate::telemetry::text::escaped;

/// Its texts are not escaped.
#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Dump {
    Manifest(Box<Manifest>),
    IndexPage(IndexPage),
    Data { chunks: Vec<DumpedChunk> },
}

#[derive(Debug, Serialize)]
pub struct DumpedChunk {
    #[serde(flatten)]
    pub entry: NamedChunk,
    /// Its record batches, as far as the object has them.
    #[serde(skip)]
    pub batches: Bytes,
    /// Why the chunk is corrupt.
    pub error: Option<String>,
}

/// True if a file with these first bytes is an object of a backup. It needs 8 bytes.
pub fn is_backup_object(first_bytes: &[u8]) -> bool {
    first_bytes.starts_with(&MAGIC)
}

/// Decodes a whole object. `name` is for errors. A corrupt chunk does not keep the others from being read.
pub fn decode(name: &str, bytes: Bytes) -> Result<Dump, BackupError> {
    decode_bytes(bytes).map_err(|error| error.in_object(escaped(name).into_owned()))
}

fn decode_bytes(mut bytes: Bytes) -> Result<Dump, DecodeError> {
    let envelope = Envelope::open(&bytes)?;
    let header: DataHeader = match envelope.kind {
        ObjectKind::Manifest => return Ok(Dump::Manifest(Box::new(envelope.decode()?))),
        ObjectKind::IndexPage => return Ok(Dump::IndexPage(envelope.decode()?)),
        ObjectKind::Data => envelope.decode()?,
    };
    let body_at = envelope.body_at();
    let body = bytes.split_off(body_at);
    let chunks = header.chunks.into_iter().map(|entry| {
        let (span, within) = (entry.chunk.span(), |position: u64| body.len().min(position as usize));
        let error = entry.chunk.verified_batches(&body).err();
        DumpedChunk { batches: body.slice(within(span.start)..within(span.end)), entry, error }
    });
    Ok(Dump::Data { chunks: chunks.collect() })
}
