//! Checks a remote copy before a replica evicts its own.

use std::sync::Arc;

use super::TieringError;
use super::remote_log::RemoteLog;
use super::tiered_partition::TieredPartition;
use crate::replica::partition::Partition;
use crate::tiered::{Piece, RemoteSegment};
use crate::types::Offset;

impl RemoteLog {
    /// Fails unless the objects of `piece` have their sizes and reach as far as this replica's records in it. The metadata cannot show
    /// that: the leader may have uploaded a segment that had lost its end.
    pub(super) async fn verify_copy(
        &self,
        partition: &Arc<Partition>,
        piece: Piece,
    ) -> Result<(), TieringError> {
        let (store, Piece { segment, start, end }) = (&self.tiering.backend()?.store, piece);
        self.checked(&segment, store.check(&segment).await)?;
        if self.reaches(&segment, end - 1).await? {
            return Ok(());
        }
        // Kafka's compaction can remove the end of a segment on every replica.
        let last = self
            .blocking(partition, move |it| {
                TieredPartition::new(it).with_tiered_log(|log| log.local_tier().last_offset_in(start..end))
            })
            .await?;
        let Some(last) = last else { return Ok(()) };
        if !self.reaches(&segment, last).await? {
            let why = format!("it ends before offset {last}, which this replica has");
            self.checked::<()>(&segment, Err(store.corrupt_log(&segment, why)))?;
        }
        Ok(())
    }

    /// Whether the store returns a valid batch at or after `offset`.
    pub(super) async fn reaches(
        &self,
        segment: &Arc<RemoteSegment>,
        offset: Offset,
    ) -> Result<bool, TieringError> {
        let rest = Piece { segment: Arc::clone(segment), start: offset, end: segment.end };
        let read = self.tiering.backend()?.uncached_reader.read(&rest, 1, &[]).await;
        Ok(!self.checked(segment, read)?.bytes.is_empty())
    }
}
