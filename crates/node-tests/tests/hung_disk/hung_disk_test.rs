//! A hung disk stalls only the requests that need it. The simulator has one thread, so these tests use real ones.
//!
//! The sweep runs a few of its cases. `OTTLA_HANG_SEED=N` chooses others, and `OTTLA_HANG_SEED=all` runs every one.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)] // These tests run in real time.

#[path = "hung_coordinator_test.rs"]
mod coordinators;
#[path = "hanging_disk_test.rs"]
mod hanging_disk;
#[path = "hung_memory_test.rs"]
mod hung_memory;
#[path = "hung_work_test.rs"]
mod hung_work;

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _, Write as _};
use std::marker::PhantomData;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, DescribeLogDirsRequest,
    DescribeQuorumRequest, FetchRequest, IncrementalAlterConfigsRequest, MetadataRequest, ProduceRequest,
    ProduceResponse, TopicName,
};
use kafka_protocol::protocol::{Decodable as _, Request, StrBytes};
use ottla::testing::Cluster;

use self::hanging_disk::{Call, Hang, HangingDisk};
use crate::env::Env;
use crate::types::{ErrorCode, NodeId, Rng};
use crate::wire::header::{decode_response, encode_request};
use crate::wire::records::BatchBuilder;
use crate::wire::{frame, versions};

/// Limits are counted in sleeps of this length, so they grow on a machine that is short of CPU time.
const TICK: Duration = Duration::from_millis(10);
/// The limit for requests that do not need the hung disk: 5 s.
const UNAFFECTED_TICKS: u32 = 500;
/// The limit for everything else. The disk watchdog takes up to 15 s on a busy machine.
const EVENTUALLY_TICKS: u32 = 9000;
const CASES_AT_ONCE: usize = 4;

/// A request whose response has not been read yet.
struct Pending<R> {
    stream: TcpStream,
    version: i16,
    received: Vec<u8>,
    request: PhantomData<R>,
}

impl<R: Request> Pending<R> {
    fn poll(&mut self) -> Option<R::Response> {
        match self.stream.read_to_end(&mut self.received) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            closed => panic!("the broker closed the connection: {closed:?}"),
        }
        let (length, body) = self.received.split_first_chunk()?;
        let mut body = Bytes::copy_from_slice(body.get(..u32::from_be_bytes(*length) as usize)?);
        let header_version = versions::known(R::KEY).unwrap().response_header_version(self.version);
        decode_response(&mut body, header_version).unwrap();
        Some(R::Response::decode(&mut body, self.version).unwrap())
    }

    #[track_caller]
    fn wait(mut self, ticks: u32) -> R::Response {
        within(ticks, std::any::type_name::<R>(), || self.poll())
    }
}

#[track_caller]
fn within<T>(ticks: u32, what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    for _ in 0..ticks {
        if let Some(value) = poll() {
            return value;
        }
        std::thread::sleep(TICK);
    }
    panic!("not within {:?}: {what}", TICK * ticks);
}

fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

fn produced(response: &ProduceResponse) -> Result<i64, i16> {
    let partition = &response.responses[0].partition_responses[0];
    if partition.error_code == 0 { Ok(partition.base_offset) } else { Err(partition.error_code) }
}

type PartitionName = (&'static str, i32);

/// Combined nodes, each with a directory for its metadata and the log directories `0`, `1`, and so on.
struct Rig {
    cluster: Cluster,
    node_dirs: BTreeMap<NodeId, PathBuf>,
    hangs: BTreeMap<NodeId, Arc<Hang>>,
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.hangs.values().for_each(|hang| hang.end());
    }
}

impl Rig {
    fn start(nodes: u8, log_dirs: usize, settings: &[(&str, &str)]) -> Rig {
        let defaults = [
            ("log.journal.bytes", "1048576"),
            // Only the disk watchdog can remove a replica from the ISR in time.
            ("replica.lag.time.max.ms", "600000"),
            ("log.segment.delete.delay.ms", "0"),
            ("replica.high.watermark.checkpoint.interval.ms", "500"),
        ];
        let (mut node_dirs, mut hangs) = (BTreeMap::new(), BTreeMap::new());
        let cluster = Cluster::start_on(nodes, &[&defaults, settings].concat(), &mut |id, args| {
            let node_dir = args.data_dir.take().unwrap();
            let node_dir = node_dir.parent().unwrap().canonicalize().unwrap().join(format!("node-{id}"));
            let dirs: Vec<_> = (0..log_dirs).map(|dir| format!("{}/{dir}", node_dir.display())).collect();
            args.overrides.push(format!("log.dirs={}", dirs.join(",")));
            args.overrides.push(format!("metadata.log.dir={}", node_dir.join("metadata").display()));
            node_dirs.insert(id, node_dir);
            let (env, hang) = (Env::os(), Arc::clone(hangs.entry(id).or_default()));
            Env { disk: Arc::new(HangingDisk { disk: Arc::clone(&env.disk), hang }), ..env }
        });
        Rig { cluster, node_dirs, hangs }
    }

