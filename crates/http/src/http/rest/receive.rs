//! Acquires records of a share group for an HTTP worker, with a long poll.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::response::Response;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::call::{Call, PooledClient, REQUEST_TIMEOUT};
use super::error::RestError;
use super::formats::Format;
use super::json;
use super::limits::Quota;
use super::memberships::{self, Member};
use super::receipts::{Lock, RECEIPTS_MAX};
use super::render::{BATCH_BYTES_MAX, Renderer};
use super::routes::Input;
use super::watchers::{self, Awaited};
use crate::admin::proxy::{QueueTarget, TopicRoute};
use crate::admin::record::StoredRecord;
use crate::admin::share_consumer::{Acknowledgement, Delivery};
use crate::schema::api::share_fetch_request::AcknowledgementBatch;
use crate::types::{Backoff, NodeId, PartitionIndex};

/// The first request to a cluster waits for the internal topics.
const JOIN_TIME: Duration = Duration::from_secs(10);
/// Even without a timeout, a request retries this long on a partition that is busy or fails, as it does while the group's state loads.
const LOAD_TIME: Duration = Duration::from_secs(2);

/// What asking the leaders has brought.
enum Sweep {
    Received(Response),
    /// Only transaction markers or compacted offsets were acquired, and records may follow them.
    Advanced,
    /// No partition has a record for the group.
    Empty,
    /// A partition was skipped, or has failed.
    Incomplete(Option<RestError>),
}

struct Receiver<'a> {
    call: &'a Call,
    group: Arc<str>,
    route: Arc<TopicRoute>,
    member: &'a Member,
    format: Format,
    records_max: i32,
    lock_timeout_ms: i32,
}

pub(super) async fn receive(call: Call, input: &Input<'_>) -> Result<Response, RestError> {
    let (began, timeout, format) = (Instant::now(), input.timeout()?, Format::of_response(input)?);
    let records_max = input.number("max_records", 1..=RECEIPTS_MAX as i64)?.unwrap_or(1) as i32;
    let group = Arc::<str>::from(&*input.group);
    let route = Box::pin(call.route(&*call.client(Quota::Fetch)?, &input.topic, None, false)).await?;
    let member =
        Box::pin(memberships::join(&call, &group, &route.name, began + timeout.max(JOIN_TIME))).await?;
    let mut receiver =
        Receiver { call: &call, group, route, member: &member.0, format, records_max, lock_timeout_ms: 0 };
    let (deadline, loaded_by, mut failing_since) = (began + timeout, Instant::now() + LOAD_TIME, None);
    let (mut backoff, mut slot, mut woken_by) =
        (Backoff::new(Duration::from_millis(2), Duration::from_millis(500)), None, None);
    loop {
        let (is_complete, failure) = match Box::pin(receiver.sweep(woken_by)).await {
            Ok(Sweep::Received(response)) => {
                memberships::stay_for_lock(&call, &input.group, &input.topic);
                return Ok(response);
            }
            Ok(Sweep::Advanced) if began.elapsed() < REQUEST_TIMEOUT.max(timeout) && !call.must_end() => {
                continue;
            }
            Ok(Sweep::Advanced) => {
                return Err(RestError::unavailable("The group is still passing offsets that have no record"));
            }
            Ok(Sweep::Empty) => (true, None),
            Ok(Sweep::Incomplete(failure)) => (false, failure),
            Err(error) if error.is_retriable() && error.status() != 429 => (false, Some(error)),
            Err(error) => return Err(error),
        };
        failing_since = failure.as_ref().and(failing_since.or(Some(Instant::now().min(deadline))));
        let retry_until = failing_since.map_or(loaded_by, |since| loaded_by.max(since + LOAD_TIME));
        let deadline = if is_complete { deadline } else { deadline.max(retry_until) };
        if Instant::now() < deadline && call.server.drain.begun.is_given() {
            // An empty response would tell the worker that the queue was empty for its whole timeout.
            return Err(RestError::unavailable("The broker is stopping"));
        }
        if Instant::now() >= deadline || call.must_end() {
            return failure.map_or_else(|| Ok(receiver.response(Vec::new())), Err);
        }
        if slot.is_none() {
            slot = Some(call.waiting_slot()?);
        }
        // Another worker may have taken the record, and a watcher that fails must not make the request spin.
        if !is_complete || woken_by.is_some() {
            call.wait_until(deadline, sleep(backoff.next(&mut call.server.env.seeds.rng()))).await;
        }
        woken_by = if is_complete { call.wait_until(deadline, receiver.await_record()).await } else { None };
    }
}

