//! A member of a consumer group. It reads from the committed offset each time, so a wrong offset skips records at once.

use std::io;

use kafka_protocol::protocol::StrBytes;

use super::{SiteClient, connect, reader};
use crate::sim::model::{Commit, Slot};
use crate::sim::route::Routed;
use crate::sim::workload::beat::{self, Beat, JOINS, LEAVES};
use crate::sim::workload::commit::{self, Identity, coordinator};
use crate::sim::workload::membership::{Failed, refused};
use crate::sim::workload::{Context, kafka_topic};
use crate::types::{ErrorCode, Offset};

struct Member {
    group: u32,
    who: Identity,
    epoch: i32,
    assigned: Vec<Slot>,
}

/// The committed offset of `group`, or -1.
pub(in crate::sim) async fn committed(cx: &Context, group: u32, slot: Slot) -> io::Result<Offset> {
    let mut client = connect(cx, &[]).await?;
    commit::fetch(cx, group, group, coordinator(&mut client, group).await?, slot).await
}

impl SiteClient {
    pub(super) async fn consume(mut self, group: u32) {
        let who = Identity { member: StrBytes::from_string(self.rng.uuid().to_string()), instance: None };
        let mut member = Member { group, who, epoch: JOINS, assigned: Vec::new() };
        while let Err(error) = self.consume_until_error(&mut member).await {
            match error {
                _ if self.cx.is_finishing() => return,
                Failed::Refused(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) => {
                    (member.epoch, member.assigned) = (JOINS, Vec::new());
                }
                Failed::Refused(error) => self.note(&format!("group {group}: {}", error.name())),
                Failed::Io(error) => self.note(&format!("group {group}: {error}")),
            }
            self.pause().await;
        }
    }

    async fn consume_until_error(&mut self, member: &mut Member) -> Result<(), Failed> {
        let topics = self.history.lock().consumed_topics();
        let mut client = connect(&self.cx, &Vec::from_iter(0..topics)).await?;
        loop {
            let epoch = if self.cx.is_finishing() { LEAVES } else { member.epoch };
            let beat =
                Beat { who: &member.who, epoch, has: &member.assigned, copies: &[], topics, number: 0 };
            let response = beat::of_consumer(&mut client, member.group, &beat).await?;
            if epoch == LEAVES {
                return Ok(());
            }
            member.epoch = response.epoch;
            if let Some(assigned) = response.has {
                member.assigned = assigned;
            }
            if !member.assigned.is_empty() {
                let slot = member.assigned[self.rng.below(member.assigned.len() as u64) as usize];
                self.poll(&mut client, member, slot).await?;
            }
            self.pause().await;
            self.pause().await;
        }
    }

    async fn poll(&self, client: &mut Routed, member: &Member, slot: Slot) -> Result<(), Failed> {
        let (cx, group) = (&self.cx, member.group);
        let from = commit::fetch(cx, group, group, coordinator(client, group).await?, slot).await?.max(0);
        let position = self.history.lock().positions.get(&(group, slot)).copied().unwrap_or(0);
        let log_start = self.history.lock().log_start(slot);
        if from > position.max(log_start) {
            self.model
                .violated(format!("{slot:?}: group {group} has offset {from}, but has read to {position}"));
        }
        let fetched =
            reader::fetch(client.leader(slot).await?, &kafka_topic(slot.0), slot.1, from.max(log_start))
                .await?;
        let offset = fetched.next;
        {
            let mut history = self.history.lock();
            history.read.extend(fetched.records.iter().map(|it| (group, slot, it.1)));
            *history.counts.read.entry(group).or_default() += fetched.records.len() as u64;
            let position = history.positions.entry((group, slot)).or_default();
            *position = offset.max(*position);
        }
        if offset > from {
            let commit = Commit { client: group, group, generation: member.epoch, slot, offset };
            refused(
                commit::send_commit(cx, coordinator(client, group).await?, &member.who, commit).await?.code(),
            )?;
            self.history.lock().commits.insert((group, slot), offset);
        }
        self.succeeded(&format!("group {group} reads {slot:?} {from}..{offset}"));
        Ok(())
    }
}
