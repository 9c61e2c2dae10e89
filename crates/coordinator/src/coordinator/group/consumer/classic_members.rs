//! Members that speak the classic protocol in a consumer group: JoinGroup, SyncGroup, Heartbeat and LeaveGroup.
//!
//! Each is led on its own, as the others are: nobody waits for anybody, and there is no leader. A heartbeat tells it when
//! to join again; each time it joins it takes one step towards its target.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::member::{ClassicMember, Member, MemberState, Subscription};
use super::plan::Before;
use super::state::ConsumerGroup;
use super::turn::{After, Turn};
use super::{convert, protocol, settings};
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::classic::group::CONSUMER_PROTOCOL_TYPE;
use crate::coordinator::group::command::{Heartbeat, Join, Joined, Leave, Left, Refusal, Sync, Synced};
use crate::coordinator::group::config::MigrationPolicy;
use crate::coordinator::group::modern::members::static_member;
use crate::coordinator::group::modern::timers::Watch;
use crate::coordinator::group::modern::{TopicIdPartition, topic_names};
use crate::coordinator::group::record::check_sizes;
use crate::coordinator::group::state::GroupId;
use crate::schema::consumer_protocol::ConsumerProtocolSubscription;
use crate::types::{ErrorCode, Ms, uuid_to_base64};

impl Turn<'_, '_> {
    /// JoinGroup. Who is refused is told why and nothing else, as by Kafka: not even its id.
    pub(in super::super) fn classic_join(&mut self, group: &ConsumerGroup, join: &Join) -> (Joined, After) {
        match self.try_classic_join(group, join) {
            Ok(joined) => joined,
            Err(error) => (Joined::error(error, MemberId::from("")), After::Consumer),
        }
    }

