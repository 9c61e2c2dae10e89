//! A consumer that hands records to a sink. In a group, it commits only what the sink has flushed.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use regex::Regex;
use tokio::time::{Instant, sleep};

use super::fetching::{self, EARLIEST, FetchOptions, LATEST};
use super::group_member::{GroupMember, Positions};
use super::leaders::{Leaders, check_partition, missing_partition, missing_topic};
use super::record::conversion::Decoder;
use super::record::{BATCH_BYTES_MAX, StoredRecord};
use super::{AdminClient, AdminError};
use crate::schema::api::fetch_response::PartitionData;
use crate::types::{CollectBTree, ErrorCode, Ms, Offset, PartitionIndex, TopicPartition};

/// The interval of heartbeats, commits and checks for new partitions.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_WAIT_MS: i32 = 250;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Where reading starts in a partition that has no committed offset.
#[derive(Clone, Copy, Default)]
pub enum Start {
    Beginning,
    #[default]
    End,
    Offset(Offset),
    BeforeEnd(i64),
    Time(Ms),
}

#[derive(Default)]
pub struct ConsumerOptions {
    pub topics: Vec<String>,
    /// Selects the topics in place of `topics`.
    pub pattern: Option<Regex>,
    /// A missing topic is no error: the broker may create it, and the consumer waits for it.
    pub awaits_topics: bool,
    /// All partitions if empty.
    pub partitions: Vec<PartitionIndex>,
    pub group: Option<String>,
    pub skips_commits: bool,
    pub start: Start,
    pub read_committed: bool,
    pub max_records: Option<u64>,
    /// Stops at the end offsets that the partitions had when they were assigned.
    pub until_end: bool,
    pub idle_timeout: Option<Duration>,
    /// The sink receives a record only once this can decode it.
    pub decoder: Option<Box<dyn Decoder>>,
}

pub trait RecordSink {
    fn write(&mut self, partition: &TopicPartition, record: &StoredRecord<'_>) -> io::Result<()>;
    fn flush(&mut self) -> io::Result<()>;
    fn warn(&mut self, text: &str);
}

pub struct Consumer<'a> {
    client: &'a AdminClient,
    options: &'a ConsumerOptions,
    sink: &'a mut dyn RecordSink,
    member: Option<GroupMember<'a>>,
    leaders: Leaders,
    /// The partitions of the subscribed topics at the last assignment.
    subscribed: Vec<TopicPartition>,
    /// The offset after the last flushed record of each assigned partition.
    positions: Positions,
    committed: Positions,
    ends: Positions,
    count: u64,
    is_sink_closed: bool,
    buffer: Vec<u8>,
}

