//! JoinGroup.

use std::sync::Arc;

use bytes::Bytes;

use super::group::{ClassicGroup, subscribed_topics};
use super::{Member, MemberId, State, Step};
use crate::coordinator::group::command::{Join, Joined, Synced};
use crate::coordinator::group::control::classic::is_revoking;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::state::ClassicMetadata;
use crate::coordinator::shard::Ticket;
use crate::schema::messages::describe_group_activity::RebalanceCause;
use crate::types::ErrorCode;

/// How long a JoinGroup of a member without a session may stay parked, as in Kafka.
const NEW_MEMBER_JOIN_TIMEOUT_MS: i32 = 5 * 60_000;

impl Step<'_, '_> {
    /// Lets a member in, now or when the round completes.
    pub(in super::super) fn join(&mut self, group: &mut ClassicGroup, ticket: Ticket, join: Join) {
        let refuse = |error, member: &MemberId| Joined::error(error, member.clone());
        let nobody: MemberId = Arc::from("");
        if !self.has_room_for(group, &join) {
            // An id that was handed out is taken back; a member that is in is not among those without room unless it
            // has yet to rejoin.
            self.remove_pending(group, &join.member);
            self.remove_member(group, &join.member, ErrorCode::GroupMaxSizeReached);
            self.joined(ticket, refuse(ErrorCode::GroupMaxSizeReached, &nobody));
        } else if !group.fits(&join.protocol_type, &join.protocols) {
            self.joined(ticket, refuse(ErrorCode::InconsistentGroupProtocol, &join.member));
        } else if !join.member.is_empty() {
            self.join_with_id(group, ticket, join);
        } else if let Some(instance_id) = join.instance_id.clone() {
            let id = new_member_id(&instance_id, self.cx.rng);
            match group.static_member(&instance_id).cloned() {
                Some(old) => self.replace_static(group, ticket, join, &old, id),
                None => self.add_member(group, ticket, join, id),
            }
        } else {
            let id = new_member_id(&join.client_id, self.cx.rng);
            if !join.requires_known_member_id {
                self.add_member(group, ticket, join, id);
            } else if group.pending_joins.len() >= self.cx.config.max_pending_members {
                self.joined(ticket, refuse(ErrorCode::GroupMaxSizeReached, &nobody));
            } else {
                self.add_pending(group, id.clone(), join.session_timeout_ms);
                self.joined(ticket, refuse(ErrorCode::MemberIdRequired, &id));
            }
        }
    }

    /// Writes the current id of a static member into the `stored` generation, if that still has an earlier one. A failover or a
    /// failed append returns the group to that generation, which would fence the member. Clients treat that error as fatal.
    pub(in super::super) fn store_static_id(
        &mut self,
        group: &ClassicGroup,
        stored: &ClassicMetadata,
        instance_id: &str,
    ) {
        let Some(id) = group.static_member(instance_id) else { return };
        let at = stored.members.iter().position(|it| it.instance_id.as_deref() == Some(instance_id));
        let Some(at) = at.filter(|&at| stored.members[at].id != *id) else { return };
        let mut metadata = stored.clone();
        if stored.leader.as_ref() == Some(&stored.members[at].id) {
            metadata.leader = Some(id.clone());
        }
        metadata.members[at].id = id.clone();
        let record = GroupRecord::Group { group: group.id.clone(), metadata: Some(metadata) };
        if self.is_writable(&record) {
            self.out.records.push(record);
        }
    }

    /// `group.max.size`. While members join it counts who has joined, so that the last to come are left out when the
    /// limit was lowered; otherwise it counts who is in. A static member that comes back without its id is in: its place is
    /// kept for it (KAFKA-20601).
    fn has_room_for(&self, group: &ClassicGroup, join: &Join) -> bool {
        let limit = self.cx.config.max_size;
        let instance_id = join.instance_id.as_deref().filter(|_| join.member.is_empty());
        let kept = instance_id.and_then(|instance_id| group.static_member(instance_id));
        let member = group.member(kept.unwrap_or(&join.member));
        match group.state() {
            State::Empty => true,
            State::PreparingRebalance => member.is_some_and(Member::is_joining) || group.joining() < limit,
            State::CompletingRebalance | State::Stable => member.is_some() || group.members().len() < limit,
        }
    }

    fn join_with_id(&mut self, group: &mut ClassicGroup, ticket: Ticket, join: Join) {
        let id = join.member.clone();
        if join.instance_id.is_none() && self.remove_pending(group, &id) {
            self.add_member(group, ticket, join, id);
            return;
        }
        if let Err(error) = group.check_member(&id, join.instance_id.as_deref()) {
            self.joined(ticket, Joined::error(error, id));
            return;
        }
        let same = group.member(&id).is_some_and(|m| m.protocols == join.protocols);
        match group.state() {
            // The member did not get its answer the first time.
            State::CompletingRebalance if same => {
                let joined = group.joined(&id, group.is_leader(&id));
                self.joined(ticket, joined);
            }
            // A leader that joins again wants a new assignment, for reasons that its metadata need not show.
            State::Stable if same && !group.is_leader(&id) => {
                let joined = group.joined(&id, false);
                self.joined(ticket, joined);
            }
            State::PreparingRebalance | State::CompletingRebalance | State::Stable => {
                if !group.is(State::PreparingRebalance) {
                    group.record_cause(rejoin_cause(group, &join), Some(&id), self.cx.now);
                }
                group.update(&id, join.protocols, join.rebalance_timeout_ms, join.session_timeout_ms);
                self.park_join(group, &id, ticket);
                self.rebalance_or_complete(group, &format!("{id} joins again"));
            }
            State::Empty => self.joined(ticket, Joined::error(ErrorCode::UnknownMemberId, id)),
        }
    }

