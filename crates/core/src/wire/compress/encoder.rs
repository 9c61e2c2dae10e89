//! Compression of records that arrive in pieces and may not fit into memory.

use std::io::Write as _;

use flate2::write::GzEncoder;
use zstd::stream::write::Encoder as ZstdEncoder;
use zstd::zstd_safe::CParameter;

use super::{
    Codec, CompressError, Compression, LZ4_END_MARK, compress, compress_xerial, gzip_level, put_lz4_blocks,
    put_lz4_header, put_xerial_blocks,
};

/// Input is compressed in chunks of this size. A payload that fits into one is compressed exactly as [`compress`] does it.
const CHUNK_BYTES: usize = 1 << 20;
/// An upper bound on the memory of an [`Encoder`] for a payload of several chunks, without its output.
pub const ENCODER_BYTES: usize = 4 << 20;
/// Without these a zstd stream of unknown length takes 800 MiB at level 22.
const ZSTD_MEMORY_LIMITS: [CParameter; 3] =
    [CParameter::WindowLog(20), CParameter::HashLog(17), CParameter::ChainLog(17)];

/// Compresses a stream into one payload of limited size.
pub struct Encoder {
    compression: Compression,
    /// The largest output; beyond it every call fails with [`CompressError::TooLarge`].
    limit: usize,
    chunk: Vec<u8>,
    /// `None` until the first chunk is full.
    stream: Option<Stream>,
}

enum Stream {
    Plain(Vec<u8>),
    Gzip(Box<GzEncoder<Vec<u8>>>),
    Xerial(Vec<u8>),
    Lz4(Vec<u8>),
    Zstd(ZstdEncoder<'static, Vec<u8>>),
}

impl Encoder {
    pub fn new(compression: Compression, limit: usize) -> Encoder {
        Encoder { compression, limit, chunk: Vec::new(), stream: None }
    }

    pub fn write(&mut self, mut input: &[u8]) -> Result<(), CompressError> {
        while !input.is_empty() {
            if self.chunk.len() == CHUNK_BYTES {
                self.write_chunk()?;
            }
            let piece;
            (piece, input) = input.split_at(input.len().min(CHUNK_BYTES - self.chunk.len()));
            self.chunk.extend_from_slice(piece);
        }
        Ok(())
    }

    /// Returns the payload.
    pub fn finish(mut self) -> Result<Vec<u8>, CompressError> {
        let failed = CompressError::Compressor(self.compression.codec);
        if self.stream.is_some() {
            self.write_chunk()?;
        }
        let out = match self.stream {
            None => {
                let mut out = Vec::new();
                compress(self.compression, &self.chunk, &mut out)?;
                out
            }
            Some(Stream::Plain(out) | Stream::Xerial(out)) => out,
            Some(Stream::Lz4(mut out)) => {
                out.extend_from_slice(&LZ4_END_MARK);
                out
            }
            Some(Stream::Gzip(gzip)) => gzip.finish().map_err(|_| failed)?,
            Some(Stream::Zstd(zstd)) => zstd.finish().map_err(|_| failed)?,
        };
        if out.len() > self.limit { Err(CompressError::TooLarge { limit: self.limit }) } else { Ok(out) }
    }

    fn write_chunk(&mut self) -> Result<(), CompressError> {
        let failed = CompressError::Compressor(self.compression.codec);
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => none.insert(Stream::new(self.compression).ok_or(failed)?),
        };
        let written = match stream {
            Stream::Plain(out) => {
                out.extend_from_slice(&self.chunk);
                out.len()
            }
            Stream::Xerial(out) => put_xerial_blocks(&self.chunk, out).map(|()| out.len())?,
            Stream::Lz4(out) => put_lz4_blocks(&self.chunk, out).map(|()| out.len())?,
            Stream::Gzip(gzip) => {
                gzip.write_all(&self.chunk).map(|()| gzip.get_ref().len()).map_err(|_| failed)?
            }
            Stream::Zstd(zstd) => {
                zstd.write_all(&self.chunk).map(|()| zstd.get_ref().len()).map_err(|_| failed)?
            }
        };
        self.chunk.clear();
        if written > self.limit { Err(CompressError::TooLarge { limit: self.limit }) } else { Ok(()) }
    }
}

impl Stream {
    fn new(Compression { codec, level }: Compression) -> Option<Stream> {
        let mut out = Vec::new();
        Some(match codec {
            Codec::None => Stream::Plain(out),
            Codec::Gzip => Stream::Gzip(Box::new(GzEncoder::new(out, gzip_level(level)))),
            Codec::Snappy => {
                compress_xerial(&[], &mut out).ok()?;
                Stream::Xerial(out)
            }
            Codec::Lz4 => {
                put_lz4_header(&mut out);
                Stream::Lz4(out)
            }
            Codec::Zstd => {
                let mut zstd = ZstdEncoder::new(out, level).ok()?;
                ZSTD_MEMORY_LIMITS.into_iter().try_for_each(|limit| zstd.set_parameter(limit)).ok()?;
                Stream::Zstd(zstd)
            }
        })
    }
}
