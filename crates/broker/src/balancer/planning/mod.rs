//! The decisions of the planning broker (pure): the metadata and the brokers' loads in, a round's steps and the status out.
//!
//! A round plans from the present state, and starts only the first moves of that plan. What [`Planner`] remembers, such as smoothed
//! traffic and the time since a broker failed, only delays or paces moves, so a new planning broker can start without it.

mod demands;
mod dir_drains;
mod goals;
mod loads;
mod model;
mod pace;
mod pause;
mod preview;
mod running;
mod settings;
mod starts;
mod status;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};

use self::demands::Demands;
use self::goals::{Findings, GoalTracker};
pub(super) use self::loads::Loads;
use self::model::{Model, Proposals, REPLACEMENT, needs_election};
pub(super) use self::pace::COPY_RATE_MIN;
use self::pace::{Pace, PacedCopy};
use self::running::{MoveTracker, Moves, RunningMove};
pub(super) use self::settings::Settings;
use self::starts::{Admission, STEPS_MAX, Starts};
use self::traffic::Traffic;
use crate::balance_plan::{DiskLimits, Scope};
use crate::controller::ApiError;
use crate::controller::decide::balance::occupied_brokers;
use crate::metadata::versions::CORDONED_LOG_DIRS;
use crate::metadata::{MetadataImage, NO_LEADER, Partition, Topic};
use crate::schema::balance::{
    BALANCE_KEY, BalanceMode, BalancePreview, BalanceStatus, MoveReason, Objective, RoundSteps, StartedMove,
};
use crate::schema::messages::balance::CollectLoadRequest;
use crate::telemetry::text::id_list;
use crate::types::{BrokerEpoch, CollectBTree, Ms, NodeId, Offset, PartitionIndex, TopicId};

pub(super) type Key = (TopicId, PartitionIndex);

/// The shortest [`Period`].
const PERIOD_MS: Ms = 1_000;

/// The input of a round.
pub(super) struct Facts<'a> {
    image: &'a MetadataImage,
    loads: &'a Loads,
    settings: Settings,
    /// The nodes of a release without the balancer.
    old_nodes: &'a [NodeId],
    /// The time since this broker began to plan.
    now: Ms,
    disk_limits: DiskLimits,
}

impl<'a> Facts<'a> {
    pub(super) fn new(
        image: &'a MetadataImage,
        loads: &'a Loads,
        settings: Settings,
        old_nodes: &'a [NodeId],
        now: Ms,
    ) -> Facts<'a> {
        let disk_limits =
            DiskLimits::new(settings.disk_max_percent, loads.0.values().filter_map(|it| it.disk()));
        Facts { image, loads, settings, old_nodes, now, disk_limits }
    }

    fn partition(&self, (topic_id, index): Key) -> Option<(&'a Topic, &'a Partition)> {
        let topic = self.image.topics().get_by_id(topic_id)?;
        Some((topic, topic.partition(index)?))
    }

    fn topic_name(&self, key: Key) -> &'a str {
        self.image.topics().get_by_id(key.0).map_or("", |topic| &topic.name)
    }

    fn can_cordon(&self) -> bool {
        self.image.features().metadata_version() >= CORDONED_LOG_DIRS
    }
}

/// What the plan of an idle cluster depends on: the metadata offset, the settings, and each log directory's bytes and share in use.
type IdleState = (Offset, Settings, Vec<(NodeId, [u64; 2], Option<u64>)>);

#[derive(Default)]
pub(super) struct Planner {
    traffic: Traffic,
    pace: Pace,
    moves: MoveTracker,
    goals: GoalTracker,
    running: Vec<RunningMove>,
    limits: BTreeMap<NodeId, u64>,
    /// The epochs of the active brokers.
    active: BTreeMap<NodeId, BrokerEpoch>,
    /// When a broker last became active.
    joined_at: Ms,
    offline_since: BTreeMap<NodeId, Ms>,
    /// When each partition in its cooldown was last moved for an even load.
    spread_at: BTreeMap<Key, Ms>,
    period: Period,
    copy_rate: u64,
    /// The last round, if it had nothing to do and nothing to wait for.
    idle: Option<(IdleState, BalanceStatus)>,
}

/// The time between two samples of the latency.
#[derive(Default)]
struct Period {
    began: Option<Ms>,
    is_ending: bool,
    had_moves: bool,
    copied_bytes: u64,
}

