//! Turns the steps of one round into records. A step whose condition no longer holds is skipped, and the next round plans again.

use std::collections::BTreeSet;

use super::goals::{GoalState, cordon, cordon_dirs, goal_state, occupied_brokers, operator_reassignment};
use crate::controller::command::{ElectionKind, Reassignment};
use crate::controller::decide::change::Electorate;
use crate::controller::decide::{Facts, brokers, elections, reassign};
use crate::metadata::balance::{goal_removal, move_record, move_removal};
use crate::metadata::{Partition, Topic};
use crate::schema::balance::{BALANCE_KEY, Goal, MoveReason, Objective, RoundSteps, StartedMove};
use crate::schema::metadata::MetadataRecord;
use crate::types::{CollectBTree, NodeId, PartitionIndex, TopicId};

type Key = (TopicId, PartitionIndex);

struct Round<'a> {
    facts: &'a Facts<'a>,
    electorate: Electorate<'a>,
    leaving: BTreeSet<NodeId>,
    /// All records are derived from one image, so a partition may change only once.
    changed: BTreeSet<Key>,
    records: Vec<MetadataRecord>,
}

pub(super) fn decide(facts: &Facts<'_>, steps: &RoundSteps) -> Vec<MetadataRecord> {
    let image = facts.image;
    if image.balance_planner() != Some(steps.planner) {
        return Vec::new();
    }
    let goals = image.balance_goals().filter(|it| it.cancelled.is_none());
    let mut round = Round {
        facts,
        electorate: Electorate::of(facts),
        leaving: goals.filter_map(|it| it.objective.leaving_broker()).collect_btree(),
        changed: BTreeSet::new(),
        records: Vec::new(),
    };
    steps.ended.iter().for_each(|key| round.end(*key));
    steps.cancelled.iter().for_each(|key| round.cancel(*key));
    // A controller that is cut off could not tell the new leaders of their election.
    if !facts.live.is_cut_off(facts.monotonic_ms) {
        // The round may have been planned just before an operator's reassignment.
        if !steps.started.is_empty() && operator_reassignment(image).is_none() {
            steps.started.iter().for_each(|(started, epoch)| round.start(started, *epoch));
        }
        steps.elections.iter().for_each(|key| round.elect(*key));
    }
    let cordons = steps.cordons.iter().filter(|id| round.leaving.contains(id));
    round.records.extend(cordons.filter_map(|id| cordon(image, *id)));
    // The cordon of a whole broker must not be replaced by a smaller one.
    for (id, dirs) in steps.log_dir_cordons.iter().filter(|it| !steps.cordons.contains(&it.0)) {
        round.records.extend(cordon_dirs(image, *id, &dirs.join(",")));
    }
    if !steps.finished.is_empty() {
        let occupied = occupied_brokers(image);
        steps.finished.iter().for_each(|goal| round.finish(goal, &occupied));
    }
    round.records
}

impl<'a> Round<'a> {
    fn partition(&self, (topic_id, index): Key) -> Option<(&'a Topic, &'a Partition)> {
        let topic = self.facts.image.topics().get_by_id(topic_id)?;
        Some((topic, topic.partition(index)?))
    }

    fn end(&mut self, key: Key) {
        let Some(started) = self.facts.image.balance_move(key) else { return };
        if started.is_between_log_dirs() || self.partition(key).is_none_or(|(_, it)| !it.is_reassigning()) {
            self.records.push(move_removal(key));
        }
    }

    fn cancel(&mut self, key: Key) {
        let Some(started) = self.facts.image.balance_move(key) else { return };
        let is_reassigning = self.partition(key).is_some_and(|(_, it)| it.is_reassigning());
        if started.is_between_log_dirs() || !is_reassigning || self.reassign(key, None) {
            self.records.push(move_removal(key));
        }
    }

    fn start(&mut self, started: &StartedMove, partition_epoch: i32) {
        let (image, key) = (self.facts.image, started.key());
        let mark = image.balance_move(key);
        // A move may replace one of the balancer's own reassignments, which keeps the copies that are made already.
        let is_unchanged = self.partition(key).is_some_and(|(_, it)| {
            it.partition_epoch == partition_epoch
                && it.is_reassigning() == mark.is_some()
                && reassign::without(&it.replicas, &it.adding).len() == started.from.len()
        });
        let is_wanted = match image.balance_goal(&started.goal) {
            Some(goal) => goal.cancelled.is_none(),
            None => started.goal == BALANCE_KEY,
        };
        let has_factor = started.to.len() == started.from.len()
            || self.partition(key).is_some_and(|(topic, _)| self.has_factor_goal(topic, started.to.len()));
        let is_allowed = is_unchanged
            && is_wanted
            && has_factor
            && started.destinations().all(|id| image.is_active(id) && !self.leaving.contains(&id));
        if !is_allowed || !(started.is_between_log_dirs() || self.reassign(key, Some(started.to.clone()))) {
            return;
        }
        if started.reason != MoveReason::Leader {
            self.records.push(move_record(started));
        }
    }

    fn has_factor_goal(&self, topic: &Topic, replicas: usize) -> bool {
        let wanted = Objective::ReplicationFactor { topic: topic.name.to_string(), factor: replicas as u16 };
        let goal = self.facts.image.balance_goal(&wanted.key());
        goal.is_some_and(|it| {
            it.objective == wanted && it.topic_id == Some(topic.id) && it.cancelled.is_none()
        })
    }

    /// Applies the rules of AlterPartitionReassignments. Returns false if they reject the change.
    fn reassign(&mut self, key: Key, replicas: Option<Vec<NodeId>>) -> bool {
        let Some((topic, _)) = self.partition(key).filter(|_| self.changed.insert(key)) else { return false };
        let wanted = Reassignment { partition: key.1, replicas };
        let result = reassign::alter_one(self.facts, &self.electorate, &topic.name, &wanted, true);
        result.map(|record| self.records.extend(record.map(Into::into))).is_ok()
    }

    fn elect(&mut self, key: Key) {
        let Some((topic, partition)) = self.partition(key).filter(|_| self.changed.insert(key)) else {
            return;
        };
        let image = self.facts.image;
        // Only an operator's goal moves leaders to a rack that has failed recently.
        if image.rack_phase_of(partition.preferred_leader()).is_some()
            && image.balance_goals().next().is_none()
        {
            return;
        }
        let kind = ElectionKind::Preferred;
        let record = elections::elect_one(self.facts, &self.electorate, kind, &topic.name, key.1);
        self.records.extend(record.ok().map(Into::into));
    }

    fn finish(&mut self, goal: &Goal, occupied: &BTreeSet<NodeId>) {
        let (image, key) = (self.facts.image, goal.objective.key());
        let is_over = goal.cancelled.is_some()
            || matches!(goal.objective, Objective::Balance | Objective::DrainLogDir { .. })
            || goal_state(image, occupied, goal) == GoalState::Reached;
        if !is_over || image.balance_goal(&key).as_ref() != Some(goal) {
            return;
        }
        self.records.push(goal_removal(&key));
        if let Objective::Decommission { broker, .. } = goal.objective
            && goal.cancelled.is_none()
            && self.leaving.remove(&broker)
            && let Ok(decision) = brokers::unregister(self.facts, broker)
        {
            self.records.extend(decision.records);
        }
    }
}
