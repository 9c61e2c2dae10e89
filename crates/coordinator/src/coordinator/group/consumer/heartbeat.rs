//! ConsumerGroupHeartbeat: members join, stay, change what they want, and leave.

use std::borrow::Cow;
use std::sync::Arc;

use super::member::{Assigned, Member};
use super::plan::{Before, Plan};
use super::record::Change;
use super::state::ConsumerGroup;
use super::tombstones::record;
use super::turn::{After, Turn};
use super::{convert, settings};
use crate::coordinator::group::classic::{ClassicGroup, MemberId, State, Step};
use crate::coordinator::group::command::{Beaten, ConsumerHeartbeat, Refusal};
use crate::coordinator::group::modern::members::{self, Joins};
use crate::coordinator::group::modern::timers::Watch;
use crate::coordinator::group::modern::{
    JOIN_EPOCH, LEAVE_EPOCH, LEAVE_STATIC_EPOCH, TopicIdPartition, topic_names,
};
use crate::coordinator::group::record::{GroupRecord, check_sizes};
use crate::coordinator::group::state::{Group, Hard};
use crate::coordinator::shard::TEXT_BYTES_MAX;
use crate::types::{ErrorCode, uuid_to_base64};

impl Turn<'_, '_> {
    /// A member joins or stays. `classic` is the live group if it is a classic one, and is taken if it is no more.
    pub(in super::super) fn heartbeat(
        &mut self,
        classic: &mut Option<ClassicGroup>,
        beat: &ConsumerHeartbeat,
    ) -> Result<Beaten, Refusal> {
        check(self, beat)?;
        let (group, records) = find(self, classic.as_ref(), beat)?;
        let id = match &*beat.member {
            "" => MemberId::from(uuid_to_base64(self.cx.rng.kafka_uuid())),
            _ => group.entry(&beat.member).map_or_else(|| beat.member.clone(), |(id, _)| id.clone()),
        };
        let (planned, records, effects) =
            self.plan(&beat.group, &group, records, |plan| plan.heartbeat(&id, beat));
        let (member, assignment_changed) = planned?;
        check_sizes(&records, self.cx.max_batch_bytes)?;
        if let Some(classic) = classic.take() {
            // Its members go on in the new group; who is waiting has to ask again.
            Step { timers: self.timers, cx: self.cx, out: self.out }.dissolve(classic);
            for (id, member) in group.members() {
                self.touch(&beat.group, id, member);
            }
        }
        self.carry_out(&beat.group, records, effects);
        self.touch(&beat.group, &id, &member);
        self.live.subscribers.heartbeat(&beat.group, &id, member.subscription.regex.as_ref());
        let is_whole = beat.epoch == JOIN_EPOCH
            || (beat.rebalance_timeout_ms != -1
                && (beat.names.is_some() || beat.regex.is_some())
                && beat.owned.is_some());
        Ok(Beaten {
            member: id,
            epoch: member.current.epochs.current,
            heartbeat_interval_ms: settings::heartbeat_interval_ms(self.cx, &beat.group),
            assignment: (is_whole || assignment_changed).then(|| member.current.assigned.partitions()),
        })
    }

    /// A member leaves, for good or, if it is static, for a while.
    pub(in super::super) fn leave(&mut self, beat: &ConsumerHeartbeat) -> Result<(Beaten, After), Refusal> {
        check(self, beat)?;
        let group = self.hard.consumer(&beat.group).ok_or_else(|| not_found(beat, self.hard))?;
        let (id, member) = match &beat.instance_id {
            None => group.entry(&beat.member).ok_or_else(|| members::unknown(&beat.group, &beat.member))?,
            Some(instance_id) => {
                members::static_member(group.static_member(instance_id), instance_id, &beat.member)?
            }
        };
        let after = if beat.epoch == LEAVE_STATIC_EPOCH {
            let mut current = member.current.clone();
            current.epochs.current = LEAVE_STATIC_EPOCH;
            current.assigned = current.assigned.since(0);
            current.revoking = Assigned::default();
            self.out.records.push(record(&beat.group, Change::Current(id.clone(), Some(current))));
            self.watches.cancel(self.timers, &beat.group, id, Watch::Rebalance);
            After::Consumer
        } else {
            self.fence(&beat.group, group, std::slice::from_ref(id))
        };
        let member = beat.member.clone();
        Ok((Beaten { member, epoch: beat.epoch, heartbeat_interval_ms: 0, assignment: None }, after))
    }
}

