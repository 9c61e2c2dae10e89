//! Chooses the proposals that start in this round, and the log directory of each copy.
//!
//! The planner counts a broker's disks as one, and counts on the space that running moves will free. This check does neither, so that no
//! order of moves fills a disk.

use std::collections::BTreeMap;

use super::loads::percent;
use super::model::{Model, Proposal};
use super::running::RunningMove;
use crate::balance_plan::{DiskUse, SMALL_REPLICA_BYTES};
use crate::schema::balance::{MoveReason, StartedMove};
use crate::types::{NodeId, uuid_to_base64};

/// A broker sends, and receives, four large replicas or 64 small ones at a time.
const SLOTS: u32 = 64;
const LARGE_SLOTS: u32 = 16;
const LARGE_BYTES: u64 = 16 << 20;
/// The most moves, and the most elections, that one round starts.
pub(super) const STEPS_MAX: usize = 500;

pub(super) enum Admission {
    Starts(StartedMove),
    /// Other moves have to end first.
    Waits,
    LacksSpace,
    /// A replica that stays is out of sync, so the move could not end.
    Unsafe,
}

pub(super) struct Starts<'a> {
    model: &'a Model<'a>,
    sending: BTreeMap<NodeId, u32>,
    receiving: BTreeMap<NodeId, u32>,
    /// The bytes that moves have yet to write, by broker and log directory.
    promised: BTreeMap<(NodeId, usize), u64>,
    count: usize,
}

fn slots_for(bytes: u64) -> u32 {
    if bytes >= LARGE_BYTES { LARGE_SLOTS } else { 1 }
}

impl<'a> Starts<'a> {
    pub(super) fn new(model: &'a Model<'a>, running: &[RunningMove]) -> Starts<'a> {
        let mut starts = Starts {
            model,
            sending: BTreeMap::new(),
            receiving: BTreeMap::new(),
            promised: BTreeMap::new(),
            count: 0,
        };
        for it in running {
            for copy in &it.copies {
                *starts.promised.entry((copy.broker, copy.dir.unwrap_or(0))).or_default() += copy.bytes_left;
            }
            // A stalled move holds up no other.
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
        if !is_required && proposal.to.iter().any(|id| state.is_on(*id) && !state.isr.contains(id)) {
            return Admission::Unsafe;
        }
        let (destinations, source) =
            (model.destinations(proposal), proposal.log_dir.map_or(state.leader, |it| it.0));
        let is_busy = |slots: &BTreeMap<NodeId, u32>, id| slots.get(&id).is_some_and(|it| *it >= SLOTS);
        let lacks_slots =
            is_busy(&self.sending, source) || destinations.iter().any(|id| is_busy(&self.receiving, *id));
        if self.count == STEPS_MAX || (lacks_slots && proposal.reason != MoveReason::Leader) {
            return Admission::Waits;
        }
        let limits = model.facts.disk_limits;
        let percent_max = if is_required { limits.full } else { limits.fill };
        let dirs =
            destinations.iter().map(|&id| Some((id, self.choose_dir(id, proposal, bytes, percent_max)?)));
        let Some(dirs) = dirs.collect::<Option<Vec<(NodeId, usize)>>>() else { return Admission::LacksSpace };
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
        }
        self.count += 1;
        Admission::Starts(StartedMove {
            topic_id: key.0,
            partition: key.1,
            from: state.replicas.to_vec(),
            to: proposal.to.clone(),
            log_dirs,
            reason: proposal.reason,
            goal: proposal.goal.clone(),
        })
    }

    /// The log directory that is emptiest by share among those with enough space.
    fn choose_dir(&self, broker: NodeId, proposal: &Proposal, bytes: u64, percent_max: u64) -> Option<usize> {
        let dirs = self.model.facts.loads.0.get(&broker)?.dirs.iter().enumerate();
        let allowed =
            dirs.filter(|(index, dir)| !dir.is_cordoned && proposal.log_dir.is_none_or(|it| it.1 == *index));
        let candidates = allowed.filter_map(|(index, dir)| {
            let promised = self.promised.get(&(broker, index)).copied().unwrap_or(0);
            let disk = dir.disk.map(|it| DiskUse { used: it.used + promised, ..it });
            // Directories on one file system have the same share.
            let rank = (disk.map_or(0, percent), dir.replica_bytes + promised);
            disk.is_none_or(|it| it.fits(bytes, percent_max)).then_some((rank, index))
        });
        candidates.min().map(|(_, index)| index)
    }
}
