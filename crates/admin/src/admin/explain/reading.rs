//! Fetches as a consumer does, to see whether a partition can be read at an offset.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::probe::{self, SLOW};
use crate::admin::fetching::{self, FetchOptions};
use crate::admin::items::Partition;
use crate::admin::leaders::Leaders;
use crate::admin::{AdminClient, AdminError, transactions};
use crate::schema::api::fetch_response::PartitionData;
use crate::types::{ErrorCode, Offset, TopicPartition};
use crate::wire::batch::batches;

/// The most fetches of one explanation. Each returns one batch.
pub(super) const READS_MAX: usize = 20;
/// An election fails fetches for a moment, so a failure counts only if it is repeated after this pause.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const OPTIONS: FetchOptions = FetchOptions { max_wait_ms: 2000, partition_bytes: 1, read_committed: false };

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    Records,
    /// Only a transaction marker is left, which some clients never commit.
    LastMarker,
    Failed(ErrorCode),
    Unknown(String),
}

/// Reads at the first [`READS_MAX`] positions, each of which must be below its high watermark.
pub(super) async fn at(client: &AdminClient, positions: &[(Partition, Offset)]) -> Vec<Reading> {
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
        let first = read(client, partition, *offset).await;
        if !matches!(first, Reading::Failed(_)) {
            return first;
        }
        sleep(RETRY_PAUSE).await;
        read(client, partition, *offset).await
    });
    join_all(reads).await
}

/// A broker reads only one partition of a request from remote storage, so each partition gets a request of its own.
async fn read(client: &AdminClient, (topic, index): &Partition, offset: Offset) -> Reading {
    let fetching = async {
        let leaders = Leaders::fetch(client, Some(std::slice::from_ref(topic)), false).await?;
        let partition = TopicPartition::new(topic.as_str(), *index);
        fetching::fetch_one(client, &leaders, &partition, offset, OPTIONS).await
    };
    match probe::within(client, SLOW, Box::pin(fetching)).await {
        Ok(data) => classify(&data),
        // The quota of this user says nothing about other consumers.
        Err(AdminError::Kafka(error)) if error.code == ErrorCode::ThrottlingQuotaExceeded => {
            Reading::Unknown("this user's quota throttled the fetch".to_owned())
        }
        Err(AdminError::Kafka(error)) => Reading::Failed(error.code),
        Err(error) => Reading::Unknown(error.to_string()),
    }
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
        Some(Ok(batch)) if batch.verify_checksum().is_ok() => {
            let header = batch.header();
            if header.is_control() && header.next_offset() >= data.high_watermark {
                Reading::LastMarker
            } else {
                Reading::Records
            }
        }
        Some(_) => Reading::Failed(ErrorCode::CorruptMessage),
    }
}

impl Reading {
    /// A line of evidence, unless the fetch succeeded.
    pub(super) fn evidence(&self, (topic, index): &Partition, offset: Offset) -> Option<String> {
        match self {
            Reading::Records | Reading::LastMarker => None,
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
