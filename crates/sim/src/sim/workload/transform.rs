//! Consume, transform, produce (KIP-98, KIP-447): the members of a group write a record for each record of the inputs,
//! in transactions that hold their positions as well.
//!
//! They die at every step, and come back as themselves or as somebody else; what they were goes on as a ghost that
//! writes, commits offsets and ends transactions in the name of a producer that was replaced.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use tokio::time::sleep;

use super::commit::{coordinator, fetch_stable};
use super::fetch::{Answer, Fetch, sources_of, unreadable};
use super::membership::{Failed, Member};
use super::transactional::{Protocol, Transactional, Unwell, encode_output};
use super::{BACKOFF, Context, EARLIEST, LATEST, Phase, TRANSFORMERS, list_offset};
use crate::sim::model::{Commit, Event, Slot, Source, Txn};
use crate::sim::route::Routed;
use crate::types::{ErrorCode, Offset, Rng};
use crate::wire::batch::batches;

/// How long the group goes on with a member that is silent, in milliseconds.
const SESSION_MS: i32 = 2500;
/// The most records that go into one transaction.
const RECORDS_MAX: usize = 150;
/// What ghosts write comes from nowhere.
const NOWHERE: Source = ((u32::MAX, 0), 0);

struct Transformer {
    cx: Context,
    id: u32,
    rng: Rng,
    member: Member,
    protocol: Protocol,
    producer: Option<Transactional>,
    /// Who it was before, if that one still thinks that it lives.
    ghost: Option<Transactional>,
    /// How many transactions it has had.
    transactions: u64,
    /// Lives that ended without a successor of the same name.
    names: u32,
}

/// Why a life, or a generation of the group, is over.
enum Over {
    Failed(Failed),
    /// It died in the middle of something.
    Died,
    /// There is nothing left to do.
    Finished,
}

impl<E: Into<Failed>> From<E> for Over {
    fn from(e: E) -> Over {
        Over::Failed(e.into())
    }
}

/// Works until everything is done that there is to do.
pub async fn run(cx: Context, id: u32, mut rng: Rng) {
    let protocol = if rng.chance(3) { Protocol::OneEpoch } else { Protocol::EpochEach };
    let mut transformer = Transformer {
        member: Member::new(cx.clone(), id, TRANSFORMERS, SESSION_MS),
        cx,
        id,
        rng,
        protocol,
        producer: None,
        ghost: None,
        transactions: 0,
        names: 0,
    };
    loop {
        match transformer.take_part().await {
            Ok(()) => {}
            Err(Over::Finished) => return,
            Err(Over::Died) => transformer.come_back(),
            Err(Over::Failed(Failed::Refused(error))) => {
                transformer.note(error.name());
                if error == ErrorCode::UnknownMemberId {
                    transformer.member.who.member = StrBytes::default();
                }
            }
            Err(Over::Failed(Failed::Io(e))) => {
                transformer.cx.note_failure(&format!("transformer {id}"), &e);
            }
        }
        sleep(BACKOFF).await;
    }
}

impl Transformer {
    fn note(&self, what: &str) {
        self.cx.model.note(format!("transformer {}: {what}", self.id));
    }

    fn works_off(&self) -> bool {
        *self.cx.phase.borrow() == Phase::WorkOff
    }

    fn dies(&mut self) -> Result<(), Over> {
        match !self.works_off() && self.rng.chance(60) {
            true => Err(Over::Died),
            false => Ok(()),
        }
    }

    /// After a death. The group has not heard of it.
    fn come_back(&mut self) {
        self.member.who.member = StrBytes::default();
        self.ghost = self.producer.take();
        if self.rng.chance(3) {
            // Another one does its work: its transaction is left to time out, and nobody has replaced it.
            (self.names, self.ghost) = (self.names + 1, None);
        }
        self.note("has died");
    }

    /// One generation of the group, from joining until something ends it.
    async fn take_part(&mut self) -> Result<(), Over> {
        let Some(mut client) = self.cx.connect().await else { return Ok(()) };
        let (generation, slots) = self.member.join(coordinator(&mut client, TRANSFORMERS).await?).await?;
        let mut positions = self.positions(&mut client, generation, &slots).await?;
        loop {
            self.member.heartbeat(coordinator(&mut client, TRANSFORMERS).await?, generation).await?;
            let inputs = self.read(&mut client, &mut positions).await?;
            if !inputs.is_empty() {
                if !self.transact(generation, inputs).await? {
                    positions = self.positions(&mut client, generation, &slots).await?;
                }
            } else if self.works_off() && self.is_done(&mut client, &positions).await? {
                self.member.leave(coordinator(&mut client, TRANSFORMERS).await?).await?;
                return Err(Over::Finished);
            }
            let pause = self.rng.below(self.cx.options.think_ms_max + 1);
            sleep(Duration::from_millis(pause)).await;
        }
    }

