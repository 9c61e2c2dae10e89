//! One fetch from one leader, with the lookups that explain a deleted position or an empty response.

use std::collections::BTreeMap;
use std::time::Duration;

use super::requests::{LedPartition, OffsetQuery, by_topic, call, offsets};
use super::stream::Fetched;
use crate::admin::{AdminClient, AdminError, KafkaError, Target};
use crate::backup::BackupError;
use crate::schema::api::FetchRequest;
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::fetch_response::PartitionData;
use crate::types::{ErrorCode, Ms, Offset};
use crate::wire::batch::BatchHeader;

const THROTTLE_MS_MAX: i32 = 60_000;

pub(super) struct FetchPlan<'a> {
    /// Partitions of one leader, with their fetch offsets. The size limit may leave all but the first without records.
    pub(super) partitions: Vec<(&'a LedPartition, Offset)>,
    pub(super) bytes: i32,
    pub(super) wait_ms: i32,
    /// Set if there is one partition, whose log may end with a gap.
    pub(super) probe: Option<GapProbe>,
}

#[derive(Clone, Copy)]
pub(super) struct GapProbe {
    /// The largest timestamp of the batches before the fetch offset, or -1.
    pub(super) max_timestamp: Ms,
    /// The responses have been empty for so long that a log without any batch counts as one.
    pub(super) accepts_empty_log: bool,
}

pub(super) enum PartitionResult {
    Fetched(Fetched),
    /// The log now starts at this offset, above the fetch offset.
    StartMoved(Offset),
}

pub(super) struct FetchResult {
    /// In the order of the plan.
    pub(super) partitions: Vec<PartitionResult>,
    /// The pause that the broker's quota demands. A throttled response may be empty for no other reason.
    pub(super) throttle: Duration,
}

impl FetchPlan<'_> {
    pub(super) async fn run(&self, client: &AdminClient) -> Result<FetchResult, BackupError> {
        let sent_at = client.now();
        let (responses, throttle) = self.send(client, &self.partitions).await?;
        let mut deleted = Vec::new();
        for (wanted, data) in self.partitions.iter().zip(&responses) {
            if data.error_code == ErrorCode::OffsetOutOfRange.code() {
                deleted.push(wanted.0);
            }
        }
        let mut starts = offsets(client, &deleted, OffsetQuery::LogStart).await?.into_iter();
        let mut partitions = Vec::new();
        for (&(partition, offset), data) in self.partitions.iter().zip(responses) {
            if data.error_code == ErrorCode::OffsetOutOfRange.code() {
                // A log that has become shorter shows in the next cut.
                let shorter = || {
                    BackupError::Unavailable(format!("Partition {} has no offset {offset}", partition.name))
                };
                partitions.push(PartitionResult::StartMoved(
                    starts.next().filter(|it| *it > offset).ok_or_else(shorter)?,
                ));
                continue;
            }
            partition.check(data.error_code)?;
            let is_end_gap = match self.probe {
                Some(probe) if throttle.is_zero() && is_empty(&data) && data.high_watermark > offset => {
                    Box::pin(self.shows_end_gap(client, probe, &data)).await?
                }
                _ => false,
            };
            let (records, high_watermark) = (data.records.unwrap_or_default(), data.high_watermark);
            let received_at = client.now();
            partitions.push(PartitionResult::Fetched(Fetched {
                records,
                high_watermark,
                is_end_gap,
                sent_at,
                received_at,
            }));
        }
        Ok(FetchResult { partitions, throttle })
    }

    async fn send(
        &self,
        client: &AdminClient,
        partitions: &[(&LedPartition, Offset)],
    ) -> Result<(Vec<PartitionData>, Duration), AdminError> {
        let leader = partitions[0].0.leader;
        let response = call(client, Target::Broker(leader), 10..=12, &self.request(partitions)).await?;
        KafkaError::check(response.error_code, Some(&format!("Fetch failed at broker {leader}")))?;
        let mut found = BTreeMap::new();
        for topic in &response.responses {
            found.extend(topic.partitions.iter().map(|it| ((topic.topic.as_str(), it.partition_index), it)));
        }
        let omitted = || PartitionData::default().with_high_watermark(-1);
        let results =
            partitions.iter().map(|it| found.get(&it.0.key()).map_or_else(omitted, |it| (*it).clone()));
        let throttle_ms = response.throttle_time_ms.clamp(0, THROTTLE_MS_MAX).unsigned_abs();
        Ok((results.collect(), Duration::from_millis(throttle_ms.into())))
    }

    fn request(&self, partitions: &[(&LedPartition, Offset)]) -> FetchRequest {
        let topics = by_topic(partitions.iter().map(|&(partition, offset)| {
            let item = FetchPartition::default()
                .with_partition(partition.name.partition)
                .with_current_leader_epoch(partition.epoch)
                .with_fetch_offset(offset)
                .with_partition_max_bytes(self.bytes);
            (partition, item)
        }));
        let topics = topics
            .into_iter()
            .map(|(name, items)| FetchTopic::default().with_topic(name).with_partitions(items));
        FetchRequest::default()
            .with_max_wait_ms(self.wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(self.bytes)
            .with_topics(topics.collect())
    }

    /// True if compaction has removed the last offsets of the log, as Kafka before 4.0 can. A broker also returns nothing while a
    /// read is slow or its memory is short. So its time index must have no record there, and it must serve the batches before them.
    async fn shows_end_gap(
        &self,
        client: &AdminClient,
        probe: GapProbe,
        first: &PartitionData,
    ) -> Result<bool, BackupError> {
        let (partition, offset) = self.partitions[0];
        let mut newest = -1;
        for query in [
            OffsetQuery::Time(0),
            OffsetQuery::Time(probe.max_timestamp.saturating_add(1)),
            OffsetQuery::MaxTimestamp,
        ] {
            match offsets(client, &[partition], query).await {
                Err(BackupError::Cluster(AdminError::Kafka(it)))
                    if it.code == ErrorCode::UnsupportedVersion => {}
                found => newest = found?[0].max(newest),
            }
        }
        if newest >= offset {
            return Ok(false);
        }
        let (start, _) = self.send(client, &[(partition, first.log_start_offset)]).await?;
        let first_batch = start[0].records.as_deref().and_then(BatchHeader::new);
        let serves_start = first_batch.is_some_and(|it| it.base_offset() < offset);
        let is_empty_log = probe.accepts_empty_log && newest < 0 && is_empty(&start[0]);
        let (last, throttle) = self.send(client, &self.partitions).await?;
        let is_unchanged =
            throttle.is_zero() && is_empty(&last[0]) && last[0].high_watermark == first.high_watermark;
        Ok((serves_start || is_empty_log) && is_unchanged)
    }
}

fn is_empty(data: &PartitionData) -> bool {
    data.error_code == 0 && data.records.as_ref().is_none_or(|it| it.is_empty())
}
