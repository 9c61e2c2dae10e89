//! Who is alive, and who may lead on what it knows: sessions of brokers, kept by their heartbeats. Soft state: it is lost with
//! the leadership, and then every broker gets a whole session to be heard again.
//!
//! Most leaders that are replaced live on: by a preferred election, the end of a reassignment, a full disk. Such a broker
//! stops leading when its metadata say so, which may take any time while its heartbeats are answered. So whatever is taken from a
//! broker (`taken`) ends its lease a session later, unless it has told by then that it knows. What else is written to the
//! metadata log is none of its business: a broker may be late, as long as nobody leads in its stead.

use std::collections::BTreeMap;

use super::command::{Command, Reply};
use super::disk_space::DiskSpace;
use crate::metadata::MetadataImage;
use crate::types::{Allowance, BrokerEpoch, Bug, Ms, NodeId, Offset};

/// For how long a broker may lead on without its controller where that is the only voter and stops in order. Where a controller is the
/// only voter it gives up nobody for being silent before so long after its start, and nobody else gets a vote, since its last process may
/// have said this at its end. A later version may make it longer, but not shorter. As long as a controller of Kafka waits for a silent
/// broker by default.
pub const LEASE_ALONE_MS: Ms = 9000;
/// Takings that are told apart in the time of one lease. Those that come closer together count as one.
const TAKINGS_PER_LEASE: Ms = 16;
/// Takings that are told apart for each broker: those of two leases, so that the oldest ones have ended its lease.
const TAKINGS_MAX: usize = 2 * TAKINGS_PER_LEASE as usize;

/// Sessions of the brokers. Times are of a clock that never jumps.
#[derive(Clone, Debug, Default)]
pub struct Liveness {
    sessions: BTreeMap<NodeId, Session>,
    /// How regularly each broker sends heartbeats. This outlasts its session, so that a slow broker is not fenced again and again.
    paces: BTreeMap<NodeId, Pace>,
    /// Brokers that shut down, with the offset of the metadata log at which they have given everything away.
    leaving: BTreeMap<NodeId, Offset>,
    /// Brokers that are fenced and heard, with the offset of the metadata log that each has to know before it may lead again.
    news: BTreeMap<NodeId, Offset>,
    /// How long a lease lasts, and the shortest session. Late heartbeats lengthen a broker's session up to `patience`.
    timeout: Ms,
    /// How long a broker that is heard is waited for once its lease has ended.
    patience: Ms,
    /// See [`Liveness::rest`].
    rests: bool,
    /// See [`Liveness::resume_after`].
    is_resumed: bool,
    /// When another broker last probed the local one.
    probed_at: Option<Ms>,
    /// The voters of the quorum. The image has only the controllers that have registered.
    pub(super) voters: Vec<NodeId>,
    pub(super) space: DiskSpace,
}

#[derive(Clone, Debug)]
struct Session {
    epoch: BrokerEpoch,
    /// When it ends unless the broker is heard before.
    ends: Ms,
    /// How far it has applied the metadata log, as far as it told; -1 before it did.
    applied: Offset,
    /// What was taken from it behind that, the oldest first.
    taken: Vec<Taking>,
    /// The broker and this controller are one process: they cannot lose sight of each other.
    is_local: bool,
    /// For how long this controller has been active without a heartbeat, before it last lost its quorum.
    silent_ms: Ms,
}

/// The heartbeats of one process of a broker.
#[derive(Clone, Copy, Debug)]
struct Pace {
    epoch: BrokerEpoch,
    heard_at: Ms,
    session: Allowance,
}

/// Leaderships that others have now.
#[derive(Clone, Copy, Debug)]
struct Taking {
    /// Whoever has applied the metadata log up to here knows it.
    offset: Offset,
    /// When the lease ends of whoever has not.
    lease_ends: Ms,
}

