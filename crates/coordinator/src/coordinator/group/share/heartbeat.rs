//! ShareGroupHeartbeat: join, stay, leave.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ShareGroupConfigs;
use super::assign::{Reader, Ready, assign};
use super::record::{Change, Subscription};
use super::state::{Member, ShareGroup, StatePartitions, each, has};
use super::tombstones::{forget_member, record};
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::command::{Refusal, ShareBeat, ShareHeartbeat};
use crate::coordinator::group::modern::{
    JOIN_EPOCH, LEAVE_EPOCH, MemberEpochs, TopicIdPartition, hash, members, topic_names,
};
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::state::GroupId;
use crate::metadata::MetadataImage;
use crate::metadata::topics::Topic;
use crate::schema::sessionless_share::REST_CLIENT_ID;
use crate::types::{CollectBTree, ErrorCode, Ms, PartitionIndex, TopicId};

/// What a heartbeat may look at.
pub(in super::super) struct Around<'a> {
    /// The wall clock.
    pub now: Ms,
    /// The cluster.
    pub image: &'a MetadataImage,
    /// What holds for the group.
    pub config: ShareGroupConfigs,
    /// True if it is long ago that share coordinators were last asked to begin states, or to delete some: what is not done
    /// yet may be asked for again.
    pub asks_again: bool,
    /// Partitions whose topics were new to the group when their states were asked for, and that have not begun since. By now the
    /// group may know these topics for others that have.
    pub first: &'a BTreeSet<TopicIdPartition>,
}

/// What has been decided.
pub(in super::super) struct Decided {
    /// What is to be written.
    pub records: Vec<GroupRecord>,
    /// What the member is told.
    pub beat: ShareBeat,
}

/// Takes a member's heartbeat. `group` is the group as it is; none if there is none.
///
/// # Errors
///
/// Kafka's, in its words.
pub(in super::super) fn heartbeat(
    id: &GroupId,
    group: Option<&ShareGroup>,
    beat: &ShareHeartbeat,
    around: &Around<'_>,
) -> Result<Decided, Refusal> {
    let fresh = ShareGroup::default();
    let group = match group {
        Some(group) => group,
        None if beat.member_epoch == JOIN_EPOCH => &fresh,
        None => {
            let why = format!("Share group {id} not found.");
            return Err(Refusal::new(ErrorCode::GroupIdNotFound, why));
        }
    };
    let known = group.members.get(&beat.member);
    if beat.member_epoch == LEAVE_EPOCH {
        known.ok_or_else(|| members::unknown(id, &beat.member))?;
        let told = ShareBeat { member_epoch: LEAVE_EPOCH, ..ShareBeat::default() };
        return Ok(Decided { records: remove(id, group, &beat.member, around.image), beat: told });
    }
    match known {
        None if beat.member_epoch != JOIN_EPOCH => return Err(members::unknown(id, &beat.member)),
        None if group.members.len() >= around.config.max_size => {
            let why = format!(
                "The share group has reached its maximum capacity of {} members.",
                around.config.max_size
            );
            return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, why));
        }
        Some(member) if beat.member_epoch != JOIN_EPOCH => {
            member.epochs.check("share", beat.member_epoch, || true)?;
        }
        Some(_) | None => {}
    }
    let mut step = Step { id, group: group.clone(), records: Vec::new() };
    let asks = step.subscribe(beat);
    step.begin_states(around);
    let hash = hash::group_hash(step.group.subscribed(), around.image);
    if asks || hash != step.group.epochs.metadata_hash || step.leaves_out(around.image) {
        let epoch = step.group.epochs.group + 1;
        step.put(Change::Epoch(Some((epoch, hash))));
    }
    step.assign(around);
    let before = known.map(|member| member.assigned.clone()).unwrap_or_default();
    let told = step.tell(&beat.member, around.image);
    // Who names the epoch of before has not heard the answer that brought it to the next.
    let has_heard = known.is_some_and(|member| member.epochs.current == beat.member_epoch);
    let is_asked_for = beat.member_epoch == JOIN_EPOCH || beat.names.is_some();
    let is_news = is_asked_for || !has_heard || told.assigned != before;
    // Where somebody was asked already, positions are about to begin. Asked again under a later epoch, their coordinator
    // would begin them anew and forget what was read meanwhile.
    let is_new = |of: &TopicIdPartition| around.asks_again || !has(&group.states.initializing, *of);
    let initialize: Vec<TopicIdPartition> = each(&step.group.states.initializing).filter(is_new).collect();
    let is_added =
        |of: &TopicIdPartition| group.states.initialized.contains_key(&of.0) && !around.first.contains(of);
    let added = initialize.iter().copied().filter(is_added).collect_btree();
    let beat = ShareBeat {
        member_epoch: told.epochs.current,
        heartbeat_interval_ms: around.config.heartbeat_interval_ms.value,
        assignment: is_news.then(|| told.assigned.clone()),
        state_epoch: step.group.epochs.group,
        initialize,
        added,
    };
    Ok(Decided { records: step.records, beat })
}