impl Planner {
    /// Notes which brokers have started or failed. It is cheap, and must see every image.
    pub(super) fn note_brokers(&mut self, image: &MetadataImage, now: Ms) {
        let active = image.brokers().iter().filter(|it| it.is_active()).map(|it| (it.id, it.epoch));
        let active: BTreeMap<NodeId, BrokerEpoch> = active.collect_btree();
        if active.iter().any(|(id, epoch)| self.active.get(id) != Some(epoch)) {
            self.joined_at = now;
        }
        self.offline_since.retain(|id, _| !active.contains_key(id));
        for broker in image.brokers().iter().filter(|it| !it.is_active()) {
            self.offline_since.entry(broker.id).or_insert(now);
        }
        self.active = active;
    }

    /// The request for each active broker, with the copy limits for the moves of `image`.
    pub(super) fn requests(
        &mut self,
        image: &MetadataImage,
        now: Ms,
    ) -> BTreeMap<NodeId, CollectLoadRequest> {
        let mut copies = Vec::new();
        for started in image.balance_moves() {
            let key = started.key();
            let Some(partition) = image.topics().partition_by_id(key.0, key.1) else {
                continue;
            };
            let ([write_rate, _], cap) =
                (self.traffic.of(key), image.balance_goal(&started.goal).and_then(|it| it.throttle));
            for destination in started.destinations().filter(|id| image.is_active(*id)) {
                let source = if started.is_between_log_dirs() { destination } else { partition.leader };
                if source == destination || (source != NO_LEADER && !partition.isr.contains(&destination)) {
                    copies.push(PacedCopy { source, destination, write_rate, cap });
                }
            }
        }
        self.limits = self.pace.limits(&copies);
        self.period.is_ending = self.period.began.is_none_or(|began| now - began >= PERIOD_MS);
        let requests = image.brokers().iter().filter(|it| it.is_active()).map(|it| {
            let copy_limit = self.limits.get(&it.id).map_or(-1, |it| i64::try_from(*it).unwrap_or(i64::MAX));
            (it.id, CollectLoadRequest { copy_limit, with_latency: self.period.is_ending })
        });
        requests.collect_btree()
    }

    pub(super) fn preview(
        &self,
        facts: &Facts<'_>,
        objectives: &[Objective],
    ) -> Result<BalancePreview, ApiError> {
        preview::preview(facts, &self.traffic, &self.running, objectives)
    }

    pub(super) fn round(&mut self, facts: &Facts<'_>) -> (RoundSteps, BalanceStatus) {
        self.note_brokers(facts.image, facts.now);
        self.traffic.update(facts);
        let idle_state = self.idle_state(facts);
        if let Some((_, status)) = self.idle.as_ref().filter(|(state, _)| idle_state.as_ref() == Some(state))
        {
            return (RoundSteps::default(), status.clone());
        }
        let (steps, status) =
            if facts.old_nodes.is_empty() { self.plan(facts) } else { self.wait_for_upgrade(facts) };
        let status =
            BalanceStatus { mode: facts.settings.mode, metadata_offset: facts.image.offset(), ..status };
        let is_idle =
            steps.is_empty() && status.paused.is_none() && status.goals.is_empty() && status.moves.is_empty();
        self.idle = idle_state.filter(|_| is_idle).map(|state| (state, status.clone()));
        (steps, status)
    }

    /// `None` if there is traffic, or if time alone can change the plan.
    fn idle_state(&self, facts: &Facts<'_>) -> Option<IdleState> {
        let dirs = facts.loads.0.iter().flat_map(|(id, load)| {
            load.dirs
                .iter()
                .map(|dir| (*id, [dir.replica_bytes, dir.stray_bytes], dir.disk.map(loads::percent)))
        });
        let is_still = self.traffic.is_idle()
            && !self.period.had_moves
            && self.spread_at.is_empty()
            && facts.old_nodes.is_empty()
            && (self.offline_since.is_empty() || facts.settings.replace_after_ms.is_none());
        is_still.then(|| (facts.image.offset(), facts.settings.clone(), dirs.collect()))
    }

    fn wait_for_upgrade(&mut self, facts: &Facts<'_>) -> (RoundSteps, BalanceStatus) {
        let why = format!("nodes {} run a release without the balancer", id_list(facts.old_nodes));
        let blocked = facts.image.balance_goals().map(|it| (it.objective.key(), why.clone())).collect_btree();
        let (findings, occupied) =
            (Findings { blocked, ..Findings::default() }, occupied_brokers(facts.image));
        let goals = self.goals.update(facts, &occupied, findings, &mut RoundSteps::default());
        let status =
            BalanceStatus { waits_for_upgrade: facts.old_nodes.to_vec(), goals, ..BalanceStatus::default() };
        (RoundSteps::default(), status)
    }

