//! A member of a classic group: joins, is given partitions, commits what it has done of them, leaves, or falls
//! silent until the group goes on without it and then tries to commit as if nothing had been.
//!
//! A static one (KIP-345) does not leave. It ends without a word and is there again under its name, and what it was before
//! goes on as a ghost.

use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use tokio::time::sleep;

use super::commit::{Identity, coordinator, fetch, send_commit};
use super::membership::{Failed, Member};
use super::{BACKOFF, Context, TEAM};
use crate::sim::client::Client;
use crate::sim::model::{Commit, Event, Slot};
use crate::sim::route::Routed;
use crate::types::{ErrorCode, Offset, Rng};

struct Worker {
    member: Member,
    rng: Rng,
    /// Who it was before it was started again, and what it was about to commit.
    ghost: Option<(Identity, Commit)>,
}

/// What a member was given.
struct Share {
    generation: i32,
    /// Partitions, and what is committed of each.
    positions: Vec<(Slot, Offset)>,
}

/// Works as a member of group [`TEAM`] until it is told to finish.
pub async fn run(cx: Context, id: u32, rng: Rng) {
    let session_ms = cx.options.session_ms;
    let mut worker = Worker { member: Member::new(cx.clone(), id, TEAM, session_ms), rng, ghost: None };
    worker.member.who.instance = cx.instance("member", id);
    while !cx.is_finishing() {
        let Some(mut client) = cx.connect().await else { continue };
        loop {
            match worker.take_part(&mut client).await {
                Ok(()) if cx.is_finishing() => return,
                Ok(()) => {}
                Err(Failed::Refused(error)) => {
                    cx.model.note(format!("member {id}: {}", error.name()));
                    match error {
                        ErrorCode::UnknownMemberId | ErrorCode::FencedInstanceId => {
                            worker.member.who.member = StrBytes::default();
                        }
                        ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => {}
                        _ => break,
                    }
                }
                Err(Failed::Io(e)) => {
                    cx.note_failure(&format!("member {id}"), &e);
                    break;
                }
            }
        }
        sleep(BACKOFF).await;
    }
}

impl Worker {
    /// One generation: from joining until something ends it.
    async fn take_part(&mut self, client: &mut Routed) -> Result<(), Failed> {
        let client = coordinator(client, TEAM).await?;
        let (generation, slots) = self.member.join(client).await?;
        if self.member.who.instance.is_some() {
            let returns = Event::Returns {
                group: TEAM,
                client: self.member.id,
                epoch: generation,
                slots: slots.clone(),
            };
            self.member.cx.model.see(returns);
            self.haunt(client).await?;
        }
        let mut share = Share { generation, positions: Vec::with_capacity(slots.len()) };
        for slot in slots {
            share.positions.push((slot, fetch(&self.member.cx, self.member.id, TEAM, client, slot).await?));
        }
        loop {
            self.think().await;
            if self.member.cx.is_finishing() || self.rng.chance(30) {
                if self.member.who.instance.is_some() && !self.member.cx.is_finishing() {
                    self.restart(&share).await;
                    return Ok(());
                }
                return self.member.leave(client).await;
            }
            if self.rng.chance(30) {
                // Silent for longer than a session or not; what is done then must be as of the generation.
                let session = self.member.cx.options.session_ms as u64;
                sleep(Duration::from_millis(self.rng.below(3 * session))).await;
            }
            if self.rng.chance(3) || share.positions.is_empty() {
                self.member.heartbeat(client, share.generation).await?;
                continue;
            }
            let at = self.rng.below(share.positions.len() as u64) as usize;
            let (slot, position) = &mut share.positions[at];
            let (generation, offset) = (share.generation, *position + 1);
            let commit = Commit { client: self.member.id, group: TEAM, generation, slot: *slot, offset };
            match send_commit(&self.member.cx, client, &self.member.who, commit).await? {
                ErrorCode::None => *position = offset,
                error => return Err(Failed::Refused(error)),
            }
        }
    }

    /// Ends without a word, and is there again before its session is over more often than not.
    async fn restart(&mut self, share: &Share) {
        let (group, client, epoch) = (TEAM, self.member.id, share.generation);
        let slots = share.positions.iter().map(|(slot, _)| *slot).collect();
        self.member.cx.model.see(Event::Rests { group, client, epoch, slots });
        self.ghost = share.positions.first().map(|(slot, position)| {
            let commit = Commit { client, group, generation: epoch, slot: *slot, offset: position + 1 };
            (self.member.who.clone(), commit)
        });
        self.member.who.member = StrBytes::default();
        let session = self.member.cx.options.session_ms as u64;
        sleep(Duration::from_millis(self.rng.below(session + session / 3))).await;
    }

    /// Lets the ghost do what it was about to do, now that its successor is in.
    async fn haunt(&mut self, client: &mut Client) -> Result<(), Failed> {
        let Some((who, commit)) = self.ghost.take() else { return Ok(()) };
        if send_commit(&self.member.cx, client, &who, commit).await? == ErrorCode::None {
            let Commit { group, client, .. } = commit;
            self.member.cx.model.see(Event::GhostServed { group, client });
        }
        Ok(())
    }

    async fn think(&mut self) {
        let max = self.member.cx.options.think_ms_max.min(self.member.cx.options.session_ms as u64 / 3);
        sleep(Duration::from_millis(self.rng.below(max + 1))).await;
    }
}
