//! The group coordinator as a [`Shard`]: which command goes where.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::activity::Activity;
use super::classic::{ClassicGroup, State, Step};
use super::command::{
    Beaten, Command, ConsumerHeartbeat, DescribedGroup, Join, Joined, Left, ListGroups, ListedGroup,
    OffsetCommit, OffsetDelete, Refusal, Reply, ShareBeat, ShareHeartbeat, Synced, TopicErrors,
};
use super::config::GroupConfigs;
use super::consumer::turn::{After, Turn};
use super::control::state::{CONTROL_TOPIC, Control};
use super::mirror::hold::MirrorHolds;
use super::mirror::withheld::Withheld;
use super::mirror::state::{MIRROR_TOPIC, StoredMirror};
use super::modern::timers::{Watch, Watches};
use super::modern::{JOIN_EPOCH, TopicIdPartition};
use super::record::{GroupRecord, check_sizes};
use super::state::{ClassicMetadata, Group, GroupId, Hard};
use super::streams::command::{StreamsBeat, StreamsHeartbeat};
use super::timers::{Timer, TimerId, Timers};
use super::{consumer, control, describe, mirror, offsets, share, streams};
use crate::coordinator::shard::{Cx, Entry, Output, Shard, TEXT_BYTES_MAX, Ticket};
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::schema::messages::describe_group_activity::RebalanceCause;
use crate::types::{CollectBTree, ErrorCode, Ms, Offset};

/// The group coordinator's state machine.
#[derive(Debug)]
pub struct GroupShard;

/// What the topic does not say: live classic groups and deadlines.
#[derive(Default, Debug)]
pub struct Soft {
    /// Groups that somebody is in, or about to be. The others are as their record has them.
    groups: BTreeMap<GroupId, ClassicGroup>,
    /// Members of the newer protocols.
    watches: Watches,
    consumers: consumer::live::Live,
    streams: streams::turn::Lives,
    pub(super) timers: Timers,
    pub(super) activity: Activity,
    /// When the hold on a group, or the fence after its seek, expires.
    pub(super) control_timers: BTreeMap<GroupId, Option<TimerId>>,
    pub(super) mirror_holds: MirrorHolds,
    expiry: Option<TimerId>,
    /// When share coordinators were last asked to begin positions of a group, or to delete some.
    pub(super) positions_asked: BTreeMap<GroupId, Ms>,
    /// Those of them whose topics were new to the group then, until they have begun: however late that is, they begin where the
    /// group says.
    first_positions: BTreeMap<GroupId, BTreeSet<TopicIdPartition>>,
}

impl Soft {
    /// The classic group of that name, live; `None` if there is none.
    pub(super) fn live(&mut self, hard: &Hard, id: &GroupId) -> Option<ClassicGroup> {
        match self.groups.remove(id) {
            Some(group) => Some(group),
            None => hard.classic(id).map(|metadata| ClassicGroup::from_metadata(id.clone(), metadata)),
        }
    }

    /// Puts a group back. One that nobody is in is not kept: its record says all.
    pub(super) fn put(&mut self, mut group: ClassicGroup) {
        if !group.events.is_empty() {
            self.activity.record_classic(&group.id, std::mem::take(&mut group.events));
        }
        if !group.is(State::Empty) || !group.pending_joins.is_empty() {
            self.groups.insert(group.id.clone(), group);
        }
    }

    /// Calls `with` on the classic group whose timer has run out. That lives no longer than the live group.
    fn time_out(
        &mut self,
        cx: &mut Cx<'_, GroupConfigs>,
        out: &mut Out,
        id: &GroupId,
        with: impl FnOnce(&mut Step<'_, '_>, &mut ClassicGroup),
    ) {
        let Some(mut group) = self.groups.remove(id) else { return };
        with(&mut Step { timers: &mut self.timers, cx, out }, &mut group);
        self.put(group);
    }

    /// Calls `with` on a classic group as it is now.
    pub(super) fn peek<R>(
        &self,
        hard: &Hard,
        id: &GroupId,
        with: impl FnOnce(Option<&ClassicGroup>) -> R,
    ) -> R {
        match (self.groups.get(id), hard.classic(id)) {
            (Some(group), _) => with(Some(group)),
            (None, Some(metadata)) => with(Some(&ClassicGroup::from_metadata(id.clone(), metadata))),
            (None, None) => with(None),
        }
    }

    /// True unless `id` is a consumer group or a classic group with members.
    pub(super) fn has_no_consumers(&self, hard: &Hard, id: &GroupId) -> bool {
        match hard.consumer(id) {
            Some(group) => group.members().len() == 0,
            None => self.peek(hard, id, |group| group.is_none_or(|it| it.members().len() == 0)),
        }
    }

    /// Positions of a share group have begun.
    fn positions_begun(&mut self, id: &GroupId, partitions: &[TopicIdPartition]) {
        let Some(first) = self.first_positions.get_mut(id) else { return };
        for of in partitions {
            first.remove(of);
        }
        if first.is_empty() {
            self.first_positions.remove(id);
        }
    }

