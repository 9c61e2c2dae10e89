//! Plain, idempotent and transactional writes.

use std::io;

use super::LedgerClient;
use crate::sim::backup::ledger::{
    COMPACTED, Content, INPUT, LogId, NEVER, OffsetCommit, RECREATED, RecordId, SentRecord, Span, Transaction,
};
use crate::sim::model::Slot;
use crate::sim::route::Routed;
use crate::sim::workload::mirrored::{init_producer_id, reader};
use crate::sim::workload::transactional::{Protocol, Transactional, Unwell};
use crate::types::{Offset, Rng};
use crate::wire::records::BatchBuilder;

/// The first version with topic ids, so that a record cannot reach a recreated topic unnoticed.
const PRODUCE_VERSION: i16 = 13;
const IDEMPOTENT_ATTEMPTS: usize = 8;
const PARTITIONS_PER_TRANSACTION_MAX: u64 = 4;

/// Some keys are rare, so that their last value is old.
fn draw_key(rng: &mut Rng) -> u64 {
    let bound = 1 + rng.below(12);
    rng.below(bound)
}

fn append_all(records: &[Content], mut batch: BatchBuilder) -> BatchBuilder {
    for Content { id, key, value, timestamp } in records {
        let id = id.to_be_bytes();
        batch.append_with_headers(*timestamp, Some(key), value.as_deref(), &[(b"id", Some(&id))]);
    }
    batch
}

fn to_io(error: Unwell) -> io::Error {
    io::Error::other(error.name())
}

impl LedgerClient {
    /// Enters the records of a new batch in the ledger.
    fn draw_records(
        &mut self,
        slot: Slot,
        log: LogId,
        acks: i16,
        transaction: Option<usize>,
    ) -> Vec<Content> {
        let (timestamp, mut ledger, mut records) = (self.now(), self.ledger.lock(), Vec::new());
        for _ in 0..=self.rng.below(3) {
            let (id, is_compacted) = (ledger.records.len(), slot.0 == COMPACTED);
            // In a restored topic, a key of its own keeps a record from replacing a restored one.
            let is_restored = ledger.topics.get(&slot.0).is_none_or(|lives| lives[0].id != log.0);
            let has_shared_key = is_compacted && !is_restored;
            let key = if has_shared_key { format!("k{}", draw_key(&mut self.rng)) } else { format!("r{id}") };
            let value = (!(has_shared_key && self.rng.chance(4))).then(|| vec![id as u8; id % 100]);
            let content = Content { id, key: key.into_bytes(), value, timestamp };
            records.push(content.clone());
            let record = SentRecord {
                content,
                log,
                acked_at: NEVER,
                offset: None,
                acks,
                is_durable: false,
                transaction,
            };
            ledger.records.push(record);
            transaction.into_iter().for_each(|index| ledger.transactions[index].records.push(id));
        }
        records
    }

    /// A negative `base_offset` is unknown.
    fn acknowledge(&self, slot: Slot, records: &[Content], base_offset: Offset) -> Vec<RecordId> {
        let (ids, mut ledger) = (Vec::from_iter(records.iter().map(|it| it.id)), self.ledger.lock());
        for (id, offset) in ids.iter().zip(base_offset..) {
            let record = &mut ledger.records[*id];
            record.acked_at = self.now();
            record.offset = (base_offset >= 0).then_some(offset).or(record.offset);
            record.is_durable |= record.acks == -1;
        }
        ledger.acked_batches += 1;
        self.model.note(format!("records {ids:?} are acknowledged at offset {base_offset} of {slot:?}"));
        ids
    }

    async fn send(
        &mut self,
        mut client: Routed,
        slot: Slot,
        log: LogId,
        batch: &[u8],
        acks: i16,
    ) -> io::Result<Offset> {
        let mut request = self.cx.produce_request(slot, batch.to_vec()).with_acks(acks);
        request.topic_data[0].topic_id = log.0;
        let response = client.leader(slot).await?.call(PRODUCE_VERSION, &request).await?;
        let result = response.responses.first().and_then(|it| it.partition_responses.first());
        let result = result.ok_or(io::ErrorKind::InvalidData)?;
        reader::check(result.error_code)?;
        self.connection = Some(client);
        Ok(result.base_offset)
    }

    /// Sends one batch once, without a producer id.
    pub(in crate::sim) async fn write(&mut self, slot: Slot, acks: i16) -> io::Result<Vec<RecordId>> {
        let client = self.connect_for(slot).await?;
        let log = (client.topic_id(slot.0)?, slot.1);
        let records = self.draw_records(slot, log, acks, None);
        let batch = append_all(&records, BatchBuilder::new(0)).finish();
        let offset = self.send(client, slot, log, &batch, acks).await?;
        Ok(self.acknowledge(slot, &records, offset))
    }

