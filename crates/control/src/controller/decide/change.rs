//! The change of one partition, and all that follows from it.
//!
//! Whatever changes a partition that is there (a new in-sync set, other replicas, brokers that come and go, an election)
//! goes through [`Change`], so that the same rules hold for all: a reassignment that can end ends (KIP-455), a leader is
//! elected where the present one may not lead any more, who leaves the in-sync set while that is smaller than
//! `min.insync.replicas` stays eligible to lead (KIP-966), and the leader epoch rises where replicas have to notice.
//!
//! A reassignment removes replicas only when a leader that stays has confirmed it, with an AlterPartition request that changes nothing.
//! By then that leader has the last records of the previous one, and a replica that stays has been verified. Brokers of earlier releases
//! never confirm, so a reassignment to them ends as in Kafka.
//!
//! The in-sync set is empty only where eligible leader replicas are on. Without them its last member stays in it, dead or
//! alive, as the one that has everything.

use std::cell::{Cell, OnceCell};

use uuid::Uuid;

use crate::config::Layers;
use crate::config::internal_topics::{INTERNAL_TOPICS, is_always_false};
use crate::config::property::Value;
use crate::config::topic::property;
use crate::metadata::racks::{RackPhase, RackRules};
use crate::metadata::supported::REASSIGNMENT_CONFIRMATION;
use crate::metadata::topics::effective_min_isr;
use crate::metadata::versions::LOG_DIRS;
use crate::metadata::{ConfigResource, NO_LEADER, Partition, Topic};
use crate::schema::metadata::PartitionChangeRecord;
use crate::types::{Bug, NodeId, PartitionIndex, TopicId, WriteBug};

use super::{Facts, elr};

/// "The leader stays", and with it the leader epoch.
pub(super) const LEADER_STAYS: NodeId = -2;
/// `metadata.version` 3.6-IV0: from here on the leader epoch stays when the in-sync set shrinks. Brokers before it had to be
/// told so (KAFKA-15021).
const SHRINKS_KEEP_THE_EPOCH: i16 = 12;

pub(super) const MIN_ISR: &str = "min.insync.replicas";
pub(super) const UNCLEAN: &str = "unclean.leader.election.enable";

/// How a leader is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Election {
    /// The first replica if it may lead without loss, or else whoever leads, or else anybody who may.
    Preferred,
    /// Whoever leads, or else the first who may lead without loss.
    Online,
    /// The same, or else anybody who is alive, at the price of losing records. Whoever is only being added comes last.
    Unclean,
}

/// Who may lead, and by which rules, in one decision.
pub(super) struct Electorate<'a> {
    facts: &'a Facts<'a>,
    /// Counts as alive, which the image does not say yet.
    arriving: Option<NodeId>,
    /// Counts as dead, which the image does not say yet.
    leaving: Option<NodeId>,
    /// Is unregistered, which the image does not say yet.
    unregistered: Option<NodeId>,
    /// Is in a controlled shutdown, which the image does not say yet.
    shutting_down: Option<NodeId>,
    elr: bool,
    level: i16,
    layers: OnceCell<Layers>,
    racks: OnceCell<RackRules>,
    /// The rules of the topic that was looked at last.
    rules: Cell<Option<TopicRules>>,
}

#[derive(Clone, Copy)]
struct TopicRules {
    topic: TopicId,
    min_isr: usize,
    unclean: bool,
}