    /// What the group has committed, once no transaction is open that may change it.
    async fn positions(
        &mut self,
        client: &mut Routed,
        generation: i32,
        slots: &[Slot],
    ) -> Result<Vec<(Slot, Offset)>, Over> {
        let mut positions = Vec::with_capacity(slots.len());
        for slot in slots {
            let client = coordinator(client, TRANSFORMERS).await?;
            let committed = loop {
                match fetch_stable(&self.cx, self.id, TRANSFORMERS, client, *slot).await? {
                    Some(offset) => break offset,
                    None => self.member.heartbeat(client, generation).await?,
                }
                sleep(BACKOFF).await;
            };
            positions.push((*slot, committed.max(0)));
        }
        Ok(positions)
    }

    async fn is_done(&self, client: &mut Routed, positions: &[(Slot, Offset)]) -> io::Result<bool> {
        for (slot, position) in positions {
            if *position < list_offset(client, *slot, LATEST).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads some of what is next. The positions are those before.
    async fn read(
        &mut self,
        client: &mut Routed,
        positions: &mut [(Slot, Offset)],
    ) -> io::Result<Vec<Source>> {
        let mut inputs = Vec::new();
        loop {
            let before = inputs.len();
            self.read_once(client, positions, &mut inputs).await?;
            // An answer has a dozen large records. So few in each transaction would take minutes to work off what
            // several producers have written.
            if !self.works_off() || inputs.len() == before || inputs.len() >= RECORDS_MAX {
                return Ok(inputs);
            }
        }
    }

    async fn read_once(
        &mut self,
        client: &mut Routed,
        positions: &mut [(Slot, Offset)],
        inputs: &mut Vec<Source>,
    ) -> io::Result<()> {
        for source in sources_of(client, positions)? {
            let rack = StrBytes::default();
            let fetch = Fetch { cx: &self.cx, positions, committed: true, wait_ms: 20, rack };
            for Answer { slot, data, .. } in fetch.read_from(client, source, None).await? {
                let Some((_, position)) = positions.iter_mut().find(|(at, _)| *at == slot) else { continue };
                match ErrorCode::from_code(data.error_code) {
                    Some(ErrorCode::None) => {}
                    Some(ErrorCode::OffsetOutOfRange) => {
                        let start = list_offset(client, slot, EARLIEST).await?;
                        let end = list_offset(client, slot, LATEST).await?;
                        let (reader, position_before) = (TRANSFORMERS, *position);
                        let event = Event::OutOfRange { reader, slot, position: position_before, start, end };
                        self.cx.model.see(event);
                        *position = start;
                        continue;
                    }
                    error => return Err(unreadable(&self.cx, slot, error)),
                }
                let records = data.records.unwrap_or_default();
                for batch in batches(&records).map_while(Result::ok) {
                    let (first, next) = (batch.header().base_offset(), batch.header().next_offset());
                    if inputs.len() < RECORDS_MAX && next > *position {
                        inputs.extend((first.max(*position)..next).map(|offset| (slot, offset)));
                        *position = next;
                    }
                }
            }
        }
        Ok(())
    }

    /// One transaction. -> whether it counts; if not, it is not known where the group stands
    async fn transact(&mut self, generation: i32, inputs: Vec<Source>) -> Result<bool, Over> {
        let txn = (self.id, self.transactions);
        self.transactions += 1;
        let mut producer = match self.producer.take() {
            Some(producer) => producer,
            None => {
                let name = format!("transformer-{}-{}", self.id, self.names);
                match Transactional::begin(&self.cx, &name, self.protocol).await {
                    Ok(producer) => producer,
                    Err(unwell) => {
                        self.note(&format!("does not begin: {}", unwell.name()));
                        return Ok(false);
                    }
                }
            }
        };
        producer.keep_up().await;
        let (commits, counts) = match self.fill(&mut producer, txn, generation, inputs).await {
            Ok(commits) => (commits, !self.rng.chance(10)),
            Err(Over::Failed(Failed::Refused(error))) => {
                self.note(&format!("{txn:?} is given up: {}", error.name()));
                (Vec::new(), false)
            }
            Err(over) => {
                self.producer = Some(producer);
                return Err(over);
            }
        };
        let counts = self.end(producer, txn, counts).await;
        for commit in commits.into_iter().filter(|_| counts) {
            self.cx.model.see(Event::Committed(commit));
        }
        Ok(counts)
    }

    /// -> whether it counts for certain
    async fn end(&mut self, mut producer: Transactional, txn: Txn, commit: bool) -> bool {
        self.cx.model.see(Event::Ending { txn, commit });
        let before = producer.ghost();
        match producer.end(commit).await {
            Ok(()) => self.cx.model.see(Event::Ended { txn, commit }),
            Err(unwell) => {
                self.note(&format!("{txn:?} does not end: {}", unwell.name()));
                if unwell.is_certain {
                    self.cx.model.see(Event::Ended { txn, commit: false });
                }
                // Whoever begins under the name next ends what is open.
                return false;
            }
        }
        if producer.has_epoch_each() && self.rng.chance(4) {
            self.ghost = Some(before);
        }
        if let Err(unwell) = producer.settle().await {
            self.note(&format!("does not settle: {}", unwell.name()));
            return commit;
        }
        self.producer = Some(producer);
        commit
    }

    /// Writes the outputs, and the positions of the group.
    async fn fill(
        &mut self,
        producer: &mut Transactional,
        txn: Txn,
        generation: i32,
        inputs: Vec<Source>,
    ) -> Result<Vec<Commit>, Over> {
        let outputs = self.cx.outputs();
        let mut offsets: BTreeMap<Slot, Offset> = BTreeMap::new();
        let mut by_output: BTreeMap<Slot, Vec<Source>> = BTreeMap::new();
        let spread = 1 + self.rng.below(outputs.len() as u64);
        for (slot, offset) in inputs {
            offsets.insert(slot, offset + 1);
            let output = outputs[self.rng.below(spread) as usize];
            by_output.entry(output).or_default().push((slot, offset));
        }
        let well = |unwell: Unwell| match unwell.error {
            Some(error) => Failed::Refused(error),
            None => Failed::Refused(ErrorCode::RequestTimedOut),
        };
        for (slot, sources) in by_output {
            self.dies()?;
            let values: Vec<String> = sources.iter().map(|source| encode_output(txn, *source)).collect();
            self.cx.model.see(Event::Transforms { txn, slot, sources });
            producer.write(slot, &values).await.map_err(well)?;
            self.haunt().await;
        }
        self.dies()?;
        let offsets: Vec<(Slot, Offset)> = offsets.into_iter().collect();
        let commit = |&(slot, offset): &(Slot, Offset)| Commit {
            client: self.id,
            group: TRANSFORMERS,
            generation,
            slot,
            offset,
        };
        let commits: Vec<Commit> = offsets.iter().map(commit).collect();
        commits.iter().for_each(|commit| self.cx.model.see(Event::Committing(*commit)));
        let member = self.member.who.member.clone();
        producer.commit_offsets(TRANSFORMERS, generation, &member, &offsets).await.map_err(well)?;
        self.dies()?;
        if !self.works_off() && self.rng.chance(25) {
            // The group may go on without it, and what it has committed counts all the same once it ends its transaction.
            sleep(Duration::from_millis(self.rng.below(4000))).await;
        }
        Ok(commits)
    }

    /// Lets the ghost do something, if there is one, while its successor is in the middle of a transaction.
    async fn haunt(&mut self) {
        if !self.rng.chance(3) {
            return;
        }
        let Some(mut ghost) = self.ghost.take() else { return };
        let txn = (self.id, self.transactions);
        self.transactions += 1;
        self.cx.model.see(Event::Haunts(txn));
        let outputs = self.cx.outputs();
        let output = outputs[self.rng.below(outputs.len() as u64) as usize];
        let outcome = match self.rng.below(4) {
            0 => ghost.write(output, &[encode_output(txn, NOWHERE)]).await,
            1 => {
                // Far ahead: if it counted, records would be left out.
                let offsets: Vec<(Slot, Offset)> =
                    self.cx.slots().into_iter().map(|slot| (slot, 1_000_000)).collect();
                ghost.commit_offsets(TRANSFORMERS, -1, "", &offsets).await
            }
            which => ghost.end(which == 2).await,
        };
        self.note(&format!("its ghost: {}", outcome.err().map_or("well", Unwell::name)));
    }
}