    fn node_dir(&self, id: NodeId) -> PathBuf {
        self.node_dirs[&id].clone()
    }

    fn log_dir(&self, id: NodeId, dir: usize) -> PathBuf {
        self.node_dir(id).join(dir.to_string())
    }

    fn send<R: Request>(&self, id: NodeId, version: i16, request: &R) -> Pending<R> {
        let mut out = BytesMut::new();
        let start = frame::begin(&mut out);
        encode_request(&mut out, versions::known(R::KEY).unwrap(), version, 1, None);
        request.encode(&mut out, version).unwrap();
        frame::finish(&mut out, start, 0).unwrap();
        let servers = self.cluster.bootstrap_servers();
        let mut stream = TcpStream::connect(servers.split(',').nth(id as usize - 1).unwrap()).unwrap();
        stream.write_all(&out).unwrap();
        stream.set_nonblocking(true).unwrap();
        Pending { stream, version, received: Vec::new(), request: PhantomData }
    }

    /// Creates a topic with a partition for each list of replicas. Every second batch rolls a segment.
    #[track_caller]
    fn create(&self, via: NodeId, topic: &str, replicas: &[Vec<NodeId>], ticks: u32) {
        let assignments = (0..).zip(replicas).map(|(index, ids)| {
            let ids = ids.iter().map(|id| (*id).into()).collect();
            CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(ids)
        });
        let config = CreatableTopicConfig::default()
            .with_name("internal.segment.bytes".into())
            .with_value(Some("2500".into()));
        let topic = CreatableTopic::default()
            .with_name(name(topic))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(assignments.collect())
            .with_configs(vec![config]);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000);
        let error = self.send(via, 7, &request).wait(ticks).topics[0].error_code;
        // A request that was repeated for a new controller may find its own topic.
        assert!(
            [0, ErrorCode::TopicAlreadyExists.code()].contains(&error),
            "CreateTopics failed with {error}"
        );
    }

    #[track_caller]
    fn configure(
        &self,
        via: NodeId,
        topic: &'static str,
        (key, value): (&'static str, &'static str),
        ticks: u32,
    ) {
        let config = AlterableConfig::default().with_name(key.into()).with_value(Some(value.into()));
        let topic = AlterConfigsResource::default().with_resource_type(2).with_resource_name(topic.into());
        let alter =
            IncrementalAlterConfigsRequest::default().with_resources(vec![topic.with_configs(vec![config])]);
        assert_eq!(self.send(via, 1, &alter).wait(ticks).responses[0].error_code, 0);
    }

    fn delete(&self, via: NodeId, topic: &str) -> Pending<DeleteTopicsRequest> {
        let request =
            DeleteTopicsRequest::default().with_topic_names(vec![name(topic)]).with_timeout_ms(60_000);
        self.send(via, 4, &request)
    }

    fn produce(&self, id: NodeId, (topic, index): PartitionName, acks: i16) -> Pending<ProduceRequest> {
        let mut batch = BatchBuilder::new(0);
        batch.append(Env::os().clock.now(), None, Some(&[7; 1000]));
        let data =
            PartitionProduceData::default().with_index(index).with_records(Some(batch.finish().into()));
        let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
        self.send(
            id,
            7,
            &ProduceRequest::default().with_acks(acks).with_timeout_ms(120_000).with_topic_data(vec![topic]),
        )
    }

    fn fetch(&self, id: NodeId, partitions: &[PartitionName], offset: i64) -> Pending<FetchRequest> {
        let topics = partitions.iter().map(|(topic, index)| {
            let wanted = FetchPartition::default().with_partition(*index).with_fetch_offset(offset);
            FetchTopic::default()
                .with_topic(name(topic))
                .with_partitions(vec![wanted.with_partition_max_bytes(1 << 20)])
        });
        let request = FetchRequest::default().with_max_wait_ms(100).with_min_bytes(1).with_max_bytes(1 << 20);
        self.send(id, 4, &request.with_topics(topics.collect()))
    }

    /// Writes with acks=all to every node until one acknowledges the record for any of `partitions`, and returns its offset.
    #[track_caller]
    fn write(&self, partitions: &[PartitionName], ticks: u32) -> i64 {
        let targets =
            self.hangs.keys().flat_map(|id| partitions.iter().map(move |partition| (*id, *partition)));
        let mut attempts: Vec<_> = targets.map(|target| (target, None, None)).collect();
        let mut tick = 0;
        within(ticks, &format!("a write to {partitions:?}"), || {
            tick += 1;
            attempts.iter_mut().find_map(|((id, partition), pending, error)| {
                if pending.is_none() && (error.is_none() || tick % 10 == 0) {
                    *pending = Some(self.produce(*id, *partition, -1));
                }
                let result = produced(&pending.as_mut()?.poll()?);
                (*pending, *error) = (None, result.err());
                result.ok()
            })
        })
    }

    /// The partitions of `topic` that node `id` stores in log directory `dir`.
    fn stored_in(&self, id: NodeId, dir: usize, topic: &'static str) -> Vec<PartitionName> {
        let response =
            self.send(id, 2, &DescribeLogDirsRequest::default().with_topics(None)).wait(EVENTUALLY_TICKS);
        let dirs = response.results.iter().filter(|it| self.log_dir(id, dir) == Path::new(&*it.log_dir));
        let topics = dirs.flat_map(|it| &it.topics).filter(|it| &**it.name == topic);
        topics.flat_map(|it| &it.partitions).map(|it| (topic, it.partition_index)).collect()
    }

    fn active_controller(&self) -> NodeId {
        let topic = TopicData::default()
            .with_topic_name(name("__cluster_metadata"))
            .with_partitions(vec![PartitionData::default()]);
        let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
        within(EVENTUALLY_TICKS, "an active controller", || {
            let response = self.send(1, 0, &request).wait(EVENTUALLY_TICKS);
            Some(response.topics.first()?.partitions.first()?.leader_id.0).filter(|id| *id > 0)
        })
    }

    fn until_fully_replicated(&self) {
        within(EVENTUALLY_TICKS, "full ISRs", || {
            let metadata =
                self.send(1, 7, &MetadataRequest::default().with_topics(None)).wait(EVENTUALLY_TICKS);
            let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.all(|it| it.isr_nodes.len() == it.replica_nodes.len()).then_some(())
        });
    }
}