impl<'a> Electorate<'a> {
    /// Everybody who is alive.
    pub(super) fn of(facts: &'a Facts<'a>) -> Electorate<'a> {
        let features = facts.image.features();
        Electorate {
            facts,
            arriving: None,
            leaving: None,
            unregistered: None,
            shutting_down: None,
            elr: features.level(elr::FEATURE) >= 1,
            level: features.metadata_version(),
            layers: OnceCell::new(),
            racks: OnceCell::new(),
            rules: Cell::new(None),
        }
    }

    /// Everybody who is alive, and `broker`, which is about to be unfenced.
    pub(super) fn with(facts: &'a Facts<'a>, broker: NodeId) -> Electorate<'a> {
        Electorate { arriving: Some(broker), ..Electorate::of(facts) }
    }

    /// Everybody who is alive except `broker`, which is about to go.
    pub(super) fn without(facts: &'a Facts<'a>, broker: NodeId) -> Electorate<'a> {
        Electorate { leaving: Some(broker), ..Electorate::of(facts) }
    }

    /// [`Electorate::without`] for a broker that will not return.
    pub(super) fn unregistering(facts: &'a Facts<'a>, broker: NodeId) -> Electorate<'a> {
        Electorate { unregistered: Some(broker), ..Electorate::without(facts, broker) }
    }

    /// [`Electorate::without`] for a controlled shutdown.
    pub(super) fn shutting_down(facts: &'a Facts<'a>, broker: NodeId) -> Electorate<'a> {
        Electorate { shutting_down: Some(broker), ..Electorate::without(facts, broker) }
    }

    /// True if eligible leader replicas are on (KIP-966).
    pub(super) fn has_elr(&self) -> bool {
        self.elr
    }

    /// The election that the topic allows when a leader is lost.
    pub(super) fn election(&self, topic: &Topic) -> Election {
        if self.rules(topic).unclean { Election::Unclean } else { Election::Online }
    }

    /// The topic's `min.insync.replicas`.
    pub(super) fn min_isr(&self, topic: &Topic) -> usize {
        self.rules(topic).min_isr
    }

    pub(super) fn racks(&self) -> &RackRules {
        self.racks.get_or_init(|| RackRules::of(self.facts.image))
    }

    /// False if the partition's ISR would lose a rack that `min.insync.racks` needs by becoming `isr`.
    pub(super) fn keeps_racks(&self, topic: &Topic, partition: &Partition, isr: &[NodeId]) -> bool {
        let rule = self.racks().rule(&topic.name, partition);
        let both: Vec<NodeId> = partition.isr.iter().chain(isr).copied().collect();
        rule.is_none_or(|rule| rule.allows_shrink(&both, |node| isr.contains(&node)))
    }

    /// A change of a partition that changes nothing yet.
    pub(super) fn change(
        &'a self,
        topic: &'a Topic,
        index: PartitionIndex,
        partition: &'a Partition,
    ) -> Change<'a> {
        Change {
            electorate: self,
            topic,
            index,
            before: partition,
            isr: partition.isr.to_vec(),
            replicas: partition.replicas.to_vec(),
            removing: partition.removing.to_vec(),
            adding: partition.adding.to_vec(),
            recovering: partition.recovering,
            election: Election::Online,
            untrusted: None,
            is_confirmed: false,
            is_requested: false,
        }
    }

    /// True if a replica in that directory of `broker` can be used, as far as is known.
    pub(super) fn is_online(&self, broker: NodeId, dir: Uuid) -> bool {
        self.facts.image.brokers().get(broker).is_some_and(|registration| registration.has_online_dir(dir))
    }

    /// A broker may lead while it is alive and the directory that its replica lies in is.
    pub(super) fn may_lead(&self, partition: &Partition, broker: NodeId) -> bool {
        if self.leaving == Some(broker) {
            return false;
        }
        let Some(registration) = self.facts.image.brokers().get(broker) else { return false };
        let is_online = |dir| registration.has_online_dir(dir);
        let is_alive = registration.is_active() || self.arriving == Some(broker);
        is_alive && partition.directory_of(broker).is_none_or(is_online)
    }

    fn is_registered(&self, broker: NodeId) -> bool {
        self.unregistered != Some(broker) && self.facts.image.brokers().get(broker).is_some()
    }

    /// True from the beginning of a controlled shutdown until the broker is unfenced again.
    fn is_restarting(&self, broker: NodeId) -> bool {
        let has_session = self.facts.live.has_session(broker, self.facts.monotonic_ms);
        [self.shutting_down, self.arriving].contains(&Some(broker))
            || self
                .facts
                .image
                .brokers()
                .get(broker)
                .is_some_and(|it| it.in_controlled_shutdown || (it.fenced && has_session))
    }

    fn confirms_reassignments(&self, broker: NodeId) -> bool {
        let registration = self.facts.image.brokers().get(broker);
        registration.is_some_and(|it| it.features.iter().any(|it| &*it.name == REASSIGNMENT_CONFIRMATION))
    }

    fn rules(&self, topic: &Topic) -> TopicRules {
        if let Some(known) = self.rules.get().filter(|known| known.topic == topic.id) {
            return known;
        }
        let own = self.facts.image.configs().of(&ConfigResource::topic(topic.name.clone()));
        let set = |key: &str| own.get(key).and_then(|text| property(key)?.parse(text).ok());
        let layers = || self.layers.get_or_init(|| self.facts.layers());
        let min_isr = match set(MIN_ISR) {
            Some(Value::Number(number)) => number,
            _not_set => layers().number(MIN_ISR),
        };
        let unclean = match set(UNCLEAN) {
            _ if is_always_false(&topic.name, UNCLEAN) => false,
            Some(Value::Boolean(unclean)) => unclean,
            _not_set => layers().boolean(UNCLEAN),
        };
        let min_isr = usize::try_from(min_isr).unwrap_or(1).max(1);
        let rules = TopicRules { topic: topic.id, min_isr, unclean };
        self.rules.set(Some(rules));
        rules
    }
}