impl Receiver<'_> {
    fn leaders(&self) -> Vec<(NodeId, Vec<PartitionIndex>)> {
        let by_leader =
            self.route.by_leader((0..self.route.leaders.len() as PartitionIndex).map(|it| (it, ())));
        by_leader
            .into_iter()
            .map(|(leader, led)| (leader, led.into_iter().map(|it| it.0).collect()))
            .collect()
    }

    async fn await_record(&self) -> NodeId {
        let _first = self.member.first_in_line.acquire().await;
        let awaited = self.leaders().into_iter().map(|(leader, partitions)| {
            (leader, Awaited::Jobs { group: Arc::clone(&self.group), partitions })
        });
        watchers::first_of(self.call, &self.route, awaited.collect()).await
    }

    /// Asks one leader after the other, because records that are acquired and not handed out would lose a delivery attempt.
    async fn sweep(&mut self, first: Option<NodeId>) -> Result<Sweep, RestError> {
        let call = self.call;
        call.check_response_memory()?;
        let mut turn = call.fetch_turn().await;
        let client = call.client(Quota::Fetch)?;
        self.route = turn.unless_stalled(client.route(&self.route.name, false)).await?;
        turn.unless_stalled(self.member.schema_outage.check(call, &client.admin, &self.route.name)).await?;
        let (mut leaders, rotation) = (self.leaders(), call.server.rotation.fetch_add(1, Ordering::Relaxed));
        let count = leaders.len();
        let start = leaders.iter().position(|it| Some(it.0) == first).unwrap_or(rotation % count);
        leaders.rotate_left(start);
        let mut sweep = Sweep::Empty;
        for (leader, mut partitions) in leaders {
            let first = rotation / count % partitions.len();
            partitions.rotate_left(first);
            let holder = call.server.env.seeds.rng().kafka_uuid();
            let (route, group, name) =
                (Arc::clone(&self.route), Arc::clone(&self.group), holder.simple().to_string());
            let (target, is_check_due) = (
                QueueTarget { group: &group, route: &route, leader, holder: &name },
                self.member.is_check_due(leader),
            );
            let error = match turn
                .unless_stalled(client.acquire(target, &partitions, self.records_max, is_check_due))
                .await
            {
                Ok(acquired) => {
                    self.lock_timeout_ms = acquired.lock_timeout_ms;
                    if is_check_due {
                        self.member.note_check(leader);
                    }
                    let (is_complete, has_advanced) = (acquired.is_complete, !acquired.deliveries.is_empty());
                    if let Some(response) = turn
                        .unless_stalled(self.hand_out(&client, target, holder, acquired.deliveries))
                        .await?
                    {
                        return Ok(Sweep::Received(response));
                    }
                    client.check_throttle()?;
                    if has_advanced {
                        sweep = Sweep::Advanced;
                    } else if !is_complete && matches!(sweep, Sweep::Empty) {
                        sweep = Sweep::Incomplete(None);
                    }
                    acquired.error
                }
                Err(error) => Some(error),
            };
            match error.map(RestError::from) {
                Some(error) if error.is_retriable() && matches!(sweep, Sweep::Advanced) => {}
                Some(error) if error.is_retriable() => sweep = Sweep::Incomplete(Some(error)),
                Some(error) => return Err(error),
                None => {}
            }
        }
        Ok(sweep)
    }

    /// Returns `None` if the acquired offsets have no records.
    async fn hand_out(
        &self,
        client: &PooledClient,
        target: QueueTarget<'_>,
        holder: Uuid,
        deliveries: Vec<Delivery>,
    ) -> Result<Option<Response>, RestError> {
        if deliveries.is_empty() {
            return Ok(None);
        }
        let bytes = deliveries.iter().map(Delivery::bytes).sum();
        let lock = Lock { holder, topic: self.route.id, partition: 0 };
        let pending = Pending {
            lock,
            deliveries: deliveries.into_iter().map(|it| (it, Vec::new())).collect(),
            error: None,
        };
        let (renderer, pending) = Renderer::new(self.format, &self.route.name)
            .reporting_to(&self.member.schema_outage)
            .run(self.call, &client.admin, bytes, pending, write_pending)
            .await?;
        for (delivery, mut batches) in pending.deliveries {
            // No worker gets a receipt for a transaction marker or a compacted offset. If this fails, their locks expire.
            batches.retain(|it| it.acknowledge_types != [HELD as i8]);
            if !batches.is_empty() {
                _ = client.acknowledge(target, delivery.partition.partition, batches).await;
            }
        }
        match pending.error {
            _ if renderer.count > 0 => Ok(Some(self.response(renderer.out))),
            Some(why) => Err(RestError::new(422, why)),
            None => Ok(None),
        }
    }

    fn response(&self, records: Vec<u8>) -> Response {
        let end = format!("],\"lock_timeout_ms\":{}}}\n", self.lock_timeout_ms);
        json::response(
            200,
            self.call.unsent([b"{\"records\":[", &records[..], end.as_bytes()].concat(), None),
        )
    }
}

/// Marks the records that the worker acknowledges itself.
const HELD: Acknowledgement = Acknowledgement::Accept;

struct Pending {
    lock: Lock,
    deliveries: Vec<(Delivery, Vec<AcknowledgementBatch>)>,
    error: Option<String>,
}

fn write_pending(renderer: &mut Renderer, pending: &mut Pending) {
    let mut buffer = Vec::new();
    for (delivery, batches) in pending.deliveries.iter_mut().filter(|it| !it.0.is_done()) {
        let lock = Lock { partition: delivery.partition.partition, ..pending.lock };
        let mut write = |record: &StoredRecord<'_>, delivery_count: i16| {
            renderer.is_ready(record).then(|| {
                json::put(&mut renderer.out, if renderer.count == 0 { "" } else { "," });
                renderer.begin_record(lock.partition, record);
                let receipt = lock.receipt(record.offset);
                json::put(
                    &mut renderer.out,
                    &format!(",\"delivery_count\":{delivery_count},\"receipt\":\"{receipt}\"}}"),
                );
                HELD
            })
        };
        pending.error =
            delivery.read(&mut buffer, BATCH_BYTES_MAX, batches, &mut write).err().or(pending.error.take());
        if renderer.has_stopped() {
            return;
        }
    }
}
