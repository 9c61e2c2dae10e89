//! A group shard for tests of group control and activity. Its records go through their log form, and its time moves when told to.

use bytes::{BufMut as _, Bytes, BytesMut};
use uuid::Uuid;

use super::positions::{Survey, survey};
use super::{ControlOutcome, ControlRequest};
use crate::coordinator::group::command::{
    CommitPartition, CommitTopic, ConsumerHeartbeat, Join, Joined, OffsetCommit, Protocol, Refusal,
    ShareHeartbeat, Sync,
};
use crate::coordinator::group::consumer::protocol::decode_assignment;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::shard::Soft;
use crate::coordinator::group::state::Hard;
use crate::coordinator::group::{Command, GroupConfigs, GroupShard, Reply, activity};
use crate::coordinator::shard::{Cx, Entry, LogRecord as _, Output, Producer, Shard as _, Ticket};
use crate::metadata::MetadataImage;
use crate::metadata::test_image::{image_of, topic_records};
use crate::schema::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolAssignmentTopicPartition, ConsumerProtocolSubscription,
    TopicPartition,
};
use crate::schema::messages::consumer_start::StartResult;
use crate::schema::messages::control_group::ControlAction;
use crate::schema::messages::describe_group_activity::DescribeGroupActivityResponse;
use crate::types::{ErrorCode, Ms, Offset, Rng, TopicId};

pub(in super::super) const TOPIC_ID: TopicId = TopicId(Uuid::from_u128(7));
pub(in super::super) const TOKEN: i64 = 77;

/// It has the group `g` and the topic `t` with two partitions.
pub(in super::super) struct TestShard {
    pub(in super::super) hard: Hard,
    pub(in super::super) soft: Soft,
    pub(in super::super) config: GroupConfigs,
    pub(in super::super) max_batch_bytes: usize,
    pub(in super::super) log: Vec<(Bytes, Option<Bytes>)>,
    /// What the leader of every partition reports, if there is one.
    pub(super) start: Option<StartResult>,
    replies: Vec<Reply>,
    pub(in super::super) image: MetadataImage,
    now: Ms,
    rng: Rng,
}

fn versioned(version: i16, encode: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(version);
    encode(&mut bytes);
    bytes.freeze()
}

/// An offset for partition 0.
fn topics(offset: Offset) -> Vec<CommitTopic> {
    let partitions = vec![CommitPartition { index: 0, offset, leader_epoch: -1, metadata: "".into() }];
    vec![CommitTopic { name: "t".into(), id: TOPIC_ID, partitions }]
}

/// The JoinGroup of a member that kept `owned`.
pub(in super::super) fn join(member: &str, assignor: &str, owned: &[i32]) -> Join {
    let owned_partitions = vec![TopicPartition { topic: "t".to_owned(), partitions: owned.to_vec() }];
    let subscription =
        ConsumerProtocolSubscription { topics: vec!["t".to_owned()], owned_partitions, ..Default::default() };
    Join {
        group: "g".into(),
        member: member.into(),
        instance_id: None,
        client_id: "client".into(),
        client_host: "/host".into(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![Protocol {
            name: assignor.into(),
            metadata: versioned(1, |it| subscription.encode(it, 1).unwrap()),
        }],
        requires_known_member_id: false,
        can_skip_assignment: true,
    }
}

pub(in super::super) fn heartbeat(member: &str, epoch: i32, owned: &[i32]) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group: "g".into(),
        member: member.into(),
        epoch,
        client_id: "client".into(),
        client_host: "/host".into(),
        rebalance_timeout_ms: 10_000,
        names: Some(vec!["t".into()]),
        owned: Some(owned.iter().map(|index| (TOPIC_ID, *index)).collect()),
        ..ConsumerHeartbeat::default()
    }
}

impl TestShard {
    pub(in super::super) fn new() -> TestShard {
        let mut config = GroupConfigs { initial_rebalance_delay_ms: 0, ..GroupConfigs::default() };
        (config.consumer.assignment_interval_ms.value, config.share.assignment_interval_ms.value) = (0, 0);
        let mut shard = TestShard {
            hard: Hard::default(),
            soft: Soft::default(),
            config,
            max_batch_bytes: 1 << 20,
            log: Vec::new(),
            start: Some(StartResult { log_start_offset: 0, high_watermark: 0, client_start_offset: -1 }),
            replies: Vec::new(),
            image: image_of(&topic_records("t", TOPIC_ID.0, 2)),
            now: 1_000_000,
            rng: Rng::new(1),
        };
        shard.fail_over();
        shard
    }

