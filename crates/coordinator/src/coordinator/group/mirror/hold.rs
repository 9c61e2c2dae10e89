//! What a group's mirror record means for its clients, and when the coordinator ends a hold by itself.

use std::collections::{BTreeMap, BTreeSet};

use super::state::{StoredMirror, json_record, record};
use super::withheld::{Withheld, subscribes};
use super::{Accuracy, GroupMirror, MirrorPhase};
use crate::coordinator::group::command::{CommitTopic, OffsetCommit};
use crate::coordinator::group::config::GroupConfigs;
use crate::coordinator::group::consumer::ConsumerGroup;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::shard::{GroupShard, Soft};
use crate::coordinator::group::state::{CommittedOffset, GroupId, Hard};
use crate::coordinator::group::timers::{Timer, TimerId};
use crate::coordinator::group::{control, summary};
use crate::coordinator::shard::{Cx, Output};
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::types::{CollectBTree, ErrorCode, Ms, TopicId};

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
    /// By mirror, the creation time up to which its copies have the source's offsets.
    pub(super) synced_until: BTreeMap<String, Ms>,
}

pub(in super::super) fn record_deferred_join(hard: &Hard, soft: &mut Soft, id: &GroupId, monotonic: Ms) {
    if hard.holding_mirror(id).is_some() {
        soft.mirror_holds.deferred_joins.insert(id.clone(), monotonic);
    }
}

pub(super) fn is_joining(soft: &Soft, id: &GroupId, monotonic: Ms) -> bool {
    soft.mirror_holds.deferred_joins.get(id).is_some_and(|at| monotonic - at < DEFERRED_JOIN_MS)
}

pub(super) fn member_count(hard: &Hard, soft: &Soft, id: &GroupId, monotonic: Ms) -> usize {
    summary::member_count(hard, soft, id).max(is_joining(soft, id, monotonic).into())
}

/// True if a member subscribes to a topic that a mirror withholds.
pub(in super::super) fn is_waiting(hard: &Hard, soft: &Soft, image: &MetadataImage, id: &str) -> bool {
    let withheld = Withheld::by_mirrors(hard, id);
    !withheld.is_nothing() && subscribes(hard, soft, id, &|name| withheld.contains_name(image, name))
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

fn provisional_states<'a>(hard: &'a Hard, id: &str) -> impl Iterator<Item = &'a GroupMirror> + use<'a> {
    states(hard, id).filter(|it| it.is_following() && it.accuracy == Accuracy::Provisional)
}

/// True if `offset` may stand in for one that the copy has not reached.
pub(in super::super) fn is_placeholder(hard: &Hard, id: &str, offset: &CommittedOffset) -> bool {
    let topic = &offset.topic_id;
    offset.offset == 0
        && provisional_states(hard, id).any(|it| it.topics.contains(topic) && !it.switched.contains(topic))
}

/// The group's state in each mirror.
pub(super) fn states<'a>(hard: &'a Hard, id: &str) -> impl Iterator<Item = &'a GroupMirror> + use<'a> {
    hard.mirror(id).into_iter().flat_map(StoredMirror::states)
}

/// True if the group moves with its next commit on a mirrored topic.
pub(in super::super) fn is_unmoved(hard: &Hard, id: &str) -> bool {
    states(hard, id).any(|it| it.phase != MirrorPhase::Moved && !it.is_dormant())
}

pub(super) fn moved(state: &GroupMirror) -> GroupMirror {
    GroupMirror { phase: MirrorPhase::Moved, is_ready: false, ..state.clone() }
}