/// Removes a member: it left, or was silent for too long.
pub(in super::super) fn remove(
    id: &GroupId,
    group: &ShareGroup,
    member: &MemberId,
    image: &MetadataImage,
) -> Vec<GroupRecord> {
    let mut step = Step { id, group: group.clone(), records: Vec::new() };
    forget_member(id, member, &mut step.records);
    step.group.apply(&Change::Member(member.clone(), None));
    let hash = hash::group_hash(step.group.subscribed(), image);
    step.put(Change::Epoch(Some((group.epochs.group + 1, hash))));
    step.records
}

/// What is to be written once share coordinators keep states for `partitions`, or do not keep any. The next heartbeat sees to
/// it that they are read.
pub(in super::super) fn initialized(
    id: &GroupId,
    group: &ShareGroup,
    partitions: &[TopicIdPartition],
) -> Vec<GroupRecord> {
    let mut states = StatePartitions::clone(&group.states);
    let mut any = false;
    for &(topic, partition) in partitions {
        let Some((name, open)) = states.initializing.get_mut(&topic) else { continue };
        if !open.remove(&partition) {
            continue;
        }
        any = true;
        let name = name.clone();
        states.initialized.entry(topic).or_insert_with(|| (name, Default::default())).1.insert(partition);
    }
    if !any {
        return Vec::new();
    }
    states.initializing.retain(|_, (_, open)| !open.is_empty());
    vec![record(id, Change::States(Some(states)))]
}

/// The topics that a member wants, those that are there.
fn wanted(member: &Member, image: &MetadataImage) -> impl Iterator<Item = TopicId> {
    member.subscription.names.iter().filter_map(move |name| image.topics().get(name)).map(|topic| topic.id)
}

/// The group as it becomes, with the records that make it so.
struct Step<'a> {
    id: &'a GroupId,
    group: ShareGroup,
    records: Vec<GroupRecord>,
}