/// A change of one partition: what it shall be, until [`Change::record`] says what it will be.
pub(super) struct Change<'a> {
    electorate: &'a Electorate<'a>,
    topic: &'a Topic,
    index: PartitionIndex,
    before: &'a Partition,
    /// In-sync replicas.
    pub(super) isr: Vec<NodeId>,
    /// All replicas, those that a reassignment takes away too.
    pub(super) replicas: Vec<NodeId>,
    /// Replicas that a reassignment takes away.
    pub(super) removing: Vec<NodeId>,
    /// Replicas that a reassignment adds.
    pub(super) adding: Vec<NodeId>,
    /// True while the leader recovers from an unclean election.
    pub(super) recovering: bool,
    /// How a leader is found.
    pub(super) election: Election,
    /// A broker whose disk may have lost something: it is not eligible any more.
    pub(super) untrusted: Option<NodeId>,
    /// The leader has confirmed that the `removing` replicas may be deleted.
    pub(super) is_confirmed: bool,
    /// An operator has asked for the election.
    pub(super) is_requested: bool,
}

impl Change<'_> {
    /// The partition as it is.
    pub(super) fn before(&self) -> &Partition {
        self.before
    }

    /// Takes `broker` out of the in-sync set.
    pub(super) fn leave_isr(&mut self, broker: NodeId) {
        self.isr.retain(|node| *node != broker);
    }

    /// The record that makes the change; `None` if nothing changes.
    pub(super) fn record(mut self) -> Option<PartitionChangeRecord> {
        let before = self.before;
        if !self.recovering {
            self.complete_reassignment();
        }
        let mut elr = self.eligible();
        let (leader, is_unclean) = self.elect(&elr);
        let unchanged = PartitionChangeRecord {
            partition_id: self.index,
            topic_id: self.topic.id.0,
            ..PartitionChangeRecord::default()
        };
        let mut record = unchanged.clone();
        if leader != before.leader {
            record.leader = leader;
            if is_unclean {
                // What the others have beyond its log is lost.
                self.isr = vec![leader];
                self.recovering = true;
                elr.clear();
            } else if elr.contains(&leader) {
                self.isr = vec![leader];
                elr.retain(|node| *node != leader);
                if self.is_isr_enough() {
                    elr.clear();
                }
            }
            // The election may have put the last awaited replica into the ISR, and its leader has no ISR change to report. The last
            // known leader may lack records that it has yet to fetch from the removed replicas, so it reports when it has recovered.
            if !self.recovering || (is_unclean && *before.last_known_elr != [leader]) {
                self.complete_reassignment();
            }
            elr.retain(|node| self.replicas.contains(node));
        } else if before.replicas.iter().any(|node| !self.replicas.contains(node)) {
            // Who holds no replica any more has to notice, and so have those that fetch.
            record.leader = before.leader;
        }
        if !self.electorate.elr && !self.isr.is_empty() {
            elr.clear();
        }
        if *elr != *before.elr {
            record.eligible_leader_replicas = Some(elr);
        }
        if *self.isr != *before.isr && (!self.isr.is_empty() || self.electorate.elr) {
            record.isr = Some(std::mem::take(&mut self.isr));
        }
        if let Some(isr) = &record.isr
            && record.leader == LEADER_STAYS
            && self.electorate.level < SHRINKS_KEEP_THE_EPOCH
            && before.isr.iter().any(|node| !isr.contains(node))
        {
            record.leader = before.leader;
        }
        self.note_last_leader(&mut record);
        self.note_assignment(&mut record);
        if self.recovering != before.recovering {
            record.leader_recovery_state = i8::from(self.recovering);
        }
        (record != unchanged).then_some(record)
    }

    fn complete_reassignment(&mut self) {
        if let Some(completed) = self.completed().filter(|_| !self.awaits_confirmation()) {
            (self.isr, self.replicas) = completed;
            self.removing.clear();
            self.adding.clear();
        }
    }

    /// True if the reassignment lacks only its leader's confirmation.
    pub(super) fn awaits_confirmation(&self) -> bool {
        let may_confirm = |node: &NodeId| self.electorate.confirms_reassignments(*node);
        !self.removing.is_empty()
            && !self.is_confirmed
            && self.completed().is_some_and(|(isr, _)| isr.iter().all(may_confirm))
    }

    /// The ISR and the replicas after the reassignment, once every new replica is in the ISR. As in Kafka, a replica that stays and whose
    /// broker is down does not hold it up, unless the replication factor falls or `min.insync.replicas` would not be met.
    fn completed(&self) -> Option<(Vec<NodeId>, Vec<NodeId>)> {
        if self.removing.is_empty() && self.adding.is_empty() {
            return None;
        }
        let stays = |node: &&NodeId| !self.removing.contains(node);
        let isr: Vec<NodeId> = self.isr.iter().filter(stays).copied().collect();
        let replicas: Vec<NodeId> = self.replicas.iter().filter(stays).copied().collect();
        let is_in_sync = |node: &NodeId| isr.contains(node);
        let are_new_in_sync = replicas.iter().filter(|node| self.adding.contains(node)).all(is_in_sync);
        let had = self.replicas.iter().filter(|node| !self.adding.contains(node)).count();
        let may_lack_some = replicas.len() >= had && self.is_enough(isr.len(), replicas.len())
            && self.electorate.keeps_racks(self.topic, self.before, &isr);
        let is_done = are_new_in_sync && (may_lack_some || replicas.iter().all(is_in_sync));
        (is_done && !isr.is_empty()).then_some((isr, replicas))
    }

    /// Who may lead without loss though not in sync: whoever was in sync, or eligible, when the in-sync set became too small
    /// for anything to be acknowledged.
    fn eligible(&self) -> Vec<NodeId> {
        let before = self.before;
        if !self.electorate.elr {
            // Left from when they were on. Where somebody is in sync, that one may have acknowledged more since.
            return if before.isr.is_empty() { before.elr.to_vec() } else { Vec::new() };
        }
        if self.is_isr_enough() {
            return Vec::new();
        }
        let mut eligible: Vec<NodeId> = Vec::new();
        for node in before.elr.iter().chain(&before.isr).copied() {
            let may = !self.isr.contains(&node)
                && self.untrusted != Some(node)
                && self.replicas.contains(&node)
                && !eligible.contains(&node);
            if may {
                eligible.push(node);
            }
        }
        eligible
    }

    /// True if the leader would acknowledge something with this in-sync set. It counts in the same way, so that it has stopped
    /// to before anybody becomes eligible.
    pub(super) fn is_isr_enough(&self) -> bool {
        self.is_enough(self.isr.len(), self.replicas.len().saturating_sub(self.adding.len()))
    }

    /// The same of so many that are in sync, of so many replicas.
    fn is_enough(&self, in_sync: usize, replicas: usize) -> bool {
        in_sync >= effective_min_isr(self.electorate.min_isr(self.topic), replicas)
    }

    /// The leader, or [`NO_LEADER`], and true if it may lack records.
    fn elect(&self, elr: &[NodeId]) -> (NodeId, bool) {
        let before = self.before;
        let may_lead = |node: NodeId| self.electorate.may_lead(before, node);
        let is_safe = |node: NodeId| {
            let has_all = self.isr.contains(&node)
                || (self.isr.is_empty() && elr.contains(&node) && !self.must_await_last_leader(node, elr));
            let is_misjudged = Bug::ElectsOutOfSync.is_planted()
                || (WriteBug::ElectsReturningRack.is_planted()
                    && self.electorate.facts.image.rack_phase_of(node) == Some(RackPhase::CatchingUp));
            (has_all || is_misjudged) && may_lead(node)
        };
        let preferred = self.replicas.first().copied().filter(|_| self.election == Election::Preferred);
        // Only a leader that stays can confirm the reassignment.
        let must_stay = !self.recovering && self.awaits_confirmation();
        let candidates = || preferred.into_iter().chain([before.leader]).chain(self.replicas.iter().copied());
        let clean = candidates()
            .filter(|node| must_stay && !self.removing.contains(node))
            .chain(candidates())
            .find(|node| is_safe(*node));
        if let Some(leader) = clean {
            return (leader, false);
        }
        // KIP-966: when nobody is trusted any more, whoever led last has most.
        if let [last] = *before.last_known_elr
            && self.electorate.elr
            && self.isr.is_empty()
            && elr.is_empty()
            && self.replicas.contains(&last)
            && may_lead(last)
        {
            return (last, true);
        }
        // Those that a reassignment adds may have next to nothing yet, though they come first.
        let alive = self.replicas.iter().copied().filter(|node| may_lead(*node));
        let anybody = alive.min_by_key(|node| self.adding.contains(node));
        // Its election would end the reassignment, and delete a complete replica that may only be restarting.
        let must_wait =
            |node: &NodeId| self.adding.contains(node) && !self.is_requested && self.may_regain_replica();
        match anybody.filter(|node| self.election == Election::Unclean && !must_wait(node)) {
            Some(leader) => (leader, true),
            None => (NO_LEADER, false),
        }
    }

    /// A replica on a full disk can neither copy the `acks=1` records of a leader that restarts, nor accept writes in its place.
    fn must_await_last_leader(&self, node: NodeId, elr: &[NodeId]) -> bool {
        let before = self.before;
        let last = before.last_known_elr.first().copied().unwrap_or(before.leader);
        let prefers_availability = self.is_requested
            || self.election == Election::Unclean
            || INTERNAL_TOPICS.contains(&&*self.topic.name);
        let space = &self.electorate.facts.live.space;
        // A running replica that was not elected before may have been full, which only the previous controller knew.
        let may_be_full =
            before.leader == NO_LEADER && self.electorate.arriving != Some(node) && space.is_unknown(node);
        !prefers_availability
            && last != node
            && elr.contains(&last)
            && self.electorate.is_restarting(last)
            && before.directory_of(last).is_none_or(|dir| self.electorate.is_online(last, dir))
            && (may_be_full || before.directory_of(node).is_some_and(|dir| space.is_full(node, dir)))
    }

    /// True if the broker of a replica from before the reassignment is still registered.
    fn may_regain_replica(&self) -> bool {
        self.replicas.iter().any(|node| !self.adding.contains(node) && self.electorate.is_registered(*node))
    }

    /// Keeps in mind who led last while nobody is in sync (KIP-966).
    fn note_last_leader(&self, record: &mut PartitionChangeRecord) {
        let before = self.before;
        if !self.electorate.elr {
            return;
        }
        let has_leader = record.leader >= 0 || (before.leader != NO_LEADER && record.leader == LEADER_STAYS);
        if record.isr.as_ref().is_some_and(Vec::is_empty) {
            let last = match *before.isr {
                // Nobody has led since eligible replicas were turned on. Until then the last one in sync stayed in sync, dead or alive.
                [last] if before.leader == NO_LEADER && before.last_known_elr.is_empty() => last,
                _ => before.leader,
            };
            if last != NO_LEADER && *before.last_known_elr != [last] {
                record.last_known_elr = Some(vec![last]);
            }
        } else if has_leader && !before.last_known_elr.is_empty() {
            record.last_known_elr = Some(Vec::new());
        }
    }

    fn note_assignment(&mut self, record: &mut PartitionChangeRecord) {
        let before = self.before;
        if *self.replicas != *before.replicas {
            if self.electorate.level >= LOG_DIRS {
                let of = |node: &NodeId| {
                    let known = before.directory_of(*node);
                    known.unwrap_or_else(|| self.electorate.facts.default_directory(*node))
                };
                let directories: Vec<_> = self.replicas.iter().map(of).collect();
                record.directories = (*directories != *before.directories).then_some(directories);
            }
            record.replicas = Some(std::mem::take(&mut self.replicas));
        }
        if *self.removing != *before.removing {
            record.removing_replicas = Some(std::mem::take(&mut self.removing));
        }
        if *self.adding != *before.adding {
            record.adding_replicas = Some(std::mem::take(&mut self.adding));
        }
    }
}

#[cfg(test)]
#[path = "change_test.rs"]
mod tests;
