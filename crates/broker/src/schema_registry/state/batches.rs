//! Packs a command's records into batches. A failover can keep any prefix of the batches, but never part of one.

use super::error::RegistryError;
use super::writer::SchemaRecord;
use crate::types::Ms;
use crate::wire::records::BatchBuilder;

/// The most that a record takes in a batch besides its key and value.
const RECORD_FRAMING_BYTES: usize = 32;

/// The runs of records that must commit together.
pub(super) fn atomic_groups(records: &[SchemaRecord]) -> impl Iterator<Item = &[SchemaRecord]> {
    records.chunk_by(|_, next| next.commits_with_previous)
}

/// Uses as few batches as possible. It splits an atomic group whose estimated size exceeds a batch, so that its key can still be deleted.
pub(crate) fn pack(
    records: &[SchemaRecord],
    now: Ms,
    bytes_max: usize,
) -> Result<Vec<Vec<u8>>, RegistryError> {
    let size =
        |it: &SchemaRecord| it.key.len() + it.value.as_ref().map_or(0, Vec::len) + RECORD_FRAMING_BYTES;
    let (mut batches, mut batch) = (Vec::new(), BatchBuilder::new(0));
    for group in atomic_groups(records) {
        for (index, record) in group.iter().enumerate() {
            let needed = if index == 0 { group.iter().map(size).sum() } else { size(record) };
            if batch.count() > 0 && batch.bytes() + needed > bytes_max {
                batches.push(std::mem::replace(&mut batch, BatchBuilder::new(0)).finish());
            }
            let bytes = batch.append(now, Some(&record.key), record.value.as_deref()).bytes();
            if bytes > bytes_max {
                let message = format!(
                    "Schema is too large: it takes {bytes} bytes, and topic _schemas has max.message.bytes={bytes_max}"
                );
                return Err(RegistryError::new(RegistryError::TOO_LARGE, message));
            }
        }
    }
    batches.extend((batch.count() > 0).then(|| batch.finish()));
    Ok(batches)
}