    /// Forgets a group with its deadlines.
    fn drop_group(&mut self, id: &GroupId) {
        self.watches.forget_group(&mut self.timers, id);
        if let Some(mut live) = self.consumers.remove(id) {
            self.timers.cancel(&mut live.resolving);
        }
        streams::turn::forget(&mut self.streams, &mut self.timers, id);
        let Some(mut group) = self.groups.remove(id) else { return };
        for timer in group.pending_joins.values_mut() {
            self.timers.cancel(timer);
        }
        self.timers.cancel(&mut group.join_timer);
        self.timers.cancel(&mut group.sync_timer);
        debug_assert!(group.members().len() == 0, "only empty groups are forgotten");
    }

    /// For a change to a consumer group.
    fn turn<'a, 'c>(
        &'a mut self,
        hard: &'a Hard,
        cx: &'a mut Cx<'c, GroupConfigs>,
        out: &'a mut Out,
    ) -> Turn<'a, 'c> {
        let Soft { timers, watches, consumers: live, .. } = self;
        Turn { hard, timers, watches, live, cx, out }
    }

    /// For a change to a streams group.
    fn streams_turn<'a, 'c>(
        &'a mut self,
        cx: &'a mut Cx<'c, GroupConfigs>,
        out: &'a mut Out,
    ) -> streams::turn::Turn<'a, 'c> {
        let Soft { timers, watches, streams: live, .. } = self;
        streams::turn::Turn { timers, watches, live, cx, out }
    }

    /// Takes up the classic group that a consumer group has become, if it has.
    fn settle(&mut self, cx: &mut Cx<'_, GroupConfigs>, out: &mut Out, after: After) {
        let After::Classic { mut group, rebalance } = after else { return };
        let mut step = Step { timers: &mut self.timers, cx, out };
        step.touch_all(&mut group);
        if rebalance {
            group.record_cause(RebalanceCause::MemberLeft, None, step.cx.now);
            step.prepare_rebalance(&mut group, "the last member with the consumer protocol has left");
        }
        self.put(*group);
    }

    /// Names the client that sent the next command.
    #[doc(hidden)]
    pub fn set_sender(&mut self, sender: consumer::access::TopicAccess) {
        self.consumers.subscribers.set_sender(sender);
    }

    /// Passes the reason that the client gave for the next command, a JoinGroup or LeaveGroup (KIP-800).
    #[doc(hidden)]
    pub fn set_reason(&mut self, reason: Arc<str>) {
        self.activity.request_reason = Some(reason);
    }

    /// Members of the newer protocols that are watched, for tests.
    pub fn watched(&self) -> impl Iterator<Item = (&GroupId, &super::classic::MemberId)> {
        self.watches.iter()
    }

    /// The classic groups that somebody is in, for tests and metrics.
    pub fn groups(&self) -> impl Iterator<Item = &ClassicGroup> {
        self.groups.values()
    }
}

type Out = Output<GroupShard>;

impl Shard for GroupShard {
    type Record = GroupRecord;
    type Command = Command;
    type Reply = Reply;
    type Config = GroupConfigs;
    type Hard = Hard;
    type Soft = Soft;

