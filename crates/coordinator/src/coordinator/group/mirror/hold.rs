//! What a group's mirror record means for its clients, and when the coordinator ends a hold by itself.

use std::collections::BTreeMap;

use super::state::{StoredMirror, json_record, record};
use super::{Accuracy, GroupMirror, MirrorPhase};
use crate::coordinator::group::command::OffsetCommit;
use crate::coordinator::group::config::GroupConfigs;
use crate::coordinator::group::consumer::ConsumerGroup;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::shard::{GroupShard, Soft};
use crate::coordinator::group::state::{GroupId, Hard};
use crate::coordinator::group::timers::{Timer, TimerId};
use crate::coordinator::group::{control, summary};
use crate::coordinator::shard::{Cx, Output};
use crate::types::{ErrorCode, Ms};

/// How long a client whose join was deferred counts as a member. Clients retry about once a second.
const DEFERRED_JOIN_MS: Ms = 10_000;
/// A failed append reloads the soft state, so an immediate check could repeat without end.
const LOAD_CHECK_DELAY_MS: Ms = 500;
const HELD_HEARTBEAT_INTERVAL_MS: Ms = 500;
/// The assignment interval can delay the first assignment after a hold, so heartbeats stay frequent for this long.
const RESUMING_MS: Ms = 3_000;

/// The soft state of a shard's holds.
#[derive(Debug, Default)]
pub(in super::super) struct MirrorHolds {
    /// When a client that ignores empty assignments, such as Kafka Streams, last tried to join.
    deferred_joins: BTreeMap<GroupId, Ms>,
    load_check: Option<TimerId>,
}

pub(in super::super) fn record_deferred_join(hard: &Hard, soft: &mut Soft, id: &GroupId, monotonic: Ms) {
    if hard.holding_mirror(id).is_some() {
        soft.mirror_holds.deferred_joins.insert(id.clone(), monotonic);
    }
}

pub(super) fn member_count(hard: &Hard, soft: &Soft, id: &GroupId, monotonic: Ms) -> usize {
    let is_joining =
        soft.mirror_holds.deferred_joins.get(id).is_some_and(|at| monotonic - at < DEFERRED_JOIN_MS);
    summary::member_count(hard, soft, id).max(is_joining.into())
}

/// Members of a consumer group learn of the end of a hold with their next heartbeat.
pub(in super::super) fn heartbeat_interval_max_ms(hard: &Hard, id: &str, now: Ms) -> Ms {
    let is_waiting = hard.mirror(id).is_some_and(|it| {
        it.holder().is_some() || (0..RESUMING_MS).contains(&now.saturating_sub(it.timestamp))
    });
    if is_waiting { HELD_HEARTBEAT_INTERVAL_MS } else { Ms::MAX }
}

/// Unchanged offsets are not copied again, so their retention counts from the end of the hold.
pub(in super::super) fn retains_offsets(hard: &Hard, cx: &Cx<'_, GroupConfigs>, id: &str) -> bool {
    hard.mirror(id).is_some_and(|it| cx.now.saturating_sub(it.timestamp) < cx.config.offsets_retention_ms)
}

pub(in super::super) fn is_provisional(hard: &Hard, id: &str) -> bool {
    states(hard, id).any(|it| it.is_following() && it.accuracy == Accuracy::Provisional)
}

/// The group's state in each mirror.
pub(super) fn states<'a>(hard: &'a Hard, id: &str) -> impl Iterator<Item = &'a GroupMirror> + use<'a> {
    hard.mirror(id).into_iter().flat_map(StoredMirror::states)
}

/// True if the group moves with its next commit.
pub(in super::super) fn is_unmoved(hard: &Hard, id: &str) -> bool {
    states(hard, id).any(|it| it.phase != MirrorPhase::Moved)
}

pub(super) fn moved(state: &GroupMirror) -> GroupMirror {
    GroupMirror { phase: MirrorPhase::Moved, is_ready: false, ..state.clone() }
}

/// Rejects the commits of held members, which carry positions from before a failback. Clients do not retry these errors.
pub(in super::super) fn check_commit(
    hard: &Hard,
    soft: &Soft,
    commit: &OffsetCommit,
) -> Result<(), ErrorCode> {
    let id = &commit.group;
    if hard.holding_mirror(id).is_none() || summary::member_count(hard, soft, id) == 0 {
        return Ok(());
    }
    let is_classic = |it: &ConsumerGroup| it.member(&commit.member).is_some_and(|it| it.is_classic());
    Err(if commit.is_transactional() {
        ErrorCode::IllegalGeneration
    } else if commit.generation >= 0
        && (hard.classic(id).is_some() || hard.consumer(id).is_some_and(is_classic))
    {
        ErrorCode::RebalanceInProgress
    } else {
        ErrorCode::UnknownMemberId
    })
}