    /// Retries one batch a few times. With `repeats`, it also sends the acknowledged batch again, which must keep its offset.
    pub(in crate::sim) async fn write_idempotently(&mut self, slot: Slot, repeats: bool) -> io::Result<()> {
        let mut client = self.connect_for(slot).await?;
        // A batch that stays unacknowledged ends the producer id.
        let (id, epoch) = match self.producer.take() {
            Some(producer) => producer,
            None => {
                self.sequences.clear();
                init_producer_id(&mut client).await?
            }
        };
        let log = (client.topic_id(slot.0)?, slot.1);
        self.connection = Some(client);
        let (records, sequence) =
            (self.draw_records(slot, log, -1, None), self.sequences.entry(log).or_default());
        let batch = append_all(&records, BatchBuilder::new(0).producer(id, epoch, *sequence)).finish();
        *sequence += records.len() as i32;
        let offset = self.send_with_retries(slot, log, &batch).await?;
        self.acknowledge(slot, &records, offset);
        if repeats && self.send_with_retries(slot, log, &batch).await? != offset {
            self.model.violated(format!("{slot:?}: the retry of the batch at offset {offset} is duplicated"));
        }
        self.producer = Some((id, epoch));
        Ok(())
    }

    async fn send_with_retries(&mut self, slot: Slot, log: LogId, batch: &[u8]) -> io::Result<Offset> {
        let mut result = Err(io::ErrorKind::TimedOut.into());
        for _ in 0..IDEMPOTENT_ATTEMPTS {
            result = match self.connect_for(slot).await {
                Ok(client) => self.send(client, slot, log, batch, -1).await,
                Err(error) => Err(error),
            };
            if result.is_ok() {
                break;
            }
            self.pause(200).await;
        }
        result
    }

    async fn begin(&self, name: &str, is_version_2: bool) -> io::Result<Transactional> {
        let protocol = if is_version_2 { Protocol::EpochEach } else { Protocol::OneEpoch };
        Transactional::begin(&self.cx, name, protocol).await.map_err(to_io)
    }

    pub(super) async fn run_transactions(
        &mut self,
        name: &str,
        is_version_2: bool,
        group: Option<u32>,
        pause_ms_max: u64,
    ) -> io::Result<()> {
        let mut producer = self.begin(name, is_version_2).await?;
        loop {
            self.pause(if pause_ms_max > 1 { pause_ms_max + 200 } else { 1 }).await;
            let (began, mut input) = (self.now(), None);
            if let Some(group) = group {
                let slot = self.draw_slot([INPUT]);
                input = self.poll(group, slot).await?.map(|commit| (group, slot, commit));
            }
            let count = 1 + self.rng.below(PARTITIONS_PER_TRANSACTION_MAX);
            let slots = Vec::from_iter((0..count).map(|_| self.draw_slot(INPUT + 1..RECREATED)));
            let index = self.write_transaction(&mut producer, &slots, pause_ms_max).await?;
            let commits = !self.rng.chance(4);
            self.end_transaction(&mut producer, index, input, commits).await?;
            // With a network and disks that have no delay, the simulated clock would never advance.
            if self.now() == began {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        }
    }

    /// Writes an aborted and then a committed transaction to all `slots`.
    pub(in crate::sim) async fn abort_and_commit(
        &mut self,
        slots: &[Slot],
        is_version_2: bool,
    ) -> io::Result<()> {
        let mut producer = self.begin(&format!("after-restore-{is_version_2}"), is_version_2).await?;
        for commits in [false, true] {
            let index = self.write_transaction(&mut producer, slots, 1).await?;
            self.end_transaction(&mut producer, index, None, commits).await?;
        }
        Ok(())
    }

    async fn write_transaction(
        &mut self,
        producer: &mut Transactional,
        slots: &[Slot],
        pause_ms_max: u64,
    ) -> io::Result<usize> {
        let transaction = Transaction { is_version_2: producer.has_epoch_each(), ..Transaction::default() };
        let index = self.ledger.lock().transactions.len();
        self.ledger.lock().transactions.push(transaction);
        for slot in slots {
            let topic_id = self.ledger.lock().current(slot.0).ok_or(io::ErrorKind::NotFound)?.id;
            let records = self.draw_records(*slot, (topic_id, slot.1), -1, Some(index));
            let offset =
                producer.write_batch(*slot, |batch| append_all(&records, batch)).await.map_err(to_io)?;
            self.acknowledge(*slot, &records, offset);
            self.pause(pause_ms_max).await;
        }
        Ok(index)
    }

    async fn end_transaction(
        &mut self,
        producer: &mut Transactional,
        index: usize,
        input: Option<(u32, Slot, OffsetCommit)>,
        commits: bool,
    ) -> io::Result<()> {
        let mut entered = None;
        if let Some((group, slot, commit)) = input {
            let (outputs, offset) = (self.ledger.lock().transactions[index].records.clone(), commit.offset);
            entered = Some(self.enter_commit(
                group,
                slot,
                OffsetCommit { outputs, transaction: Some(index), ..commit },
            ));
            producer.commit_offsets(group, -1, "", &[(slot, offset)]).await.map_err(to_io)?;
        }
        let began = self.now();
        self.ledger.lock().transactions[index].commit = commits.then_some(Span::since(began));
        producer.end(commits).await.map_err(to_io)?;
        self.model.note(format!("transaction {index} {}", if commits { "commits" } else { "aborts" }));
        if commits {
            self.ledger.lock().transactions[index].commit = Some(Span { began, ended: self.now() });
            entered.into_iter().for_each(|entered| self.acknowledge_commit(entered));
        }
        producer.settle().await.map_err(to_io)
    }
}
