//! Copies all partitions up to the ends of one cut: schedules the fetches, and hands their batches to the uploads.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::cut::Cut;
use super::fetch::{FetchPlan, FetchResult, GapProbe, PartitionResult};
use super::pacing::Pacing;
use super::stream::{Step, Stream};
use super::transactions::Markers;
use super::uploads::Uploads;
use crate::admin::AdminClient;
use crate::backup::{BackupError, Progress};
use crate::env::clock::at_or_never;
use crate::types::{NodeId, Offset};

const FETCHES_MAX: usize = 8;
/// The size limits of all fetches in flight.
const FETCHED_BYTES_MAX: usize = 16 << 20;
/// A leader reads the second while the first is on its way.
const FETCHES_PER_LEADER: usize = 2;
const PARTITIONS_PER_FETCH_MIN: usize = 16;
const PARTITIONS_PER_FETCH_MAX: usize = 1024;
/// A topic with this many new offsets gets objects of its own. Smaller increments share theirs.
const OWN_OBJECTS_OFFSETS: u64 = 10_000;
const WAIT_MS: i32 = 100;
/// Before Kafka 3.8, a read from remote storage expires with the wait of its request.
const TIERED_WAIT_MS: i32 = 5000;
const EMPTY_RESPONSE_PAUSE: Duration = Duration::from_millis(20);
/// After this many empty responses a partition is fetched alone, so that no other one can use up the size limit.
const MISSES_BEFORE_ALONE: u32 = 2;
/// A partition fails the pass after this many empty responses over this long.
const MISSES_MAX: u32 = 6;
const STALL_MAX: Duration = Duration::from_secs(15);
const THROTTLED_RESPONSES_MAX: u32 = 100;

/// What a run keeps from pass to pass.
pub(super) struct CopyState {
    /// In the order of [`Cut::partitions`].
    pub(super) streams: Vec<Stream>,
    pub(super) uploads: Uploads,
    pub(super) pacing: Pacing,
    pub(super) warnings: Vec<String>,
}

/// The partitions of one leader that are not being fetched.
struct Queue {
    /// The first ones are completed before others begin, which gives large chunks.
    partitions: VecDeque<usize>,
    fetches: usize,
    /// The number of partitions in the next fetch.
    width: usize,
    resume_at: Instant,
    throttled_responses: u32,
}

#[derive(Clone, Copy, Default)]
struct PartitionState {
    /// The time of the first of the consecutive empty responses, and their number.
    misses: Option<(Instant, u32)>,
    high_watermark: Offset,
    /// The part of the backlog that has not been reported as progress.
    unreported: u64,
}

struct Completed {
    leader: NodeId,
    partitions: Vec<usize>,
    sent_at: Instant,
    /// The time that it took beyond the wait that it allowed.
    elapsed: Duration,
    result: Result<FetchResult, BackupError>,
}

pub(super) struct Pass<'a> {
    client: &'a AdminClient,
    cut: &'a Cut,
    progress: &'a Progress,
    queues: BTreeMap<NodeId, Queue>,
    states: Vec<PartitionState>,
    /// The class of objects for each topic.
    classes: Vec<&'a str>,
    fetches: FuturesUnordered<BoxFuture<'a, Completed>>,
    pub(super) markers: Markers,
    pub(super) has_fetched: bool,
}