#[derive(Clone, Copy, Debug)]
struct Case {
    nodes: u8,
    call: Call,
    /// The node whose disk hangs, counted from the active controller.
    after_controller: i32,
    /// Whether all directories of that node hang, including that of its metadata log, or only log directory 1.
    is_whole_node: bool,
}

impl Case {
    fn all() -> Vec<Case> {
        let mut cases = Vec::new();
        for call in Call::ALL {
            cases.push(Case { nodes: 1, call, after_controller: 0, is_whole_node: false });
            for (after_controller, is_whole_node) in (0..3).flat_map(|node| [(node, false), (node, true)]) {
                cases.push(Case { nodes: 3, call, after_controller, is_whole_node });
            }
        }
        cases
    }

    fn run(self) {
        let (rig, nodes) = (Rig::start(self.nodes, 2, &[]), i32::from(self.nodes));
        let hung = (rig.active_controller() - 1 + self.after_controller) % nodes + 1;
        let led_by =
            |first: NodeId| (0..nodes).map(|step| (first - 1 + step) % nodes + 1).collect::<Vec<_>>();
        let (led, followed) = (led_by(hung), led_by(hung % nodes + 1));
        let (other, others) = (followed[0], followed[..followed.len().min(2)].to_vec());
        // Consecutive partitions alternate between the log directories.
        let spread = [led.clone(), led.clone(), followed.clone(), followed];
        for (topic, replicas) in [("busy", &spread[..]), ("doomed", &spread[..2]), ("empty", &spread[..2])] {
            rig.create(hung, topic, replicas, EVENTUALLY_TICKS);
        }
        rig.create(other, "elsewhere", std::slice::from_ref(&others), EVENTUALLY_TICKS);
        let written: Vec<_> =
            [("busy", 4), ("doomed", 2)].iter().flat_map(|&(it, n)| (0..n).map(move |i| (it, i))).collect();
        let mut acknowledged = BTreeMap::new();
        for partition in written.iter().flat_map(|it| [*it; 3]) {
            acknowledged.insert(partition, rig.write(&[partition], EVENTUALLY_TICKS));
        }
        rig.until_fully_replicated();
        let [healthy, affected] = [0, 1].map(|dir| rig.stored_in(hung, dir, "busy"));
        assert_eq!((healthy.len(), affected.len()), (2, 2));
        let mut unaffected = if self.is_whole_node { Vec::new() } else { healthy };
        unaffected.extend((nodes > 1).then_some(("elsewhere", 0)));
        let victims = [affected.clone(), rig.stored_in(hung, 1, "empty")].concat();

        let hang = &rig.hangs[&hung];
        hang.begin(self.call, &if self.is_whole_node { rig.node_dir(hung) } else { rig.log_dir(hung, 1) });
        let _provocations = provoke(&rig, hung, &victims);
        let mut deletion = None;
        let mut tick = 0;
        within(EVENTUALLY_TICKS, "a call that hangs", || {
            tick += 1;
            // The deletion comes second, so that it meets the locks that the other requests hold.
            if tick == 10 {
                deletion = Some(rig.delete(other, "doomed"));
            }
            (hang.blocked() > 0 && tick > 10).then_some(())
        });

        let mut check_unaffected = || {
            for partition in &unaffected {
                acknowledged.insert(*partition, rig.write(&[*partition], UNAFFECTED_TICKS));
            }
        };
        check_unaffected();
        // This change needs the lock of every partition of the topic.
        rig.configure(other, "busy", ("retention.ms", "86400000"), UNAFFECTED_TICKS);
        let replicas = if self.is_whole_node { others } else { led };
        rig.create(other, "new", &[replicas.clone(), replicas], UNAFFECTED_TICKS);
        rig.write(&[("new", 0), ("new", 1)], UNAFFECTED_TICKS);
        check_unaffected();
        if nodes > 1 {
            // Either the call does not block these partitions, or the other replicas take them over.
            affected.iter().for_each(|it| _ = acknowledged.insert(*it, rig.write(&[*it], EVENTUALLY_TICKS)));
        }
        assert!(hang.blocked() > 0);

        hang.end();
        rig.until_fully_replicated();
        for (partition, offset) in acknowledged.into_iter().filter(|((topic, _), _)| *topic != "doomed") {
            assert!(
                rig.write(&[partition], EVENTUALLY_TICKS) > offset,
                "{partition:?} reuses offset {offset}"
            );
        }
    }
}