    fn plan(&mut self, facts: &Facts<'_>) -> (RoundSteps, BalanceStatus) {
        let occupied = occupied_brokers(facts.image);
        let demands = Demands::new(facts, facts.image.balance_goals(), self.lost_brokers(facts, &occupied));
        let moves = self.moves.update(facts, &demands, &self.traffic, &self.offline_since);
        self.pace_moves(facts, &moves);
        let model = Model::new(facts, &demands, &occupied, &self.traffic, &moves.running);
        let (brokers, imbalance) = status::brokers(&model, &self.limits);
        let mut status =
            BalanceStatus { brokers, imbalance, copy_rate: self.copy_rate, ..BalanceStatus::default() };
        let mut steps = ending_steps(facts, &moves);
        dir_drains::add_cordons(facts, &demands, &mut steps);

        let foreign = pause::foreign_reassignment(facts);
        let against = foreign.clone().or_else(|| pause::against_balancing(facts, &demands, &occupied));
        status.paused = match facts.settings.mode {
            _ if demands.has_balance_goal() => against.clone(),
            BalanceMode::On => against.clone().or_else(|| self.unsettled(facts, &demands)),
            BalanceMode::Advise | BalanceMode::Off => None,
        };
        let balances = demands.wants_balance() && status.paused.is_none();
        let mut proposals = match () {
            () if balances => model.propose(Scope::Balance),
            () if demands.requires_moves() => model.propose(Scope::Place),
            () => Proposals::default(),
        };
        let is_at_rest = demands.goals.is_empty() && !demands.requires_moves() && moves.running.is_empty();
        if facts.settings.mode == BalanceMode::Advise && is_at_rest && against.is_none() {
            status.advice = status::advice(&model, &model.propose(Scope::Balance));
        }

        // Topics that come and go would otherwise push the same replicas back and forth.
        self.spread_at
            .retain(|_, at| facts.now - *at < facts.settings.cooldown_ms() && !demands.has_balance_goal());
        proposals.moves.retain(|it| {
            it.reason != MoveReason::Spread || !self.spread_at.contains_key(&model.states[it.index].0)
        });
        let mut findings = start_moves(&model, &moves, proposals, foreign.is_none(), &mut steps);
        let spread = steps.started.iter().filter(|it| it.0.reason == MoveReason::Spread);
        self.spread_at.extend(spread.map(|it| (it.0.key(), facts.now)));
        status.replacement_blocked = findings.blocked.remove(REPLACEMENT);
        status.paused = status.paused.or_else(|| findings.blocked.remove(BALANCE_KEY));
        if balances && moves.running.is_empty() && steps.is_empty() {
            // The plan leaves out the partitions that are catching up, so an empty one proves nothing.
            status.paused = status.paused.or_else(|| pause::degraded_partition(facts, &demands));
        }
        findings.is_balanced =
            balances && status.paused.is_none() && moves.running.is_empty() && steps.is_empty();
        findings.blocked.extend(status.paused.clone().map(|why| (BALANCE_KEY.to_owned(), why)));
        findings.blocked.extend(
            foreign.iter().flat_map(|why| demands.goals.keys().map(|key| (key.clone(), why.clone()))),
        );
        if let Some(why) = pause::silent_broker(facts) {
            let waiting = demands.goals.keys().filter(|key| !findings.remaining.contains_key(*key));
            waiting.for_each(|key| _ = findings.blocked.entry(key.clone()).or_insert_with(|| why.clone()));
        }
        for work in findings.remaining.values() {
            status.remaining.partitions += work.partitions;
            status.remaining.leaders += work.leaders;
            status.remaining.bytes += work.bytes;
        }
        let is_copying = self.copy_rate > 0 && moves.running.iter().any(|it| it.stall.is_none());
        status.seconds_left = is_copying.then(|| status.remaining.bytes.div_ceil(self.copy_rate));
        status.goals = self.goals.update(facts, &occupied, findings, &mut steps);
        status.moves = moves.running.iter().map(|it| status::move_status(facts, it)).collect();
        self.running = moves.running;
        (steps, status)
    }

    /// The brokers whose replicas are replaced. One that was unregistered with its replicas counts from when it is first seen.
    fn lost_brokers(&mut self, facts: &Facts<'_>, occupied: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        self.offline_since.retain(|id, _| occupied.contains(id) || facts.image.brokers().get(*id).is_some());
        for id in occupied.iter().filter(|id| !facts.image.is_active(**id)) {
            self.offline_since.entry(*id).or_insert(facts.now);
        }
        let is_lost =
            |since: Ms| facts.settings.replace_after_ms.is_some_and(|after| facts.now - since >= after);
        self.offline_since
            .iter()
            .filter(|(id, since)| occupied.contains(id) && is_lost(**since))
            .map(|it| *it.0)
            .collect_btree()
    }

