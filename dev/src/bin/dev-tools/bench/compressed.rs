//! Compressed batches of JSON records.

use std::io::Write as _;

use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use ottla::types::Rng;
use ottla::wire::batch::{HEADER_BYTES, checksum};
use ottla::wire::compress::{Codec, Compression};
use ottla::wire::records::BatchBuilder;

use super::frames::now_ms;

/// About 128 KiB before compression.
const RECORDS_PER_BATCH: u64 = 600;

/// How a producer compresses its batches.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Compressor {
    /// The framing of the Java client.
    Java(Codec),
    /// An lz4 frame that declares blocks of 4 MiB, as franz-go writes it.
    Lz4LargeBlocks,
}

fn json_record(rng: &mut Rng) -> String {
    let mut below = |count: u64| rng.next_u64() % count;
    let status = ["created", "paid", "shipped", "delivered", "returned"][below(5) as usize];
    let country = ["DE", "US", "FR", "JP", "BR", "IN"][below(6) as usize];
    format!(
        r#"{{"order_id":"{:016x}","customer_id":{},"status":"{status}","currency":"EUR","items":[{{"sku":"SKU-{:05}","quantity":{},"price":{}.99}}],"shipping":{{"country":"{country}","postal_code":"{:05}"}},"source":"web"}}"#,
        below(u64::MAX),
        below(1_000_000),
        below(5_000),
        1 + below(4),
        below(200),
        below(100_000),
    )
}

/// Returns a batch that differs for each `salt`, and its number of records.
pub(crate) fn batch(compressor: Compressor, salt: u64) -> (Vec<u8>, u64) {
    let (mut rng, mut builder, now) = (Rng::new(salt), BatchBuilder::new(0), now_ms());
    for _ in 0..RECORDS_PER_BATCH {
        builder.append(now, None, Some(json_record(&mut rng).as_bytes()));
    }
    let batch = match compressor {
        Compressor::Java(codec) => builder.compression(Compression::new(codec)).finish(),
        Compressor::Lz4LargeBlocks => with_large_lz4_blocks(&builder.finish()),
    };
    (batch, RECORDS_PER_BATCH)
}

fn with_large_lz4_blocks(uncompressed: &[u8]) -> Vec<u8> {
    let (header, records) = uncompressed.split_at(HEADER_BYTES);
    let frame = FrameInfo::new().block_size(BlockSize::Max4MB);
    let mut encoder = FrameEncoder::with_frame_info(frame, header.to_vec());
    encoder.write_all(records).expect("a write to memory succeeds");
    let mut batch = encoder.finish().expect("a write to memory succeeds");
    // The length, the low byte of the attributes, and the CRC.
    let length = (batch.len() - 12) as u32;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[22] |= Codec::Lz4.number();
    let crc = checksum(&batch);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}