impl Session {
    fn take(&mut self, taking: Taking, together_ms: Ms) {
        let known = self.taken.last().map_or(self.applied, |last| last.offset);
        if taking.offset <= known || Bug::LeadsByOldMetadata.is_planted() {
            return;
        }
        match self.taken.last_mut() {
            Some(last) if taking.lease_ends < last.lease_ends + together_ms => {
                last.offset = taking.offset;
                last.lease_ends = last.lease_ends.min(taking.lease_ends);
            }
            _ => self.taken.push(taking),
        }
        if self.taken.len() > TAKINGS_MAX {
            let oldest = self.taken.remove(0);
            if let Some(next) = self.taken.first_mut() {
                next.lease_ends = next.lease_ends.min(oldest.lease_ends);
            }
        }
    }

    /// When its lease ends if it has applied the metadata log up to `applied`; `None` if it knows all that was taken from it.
    fn lease_ends(&self, applied: Offset) -> Option<Ms> {
        self.taken.iter().filter(|taking| taking.offset > applied).map(|taking| taking.lease_ends).min()
    }
}

impl Liveness {
    /// Nobody was heard yet. A broker that is not heard is believed in for `timeout`; one that is heard, and does not learn
    /// what was taken from it, until its lease has been over for `patience`.
    pub fn new(timeout: Ms, patience: Ms) -> Liveness {
        let (sessions, leaving, news) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Liveness {
            sessions,
            paces: BTreeMap::new(),
            leaving,
            news,
            timeout,
            patience,
            rests: false,
            is_resumed: false,
            probed_at: None,
            voters: Vec::new(),
            space: DiskSpace::default(),
        }
    }

    /// The controller is about to be away, and nobody decides anything until it is back. From now on no session ends, and who knows
    /// what was taken from it may lead for [`LEASE_ALONE_MS`].
    pub fn rest(&mut self) {
        self.rests = true;
    }

    /// True after [`Liveness::rest`].
    pub fn rests(&self) -> bool {
        self.rests
    }

    /// What a command that was decided says of who is alive. `me` is the broker that runs beside this controller, `image`
    /// what is decided so far.
    pub fn note(&mut self, command: &Command, reply: &Reply, image: &MetadataImage, now: Ms, me: NodeId) {
        match (command, reply) {
            (Command::RegisterBroker(wanted), Reply::RegisterBroker(epoch)) => {
                self.heard(wanted.id, *epoch, now, wanted.id == me);
                // A process that is new leads nothing by what an earlier one knew, nor one that registers again by what it knew before.
                self.news.insert(wanted.id, image.offset());
            }
            (
                Command::BrokerHeartbeat(beat),
                Reply::BrokerHeartbeat { should_shut_down: false, is_fenced, .. },
            ) => {
                self.heard(beat.id, beat.epoch, now, beat.id == me);
                self.applied(beat.id, beat.current_offset);
                if *is_fenced {
                    self.news.entry(beat.id).or_insert(image.offset());
                } else {
                    self.news.remove(&beat.id);
                }
                let broker = image.brokers().get(beat.id);
                if broker.is_some_and(|broker| broker.in_controlled_shutdown && !broker.fenced) {
                    // Only the first time counts.
                    self.leaving.entry(beat.id).or_insert(image.offset());
                }
            }
            (Command::BrokerHeartbeat(beat), _may_shut_down) => self.forget(beat.id),
            (Command::UnregisterBroker(id), _) => {
                self.forget(*id);
                self.paces.remove(id);
            }
            _of_nobody => {}
        }
    }

    /// A broker was heard.
    pub fn heard(&mut self, broker: NodeId, epoch: BrokerEpoch, now: Ms, is_local: bool) {
        let first = Pace { epoch, heard_at: now, session: Allowance::new(self.timeout, self.patience) };
        let mut pace = self.paces.get(&broker).copied().filter(|pace| pace.epoch == epoch).unwrap_or(first);
        pace.session.observe(now - pace.heard_at, now);
        pace.heard_at = now;
        self.paces.insert(broker, pace);
        self.expect(broker, epoch, now + pace.session.get(now), is_local);
    }

    /// Lengthens the sessions after the quorum was too slow to confirm this controller, because heartbeats are probably as late. `before`
    /// was active for `active_ms`. A broker that has sent no heartbeat since the last such time keeps its deadline, and its time to
    /// reconnect is reduced by the time it has had, so that a controller which loses its quorum repeatedly still fences it.
    pub(super) fn resume_after(&mut self, before: &Liveness, active_ms: Ms, now: Ms) {
        self.is_resumed = true;
        for (id, session) in &mut self.sessions {
            match before.sessions.get(id).filter(|_| before.is_resumed && !before.paces.contains_key(id)) {
                Some(silent) if silent.epoch == session.epoch => {
                    session.silent_ms = silent.silent_ms + active_ms;
                    session.ends = silent.ends.max(session.ends - session.silent_ms);
                }
                _ => session.ends = session.ends.max(now + self.patience),
            }
        }
    }

