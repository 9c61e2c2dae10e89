//! Reads the topic in which a registry stores its state.

use std::ops::Range;

use tokio::time::{Duration, Instant, sleep};

use crate::admin::fetching::{self, FetchOptions};
use crate::admin::leaders::{Leaders, check_partition};
use crate::admin::record::{BATCH_BYTES_MAX, StoredRecord};
use crate::admin::{AdminClient, AdminError, KafkaError};
use crate::schema::api::fetch_response::PartitionData;
use crate::types::{ErrorCode, Ms, Offset, TopicPartition};

const RETRY_BACKOFF: Duration = Duration::from_millis(250);

/// Passes the records of partition 0 to `take`, up to the high watermark, or until `take` returns false.
///
/// It retries by itself, because the future of [`AdminClient::retrying`] is not `Send`.
pub async fn read_log(
    client: &AdminClient,
    topic: &str,
    take: &mut (dyn FnMut(&StoredRecord<'_>) -> bool + Send),
) -> Result<(), AdminError> {
    let partition = TopicPartition::new(topic, 0);
    let timeout = Duration::from_millis(client.timeout_ms().unsigned_abs().into());
    let (mut unread, mut buffer, mut advanced) = (None, Vec::new(), Instant::now());
    loop {
        let error = match fetch(client, &partition, unread.clone()).await {
            Ok((Range { start, end }, data)) => {
                let (mut position, mut is_wanted) = (start, true);
                let context = format!("Cannot read {partition} at offset {start}");
                fetching::read(
                    data,
                    false,
                    &mut position,
                    end,
                    &mut buffer,
                    BATCH_BYTES_MAX,
                    &mut |record| {
                        is_wanted = take(record);
                        is_wanted
                    },
                )
                .map_err(|why| AdminError::Other(format!("{context}: {why}")))?;
                if position >= end || !is_wanted {
                    return Ok(());
                } else if position > start {
                    (unread, advanced) = (Some(position..end), Instant::now());
                    continue;
                }
                KafkaError::new(ErrorCode::OffsetNotAvailable, context).into()
            }
            Err(error) => error,
        };
        if !error.is_retriable() || advanced.elapsed() >= timeout {
            return Err(error);
        }
        sleep(RETRY_BACKOFF).await;
    }
}

/// Fetches at the start of `unread`, which is the whole log at first.
async fn fetch(
    client: &AdminClient,
    partition: &TopicPartition,
    unread: Option<Range<Offset>>,
) -> Result<(Range<Offset>, PartitionData), AdminError> {
    let leaders = Leaders::fetch(client, Some(&[partition.topic.to_string()]), false).await?;
    let unread = match unread {
        Some(unread) => unread,
        None => {
            let start = offset(client, partition, fetching::EARLIEST).await?;
            start..offset(client, partition, fetching::LATEST).await?
        }
    };
    let options =
        FetchOptions { max_wait_ms: 0, partition_bytes: fetching::PARTITION_BYTES, read_committed: false };
    let data = fetching::fetch_one(client, &leaders, partition, unread.start, options).await?;
    check_partition(partition, data.error_code, None).map(|()| (unread, data))
}

async fn offset(client: &AdminClient, partition: &TopicPartition, time: Ms) -> Result<Offset, AdminError> {
    let offsets = fetching::try_list_offsets(client, std::slice::from_ref(partition), time, false).await?;
    let missing = || AdminError::Other(format!("The leader of {partition} returned no offset"));
    offsets.get(partition).copied().ok_or_else(missing)
}
