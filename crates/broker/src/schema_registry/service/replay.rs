//! Replays batches into a state.

use std::error::Error;

use super::SCHEMAS_TOPIC;
use crate::schema_registry::state::RegistryState;
use crate::types::{LeaderEpoch, Offset};
use crate::wire::batch::{Batch, batches};
use crate::wire::compress::{Codec, decompress};
use crate::wire::records::Records;

const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;
/// Of the ignored records after these, only the 16th, the 32nd and so on are logged.
const WARNINGS_MAX: u64 = 10;

/// A state, and the part of the log that it results from.
#[derive(Clone, Default)]
pub(super) struct ReplayedLog {
    pub(super) state: RegistryState,
    pub(super) next_offset: Offset,
    /// The leader epoch and the end offset of the last batch.
    pub(super) last_batch: Option<(LeaderEpoch, Offset)>,
    /// The offsets below `next_offset` that had no record any more.
    pub(super) missing_offsets: i64,
    pub(super) ignored_records: u64,
}

impl ReplayedLog {
    /// Replays `bytes`, which hold all remaining records below `next_offset`.
    pub(super) fn replay(mut self, bytes: &[u8], next_offset: Offset) -> Result<ReplayedLog, String> {
        for batch in batches(bytes) {
            batch.map_err(Into::into).and_then(|batch| self.replay_batch(&batch)).map_err(|error| {
                format!("Cannot read the batch at offset {} of {SCHEMAS_TOPIC}-0: {error}", self.next_offset)
            })?;
        }
        self.skip_to(next_offset);
        Ok(self)
    }

    fn skip_to(&mut self, offset: Offset) {
        if offset > self.next_offset {
            self.missing_offsets += offset - self.next_offset;
            self.next_offset = offset;
        }
    }

    fn replay_batch(&mut self, batch: &Batch<'_>) -> Result<(), Box<dyn Error>> {
        batch.verify_checksum()?;
        let (header, mut decompressed) = (batch.header(), Vec::new());
        let payload = match Codec::from_number(header.compression()).ok_or("unknown compression type")? {
            Codec::None => batch.payload(),
            codec => {
                decompress(codec, batch.payload(), DECOMPRESSED_BYTES_MAX, &mut decompressed)?;
                &decompressed
            }
        };
        for record in Records::new(payload, header.records_count()) {
            let record = record?;
            let offset = record.offset(header.base_offset());
            self.skip_to(offset);
            self.next_offset = offset.saturating_add(1);
            if !header.is_control()
                && let Err(cause) = self.state.replay(offset, record.key.unwrap_or_default(), record.value)
            {
                self.ignored_records += 1;
                let count = self.ignored_records;
                if count <= WARNINGS_MAX || count.is_power_of_two() {
                    tracing::warn!(
                        "Ignoring the record at offset {offset} of {SCHEMAS_TOPIC}-0 ({count} so far): {cause}"
                    );
                }
            }
        }
        self.last_batch = Some((header.partition_leader_epoch(), header.next_offset()));
        Ok(())
    }
}