    /// Lengthens all sessions by a stall of this controller, in which it could not receive heartbeats.
    pub(super) fn excuse_stall(&mut self, stall: Ms, now: Ms) {
        for session in self.sessions.values_mut() {
            session.ends = session.ends.max((session.ends + stall).min(now + self.patience));
        }
        if stall >= self.timeout {
            self.allow_reconnecting(stall, now);
        }
    }

    /// Lengthens all sessions if no request at all has arrived for `silence`. Several brokers rarely fail together, so this controller is
    /// probably cut off. If they have all failed, fencing them helps no client, because no broker is left to take over.
    pub(super) fn excuse_silence(&mut self, silence: Ms, now: Ms) {
        if self.has_local_broker() {
            self.excuse_remote_silence(now);
        } else if silence >= self.timeout / 2 && self.sessions.len() > 1 {
            self.allow_reconnecting(silence, now);
        }
    }

    /// True if this controller runs beside a broker, and none of several other brokers has sent a heartbeat for half a lease period.
    pub(super) fn is_cut_off(&self, now: Ms) -> bool {
        self.has_local_broker() && self.remote_silent_since(now).is_some()
    }

    /// True if this controller runs beside a broker, and none of several other brokers has sent a heartbeat at `time` or later.
    pub(super) fn may_be_cut_off_since(&self, time: Ms) -> bool {
        self.has_local_broker() && self.last_remote_heartbeat().is_some_and(|last| last < time)
    }

    /// The time of the last heartbeat of the other brokers, if there are several and all are late.
    fn remote_silent_since(&self, now: Ms) -> Option<Ms> {
        self.last_remote_heartbeat().filter(|last| now - last >= self.timeout / 2)
    }

    /// `None` unless there are several other brokers.
    fn last_remote_heartbeat(&self) -> Option<Ms> {
        let heard = self.remote().filter_map(|(id, _)| self.paces.get(id)).map(|pace| pace.heard_at);
        let (brokers, last) = heard.fold((0, Ms::MIN), |(count, last), at| (count + 1, last.max(at)));
        (brokers > 1).then_some(last)
    }

    /// Records that another broker has probed the local one.
    pub(super) fn note_probe(&mut self, now: Ms) {
        self.probed_at = Some(now);
    }

    /// The same beside a local broker, whose requests say nothing about the network. That broker can take over, so the others get
    /// `patience`, which is Kafka's session timeout, from their last heartbeat or probe. Probes without heartbeats show that they are
    /// alive and that only the controller listener is unreachable.
    fn excuse_remote_silence(&mut self, now: Ms) {
        if let Some(last) = self.remote_silent_since(now) {
            let alive_at = self.probed_at.map_or(last, |at| at.max(last));
            self.allow_reconnecting((now - last).min(alive_at + self.patience - now), now);
        }
    }

    /// Gives brokers as long to find this controller again as it was unreachable.
    fn allow_reconnecting(&mut self, outage: Ms, now: Ms) {
        for session in self.sessions.values_mut() {
            session.ends = session.ends.max(now + outage.min(self.patience));
        }
    }

    /// A broker that is believed in until `until`, whether it is heard or not.
    pub fn expect(&mut self, broker: NodeId, epoch: BrokerEpoch, until: Ms, is_local: bool) {
        let session = match self.sessions.remove(&broker).filter(|session| session.epoch == epoch) {
            Some(known) => Session { ends: known.ends.max(until), is_local, ..known },
            None => {
                self.leaving.remove(&broker);
                Session { epoch, ends: until, applied: -1, taken: Vec::new(), is_local, silent_ms: 0 }
            }
        };
        self.sessions.insert(broker, session);
    }