    fn try_classic_join(&mut self, group: &ConsumerGroup, join: &Join) -> Result<(Joined, After), ErrorCode> {
        let config = &self.cx.config.consumer;
        if config.migration == MigrationPolicy::Disabled {
            // The group would be of two protocols for good (KAFKA-20640).
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let is_new = join.member.is_empty();
        let id = match group.entry(&join.member) {
            Some((id, _)) => id.clone(),
            None if is_new => MemberId::from(uuid_to_base64(self.cx.rng.kafka_uuid())),
            None => join.member.clone(),
        };
        if !group.has_room_for(&id, join.instance_id.as_deref(), config.max_size) {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        let is_of_consumers = *join.protocol_type == *CONSUMER_PROTOCOL_TYPE;
        if !is_of_consumers || !join.protocols.iter().any(|p| group.is_known_to_all_classic(&p.name)) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if is_new && join.instance_id.is_none() && join.requires_known_member_id {
            return Ok((Joined::error(ErrorCode::MemberIdRequired, id), After::Consumer));
        }
        let said = join.protocols.first().and_then(|p| protocol::subscription(&p.metadata));
        let said = said.ok_or(ErrorCode::InconsistentGroupProtocol)?;
        let owned: Vec<TopicIdPartition> = said
            .owned_partitions
            .iter()
            .flat_map(|topic| protocol::with_ids(&topic.topic, &topic.partitions, self.cx.cluster))
            .collect();
        let holder = join.instance_id.as_ref().and_then(|instance_id| group.static_member(instance_id));
        let replaced = holder.map(|(id, _)| id);
        let (planned, records, effects) =
            self.plan(&join.group, group, Vec::new(), |plan| -> Result<_, Refusal> {
                let before = match &join.instance_id {
                    None => group.member(&id).map_or(Before::New, |member| Before::Known(member.clone())),
                    Some(instance_id) if !is_new => {
                        Before::Known(static_member(holder, instance_id, &join.member)?.1.clone())
                    }
                    Some(_) => replaced.map_or(Before::New, |old| plan.replace(old, &id)),
                };
                let (mut member, epoch) = plan.take_in(&id, &before, subscription(join, said, &before))?;
                let classic = replaced.and_then(|old| {
                    convert::downgraded_with(&join.group, group, old, (&id, &member), epoch, plan.cx)
                });
                if classic.is_none() {
                    plan.lead(&id, &before, &mut member, epoch, Some(&owned))?;
                }
                Ok((member, classic))
            });
        let (member, classic) = planned.map_err(|refusal| refusal.error)?;
        check_sizes(&records, self.cx.max_batch_bytes).map_err(|refusal| refusal.error)?;
        let joined = |generation| Joined {
            error: ErrorCode::None,
            generation,
            protocol_type: Some(join.protocol_type.clone()),
            protocol: join.protocols.first().map(|protocol| protocol.name.clone()),
            leader: Arc::from(""),
            skip_assignment: false,
            member: id.clone(),
            members: Vec::new(),
        };
        if let Some((classic, rebalance)) = classic {
            convert::downgrade_records(&join.group, group, &classic, rebalance, &mut self.out.records);
            self.forget(&join.group);
            // Its SyncGroup is compared with what all members know, which need not be what it likes best.
            let joined = Joined { protocol: classic.protocol.clone(), ..joined(classic.generation) };
            return Ok((joined, After::Classic { group: Box::new(classic), rebalance }));
        }
        self.carry_out(&join.group, records, effects);
        self.watches.cancel(self.timers, &join.group, &id, Watch::Join);
        self.watches.cancel(self.timers, &join.group, &id, Watch::Rebalance);
        self.touch(&join.group, &id, &member);
        self.watch(&join.group, &id, Watch::Sync, Ms::from(join.rebalance_timeout_ms));
        Ok((joined(member.current.epochs.current), After::Consumer))
    }

    /// SyncGroup.
    pub(in super::super) fn classic_sync(&mut self, group: &ConsumerGroup, sync: &Sync) -> Synced {
        let found = find_classic(group, &sync.member, sync.instance_id.as_ref(), sync.generation);
        let (id, member, classic) = match found {
            Ok(found) => found,
            Err(error) => return Synced::error(error),
        };
        // Any that it knows will do: it was told the one of all members if it joined when the group was a classic one.
        let is_unknown = |said: &Arc<str>| !classic.protocols.iter().any(|known| known.name == *said);
        let other_type = sync.protocol_type.as_ref().is_some_and(|said| **said != *CONSUMER_PROTOCOL_TYPE);
        if other_type || sync.protocol.as_ref().is_some_and(is_unknown) {
            return Synced::error(ErrorCode::InconsistentGroupProtocol);
        }
        let current = &member.current;
        if group.epochs.target > current.epochs.current && current.state != MemberState::UnrevokedPartitions {
            self.expect_join(&sync.group, id, member);
            return Synced::error(ErrorCode::RebalanceInProgress);
        }
        self.watches.cancel(self.timers, &sync.group, id, Watch::Sync);
        self.touch(&sync.group, id, member);
        let subscription = classic.protocols.first().map(|p| p.metadata.clone()).unwrap_or_default();
        Synced {
            error: ErrorCode::None,
            protocol_type: sync.protocol_type.clone(),
            protocol: sync.protocol.clone(),
            assignment: protocol::assigned(
                protocol::partitions(&current.assigned),
                &subscription,
                self.cx.cluster,
            ),
        }
    }

    /// Heartbeat: tells the member to join again if there is a step that it can take.
    pub(in super::super) fn classic_heartbeat(
        &mut self,
        group: &ConsumerGroup,
        beat: &Heartbeat,
    ) -> ErrorCode {
        let found = find_classic(group, &beat.member, beat.instance_id.as_ref(), beat.generation);
        let (id, member, _) = match found {
            Ok(found) => found,
            Err(error) => return error,
        };
        self.touch(&beat.group, id, member);
        let current = &member.current;
        let can_step = match current.state {
            // While a newer target is still to come, joining again would bring nothing (KAFKA-20272).
            _ if current.epochs.current < group.epochs.target => true,
            _ if self.is_up_to_classic_members(&beat.group, group) => true,
            MemberState::UnrevokedPartitions => true,
            MemberState::UnreleasedPartitions => {
                let target = group.target(id);
                let missing = target.iter().filter(|of| !current.assigned.contains(*of));
                missing.into_iter().all(|of| group.owner(of).is_none())
            }
            MemberState::Stable | MemberState::Unknown => false,
        };
        if !can_step {
            return ErrorCode::None;
        }
        self.expect_join(&beat.group, id, member);
        ErrorCode::RebalanceInProgress
    }

    /// True if a member has to join again for a new target to come about. The heartbeats of members that speak the newer
    /// protocol see to that, but a group that may not be downgraded can be left without any.
    fn is_up_to_classic_members(&self, id: &GroupId, group: &ConsumerGroup) -> bool {
        let interval_ms = settings::assignment_interval_ms(self.cx, id);
        let (epoch, now) = (group.epochs.group, self.cx.monotonic);
        group.classic_members() == group.members().len()
            && (epoch > group.epochs.target || self.live.get(id).is_stale(epoch, now))
            && group.epochs.may_assign(self.cx.now, interval_ms)
    }

    fn expect_join(&mut self, id: &GroupId, member: &MemberId, of: &Member) {
        if !self.watches.has(id, member, Watch::Join) {
            self.watch(id, member, Watch::Join, Ms::from(of.subscription.rebalance_timeout_ms));
        }
    }

    /// LeaveGroup, for members of either protocol: administrators use it too.
    pub(in super::super) fn classic_leave(
        &mut self,
        group: &ConsumerGroup,
        leave: Leave,
    ) -> (Vec<Left>, After) {
        let mut gone = BTreeSet::new();
        let mut all = Vec::with_capacity(leave.members.len());
        for (member, instance_id) in leave.members {
            let found = match &instance_id {
                None => group.entry(&member).map(|(id, _)| id).ok_or(ErrorCode::UnknownMemberId),
                // An administrator names static members by their instance id alone.
                Some(instance_id) if member.is_empty() => {
                    group.static_member(instance_id).map(|(id, _)| id).ok_or(ErrorCode::UnknownMemberId)
                }
                Some(instance_id) => {
                    let found = static_member(group.static_member(instance_id), instance_id, &member);
                    found.map(|(id, _)| id).map_err(|refusal: Refusal| refusal.error)
                }
            };
            let error = match found {
                Ok(id) => {
                    gone.insert(id.clone());
                    ErrorCode::None
                }
                Err(error) => error,
            };
            all.push(Left { member, instance_id, error });
        }
        let gone: Vec<MemberId> = gone.into_iter().collect();
        (all, self.fence(&leave.group, group, &gone))
    }
}

type Found<'g> = (&'g MemberId, &'g Arc<Member>, &'g Arc<ClassicMember>);

/// What a member wants by its JoinGroup, which says `said`.
fn subscription(join: &Join, said: ConsumerProtocolSubscription, before: &Before) -> Subscription {
    let had = before.member().map(|member| member.subscription.clone()).unwrap_or_default();
    Subscription {
        instance_id: join.instance_id.clone().or(had.instance_id),
        rack_id: said.rack_id.filter(|rack| !rack.is_empty()).map(Arc::from).or(had.rack_id),
        client_id: join.client_id.clone(),
        client_host: join.client_host.clone(),
        names: topic_names(said.topics),
        regex: None,
        rebalance_timeout_ms: join.rebalance_timeout_ms,
        // One that it takes the place of may have asked for an assignor; that counts on.
        assignor: had.assignor,
        classic: Some(Arc::new(ClassicMember {
            session_timeout_ms: join.session_timeout_ms,
            protocols: join.protocols.clone(),
        })),
    }
}

/// The member that speaks the classic protocol and says it is in `generation`.
fn find_classic<'g>(
    group: &'g ConsumerGroup,
    member: &MemberId,
    instance_id: Option<&Arc<str>>,
    generation: i32,
) -> Result<Found<'g>, ErrorCode> {
    let (id, found) = match instance_id {
        None => group.entry(member).ok_or(ErrorCode::UnknownMemberId)?,
        Some(instance_id) => {
            let found = static_member(group.static_member(instance_id), instance_id, member);
            found.map_err(|refusal| refusal.error)?
        }
    };
    let classic = found.subscription.classic.as_ref().ok_or(ErrorCode::UnknownMemberId)?;
    let epoch = found.current.epochs.current;
    if epoch == generation { Ok((id, found, classic)) } else { Err(ErrorCode::IllegalGeneration) }
}
