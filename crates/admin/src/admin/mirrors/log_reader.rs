//! Reads a range of one partition, including transaction markers and uncommitted records.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use tokio::time::{Instant, sleep};

use crate::admin::fetching::{self, FetchOptions};
use crate::admin::items::has_code;
use crate::admin::leaders::{Leaders, awaiting_failover, check_partition};
use crate::admin::record::{self, OwnedHeader};
use crate::admin::{AdminClient, AdminError, KafkaError};
use crate::types::{ErrorCode, Ms, Offset, ProducerId, TopicPartition};
use crate::wire::batch::{Batch, BatchError};

const THROTTLE_PAUSE: Duration = Duration::from_millis(100);

#[derive(Default, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) timestamp: Ms,
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Vec<OwnedHeader>,
}

pub(super) struct LogRecord {
    pub(super) offset: Offset,
    /// The producer, if the record belongs to a transaction.
    pub(super) transaction: Option<ProducerId>,
    pub(super) is_control: bool,
    pub(super) content: Content,
}

/// Holds one fetch response and the records of one batch.
pub(super) struct LogReader<'a> {
    client: &'a AdminClient,
    partition: TopicPartition,
    leader: &'a Leaders,
    unread: Range<Offset>,
    batches: Bytes,
    records: VecDeque<LogRecord>,
    /// The offsets of the batch of the last returned record.
    pub(super) batch: Range<Offset>,
}

impl<'a> LogReader<'a> {
    /// A change of the leader is a retriable error.
    pub(super) fn new(
        client: &'a AdminClient,
        leader: &'a Leaders,
        partition: TopicPartition,
        unread: Range<Offset>,
    ) -> Self {
        LogReader {
            client,
            partition,
            leader,
            unread,
            batches: Bytes::new(),
            records: VecDeque::new(),
            batch: 0..0,
        }
    }

    pub(super) async fn next(&mut self) -> Result<Option<LogRecord>, AdminError> {
        while self.records.is_empty() && !self.unread.is_empty() {
            let position = self.unread.start;
            let is_fresh = self.batches.is_empty();
            if is_fresh {
                self.batches = Box::pin(self.fetch()).await.map_err(awaiting_failover)?;
            }
            let decoded = self.decode_batch();
            let context = || format!("Cannot read {} at offset {position}", self.partition);
            decoded.map_err(|why| AdminError::Other(format!("{}: {why}", context())))?;
            if is_fresh && self.unread.start == position {
                return Err(KafkaError::new(ErrorCode::OffsetNotAvailable, context()).into());
            }
        }
        Ok(self.records.pop_front())
    }

    async fn fetch(&self) -> Result<Bytes, AdminError> {
        let options = FetchOptions {
            max_wait_ms: 500,
            partition_bytes: fetching::PARTITION_BYTES,
            read_committed: false,
        };
        let deadline = Instant::now() + Duration::from_millis(self.client.timeout_ms().unsigned_abs().into());
        // A throttled fetch is repeated here, because a caller's retry would read from the start and exhaust the quota again.
        let data = loop {
            let result =
                fetching::fetch_one(self.client, self.leader, &self.partition, self.unread.start, options)
                    .await;
            if !has_code(&result, ErrorCode::ThrottlingQuotaExceeded) || Instant::now() >= deadline {
                break result?;
            }
            sleep(THROTTLE_PAUSE).await;
        };
        check_partition(&self.partition, data.error_code, None)?;
        Ok(data.records.unwrap_or_default())
    }

    fn decode_batch(&mut self) -> Result<(), String> {
        let bytes = self.batches.clone();
        let batch = match Batch::first_of(&bytes) {
            // A response may end with part of a batch.
            Err(BatchError::Truncated { .. }) => {
                self.batches.clear();
                return Ok(());
            }
            other => other.map_err(|error| error.to_string())?,
        };
        let (header, mut buffer) = (batch.header(), Vec::new());
        for record in record::records(&batch, &mut buffer)? {
            let record = record?;
            if self.unread.contains(&record.offset) {
                let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
                let headers = record.headers.map(|(key, value)| (key.to_vec(), owned(value))).collect();
                self.records.push_back(LogRecord {
                    offset: record.offset,
                    transaction: header.is_transactional().then(|| header.producer_id()),
                    is_control: header.is_control(),
                    content: Content {
                        timestamp: record.timestamp,
                        key: owned(record.key),
                        value: owned(record.value),
                        headers,
                    },
                });
            }
        }
        self.batch = header.base_offset()..header.next_offset();
        self.unread.start = self.unread.start.max(header.next_offset());
        self.batches.advance(batch.bytes().len());
        Ok(())
    }
}
