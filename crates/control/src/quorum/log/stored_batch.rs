//! One batch in a file: whole and as it was written, or not.

use std::io;

use bytes::Bytes;

use crate::env::File;
use crate::env::disk::read_exact_at;
use crate::types::Offset;
use crate::wire::batch::{Batch, BatchHeader, HEADER_BYTES, MAGIC};

/// What a disk writes whole or not at all.
pub(super) const SECTOR_BYTES: usize = 512;
/// Largest batch that is read: twice what one proposal may hold.
const BATCH_BYTES_MAX: usize = 64 << 20;

pub(super) enum ReadError {
    Io(io::Error),
    /// Not a whole batch, and why.
    Torn(String),
}

/// The batch at `position`, whole and with the right checksum.
pub(super) fn read_batch(file: &dyn File, position: u64, end: u64) -> Result<Bytes, ReadError> {
    let torn = |what: &str| Err(ReadError::Torn(what.to_owned()));
    let left = end - position;
    if left < HEADER_BYTES as u64 {
        return torn("too few bytes for a batch");
    }
    let mut header = [0u8; HEADER_BYTES];
    read_exact_at(file, position, &mut header).map_err(ReadError::Io)?;
    let total = match BatchHeader::new(&header).map(|h| (h.magic(), h.total_bytes())) {
        Some((MAGIC, Some(total))) => total,
        _ => return torn("no batch of format 2"),
    };
    if total as u64 > left {
        return torn("the file ends within a batch");
    }
    if total > BATCH_BYTES_MAX {
        return torn("a batch larger than any that is written");
    }
    let mut whole = vec![0; total];
    read_exact_at(file, position, &mut whole).map_err(ReadError::Io)?;
    let batch = Batch::first_of(&whole).map_err(|e| ReadError::Torn(e.to_string()))?;
    batch.verify_checksum().map_err(|e| ReadError::Torn(e.to_string()))?;
    let header = batch.header();
    if header.last_offset_delta() < 0 || header.base_offset() < 0 {
        return torn("impossible offsets");
    }
    Ok(Bytes::from(whole))
}

/// True if what lies at `position`, where a batch with offset `next` should begin, may be what a power loss has left of
/// batches that were not synced. The last of them may be there while one before it is not, since a disk writes in any order;
/// but then a part of that one was never written.
pub(super) fn is_torn_end(file: &dyn File, position: u64, end: u64, next: Offset) -> io::Result<bool> {
    // An offset begins with zeros itself.
    let written = position + u64::from(next.leading_zeros() / 8);
    match batch_after(file, position, end, next)? {
        Some(whole) => has_hole(file, written, whole),
        None => Ok(true),
    }
}

/// True if a sector from `position` to `end` has nothing but zeros, as those have that were never written.
fn has_hole(file: &dyn File, position: u64, end: u64) -> io::Result<bool> {
    let mut sector = [0u8; SECTOR_BYTES];
    let mut from = position;
    loop {
        let to = (from / SECTOR_BYTES as u64 + 1) * SECTOR_BYTES as u64;
        // Whoever begins in the last one has it written.
        if to > end {
            return Ok(false);
        }
        let part = &mut sector[..(to - from) as usize];
        read_exact_at(file, from, part)?;
        if part.iter().all(|byte| *byte == 0) {
            return Ok(true);
        }
        from = to;
    }
}

/// Where the first whole batch with an offset after `next` begins behind `position`.
fn batch_after(file: &dyn File, position: u64, end: u64, next: Offset) -> io::Result<Option<u64>> {
    const WINDOW: usize = 1 << 20;
    let mut from = position + 1;
    let mut window = vec![0u8; WINDOW + HEADER_BYTES];
    while from + HEADER_BYTES as u64 <= end {
        let wanted = window.len().min((end - from) as usize);
        read_exact_at(file, from, &mut window[..wanted])?;
        for at in 0..wanted.saturating_sub(HEADER_BYTES - 1).min(WINDOW) {
            if window[at + 16] as i8 != MAGIC {
                continue;
            }
            let Some(header) = BatchHeader::new(&window[at..wanted]) else { continue };
            let plausible = header.base_offset() > next
                && header.base_offset() - next <= (end - position) as i64
                && header.records_count() > 0
                && header.total_bytes().is_some_and(|t| t as u64 <= end - from - at as u64);
            if plausible && read_batch(file, from + at as u64, end).is_ok() {
                return Ok(Some(from + at as u64));
            }
        }
        from += WINDOW as u64;
    }
    Ok(None)
}