impl Plan<'_, '_> {
    /// The member as it is then, and whether it was given other partitions.
    fn heartbeat(&mut self, id: &MemberId, beat: &ConsumerHeartbeat) -> Result<(Member, bool), Refusal> {
        let config = &self.cx.config.consumer;
        if !self.group.has_room_for(id, beat.instance_id.as_deref(), config.max_size) {
            let why = format!(
                "The consumer group has reached its maximum capacity of {} members.",
                config.max_size
            );
            return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, why));
        }
        let joins = beat.epoch == JOIN_EPOCH;
        let before = match &beat.instance_id {
            None => match self.group.member(id) {
                Some(member) => Before::Known(member.clone()),
                None if joins => Before::New,
                None => return Err(members::unknown(&beat.group, &beat.member)),
            },
            Some(instance_id) => self.static_before(id, instance_id, joins, beat)?,
        };
        // Who comes back with nothing begins anew, whatever epoch it had.
        if let (Before::Known(member), false) = (&before, joins) {
            let owns_no_more = || {
                let owned = beat.owned.as_deref();
                owned.is_some_and(|owned| owned.iter().all(|&of| member.current.assigned.contains(of)))
            };
            member.current.epochs.check("consumer", beat.epoch, owns_no_more)?;
        }
        let had = before.member().cloned();
        let mut subscription = had.as_ref().map(|m| m.subscription.clone()).unwrap_or_default();
        let keep = |had: &mut Option<Arc<str>>, said: &Option<Arc<str>>| {
            if said.is_some() {
                had.clone_from(said);
            }
        };
        keep(&mut subscription.instance_id, &beat.instance_id);
        keep(&mut subscription.rack_id, &beat.rack_id);
        keep(&mut subscription.assignor, &beat.assignor);
        if let Some(regex) = &beat.regex {
            subscription.regex = Some(regex.clone()).filter(|regex| !regex.is_empty());
        }
        if let Some(names) = &beat.names {
            subscription.names = topic_names(names.iter().cloned());
        }
        if beat.rebalance_timeout_ms != -1 {
            subscription.rebalance_timeout_ms = beat.rebalance_timeout_ms;
        }
        if subscription.client_id != beat.client_id {
            subscription.client_id = beat.client_id.clone();
        }
        if subscription.client_host != beat.client_host {
            subscription.client_host = beat.client_host.clone();
        }
        if subscription.classic.take().is_some() {
            // It answers for itself from now on, not for a rebalance of the classic protocol.
            self.unwatch(id, Watch::Join);
            self.unwatch(id, Watch::Sync);
        }
        let member = self.update(id, &before, subscription, beat.owned.as_deref())?;
        let partitions = |of: &Assigned| -> Vec<TopicIdPartition> { of.iter().map(|one| one.0).collect() };
        let had = had.map(|had| partitions(&had.current.assigned)).unwrap_or_default();
        let changed = had != partitions(&member.current.assigned);
        Ok((member, changed))
    }

    fn static_before(
        &mut self,
        id: &MemberId,
        instance_id: &Arc<str>,
        joins: bool,
        beat: &ConsumerHeartbeat,
    ) -> Result<Before, Refusal> {
        let holder = self.group.static_member(instance_id);
        if !joins {
            let (_, member) = members::static_member(holder, instance_id, &beat.member)?;
            return Ok(Before::Known(member.clone()));
        }
        let known = self.group.member(id);
        let known = known.map(|member| (member, member.subscription.instance_id.as_deref()));
        // A member that speaks the classic protocol gives way at once, one of this protocol once it has left.
        let has_left =
            |member: &Arc<Member>| member.is_classic() || member.current.epochs.current == LEAVE_STATIC_EPOCH;
        Ok(match members::join((id, instance_id), known, holder, has_left)? {
            Joins::New => Before::New,
            Joins::Again(member) => Before::Known(member.clone()),
            Joins::After(old, _) => self.replace(old, id),
        })
    }
}

fn not_found(beat: &ConsumerHeartbeat, hard: &Hard) -> Refusal {
    let group = &beat.group;
    if beat.epoch < JOIN_EPOCH || hard.groups.contains_key(group) {
        return hard.not_found(group, "consumer");
    }
    Refusal::new(ErrorCode::GroupIdNotFound, format!("Consumer group {group} not found."))
}