/// Sends requests that between them make every kind of disk call for `victims` on node `id`. Their connections stay open.
fn provoke(rig: &Rig, id: NodeId, victims: &[PartitionName]) -> Vec<TcpStream> {
    let mut streams = vec![rig.send(id, 4, &DescribeLogDirsRequest::default().with_topics(None)).stream];
    for &(topic, index) in victims {
        streams.push(rig.fetch(id, &[(topic, index)], 0).stream);
        let before = DeleteRecordsPartition::default().with_partition_index(index).with_offset(2);
        let before = DeleteRecordsTopic::default().with_name(name(topic)).with_partitions(vec![before]);
        for node in rig.hangs.keys() {
            streams.push(
                rig.send(*node, 1, &DeleteRecordsRequest::default().with_topics(vec![before.clone()])).stream,
            );
            streams.extend([1, -1, 1].map(|acks| rig.produce(*node, (topic, index), acks).stream));
        }
    }
    streams
}

#[test]
fn each_kind_of_disk_call_hangs_in_turn() {
    let seed = std::env::var("OTTLA_HANG_SEED").unwrap_or_else(|_| (crate::run_seed() + 1).to_string());
    let mut cases = Case::all();
    if seed != "all" {
        let mut rng = Rng::new(seed.parse().expect("OTTLA_HANG_SEED is a number, or `all`"));
        let kinds: [fn(&Case) -> bool; 4] = [
            |case| case.nodes == 1,
            |case| case.nodes == 3 && !case.is_whole_node,
            |case| case.is_whole_node && case.after_controller > 0,
            |case| case.is_whole_node && case.after_controller == 0 && case.call == Call::Write,
        ];
        let choose = |kind: fn(&Case) -> bool| {
            let matching: Vec<_> = Case::all().into_iter().filter(kind).collect();
            matching[rng.below(matching.len() as u64) as usize]
        };
        cases = kinds.map(choose).to_vec();
    }
    let (cases, failed) = (parking_lot::Mutex::new(cases), parking_lot::Mutex::new(Vec::new()));
    let next = || cases.lock().pop();
    std::thread::scope(|scope| {
        for _ in 0..CASES_AT_ONCE {
            scope.spawn(|| {
                while let Some(case) = next() {
                    let thread = std::thread::Builder::new().name(format!("{case:?}"));
                    if thread.spawn(move || case.run()).unwrap().join().is_err() {
                        failed.lock().push(case);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner();
    assert!(failed.is_empty(), "replay with OTTLA_HANG_SEED={seed}: {failed:#?}");
}

/// Starts one node with a topic whose partitions have the records 0 to 2 in their segment files.
fn node_with_records(log_dirs: usize, partitions: i32) -> Rig {
    let rig = Rig::start(1, log_dirs, &[]);
    rig.create(1, "t", &vec![vec![1]; partitions as usize], EVENTUALLY_TICKS);
    for index in (0..partitions).flat_map(|index| [index; 3]) {
        rig.write(&[("t", index)], EVENTUALLY_TICKS);
    }
    rig
}

/// Blocks a produce with acks=1 in its write to the last log directory, and returns its partition.
fn hang_a_write(rig: &Rig, dir: usize) -> (PartitionName, Pending<ProduceRequest>) {
    let (partition, hang) = (rig.stored_in(1, dir, "t")[0], &rig.hangs[&1]);
    hang.begin(Call::Write, &rig.log_dir(1, dir).join(format!("t-{}/{:020}.log", partition.1, 2)));
    let produce = rig.produce(1, partition, 1);
    within(EVENTUALLY_TICKS, "a write that hangs", || (hang.blocked() > 0).then_some(()));
    (partition, produce)
}

#[test]
fn more_blocked_produces_than_threads_do_not_stop_a_broker() {
    let rig = node_with_records(1, 2);
    let (partition, first) = hang_a_write(&rig, 0);
    let waiting: Vec<_> = (0..600).map(|_| rig.produce(1, partition, 1)).collect();
    assert_eq!(rig.write(&[("t", 1 - partition.1)], UNAFFECTED_TICKS), 3);
    rig.create(1, "new", &[vec![1]], UNAFFECTED_TICKS);
    rig.hangs[&1].end();
    assert_eq!(produced(&first.wait(EVENTUALLY_TICKS)), Ok(3));
    let offsets = waiting.into_iter().map(|produce| produced(&produce.wait(EVENTUALLY_TICKS)).unwrap());
    assert_eq!(offsets.max(), Some(603), "with one log directory they wait for the disk");
}

#[test]
fn writes_to_many_hung_partitions_occupy_few_threads() {
    let rig = Rig::start(1, 2, &[]);
    rig.create(1, "t", &vec![vec![1]; 200], EVENTUALLY_TICKS);
    let [healthy, hung] = [0, 1].map(|dir| rig.stored_in(1, dir, "t"));
    rig.hangs[&1].begin(Call::CreateDir, &rig.log_dir(1, 1));
    let mut waiting: Vec<_> = hung.iter().map(|partition| rig.produce(1, *partition, 1)).collect();
    rig.write(&healthy[..1], UNAFFECTED_TICKS);
    within(EVENTUALLY_TICKS, "errors for the produces that are not in a disk call", || {
        let rejected = Err(ErrorCode::KafkaStorageError.code());
        waiting.retain_mut(|it| {
            it.poll().inspect(|response| assert_eq!(produced(response), rejected)).is_none()
        });
        (waiting.len() == rig.hangs[&1].blocked()).then_some(())
    });
    assert!(waiting.len() <= 20, "{} threads are blocked", waiting.len());
}

#[test]
fn consumers_are_served_while_a_write_holds_the_lock_of_their_partition() {
    let rig = node_with_records(2, 2);
    let (partition, _produce) = hang_a_write(&rig, 1);
    let both = [partition, ("t", 1 - partition.1)];
    for (offset, batches) in [(0, 2), (1, 1), (2, 1), (3, 0)] {
        for topic in rig.fetch(1, &both, offset).wait(UNAFFECTED_TICKS).responses {
            for read in topic.partitions {
                let records = read.records.unwrap_or_default();
                let found =
                    (read.error_code, read.high_watermark, crate::wire::batch::batches(&records).count());
                assert_eq!(found, (0, 3, batches), "partition {} at offset {offset}", read.partition_index);
            }
        }
    }
}

#[test]
fn a_write_that_outlasts_its_topic_is_not_acknowledged_and_stays_out_of_the_next_one() {
    for grace in ["0", "600000"] {
        let rig = Rig::start(1, 1, &[("topic.deletion.grace.ms", grace)]);
        rig.create(1, "t", &[vec![1]], EVENTUALLY_TICKS);
        (0..3).for_each(|_| _ = rig.write(&[("t", 0)], EVENTUALLY_TICKS));
        let (partition, produce) = hang_a_write(&rig, 0);
        assert_eq!(rig.delete(1, "t").wait(UNAFFECTED_TICKS).responses[0].error_code, 0);
        rig.create(1, "t", &[vec![1]], UNAFFECTED_TICKS);
        let early = rig.produce(1, partition, 1).wait(UNAFFECTED_TICKS);
        assert_eq!(produced(&early), Err(ErrorCode::NotLeaderOrFollower.code()), "the old log has the name");
        rig.hangs[&1].end();
        assert_eq!(produced(&produce.wait(EVENTUALLY_TICKS)), Err(ErrorCode::NotLeaderOrFollower.code()));
        assert_eq!(rig.write(&[partition], EVENTUALLY_TICKS), 0);
    }
}

#[test]
fn a_produce_whose_copy_to_the_journal_outlasts_its_role_is_not_acknowledged() {
    let rig = Rig::start(1, 1, &[]);
    rig.create(1, "t", &[vec![1]], EVENTUALLY_TICKS);
    rig.configure(1, "t", ("internal.segment.bytes", "1000000"), EVENTUALLY_TICKS);
    rig.write(&[("t", 0)], EVENTUALLY_TICKS);
    let hang = &rig.hangs[&1];
    hang.begin(Call::Read, &rig.log_dir(1, 0).join(format!("t-0/{:020}.log", 0)));
    // The first append after a change to `fsync` is read back for the journal. The change may reach the partition after the produce.
    let blocked = (0..20).find_map(|_| {
        for durability in ["replicated", "fsync"] {
            rig.configure(1, "t", ("acks.all.durability", durability), EVENTUALLY_TICKS);
        }
        let mut produce = rig.produce(1, ("t", 0), 1);
        let is_blocked = || (hang.blocked() > 0).then_some(true).or_else(|| produce.poll().map(|_| false));
        within(EVENTUALLY_TICKS, "a read or a response", is_blocked).then_some(produce)
    });
    assert_eq!(rig.delete(1, "t").wait(UNAFFECTED_TICKS).responses[0].error_code, 0);
    rig.create(1, "t", &[vec![1]], UNAFFECTED_TICKS);
    hang.end();
    let response = blocked.expect("no append was read back").wait(EVENTUALLY_TICKS);
    assert_eq!(produced(&response), Err(ErrorCode::NotLeaderOrFollower.code()));
}

#[test]
fn a_hung_upload_does_not_stop_the_tiering_of_another_log_directory() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    let settings = [
        ("remote.log.storage.system.enable", "true"),
        ("remote.storage.url", &url),
        ("remote.log.metadata.topic.num.partitions", "1"),
        ("remote.log.manager.task.interval.ms", "50"),
        ("remote.log.manager.copier.thread.pool.size", "1"),
        ("remote.log.manager.expiration.thread.pool.size", "1"),
    ];
    let rig = Rig::start(1, 2, &settings);
    rig.create(1, "t", &[vec![1], vec![1]], EVENTUALLY_TICKS);
    let [healthy, hung] = [0, 1].map(|dir| rig.stored_in(1, dir, "t")[0]);
    let first_segment = |dir, index| rig.log_dir(1, dir).join(format!("t-{index}/{:020}.log", 0));
    (0..3).for_each(|_| _ = rig.write(&[hung], EVENTUALLY_TICKS));
    rig.hangs[&1].begin(Call::Read, &first_segment(1, hung.1));
    rig.configure(1, "t", ("remote.storage.enable", "true"), EVENTUALLY_TICKS);
    rig.configure(1, "t", ("local.retention.bytes", "1"), EVENTUALLY_TICKS);
    within(EVENTUALLY_TICKS, "an upload that hangs", || (rig.hangs[&1].blocked() > 0).then_some(()));

    (0..3).for_each(|_| _ = rig.write(&[healthy], UNAFFECTED_TICKS));
    let is_evicted = || (!first_segment(0, healthy.1).exists()).then_some(());
    within(EVENTUALLY_TICKS, "the eviction of the healthy directory's segment", is_evicted);
}