    fn handle(
        hard: &Hard,
        soft: &mut Soft,
        cx: &mut Cx<'_, GroupConfigs>,
        ticket: Ticket,
        command: Command,
        out: &mut Out,
    ) {
        let unknown = ErrorCode::UnknownMemberId;
        let may_rebalance = !matches!(command, Command::Commit(_) | Command::Delete(_));
        let joined = match &command {
            Command::Join(join) => Some(&join.group),
            Command::ConsumerHeartbeat(beat) if beat.epoch == JOIN_EPOCH => Some(&beat.group),
            _ => None,
        };
        let first_joined = joined.filter(|id| soft.has_no_consumers(hard, id)).cloned();
        match command {
            Command::Join(join) => handle_join(hard, soft, cx, ticket, join, out),
            Command::Sync(sync) if let Some(group) = hard.consumer(&sync.group) => {
                let synced = soft.turn(hard, cx, out).classic_sync(group, &sync);
                out.reply(ticket, Reply::Sync(synced));
            }
            Command::Heartbeat(beat) if let Some(group) = hard.consumer(&beat.group) => {
                let error = soft.turn(hard, cx, out).classic_heartbeat(group, &beat);
                out.reply(ticket, Reply::Heartbeat(error));
            }
            Command::Leave(leave) if let Some(group) = hard.consumer(&leave.group) => {
                let (left, after) = soft.turn(hard, cx, out).classic_leave(group, leave);
                out.reply(ticket, Reply::Leave(left));
                soft.settle(cx, out, after);
            }
            Command::ConsumerHeartbeat(beat) => {
                let reply = handle_consumer_heartbeat(hard, soft, cx, &beat, out);
                out.reply(ticket, Reply::ConsumerHeartbeat(reply));
            }
            Command::ConsumerDescribe(groups) => {
                let described = groups.iter().map(|id| consumer::describe::describe(hard, cx, id)).collect();
                out.reply(ticket, Reply::ConsumerDescribe(described));
            }
            Command::Resolved(id, resolution) => {
                if let Some(group) = hard.consumer(&id) {
                    soft.turn(hard, cx, out).resolved(&id, group, resolution);
                }
                out.reply(ticket, Reply::Resolved);
            }
            Command::Sync(mut sync) => match soft.live(hard, &sync.group) {
                Some(mut group) => {
                    let withheld = Withheld::of(hard, &sync.group);
                    control::classic::withhold_partitions(&mut sync, &group, cx.cluster, &withheld);
                    Step { timers: &mut soft.timers, cx, out }.sync(&mut group, ticket, sync);
                    soft.put(group);
                }
                None => out.reply(ticket, Reply::Sync(Synced::error(unknown))),
            },
            Command::Heartbeat(beat) => match soft.live(hard, &beat.group) {
                Some(mut group) => {
                    Step { timers: &mut soft.timers, cx, out }.heartbeat(&mut group, ticket, &beat);
                    soft.put(group);
                }
                None => out.reply(ticket, Reply::Heartbeat(unknown)),
            },
            Command::Leave(leave) => match soft.live(hard, &leave.group) {
                Some(mut group) => {
                    Step { timers: &mut soft.timers, cx, out }.leave(&mut group, ticket, leave);
                    soft.put(group);
                }
                None => {
                    let left = |(member, instance_id)| Left { member, instance_id, error: unknown };
                    out.reply(ticket, Reply::Leave(leave.members.into_iter().map(left).collect()));
                }
            },
            Command::Commit(commit) => {
                let reply = handle_commit(hard, soft, cx, commit, out);
                out.reply(ticket, Reply::Commit(reply));
            }
            Command::Fetch(fetch) => {
                let fetched = mirror::new_copies::fetch(hard, &soft.mirror_holds, cx.cluster, &fetch, cx.now);
                out.reply(ticket, Reply::Fetch(fetched));
            }
            Command::DeleteOffsets(delete) => {
                let reply = handle_delete_offsets(hard, soft, &delete, out);
                out.reply(ticket, Reply::DeleteOffsets(reply));
            }
            Command::List(list) => out.reply(ticket, Reply::List(handle_list(hard, soft, &list))),
            Command::Describe(groups) => {
                let described = groups.iter().map(|id| handle_describe(hard, soft, id)).collect();
                out.reply(ticket, Reply::Describe(described));
            }
            Command::Delete(groups) => {
                let mut deleted = Vec::with_capacity(groups.len());
                let mut seen = BTreeSet::new();
                for id in &groups {
                    let error = match seen.insert(id) {
                        true => handle_delete(hard, soft, id, out),
                        false => ErrorCode::GroupIdNotFound,
                    };
                    deleted.push((id.clone(), error));
                }
                out.reply(ticket, Reply::Delete(deleted));
            }
            Command::ShareHeartbeat(beat) => {
                let reply = handle_share_heartbeat(hard, soft, cx, &beat, out);
                out.reply(ticket, Reply::ShareHeartbeat(reply));
            }
            Command::ShareDescribe(groups) => {
                let described = groups.into_iter().map(|id| {
                    let group = hard.share(&id).map(|group| Box::new(group.clone()));
                    (id, group)
                });
                out.reply(ticket, Reply::ShareDescribe(described.collect()));
            }
            Command::ShareInitialized(id, partitions) => {
                if let Some(group) = hard.share(&id) {
                    out.records.extend(share::heartbeat::initialized(&id, group, &partitions));
                }
                soft.positions_begun(&id, &partitions);
                out.reply(ticket, Reply::ShareDone);
            }
            Command::SharePositions(id) => {
                let positions = share_group(hard, &id).map(share::offsets::positions);
                out.reply(ticket, Reply::SharePositions(positions));
            }
            Command::ShareAlter(id, topics) => {
                let group = match hard.groups.contains_key(&id) {
                    true => share_group(hard, &id).map(Some),
                    false => Ok(None),
                };
                let altered =
                    group.and_then(|group| share::offsets::alter(&id, group, &topics, &mut out.records));
                if !out.records.is_empty() {
                    // Share coordinators are asked now. Who joins meanwhile must not have them asked for something else.
                    soft.positions_asked.insert(id, cx.monotonic);
                }
                out.reply(ticket, Reply::ShareAlter(altered));
            }
            Command::ShareForget(id, topics) => {
                let forgotten = share_group(hard, &id).and_then(|group| {
                    share::offsets::forget(&id, group, topics.as_deref(), cx.cluster, &mut out.records)
                });
                if !out.records.is_empty() {
                    soft.positions_asked.insert(id, cx.monotonic);
                }
                out.reply(ticket, Reply::SharePositions(forgotten));
            }
            Command::ShareForgotten(id, topics) => {
                if let Some(group) = hard.share(&id) {
                    share::offsets::forgotten(&id, group, &topics, &mut out.records);
                }
                out.reply(ticket, Reply::ShareDone);
            }
            Command::StreamsHeartbeat(beat) => {
                let reply = handle_streams_heartbeat(hard, soft, cx, &beat, out);
                out.reply(ticket, Reply::StreamsHeartbeat(reply));
            }
            Command::StreamsDescribe(groups) => {
                let described = groups.into_iter().map(|id| {
                    let described = streams::turn::describe(hard, &soft.streams, cx, &id);
                    (id, described)
                });
                out.reply(ticket, Reply::StreamsDescribe(described.collect()));
            }
            Command::StreamsTopology(said) => {
                let kept = streams::turn::describe_topology(hard, &mut soft.streams, said);
                out.reply(ticket, Reply::StreamsTopology(kept));
            }
        }
        if may_rebalance && !out.records.is_empty() {
            control::classic::mark_held_generations(hard, &mut out.records);
            soft.activity.observe(hard, &out.records, None, cx.now);
        }
        if let Some(id) = first_joined {
            soft.activity.record_first_join(&id, cx.monotonic);
        }
        soft.activity.request_reason = None;
    }