/// Rejects the commits of members on withheld topics, which carry positions from before a failback. Clients do not retry these errors.
pub(in super::super) fn check_commit(
    hard: &Hard,
    soft: &Soft,
    image: &MetadataImage,
    commit: &OffsetCommit,
) -> Result<(), ErrorCode> {
    let (id, withheld) = (&commit.group, Withheld::by_mirrors(hard, &commit.group));
    if !commit.topics.iter().any(|it| withheld.contains(image, it.id))
        || summary::member_count(hard, soft, id) == 0
    {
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

/// Moves a group before its first commit on a mirrored topic, which has passed all other checks. Clients retry the error that this returns.
pub(in super::super) fn move_for_commit(
    hard: &Hard,
    image: &MetadataImage,
    commit: &OffsetCommit,
    now: Ms,
    records: &mut Vec<GroupRecord>,
) -> Result<(), ErrorCode> {
    let id = &commit.group;
    if !is_unmoved(hard, id) {
        return Ok(());
    }
    let withheld = Withheld::by_mirrors(hard, id);
    let moves = |it: &CommitTopic| {
        if withheld.is_nothing() {
            image.mirrored_topic(it.id).is_some()
        } else {
            withheld.contains(image, it.id)
        }
    };
    if !commit.topics.iter().any(moves) {
        return Ok(());
    }
    if provisional_states(hard, id).next().is_some() {
        return Err(ErrorCode::CoordinatorLoadInProgress);
    }
    if let Some(mirror) = hard.holding_mirror(id) {
        tracing::info!("Mirror {mirror} no longer holds group {id}: a client committed in this cluster");
    }
    records.push(record(id, states(hard, id).map(moved).collect(), now));
    // The record must stay outside the transaction, or compaction would remove it after an abort.
    if commit.is_transactional() { Err(ErrorCode::CoordinatorLoadInProgress) } else { Ok(()) }
}

/// Stores the `changed` states if they are new, and starts a rebalance if that withholds or releases a subscribed topic. Returns true then.
pub(super) fn store(
    hard: &Hard,
    soft: &mut Soft,
    cx: &mut Cx<'_, GroupConfigs>,
    id: &GroupId,
    mut changed: Vec<GroupMirror>,
    out: &mut Output<GroupShard>,
) -> bool {
    let is_new = |state: &&GroupMirror| !states(hard, id).any(|it| it == *state);
    let Some(mirror) = changed.iter().find(is_new).map(|it| it.mirror.clone()) else { return false };
    // Dropping the states of deleted mirrors bounds the record.
    let is_kept = |old: &&GroupMirror| {
        changed.iter().all(|it| it.mirror != old.mirror) && cx.cluster.mirror(&old.mirror).is_some()
    };
    let kept: Vec<_> = states(hard, id).filter(is_kept).cloned().collect();
    changed.extend(kept);
    let (before, after, image) =
        (Withheld::by_mirrors(hard, id), Withheld::in_states(changed.iter()), cx.cluster);
    out.records.push(record(id, changed, cx.now));
    let is_affected =
        subscribes(hard, soft, id, &|it| before.contains_name(image, it) != after.contains_name(image, it));
    if is_affected {
        if before.is_nothing() {
            tracing::info!(
                "Revoking the mirrored partitions of group {id}: it follows the source of mirror {mirror}"
            );
        } else if after.is_nothing() {
            tracing::info!("Resuming group {id}: it no longer follows the source of mirror {mirror}");
        }
        control::reassign_for_mirror(hard, soft, cx, id, &after, out);
    }
    is_affected
}

/// Ends the holds of groups whose topics are no longer copies. Clamped offsets may be below the log start offset by now, so the
/// mirror's coordinator, which can ask the leaders, releases those groups. Held groups rebalance if `delta` changes which of their topics are copies.
pub(in super::super) fn release_switched(
    hard: &Hard,
    soft: &mut Soft,
    cx: &mut Cx<'_, GroupConfigs>,
    delta: Option<&MetadataDelta>,
    out: &mut Output<GroupShard>,
) {
    let (image, mut flipped) = (cx.cluster, BTreeSet::<TopicId>::new());
    if let Some(delta) = delta {
        let has_flipped = |it: &TopicId| {
            delta.before.topics().get_by_id(*it).is_some()
                && delta.before.mirror_copy(*it).is_some() != image.mirror_copy(*it).is_some()
        };
        flipped = delta.mirrored_topics_changed().filter(has_flipped).collect_btree();
    }
    for (id, stored) in hard.mirrors() {
        let is_over = |state: &&GroupMirror| {
            let is_final = state.accuracy == Accuracy::Exact || cx.cluster.mirror(&state.mirror).is_none();
            state.is_following() && is_final && !state.has_copies(cx.cluster)
        };
        let release =
            |it: &GroupMirror| GroupMirror { phase: MirrorPhase::Released, is_ready: false, ..it.clone() };
        let (over, kept): (Vec<_>, Vec<_>) = stored.states().partition(is_over);
        let released = over.into_iter().map(release).collect();
        if store(hard, soft, cx, id, released, out) || flipped.is_empty() || stored.holder().is_none() {
            continue;
        }
        // The topics that the group follows stay withheld until its state says otherwise.
        let withheld = Withheld::in_states(kept.into_iter());
        let is_followed = |topic: &TopicId| matches!(&withheld, Withheld::Copies { followed, .. } if followed.contains(topic));
        let has_flipped =
            |name: &str| flipped.get(&image.topics().id_of(name)).is_some_and(|it| !is_followed(it));
        if subscribes(hard, soft, id, &has_flipped) {
            control::reassign_for_mirror(hard, soft, cx, id, &withheld, out);
        }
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
