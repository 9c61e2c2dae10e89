//! What every member of a classic group does: it joins, is given partitions, says that it lives, and leaves.

use std::io;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::StrBytes;

use super::Context;
use super::commit::{Identity, group_id};
use crate::schema::api::join_group_request::JoinGroupRequestProtocol;
use crate::schema::api::join_group_response::JoinGroupResponseMember;
use crate::schema::api::leave_group_request::MemberIdentity;
use crate::schema::api::sync_group_request::SyncGroupRequestAssignment;
use crate::schema::api::{HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, SyncGroupRequest};
use crate::schema::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolAssignmentTopicPartition, ConsumerProtocolSubscription,
};
use crate::sim::client::Client;
use crate::sim::model::{Event, Slot, topic_name};
use crate::types::ErrorCode;

const JOIN_GROUP_VERSION: i16 = 7;
const SYNC_GROUP_VERSION: i16 = 5;
const HEARTBEAT_VERSION: i16 = 4;
const LEAVE_GROUP_VERSION: i16 = 4;
const CONSUMER_PROTOCOL_VERSION: i16 = 1;
/// How long a group waits for members to join again, in milliseconds.
const REBALANCE_MS: i32 = 1000;
const PROTOCOL: StrBytes = StrBytes::from_static_str("range");
const PROTOCOL_TYPE: StrBytes = StrBytes::from_static_str("consumer");

/// A member of a group.
pub(super) struct Member {
    pub(super) cx: Context,
    /// Its number in events.
    pub(super) id: u32,
    /// Its group's number.
    pub(super) group: u32,
    /// How long it may be silent before its group goes on without it, in milliseconds.
    pub(super) session_ms: i32,
    /// As whom the coordinator knows it.
    pub(super) who: Identity,
}

/// A call that did not go well.
pub(super) enum Failed {
    /// The connection is of no more use.
    Io(io::Error),
    /// The coordinator says no.
    Refused(ErrorCode),
}

impl From<io::Error> for Failed {
    fn from(e: io::Error) -> Failed {
        Failed::Io(e)
    }
}

/// An answer's error.
pub(super) fn refused(code: i16) -> Result<(), Failed> {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(()),
        Some(error) => Err(Failed::Refused(error)),
        None => Err(Failed::Io(io::ErrorKind::InvalidData.into())),
    }
}

impl Member {
    /// Somebody whom no group knows.
    pub(super) fn new(cx: Context, id: u32, group: u32, session_ms: i32) -> Member {
        Member { cx, id, group, session_ms, who: Identity::default() }
    }

    /// Joins. -> the generation, and what this member is given in it
    pub(super) async fn join(&mut self, client: &mut Client) -> Result<(i32, Vec<Slot>), Failed> {
        let topics = (0..self.cx.options.topics).map(topic_name).collect();
        let subscription = ConsumerProtocolSubscription { topics, ..ConsumerProtocolSubscription::default() };
        let mut metadata = BytesMut::from(&CONSUMER_PROTOCOL_VERSION.to_be_bytes()[..]);
        subscription.encode(&mut metadata, CONSUMER_PROTOCOL_VERSION).map_err(io::Error::other)?;
        let protocol =
            JoinGroupRequestProtocol::default().with_name(PROTOCOL).with_metadata(metadata.freeze());
        let request = JoinGroupRequest::default()
            .with_group_id(group_id(self.group))
            .with_group_instance_id(self.who.instance.clone())
            .with_session_timeout_ms(self.session_ms)
            .with_rebalance_timeout_ms(REBALANCE_MS)
            .with_protocol_type(PROTOCOL_TYPE)
            .with_protocols(vec![protocol]);
        let joined = loop {
            let request = request.clone().with_member_id(self.who.member.clone());
            let joined = client.call(JOIN_GROUP_VERSION, &request).await?;
            self.who.member = joined.member_id.clone();
            match refused(joined.error_code) {
                Err(Failed::Refused(ErrorCode::MemberIdRequired)) => {}
                other => {
                    other?;
                    break joined;
                }
            }
        };
        let generation = joined.generation_id;
        let assignments =
            if joined.leader == self.who.member { self.assign(&joined.members)? } else { Vec::new() };
        let request = SyncGroupRequest::default()
            .with_group_id(group_id(self.group))
            .with_generation_id(generation)
            .with_member_id(self.who.member.clone())
            .with_group_instance_id(self.who.instance.clone())
            .with_protocol_type(Some(PROTOCOL_TYPE))
            .with_protocol_name(Some(PROTOCOL))
            .with_assignments(assignments);
        let synced = client.call(SYNC_GROUP_VERSION, &request).await?;
        refused(synced.error_code)?;
        let slots = self.assigned(&synced.assignment)?;
        let owns = Event::Owns { group: self.group, generation, client: self.id, slots: slots.clone() };
        self.cx.model.see(owns);
        Ok((generation, slots))
    }