    fn replay(hard: &mut Hard, at: Offset, entry: Entry<GroupRecord>) {
        match entry {
            Entry::EndTxn { producer, committed } => hard.end_transaction(producer.id, committed),
            Entry::Record { producer, record } => match record {
                GroupRecord::Group { group, metadata } => hard.put_group(&group, metadata),
                GroupRecord::Offset { group, topic, offset, .. } if *topic == *CONTROL_TOPIC => {
                    hard.put_control(group, offset.as_ref().map(Control::from_offset));
                }
                GroupRecord::Offset { group, topic, offset, .. } if *topic == *MIRROR_TOPIC => {
                    hard.put_mirror(group, offset.and_then(|it| StoredMirror::from_offset(&it, at)));
                }
                GroupRecord::Offset { group, topic, partition, offset } => {
                    let offset = offset.map(|offset| super::state::CommittedOffset { at, ..offset });
                    hard.put_offset(producer.map(|p| p.id), &group, &topic, partition, offset);
                }
                GroupRecord::Consumer(record) => hard.put_consumer(&record),
                GroupRecord::Share(record) => hard.put_share(&record),
                GroupRecord::Streams(record) => hard.put_streams(&record),
            },
        }
    }

    fn shares_append(hard: &Hard, command: &Command) -> bool {
        // A commit is judged by its group and never by offsets; one that makes its group changes how the next is.
        let Command::Commit(commit) = command else { return false };
        hard.groups.contains_key(&commit.group) && !mirror::hold::is_unmoved(hard, &commit.group)
    }

    fn is_mirrored(record: &GroupRecord) -> bool {
        match record {
            GroupRecord::Group { .. }
            | GroupRecord::Consumer(_)
            | GroupRecord::Share(_)
            | GroupRecord::Streams(_) => true,
            GroupRecord::Offset { topic, .. } => **topic == *CONTROL_TOPIC || **topic == *MIRROR_TOPIC,
        }
    }

    fn loaded(hard: &Hard, soft: &mut Soft, cx: &mut Cx<'_, GroupConfigs>) {
        // Nothing is decided here that has to be written: a round that begins waits for its members first.
        let mut out = Output::default();
        // Topics that were made while nobody looked may match expressions.
        soft.consumers.new_topics_at = cx.cluster.offset();
        for (id, group) in &hard.groups {
            let metadata = match group {
                Group::Classic(metadata) => metadata,
                Group::Consumer(group) => {
                    soft.turn(hard, cx, &mut out).loaded(id, group);
                    continue;
                }
                Group::Share(group) => {
                    group.members.keys().for_each(|member| watch_share_member(soft, cx, id, member));
                    if !group.states.deleting.is_empty() {
                        // Whoever has them deleted may still be at it.
                        soft.positions_asked.insert(id.clone(), cx.monotonic);
                    }
                    continue;
                }
                Group::Streams(group) => {
                    soft.streams_turn(cx, &mut out).loaded(id, group);
                    continue;
                }
            };
            if metadata.members.is_empty() {
                continue;
            }
            let mut group = ClassicGroup::from_metadata(id.clone(), metadata);
            let mut step = Step { timers: &mut soft.timers, cx: &mut *cx, out: &mut out };
            step.touch_all(&mut group);
            if hard.is_held(id) {
                // The stored generation may be the one from before the hold.
                group.record_cause(RebalanceCause::Other, None, step.cx.now);
                step.prepare_rebalance(&mut group, "the loaded group is paused or being moved");
            } else if metadata.leader.is_none() || group.members().len() > step.cx.config.max_size {
                group.record_cause(RebalanceCause::Other, None, step.cx.now);
                step.prepare_rebalance(
                    &mut group,
                    "the loaded group has no leader or exceeds group.max.size",
                );
            }
            soft.put(group);
        }
        debug_assert!(out.records.is_empty() && out.replies.is_empty(), "nobody has joined yet");
        control::loaded(hard, soft, cx);
        mirror::hold::loaded(hard, soft, cx.monotonic);
        schedule_expiry(soft, cx);
    }

