//! Tells forwarded batches from those that a producer wrote directly to the source.

use super::{BATCHES_MAX, PartitionKey};
use crate::types::FastSet;
use crate::wire::batch::BatchHeader;

/// The checksum is of no use here, because the source may recompress a batch or set its append time.
type Fingerprint = (PartitionKey, i64, i32);

fn fingerprint(partition: PartitionKey, header: BatchHeader<'_>) -> Fingerprint {
    if header.has_producer_id() {
        (partition, header.producer_id(), header.base_sequence())
    } else {
        (partition, header.base_timestamp(), !header.last_offset_delta())
    }
}

/// At least the last [`BATCHES_MAX`] batches, and at most twice as many.
#[derive(Default)]
pub(super) struct RecentBatches {
    newer: FastSet<Fingerprint>,
    older: FastSet<Fingerprint>,
}

impl RecentBatches {
    pub(super) fn insert(&mut self, partition: PartitionKey, header: BatchHeader<'_>) {
        if self.newer.len() >= BATCHES_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(fingerprint(partition, header));
    }

    pub(super) fn contains(&self, partition: PartitionKey, header: BatchHeader<'_>) -> bool {
        let fingerprint = fingerprint(partition, header);
        self.newer.contains(&fingerprint) || self.older.contains(&fingerprint)
    }
}
