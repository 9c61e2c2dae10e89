//! Reads partitions from their positions, for a long poll or a stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::call::{Call, PooledClient};
use super::error::RestError;
use super::formats::Format;
use super::limits::Quota;
use super::render::{BATCH_BYTES_MAX, Renderer};
use super::routes::Input;
use super::watchers::{self, Awaited};
use crate::admin::AdminError;
use crate::admin::proxy::{ReadLimits, TopicRoute, read_records};
use crate::admin::record::StoredRecord;
use crate::http::shared_bytes::Reservation;
use crate::schema::api::fetch_response::PartitionData;
use crate::types::{Backoff, ErrorCode, Offset, PartitionIndex};

const PAUSE_MIN: Duration = Duration::from_millis(5);
/// A new leader is noticed within this time.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The next offset of each partition.
pub(super) type Positions = BTreeMap<PartitionIndex, Offset>;

/// Writes a record. The positions are those after it.
pub(super) type WriteRecord =
    fn(&mut Renderer, &Positions, &Arc<TopicRoute>, PartitionIndex, &StoredRecord<'_>);

#[derive(Clone, Copy)]
pub(super) enum Start {
    Earliest,
    Latest,
    At(Offset),
}

impl Start {
    pub(super) fn of(input: &Input<'_>) -> Result<Option<Start>, RestError> {
        let parse = |text| match text {
            "earliest" => Ok(Start::Earliest),
            "latest" => Ok(Start::Latest),
            number => match number.parse() {
                Ok(offset) if offset >= 0 && input.partition.is_some() => Ok(Start::At(offset)),
                _ => Err(RestError::bad_request(
                    "Invalid offset: use earliest, latest, or for one partition a number that is not negative",
                )),
            },
        };
        input.parameter("offset").map(parse).transpose()
    }
}

pub(super) struct LogReader {
    pub(super) call: Call,
    pub(super) route: Arc<TopicRoute>,
    pub(super) positions: Positions,
    format: Format,
    read_committed: bool,
    /// Rotates the partitions, because the first ones can fill a response.
    round: usize,
    lacks_memory: bool,
    /// Paces the attempts that bring no records.
    backoff: Backoff,
    was_woken: bool,
}

/// What one round of fetches has brought.
pub(super) struct Round {
    pub(super) renderer: Renderer,
    pub(super) memory: Option<Reservation>,
    /// True if a position has moved, also over records that are not shown.
    pub(super) has_advanced: bool,
    /// A partition whose position is outside its log, and the offsets of that log.
    pub(super) out_of_range: Option<(PartitionIndex, Offset, Offset)>,
    /// The most serious error. Other partitions may have records.
    pub(super) error: Option<RestError>,
}

/// The fetched records that remain to be written.
struct Pending {
    fetched: Vec<(PartitionIndex, PartitionData)>,
    positions: Positions,
    route: Arc<TopicRoute>,
    read_committed: bool,
    limits: (usize, usize),
    write: WriteRecord,
    error: Option<RestError>,
}

impl LogReader {
    /// A reader without positions.
    pub(super) async fn new(call: Call, input: &Input<'_>) -> Result<LogReader, RestError> {
        let format = Format::of_response(input)?;
        let read_committed = match input.parameter("isolation") {
            None | Some("read_committed") => true,
            Some("read_uncommitted") => false,
            Some(_) => {
                return Err(RestError::bad_request(
                    "Invalid isolation: use read_committed or read_uncommitted",
                ));
            }
        };
        let route = {
            let mut turn = call.fetch_turn().await;
            let client = call.client(Quota::Fetch)?;
            turn.unless_stalled(Box::pin(call.route(&client, &input.topic, input.partition, false))).await?
        };
        let (positions, backoff) = (Positions::new(), Backoff::new(PAUSE_MIN, PAUSE_MAX));
        Ok(LogReader {
            call,
            route,
            positions,
            format,
            read_committed,
            round: 0,
            lacks_memory: false,
            backoff,
            was_woken: false,
        })
    }

    pub(super) async fn seek(
        &mut self,
        partitions: &[PartitionIndex],
        start: Start,
    ) -> Result<(), RestError> {
        if let Start::At(offset) = start {
            self.positions.extend(partitions.iter().map(|it| (*it, offset)));
            return Ok(());
        }
        let mut turn = self.call.fetch_turn().await;
        let client = self.call.client(Quota::Fetch)?;
        self.positions.extend(match start {
            Start::Latest => {
                turn.unless_stalled(Box::pin(client.end_offsets(
                    &self.route,
                    partitions,
                    self.read_committed,
                )))
                .await?
            }
            _ => turn.unless_stalled(Box::pin(client.start_offsets(&self.route, partitions))).await?,
        });
        Ok(())
    }

    /// Fetches without waiting, and writes records up to `limits`, which are a size and a count. After an error, no position has moved.
    pub(super) async fn read(
        &mut self,
        limits: (usize, usize),
        write: WriteRecord,
    ) -> Result<Round, RestError> {
        let call = &self.call;
        // Small responses need no memory, so only a reader that has already had to drop records waits for it.
        if self.lacks_memory {
            call.check_response_memory()?;
        }
        let mut turn = call.fetch_turn().await;
        let client = call.client(Quota::Fetch)?;
        let route = turn.unless_stalled(client.route(&self.route.name, false)).await?;
        if route.id != self.route.id {
            return Err(recreated(&route));
        }
        (self.route, self.round) = (route, self.round + 1);
        let (mut fetched, mut errors, mut out_of_range) = (Vec::new(), Vec::new(), None);
        for (partition, result) in turn.unless_stalled(self.fetch(&client, limits.0)).await {
            match result {
                Ok(data) => fetched.extend(
                    data.records.as_ref().is_some_and(|it| !it.is_empty()).then_some((partition, data)),
                ),
                Err(AdminError::Kafka(error)) if error.code == ErrorCode::OffsetOutOfRange => {
                    out_of_range = Some(partition)
                }
                Err(error) => errors.push(RestError::from(error)),
            }
        }
        if fetched.is_empty() {
            client.check_throttle()?;
        }
        let out_of_range = match out_of_range {
            Some(partition) => {
                let (route, partitions) = (&self.route, [partition]);
                let start = turn.unless_stalled(Box::pin(client.start_offsets(route, &partitions))).await?;
                let end =
                    turn.unless_stalled(Box::pin(client.end_offsets(route, &partitions, false))).await?;
                Some((partition, start[0].1, end[0].1))
            }
            None => None,
        };
        let bytes = fetched.iter().filter_map(|it| it.1.records.as_ref()).map(|it| it.len()).sum();
        let memory = call.reserve_response(bytes);
        self.lacks_memory = memory.is_err();
        let memory = memory?;
        let first = self.round % fetched.len().max(1);
        fetched.rotate_left(first);
        let (positions, route, read_committed) =
            (self.positions.clone(), Arc::clone(&self.route), self.read_committed);
        let pending = Pending { fetched, positions, route, read_committed, limits, write, error: None };
        let rendering = Renderer::new(self.format, &self.route.name).run(
            call,
            &client.admin,
            bytes,
            pending,
            write_pending,
        );
        let (renderer, pending) = turn.unless_stalled(rendering).await?;
        let has_advanced = pending.positions != self.positions;
        self.positions = pending.positions;
        if has_advanced {
            self.backoff.reset();
            self.was_woken = false;
        }
        let error = errors.into_iter().chain(pending.error).min_by_key(RestError::is_retriable);
        Ok(Round { renderer, memory, has_advanced, out_of_range, error })
    }

    /// Fetches from all leaders at once.
    async fn fetch(
        &self,
        client: &PooledClient,
        bytes_max: usize,
    ) -> Vec<(PartitionIndex, Result<PartitionData, AdminError>)> {
        let leaders = self.route.by_leader(self.positions.clone());
        let bytes = i32::try_from(bytes_max.div_ceil(leaders.len().max(1))).unwrap_or(i32::MAX);
        let (limits, mut calls) =
            (ReadLimits { wait_ms: 0, bytes, read_committed: self.read_committed }, Vec::new());
        for (leader, mut positions) in leaders {
            let first = self.round % positions.len();
            positions.rotate_left(first);
            calls.push(Box::pin(async move {
                client
                    .fetch(&self.route, leader, &positions, limits)
                    .await
                    .unwrap_or_else(|error| vec![(positions[0].0, Err(error))])
            }));
        }
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Waits until there may be new records. After a failure it only pauses, so that the next read finds a new leader.
    pub(super) async fn wait(&mut self, deadline: Instant, failure: Option<&RestError>) {
        let throttle = failure.filter(|it| it.code == 429).and_then(|it| it.retry_after);
        // A watcher that wakes the reader in vain must not make it spin.
        if failure.is_some() || std::mem::take(&mut self.was_woken) {
            let pause = throttle.unwrap_or_else(|| self.backoff.next(&mut self.call.server.env.seeds.rng()));
            self.call.wait_until(deadline, sleep(pause)).await;
        }
        if failure.is_none() {
            let (read_committed, mut awaited) = (self.read_committed, Vec::new());
            for (leader, positions) in self.route.by_leader(self.positions.clone()) {
                awaited.push((leader, Awaited::Records { positions, read_committed }));
            }
            self.was_woken = self
                .call
                .wait_until(deadline, watchers::first_of(&self.call, &self.route, awaited))
                .await
                .is_some();
        }
    }
}

fn write_pending(renderer: &mut Renderer, pending: &mut Pending) {
    let Pending { fetched, positions, route, read_committed, limits: (bytes_max, records_max), write, error } =
        pending;
    let mut buffer = Vec::new();
    while let Some((partition, data)) = fetched.last() {
        let Some(mut position) = positions.get(partition).copied() else { return };
        let mut is_full = false;
        let mut take = |record: &StoredRecord<'_>| {
            is_full =
                renderer.count > 0 && (renderer.out.len() >= *bytes_max || renderer.count >= *records_max);
            let is_taken = !is_full && renderer.is_ready(record);
            if is_taken {
                positions.insert(*partition, record.offset + 1);
                write(renderer, positions, route, *partition, record);
            }
            is_taken
        };
        let read = read_records(
            data.clone(),
            *read_committed,
            &mut position,
            Offset::MAX,
            &mut buffer,
            BATCH_BYTES_MAX,
            &mut take,
        );
        positions.insert(*partition, position);
        if let Err(why) = read {
            *error = Some(RestError::new(
                422,
                format!("Cannot read {} at offset {position}: {why}", route.partition(*partition)),
            ));
        }
        if is_full || renderer.has_stopped() {
            return;
        }
        fetched.pop();
    }
}

pub(super) fn recreated(route: &TopicRoute) -> RestError {
    let why = format!(
        "Topic {} was recreated, or belongs to another cluster, so the offsets do not apply. Start again without them",
        route.name
    );
    RestError::new(RestError::RECREATED_TOPIC, why)
}

pub(super) fn outside_log(
    route: &TopicRoute,
    offset: Offset,
    (partition, start, end): (PartitionIndex, Offset, Offset),
) -> RestError {
    RestError::new(
        RestError::OUT_OF_RANGE,
        format!("Offset {offset} is outside {}: use {start} to {end}", route.partition(partition)),
    )
}
