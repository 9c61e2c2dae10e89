//! Translates the metadata and the loads into the planner's input, and its plan into proposals.

use std::collections::{BTreeMap, BTreeSet};

use super::demands::Demands;
use super::running::RunningMove;
use super::traffic::Traffic;
use super::{Facts, Key, pause};
use crate::balance_plan::{
    self, Cause, DirMove, Mobility, Obstacle, Placement, PlanBroker, PlanDir, PlanPartition, PlannedMove,
    Scope,
};
use crate::config::leader_rack;
use crate::controller::decide::balance::CORDON_KEY;
use crate::metadata::{ConfigResource, NO_LEADER, Partition, Topic};
use crate::schema::balance::{BALANCE_KEY, MoveReason, Work};
use crate::types::{CollectBTree, FastMap, FastSet, NodeId};

/// Takes the place of a goal's key for the obstacles to replacing an offline broker.
pub(super) const REPLACEMENT: &str = "replacement";

/// The cluster as it will be when the running moves have ended.
pub(super) struct Model<'a> {
    pub(super) facts: &'a Facts<'a>,
    pub(super) demands: &'a Demands,
    /// The id of each of `brokers`, in order.
    pub(super) ids: Vec<NodeId>,
    pub(super) brokers: Vec<PlanBroker>,
    /// The key and the present state of each of `partitions`.
    pub(super) states: Vec<(Key, &'a Partition)>,
    pub(super) partitions: Vec<PlanPartition>,
}

/// A move that the plan wants.
pub(super) struct Proposal {
    /// The position in [`Model::partitions`].
    pub(super) index: usize,
    pub(super) to: Vec<NodeId>,
    /// For a move between log directories, the broker and the position of the target in its load.
    pub(super) log_dir: Option<(NodeId, usize)>,
    pub(super) reason: MoveReason,
    pub(super) goal: String,
}

#[derive(Default)]
pub(super) struct Proposals {
    pub(super) moves: Vec<Proposal>,
    /// The partitions that only lack the election of their preferred leader.
    pub(super) elections: Vec<usize>,
    /// For each goal, the first reason why a part of it is impossible.
    pub(super) obstacles: BTreeMap<String, String>,
    /// The goals whose only obstacle is an offline partition.
    pub(super) waiting_for_leaders: BTreeSet<String>,
}

