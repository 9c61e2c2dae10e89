//! Fetches as a consumer does, to see whether a partition can be read at an offset.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::probe::{self, SLOW};
use crate::admin::fetching::{self, FetchOptions};
use crate::admin::items::Partition;
use crate::admin::leaders::Leaders;
use crate::admin::record::{BATCH_BYTES_MAX, StoredRecord};
use crate::admin::{AdminClient, AdminError, transactions};
use crate::schema::api::fetch_response::PartitionData;
use crate::types::{ErrorCode, Offset, TopicPartition};
use crate::wire::batch::batches;

/// The most positions that one call reads at.
pub(super) const READS_MAX: usize = 20;
/// The most fetches in search of one partition's next record.
const SCAN_FETCHES_MAX: usize = 32;
/// An election fails fetches for a moment, so a failure counts only if it is repeated after this pause.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const OPTIONS: FetchOptions = FetchOptions { max_wait_ms: 2000, partition_bytes: 1, read_committed: false };

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    Records,
    /// A `read_committed` consumer receives nothing from here on, so it may never commit a later offset.
    NoRecords,
    Failed(ErrorCode),
    Unknown(String),
}

/// Reads at the first [`READS_MAX`] positions, each of which must be below its high watermark.
pub(super) async fn at(client: &AdminClient, positions: &[(Partition, Offset)]) -> Vec<Reading> {
    read_all(client, positions, false).await
}

/// Like [`at`], but continues past markers, aborted transactions and compacted batches, to find whether any record is waiting.
pub(super) async fn waiting_at(client: &AdminClient, positions: &[(Partition, Offset)]) -> Vec<Reading> {
    read_all(client, positions, true).await
}

async fn read_all(client: &AdminClient, positions: &[(Partition, Offset)], scans: bool) -> Vec<Reading> {
    let positions = &positions[..positions.len().min(READS_MAX)];
    if positions.is_empty() {
        return Vec::new();
    }
    // Brokers list a denied Fetch among the rejections, where it would pass for an application's. DescribeProducers needs the same
    // permission, and is not listed.
    let partitions: Vec<Partition> = positions.iter().map(|it| it.0.clone()).collect();
    let described = probe::within(client, SLOW, Box::pin(transactions::producers(client, &partitions))).await;
    let described = described.unwrap_or_else(|_| BTreeMap::new());
    let reads = positions.iter().map(async |(partition, offset)| {
        if matches!(described.get(partition), Some(Err(error)) if error.code == ErrorCode::TopicAuthorizationFailed) {
            return Reading::Unknown("that needs Read on the topic".to_owned());
        }
        let first = read(client, partition, *offset, scans).await;
        if !matches!(first, Reading::Failed(_)) {
            return first;
        }
        sleep(RETRY_PAUSE).await;
        read(client, partition, *offset, scans).await
    });
    join_all(reads).await
}

/// A broker reads only one partition of a request from remote storage, so each partition gets a request of its own.
async fn read(client: &AdminClient, (topic, index): &Partition, offset: Offset, scans: bool) -> Reading {
    let fetching = async {
        let leaders = Leaders::fetch(client, Some(std::slice::from_ref(topic)), false).await?;
        let partition = TopicPartition::new(topic.as_str(), *index);
        let data = fetching::fetch_one(client, &leaders, &partition, offset, OPTIONS).await?;
        match classify(&data) {
            Reading::Records if scans => scan(client, &leaders, &partition, offset, data).await,
            reading => Ok(reading),
        }
    };
    match probe::within(client, SLOW, Box::pin(fetching)).await {
        Ok(reading) => reading,
        // The quota of this user says nothing about other consumers.
        Err(AdminError::Kafka(error)) if error.code == ErrorCode::ThrottlingQuotaExceeded => {
            Reading::Unknown("this user's quota throttled the fetch".to_owned())
        }
        Err(AdminError::Kafka(error)) => Reading::Failed(error.code),
        Err(error) => Reading::Unknown(error.to_string()),
    }
}

/// Reads from `position` until a record is found. `data` is the response to a `read_uncommitted` fetch there.
async fn scan(
    client: &AdminClient,
    leaders: &Leaders,
    partition: &TopicPartition,
    mut position: Offset,
    mut data: PartitionData,
) -> Result<Reading, AdminError> {
    // Only a consumer that reads uncommitted records gets past the last stable offset.
    let read_committed = position <= data.last_stable_offset;
    let end = if read_committed { data.last_stable_offset } else { data.high_watermark };
    let options = FetchOptions { partition_bytes: fetching::PARTITION_BYTES, read_committed, ..OPTIONS };
    // The first response does not list the aborted transactions.
    let first = batches(data.records.as_deref().unwrap_or_default()).next();
    let mut is_fetched = first.is_some_and(|it| it.is_ok_and(|it| !it.header().is_transactional()));
    for _ in 0..SCAN_FETCHES_MAX {
        if position >= end {
            return Ok(Reading::NoRecords);
        }
        if !std::mem::take(&mut is_fetched) {
            data = fetching::fetch_one(client, leaders, partition, position, options).await?;
        }
        match classify(&data) {
            Reading::Records => {}
            reading => return Ok(reading),
        }
        let mut has_record = false;
        let mut stop = |_: &StoredRecord<'_>| {
            has_record = true;
            false
        };
        let response = std::mem::take(&mut data);
        fetching::read(
            response,
            read_committed,
            &mut position,
            end,
            &mut Vec::new(),
            BATCH_BYTES_MAX,
            &mut stop,
        )
        .map_err(AdminError::Other)?;
        if has_record {
            return Ok(Reading::Records);
        }
    }
    Ok(Reading::Unknown(format!("only markers and aborted records were found up to offset {position}")))
}

fn classify(data: &PartitionData) -> Reading {
    match ErrorCode::from_answer(data.error_code) {
        ErrorCode::None => {}
        // Retention has overtaken the offset, or an ACL has changed.
        code @ (ErrorCode::OffsetOutOfRange | ErrorCode::TopicAuthorizationFailed) => {
            return Reading::Unknown(format!("the fetch returned {}", code.name()));
        }
        code => return Reading::Failed(code),
    }
    match batches(data.records.as_deref().unwrap_or_default()).next() {
        None => Reading::Unknown("the fetch returned no records".to_owned()),
        Some(Ok(batch)) if batch.verify_checksum().is_ok() => Reading::Records,
        Some(_) => Reading::Failed(ErrorCode::CorruptMessage),
    }
}

impl Reading {
    /// A line of evidence, unless the fetch succeeded.
    pub(super) fn evidence(&self, (topic, index): &Partition, offset: Offset) -> Option<String> {
        match self {
            Reading::Records | Reading::NoRecords => None,
            Reading::Failed(code) => {
                Some(format!("A fetch of {topic}-{index} at offset {offset} failed with {}.", code.name()))
            }
            Reading::Unknown(why) => {
                Some(format!("Whether {topic}-{index} can be fetched at offset {offset} is unknown: {why}."))
            }
        }
    }
}

/// The next step for a partition that fails reads. It names no other `explain` command, because those lead here.
pub(super) const FAILED_STEP: &str = "Search the leader's log for the partition's name, and look the message up in \
    docs/runbooks/README.md. In a tiered topic, KAFKA_STORAGE_ERROR can mean a missing or corrupt remote object.";
