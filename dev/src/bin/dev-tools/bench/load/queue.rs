//! The workers of a share group. Each acknowledges its records with its next fetch, as the Java client does.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ottla::schema::api::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ottla::schema::api::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla::schema::api::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use ottla::schema::api::share_fetch_response::{AcquiredRecords, PartitionData};
use ottla::schema::{api, text};
use uuid::Uuid;

use super::wrong;
use crate::bench::client::{Client, Topic, until};

/// The Java client's `max.poll.records`.
const POLL_RECORDS: i32 = 500;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const GROUP_RESOURCE: i8 = 32;
/// A run fails after this long without an acknowledgement.
const STALL_MAX: Duration = Duration::from_secs(60);

/// A new share group with its start offsets at 0.
pub(crate) struct Queue {
    address: SocketAddr,
    group: String,
    topic_id: Uuid,
    partitions: i32,
    /// If set, every tenth record is released at its first delivery.
    has_failures: bool,
    /// How long a worker takes for each record that it accepts.
    job_time: Duration,
    /// The records that the broker has confirmed as accepted at their first delivery, and as accepted at a later one.
    pub(crate) accepted: [AtomicU64; 2],
    is_over: AtomicBool,
}

impl Queue {
    pub(crate) fn create(
        address: SocketAddr,
        topic: &Topic,
        group: String,
        backoff_ms: Option<u32>,
        job_time: Duration,
    ) -> io::Result<Queue> {
        let mut client = Client::connect(address)?;
        client.coordinated(&group)?;
        let partition = |index| AlterShareGroupOffsetsRequestPartition::default().with_partition_index(index);
        let offsets = AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(text(&topic.name).into())
            .with_partitions((0..topic.partitions).map(partition).collect());
        let request = api::AlterShareGroupOffsetsRequest::default()
            .with_group_id(text(&group).into())
            .with_topics(vec![offsets]);
        let topic_id = until(STALL_MAX, Duration::from_millis(50), || {
            let response = client.call(0, &request)?;
            let altered =
                response.responses.first().filter(|it| it.partitions.iter().all(|it| it.error_code == 0));
            altered
                .map(|it| it.topic_id)
                .ok_or_else(|| wrong(format!("AlterShareGroupOffsets: {response:?}")))
        })?;
        if let Some(ms) = backoff_ms {
            let settings =
                [("share.release.backoff.mode", "fixed"), ("share.release.backoff.ms", &ms.to_string())];
            let config =
                |(key, value)| AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
            let resource = AlterConfigsResource::default()
                .with_resource_type(GROUP_RESOURCE)
                .with_resource_name(text(&group))
                .with_configs(settings.map(config).into());
            let request = api::IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
            if let Some(failed) = client.call(1, &request)?.responses.iter().find(|it| it.error_code != 0) {
                return Err(wrong(format!("the broker has no back-off: {:?}", failed.error_message)));
            }
        }
        let (partitions, has_failures) = (topic.partitions, backoff_ms.is_some());
        let (accepted, is_over) = Default::default();
        Ok(Queue { address, group, topic_id, partitions, has_failures, job_time, accepted, is_over })
    }

    /// Runs `workers` while `main` runs. Each worker passes what it has received to `on_delivery`.
    pub(crate) fn with_workers<T>(
        &self,
        workers: i32,
        on_delivery: &(impl Fn(&PartitionData) -> io::Result<()> + Sync),
        main: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        std::thread::scope(|scope| {
            let work = move |worker| self.work(worker, workers, on_delivery).inspect_err(|_| self.end());
            let threads: Vec<_> = (0..workers).map(|worker| scope.spawn(move || work(worker))).collect();
            let result = main();
            self.end();
            for thread in threads {
                thread.join().map_err(|_| wrong("a worker panicked"))??;
            }
            result
        })
    }

    fn end(&self) {
        self.is_over.store(true, Relaxed);
    }

    /// Waits until the counter with this index in [`Queue::accepted`] is exactly `records`.
    pub(crate) fn wait_for(&self, index: usize, records: u64) -> io::Result<()> {
        let mut progress = (0, Instant::now());
        loop {
            match self.accepted[index].load(Relaxed) {
                accepted if accepted == records => return Ok(()),
                accepted
                    if accepted > records
                        || self.is_over.load(Relaxed)
                        || progress.1.elapsed() > STALL_MAX =>
                {
                    return Err(wrong(format!("{accepted} of {records} records were accepted")));
                }
                accepted if accepted > progress.0 => progress = (accepted, Instant::now()),
                _ => {}
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    fn work(
        &self,
        worker: i32,
        workers: i32,
        on_delivery: &impl Fn(&PartitionData) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut client = Client::connect(self.address)?;
        // The assignor spreads the partitions evenly, and gives each member at least one.
        let shares = workers.min(self.partitions);
        let assigned = (0..self.partitions).filter(|index| index % shares == worker % shares);
        let mut partitions: Vec<_> = assigned
            .map(|partition_index| FetchPartition { partition_index, ..FetchPartition::default() })
            .collect();
        let mut unconfirmed = [0, 0];
        for epoch in (0..).take_while(|_| !self.is_over.load(Relaxed)) {
            let named = std::mem::take(&mut partitions);
            let topic =
                (!named.is_empty()).then_some(FetchTopic { topic_id: self.topic_id, partitions: named });
            let request = api::ShareFetchRequest {
                group_id: Some(text(&self.group).into()),
                member_id: Some(text(&format!("worker-{worker}"))),
                share_session_epoch: epoch,
                max_wait_ms: 500,
                min_bytes: 1,
                max_bytes: 50 << 20,
                max_records: POLL_RECORDS,
                batch_size: POLL_RECORDS,
                topics: topic.into_iter().collect(),
                ..api::ShareFetchRequest::default()
            };
            let response = client.call(1, &request)?;
            let results = || response.responses.iter().flat_map(|topic| &topic.partitions);
            let codes = results().flat_map(|it| [it.error_code, it.acknowledge_error_code]);
            if let Some(code) = codes.chain([response.error_code]).find(|code| *code != 0) {
                return Err(wrong(format!("ShareFetch: error {code}")));
            }
            for (counter, records) in self.accepted.iter().zip(std::mem::take(&mut unconfirmed)) {
                counter.fetch_add(records, Relaxed);
            }
            for result in results().filter(|it| !it.acquired_records.is_empty()) {
                on_delivery(result)?;
                let batches =
                    result.acquired_records.iter().map(|range| self.verdict(range, &mut unconfirmed));
                partitions.push(FetchPartition {
                    partition_index: result.partition_index,
                    acknowledgement_batches: batches.collect(),
                    ..FetchPartition::default()
                });
            }
            std::thread::sleep(self.job_time * unconfirmed.iter().sum::<u64>() as u32);
        }
        Ok(())
    }

    fn verdict(&self, range: &AcquiredRecords, accepted: &mut [u64; 2]) -> AcknowledgementBatch {
        let (first_offset, last_offset, is_first) =
            (range.first_offset, range.last_offset, range.delivery_count == 1);
        let kind = |offset| if offset % 10 == 0 { RELEASE } else { ACCEPT };
        let acknowledge_types: Vec<i8> = if self.has_failures && is_first {
            (first_offset..=last_offset).map(kind).collect()
        } else {
            vec![ACCEPT]
        };
        let released = acknowledge_types.iter().filter(|kind| **kind == RELEASE).count() as u64;
        accepted[usize::from(!is_first)] += (last_offset - first_offset + 1) as u64 - released;
        AcknowledgementBatch { first_offset, last_offset, acknowledge_types }
    }
}
