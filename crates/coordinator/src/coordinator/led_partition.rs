//! A partition that this broker leads, as a coordinator's log.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;

use super::runtime::{AppendError, PartitionLog, ReadError};
use crate::env::net::BoxFuture;
use crate::env::{Clock, Tasks};
use crate::replica::{self, Acks, Append, Partition, ProduceWaitSlot, TxnEnd, Verification};
use crate::storage::validate::AppendOrigin;
use crate::types::{ErrorCode, LeaderEpoch, Offset};

/// The partition, in one of its leaderships.
pub struct LedPartition {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    clock: Arc<dyn Clock>,
}

impl LedPartition {
    /// `partition`, which this broker leads in `epoch`.
    pub fn new(
        partition: Arc<Partition>,
        epoch: LeaderEpoch,
        clock: Arc<dyn Clock>,
        _tasks: Tasks,
    ) -> Arc<LedPartition> {
        Arc::new(LedPartition { partition, epoch, clock })
    }

    /// What a refused append means to a coordinator.
    fn refused(&self, refused: replica::AppendError) -> AppendError {
        // As long as it is, nobody else coordinates, whatever is wrong with one batch.
        let is_led = || self.partition.leader_epoch() == Some(self.epoch);
        match refused.code {
            ErrorCode::NotEnoughReplicas => AppendError::NotEnoughReplicas,
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => AppendError::TooLarge,
            ErrorCode::NotLeaderOrFollower | ErrorCode::UnknownTopicOrPartition => AppendError::NotLeader,
            code @ (ErrorCode::InvalidTxnState
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::TransactionCoordinatorFenced) => AppendError::Producer(code),
            // A log that its disk has no room for is led on; one whose disk failed is not.
            ErrorCode::KafkaStorageError if is_led() => AppendError::Full,
            other => {
                let why = refused.message.unwrap_or_else(|| other.to_string());
                if is_led() { AppendError::Refused(why) } else { AppendError::Storage(why) }
            }
        }
    }
}

impl PartitionLog for LedPartition {
    fn append(&self, batch: Vec<u8>, verification: Verification) -> Result<Offset, AppendError> {
        let append = Append {
            acks: Acks::All,
            origin: AppendOrigin::Coordinator,
            now: self.clock.now(),
            index: 0,
            verification,
            in_epoch: Some(self.epoch),
        };
        // The runtime follows the high watermark by itself.
        let mut nobody_waits = ProduceWaitSlot::default();
        let appended = self.partition.append(&batch, &append, &mut nobody_waits);
        appended.map(|appended| appended.last_offset).map_err(|refused| self.refused(refused))
    }

    fn append_marker(&self, end: &TxnEnd) -> Result<Offset, AppendError> {
        let mut nobody_waits = ProduceWaitSlot::default();
        let here = TxnEnd { in_epoch: Some(self.epoch), ..*end };
        let appended = self.partition.append_marker(&here, self.clock.now(), 0, &mut nobody_waits);
        appended.map(|appended| appended.last_offset).map_err(|refused| self.refused(refused))
    }

    fn high_watermark(&self) -> watch::Receiver<Offset> {
        self.partition.watch_high_watermark()
    }

    fn ready(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.partition.until_role_is_taken())
    }

    fn read(&self, from: Offset, max_bytes: usize) -> BoxFuture<'_, Result<Bytes, ReadError>> {
        let partition = Arc::clone(&self.partition);
        Box::pin(async move {
            // Who coordinated before would go on to tell clients what is old by then.
            partition.until_alone().await;
            let bytes_max = u32::try_from(max_bytes).unwrap_or(u32::MAX);
            let work = move |partition: &Arc<Partition>| match partition.read_batches(from, bytes_max) {
                Ok(bytes) => Ok(bytes.into()),
                Err(ErrorCode::NotLeaderOrFollower | ErrorCode::UnknownTopicOrPartition) => {
                    Err(ReadError::NotLeader)
                }
                Err(other) => Err(ReadError::Storage(format!("reading offset {from} failed with {other}"))),
            };
            partition.run_read(work).await.unwrap_or(Err(ReadError::NotLeader))
        })
    }

    fn max_batch_bytes(&self) -> usize {
        self.partition.settings().log.validate.max_message_bytes
    }

    fn start_offset(&self) -> Offset {
        self.partition.log_offsets().0
    }

    fn end_offset(&self) -> Offset {
        self.partition.log_offsets().1
    }

    fn is_offline(&self) -> bool {
        self.partition.is_log_offline()
    }

    fn is_certain(&self) -> bool {
        self.partition.leader_epoch() == Some(self.epoch) && self.partition.has_lease()
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        self.epoch
    }
}
