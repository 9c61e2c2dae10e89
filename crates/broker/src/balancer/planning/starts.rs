//! Chooses the proposals that start in this round, and the log directory of each copy.
//!
//! The planner counts on the space that running moves will free. This check does not, so that no order of moves fills a disk.

use std::collections::BTreeMap;

use super::loads::percent;
use super::model::{Model, Proposal, origin};
use super::running::{NewCopy, RunningMove};
use crate::balance_plan::{DiskUse, SMALL_REPLICA_BYTES};
use crate::metadata::racks::RackRules;
use crate::schema::balance::{MoveReason, StartedMove};
use crate::types::{NodeId, uuid_to_base64};

/// A broker sends, and receives, four large replicas at a time or up to 64 small ones. A fetch takes up to 1 MiB of each, so more
/// would exceed the copy limit in bursts.
const SLOTS: u32 = 64;
const LARGE_SLOTS: u64 = 16;
const SLOT_BYTES: u64 = 64 << 10;
/// The most moves, and the most elections, that one round starts.
pub(super) const STEPS_MAX: usize = 500;

pub(super) enum Admission {
    Starts(StartedMove),
    /// Other moves have to end first.
    Waits,
    /// Files have to be deleted first. The text says so.
    AwaitsDeletion(String),
    /// It cannot start, for this reason.
    Blocked(String),
}

pub(super) struct Starts<'a> {
    model: &'a Model<'a>,
    racks: RackRules,
    sending: BTreeMap<NodeId, u32>,
    receiving: BTreeMap<NodeId, u32>,
    /// The bytes that moves have yet to write, by broker and log directory.
    promised: BTreeMap<(NodeId, usize), u64>,
    /// The number of copies and their highest write rate, by broker and by whether it sends them.
    copies: BTreeMap<(NodeId, bool), (u64, u64)>,
    count: usize,
}

fn slots_for(bytes: u64) -> u32 {
    (bytes / SLOT_BYTES).clamp(1, LARGE_SLOTS) as u32
}