impl<'a> Model<'a> {
    pub(super) fn new(
        facts: &'a Facts<'a>,
        demands: &'a Demands,
        occupied: &BTreeSet<NodeId>,
        traffic: &Traffic,
        running: &[RunningMove],
    ) -> Model<'a> {
        let registered = facts.image.brokers();
        let ids = Vec::from_iter(
            registered.iter().map(|it| it.id).chain(occupied.iter().copied()).collect_btree::<BTreeSet<_>>(),
        );
        let racks =
            Vec::from_iter(registered.iter().map(|it| it.rack.as_deref()).collect_btree::<BTreeSet<_>>());
        let brokers = ids.iter().map(|&id| PlanBroker {
            rack: registered
                .get(id)
                .and_then(|it| racks.binary_search(&it.rack.as_deref()).ok())
                .unwrap_or(racks.len()),
            placement: placement(facts, demands, id),
            dirs: plan_dirs(facts, demands, id).unwrap_or_default(),
        });
        let (brokers, count) = (brokers.collect(), facts.image.topics().partition_count());
        let (states, partitions) = (Vec::with_capacity(count), Vec::with_capacity(count));
        let mut model = Model { facts, demands, ids, brokers, states, partitions };
        // A move that has just ended counts too: it tells the planner that balancing is in progress, and awaits its election.
        let marked = facts.image.balance_moves().map(|it| it.key());
        let futures = facts.loads.0.values().flat_map(|load| load.futures.keys().copied());
        let mut moving: FastMap<Key, Mobility> =
            marked.chain(futures).map(|key| (key, Mobility::Fixed)).collect();
        moving.extend(
            running
                .iter()
                .filter(|it| it.needs_redirect)
                .map(|it| (it.started.key(), Mobility::OnlyRequired)),
        );
        for (number, topic) in facts.image.topics().iter().enumerate() {
            model.add_topic(number, topic, &racks, traffic, &moving);
        }
        running.iter().for_each(|it| model.anticipate(it));
        model
    }

    pub(super) fn position(&self, broker: NodeId) -> usize {
        self.ids.partition_point(|id| *id < broker)
    }

    fn add_topic(
        &mut self,
        number: usize,
        topic: &'a Topic,
        racks: &[Option<&str>],
        traffic: &Traffic,
        moving: &FastMap<Key, Mobility>,
    ) {
        let (facts, demands) = (self.facts, self.demands);
        let settings = facts.image.configs().of(&ConfigResource::topic(topic.name.clone()));
        let opts_out =
            settings.get("balance.enable").is_some_and(|it| it.trim().eq_ignore_ascii_case("false"));
        let own_rack = settings.get(leader_rack::TOPIC_KEY).map(|it| &**it);
        let leader_rack = leader_rack::of_topic(own_rack, facts.settings.leader_rack.as_deref())
            .and_then(|it| racks.binary_search(&Some(it)).ok());
        let has_several_dirs = self.brokers.iter().any(|it| it.dirs.len() > 1);
        for (index, partition) in topic.iter() {
            let key = (topic.id, index);
            let (size, [bytes_in, bytes_out]) = (facts.loads.size_of(key, partition), traffic.of(key));
            let staying = || partition.replicas.iter().filter(|id| !partition.removing.contains(id));
            let replicas: Vec<usize> = staying().map(|id| self.position(*id)).collect();
            let mobility = match moving.get(&key) {
                _ if size.is_none() || partition.leader == NO_LEADER => Mobility::Fixed,
                Some(mobility) => *mobility,
                None if partition.is_reassigning() => Mobility::Fixed,
                None if opts_out || pause::is_degraded(facts, demands, partition) => Mobility::OnlyRequired,
                None => Mobility::Free,
            };
            let factor = demands.factors.get(&topic.id).filter(|_| mobility != Mobility::Fixed);
            let lagging =
                staying().filter(|id| !partition.isr.contains(id) && !partition.adding.contains(id));
            let dirs = || staying().map(|id| facts.loads.replica(*id, key).map_or(0, |it| it.dir));
            self.partitions.push(PlanPartition {
                topic: number,
                replication_factor: factor.map_or(replicas.len(), |it| it.0),
                bytes: size.unwrap_or(0),
                bytes_in,
                bytes_out,
                dirs: if has_several_dirs { dirs().collect() } else { Vec::new() },
                lagging: lagging.map(|id| self.position(*id)).collect(),
                replicas,
                leader_rack,
                mobility,
            });
            self.states.push((key, partition));
        }
    }

    /// Counts the space that a running move has yet to take and to free.
    fn anticipate(&mut self, running: &RunningMove) {
        let (loads, started) = (self.facts.loads, &running.started);
        let taken =
            running.copies.iter().map(|it| (it.broker, it.dir.unwrap_or(0), it.bytes_left.cast_signed()));
        let freed = started.from.iter().filter_map(|&id| {
            let dir = loads.replica(id, started.key())?.dir;
            let changes_dir =
                running.copies.iter().any(|it| it.broker == id && it.dir.is_some_and(|to| to != dir));
            (changes_dir || !started.to.contains(&id)).then_some((id, dir, -running.bytes.cast_signed()))
        });
        for (broker, dir, bytes) in taken.chain(freed) {
            let Ok(position) = self.ids.binary_search(&broker) else { continue };
            let dirs = &mut self.brokers[position].dirs;
            let Some(own) = dirs.get_mut(dir) else { continue };
            own.replica_bytes = own.replica_bytes.saturating_add_signed(bytes);
            let file_system = own.shares_with.unwrap_or(dir);
            for (position, it) in dirs.iter_mut().enumerate() {
                if it.shares_with.unwrap_or(position) == file_system {
                    it.disk.used = it.disk.used.saturating_add_signed(bytes);
                }
            }
        }
    }

    pub(super) fn name(&self, index: usize) -> String {
        let (key, _) = self.states[index];
        format!("{}-{}", self.facts.topic_name(key), key.1)
    }

    pub(super) fn propose(&self, scope: Scope) -> Proposals {
        let plan = balance_plan::plan(&self.brokers, &self.partitions, scope, self.facts.disk_limits);
        let dir_moves = plan.dir_moves.iter().filter_map(|it| self.dir_proposal(it));
        let mut moves: Vec<_> = plan.moves.iter().map(|it| self.proposal(it)).chain(dir_moves).collect();
        // A drained or nearly full log directory must not wait for the moves that only even out the load.
        moves.sort_by_key(|it| it.reason >= MoveReason::Spread);
        let mut proposals = Proposals { moves, ..Proposals::default() };
        for &(index, obstacle) in &plan.unplaced {
            let (name, factor) = (|| self.name(index), self.partitions[index].replication_factor);
            let why = || match obstacle {
                Obstacle::TooFewBrokers if factor > self.partitions[index].replicas.len() => {
                    format!(
                        "too few brokers can take {factor} replicas of {}; add, start or uncordon a broker",
                        name()
                    )
                }
                Obstacle::TooFewBrokers => format!(
                    "{} has more replicas than brokers would remain; add, start or uncordon a broker, or remove a replica with \
                     `ottla topics alter --replication-factor`",
                    name()
                ),
                Obstacle::NoDiskSpace => self.lacks_space(index, self.facts.disk_limits.full),
                Obstacle::LastInRack(broker) => self.keeps_rack(index, self.ids[broker]),
            };
            // A replica that stays for its rack holds up no goal of an operator.
            let is_blocked =
                |goal: &&str| *goal == REPLACEMENT || !matches!(obstacle, Obstacle::LastInRack(_));
            for goal in self.goals_of(index).filter(is_blocked) {
                proposals.obstacles.entry(goal.to_owned()).or_insert_with(why);
            }
        }
        if self.demands.requires_moves() {
            self.block_offline(&mut proposals);
        }
        if scope == Scope::Balance {
            let planned: FastSet<usize> = proposals.moves.iter().map(|it| it.index).collect();
            let free = (0..self.partitions.len())
                .filter(|it| self.partitions[*it].mobility == Mobility::Free && !planned.contains(it));
            proposals.elections = free.filter(|it| needs_election(self.states[*it].1)).collect();
        }
        proposals
    }

    pub(super) fn lacks_space(&self, index: usize, percent: u64) -> String {
        format!(
            "{} would fill every possible disk above {percent}%; free disk space, add a broker or raise cluster.balance.disk.max.percent",
            self.name(index)
        )
    }

    fn keeps_rack(&self, index: usize, broker: NodeId) -> String {
        let rack =
            self.facts.image.brokers().get(broker).and_then(|it| it.rack.as_deref()).unwrap_or_default();
        format!(
            "broker {broker} has the last replica of {} in rack {rack}, and no broker of that rack can take it; start or add one \
             with free disk space, or give up the rack with `ottla cluster decommission {broker}`",
            self.name(index)
        )
    }

    /// The keys of the goals that need a change of the partition.
    fn goals_of(&self, index: usize) -> impl Iterator<Item = &str> {
        let (key, state) = self.states[index];
        let factor = self.demands.factors.get(&key.0).filter(|it| it.0 != state.replicas.len());
        let drains = state.replicas.iter().filter_map(move |id| {
            let goal = self.demands.drain_of(self.facts, *id, key).map(String::as_str);
            goal.or(self.demands.lost.contains(id).then_some(REPLACEMENT))
        });
        drains.chain(factor.map(|it| it.1.as_str()))
    }

    fn block_offline(&self, proposals: &mut Proposals) {
        let mut by_goal = BTreeMap::<&str, (usize, usize)>::new();
        for index in (0..self.states.len()).filter(|it| self.states[*it].1.leader == NO_LEADER) {
            self.goals_of(index).for_each(|goal| by_goal.entry(goal).or_insert((index, 0)).1 += 1);
        }
        by_goal.retain(|goal, _| !proposals.obstacles.contains_key(*goal));
        for (goal, (first, count)) in by_goal {
            let others = if count > 1 { format!(", like {} more", count - 1) } else { String::new() };
            let why = format!(
                "{} is offline{others}, so it cannot be copied; start a replica, delete the topic, or accept the loss as in \
                 docs/runbooks/partition-offline.md",
                self.name(first)
            );
            proposals.obstacles.insert(goal.to_owned(), why);
            proposals.waiting_for_leaders.insert(goal.to_owned());
        }
    }

    fn proposal(&self, planned: &PlannedMove) -> Proposal {
        let (index, to) = (planned.partition, Vec::from_iter(planned.to.iter().map(|it| self.ids[*it])));
        let from = origin(self.states[index].1);
        let removed = || from.iter().filter(|id| !to.contains(id));
        let drain = removed().find_map(|id| self.demands.drain_of(self.facts, *id, self.states[index].0));
        let factor = self.demands.factors.get(&self.states[index].0.0).filter(|_| to.len() != from.len());
        let (reason, goal) = match (drain, factor, planned.cause) {
            (Some(goal), ..) => (MoveReason::Drain, goal.as_str()),
            (None, Some((_, goal)), _) => (MoveReason::ReplicationFactor, goal.as_str()),
            _ if removed().any(|id| self.demands.lost.contains(id)) => (MoveReason::Replace, BALANCE_KEY),
            _ if removed().next().is_none() => (MoveReason::Leader, BALANCE_KEY),
            (.., Cause::Racks) => (MoveReason::Racks, BALANCE_KEY),
            (.., Cause::Disk) => (MoveReason::Disk, BALANCE_KEY),
            _ => (MoveReason::Spread, BALANCE_KEY),
        };
        Proposal { index, goal: goal.to_owned(), to, log_dir: None, reason }
    }

    fn dir_proposal(&self, planned: &DirMove) -> Option<Proposal> {
        let (index, broker) = (planned.partition, self.ids[planned.broker]);
        let ((key, state), load) = (self.states[index], self.facts.loads.0.get(&broker)?);
        // The metadata names no directory below metadata.version 3.7-IV2, and a cancellation needs it.
        let is_named = state.directory_of(broker) == Some(load.dirs[load.replicas.get(&key)?.dir].id);
        let (reason, goal) = match planned.cause {
            Cause::Drain => (MoveReason::Drain, self.demands.drain_of(self.facts, broker, key)?.as_str()),
            Cause::Disk => (MoveReason::Disk, BALANCE_KEY),
            _ => (MoveReason::Spread, BALANCE_KEY),
        };
        // A reassignment that needs another target cannot carry a second move.
        (is_named && !state.is_reassigning() && !load.has_offline_dir).then(|| Proposal {
            index,
            to: state.replicas.to_vec(),
            log_dir: Some((broker, planned.to)),
            reason,
            goal: goal.to_owned(),
        })
    }

    /// The brokers that would write a copy.
    pub(super) fn destinations(&self, proposal: &Proposal) -> Vec<NodeId> {
        let added = proposal.to.iter().copied().filter(|id| !self.states[proposal.index].1.is_on(*id));
        added.chain(proposal.log_dir.map(|it| it.0)).collect()
    }

    pub(super) fn add_work(&self, work: &mut Work, proposal: &Proposal) {
        let is_leader_move = proposal.reason == MoveReason::Leader;
        work.leaders += usize::from(is_leader_move);
        work.partitions += usize::from(!is_leader_move);
        work.bytes += self.partitions[proposal.index].bytes * self.destinations(proposal).len() as u64;
    }
}

