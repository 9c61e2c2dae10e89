//! Reads ranges of partitions completely, or fails.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::{Selection, denial, needing};
use crate::admin::fetching::{self, EARLIEST, FetchOptions, LATEST};
use crate::admin::leaders::{Leaders, awaiting_failover, check_partition, missing_partition, missing_topic};
use crate::admin::record::StoredRecord;
use crate::admin::requests::{self, ListedTopic, Listing};
use crate::admin::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::api::fetch_response::PartitionData;
use crate::security::acl::Operation;
use crate::types::{ErrorCode, Ms, Offset, PartitionIndex, TopicPartition};
use crate::wire::batch::{BatchHeader, batches};

/// The console reads inside a node, for several users at once.
const DECOMPRESSED_BYTES_MAX: usize = 32 << 20;
/// What a fetch asks for if only some of its records are wanted.
const LOOKUP_BYTES: i32 = 128 << 10;

/// A topic with the user's permissions on it, or `None` if it does not exist.
pub(super) async fn find_topic(client: &AdminClient, name: &str) -> Result<Option<ListedTopic>, AdminError> {
    let request = requests::metadata(Some(&[name])).with_include_topic_authorized_operations(true);
    let attempts = client.retrying(async || {
        let mut listing = Listing::new(client.call(Target::Any, 8..=12, &request).await?);
        match listing.topics.remove(name) {
            // A Kafka broker that has just started knows no topic.
            _ if listing.brokers.is_empty() => Err(ErrorCode::LeaderNotAvailable.into()),
            Some(Ok(topic)) => Ok(Some(topic)),
            Some(Err(ErrorCode::UnknownTopicOrPartition)) => Ok(None),
            Some(Err(code)) => Err(KafkaError::new(code, format!("Cannot describe topic {name}")).into()),
            None => Err(AdminError::Usage(format!("Invalid topic name {name}"))),
        }
    });
    attempts.await
}

pub(super) fn require(topic: &ListedTopic, name: &str, operation: Operation) -> Result<(), AdminError> {
    match requests::lacks(topic.authorized_operations, operation) {
        true => Err(denial(&format!("{operation:?}"), name)),
        false => Ok(()),
    }
}

/// The id as it is stored. It is empty before Kafka 2.8.
pub(super) fn id_of(topic: &ListedTopic) -> String {
    topic.id.map(|id| id.to_string()).unwrap_or_default()
}

/// A dead-letter topic at the start of a command. Letters that arrive later are left to the next one.
pub(super) struct Queue {
    pub(super) name: String,
    pub(super) id: String,
    pub(super) replication_factor: i16,
    /// The offsets of each partition, up to its first open transaction.
    pub(super) logs: Vec<Range<Offset>>,
    pub(super) has_open_transaction: bool,
}

impl Queue {
    pub(super) async fn open(client: &AdminClient, selection: &Selection) -> Result<Queue, AdminError> {
        let name = &selection.topic;
        let topic = find_topic(client, name).await.map_err(needing("Read", name))?;
        let topic = topic.ok_or_else(|| missing_topic(name))?;
        require(&topic, name, Operation::Read)?;
        let count = topic.leaders.len();
        if let Some(index) = selection.partition.filter(|it| !(0..count as i32).contains(it)) {
            return Err(missing_partition(name, index, count));
        }
        let starts = offsets(client, name, count, EARLIEST, false).await?;
        let high_watermarks = offsets(client, name, count, LATEST, false).await?;
        let ends = offsets(client, name, count, LATEST, true).await?;
        Ok(Queue {
            name: name.clone(),
            id: id_of(&topic),
            replication_factor: topic.replication_factor,
            has_open_transaction: ends.iter().zip(&high_watermarks).any(|(end, high)| end < high),
            logs: starts.into_iter().zip(ends).map(|(start, end)| start..end).collect(),
        })
    }

    pub(super) fn selected(&self, selection: &Selection) -> Vec<(TopicPartition, Range<Offset>)> {
        let logs =
            (0..).zip(&self.logs).filter(|(index, _)| selection.partition.is_none_or(|it| it == *index));
        let ranges = logs.map(|(index, log)| {
            let range = log.start.max(selection.offsets.start)..log.end.min(selection.offsets.end);
            (TopicPartition::new(self.name.as_str(), index), range)
        });
        ranges.filter(|it| !it.1.is_empty()).collect()
    }

    pub(super) fn has_deleted(&self, (partition, offset): (PartitionIndex, Offset)) -> bool {
        self.logs.get(partition as usize).is_none_or(|log| offset < log.start)
    }

    pub(super) fn warning(&self) -> Option<String> {
        let text = || {
            format!("Topic {} has an open transaction. The letters after its start are left out", self.name)
        };
        self.has_open_transaction.then(text)
    }
}

/// An offset of each of the first `count` partitions.
pub(super) async fn offsets(
    client: &AdminClient,
    topic: &str,
    count: usize,
    timestamp: Ms,
    read_committed: bool,
) -> Result<Vec<Offset>, AdminError> {
    let partitions = Vec::from_iter((0..).take(count).map(|index| TopicPartition::new(topic, index)));
    list(client, &partitions, timestamp, read_committed).await
}

/// The log start offset or the high watermark.
pub(super) async fn offset(
    client: &AdminClient,
    partition: &TopicPartition,
    timestamp: Ms,
) -> Result<Offset, AdminError> {
    Ok(list(client, std::slice::from_ref(partition), timestamp, false).await?[0])
}

async fn list(
    client: &AdminClient,
    partitions: &[TopicPartition],
    timestamp: Ms,
    read_committed: bool,
) -> Result<Vec<Offset>, AdminError> {
    let attempt = async || {
        fetching::try_list_offsets(client, partitions, timestamp, read_committed)
            .await
            .map_err(awaiting_failover)
    };
    Ok(client.retrying(attempt).await?.into_values().collect())
}