/// The group that a heartbeat is for, and the records that make it one. A classic group that is empty gives way to who
/// joins; one of consumers becomes a consumer group with their members, if that is allowed (KIP-848's online upgrade).
fn find<'h>(
    turn: &Turn<'h, '_>,
    classic: Option<&ClassicGroup>,
    beat: &ConsumerHeartbeat,
) -> Result<(Cow<'h, ConsumerGroup>, Vec<GroupRecord>), Refusal> {
    let (hard, joins) = (turn.hard, beat.epoch == JOIN_EPOCH);
    match hard.groups.get(&beat.group) {
        Some(Group::Consumer(group)) => Ok((Cow::Borrowed(group), Vec::new())),
        None if joins => Ok((Cow::Owned(ConsumerGroup::default()), Vec::new())),
        Some(Group::Classic(_)) if joins => {
            let classic = classic.ok_or_else(|| not_found(beat, hard))?;
            let mut records = vec![GroupRecord::Group { group: beat.group.clone(), metadata: None }];
            if classic.is(State::Empty) {
                return Ok((Cow::Owned(ConsumerGroup::default()), records));
            }
            let changes = convert::upgraded(classic, turn.cx);
            let changes = changes.map_err(|why| {
                let why =
                    format!("Cannot upgrade classic group {} to consumer group because {why}", classic.id);
                Refusal::new(ErrorCode::GroupIdNotFound, why)
            })?;
            let mut group = ConsumerGroup::default();
            for change in changes {
                group.apply(&change);
                records.push(record(&beat.group, change));
            }
            Ok((Cow::Owned(group), records))
        }
        Some(Group::Classic(_) | Group::Share(_) | Group::Streams(_)) | None => Err(not_found(beat, hard)),
    }
}

/// What a heartbeat must say (KIP-848).
fn check(turn: &Turn<'_, '_>, beat: &ConsumerHeartbeat) -> Result<(), Refusal> {
    let invalid = |why: &str| Err(Refusal::new(ErrorCode::InvalidRequest, why));
    let is_blank = |text: &str| text.trim().is_empty();
    let needs_id = beat.is_member_id_required || beat.epoch > JOIN_EPOCH || beat.epoch == LEAVE_EPOCH;
    if needs_id && is_blank(&beat.member) {
        return invalid("MemberId can't be empty.");
    }
    if is_blank(&beat.group) {
        return invalid("GroupId can't be empty.");
    }
    if beat.instance_id.as_deref().is_some_and(is_blank) {
        return invalid("InstanceId can't be empty.");
    }
    if beat.rack_id.as_deref().is_some_and(is_blank) {
        return invalid("RackId can't be empty.");
    }
    match beat.epoch {
        JOIN_EPOCH => {
            if beat.rebalance_timeout_ms == -1 {
                return invalid("RebalanceTimeoutMs must be provided in first request.");
            }
            if beat.owned.as_ref().is_none_or(|owned| !owned.is_empty()) {
                return invalid("TopicPartitions must be empty when (re-)joining.");
            }
            if beat.names.is_none() && beat.regex.is_none() {
                let why =
                    "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.";
                return invalid(why);
            }
        }
        LEAVE_STATIC_EPOCH => {
            if is_blank(&beat.member) {
                return invalid("MemberId can't be empty.");
            }
            if beat.instance_id.is_none() {
                return invalid("InstanceId can't be null.");
            }
        }
        LEAVE_EPOCH => {}
        epoch if epoch < 0 => return invalid("MemberEpoch is invalid."),
        _ => {}
    }
    let texts = [Some(&beat.group), Some(&beat.member), beat.instance_id.as_ref(), beat.regex.as_ref()];
    if texts.into_iter().flatten().any(|text| text.len() > TEXT_BYTES_MAX) {
        return invalid("A name is too long.");
    }
    let assignors = &turn.cx.config.consumer.assignors;
    if let Some(name) = &beat.assignor
        && !assignors.iter().any(|assignor| assignor.name() == &**name)
    {
        let known: Vec<&str> = assignors.iter().map(|assignor| assignor.name()).collect();
        let why =
            format!("ServerAssignor {name} is not supported. Supported assignors: {}.", known.join(", "));
        return Err(Refusal::new(ErrorCode::UnsupportedAssignor, why));
    }
    Ok(())
}