/// The replicas without those that a reassignment is adding.
pub(super) fn origin(partition: &Partition) -> Vec<NodeId> {
    partition.replicas.iter().copied().filter(|id| !partition.adding.contains(id)).collect()
}

pub(super) fn needs_election(partition: &Partition) -> bool {
    partition.leader != partition.preferred_leader() && partition.isr.contains(&partition.preferred_leader())
}

/// True from the moment that the cordon is in the metadata, before the broker has confirmed it.
pub(super) fn is_cordoned(facts: &Facts<'_>, id: NodeId) -> bool {
    facts.image.brokers().get(id).is_some_and(|it| it.is_cordoned())
        || facts
            .image
            .configs()
            .of(&ConfigResource::broker(id))
            .get(CORDON_KEY)
            .is_some_and(|it| it.trim() == "*")
        || facts.loads.0.get(&id).is_some_and(|load| load.dirs.iter().all(|dir| dir.is_cordoned))
}

/// `None` unless the disk of every log directory is known.
fn plan_dirs(facts: &Facts<'_>, demands: &Demands, id: NodeId) -> Option<Vec<PlanDir>> {
    let dirs = facts.loads.0.get(&id)?.dirs.iter().enumerate().map(|(position, it)| {
        let placement = match it.is_cordoned {
            _ if demands.leaving_dirs.contains_key(&(id, position)) => Placement::Drained,
            true => Placement::Cordoned,
            false => Placement::Open,
        };
        let shares_with = Some(it.file_system).filter(|first| *first != position);
        Some(PlanDir { disk: it.disk?, shares_with, replica_bytes: it.replica_bytes, placement })
    });
    dirs.collect()
}

fn placement(facts: &Facts<'_>, demands: &Demands, id: NodeId) -> Placement {
    let has_rack = || facts.image.brokers().get(id).is_some_and(|it| it.rack.is_some());
    if demands.is_emptied(id) {
        if !demands.leaving.contains_key(&id) && has_rack() { Placement::Lost } else { Placement::Drained }
    } else if !facts.image.is_active(id) || !facts.loads.0.contains_key(&id) || is_cordoned(facts, id) {
        Placement::Cordoned
    } else {
        Placement::Open
    }
}
