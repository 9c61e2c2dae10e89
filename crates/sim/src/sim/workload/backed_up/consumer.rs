//! Consumers, which read from their group's committed offset each time.

use std::io;

use kafka_protocol::protocol::StrBytes;

use super::{LedgerClient, decode};
use crate::sim::backup::ledger::{EMPTY, INPUT, OUTPUT, OffsetCommit, RECREATED, Span};
use crate::sim::model::{Commit, Slot};
use crate::sim::workload::beat::{self, Beat, JOINS};
use crate::sim::workload::commit::{self, Identity, coordinator};
use crate::sim::workload::membership::Failed;
use crate::sim::workload::mirrored::{connect, reader};
use crate::sim::workload::{EARLIEST, kafka_topic, list_offset};

/// The key of a commit in the ledger, and its position there.
type EnteredCommit = ((u32, Slot), usize);

impl LedgerClient {
    /// Reads once, and returns the commit for what it has read.
    pub(super) async fn poll(&mut self, group: u32, slot: Slot) -> io::Result<Option<OffsetCommit>> {
        let (span, mut client) = (Span::since(self.now()), self.connect_for(slot).await?);
        let coordinator = coordinator(&mut client, group).await?;
        let Some(committed) = commit::fetch_stable(&self.cx, group, group, coordinator, slot).await? else {
            self.connection = Some(client);
            return Ok(None);
        };
        let (log, start) =
            ((client.topic_id(slot.0)?, slot.1), list_offset(&mut client, slot, EARLIEST).await?);
        let (leader, from) = (client.leader(slot).await?, committed.max(start));
        let fetched = reader::fetch_with(leader, &kafka_topic(slot.0), slot.1, from, decode).await?;
        self.connection = Some(client);
        let mut ledger = self.ledger.lock();
        fetched.records.iter().for_each(|(offset, content)| ledger.confirm(content.id, *offset));
        ledger.log_starts.entry(log).or_default().push((self.now(), start));
        let commit = OffsetCommit { offset: fetched.next, span, outputs: Vec::new(), transaction: None };
        Ok((fetched.next > committed).then_some(commit))
    }

    pub(super) fn enter_commit(&self, group: u32, slot: Slot, commit: OffsetCommit) -> EnteredCommit {
        self.model.note(format!("group {group} commits offset {} of {slot:?}", commit.offset));
        let mut ledger = self.ledger.lock();
        let commits = ledger.commits.entry((group, slot)).or_default();
        commits.push(commit);
        ((group, slot), commits.len() - 1)
    }

    pub(super) fn acknowledge_commit(&self, (key, index): EnteredCommit) {
        self.ledger.lock().commits.entry(key).or_default()[index].span.ended = self.now();
    }

    async fn commit(
        &mut self,
        group: u32,
        slot: Slot,
        member: (&Identity, i32),
        commit: OffsetCommit,
    ) -> io::Result<()> {
        let mut client = self.connect_for(slot).await?;
        let request = Commit { client: group, group, generation: member.1, slot, offset: commit.offset };
        let coordinator = coordinator(&mut client, group).await?;
        let entered = self.enter_commit(group, slot, commit);
        reader::check(commit::send_commit(&self.cx, coordinator, member.0, request).await?.code())?;
        self.acknowledge_commit(entered);
        self.connection = Some(client);
        Ok(())
    }

    pub(super) async fn consume_at_least_once(&mut self, group: u32) -> io::Result<()> {
        loop {
            self.pause(250).await;
            let slot = self.draw_slot([INPUT, RECREATED]);
            let Some(commit) = self.poll(group, slot).await? else { continue };
            let output = self.draw_slot([OUTPUT]);
            let outputs = self.write(output, -1).await?;
            self.commit(group, slot, (&Identity::default(), -1), OffsetCommit { outputs, ..commit }).await?;
        }
    }

    /// Joins again after each error, under the same member id.
    pub(super) async fn consume_as_member(&mut self, group: u32) -> io::Result<()> {
        let who = Identity { member: StrBytes::from_static_str("member"), instance: None };
        let (mut epoch, mut assigned) = (JOINS, Vec::new());
        let mut client = connect(&self.cx, &Vec::from_iter(0..EMPTY)).await?;
        loop {
            let beat = Beat { who: &who, epoch, has: &assigned, copies: &[], topics: EMPTY, number: 0 };
            let response =
                beat::of_consumer(&mut client, group, &beat).await.map_err(|error| match error {
                    Failed::Refused(error) => io::Error::other(error.name()),
                    Failed::Io(error) => error,
                })?;
            (epoch, assigned) = (response.epoch, response.has.unwrap_or(assigned));
            if let Some(slot) = assigned.get(self.rng.below(1 + assigned.len() as u64) as usize)
                && let Some(commit) = self.poll(group, *slot).await?
            {
                self.commit(group, *slot, (&who, epoch), commit).await?;
            }
            self.pause(300).await;
        }
    }
}
