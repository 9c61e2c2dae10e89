//! Pause, seek and resume on a simulated cluster, while the coordinator is killed and members replay stale commits.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::future::join_all;
use kafka_protocol::protocol::{Request, StrBytes};
use tokio::time::{sleep, timeout};

use super::cluster_options::ClusterOptions;
use super::net::SimNet;
use super::node::Machine;
use super::runner::runtime;
use super::scenario::{BROKERS, connect_admin};
use crate::admin::group_control::{self, REVOKE_TIMEOUT};
use crate::admin::group_offsets::{self, ResetTo};
use crate::admin::groups::Group;
use crate::admin::topics::{self, NewTopic};
use crate::admin::{AdminClient, AdminError, CoordinatorKind, KafkaError, Target};
use crate::schema::api::join_group_request::JoinGroupRequestProtocol;
use crate::schema::api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::sync_group_request::SyncGroupRequestAssignment;
use crate::schema::api::{
    ConsumerGroupHeartbeatRequest, HeartbeatRequest, JoinGroupRequest, OffsetCommitRequest, ProduceRequest,
    SyncGroupRequest, consumer_group_heartbeat_request,
};
use crate::schema::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolAssignmentTopicPartition, ConsumerProtocolSubscription,
};
use crate::schema::text;
use crate::types::{ErrorCode, NodeId, Offset, Rng};
use crate::wire::records::BatchBuilder;

const GROUP: &str = "g";
const TOPIC: &str = "t";
const PARTITIONS: [i32; 2] = [0, 1];
/// The length of each partition, and the position of a member that finds no offset.
const RECORDS: Offset = 1000;
const STALE_OFFSET: Offset = 1_000_000;
const TICK: Duration = Duration::from_millis(200);
const PATIENCE: Duration = Duration::from_secs(120);

/// What the members did.
#[derive(Default)]
struct Observed {
    /// The offset at which each assignment of a partition began.
    starts: RefCell<Vec<(i32, Offset)>>,
    reads: Cell<u64>,
    stale_commits_rejected: Cell<u64>,
    /// Makes members without partitions commit with their current generation.
    is_paused: Cell<bool>,
}

/// A consumer that counts instead of fetching. It commits when it revokes, and then keeps replaying a commit of that generation.
struct Consumer<'a> {
    client: AdminClient,
    observed: &'a Observed,
    id: StrBytes,
    generation: i32,
    positions: BTreeMap<i32, Offset>,
    revoked_in: Option<i32>,
}

fn group() -> Group {
    Group { id: GROUP.to_owned(), ..Group::default() }
}

fn versioned(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    encode(&mut bytes);
    bytes.freeze()
}