    fn metadata_changed(
        hard: &Hard,
        soft: &mut Soft,
        cx: &mut Cx<'_, GroupConfigs>,
        delta: &MetadataDelta,
        out: &mut Out,
    ) {
        if !delta.topics_deleted.is_empty() {
            offsets::topics_deleted(hard, delta, &mut out.records);
            for (id, group) in &hard.groups {
                let Group::Share(group) = group else { continue };
                let is_deleted = |topic| delta.topics_deleted.contains_key(&topic);
                share::offsets::topics_deleted(id, group, is_deleted, &mut out.records);
            }
        }
        if delta.mirroring_changed() {
            mirror::hold::release_switched(hard, soft, cx, Some(delta), out);
        }
        // Other ACLs may change which matches the subscribers are allowed to describe.
        if !delta.topics_created.is_empty() || (delta.others && delta.before.acls() != cx.cluster.acls()) {
            soft.consumers.new_topics_at = cx.cluster.offset();
        }
        let changed = changed_topics(delta, cx.cluster);
        if !changed.is_empty() {
            streams::turn::topics_changed(hard, &mut soft.streams, &changed);
            soft.consumers.topics_changed(hard, &changed);
        }
    }

    fn next_deadline(soft: &Soft) -> Option<Ms> {
        soft.timers.next()
    }

    fn on_deadline(hard: &Hard, soft: &mut Soft, cx: &mut Cx<'_, GroupConfigs>, out: &mut Out) {
        let Some(timer) = soft.timers.pop(cx.monotonic) else { return };
        match &timer {
            Timer::Expiry => {
                expire(hard, soft, cx, out);
                soft.activity.expire(cx.now, |id| hard.groups.contains_key(id));
                control::log_paused_groups(hard, cx.now);
                schedule_expiry(soft, cx);
            }
            Timer::MirrorHolds => return mirror::hold::release_switched(hard, soft, cx, None, out),
            Timer::Control(id) => return control::expired(hard, soft, cx, id, out),
            Timer::Member(id, member, watch) => match hard.groups.get(id) {
                Some(Group::Consumer(group)) => {
                    let after = soft.turn(hard, cx, out).out_of_time(id, group, member, *watch);
                    soft.settle(cx, out, after);
                }
                Some(Group::Share(group)) => {
                    soft.watches.forget(&mut soft.timers, id, member);
                    if group.members.contains_key(member) {
                        tracing::info!("Removing member {member} from share group {id}: its session expired");
                        out.records.extend(share::heartbeat::remove(id, group, member, cx.cluster));
                    }
                }
                Some(Group::Streams(group)) => {
                    soft.streams_turn(cx, out).out_of_time(id, group, member, *watch);
                }
                Some(Group::Classic(_)) | None => {}
            },
            Timer::Regexes(id) => {
                if let Some(group) = hard.consumer(id) {
                    soft.turn(hard, cx, out).resolve(id, group);
                }
            }
            Timer::Start(id) => {
                if let Some(group) = hard.streams(id) {
                    soft.streams_turn(cx, out).start(id, group);
                }
            }
            Timer::Session(id, member) => {
                soft.time_out(cx, out, id, |step, group| step.session_timeout(group, member));
            }
            Timer::Join(id) => soft.time_out(cx, out, id, |step, group| step.join_timeout(group)),
            Timer::Sync(id) => soft.time_out(cx, out, id, |step, group| step.sync_timeout(group)),
        }
        control::classic::mark_held_generations(hard, &mut out.records);
        match timer {
            Timer::Member(.., missed) => soft.activity.observe(hard, &out.records, Some(missed), cx.now),
            Timer::Start(_) => soft.activity.observe(hard, &out.records, None, cx.now),
            _ => {}
        }
    }
}

/// The topics that are new, gone or changed.
fn changed_topics<'a>(delta: &'a MetadataDelta, image: &'a MetadataImage) -> BTreeSet<&'a str> {
    let changed = delta.partitions.keys().filter_map(|id| image.topics().get_by_id(*id));
    let names = changed.map(|topic| &topic.name);
    let names = names.chain(delta.topics_created.values()).chain(delta.topics_deleted.values());
    names.map(|name| &**name).collect_btree()
}

