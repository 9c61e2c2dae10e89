//! Members of groups whose coordinator says what each one has, be they of the newer protocol (KIP-848) or of a streams
//! application (KIP-1071): nobody is given what another one has not let go. They commit, leave, fall silent and come back as if
//! nothing had been.
//!
//! Static ones (KIP-345) leave for a while, or end without a word, and are there again under their name; what they were
//! before goes on as a ghost.

use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use tokio::time::sleep;

use super::beat::{self, Beat, JOINS, LEAVES, LEAVES_FOR_A_WHILE, Told};
use super::commit::{Identity, coordinator, fetch, send_commit};
use super::membership::Failed;
use super::{BACKOFF, CREW_SESSION_MS, Context, STREAMERS};
use crate::sim::client::Client;
use crate::sim::model::{Commit, Event, Slot};
use crate::sim::route::Routed;
use crate::types::{ErrorCode, Ms, Offset, Rng, uuid_to_base64};

struct Member {
    cx: Context,
    group: u32,
    id: u32,
    rng: Rng,
    who: Identity,
    epoch: i32,
    /// Partitions, and what is committed of each.
    has: Vec<(Slot, Offset)>,
    /// Partitions whose state it keeps a copy of, in a streams application.
    copies: Vec<Slot>,
    /// Who it was before it was started again, and what it was about to commit.
    ghost: Option<(Identity, Commit)>,
}

/// Works as a member of `group` until it is told to finish.
pub async fn run(cx: Context, group: u32, id: u32, rng: Rng) {
    let instance = if group == STREAMERS { None } else { cx.instance("crew", id) };
    let who = Identity { member: StrBytes::default(), instance };
    let (has, copies) = (Vec::new(), Vec::new());
    let mut member = Member { cx: cx.clone(), group, id, rng, who, epoch: JOINS, has, copies, ghost: None };
    member.begin_anew();
    while !cx.is_finishing() {
        let Some(mut client) = cx.connect().await else { continue };
        loop {
            match member.take_part(&mut client).await {
                Ok(()) if cx.is_finishing() => return,
                Ok(()) => {}
                Err(Failed::Refused(error)) => {
                    cx.model.note(format!("{id} of group {group}: {}", error.name()));
                    match error {
                        ErrorCode::UnknownMemberId
                        | ErrorCode::FencedMemberEpoch
                        | ErrorCode::FencedInstanceId
                        | ErrorCode::GroupIdNotFound => member.begin_anew(),
                        // The next heartbeat tells the epoch.
                        ErrorCode::StaleMemberEpoch => {}
                        _ => break,
                    }
                }
                Err(Failed::Io(e)) => {
                    cx.note_failure(&format!("{id} of group {group}"), &e);
                    break;
                }
            }
        }
        sleep(BACKOFF).await;
    }
}

impl Member {
    fn begin_anew(&mut self) {
        self.let_go(|_| true);
        self.copies.clear();
        self.who.member = StrBytes::from_string(uuid_to_base64(self.rng.kafka_uuid()));
        self.epoch = JOINS;
    }

    fn let_go(&mut self, which: impl Fn(Slot) -> bool) {
        let (cx, group, client) = (&self.cx, self.group, self.id);
        self.has.retain(|(slot, _)| {
            let goes = which(*slot);
            if goes {
                cx.model.see(Event::LetsGo { group, client, slot: *slot });
            }
            !goes
        });
    }

    async fn take_part(&mut self, client: &mut Routed) -> Result<(), Failed> {
        loop {
            if self.cx.is_finishing() || self.rng.chance(40) {
                if self.who.instance.is_some() && !self.cx.is_finishing() && self.epoch != JOINS {
                    return self.restart(client).await;
                }
                self.let_go(|_| true);
                if self.epoch == JOINS {
                    // The group does not know it.
                    return Ok(());
                }
                let left = self.say(client, LEAVES).await;
                self.begin_anew();
                return left.map(drop);
            }
            self.heartbeat(client).await?;
            self.haunt(client).await?;
            let pause = self.rng.below(self.cx.options.think_ms_max + 1);
            sleep(Duration::from_millis(pause)).await;
            if self.rng.chance(40) {
                // Silent for longer than a session or not.
                sleep(Duration::from_millis(self.rng.below(2 * CREW_SESSION_MS as u64))).await;
            }
            if !self.has.is_empty() {
                let at = self.rng.below(self.has.len() as u64) as usize;
                self.commit(coordinator(client, self.group).await?, at).await?;
            }
        }
    }