impl Consumer<'_> {
    async fn call<R: Request>(&self, version: i16, request: &R) -> Result<R::Response, AdminError> {
        let coordinator = self.client.coordinator(CoordinatorKind::Group, GROUP).await?;
        self.client.call(Target::Broker(coordinator), version..=version, request).await
    }

    async fn commit(&self, generation: i32, offsets: &BTreeMap<i32, Offset>) -> Result<(), AdminError> {
        let partitions = offsets.iter().map(|(&partition_index, &committed_offset)| {
            OffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() }
        });
        let topic = OffsetCommitRequestTopic {
            name: text(TOPIC).into(),
            partitions: partitions.collect(),
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: text(GROUP).into(),
            generation_id_or_member_epoch: generation,
            member_id: self.id.clone(),
            topics: vec![topic],
            ..Default::default()
        };
        let response = self.call(9, &request).await?;
        Ok(response.topics[0].partitions.iter().try_for_each(|it| KafkaError::check(it.error_code, None))?)
    }

    async fn revoke(&mut self, keep: &[i32]) {
        if self.positions.keys().any(|it| !keep.contains(it)) {
            let _ = self.commit(self.generation, &self.positions).await;
            self.positions.retain(|partition, _| keep.contains(partition));
            self.revoked_in = self.positions.is_empty().then_some(self.generation);
        }
    }

    async fn assign(&mut self, partitions: &[i32]) -> Result<(), AdminError> {
        self.revoke(partitions).await;
        let new: Vec<i32> =
            partitions.iter().copied().filter(|it| !self.positions.contains_key(it)).collect();
        for partition in new {
            let committed = group_offsets::committed(&self.client, &group()).await?;
            let start =
                committed.get(&(TOPIC.to_owned(), partition)).and_then(|it| it.offset).unwrap_or(RECORDS);
            self.observed.starts.borrow_mut().push((partition, start));
            self.positions.insert(partition, start);
        }
        Ok(())
    }

    async fn consume(&mut self) {
        let is_idle = self.positions.is_empty() && self.observed.is_paused.get();
        let stale = self
            .revoked_in
            .filter(|it| *it < self.generation)
            .into_iter()
            .chain(is_idle.then_some(self.generation));
        for generation in stale {
            let result = self.commit(generation, &PARTITIONS.map(|it| (it, STALE_OFFSET)).into()).await;
            assert!(result.is_err(), "a stale commit of generation {generation} passed");
            self.observed
                .stale_commits_rejected
                .update(|count| count + u64::from(result.is_err_and(|it| !it.is_retriable())));
        }
        if !self.positions.is_empty() {
            self.positions.values_mut().for_each(|position| *position += 1);
            self.observed.reads.update(|count| count + 1);
            let _ = self.commit(self.generation, &self.positions).await;
        }
    }

    async fn consumer_heartbeat(&mut self) -> Result<(), AdminError> {
        let topic_id = self.client.metadata(Some(&[TOPIC.to_owned()])).await?.topics[0].topic_id;
        let owned = consumer_group_heartbeat_request::TopicPartitions::default()
            .with_topic_id(topic_id)
            .with_partitions(self.positions.keys().copied().collect());
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(GROUP).into())
            .with_member_id(self.id.clone())
            .with_member_epoch(self.generation)
            .with_rebalance_timeout_ms(30_000)
            .with_subscribed_topic_names(Some(vec![text(TOPIC).into()]))
            .with_topic_partitions(Some(Vec::from_iter((!self.positions.is_empty()).then_some(owned))));
        let response = self.call(1, &request).await?;
        if [ErrorCode::FencedMemberEpoch, ErrorCode::UnknownMemberId]
            .contains(&ErrorCode::from_answer(response.error_code))
        {
            (self.generation, self.positions, self.revoked_in) = (0, BTreeMap::new(), None);
        }
        KafkaError::check(response.error_code, None)?;
        self.generation = response.member_epoch;
        let topics = response.assignment.expect("a full heartbeat gets its assignment").topic_partitions;
        self.assign(&topics.into_iter().flat_map(|it| it.partitions).collect::<Vec<_>>()).await
    }

    /// The eager protocol. The leader gives each member one partition in turn.
    async fn classic_heartbeat(&mut self) -> Result<(), AdminError> {
        if self.generation > 0 {
            let request = HeartbeatRequest::default()
                .with_group_id(text(GROUP).into())
                .with_generation_id(self.generation)
                .with_member_id(self.id.clone());
            match KafkaError::check(self.call(4, &request).await?.error_code, None).map_err(AdminError::from)
            {
                Err(error) if !error.is_retriable() => self.revoke(&[]).await,
                result => return result,
            }
        }
        self.generation = 0;
        let subscription =
            ConsumerProtocolSubscription { topics: vec![TOPIC.to_owned()], ..Default::default() };
        let metadata = versioned(|bytes| subscription.encode(bytes, 0).unwrap());
        let request = JoinGroupRequest::default()
            .with_group_id(text(GROUP).into())
            .with_session_timeout_ms(15_000)
            .with_rebalance_timeout_ms(15_000)
            .with_member_id(self.id.clone())
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![
                JoinGroupRequestProtocol::default().with_name(text("range")).with_metadata(metadata),
            ]);
        let joined = self.call(5, &request).await?;
        let is_unknown = joined.error_code == ErrorCode::UnknownMemberId.code();
        self.id = if is_unknown { StrBytes::default() } else { joined.member_id };
        KafkaError::check(joined.error_code, None)?;
        let assignments = joined.members.iter().enumerate().map(|(at, member)| {
            let partitions = PARTITIONS.into_iter().skip(at).step_by(joined.members.len()).collect();
            let assigned_partitions =
                vec![ConsumerProtocolAssignmentTopicPartition { topic: TOPIC.to_owned(), partitions }];
            let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
            SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(versioned(|bytes| assignment.encode(bytes, 0).unwrap()))
        });
        let request = SyncGroupRequest::default()
            .with_group_id(text(GROUP).into())
            .with_generation_id(joined.generation_id)
            .with_member_id(self.id.clone())
            .with_assignments(assignments.collect());
        let mut synced = self.call(3, &request).await?;
        KafkaError::check(synced.error_code, None)?;
        let version = synced.assignment.get_i16();
        let topics =
            ConsumerProtocolAssignment::decode(&mut synced.assignment, version).unwrap().assigned_partitions;
        self.assign(&topics.into_iter().flat_map(|it| it.partitions).collect::<Vec<_>>()).await?;
        self.generation = joined.generation_id;
        Ok(())
    }

    async fn run(mut self, is_classic: bool) {
        loop {
            // A member goes on consuming while its coordinator is away.
            let _ = if is_classic { self.classic_heartbeat().await } else { self.consumer_heartbeat().await };
            if self.generation > 0 {
                self.consume().await;
            }
            sleep(TICK).await;
        }
    }
}