    /// Why continuous balancing waits, although a plan would be sound.
    fn unsettled(&self, facts: &Facts<'_>, demands: &Demands) -> Option<String> {
        if demands.has_cancellation {
            return Some("an operator has recently cancelled moves".to_owned());
        }
        let has_joined = self.active.len() > 1 && facts.now - self.joined_at < facts.settings.settle_ms();
        let joined =
            has_joined.then(|| "a broker has recently started or stopped, and others may follow".to_owned());
        pause::degraded_partition(facts, demands).or(joined)
    }

    /// Adjusts the pace once for each period.
    fn pace_moves(&mut self, facts: &Facts<'_>, moves: &Moves) {
        if !moves.running.is_empty() && moves.running.iter().all(|it| it.stall.is_some()) {
            self.copy_rate = 0;
        }
        let period = &mut self.period;
        period.had_moves |= !moves.running.is_empty() || !moves.ended.is_empty();
        // The bytes that moves had copied under the previous planning broker say nothing about the rate.
        period.copied_bytes += if period.began.is_some() { moves.copied_bytes } else { 0 };
        if !period.is_ending {
            return;
        }
        let latencies =
            Vec::from_iter(facts.loads.0.iter().filter_map(|(id, it)| Some((*id, it.latency_us?))));
        let length_ms = period.began.map_or(0, |began| facts.now - began).clamp(1, 10 * PERIOD_MS);
        let rate = period.copied_bytes.saturating_mul(1_000) / length_ms.unsigned_abs();
        if period.had_moves {
            self.pace.observe_moves(&latencies, rate);
            self.copy_rate = if self.copy_rate == 0 { rate } else { (3 * self.copy_rate + rate) / 4 };
        } else {
            self.pace.observe_rest(&latencies);
            self.copy_rate = 0;
        }
        self.pace.retain(|id| facts.image.brokers().get(id).is_some());
        *period =
            Period { began: Some(facts.now), had_moves: !moves.running.is_empty(), ..Period::default() };
    }
}

/// Removes the marks of the moves that have ended or are cancelled, and elects the preferred leaders of the former.
fn ending_steps(facts: &Facts<'_>, moves: &Moves) -> RoundSteps {
    let reassigned = moves.ended.iter().filter(|it| !it.is_between_log_dirs()).map(StartedMove::key);
    RoundSteps {
        ended: moves.ended.iter().map(StartedMove::key).collect(),
        cancelled: moves.to_cancel.clone(),
        elections: reassigned
            .filter(|key| facts.partition(*key).is_some_and(|(_, it)| needs_election(it)))
            .collect(),
        ..RoundSteps::default()
    }
}

/// Adds the proposals that can start now to `steps`, and sums up the work of each goal.
fn start_moves(
    model: &Model<'_>,
    moves: &Moves,
    mut proposals: Proposals,
    may_start: bool,
    steps: &mut RoundSteps,
) -> Findings {
    let mut findings = Findings { blocked: std::mem::take(&mut proposals.obstacles), ..Findings::default() };
    findings.marked.extend(
        moves.ended.iter().chain(moves.running.iter().map(|it| &it.started)).map(|it| it.goal.clone()),
    );
    for running in &moves.running {
        let work = findings.remaining.entry(running.started.goal.clone()).or_default();
        (work.partitions, work.bytes) = (work.partitions + 1, work.bytes + running.bytes_left());
    }
    // Leaders move before data. They copy nothing, so they take no slot from the required moves.
    proposals.moves.sort_by_key(|it| it.reason != MoveReason::Leader);
    let (mut starts, mut blocked) = (Starts::new(model, &moves.running), BTreeMap::new());
    for proposal in &proposals.moves {
        match if may_start { starts.admit(proposal) } else { Admission::Waits } {
            Admission::Starts(started) => {
                steps.started.push((started, model.states[proposal.index].1.partition_epoch))
            }
            Admission::Waits => {}
            // An even load is no reason to hold up a goal.
            Admission::Blocked(_) if proposal.reason >= MoveReason::Spread => continue,
            Admission::Blocked(why) | Admission::AwaitsDeletion(why) => {
                let goal = if proposal.reason == MoveReason::Replace { REPLACEMENT } else { &proposal.goal };
                blocked.entry(goal.to_owned()).or_insert(why);
            }
        }
        model.add_work(findings.remaining.entry(proposal.goal.clone()).or_default(), proposal);
    }
    // While moves make progress, they may still remove the cause.
    if steps.started.is_empty() && moves.running.iter().all(|it| it.stall.is_some()) {
        blocked.append(&mut findings.blocked);
        findings.blocked = blocked;
    }
    if !proposals.elections.is_empty() {
        findings.remaining.entry(BALANCE_KEY.to_owned()).or_default().leaders += proposals.elections.len();
        steps.elections.extend(proposals.elections.iter().take(STEPS_MAX).map(|it| model.states[*it].0));
    }
    findings
}

#[cfg(test)]
#[path = "planning_test.rs"]
mod tests;
