//! The framing that all objects share: a fixed prefix, a compressed JSON header, and for a data object a body.

use std::io::Read as _;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::backup::BackupError;
use crate::telemetry::text::{escaped, shortened};

pub const MAGIC: [u8; 8] = *b"OTTLABAK";
pub const FORMAT_VERSION: u16 = 1;
/// The magic, the version, the kind, the length of the header and the checksum.
pub const PREFIX_BYTES: usize = 20;
const CHECKSUM_AT: usize = 16;
/// The limit on a header, before and after decompression.
pub const HEADER_BYTES_MAX: usize = 64 << 20;
/// A full object, followed by the largest batch.
pub const BODY_BYTES_MAX: usize = 192 << 20;
pub const OBJECT_BYTES_MAX: u64 = (PREFIX_BYTES + HEADER_BYTES_MAX + BODY_BYTES_MAX) as u64;
const ZSTD_LEVEL: i32 = 1;
/// A frame can request a window of any size, which the decoder allocates.
const ZSTD_WINDOW_LOG_MAX: u32 = 23;
/// A parser's message can quote the input.
const MESSAGE_BYTES_MAX: usize = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    Manifest = 1,
    IndexPage = 2,
    Data = 3,
}

/// The header of one kind of object.
pub trait Header: Serialize + DeserializeOwned {
    const KIND: ObjectKind;

    /// Checks what readers rely on. It runs before a header is written, and after it is read.
    fn check(&self) -> Result<(), String>;
}

#[derive(Debug, PartialEq, Eq)]
pub enum DecodeError {
    Corrupt(String),
    NewerVersion(u16),
}

impl DecodeError {
    /// `object` must be safe to print.
    pub fn in_object(self, object: String) -> BackupError {
        match self {
            DecodeError::Corrupt(why) => {
                let why = escaped(&shortened(&why, MESSAGE_BYTES_MAX)).into_owned();
                BackupError::Corrupt { object, why }
            }
            DecodeError::NewerVersion(version) => BackupError::Rejected(format!(
                "the backup object {object} has format version {version}, and this release reads only version \
                 {FORMAT_VERSION}. Use a newer release of ottla"
            )),
        }
    }
}

impl From<String> for DecodeError {
    fn from(why: String) -> DecodeError {
        DecodeError::Corrupt(why)
    }
}

/// Returns the prefix followed by the header, and the checksum of both.
pub fn encode<H: Header>(header: &H) -> Result<(Vec<u8>, u32), String> {
    header.check()?;
    seal(H::KIND, &serde_json::to_vec(header).map_err(|error| error.to_string())?)
}

/// [`encode`] for a header that is already JSON.
pub fn seal(kind: ObjectKind, json: &[u8]) -> Result<(Vec<u8>, u32), String> {
    let compressed = zstd::bulk::compress(json, ZSTD_LEVEL).map_err(|error| error.to_string())?;
    if json.len().max(compressed.len()) > HEADER_BYTES_MAX {
        return Err(format!(
            "its header has {} bytes, which exceeds the limit of {HEADER_BYTES_MAX}. Split the backup with --topics",
            json.len()
        ));
    }
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + compressed.len());
    bytes.extend(MAGIC);
    bytes.extend(FORMAT_VERSION.to_be_bytes());
    bytes.extend((kind as u16).to_be_bytes());
    bytes.extend((compressed.len() as u32).to_be_bytes());
    let crc = checksum(&bytes, &compressed);
    bytes.extend(crc.to_be_bytes());
    bytes.extend_from_slice(&compressed);
    Ok((bytes, crc))
}

fn checksum(prefix: &[u8], header: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&prefix[..CHECKSUM_AT]), header)
}

/// The start of an object whose checksum and version are verified.
pub struct Envelope<'a> {
    pub kind: ObjectKind,
    pub crc: u32,
    header: &'a [u8],
    /// The bytes after the header.
    pub body: &'a [u8],
}

impl<'a> Envelope<'a> {
    pub fn open(bytes: &'a [u8]) -> Result<Envelope<'a>, DecodeError> {
        let truncated = || format!("it is truncated at {} bytes", bytes.len());
        let (prefix, rest) = bytes.split_first_chunk::<PREFIX_BYTES>().ok_or_else(truncated)?;
        if !prefix.starts_with(&MAGIC) {
            return Err("it does not start with OTTLABAK".to_owned().into());
        }
        let short = |at: usize| u16::from_be_bytes([prefix[at], prefix[at + 1]]);
        let int = |at: usize| u32::from(short(at)) << 16 | u32::from(short(at + 2));
        let (version, kind, length, crc) = (short(8), short(10), int(12), int(CHECKSUM_AT));
        let (header, body) = rest.split_at_checked(length as usize).ok_or_else(truncated)?;
        // The checksum comes first, so that a flipped bit is not reported as a newer version.
        let computed = checksum(prefix, header);
        if computed != crc {
            return Err(format!("its header has the checksum {computed:#010x} instead of {crc:#010x}").into());
        }
        let kind = match (version, kind) {
            (version, _) if version > FORMAT_VERSION => return Err(DecodeError::NewerVersion(version)),
            (FORMAT_VERSION, 1) => ObjectKind::Manifest,
            (FORMAT_VERSION, 2) => ObjectKind::IndexPage,
            (FORMAT_VERSION, 3) => ObjectKind::Data,
            _ => return Err(format!("format version {version} has no kind {kind}").into()),
        };
        if kind != ObjectKind::Data && !body.is_empty() {
            return Err(format!("it has {} bytes after its end", body.len()).into());
        }
        Ok(Envelope { kind, crc, header, body })
    }

    /// The position of the body in the object.
    pub fn body_at(&self) -> usize {
        PREFIX_BYTES + self.header.len()
    }

    pub fn decode<H: Header>(&self) -> Result<H, DecodeError> {
        if self.kind != H::KIND {
            return Err(format!("its kind is {:?} instead of {:?}", self.kind, H::KIND).into());
        }
        let json =
            self.decompress().map_err(|error| format!("its header cannot be decompressed: {error}"))?;
        if json.len() > HEADER_BYTES_MAX {
            return Err(format!("its header exceeds the limit of {HEADER_BYTES_MAX} bytes").into());
        }
        let header: H =
            serde_json::from_slice(&json).map_err(|error| format!("its header is invalid: {error}"))?;
        header.check()?;
        Ok(header)
    }

    fn decompress(&self) -> std::io::Result<Vec<u8>> {
        let mut decoder = zstd::stream::read::Decoder::with_buffer(self.header)?;
        decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
        let mut json = Vec::new();
        decoder.take(HEADER_BYTES_MAX as u64 + 1).read_to_end(&mut json)?;
        Ok(json)
    }
}