async fn connect(net: &SimNet, host: &str) -> AdminClient {
    connect_admin(net.host(host), &BROKERS).await
}

async fn start_cluster(net: &SimNet) -> Vec<Machine> {
    let mut options = ClusterOptions::from_seed(1);
    (options.nodes, options.controllers, options.lease_ms, options.lag_ms_max) = (3, 3, 1500, 5000);
    (options.in_sync_min, options.base.retention_ms) = (2, None);
    let machine = |id: NodeId| {
        Machine::in_cluster(&options, id, "4L6g3nShT-eMCtK--X86sw", net, Rng::new(id.unsigned_abs().into()))
    };
    let mut machines: Vec<Machine> = (1..=3).map(machine).collect();
    machines.iter_mut().for_each(|machine| machine.set(&["group.consumer.session.timeout.ms=15000"]));
    for started in join_all(machines.iter_mut().map(Machine::start)).await {
        started.unwrap();
    }
    machines
}

async fn create_topic(admin: &AdminClient) {
    let assignment = vec![vec![1, 2, 3]; PARTITIONS.len()];
    let topic = NewTopic { partitions: None, replication_factor: None, assignment, configs: Vec::new() };
    topics::create(admin, TOPIC, &topic, false).await.unwrap();
    for index in PARTITIONS {
        let mut batch = BatchBuilder::new(0);
        (0..RECORDS).for_each(|_| _ = batch.append(super::clock::EPOCH, None, None));
        let data =
            PartitionProduceData::default().with_index(index).with_records(Some(batch.finish().into()));
        let topic = TopicProduceData::default().with_name(text(TOPIC).into()).with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
        let is_written = async || {
            let response = admin.call(Target::Broker(1), 9..=9, &request).await.unwrap();
            response.responses[0].partition_responses[0].error_code == 0
        };
        until("the records are written", is_written).await;
    }
}

async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    let met = async {
        while !condition().await {
            sleep(TICK).await;
        }
    };
    timeout(PATIENCE, met).await.expect(what);
}

/// Runs `operation`, kills the group's coordinator `after_ms` into it, and restarts that node afterwards.
async fn with_failover<T>(
    machines: &mut [Machine],
    admin: &AdminClient,
    after_ms: u64,
    operation: impl Future<Output = T>,
) -> T {
    let is_replicated = async || {
        let topics = topics::describe(admin, None).await;
        topics.is_ok_and(|topics| topics.iter().flat_map(|it| &it.partitions).all(|it| it.isr.len() == 3))
    };
    until("all replicas are in sync", is_replicated).await;
    let coordinator =
        admin.retrying(async || admin.coordinator(CoordinatorKind::Group, GROUP).await).await.unwrap();
    let machine = &mut machines[coordinator as usize - 1];
    let kill = async {
        sleep(Duration::from_millis(after_ms)).await;
        machine.kill().await;
    };
    let (result, ()) = tokio::join!(Box::pin(operation), kill);
    machine.start().await.unwrap();
    result
}