/// Moves a group before its first commit, which has passed all other checks. Clients retry the error that this returns.
pub(in super::super) fn move_for_commit(
    hard: &Hard,
    commit: &OffsetCommit,
    now: Ms,
    records: &mut Vec<GroupRecord>,
) -> Result<(), ErrorCode> {
    let id = &commit.group;
    if !is_unmoved(hard, id) {
        return Ok(());
    }
    if is_provisional(hard, id) {
        return Err(ErrorCode::CoordinatorLoadInProgress);
    }
    if let Some(mirror) = hard.holding_mirror(id) {
        tracing::info!("Mirror {mirror} no longer holds group {id}: a client committed in this cluster");
    }
    records.push(record(id, states(hard, id).map(moved).collect(), now));
    // The record must stay outside the transaction, or compaction would remove it after an abort.
    if commit.is_transactional() { Err(ErrorCode::CoordinatorLoadInProgress) } else { Ok(()) }
}

/// Stores the `changed` states if they are new, and starts a rebalance if that begins or ends the hold.
pub(super) fn store(
    hard: &Hard,
    soft: &mut Soft,
    cx: &mut Cx<'_, GroupConfigs>,
    id: &GroupId,
    mut changed: Vec<GroupMirror>,
    out: &mut Output<GroupShard>,
) {
    let is_new = |state: &&GroupMirror| !states(hard, id).any(|it| it == *state);
    let Some(mirror) = changed.iter().find(is_new).map(|it| it.mirror.clone()) else { return };
    // Dropping the states of deleted mirrors bounds the record.
    let is_kept = |old: &&GroupMirror| {
        changed.iter().all(|it| it.mirror != old.mirror) && cx.cluster.mirror(&old.mirror).is_some()
    };
    let kept: Vec<_> = states(hard, id).filter(is_kept).cloned().collect();
    changed.extend(kept);
    let is_held = changed.iter().any(GroupMirror::is_following);
    out.records.push(record(id, changed, cx.now));
    if is_held != hard.holding_mirror(id).is_some() && summary::member_count(hard, soft, id) > 0 {
        if is_held {
            tracing::info!("Revoking the partitions of group {id}: it follows the source of mirror {mirror}");
        } else {
            tracing::info!("Resuming group {id}: it no longer follows the source of mirror {mirror}");
        }
        control::reassign_for_mirror(hard, soft, cx, id, is_held, out);
    }
}

/// Ends the holds of groups whose topics are no longer copies. Clamped offsets may be below the log start offset by now, so the
/// mirror's coordinator, which can ask the leaders, releases those groups.
pub(in super::super) fn release_switched(
    hard: &Hard,
    soft: &mut Soft,
    cx: &mut Cx<'_, GroupConfigs>,
    out: &mut Output<GroupShard>,
) {
    for (id, stored) in hard.mirrors() {
        let is_over = |state: &&GroupMirror| {
            let is_final = state.accuracy == Accuracy::Exact || cx.cluster.mirror(&state.mirror).is_none();
            state.is_following() && is_final && !state.has_copies(cx.cluster)
        };
        let release =
            |it: &GroupMirror| GroupMirror { phase: MirrorPhase::Released, is_ready: false, ..it.clone() };
        let released = stored.states().filter(is_over).map(release).collect();
        store(hard, soft, cx, id, released, out);
    }
}

/// Topics may have been switched while the shard had no leader.
pub(in super::super) fn loaded(hard: &Hard, soft: &mut Soft, monotonic: Ms) {
    if hard.mirrors().any(|(_, it)| it.holder().is_some()) {
        soft.timers.set(
            &mut soft.mirror_holds.load_check,
            monotonic + LOAD_CHECK_DELAY_MS,
            Timer::MirrorHolds,
        );
    }
}

/// Removes the mirror record of a deleted or expired group, if it has one.
pub(in super::super) fn forget(hard: &Hard, soft: &mut Soft, id: &GroupId, records: &mut Vec<GroupRecord>) {
    soft.mirror_holds.deferred_joins.remove(id);
    records.extend(hard.mirror(id).map(|_| json_record(id.clone(), None)));
}