    /// Ends, and is there again before its session is over more often than not. Its partitions are nobody else's until it
    /// is back, or the session over.
    async fn restart(&mut self, client: &mut Routed) -> Result<(), Failed> {
        let (group, id, epoch) = (self.group, self.id, self.epoch);
        let left = match self.rng.chance(3) {
            true => Ok(()),
            false => self.say(client, LEAVES_FOR_A_WHILE).await.map(drop),
        };
        if left.is_ok() {
            let slots = self.has.iter().map(|(slot, _)| *slot).collect();
            self.cx.model.see(Event::Rests { group, client: id, epoch, slots });
        }
        self.ghost = self.has.first().map(|(slot, position)| {
            let commit = Commit { client: id, group, generation: epoch, slot: *slot, offset: position + 1 };
            (self.who.clone(), commit)
        });
        let session = CREW_SESSION_MS as u64;
        sleep(Duration::from_millis(self.rng.below(session + session / 3))).await;
        self.begin_anew();
        left
    }

    /// Lets the ghost do what it was about to do, now that its successor is in.
    async fn haunt(&mut self, client: &mut Routed) -> Result<(), Failed> {
        let Some((who, commit)) = self.ghost.take() else { return Ok(()) };
        let client = coordinator(client, self.group).await?;
        if send_commit(&self.cx, client, &who, commit).await? == ErrorCode::None {
            self.cx.model.see(Event::GhostServed { group: self.group, client: self.id });
        }
        Ok(())
    }

    async fn commit(&mut self, client: &mut Client, at: usize) -> Result<(), Failed> {
        let (slot, position) = &mut self.has[at];
        let (slot, offset) = (*slot, *position + 1);
        let commit = Commit { client: self.id, group: self.group, generation: self.epoch, slot, offset };
        match send_commit(&self.cx, client, &self.who, commit).await? {
            ErrorCode::None => {
                *position = offset;
                Ok(())
            }
            error => Err(Failed::Refused(error)),
        }
    }

    /// Says that it lives, or in place of its epoch that it leaves.
    async fn say(&self, client: &mut Routed, epoch: i32) -> Result<Told, Failed> {
        let has: Vec<Slot> = self.has.iter().map(|(slot, _)| *slot).collect();
        let beat = Beat {
            who: &self.who,
            epoch,
            has: &has,
            copies: &self.copies,
            topics: self.cx.options.topics,
            number: self.id,
        };
        match self.group {
            STREAMERS => beat::of_streams(client, self.group, &beat).await,
            _ => beat::of_consumer(client, self.group, &beat).await,
        }
    }

    async fn heartbeat(&mut self, client: &mut Routed) -> Result<(), Failed> {
        let (group, id, joins) = (self.group, self.id, self.epoch == JOINS);
        let sent = self.cx.model.clock().elapsed();
        let told = self.say(client, self.epoch).await?;
        self.epoch = told.epoch;
        let until = sent + Ms::from(CREW_SESSION_MS);
        self.cx.model.see(Event::Alive { group, client: id, until });
        if joins && self.who.instance.is_some() {
            let slots = told.has.clone().unwrap_or_default();
            self.cx.model.see(Event::Returns { group, client: id, epoch: self.epoch, slots });
        }
        if let Some(copies) = told.copies {
            self.copies = copies;
        }
        if let Some(mut assigned) = told.has {
            self.let_go(|slot| !assigned.contains(&slot));
            assigned.retain(|slot| self.has.iter().all(|(has, _)| has != slot));
            for slot in assigned {
                let at = self.cx.model.clock().elapsed();
                self.cx.model.see(Event::Holds { group, client: id, slot, at });
                self.has.push((slot, -1));
            }
        }
        // What the one before has committed is there when it has let go. Where asking failed, it is asked for again, although
        // the coordinator does not say again what the member has.
        for at in 0..self.has.len() {
            if self.has[at].1 < 0 {
                let slot = self.has[at].0;
                let client = coordinator(client, group).await?;
                self.has[at].1 = fetch(&self.cx, id, group, client, slot).await?.max(0);
            }
        }
        Ok(())
    }
}
