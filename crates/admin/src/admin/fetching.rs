//! The requests with which a consumer reads partitions: ListOffsets and Fetch.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::failover::while_leader;
use super::group_member::Positions;
use super::leaders::{Leaders, by_topic, partition_error, partitions_of};
use super::record::{self, StoredRecord, TxnStatus};
pub(super) use super::topics::{EARLIEST, LATEST};
use super::{AdminClient, AdminError, KafkaError, Target};
use crate::admin::requests::{self, FetchLimits, Fetched, ListedOffsets, OffsetQuery};
use crate::schema::api::fetch_response::PartitionData;
use crate::types::{ErrorCode, Ms, NodeId, Offset, TopicPartition};
use crate::wire::batch::{BatchError, batches};
use crate::wire::control::ControlType;

pub(super) const PARTITION_BYTES: i32 = 1 << 20;
const RESPONSE_BYTES: i32 = 32 << 20;

/// The first offset of each partition at or after `timestamp`, or -1 if there is none.
pub(super) async fn list_offsets(
    client: &AdminClient,
    partitions: &[TopicPartition],
    timestamp: Ms,
    read_committed: bool,
) -> Result<Positions, AdminError> {
    if partitions.is_empty() {
        return Ok(Positions::new());
    }
    client.retrying(async || try_list_offsets(client, partitions, timestamp, read_committed).await).await
}

/// One attempt of [`list_offsets`]. Unlike that, its future is `Send`.
pub(super) async fn try_list_offsets(
    client: &AdminClient,
    partitions: &[TopicPartition],
    timestamp: Ms,
    read_committed: bool,
) -> Result<Positions, AdminError> {
    let topics: Vec<_> =
        by_topic(partitions.iter().map(|it| (it, ()))).map(|(name, _)| name.to_string()).collect();
    let leaders = Leaders::fetch(client, Some(&topics), false).await?;
    let (mut by_leader, mut offsets) = (BTreeMap::<NodeId, Vec<_>>::new(), Positions::new());
    for partition in partitions {
        by_leader.entry(leaders.of(partition)?).or_default().push(partition.clone());
    }
    let query = OffsetQuery::of(timestamp);
    for (leader, led) in by_leader {
        let mut request = requests::list_offsets(led.iter().map(|it| (it.into(), query)));
        request.isolation_level = read_committed.into();
        let call = client.call(Target::Broker(leader), 2..=7, &request);
        let listed = ListedOffsets::new([while_leader(client, leader, &led, call).await?]);
        for partition in led {
            let offset = listed
                .offset((&partition).into(), query)
                .map_err(|it| partition_error(&partition, it, None))?;
            offsets.insert(partition, offset);
        }
    }
    Ok(offsets)
}

#[derive(Clone, Copy)]
pub(super) struct FetchOptions {
    pub(super) max_wait_ms: i32,
    pub(super) partition_bytes: i32,
    pub(super) read_committed: bool,
}

/// Fetches from all leaders at once. A leader that fails does not hold up the partitions of the others.
pub(super) async fn fetch(
    client: &AdminClient,
    leaders: &Leaders,
    positions: &[(&TopicPartition, &Offset)],
    options: FetchOptions,
) -> Vec<Result<(TopicPartition, PartitionData), AdminError>> {
    let FetchOptions { max_wait_ms, partition_bytes, read_committed } = options;
    let (mut by_leader, mut results) = (BTreeMap::<NodeId, Vec<_>>::new(), Vec::new());
    for &(partition, offset) in positions {
        match leaders.of(partition) {
            Ok(leader) => by_leader.entry(leader).or_default().push((partition, *offset)),
            Err(error) => results.push(Err(error)),
        }
    }
    let mut calls = FuturesUnordered::new();
    for (leader, items) in by_leader {
        let led = partitions_of(&items);
        let limits = FetchLimits { wait_ms: max_wait_ms, bytes: RESPONSE_BYTES, read_committed };
        let request = requests::fetch(
            items.into_iter().map(|(it, offset)| (it.into(), offset, partition_bytes)),
            limits,
        );
        calls.push(async move {
            let call = client.call(Target::Broker(leader), 10..=12, &request);
            let mut fetched = Fetched::new(while_leader(client, leader, &led, call).await?)?.partitions;
            Ok(Vec::from_iter(led.iter().filter_map(|it| fetched.remove_entry(it))))
        });
    }
    while let Some(fetched) = calls.next().await {
        match fetched {
            Ok(partitions) => results.extend(partitions.into_iter().map(Ok)),
            Err(error) => results.push(Err(error)),
        }
    }
    results
}

/// Fetches one partition. The response to a throttled fetch has no partition, which gives THROTTLING_QUOTA_EXCEEDED.
pub(super) async fn fetch_one(
    client: &AdminClient,
    leaders: &Leaders,
    partition: &TopicPartition,
    offset: Offset,
    options: FetchOptions,
) -> Result<PartitionData, AdminError> {
    let mut results = fetch(client, leaders, &[(partition, &offset)], options).await;
    let Some(result) = results.pop() else {
        return Err(
            KafkaError::new(ErrorCode::ThrottlingQuotaExceeded, "the broker throttled the fetch").into()
        );
    };
    result.map(|(_, data)| data)
}

/// Passes the records from `position` to `end` to `take`, and advances `position`. A record for which `take` returns false stays
/// unread, as does everything after it. Fails with the reason if a batch cannot be read.
pub fn read(
    data: PartitionData,
    read_committed: bool,
    position: &mut Offset,
    end: Offset,
    buffer: &mut Vec<u8>,
    batch_bytes_max: usize,
    take: &mut dyn FnMut(&StoredRecord<'_>) -> bool,
) -> Result<(), String> {
    let mut upcoming_aborts = data.aborted_transactions.unwrap_or_default();
    upcoming_aborts.sort_by_key(|aborted| std::cmp::Reverse(aborted.first_offset));
    let mut aborted_producers = BTreeSet::new();
    for batch in batches(data.records.as_deref().unwrap_or_default()) {
        let batch = match batch {
            _ if *position >= end => break,
            Ok(batch) => batch,
            // A response may end with part of a batch.
            Err(BatchError::Truncated { .. }) => break,
            Err(error) => return Err(error.to_string()),
        };
        let header = batch.header();
        while let Some(aborted) =
            upcoming_aborts.pop_if(|aborted| aborted.first_offset <= header.last_offset())
        {
            aborted_producers.insert(aborted.producer_id.0);
        }
        // A reader that stopped for a schema passes the same response again.
        if header.last_offset() < *position && !header.is_control() {
            batch.verify_checksum().map_err(|error| error.to_string())?;
            continue;
        }
        let is_aborted = header.is_transactional() && aborted_producers.contains(&header.producer_id());
        let is_skipped = is_aborted && read_committed;
        for record in record::records_within(&batch, buffer, batch_bytes_max)? {
            let mut record = record?;
            if is_aborted {
                record.txn_status = TxnStatus::Aborted;
            } else if header.is_transactional() && record.offset < data.last_stable_offset {
                record.txn_status = TxnStatus::Stable;
            }
            if header.is_control() {
                if record.key == Some(&ControlType::Abort.key()) {
                    aborted_producers.remove(&header.producer_id());
                }
            } else if !is_skipped && (*position..end).contains(&record.offset) {
                if !take(&record) {
                    return Ok(());
                }
                *position = record.offset + 1;
            }
        }
        *position = header.next_offset().min(end).max(*position);
    }
    Ok(())
}