impl<'a> Pass<'a> {
    pub(super) fn new(
        client: &'a AdminClient,
        cut: &'a Cut,
        streams: &[Stream],
        progress: &'a Progress,
    ) -> Pass<'a> {
        let (mut queues, mut backlogs) = (BTreeMap::new(), vec![0_u64; cut.topics.len()]);
        for (at, (partition, stream)) in cut.partitions.iter().zip(streams).enumerate() {
            backlogs[partition.topic] = backlogs[partition.topic].saturating_add(stream.backlog());
            if !stream.is_complete() {
                let queue = queues.entry(partition.led.leader).or_insert_with(|| Queue {
                    partitions: VecDeque::new(),
                    fetches: 0,
                    width: PARTITIONS_PER_FETCH_MAX,
                    resume_at: Instant::now(),
                    throttled_responses: 0,
                });
                queue.partitions.push_back(at);
            }
        }
        progress.begin("Copying records", backlogs.iter().fold(0, |sum, it| sum.saturating_add(*it)));
        let classes = cut.topics.iter().zip(backlogs).map(|(topic, backlog)| {
            if backlog >= OWN_OBJECTS_OFFSETS {
                topic.point.name.as_str()
            } else {
                topic.retention_class.as_str()
            }
        });
        Pass {
            client,
            cut,
            progress,
            has_fetched: !queues.is_empty(),
            queues,
            states: streams
                .iter()
                .map(|it| PartitionState { unreported: it.backlog(), ..Default::default() })
                .collect(),
            classes: classes.collect(),
            fetches: FuturesUnordered::new(),
            markers: Markers::default(),
        }
    }

    /// Returns true when all streams are complete, and false at `pause_at`, after which it may be called again.
    pub(super) async fn advance(
        &mut self,
        copy: &mut CopyState,
        pause_at: Instant,
    ) -> Result<bool, BackupError> {
        loop {
            let resume_at = self.start_fetches(copy);
            if self.fetches.is_empty() && resume_at.is_none() {
                return Ok(true);
            }
            let has_capacity = !copy.uploads.is_full();
            tokio::select! {
                biased;
                Some(object) = copy.uploads.next() => copy.uploads.record(object).await?,
                () = sleep_until(pause_at) => return Ok(false),
                Some(completed) = self.fetches.next(), if has_capacity => self.complete(completed, copy)?,
                () = at_or_never(resume_at) => {}
            }
        }
    }

    /// Returns the time at which a fetch may begin that has to wait for a throttle.
    fn start_fetches(&mut self, copy: &CopyState) -> Option<Instant> {
        while self.fetches.len() < FETCHES_MAX {
            let ready = self
                .queues
                .iter()
                .filter(|(_, it)| it.fetches < FETCHES_PER_LEADER && !it.partitions.is_empty());
            let (&leader, queue) = ready.min_by_key(|(_, it)| it.resume_at)?;
            let resume_at = queue.resume_at.max(copy.pacing.resume_at);
            if resume_at > Instant::now() {
                return Some(resume_at);
            }
            self.start_fetch(leader, copy);
        }
        None
    }

    fn start_fetch(&mut self, leader: NodeId, copy: &CopyState) {
        let (client, cut, sent_at) = (self.client, self.cut, Instant::now());
        let bytes_max = FETCHED_BYTES_MAX / FETCHES_MAX.min(FETCHES_PER_LEADER * self.queues.len());
        let queue = self.queues.get_mut(&leader).expect("each leader has a queue");
        let (first, state) = (&copy.streams[queue.partitions[0]], self.states[queue.partitions[0]]);
        let is_alone = state.high_watermark > first.fetch_offset()
            && state.has_missed(MISSES_BEFORE_ALONE, Duration::ZERO);
        let share = queue.partitions.len().div_ceil(FETCHES_PER_LEADER - queue.fetches);
        let partitions: Vec<usize> =
            queue.partitions.drain(..if is_alone { 1 } else { share.min(queue.width) }).collect();
        // The leader that has waited longest goes next.
        (queue.fetches, queue.resume_at) = (queue.fetches + 1, sent_at);
        let (policy, is_overdue) = (first.bounds.policy, state.is_overdue());
        let may_end_with_gap = is_alone && !policy.is_tiered && (policy.is_compacted || is_overdue);
        let plan = FetchPlan {
            partitions: partitions
                .iter()
                .map(|at| (&cut.partitions[*at].led, copy.streams[*at].fetch_offset()))
                .collect(),
            bytes: copy.pacing.fetch_bytes(bytes_max as u64),
            wait_ms: if policy.is_tiered { TIERED_WAIT_MS } else { WAIT_MS },
            probe: may_end_with_gap
                .then_some(GapProbe { max_timestamp: first.max_timestamp, accepts_empty_log: is_overdue }),
        };
        self.fetches.push(Box::pin(async move {
            let result = plan.run(client).await;
            let elapsed =
                sent_at.elapsed().saturating_sub(Duration::from_millis(plan.wait_ms.unsigned_abs().into()));
            Completed { leader, partitions, sent_at, elapsed, result }
        }));
    }

    fn complete(&mut self, completed: Completed, copy: &mut CopyState) -> Result<(), BackupError> {
        let Completed { leader, partitions, sent_at, elapsed, result } = completed;
        let bytes = result.iter().flat_map(|it| &it.partitions).map(|it| match it {
            PartitionResult::Fetched(fetched) => fetched.records.len(),
            PartitionResult::StartMoved(_) => 0,
        });
        copy.pacing.charge(sent_at, elapsed, bytes.sum());
        let FetchResult { partitions: results, throttle } = result?;
        let mut advanced = Vec::new();
        for (at, result) in partitions.iter().zip(results) {
            advanced.push(self.apply(*at, result, copy)?);
        }
        let served = advanced.iter().filter(|it| **it).count();
        let queue = self.queues.get_mut(&leader).expect("each leader has a queue");
        queue.fetches -= 1;
        queue.width = (2 * served).clamp(PARTITIONS_PER_FETCH_MIN, PARTITIONS_PER_FETCH_MAX);
        let pause = if served == 0 { throttle.max(EMPTY_RESPONSE_PAUSE) } else { throttle };
        if !pause.is_zero() {
            queue.resume_at = Instant::now() + pause;
        }
        queue.throttled_responses =
            if served == 0 && !throttle.is_zero() { queue.throttled_responses + 1 } else { 0 };
        if queue.throttled_responses > THROTTLED_RESPONSES_MAX {
            return Err(BackupError::Unavailable(format!(
                "The quota of broker {leader} lets no fetch return records"
            )));
        }
        for (place, at) in partitions.into_iter().enumerate().rev() {
            let (stream, state) = (&copy.streams[at], &mut self.states[at]);
            // The size limit explains an empty result only behind a partition that has records.
            let is_crowded_out = place > 0 && served > 0 && state.high_watermark > stream.fetch_offset();
            if advanced[place] || is_crowded_out || !throttle.is_zero() {
                if !stream.is_complete() {
                    queue.partitions.push_front(at);
                }
            } else {
                state.miss(stream)?;
                queue.partitions.push_back(at);
            }
        }
        Ok(())
    }

    /// Returns true if the stream has advanced.
    fn apply(
        &mut self,
        at: usize,
        result: PartitionResult,
        copy: &mut CopyState,
    ) -> Result<bool, BackupError> {
        let (stream, state) = (&mut copy.streams[at], &mut self.states[at]);
        let offset = stream.fetch_offset();
        let step = match result {
            PartitionResult::StartMoved(start) => {
                stream.on_log_start(start);
                Step::Moved
            }
            PartitionResult::Fetched(fetched) => {
                state.high_watermark = fetched.high_watermark;
                if fetched.is_end_gap && state.is_overdue() {
                    copy.warnings.push(format!(
                        "Partition {} returns no records from offset {offset} to its end, and its time index has none. The \
                         point treats them as compacted.",
                        stream.name
                    ));
                }
                stream.on_fetched(&fetched, &mut self.markers).map_err(|why| {
                    BackupError::Rejected(format!(
                        "Cannot copy the batch after offset {offset} of {}: {why}",
                        stream.name
                    ))
                })?
            }
        };
        let mut bytes = 0;
        match step {
            Step::Nothing => return Ok(false),
            Step::Moved => {}
            Step::Store { stream: id, offsets, records } => {
                copy.uploads.push(
                    self.classes[self.cut.partitions[at].topic],
                    &stream.name,
                    id,
                    offsets,
                    &records,
                );
                bytes = records.len() as u64;
            }
        }
        let done = state.unreported.saturating_sub(stream.backlog());
        (state.misses, state.unreported) = (None, state.unreported - done);
        self.progress.advance(done, bytes);
        Ok(true)
    }
}

impl PartitionState {
    fn has_missed(&self, count: u32, time: Duration) -> bool {
        self.misses.is_some_and(|(since, misses)| misses >= count && since.elapsed() >= time)
    }

    /// True halfway to a stall.
    fn is_overdue(&self) -> bool {
        self.has_missed(MISSES_MAX / 2, STALL_MAX / 2)
    }

    fn miss(&mut self, stream: &Stream) -> Result<(), BackupError> {
        let (since, count) = self.misses.unwrap_or((Instant::now(), 0));
        self.misses = Some((since, count + 1));
        if !self.has_missed(MISSES_MAX, STALL_MAX) {
            return Ok(());
        }
        let (name, offset, end) = (&stream.name, stream.fetch_offset(), stream.bounds.end);
        Err(BackupError::Unavailable(if (0..=offset).contains(&self.high_watermark) {
            format!(
                "The high watermark of partition {name} stays at {}, below its log end offset {end}. Check its ISR and \
                 min.insync.replicas",
                self.high_watermark
            )
        } else {
            format!("Partition {name} returns no records at offset {offset}, although its log ends at {end}")
        }))
    }
}