fn handle_join(
    hard: &Hard,
    soft: &mut Soft,
    cx: &mut Cx<'_, GroupConfigs>,
    ticket: Ticket,
    join: Join,
    out: &mut Out,
) {
    let refuse = |error, member: &Arc<str>| Reply::Join(Joined::error(error, member.clone()));
    let texts = [&join.group, &join.member, &join.client_id, &join.client_host, &join.protocol_type];
    let longest = texts.into_iter().chain(&join.instance_id).chain(join.protocols.iter().map(|p| &p.name));
    // A member id is the client id and a UUID behind it.
    if longest.map(|text| text.len()).max().unwrap_or(0) > TEXT_BYTES_MAX - 64 {
        out.reply(ticket, refuse(ErrorCode::InvalidRequest, &join.member));
        return;
    }
    // The group's record would need room for it. Before it is read: two bytes may name a topic, and take many times as much
    // memory.
    if join.protocols.iter().any(|protocol| protocol.metadata.len() > cx.max_batch_bytes) {
        out.reply(ticket, refuse(ErrorCode::UnknownServerError, &join.member));
        return;
    }
    if !control::steerable::may_join(&join, cx.cluster, &Withheld::of(hard, &join.group)) {
        mirror::hold::record_deferred_join(hard, soft, &join.group, cx.monotonic);
        // Clients retry this error, so they join when the group is resumed.
        out.reply(ticket, refuse(ErrorCode::CoordinatorLoadInProgress, &join.member));
        return;
    }
    match hard.groups.get(&join.group) {
        Some(Group::Consumer(group)) if group.members().len() > 0 => {
            let (joined, after) = soft.turn(hard, cx, out).classic_join(group, &join);
            out.reply(ticket, Reply::Join(joined));
            soft.settle(cx, out, after);
            return;
        }
        Some(Group::Streams(group)) if group.members().is_empty() => {}
        Some(Group::Streams(_) | Group::Share(_)) => {
            out.reply(ticket, refuse(ErrorCode::InconsistentGroupProtocol, &Arc::from("")));
            return;
        }
        Some(Group::Consumer(_) | Group::Classic(_)) | None => {}
    }
    let id = join.group.clone();
    match soft.live(hard, &id) {
        Some(mut group) => {
            let instance_id = join.instance_id.clone();
            let mut step = Step { timers: &mut soft.timers, cx, out };
            step.join(&mut group, ticket, join);
            if step.out.records.is_empty()
                && let (Some(stored), Some(instance_id)) = (hard.classic(&id), instance_id)
            {
                step.store_static_id(&group, stored, &instance_id);
            }
            soft.put(group);
        }
        None if !join.member.is_empty() => {
            out.reply(ticket, refuse(ErrorCode::UnknownMemberId, &join.member));
        }
        None => {
            let new = ClassicMetadata { state_timestamp: Some(cx.now), ..ClassicMetadata::default() };
            let mut group = ClassicGroup::from_metadata(id.clone(), &new);
            Step { timers: &mut soft.timers, cx, out }.join(&mut group, ticket, join);
            if group.is(State::Empty) && group.pending_joins.is_empty() {
                return;
            }
            // From here on the group is there for everybody. It takes the place of an empty group of a newer protocol.
            offsets::forget(hard, &id, &mut out.records);
            soft.drop_group(&id);
            out.records.push(GroupRecord::Group { group: id, metadata: Some(new) });
            soft.put(group);
        }
    }
}

fn handle_consumer_heartbeat(
    hard: &Hard,
    soft: &mut Soft,
    cx: &mut Cx<'_, GroupConfigs>,
    beat: &ConsumerHeartbeat,
    out: &mut Out,
) -> Result<Beaten, Refusal> {
    if beat.epoch < JOIN_EPOCH {
        let (beaten, after) = soft.turn(hard, cx, out).leave(beat)?;
        soft.settle(cx, out, after);
        return Ok(beaten);
    }
    let mut classic = soft.live(hard, &beat.group);
    let beaten = soft.turn(hard, cx, out).heartbeat(&mut classic, beat);
    if let Some(classic) = classic {
        soft.put(classic);
    }
    let interval_max_ms = mirror::hold::heartbeat_interval_max_ms(hard, &beat.group, cx.now);
    beaten.map(|it| Beaten { heartbeat_interval_ms: it.heartbeat_interval_ms.min(interval_max_ms), ..it })
}

fn handle_commit(
    hard: &Hard,
    soft: &mut Soft,
    cx: &mut Cx<'_, GroupConfigs>,
    commit: OffsetCommit,
    out: &mut Out,
) -> Result<Vec<TopicErrors>, ErrorCode> {
    let longest = commit.topics.iter().map(|t| t.name.len()).max().unwrap_or(0).max(commit.group.len());
    if longest > TEXT_BYTES_MAX {
        return Err(ErrorCode::InvalidRequest);
    }
    let stored = hard.groups.get(&commit.group);
    let fenced = hard.control(&commit.group).map(|it| control::fence::check_commit(hard, soft, it, &commit));
    let fenced = fenced.unwrap_or(Ok(())).and_then(|()| mirror::hold::check_commit(hard, soft, cx.cluster, &commit));
    let allowed = fenced.and_then(|()| match stored {
        Some(Group::Consumer(group)) => consumer::offsets::check_commit(group, &commit, cx.cluster),
        Some(Group::Streams(group)) => streams::offsets::check_commit(group, &commit),
        // Its positions are not committed.
        Some(Group::Share(_)) => Err(ErrorCode::GroupIdNotFound),
        Some(Group::Classic(_)) | None => {
            soft.peek(hard, &commit.group, |group| offsets::check_commit(group, &commit))
        }
    });
    match (allowed, stored) {
        (Err(error), Some(group)) => {
            let member = (&commit.member, group.member_identity(&commit.member));
            soft.activity.record_rejection(&commit.group, member, error, cx.now);
        }
        // A group that never had members is known by its record.
        (_, None | Some(Group::Classic(ClassicMetadata { protocol_type: None, .. }))) => {}
        (Ok(()), _) if commit.generation < 0 => soft.activity.record_non_member_commit(&commit, cx.now),
        (Ok(()), _) => {}
    }
    allowed?;
    soft.activity.record_commit(hard, &commit, cx.now);
    if commit.generation >= 0 {
        soft.activity.record_rewinds(hard, &commit, cx.now);
    }
    mirror::hold::move_for_commit(hard, cx.cluster, &commit, cx.now, &mut out.records)?;
    if let Some(group) = soft.groups.get_mut(&commit.group)
        && !commit.is_transactional()
    {
        // Committing is a sign of life; in a transaction it is one of the producer.
        if group.is(State::Stable) || group.is(State::PreparingRebalance) {
            Step { timers: &mut soft.timers, cx, out }.touch(group, &commit.member);
        }
    }
    let producer = commit.producer;
    let (records, answer) = offsets::commit(cx, commit)?;
    out.as_producer = producer;
    out.records.extend(records);
    Ok(answer)
}