impl<'a> Consumer<'a> {
    pub fn new(
        client: &'a AdminClient,
        options: &'a ConsumerOptions,
        sink: &'a mut dyn RecordSink,
    ) -> Consumer<'a> {
        Consumer {
            client,
            options,
            sink,
            member: options.group.as_deref().map(|group| GroupMember::new(client, group)),
            leaders: Leaders::default(),
            subscribed: Vec::new(),
            positions: Positions::new(),
            committed: Positions::new(),
            ends: Positions::new(),
            count: 0,
            is_sink_closed: false,
            buffer: Vec::new(),
        }
    }

    /// Reads until a limit of the options is reached. The future may be dropped at any time; [`Consumer::close`] follows either way.
    pub async fn run(&mut self) -> Result<(), AdminError> {
        let subscribed = self.refresh(true).await?;
        self.assign(subscribed, self.options.start).await?;
        let timeout = Duration::from_millis(self.client.timeout_ms() as u64);
        let (mut upkept, mut delivered, mut succeeded) = (Instant::now(), Instant::now(), Instant::now());
        let (mut round, mut is_idle) = (0, false);
        while !self.is_done() {
            let count = self.count;
            let result = self.poll(round, if is_idle { IDLE_WAIT_MS } else { 0 }).await;
            (round, is_idle) = (round + 1, self.count == count);
            let has_failed = result.is_err();
            match result {
                Ok(()) => succeeded = Instant::now(),
                Err(error) if error.is_retriable() && succeeded.elapsed() < timeout => {
                    sleep(RETRY_BACKOFF).await
                }
                Err(error) => return Err(error),
            }
            if !is_idle {
                delivered = Instant::now();
            } else if !has_failed
                && self.options.idle_timeout.is_some_and(|limit| delivered.elapsed() >= limit)
            {
                break;
            }
            if !self.is_done() && (has_failed || upkept.elapsed() >= UPKEEP_INTERVAL) {
                self.upkeep().await?;
                upkept = Instant::now();
            }
        }
        Ok(())
    }

    /// The number of records that the sink has received.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Commits the positions and leaves the group.
    pub async fn close(&mut self) -> Result<(), AdminError> {
        let result = self.commit().await;
        if let Some(member) = &mut self.member {
            member.leave().await;
        }
        result.map_err(|error| {
            AdminError::Other(format!(
                "The last offsets were not committed, so the group will read some records again: {error}"
            ))
        })
    }

    fn is_at_end(&self, partition: &TopicPartition, offset: Offset) -> bool {
        self.ends.get(partition).is_some_and(|end| offset >= *end)
    }

    fn is_done(&self) -> bool {
        self.is_sink_closed
            || self.options.max_records.is_some_and(|max| self.count >= max)
            || self.options.until_end
                && self.positions.iter().all(|(partition, offset)| self.is_at_end(partition, *offset))
    }

    /// Updates the leaders, and returns the partitions of the subscribed topics.
    async fn refresh(&mut self, is_first: bool) -> Result<Vec<TopicPartition>, AdminError> {
        let (client, options) = (self.client, self.options);
        let names = options.pattern.is_none().then_some(options.topics.as_slice());
        self.leaders = client
            .retrying(async || Leaders::fetch(client, names, is_first && options.awaits_topics).await)
            .await?;
        self.leaders.0.retain(|name, _| {
            options.pattern.as_ref().is_none_or(|pattern| pattern.is_match(name) && !name.starts_with("__"))
        });
        if let Some(topic) = options
            .topics
            .iter()
            .find(|topic| is_first && !options.awaits_topics && !self.leaders.0.contains_key(*topic))
        {
            return Err(missing_topic(topic));
        }
        let mut partitions = Vec::new();
        for (topic, leaders) in &self.leaders.0 {
            if let Some(index) = options
                .partitions
                .iter()
                .find(|index| !usize::try_from(**index).is_ok_and(|it| it < leaders.len()))
            {
                return Err(missing_partition(topic, *index, leaders.len()));
            }
            let selected = self
                .leaders
                .partitions(topic)
                .filter(|index| options.partitions.is_empty() || options.partitions.contains(index));
            partitions.extend(selected.map(|index| TopicPartition::new(topic.as_str(), index)));
        }
        Ok(partitions)
    }

    async fn upkeep(&mut self) -> Result<(), AdminError> {
        let mut result = self.commit().await;
        let mut needs_rejoin = false;
        if let Some(member) = &mut self.member {
            result = result.and(member.heartbeat().await);
            needs_rejoin = result.as_ref().is_err_and(|error| member.needs_rejoin(error));
        }
        if !needs_rejoin {
            result?;
        }
        let subscribed = match self.refresh(false).await {
            // The next fetch reports the failure if it lasts.
            Err(error) if error.is_retriable() => self.subscribed.clone(),
            other => other?,
        };
        if subscribed != self.subscribed {
            // Everything in a new partition was written after this consumer started.
            self.assign(subscribed, Start::Beginning).await?;
        } else if needs_rejoin {
            self.assign(subscribed, self.options.start).await?;
        }
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), AdminError> {
        if let Some(member) = &mut self.member
            && self.positions != self.committed
            && !self.options.skips_commits
        {
            member.commit(&self.positions).await?;
            self.committed = self.positions.clone();
        }
        Ok(())
    }

    async fn assign(&mut self, subscribed: Vec<TopicPartition>, start: Start) -> Result<(), AdminError> {
        // Positions of the previous generation must not be committed in the next one.
        let mut previous = std::mem::take(&mut self.positions);
        self.committed.clear();
        let (mut assigned, mut committed) = (subscribed.clone(), Positions::new());
        if let Some(member) = &mut self.member {
            let topics: BTreeSet<_> =
                self.leaders.0.keys().chain(&self.options.topics).cloned().collect_btree();
            assigned = member.join(topics.into_iter().collect()).await?;
            committed = member.committed(&assigned).await?;
        }
        self.subscribed = subscribed;
        let mut positions = Positions::new();
        for partition in &assigned {
            positions.extend(
                previous
                    .remove(partition)
                    .max(committed.get(partition).copied())
                    .map(|offset| (partition.clone(), offset)),
            );
        }
        let unknown: Vec<_> = assigned.iter().filter(|it| !positions.contains_key(it)).cloned().collect();
        positions.extend(self.start_offsets(&unknown, start).await?);
        if self.options.until_end {
            assigned.retain(|partition| !self.ends.contains_key(partition));
            let ends = self.offsets(&assigned, LATEST).await?;
            self.ends.extend(ends);
        }
        (self.positions, self.committed) = (positions, committed);
        Ok(())
    }

    async fn offsets(&self, partitions: &[TopicPartition], timestamp: Ms) -> Result<Positions, AdminError> {
        fetching::list_offsets(self.client, partitions, timestamp, self.options.read_committed).await
    }

    async fn start_offsets(
        &self,
        partitions: &[TopicPartition],
        start: Start,
    ) -> Result<Positions, AdminError> {
        let ends = self.offsets(partitions, LATEST).await?;
        let mut offsets =
            self.offsets(partitions, if let Start::Time(time) = start { time } else { EARLIEST }).await?;
        for ((partition, offset), end) in offsets.iter_mut().zip(ends.into_values()) {
            *offset = match start {
                Start::End => end,
                Start::Time(_) if *offset < 0 => end,
                Start::Beginning | Start::Time(_) => *offset,
                Start::BeforeEnd(count) => end.saturating_sub(count).max(*offset),
                Start::Offset(wanted) if wanted <= end => wanted.max(*offset),
                Start::Offset(wanted) => {
                    return Err(AdminError::Other(format!(
                        "Offset {wanted} is beyond the end of {partition}: use {offset} to {end}"
                    )));
                }
            };
        }
        Ok(offsets)
    }

    async fn poll(&mut self, round: usize, max_wait_ms: i32) -> Result<(), AdminError> {
        let mut wanted: Vec<_> = self
            .positions
            .iter()
            .filter(|(partition, offset)| !self.is_at_end(partition, **offset))
            .collect();
        let Some(first) = round.checked_rem(wanted.len()) else {
            sleep(RETRY_BACKOFF).await;
            return Ok(());
        };
        // A broker fills the response in request order, so a fixed order would starve the last partitions.
        wanted.rotate_left(first);
        let (mut errors, mut out_of_range) = (Vec::new(), Vec::new());
        let options = FetchOptions {
            max_wait_ms,
            partition_bytes: fetching::PARTITION_BYTES,
            read_committed: self.options.read_committed,
        };
        for result in fetching::fetch(self.client, &self.leaders, &wanted, options).await {
            match result {
                Ok((partition, data)) if data.error_code == ErrorCode::OffsetOutOfRange.code() => {
                    out_of_range.push(partition)
                }
                Ok((partition, data)) => {
                    let mut delivered = self.deliver(&partition, data.clone());
                    while delivered.is_ok()
                        && let Some(decoder) = &self.options.decoder
                        && decoder.load().await?
                    {
                        delivered = self.deliver(&partition, data.clone());
                    }
                    errors.extend(delivered.err());
                }
                Err(error) => errors.push(error),
            }
        }
        let (starts, ends) =
            (self.offsets(&out_of_range, EARLIEST).await?, self.offsets(&out_of_range, LATEST).await?);
        for ((partition, start), end) in starts.into_iter().zip(ends.into_values()) {
            let Some(position) = self.positions.get_mut(&partition) else { continue };
            let next = (*position).min(end).max(start);
            self.sink.warn(&format!(
                "Offset {position} of {partition} is out of range; continuing at offset {next}"
            ));
            *position = next;
        }
        errors.into_iter().min_by_key(AdminError::is_retriable).map_or(Ok(()), Err)
    }

    fn deliver(&mut self, partition: &TopicPartition, data: PartitionData) -> Result<(), AdminError> {
        check_partition(partition, data.error_code, None)?;
        let Some(mut position) = self.positions.get(partition).copied().filter(|_| !self.is_done()) else {
            return Ok(());
        };
        let written = self.write_records(partition, data, &mut position);
        match written.and_then(|corruption| self.sink.flush().map(|()| corruption)) {
            Ok(corruption) => {
                self.positions.insert(partition.clone(), position);
                corruption.map_or(Ok(()), |why| {
                    Err(AdminError::Other(format!("Cannot read {partition} at offset {position}: {why}. Skip the batch with --partition and --offset")))
                })
            }
            Err(error) => {
                self.is_sink_closed = true;
                if error.kind() == io::ErrorKind::BrokenPipe {
                    Ok(())
                } else {
                    Err(AdminError::Other(format!("Cannot write the records: {error}")))
                }
            }
        }
    }

    /// Writes the records from `position` on and advances it. Returns the reason if a batch cannot be read.
    fn write_records(
        &mut self,
        partition: &TopicPartition,
        data: PartitionData,
        position: &mut Offset,
    ) -> io::Result<Option<String>> {
        let end = self.ends.get(partition).copied().unwrap_or(Offset::MAX);
        let (options, mut written) = (self.options, Ok(()));
        let mut write = |record: &StoredRecord<'_>| {
            if options.max_records.is_some_and(|max| self.count >= max)
                || options.decoder.as_ref().is_some_and(|it| !it.is_ready(&partition.topic, record))
            {
                return false;
            }
            written = self.sink.write(partition, record);
            self.count += u64::from(written.is_ok());
            written.is_ok()
        };
        let read = fetching::read(
            data,
            options.read_committed,
            position,
            end,
            &mut self.buffer,
            BATCH_BYTES_MAX,
            &mut write,
        );
        written.map(|()| read.err())
    }
}
