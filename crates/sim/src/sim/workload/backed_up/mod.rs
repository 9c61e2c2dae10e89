//! The clients of a run with backups. They enter each record, transaction and commit in the ledger before they send it.

mod consumer;
mod producers;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tokio::time::sleep;

use super::Context;
use super::mirrored::connect;
use super::mirrored::reader::{self, Log};
use crate::env::{Clock as _, Tasks};
use crate::schema::api::DeleteTopicsRequest;
use crate::schema::api::delete_topics_request::DeleteTopicState;
use crate::sim::backup::ledger::{Content, EMPTY, LogId, SharedLedger};
use crate::sim::model::{Model, Slot, topic_name};
use crate::sim::route::Routed;
use crate::types::{ErrorCode, Ms, Rng};
use crate::wire::records::Record;

const DELETE_TOPICS_VERSION: i16 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sim) enum Role {
    /// A producer without idempotence, which never retries.
    Plain {
        acks: i16,
    },
    Idempotent,
    /// It may commit the offsets of a group in its transactions.
    Transactional {
        is_version_2: bool,
        group: Option<u32>,
    },
    /// Its transactions stay open for seconds, and some time out.
    LongTransactions,
    /// It commits version 2 transactions without a pause, so that some commit while a cut is taken.
    BusyTransactions,
    /// The only member of a group.
    Member(u32),
    /// It commits without being a member, after it has written a record for what it has read.
    AtLeastOnce(u32),
}

/// The running clients. Dropping them kills them.
pub(in crate::sim) struct Workers(Tasks);

impl Workers {
    pub(in crate::sim) fn spawn(clients: impl IntoIterator<Item = (Role, LedgerClient)>) -> Workers {
        let tasks = Tasks::simulated();
        for (role, client) in clients {
            tasks.spawn("client", client.run(role));
        }
        Workers(tasks)
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.0.kill();
    }
}

pub(in crate::sim) struct LedgerClient {
    cx: Context,
    model: Model,
    ledger: SharedLedger,
    rng: Rng,
    /// It is dropped after any error.
    connection: Option<Routed>,
    /// The id and the epoch of the idempotent producer, and its next sequence numbers.
    producer: Option<(i64, i16)>,
    sequences: BTreeMap<LogId, i32>,
}

impl LedgerClient {
    pub(in crate::sim) fn new(cx: &Context, model: &Model, ledger: &SharedLedger, rng: Rng) -> LedgerClient {
        let (cx, model, ledger) = (cx.another(), model.clone(), ledger.clone());
        LedgerClient { cx, model, ledger, rng, connection: None, producer: None, sequences: BTreeMap::new() }
    }

    async fn run(mut self, role: Role) {
        loop {
            let Err(error) = self.work(role).await else { return };
            self.model.note(format!("{role:?}: {error}"));
            self.connection = None;
            self.pause(300).await;
        }
    }

    /// Works until the first error. The pauses determine much of a seed's CPU time.
    async fn work(&mut self, role: Role) -> io::Result<()> {
        match role {
            Role::Plain { acks } => loop {
                self.pause(300).await;
                let slot = self.draw_slot(0..EMPTY);
                self.write(slot, acks).await?;
            },
            Role::Idempotent => loop {
                self.pause(300).await;
                let slot = self.draw_slot(0..EMPTY);
                self.write_idempotently(slot, false).await?;
            },
            Role::Transactional { is_version_2, group } => {
                self.run_transactions(&format!("{role:?}"), is_version_2, group, 40).await
            }
            Role::LongTransactions => {
                let is_version_2 = self.rng.chance(2);
                self.run_transactions("long", is_version_2, None, 2500).await
            }
            Role::BusyTransactions => self.run_transactions("busy", true, None, 1).await,
            Role::Member(group) => self.consume_as_member(group).await,
            Role::AtLeastOnce(group) => self.consume_at_least_once(group).await,
        }
    }

    async fn pause(&mut self, ms_max: u64) {
        sleep(Duration::from_millis(self.rng.below(ms_max))).await;
    }

    fn now(&self) -> Ms {
        self.model.clock().now()
    }

    fn draw_slot(&mut self, topics: impl IntoIterator<Item = u32>) -> Slot {
        let slots = self.ledger.lock().slots(topics);
        slots[self.rng.below(slots.len() as u64) as usize]
    }

    /// The connections, which know the leader of `slot` if it has one. They are put back only after a success.
    async fn connect_for(&mut self, slot: Slot) -> io::Result<Routed> {
        let mut client = match self.connection.take() {
            Some(client) => client,
            None => connect(&self.cx, &[]).await?,
        };
        if client.leader_of(slot).is_none() {
            client.ask(&[slot.0], false).await?;
        }
        client.place_of(slot).map(|_| client)
    }
}

fn decode(record: &Record<'_>, base_timestamp: Ms) -> Option<Content> {
    let (_, id) = { record.headers }.next()?;
    Some(Content {
        id: usize::from_be_bytes(id?.try_into().ok()?),
        key: record.key?.to_vec(),
        value: record.value.map(<[u8]>::to_vec),
        timestamp: record.timestamp(base_timestamp),
    })
}

pub(in crate::sim) async fn read_log(cx: &Context, slot: Slot) -> io::Result<Log<Content>> {
    reader::read_log_with(cx, &topic_name(slot.0), slot.1, decode).await
}

/// Deletes by id, so that a late request cannot delete the next topic of that name.
pub(in crate::sim) async fn delete_topic(cx: &Context, id: uuid::Uuid) -> io::Result<()> {
    let topic = DeleteTopicState::default().with_name(None).with_topic_id(id);
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(cx.timeout_ms());
    let response = connect(cx, &[]).await?.any().await?.call(DELETE_TOPICS_VERSION, &request).await?;
    let code = response.responses.first().ok_or(io::ErrorKind::InvalidData)?.error_code;
    if code == ErrorCode::UnknownTopicId.code() { Ok(()) } else { reader::check(code) }
}