fn handle_delete_offsets(
    hard: &Hard,
    soft: &Soft,
    delete: &OffsetDelete,
    out: &mut Out,
) -> Result<Vec<TopicErrors>, ErrorCode> {
    let (records, answer) = soft.peek(hard, &delete.group, |group| offsets::delete(hard, group, delete))?;
    out.records.extend(records);
    Ok(answer)
}

pub(super) fn handle_list(hard: &Hard, soft: &Soft, list: &ListGroups) -> Vec<ListedGroup> {
    let filter = describe::Filter::new(list);
    let listed = hard.groups.iter().map(|(id, group)| match group {
        Group::Consumer(group) => Some(describe::list_consumer(id, group)),
        Group::Share(group) => Some(describe::list_share(id, group)),
        Group::Streams(group) => Some(describe::list_streams(id, group)),
        Group::Classic(_) => soft.peek(hard, id, |group| group.map(describe::list_classic)),
    });
    listed.flatten().filter(|group| filter.lets_pass(group)).collect()
}

fn handle_describe(hard: &Hard, soft: &Soft, id: &GroupId) -> DescribedGroup {
    let described = |_| soft.peek(hard, id, |group| group.map(describe::describe_classic));
    let described = hard.classic(id).and_then(described);
    described.unwrap_or_else(|| describe::describe_missing(id, hard.not_found(id, "classic")))
}

fn handle_delete(hard: &Hard, soft: &mut Soft, id: &GroupId, out: &mut Out) -> ErrorCode {
    match hard.groups.get(id) {
        None => return ErrorCode::GroupIdNotFound,
        Some(Group::Consumer(group)) if group.members().len() > 0 => return ErrorCode::NonEmptyGroup,
        Some(Group::Share(group)) if !group.members.is_empty() => return ErrorCode::NonEmptyGroup,
        Some(Group::Streams(group)) if !group.members().is_empty() => return ErrorCode::NonEmptyGroup,
        Some(Group::Consumer(_) | Group::Share(_) | Group::Streams(_)) => {}
        Some(Group::Classic(_)) => {
            if !soft.peek(hard, id, |group| group.is_none_or(|g| g.is(State::Empty))) {
                return ErrorCode::NonEmptyGroup;
            }
        }
    }
    offsets::delete_all(hard, id, &mut out.records);
    offsets::forget(hard, id, &mut out.records);
    control::forget(hard, soft, id, out);
    mirror::hold::forget(hard, soft, id, &mut out.records);
    soft.activity.forget(id);
    soft.drop_group(id);
    soft.positions_asked.remove(id);
    soft.first_positions.remove(id);
    ErrorCode::None
}

fn share_group<'a>(hard: &'a Hard, id: &str) -> Result<&'a share::ShareGroup, ErrorCode> {
    hard.share(id).ok_or(ErrorCode::GroupIdNotFound)
}

fn handle_share_heartbeat(
    hard: &Hard,
    soft: &mut Soft,
    cx: &mut Cx<'_, GroupConfigs>,
    beat: &ShareHeartbeat,
    out: &mut Out,
) -> Result<ShareBeat, Refusal> {
    let texts =
        [&beat.group, &beat.member, &beat.client_id, &beat.client_host].into_iter().chain(&beat.rack_id);
    let names = beat.names.iter().flatten();
    if texts.chain(names).any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(Refusal::new(ErrorCode::InvalidRequest, "A text is too long."));
    }
    let group = match hard.groups.get(&beat.group) {
        None => None,
        Some(Group::Share(group)) => Some(&**group),
        Some(Group::Classic(_) | Group::Consumer(_) | Group::Streams(_)) => {
            return Err(hard.not_found(&beat.group, "share"));
        }
    };
    let config = share::ShareGroupConfigs::of(cx, &beat.group);
    let asked = soft.positions_asked.get(&beat.group).copied();
    let asks_again = asked.is_none_or(|at| cx.monotonic - at >= config.initialize_retry_ms);
    let none = BTreeSet::new();
    let first = soft.first_positions.get(&beat.group).unwrap_or(&none);
    let around = share::heartbeat::Around { now: cx.now, image: cx.cluster, config, asks_again, first };
    let decided = share::heartbeat::heartbeat(&beat.group, group, beat, &around)?;
    check_sizes(&decided.records, cx.max_batch_bytes)?;
    if decided.beat.member_epoch < 0 {
        soft.watches.forget(&mut soft.timers, &beat.group, &beat.member);
    } else {
        watch_share_member(soft, cx, &beat.group, &beat.member);
    }
    if !decided.beat.initialize.is_empty() {
        soft.positions_asked.insert(beat.group.clone(), cx.monotonic);
        let ShareBeat { initialize, added, .. } = &decided.beat;
        let first = initialize.iter().copied().filter(|of| !added.contains(of));
        soft.first_positions.entry(beat.group.clone()).or_default().extend(first);
    }
    out.records.extend(decided.records);
    Ok(decided.beat)
}