    pub(in super::super) fn run<R>(
        &mut self,
        step: impl FnOnce(&Hard, &mut Soft, &mut Cx<'_, GroupConfigs>, &mut Output<GroupShard>) -> R,
    ) -> R {
        let TestShard { now, max_batch_bytes, .. } = *self;
        let mut cx = Cx {
            now,
            monotonic: now,
            cluster: &self.image,
            config: &self.config,
            max_batch_bytes,
            rng: &mut self.rng,
        };
        let mut out = Output::default();
        let result = step(&self.hard, &mut self.soft, &mut cx, &mut out);
        for record in out.records {
            let (key, value) = record.encode().unwrap();
            let record = GroupRecord::decode(Some(&key), value.as_ref()).unwrap().unwrap();
            GroupShard::replay(
                &mut self.hard,
                self.log.len() as Offset,
                Entry::Record { producer: out.as_producer, record },
            );
            self.log.push((key, value));
        }
        self.replies.extend(out.replies.into_iter().map(|(_, reply)| reply));
        result
    }

    pub(in super::super) fn fail_over(&mut self) {
        self.soft = Soft::default();
        self.run(|hard, soft, cx, _| GroupShard::loaded(hard, soft, cx));
    }

    pub(in super::super) fn pass(&mut self, ms: Ms) {
        let until = self.now + ms;
        while let Some(due) = GroupShard::next_deadline(&self.soft).filter(|at| *at <= until) {
            self.now = self.now.max(due);
            self.run(GroupShard::on_deadline);
        }
        self.now = until;
    }

    /// Returns the last reply that the command releases.
    pub(in super::super) fn send(&mut self, command: Command) -> Option<Reply> {
        self.replies.clear();
        self.run(|hard, soft, cx, out| GroupShard::handle(hard, soft, cx, Ticket(1), command, out));
        self.pass(0);
        self.replies.pop()
    }

    pub(super) fn survey(&mut self, action: ControlAction) -> Survey {
        self.run(|hard, soft, cx, _| survey(hard, soft, cx, &"g".into(), action))
    }

    pub(super) fn add_third_partition(&mut self) {
        self.image = image_of(&topic_records("t", TOPIC_ID.0, 3));
    }

    pub(in super::super) fn control_as(
        &mut self,
        token: i64,
        action: ControlAction,
        offset: Offset,
    ) -> Result<ControlOutcome, Refusal> {
        let surveyed = self.survey(action).partitions;
        let request = ControlRequest {
            starts: surveyed.iter().filter_map(|it| Some((it.key(), self.start.clone()?))).collect(),
            group: "g".into(),
            action,
            token,
            principal: "User:op".into(),
            topics: topics(offset),
        };
        self.run(|hard, soft, cx, out| super::handle(hard, soft, cx, request, out))
    }

    /// Returns the number of members that keep the step from taking effect. A seek goes to offset 5.
    pub(in super::super) fn control(&mut self, action: ControlAction) -> usize {
        self.control_as(TOKEN, action, 5).unwrap().owners.len()
    }

    pub(in super::super) fn commit_as(
        &mut self,
        producer: Option<Producer>,
        member: &str,
        generation: i32,
        offset: Offset,
    ) -> Result<(), ErrorCode> {
        let commit = OffsetCommit {
            producer,
            group: "g".into(),
            generation,
            member: member.into(),
            instance_id: None,
            retention_ms: -1,
            topics: topics(offset),
            knows_member_epochs: true,
        };
        let Some(Reply::Commit(result)) = self.send(Command::Commit(commit)) else { panic!("no reply") };
        result.map(drop)
    }

    pub(in super::super) fn commit(
        &mut self,
        member: &str,
        generation: i32,
        offset: Offset,
    ) -> Result<(), ErrorCode> {
        self.commit_as(None, member, generation, offset)
    }

    pub(in super::super) fn offset(&self) -> Option<Offset> {
        self.hard.offsets.get("g", "t", 0).map(|it| it.offset)
    }

    pub(in super::super) fn activity(&self) -> DescribeGroupActivityResponse {
        activity::describe(&self.hard, &self.soft, &self.image, &"g".into(), self.now).unwrap()
    }

    pub(in super::super) fn join_share_group(&mut self) {
        let (client_id, client_host, names) = ("c".into(), "/h".into(), Some(vec!["t".into()]));
        let beat = ShareHeartbeat {
            group: "g".into(),
            member: "m".into(),
            member_epoch: 0,
            rack_id: None,
            names,
            client_id,
            client_host,
        };
        self.send(Command::ShareHeartbeat(beat));
    }

    /// Returns the member's epoch and partitions.
    pub(in super::super) fn beat(&mut self, beat: ConsumerHeartbeat) -> (i32, Vec<i32>) {
        let Some(Reply::ConsumerHeartbeat(result)) = self.send(Command::ConsumerHeartbeat(Box::new(beat)))
        else {
            panic!("no reply")
        };
        let result = result.unwrap();
        (result.epoch, result.assignment.iter().flat_map(|it| it.iter()).map(|it| it.1).collect())
    }

    /// Joins, and as the leader assigns both partitions to itself. Returns the partitions that the coordinator passes on.
    pub(in super::super) fn rebalance(&mut self, join: Join, user_data: &'static [u8]) -> (Joined, Vec<i32>) {
        let instance_id = join.instance_id.clone();
        let Some(Reply::Join(joined)) = self.send(Command::Join(join)) else { panic!("the join waits") };
        let assignment = ConsumerProtocolAssignment {
            assigned_partitions: vec![ConsumerProtocolAssignmentTopicPartition {
                topic: "t".to_owned(),
                partitions: vec![0, 1],
            }],
            user_data: Some(Bytes::from_static(user_data)),
        };
        let sync = Sync {
            group: "g".into(),
            generation: joined.generation,
            member: joined.member.clone(),
            instance_id,
            protocol_type: None,
            protocol: None,
            assignments: vec![(joined.member.clone(), versioned(1, |it| assignment.encode(it, 1).unwrap()))],
        };
        let Some(Reply::Sync(synced)) = self.send(Command::Sync(sync)) else { panic!("the sync waits") };
        let topics = decode_assignment(&synced.assignment).unwrap().1.assigned_partitions;
        (joined, topics.into_iter().flat_map(|it| it.partitions).collect())
    }
}
