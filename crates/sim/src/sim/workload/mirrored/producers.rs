//! An idempotent producer that pipelines and retries until each batch is acknowledged, and a transactional producer.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;

use super::{SiteClient, connect};
use crate::env::Clock as _;
use crate::schema::api::{InitProducerIdRequest, ProduceRequest};
use crate::sim::mirror::history::Ack;
use crate::sim::model::{KEPT, OUTPUTS, Producer, Slot, Value, key_of};
use crate::sim::route::Routed;
use crate::sim::workload::transactional::{Protocol, Transactional, Unwell};
use crate::sim::workload::{Context, encode_value};
use crate::types::{ErrorCode, Ms};
use crate::wire::records::BatchBuilder;

const PRODUCE_VERSION: i16 = 11;
const INIT_PRODUCER_ID_VERSION: i16 = 4;

#[derive(Default)]
struct Idempotent {
    number: Producer,
    /// The producer id and epoch.
    identity: Option<(i64, i16)>,
    next: BTreeMap<Slot, u64>,
    /// The partition of the pending batches.
    slot: Slot,
    /// The sequence numbers of each batch that is not acknowledged.
    pending: VecDeque<Range<u64>>,
}

impl SiteClient {
    pub(super) async fn produce(mut self) {
        let number = self.history.lock().new_producer();
        let mut producer = Idempotent { number, ..Idempotent::default() };
        while let Err(error) = self.produce_until_error(&mut producer).await {
            self.note(&format!("producer {number}, {:?} {:?}: {error}", producer.slot, producer.pending));
            self.pause().await;
        }
    }

    async fn produce_until_error(&mut self, producer: &mut Idempotent) -> io::Result<()> {
        let mut client = connect(&self.cx, &[]).await?;
        let identity = match producer.identity {
            Some(identity) => identity,
            None => *producer.identity.insert(init_producer_id(&mut client).await?),
        };
        while !self.cx.is_finishing() || !producer.pending.is_empty() {
            if producer.pending.is_empty() {
                self.pause().await;
                self.draw_batches(producer);
            }
            if client.leader_of(producer.slot).is_none() {
                client.ask(&[producer.slot.0], false).await?;
            }
            self.send_pending(&mut client, producer, identity).await?;
        }
        Ok(())
    }

    fn draw_batches(&mut self, producer: &mut Idempotent) {
        let mut slots = self.history.lock().slots();
        slots.retain(|slot| slot.0 != OUTPUTS && !self.history.lock().left.contains(&(self.site, slot.0)));
        producer.slot = slots[self.rng.below(slots.len() as u64) as usize];
        let next = producer.next.entry(producer.slot).or_default();
        // A broker accepts any first sequence, and compaction keeps only the last batch of a producer.
        let in_flight = if *next == 0 || producer.slot.0 == KEPT { 1 } else { 1 + self.rng.below(3) };
        for _ in 0..in_flight {
            let first = *next;
            *next += 1 + self.rng.below(3);
            producer.pending.push_back(first..*next);
        }
    }

    async fn send_pending(
        &self,
        client: &mut Routed,
        producer: &mut Idempotent,
        (id, epoch): (i64, i16),
    ) -> io::Result<()> {
        let (slot, number) = (producer.slot, producer.number);
        let (leader, mut sent) = (client.leader(slot).await?, Vec::new());
        for sequences in &producer.pending {
            let mut batch = BatchBuilder::new(0).producer(id, epoch, sequences.start as i32);
            for sequence in sequences.clone() {
                let (key, value) =
                    (format!("{number}/{}", key_of(sequence)), encode_value((number, sequence), 0));
                batch.append(self.model.clock().now(), Some(key.as_bytes()), Some(value.as_bytes()));
            }
            let request = self.cx.produce_request(slot, batch.finish());
            sent.push((leader.send(PRODUCE_VERSION, &request).await?, sequences.clone()));
        }
        for (correlation_id, sequences) in sent {
            let response = leader.receive::<ProduceRequest>(PRODUCE_VERSION, correlation_id).await?;
            let result = response.responses.first().and_then(|it| it.partition_responses.first());
            let result = result.ok_or(io::ErrorKind::InvalidData)?;
            let error = ErrorCode::from_code(result.error_code).ok_or(io::ErrorKind::InvalidData)?;
            let what = format!("producer {number}, {slot:?} {sequences:?} via {}", leader.host);
            if error != ErrorCode::None {
                if error == ErrorCode::OutOfOrderSequenceNumber {
                    self.model.violated(format!("{what}: the acknowledged batch before it is lost"));
                } else if !error.is_retriable() {
                    self.model.violated(format!("{what}: {} {:?}", error.name(), result.error_message));
                }
                return Err(io::Error::other(error.name()));
            }
            producer.pending.pop_front();
            self.succeeded(&format!("{what}: offset {}", result.base_offset));
            let mut history = self.history.lock();
            *history.counts.acked.entry(number).or_default() += 1;
            for (sequence, offset) in sequences.zip(result.base_offset..) {
                let ack = Ack { site: self.site, offset: Some(offset) };
                history.acks.entry(slot).or_default().insert((number, sequence), ack);
            }
        }
        Ok(())
    }

    pub(super) async fn transact(mut self) {
        while let Err(error) = self.transact_until_error().await {
            self.note(&format!("transaction: {}", error.name()));
            self.pause().await;
        }
    }

    async fn transact_until_error(&mut self) -> Result<(), Unwell> {
        let protocol = if self.rng.chance(2) { Protocol::OneEpoch } else { Protocol::EpochEach };
        let mut producer = Transactional::begin(&self.cx, "writer", protocol).await?;
        let slots = self.cx.outputs();
        while !self.cx.is_finishing() {
            let value = (self.history.lock().new_producer(), 0);
            for slot in &slots {
                producer.write(*slot, &[encode_value(value, 0)]).await?;
                self.pause().await;
            }
            let commits = !self.rng.chance(3);
            self.history.lock().may_commit.extend(commits.then_some(value.0));
            producer.end(commits).await?;
            self.succeeded(&format!(
                "transaction {} {}",
                value.0,
                if commits { "commits" } else { "aborts" }
            ));
            if commits {
                let mut history = self.history.lock();
                history.counts.transactions += 1;
                for slot in &slots {
                    history
                        .acks
                        .entry(*slot)
                        .or_default()
                        .insert(value, Ack { site: self.site, offset: None });
                }
            }
            producer.settle().await?;
            self.pause().await;
        }
        Ok(())
    }
}

/// Writes one record with `acks=1`.
pub(in crate::sim) async fn write_to_leader(
    cx: &Context,
    slot: Slot,
    value: Value,
    now: Ms,
) -> io::Result<()> {
    let mut batch = BatchBuilder::new(0);
    batch.append(now, None, Some(encode_value(value, 0).as_bytes()));
    let request = cx.produce_request(slot, batch.finish()).with_acks(1);
    let response = connect(cx, &[slot.0]).await?.leader(slot).await?.call(PRODUCE_VERSION, &request).await?;
    let result = response.responses.first().and_then(|it| it.partition_responses.first());
    super::reader::check(result.ok_or(io::ErrorKind::InvalidData)?.error_code)
}

pub(in crate::sim) async fn init_producer_id(client: &mut Routed) -> io::Result<(i64, i16)> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_producer_id((-1).into())
        .with_producer_epoch(-1);
    let response = client.any().await?.call(INIT_PRODUCER_ID_VERSION, &request).await?;
    super::reader::check(response.error_code)?;
    Ok((response.producer_id.0, response.producer_epoch))
}