    /// Gives partition after partition to member after member.
    fn assign(&self, members: &[JoinGroupResponseMember]) -> io::Result<Vec<SyncGroupRequestAssignment>> {
        let slots = self.cx.slots();
        let assign = |(at, member): (usize, &JoinGroupResponseMember)| {
            let own = slots.iter().skip(at).step_by(members.len());
            let assigned_partitions = own
                .map(|&(topic, partition)| ConsumerProtocolAssignmentTopicPartition {
                    topic: topic_name(topic),
                    partitions: vec![partition],
                })
                .collect();
            let assignment =
                ConsumerProtocolAssignment { assigned_partitions, ..ConsumerProtocolAssignment::default() };
            let mut bytes = BytesMut::from(&CONSUMER_PROTOCOL_VERSION.to_be_bytes()[..]);
            assignment.encode(&mut bytes, CONSUMER_PROTOCOL_VERSION).map_err(io::Error::other)?;
            Ok(SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(bytes.freeze()))
        };
        members.iter().enumerate().map(assign).collect()
    }

    fn assigned(&self, bytes: &Bytes) -> io::Result<Vec<Slot>> {
        // A member that joined after the leader had assigned gets nothing.
        let Some(mut rest) = bytes.get(2..).filter(|rest| !rest.is_empty()).map(Bytes::copy_from_slice)
        else {
            return Ok(Vec::new());
        };
        let assignment = ConsumerProtocolAssignment::decode(&mut rest, CONSUMER_PROTOCOL_VERSION)
            .map_err(io::Error::other)?;
        let slot_of = |name: &str, partition: i32| {
            let topic = (0..self.cx.options.topics).find(|topic| topic_name(*topic) == name);
            topic.map(|topic| (topic, partition))
        };
        let all = assignment.assigned_partitions.iter();
        Ok(all.flat_map(|t| t.partitions.iter().filter_map(|p| slot_of(&t.topic, *p))).collect())
    }

    /// Says that it lives.
    pub(super) async fn heartbeat(&mut self, client: &mut Client, generation: i32) -> Result<(), Failed> {
        let request = HeartbeatRequest::default()
            .with_group_id(group_id(self.group))
            .with_generation_id(generation)
            .with_member_id(self.who.member.clone())
            .with_group_instance_id(self.who.instance.clone());
        refused(client.call(HEARTBEAT_VERSION, &request).await?.error_code)
    }

    /// Leaves, and is nobody again.
    pub(super) async fn leave(&mut self, client: &mut Client) -> Result<(), Failed> {
        let leaving = MemberIdentity::default()
            .with_member_id(self.who.member.clone())
            .with_group_instance_id(self.who.instance.clone());
        let request =
            LeaveGroupRequest::default().with_group_id(group_id(self.group)).with_members(vec![leaving]);
        let answer = client.call(LEAVE_GROUP_VERSION, &request).await?;
        self.who.member = StrBytes::default();
        refused(answer.error_code)
    }
}