async fn steer(machines: &mut [Machine], admin: &AdminClient, observed: &Observed) {
    let has_started_at =
        async |offset: Offset| PARTITIONS.iter().all(|it| observed.starts.borrow().contains(&(*it, offset)));
    let seek = async |offset: Offset| {
        let targets = PARTITIONS.map(|it| ((TOPIC.to_owned(), it), ResetTo::Offset(offset))).into();
        group_control::seek(admin, &group(), &targets, REVOKE_TIMEOUT).await.unwrap()
    };
    until("the group consumes", async || observed.reads.get() > 10).await;
    // Positions only grow, so a member can start at one of these falling offsets only because of its seek.
    for (after_ms, offset) in [(2, 900), (30, 800), (150, 700), (260, 600), (450, 500)] {
        assert!(!with_failover(machines, admin, after_ms, seek(offset)).await.is_paused);
        until("the members start at the offset of a live seek", async || has_started_at(offset).await).await;

        let pause = group_control::pause(admin, GROUP, REVOKE_TIMEOUT);
        assert!(with_failover(machines, admin, after_ms, pause).await.unwrap().has_changed);
        let reads = observed.reads.get();
        observed.is_paused.set(true);
        assert!(with_failover(machines, admin, after_ms, seek(offset - 50)).await.is_paused);
        sleep(Duration::from_secs(5)).await;
        assert_eq!(observed.reads.get(), reads, "a paused group consumes nothing");
        observed.is_paused.set(false);

        with_failover(machines, admin, after_ms, group_control::resume(admin, GROUP)).await.unwrap();
        until("the members start at the offset of a paused seek", async || has_started_at(offset - 50).await)
            .await;
    }
    assert!(
        observed.starts.borrow().iter().all(|it| it.1 < STALE_OFFSET)
            && observed.stale_commits_rejected.get() > 0
    );

    // The client dies as soon as it holds the group, and then the coordinator dies.
    let watcher =
        async || group_control::activity(admin, GROUP).await.ok().flatten().map(|it| it.control.is_some());
    let is_held = async { while watcher().await != Some(true) {} };
    tokio::select! {
        biased;
        () = is_held => {}
        _ = seek(0) => panic!("the seek finished before its hold was seen"),
    }
    with_failover(machines, admin, 500, async {}).await;
    until("the hold expires", async || watcher().await == Some(false)).await;
    let reads = observed.reads.get();
    until("the group consumes again", async || observed.reads.get() > reads + 10).await;
    assert!(observed.starts.borrow().iter().all(|it| it.1 > 0), "the abandoned seek moved no offset");
}

fn run(is_classic: bool) {
    runtime(1).block_on(Box::pin(async {
        let (net, observed) = (SimNet::new(Rng::new(3), 5), Observed::default());
        let mut machines = start_cluster(&net).await;
        let admin = connect(&net, "admin").await;
        create_topic(&admin).await;
        let consumers = ["a", "b"].map(async |name| {
            let (client, id) = (connect(&net, name).await, text(if is_classic { "" } else { name }));
            let consumer = Consumer {
                client,
                observed: &observed,
                id,
                generation: 0,
                positions: BTreeMap::new(),
                revoked_in: None,
            };
            consumer.run(is_classic).await;
        });
        tokio::select! {
            biased;
            () = Box::pin(steer(&mut machines, &admin, &observed)) => {}
            _ = join_all(consumers) => unreachable!("the consumers run for ever"),
        }
        for machine in &mut machines {
            machine.kill().await;
        }
    }));
}

#[test]
fn a_classic_group_is_steered_through_coordinator_failovers() {
    run(true);
}

#[test]
fn a_consumer_group_is_steered_through_coordinator_failovers() {
    run(false);
}