/// An empty classic group gives way to the streams group that somebody joins.
fn handle_streams_heartbeat(
    hard: &Hard,
    soft: &mut Soft,
    cx: &mut Cx<'_, GroupConfigs>,
    beat: &StreamsHeartbeat,
    out: &mut Out,
) -> Result<Box<StreamsBeat>, Refusal> {
    let id = &beat.group;
    let needs_withheld_topic = || {
        let withheld = Withheld::by_mirrors(hard, id);
        let is_withheld = |name: &str| withheld.contains_name(cx.cluster, name);
        beat.topology.as_ref().is_some_and(|it| streams::state::readers(it).keys().any(|name| is_withheld(name)))
            || hard.streams(id).is_some_and(|it| it.source_topics().any(is_withheld))
    };
    if let Some(name) = hard.holding_mirror(id).filter(|_| needs_withheld_topic()) {
        mirror::hold::record_deferred_join(hard, soft, id, cx.monotonic);
        let why = format!("The group waits until it has no members at the source of mirror {name}.");
        return Err(Refusal::new(ErrorCode::CoordinatorLoadInProgress, why));
    }
    if hard.control(id).is_some_and(Control::is_held) {
        let why = "The group is paused. Resume it with `ottla groups resume`.";
        return Err(Refusal::new(ErrorCode::CoordinatorLoadInProgress, why));
    }
    let (group, converts) = match hard.groups.get(id) {
        None => (None, false),
        Some(Group::Streams(group)) => (Some(&**group), false),
        Some(Group::Classic(_))
            if beat.epoch == JOIN_EPOCH && soft.peek(hard, id, |g| g.is_none_or(|g| g.is(State::Empty))) =>
        {
            (None, true)
        }
        Some(Group::Classic(_) | Group::Consumer(_) | Group::Share(_)) => {
            return Err(hard.not_found(id, "streams"));
        }
    };
    let had = out.records.len();
    let told = soft.streams_turn(cx, out).heartbeat(group, beat)?;
    if converts {
        out.records.insert(had, GroupRecord::Group { group: id.clone(), metadata: None });
        if let Some(classic) = soft.groups.remove(id) {
            Step { timers: &mut soft.timers, cx, out }.dissolve(classic);
        }
    }
    Ok(told)
}

/// A member was heard of: it is removed if it is not for its session timeout.
fn watch_share_member(soft: &mut Soft, cx: &Cx<'_, GroupConfigs>, id: &GroupId, member: &Arc<str>) {
    let at = cx.monotonic + share::ShareGroupConfigs::of(cx, id).session_timeout_ms.value;
    soft.watches.set(&mut soft.timers, id, member, Watch::Session, at);
}

fn schedule_expiry(soft: &mut Soft, cx: &Cx<'_, GroupConfigs>) {
    let at = cx.monotonic + cx.config.offsets_retention_check_interval_ms.max(1);
    soft.timers.set(&mut soft.expiry, at, Timer::Expiry);
}

/// Forgets offsets that nobody has wanted for long, and groups that nobody is in and that have none.
fn expire(hard: &Hard, soft: &mut Soft, cx: &Cx<'_, GroupConfigs>, out: &mut Out) {
    let mut forgotten = Vec::new();
    let is_kept = |id: &str| hard.is_held(id) || mirror::hold::retains_offsets(hard, cx, id);
    for (id, group) in hard.groups.iter().filter(|(id, _)| !is_kept(id)) {
        let (all_gone, is_empty) = soft.peek(hard, id, |live| {
            let all_gone = offsets::expire(hard, id, live, cx.config, cx.now, &mut out.records);
            let is_empty = match group {
                Group::Consumer(group) => group.members().len() == 0,
                Group::Streams(group) => group.members().is_empty(),
                // Its positions are elsewhere, and wait for whoever comes back.
                Group::Share(_) => false,
                Group::Classic(_) => live.is_none_or(|g| g.is(State::Empty) && g.pending_joins.is_empty()),
            };
            (all_gone, is_empty)
        });
        if all_gone && is_empty {
            offsets::forget(hard, id, &mut out.records);
            forgotten.push(id);
        }
    }
    for id in forgotten {
        mirror::hold::forget(hard, soft, id, &mut out.records);
        soft.drop_group(id);
    }
}