    /// A broker told how far it has applied the metadata log.
    fn applied(&mut self, broker: NodeId, offset: Offset) {
        if let Some(session) = self.sessions.get_mut(&broker) {
            session.applied = offset;
            session.taken.retain(|taking| taking.offset > offset);
        }
    }

    /// Others lead what brokers have led. Each has to know the metadata log up to its offset in `newest`, or its lease ends at
    /// `lease_ends`.
    pub fn note_taken(&mut self, newest: &BTreeMap<NodeId, Offset>, lease_ends: Ms) {
        let together_ms = self.timeout / TAKINGS_PER_LEASE;
        // Who has no session has no lease either.
        for (broker, session) in &mut self.sessions {
            if let Some(&offset) = newest.get(broker) {
                session.take(Taking { offset, lease_ends }, together_ms);
            }
        }
    }

    /// For how long a broker that is heard at `now` may lead by metadata up to `applied`.
    pub fn lease_ms(&self, broker: NodeId, applied: Offset, now: Ms) -> Ms {
        let ends = self.sessions.get(&broker).and_then(|session| session.lease_ends(applied));
        ends.map_or(self.lease_ms_max(), |ends| (ends - now).clamp(0, self.timeout))
    }

    /// The longest that any broker may lead on one heartbeat.
    pub fn lease_ms_max(&self) -> Ms {
        if self.rests { LEASE_ALONE_MS.max(self.timeout) } else { self.timeout }
    }

    /// The offset of the image in which a broker that shuts down has given everything away; `None` while that is not known.
    pub fn left_at(&self, broker: NodeId) -> Option<Offset> {
        self.leaving.get(&broker).copied()
    }

    /// True if every broker that may lead has applied the metadata log up to `offset`. The local one's image is this
    /// controller's own.
    pub fn have_applied(&self, image: &MetadataImage, offset: Offset) -> bool {
        self.sessions.iter().all(|(id, s)| s.is_local || s.applied >= offset || !image.is_active(*id))
    }

    /// The offset of the metadata log that a fenced broker has to know before it may lead again: it includes who leads in
    /// its stead. `None` if it was not heard since it was fenced, as far as this controller knows.
    pub fn news_for(&self, broker: NodeId) -> Option<Offset> {
        self.news.get(&broker).copied()
    }

    /// A broker is no longer expected to be heard.
    pub fn forget(&mut self, broker: NodeId) {
        self.sessions.remove(&broker);
        self.leaving.remove(&broker);
        self.news.remove(&broker);
    }

    /// When this controller last received a heartbeat of the broker.
    pub(super) fn heard_at(&self, broker: NodeId) -> Option<Ms> {
        self.paces.get(&broker).map(|pace| pace.heard_at)
    }

    /// True if the broker was heard within its session.
    pub fn has_session(&self, broker: NodeId, now: Ms) -> bool {
        self.sessions.get(&broker).is_some_and(|session| now < session.ends)
    }

    /// When a session ends unless the broker is heard, and tells that it knows what was taken from it.
    fn ends(&self, broker: NodeId, session: &Session) -> Ms {
        // Who is fenced leads nothing, and may take its time.
        let lease_ends = session.lease_ends(session.applied).filter(|_| !self.news.contains_key(&broker));
        lease_ends.map_or(session.ends, |ends| session.ends.min(ends + self.patience))
    }

    /// Brokers whose session has ended, with their epochs.
    pub fn expired(&self, now: Ms) -> Vec<(NodeId, BrokerEpoch)> {
        self.remote().filter(|(id, s)| now >= self.ends(**id, s)).map(|(id, s)| (*id, s.epoch)).collect()
    }

    /// When the next session ends unless its broker is heard; `None` if none can.
    pub fn next_deadline(&self) -> Option<Ms> {
        self.remote().map(|(id, s)| self.ends(*id, s)).min()
    }

    fn has_local_broker(&self) -> bool {
        self.sessions.values().any(|session| session.is_local)
    }

    /// The sessions that can end.
    fn remote(&self) -> impl Iterator<Item = (&NodeId, &Session)> {
        let rests = self.rests;
        self.sessions.iter().filter(move |(_, session)| !rests && !session.is_local)
    }
}

#[cfg(test)]
#[path = "liveness_test.rs"]
mod tests;