    fn add_member(&mut self, group: &mut ClassicGroup, ticket: Ticket, join: Join, id: MemberId) {
        let member = Member {
            id: id.clone(),
            instance_id: join.instance_id,
            client_id: join.client_id,
            client_host: join.client_host,
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            session_timeout_ms: join.session_timeout_ms,
            protocols: join.protocols,
            assignment: Bytes::new(),
            join: Some(ticket),
            sync: None,
            is_new: true,
            session: None,
        };
        if group.initial_delay.is_some() {
            group.new_member_added = true;
        }
        group.add(member, &join.protocol_type);
        if !group.is(State::PreparingRebalance) {
            group.record_cause(RebalanceCause::MemberJoined, Some(&id), self.cx.now);
        }
        // It cannot send heartbeats before it knows its id, and a client that hung up is not seen while its request is
        // parked; so a bound of its own keeps the ghosts of retries from filling the group.
        self.expect_within(group, &id, NEW_MEMBER_JOIN_TIMEOUT_MS);
        self.rebalance_or_complete(group, &format!("{id} has joined"));
    }

    /// A static member came back under its name without its id: it gets a new one, and who holds the old is fenced.
    fn replace_static(
        &mut self,
        group: &mut ClassicGroup,
        ticket: Ticket,
        join: Join,
        old: &MemberId,
        id: MemberId,
    ) {
        let leader_before = group.leader_or_empty();
        let has_other_topics =
            group.is_of_consumers() && group.member(old).is_some_and(|member| changes_topics(member, &join));
        if let Some(parked) = group.take_join(old) {
            self.joined(parked, Joined::error(ErrorCode::FencedInstanceId, old.clone()));
        }
        if let Some(parked) = group.member_mut(old).and_then(|m| m.sync.take()) {
            self.synced(parked, Synced::error(ErrorCode::FencedInstanceId));
        }
        group.rename_static(old, id.clone());
        if let Some(member) = group.member_mut(&id) {
            // It may run on another machine now. Kafka goes on showing operators the old one.
            (member.client_id, member.client_host) = (join.client_id, join.client_host);
        }
        group.update(&id, join.protocols, join.rebalance_timeout_ms, join.session_timeout_ms);
        self.touch(group, &id);
        // Nothing changes for the others if the protocol and the topics stay: the generation and its assignment stand.
        if group.is(State::Stable) && !has_other_topics && group.choose_protocol() == group.protocol {
            let metadata = group.to_metadata_as_is();
            let record = GroupRecord::Group { group: group.id.clone(), metadata: Some(metadata) };
            if self.is_writable(&record) {
                self.out.records.push(record);
                let is_leader = group.is_leader(&id);
                let mut joined = group.joined(&id, is_leader && join.can_skip_assignment);
                if join.can_skip_assignment {
                    joined.skip_assignment = is_leader;
                } else {
                    // A client that cannot be told to leave the assignment alone is told that somebody else leads.
                    joined.leader = leader_before;
                }
                self.joined(ticket, joined);
                return;
            }
        }
        self.park_join(group, &id, ticket);
        match group.state() {
            // In the sync phase the leader may be assigning to the old id already.
            State::Stable | State::CompletingRebalance => {
                let cause = if has_other_topics {
                    RebalanceCause::SubscriptionChanged
                } else {
                    RebalanceCause::MemberJoined
                };
                group.record_cause(cause, Some(&id), self.cx.now);
                self.prepare_rebalance(group, &format!("member {id} replaces static member {old}"));
            }
            State::PreparingRebalance | State::Empty => self.complete_join_if_all_came(group),
        }
    }
}

/// True if a consumer subscribes to other topics in `join` than it did before.
fn changes_topics(member: &Member, join: &Join) -> bool {
    let [before, after] = [&member.protocols, &join.protocols].map(|protocols| {
        let topics = protocols.first().and_then(|protocol| subscribed_topics(&protocol.metadata));
        topics.map(std::collections::BTreeSet::from_iter)
    });
    before != after
}

/// Why a member of the current generation joins again, as far as its metadata shows.
fn rejoin_cause(group: &ClassicGroup, join: &Join) -> RebalanceCause {
    let member = group.member(&join.member).filter(|_| group.is_of_consumers());
    let Some(member) = member else { return RebalanceCause::MemberRejoined };
    if changes_topics(member, join) {
        RebalanceCause::SubscriptionChanged
    } else if is_revoking(member) {
        RebalanceCause::PartitionsRevoked
    } else if group.is_leader(&member.id) {
        // The leader watches the partition counts for the whole group.
        RebalanceCause::MetadataChanged
    } else {
        RebalanceCause::MemberRejoined
    }
}

/// An id nobody has: what the client is called, and a random UUID.
fn new_member_id(prefix: &str, rng: &mut crate::types::Rng) -> MemberId {
    format!("{prefix}-{}", rng.uuid()).into()
}