pub(super) struct Reader<'a> {
    client: &'a AdminClient,
    partition: &'a TopicPartition,
    options: FetchOptions,
    leaders: Leaders,
    /// The offsets that are left to read.
    pub(super) range: Range<Offset>,
    /// True if records of the range were deleted before they were read.
    pub(super) has_skipped: bool,
}

impl<'a> Reader<'a> {
    /// Reads committed records only.
    pub(super) fn new(
        client: &'a AdminClient,
        partition: &'a TopicPartition,
        range: Range<Offset>,
    ) -> Reader<'a> {
        let options = FetchOptions {
            max_wait_ms: 500,
            partition_bytes: fetching::PARTITION_BYTES,
            read_committed: true,
        };
        Reader { client, partition, options, leaders: Leaders::default(), range, has_skipped: false }
    }

    /// Passes the records of one fetch to `take`. A record for which that returns false stays unread.
    pub(super) async fn read(
        &mut self,
        take: &mut dyn FnMut(&StoredRecord<'_>) -> bool,
    ) -> Result<(), AdminError> {
        let Some(data) = self.fetch().await? else { return Ok(()) };
        let (is_committed, Range { start, end }) = (self.options.read_committed, &mut self.range);
        let read =
            fetching::read(data, is_committed, start, *end, &mut Vec::new(), DECOMPRESSED_BYTES_MAX, take);
        read.map_err(|why| {
            AdminError::Other(format!("Cannot read {} at offset {start}: {why}", self.partition))
        })
    }

    /// The base offset of the first batch that `is_wanted` accepts.
    pub(super) async fn find_batch(
        &mut self,
        is_wanted: &dyn Fn(BatchHeader<'_>) -> bool,
    ) -> Result<Option<Offset>, AdminError> {
        self.options.read_committed = false;
        while !self.range.is_empty() {
            let records = self.fetch().await?.and_then(|it| it.records).unwrap_or_default();
            for header in batches(&records).map_while(Result::ok).map(|it| it.header()) {
                if is_wanted(header) {
                    return Ok(Some(header.base_offset()));
                }
                self.range.start = header.next_offset();
            }
        }
        Ok(None)
    }

    /// A response with a batch at or after the position. `None` if the position was deleted, and has moved to the log start.
    async fn fetch(&mut self) -> Result<Option<PartitionData>, AdminError> {
        let (client, partition, position) = (self.client, self.partition, self.range.start);
        let mut retry = client.retry(Duration::from_millis(client.timeout_ms() as u64));
        loop {
            let error = match self.try_fetch().await {
                Ok(data) if data.error_code == 0 => return Ok(Some(data)),
                Ok(_) => match offset(client, partition, EARLIEST).await? {
                    start if start > position => {
                        (self.range.start, self.has_skipped) = (start.min(self.range.end), true);
                        return Ok(None);
                    }
                    _ => AdminError::Other(format!("Offset {position} is beyond the end of {partition}")),
                },
                Err(error) => needing("Read", &partition.topic)(error),
            };
            self.leaders = Leaders::default();
            error.await_retry(&mut retry).await?;
        }
    }

    /// The response has no error, or OFFSET_OUT_OF_RANGE.
    async fn try_fetch(&mut self) -> Result<PartitionData, AdminError> {
        let (partition, position) = (self.partition, self.range.start);
        if self.leaders.0.is_empty() {
            self.leaders = Leaders::fetch(self.client, Some(&[partition.topic.to_string()]), false).await?;
        }
        let data = fetching::fetch_one(self.client, &self.leaders, partition, position, self.options).await?;
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            return Ok(data);
        }
        check_partition(partition, data.error_code, None)?;
        let records = data.records.as_deref().unwrap_or_default();
        if !batches(records).map_while(Result::ok).any(|it| it.header().last_offset() >= position) {
            let why = format!("The leader of {partition} returns no record at offset {position}");
            return Err(KafkaError::new(ErrorCode::RequestTimedOut, why).into());
        }
        Ok(data)
    }
}

/// The records at some offsets of a partition.
pub(super) struct Lookup<T> {
    pub(super) found: BTreeMap<Offset, T>,
    /// The lookup has stopped here. An earlier offset that was not found is not in the log.
    pub(super) end: Offset,
}

/// Reads the records at `offsets`, which ascend, until they have `bytes_max`. `convert` also returns the size of its result.
pub(super) async fn look_up<T>(
    client: &AdminClient,
    partition: &TopicPartition,
    offsets: &[Offset],
    bytes_max: usize,
    convert: &dyn Fn(&StoredRecord<'_>) -> (T, usize),
) -> Result<Lookup<T>, AdminError> {
    assert!(offsets.is_sorted());
    let end = offset(client, partition, LATEST).await?;
    let (mut reader, mut found, mut bytes) = (Reader::new(client, partition, 0..end), BTreeMap::new(), 0);
    reader.options = FetchOptions { partition_bytes: LOOKUP_BYTES, read_committed: false, ..reader.options };
    while let Some(&next) =
        offsets.get(offsets.partition_point(|it| *it < reader.range.start)).filter(|it| **it < end)
    {
        if bytes >= bytes_max {
            return Ok(Lookup { found, end: next });
        }
        reader.range.start = next;
        let mut take = |record: &StoredRecord<'_>| {
            let has_capacity = bytes < bytes_max;
            if has_capacity && offsets.binary_search(&record.offset).is_ok() {
                let (item, size) = convert(record);
                found.insert(record.offset, item);
                bytes += size;
            }
            has_capacity
        };
        reader.read(&mut take).await?;
    }
    Ok(Lookup { found, end: Offset::MAX })
}