impl Step<'_> {
    fn put(&mut self, change: Change) {
        self.group.apply(&change);
        self.records.push(record(self.id, change));
    }

    /// Takes in who the member is and what it wants. True if that asks for a new assignment.
    fn subscribe(&mut self, beat: &ShareHeartbeat) -> bool {
        let known = self.group.members.get(&beat.member).map(|member| member.subscription.clone());
        let before = known.clone().unwrap_or_default();
        let names = match &beat.names {
            None => Arc::clone(&before.names),
            Some(names) => topic_names(names.iter().cloned()),
        };
        let subscription = Subscription {
            rack_id: beat.rack_id.clone().or_else(|| before.rack_id.clone()),
            client_id: beat.client_id.clone(),
            client_host: beat.client_host.clone(),
            names,
        };
        let asks = known.is_none() || subscription.names != before.names;
        if known.is_none_or(|known| known != subscription) {
            self.put(Change::Member(beat.member.clone(), Some(subscription)));
        }
        asks
    }

    /// Has states begun for partitions that somebody wants and that have none, and forgets what is gone.
    fn begin_states(&mut self, around: &Around<'_>) {
        let image = around.image;
        let known = &self.group.states;
        let is_gone = |id: &TopicId| image.topics().get_by_id(*id).is_none();
        let mut topics =
            known.initializing.keys().chain(known.initialized.keys()).chain(known.deleting.keys());
        let any_gone = topics.any(is_gone);
        let mut missing: Vec<(&Arc<Topic>, Vec<PartitionIndex>)> = Vec::new();
        for topic in self.group.subscribed().filter_map(|name| image.topics().get(name)) {
            // What begins while those before are being deleted would go with them.
            if !around.asks_again && known.deleting.contains_key(&topic.id) {
                continue;
            }
            let lacks = |index: &PartitionIndex| !has(&known.initialized, (topic.id, *index));
            let without: Vec<_> = topic.iter().map(|(index, _)| index).filter(lacks).collect();
            if !without.is_empty() {
                missing.push((topic, without));
            }
        }
        if !any_gone && missing.is_empty() {
            return;
        }
        let mut states = StatePartitions::clone(known);
        states.initializing.retain(|id, _| !is_gone(id));
        states.initialized.retain(|id, _| !is_gone(id));
        states.deleting.retain(|id, _| !is_gone(id));
        for (topic, without) in missing {
            states.deleting.remove(&topic.id);
            let open = states.initializing.entry(topic.id);
            open.or_insert_with(|| (topic.name.clone(), Default::default())).1.extend(without);
        }
        if states != **known {
            self.put(Change::States(Some(states)));
        }
    }

    /// The partitions that can be read: members want them, and their positions have begun.
    fn ready(&self, image: &MetadataImage) -> impl Iterator<Item = TopicIdPartition> {
        let topics = self.group.subscribed().filter_map(move |name| image.topics().get(name));
        let partitions = topics.flat_map(|topic| topic.iter().map(move |(index, _)| (topic.id, index)));
        partitions.filter(move |&one| has(&self.group.states.initialized, one))
    }

    /// True if partitions can be read that the target has for nobody: their positions have begun since it was computed. Where
    /// another target is due they will be in that one, and need no epoch of their own.
    fn leaves_out(&self, image: &MetadataImage) -> bool {
        let epochs = &self.group.epochs;
        if epochs.target < epochs.group {
            return false;
        }
        // Most heartbeats bring nothing new, and may cost no look at every partition. Counting is enough for them: what the target has
        // can still be read, or another one would be due.
        let initialized = &self.group.states.initialized;
        let topics = self.group.subscribed().filter_map(|name| image.topics().get(name));
        let begun = topics.filter_map(|topic| initialized.get(&topic.id));
        let begun_count: usize = begun.map(|(_, partitions)| partitions.len()).sum();
        begun_count != self.group.read_count() && self.ready(image).any(|one| !self.group.is_read(one))
    }

    /// Computes the target anew if something asks for it.
    fn assign(&mut self, around: &Around<'_>) {
        let epochs = &self.group.epochs;
        let states = &self.group.states;
        let interval_ms = around.config.assignment_interval_ms.value;
        // The first assignment waits for the first state, which is there in a moment: with nothing to read in it, it would keep
        // the next one waiting for the whole interval.
        let is_early = interval_ms > 0 && states.initialized.is_empty() && !states.initializing.is_empty();
        if epochs.target >= epochs.group || is_early || !epochs.may_assign(around.now, interval_ms) {
            return;
        }
        let mut ready = Ready::new();
        for (topic, index) in self.ready(around.image) {
            ready.entry(topic).or_default().push(index);
        }
        let reader = |(id, member): (&MemberId, &Arc<Member>)| Reader {
            topics: wanted(member, around.image).collect(),
            had: self.group.targets.get(id).cloned().unwrap_or_default(),
        };
        // Each broker is a member for the same few HTTP workers. Shares for those members would starve the other consumers.
        let (over_http, consumers): (Vec<_>, Vec<_>) =
            self.group.members.iter().partition(|(_, member)| *member.subscription.client_id == *REST_CLIENT_ID);
        let mut targets = Vec::new();
        for members in over_http.chunks(1).chain([&consumers[..]]) {
            let readers: Vec<Reader> = members.iter().copied().map(reader).collect();
            targets.extend(members.iter().map(|(id, _)| (*id).clone()).zip(assign(&readers, &ready)));
        }
        for (member, target) in targets {
            if self.group.targets.get(&member) != Some(&target) {
                self.put(Change::Target(member, Some(target)));
            }
        }
        self.put(Change::TargetEpoch(Some((self.group.epochs.group, around.now))));
    }

    /// Brings a member to the target, and gives it as it is then.
    fn tell(&mut self, id: &MemberId, image: &MetadataImage) -> Member {
        let member = self.group.members.get(id).map(|member| (**member).clone()).unwrap_or_default();
        let mut target = self.group.targets.get(id).cloned().unwrap_or_default();
        let epoch = self.group.epochs.target;
        if epoch < self.group.epochs.group {
            // A target of before the last change may have topics that are gone, or that the member does not want any more.
            let topics: BTreeSet<TopicId> = wanted(&member, image).collect_btree();
            target = target.iter().filter(|(topic, _)| topics.contains(topic)).collect();
        }
        if member.epochs.current == epoch && member.assigned == target {
            return member;
        }
        let epochs: MemberEpochs = match member.epochs.current == epoch {
            true => member.epochs,
            false => member.epochs.then(epoch),
        };
        self.put(Change::Current(id.clone(), Some((epochs, target.clone()))));
        Member { epochs, assigned: target, ..member }
    }
}