impl<'a> Starts<'a> {
    pub(super) fn new(model: &'a Model<'a>, running: &[RunningMove]) -> Starts<'a> {
        let mut starts = Starts {
            model,
            racks: RackRules::of(model.facts.image),
            sending: BTreeMap::new(),
            receiving: BTreeMap::new(),
            promised: BTreeMap::new(),
            copies: BTreeMap::new(),
            count: 0,
        };
        for it in running {
            for copy in &it.copies {
                *starts.promised.entry((copy.broker, copy.dir.unwrap_or(0))).or_default() += copy.bytes_left;
            }
            let is_copying =
                |copy: &&NewCopy| copy.bytes_left > 0 && model.facts.image.is_active(copy.broker);
            let copying = Vec::from_iter(it.copies.iter().filter(is_copying).map(|it| it.broker));
            starts.share_cap(it.source, &copying, it.write_rate);
            // A stalled move holds up no other, except through the operator's cap.
            if it.stall.is_none() {
                starts.occupy(it.source, &Vec::from_iter(it.copies.iter().map(|it| it.broker)), it.bytes);
            }
        }
        starts
    }

    /// A move that only removes a replica occupies its leader too, which reads the whole log to verify it.
    fn occupy(&mut self, source: NodeId, destinations: &[NodeId], bytes: u64) {
        *self.sending.entry(source).or_default() += slots_for(bytes) * destinations.len().max(1) as u32;
        destinations.iter().for_each(|id| *self.receiving.entry(*id).or_default() += slots_for(bytes));
    }

    pub(super) fn admit(&mut self, proposal: &Proposal) -> Admission {
        let model = self.model;
        let ((key, state), bytes) = (model.states[proposal.index], model.partitions[proposal.index].bytes);
        let is_required = proposal.reason <= MoveReason::ReplicationFactor;
        // A move may not end while a replica that stays is out of sync. One that takes a replica off a full disk adds to the ISR.
        let lags = |id: &NodeId| state.is_on(*id) && !state.isr.contains(id);
        let mut leaving = state
            .replicas
            .iter()
            .filter(|id| !proposal.to.contains(id) || proposal.log_dir.is_some_and(|it| it.0 == **id));
        if let Some(id) =
            proposal.to.iter().find(|id| lags(id)).filter(|_| !is_required && !leaving.any(lags))
        {
            let name = model.name(proposal.index);
            return Admission::Blocked(format!(
                "{name} cannot move while its replica on broker {id} is not in the ISR"
            ));
        }
        // The controller would reject this move in every round.
        let topic = model.facts.image.topics().get_by_id(key.0);
        if let Some(why) = topic.and_then(|it| self.racks.check_target(&it.name, state, &proposal.to).err()) {
            return Admission::Blocked(format!(
                "{} cannot move. {}",
                model.name(proposal.index),
                why.trim_end_matches('.')
            ));
        }
        let (destinations, source) =
            (model.destinations(proposal), proposal.log_dir.map_or(state.leader, |it| it.0));
        let is_busy = |slots: &BTreeMap<NodeId, u32>, id| slots.get(&id).is_some_and(|it| *it >= SLOTS);
        let lacks_slots =
            is_busy(&self.sending, source) || destinations.iter().any(|id| is_busy(&self.receiving, *id));
        if self.count == STEPS_MAX
            || (lacks_slots && proposal.reason != MoveReason::Leader)
            || self.exhausts_cap(proposal, source, &destinations)
        {
            return Admission::Waits;
        }
        let limits = model.facts.disk_limits;
        let percent_max = if proposal.reason <= MoveReason::Racks { limits.full } else { limits.fill };
        let mut dirs = Vec::new();
        for &id in &destinations {
            match self.choose_dir(id, proposal, bytes, percent_max) {
                Some(dir) => dirs.push((id, dir)),
                None if self.frees_space(id) => {
                    let name = model.name(proposal.index);
                    return Admission::AwaitsDeletion(format!(
                        "{name} needs the space of files that broker {id} deletes after file.delete.delay.ms"
                    ));
                }
                None => return Admission::Blocked(model.lacks_space(proposal.index, percent_max)),
            }
        }
        let mut log_dirs = BTreeMap::new();
        for (id, dir) in dirs {
            *self.promised.entry((id, dir)).or_default() += bytes;
            // The broker spreads small replicas by their number.
            let dirs = &model.facts.loads.0[&id].dirs;
            if proposal.log_dir.is_some() || (dirs.len() > 1 && bytes >= SMALL_REPLICA_BYTES) {
                log_dirs.insert(id, uuid_to_base64(dirs[dir].id));
            }
        }
        if proposal.reason != MoveReason::Leader {
            self.occupy(source, &destinations, bytes);
            self.share_cap(source, &destinations, model.partitions[proposal.index].bytes_in);
        }
        self.count += 1;
        Admission::Starts(StartedMove {
            topic_id: key.0,
            partition: key.1,
            from: origin(state),
            to: proposal.to.clone(),
            log_dirs,
            reason: proposal.reason,
            goal: proposal.goal.clone(),
        })
    }

    fn frees_space(&self, broker: NodeId) -> bool {
        self.model
            .facts
            .loads
            .0
            .get(&broker)
            .is_some_and(|it| it.dirs.iter().any(|dir| dir.deleting >= SMALL_REPLICA_BYTES))
    }

    fn share_cap(&mut self, source: NodeId, destinations: &[NodeId], write_rate: u64) {
        for &destination in destinations {
            for side in [(source, true), (destination, false)] {
                let (count, highest) = self.copies.entry(side).or_default();
                (*count, *highest) = (*count + 1, write_rate.max(*highest));
            }
        }
    }

    /// The copies of a broker share the cap equally. If a share fell to a write rate, no copy would end, although one alone would.
    fn exhausts_cap(&self, proposal: &Proposal, source: NodeId, destinations: &[NodeId]) -> bool {
        let Some(cap) = self.model.demands.goals.get(&proposal.goal).and_then(|it| it.throttle) else {
            return false;
        };
        let write_rate = self.model.partitions[proposal.index].bytes_in;
        let sides = destinations
            .iter()
            .flat_map(|id| [((source, true), destinations.len() as u64), ((*id, false), 1)]);
        let mut shared = sides.filter_map(|(side, added)| Some((self.copies.get(&side)?, added)));
        shared.any(|(&(count, highest), added)| cap / (count + added) < write_rate.max(highest) * 3 / 2)
    }

    /// The log directory that is emptiest by share among those with enough space.
    fn choose_dir(&self, broker: NodeId, proposal: &Proposal, bytes: u64, percent_max: u64) -> Option<usize> {
        let dirs = &self.model.facts.loads.0.get(&broker)?.dirs;
        let promised = |index: usize| self.promised.get(&(broker, index)).copied().unwrap_or(0);
        let allowed = dirs.iter().enumerate().filter(|(index, dir)| {
            !dir.is_cordoned
                && !self.model.demands.leaving_dirs.contains_key(&(broker, *index))
                && proposal.log_dir.is_none_or(|it| it.1 == *index)
        });
        let candidates = allowed.filter_map(|(index, dir)| {
            let sharing = (0..dirs.len()).filter(|it| dirs[*it].file_system == dir.file_system);
            let arriving: u64 = sharing.map(promised).sum();
            let disk = dir.disk.map(|it| DiskUse { used: it.used + dir.deleting + arriving, ..it });
            // Directories on one file system have the same share.
            let rank = (disk.map_or(0, percent), dir.replica_bytes + promised(index));
            disk.is_none_or(|it| it.fits(bytes, percent_max)).then_some((rank, index))
        });
        candidates.min().map(|(_, index)| index)
    }
}
