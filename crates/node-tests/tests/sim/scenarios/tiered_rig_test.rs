//! A cluster with tiered storage, and a client for partition 0 of its topic `t`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::{Deref, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::protocol::{Request, StrBytes};
use tokio::time::{Instant, sleep};

use super::clock::EPOCH;
use super::scenario::{Scenario, ms, name, outcome, with_properties};
use super::store::{Effect, Method, SimStore, StoreFault};
use crate::env::Disk as _;
use crate::metadata::Partition;
use crate::schema::api::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use crate::schema::api::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use crate::schema::api::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use crate::schema::api::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use crate::schema::api::elect_leaders_request::TopicPartitions;
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::schema::api::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{
    AddPartitionsToTxnRequest, AlterPartitionReassignmentsRequest, BrokerId, CreateTopicsRequest,
    DeleteRecordsRequest, ElectLeadersRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, ListOffsetsRequest, ProduceRequest,
    TransactionalId,
};
use crate::telemetry::lines::Lines;
use crate::types::{ErrorCode, NodeId, Offset, ProducerId};
use crate::wire::batch::batches;
use crate::wire::records::{BatchBuilder, Records};

/// The special timestamps of ListOffsets.
pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
pub(super) const EARLIEST_LOCAL: i64 = -4;
pub(super) const LATEST_TIERED: i64 = -5;
pub(super) const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The size of a batch of [`Rig::produce`]. A segment holds three, and is uploaded in two parts.
pub(super) const BATCH_BYTES: u64 = 270;
/// Topic settings: every closed segment is evicted after its upload.
pub(super) const EVICT: &str = "local.retention.bytes=1";

const CONTROLLER: NodeId = 4;
const PROPERTIES: [&str; 11] = [
    "remote.log.storage.system.enable=true",
    "remote.storage.url=s3://bucket",
    "remote.log.manager.task.interval.ms=200",
    "remote.storage.request.timeout.ms=2000",
    "remote.storage.chunk.bytes=512",
    "rlmm.config.remote.log.metadata.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=300",
    "log.cleaner.backoff.ms=300",
    "min.insync.replicas=1",
];

pub(super) struct Rig<'a> {
    cluster: &'a Scenario,
    pub(super) store: Arc<SimStore>,
    pub(super) lines: &'a Lines,
    /// The value that was last acknowledged at each offset.
    values: RefCell<BTreeMap<Offset, String>>,
}

impl Deref for Rig<'_> {
    type Target = Scenario;

    fn deref(&self) -> &Scenario {
        self.cluster
    }
}

/// A fetch response whose records have been compared with the produced ones.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Fetched {
    /// The offsets of the records, without transaction markers.
    pub(super) offsets: Vec<Offset>,
    pub(super) next_offset: Offset,
    pub(super) has_transactions: bool,
    /// The producer id and first offset of each aborted transaction.
    pub(super) aborted: Vec<(ProducerId, Offset)>,
}

/// An open transaction.
pub(super) struct Transaction {
    id: TransactionalId,
    pub(super) producer_id: ProducerId,
    epoch: i16,
    sequence: i32,
}

/// Runs `script` on brokers 1 to 3, which have tiered storage and these further properties.
pub(super) fn with_tiering(properties: &[&'static str], script: impl AsyncFnOnce(&Rig<'_>)) {
    let lines = Lines::take();
    with_properties(&[CONTROLLER], &[&PROPERTIES, properties].concat(), async |cluster| {
        let store = cluster.hosts[&1].net.store();
        Box::pin(script(&Rig { cluster, store, lines: &lines, values: RefCell::default() })).await;
    });
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn broker_ids(ids: &[NodeId]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

fn is_leader_changing<T>(result: &Result<T, ErrorCode>) -> bool {
    matches!(result, Err(ErrorCode::NotLeaderOrFollower | ErrorCode::OffsetNotAvailable))
}

impl Rig<'_> {
    /// Polls until `poll` returns a value, for at most 30 s.
    async fn poll<T>(&self, what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
        let deadline = Instant::now() + ms(30_000);
        loop {
            if let Some(value) = Box::pin(poll()).await {
                return value;
            }
            assert!(Instant::now() < deadline, "timed out: {what}\n{}", self.describe());
            sleep(ms(50)).await;
        }
    }

    pub(super) async fn until(&self, what: &str, mut holds: impl AsyncFnMut() -> bool) {
        self.poll(what, async || holds().await.then_some(())).await;
    }

    fn describe(&self) -> String {
        let lines = self.lines.with("");
        let last = lines[lines.len().saturating_sub(25)..].join("\n");
        let local: Vec<_> = (1..=3).map(|id| self.local_segments(id)).collect();
        let (keys, uploads) = (self.store.keys(), self.store.open_uploads());
        format!("{last}\nlocal segments: {local:?}\nopen uploads: {uploads}\nobjects: {keys:#?}")
    }

    pub(super) fn partition(&self, topic: &str) -> Option<Partition> {
        self.image(CONTROLLER).topics().partition(topic, 0).map(|it| Partition::clone(it))
    }

    /// Waits until a running broker knows that it leads `topic`.
    pub(super) async fn leader_of(&self, topic: &str) -> NodeId {
        self.poll("a leader is elected", async || {
            let leader = Some(self.partition(topic)?.leader).filter(|id| self.is_running(*id))?;
            (self.image(leader).topics().partition(topic, 0)?.leader == leader).then_some(leader)
        })
        .await
    }

    pub(super) async fn until_isr_has(&self, id: NodeId) {
        self.until("the ISR expands", async || self.partition("t").unwrap().isr.contains(&id)).await;
    }

    /// Sends a request to the leader of `t`.
    pub(super) async fn call<R: Request>(&self, version: i16, request: &R) -> R::Response {
        let mut client = self.client(self.leader_of("t").await).await;
        client.call(version, request).await.unwrap()
    }

    /// Creates `t`, which is tiered unless `configs` says otherwise.
    pub(super) async fn create(&self, replicas: &[NodeId], configs: &[&str]) {
        let configs = ["remote.storage.enable=true", "internal.segment.bytes=1000"].iter().chain(configs);
        let configs: BTreeMap<_, _> = configs.map(|it| it.split_once('=').unwrap()).collect();
        let configs = configs.into_iter().map(|(key, value)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(name("t"))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(vec![
                CreatableReplicaAssignment::default().with_broker_ids(broker_ids(replicas)),
            ])
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
        let created = self.client(1).await.call(7, &request).await.unwrap();
        assert_eq!(created.topics[0].error_code, 0, "{created:?}");
    }

    /// Creates `t` with offsets 0 to 8 in three remote segments, and only offset 9 on the disks.
    pub(super) async fn create_offloaded(&self, replicas: &[NodeId]) {
        self.create(replicas, &[EVICT]).await;
        self.produce(10).await;
        self.until_local_start(replicas, 9).await;
        self.store.forget_reads();
    }

    pub(super) async fn alter(&self, configs: &[&str]) -> Result<(), ErrorCode> {
        let configs = configs.iter().map(|it| it.split_once('=').unwrap());
        let configs = configs.map(|(key, value)| {
            AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text("t"))
            .with_configs(configs.collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        outcome(self.call(1, &request).await.responses[0].error_code, ())
    }

    pub(super) async fn reassign(&self, topic: &'static str, replicas: &[NodeId]) {
        let partition = ReassignablePartition::default().with_replicas(Some(broker_ids(replicas)));
        let wanted = ReassignableTopic::default().with_name(name(topic)).with_partitions(vec![partition]);
        let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![wanted]);
        let response = self.client(self.leader_of(topic).await).await.call(0, &request).await.unwrap();
        assert_eq!(response.responses[0].partitions[0].error_code, 0);
        self.until("the reassignment completes", async || {
            let partition = self.partition(topic).unwrap();
            partition.replicas[..] == *replicas && partition.isr.contains(&replicas[0])
        })
        .await;
    }

    /// Makes broker `id` the preferred replica of `t`, adding it if necessary, and elects it.
    pub(super) async fn elect(&self, id: NodeId) {
        let mut replicas = vec![id];
        replicas.extend(self.partition("t").unwrap().replicas.iter().filter(|other| **other != id));
        self.reassign("t", &replicas).await;
        let topic = TopicPartitions::default().with_topic(name("t")).with_partitions(vec![0]);
        let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]));
        self.until("the preferred replica leads", async || {
            self.call(2, &request).await;
            self.leader_of("t").await == id
        })
        .await;
    }

    /// Produces one record, whose timestamp is [`EPOCH`] plus its offset. Every value is unique.
    async fn append(
        &self,
        mut batch: BatchBuilder,
        key: Option<&str>,
        id: Option<TransactionalId>,
    ) -> Offset {
        let offset = self.offset(LATEST).await;
        let value = format!("{offset:0100}{:0100}", self.hosts[&CONTROLLER].clock.elapsed());
        batch.append(EPOCH + offset, key.map(str::as_bytes), Some(value.as_bytes()));
        let data = PartitionProduceData::default().with_records(Some(batch.finish().into()));
        let topic = TopicProduceData::default().with_name(name("t")).with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_transactional_id(id)
            .with_acks(-1)
            .with_timeout_ms(25_000)
            .with_topic_data(vec![topic]);
        let response = self.call(9, &request).await;
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(outcome(partition.error_code, partition.base_offset), Ok(offset), "{}", self.describe());
        self.values.borrow_mut().insert(offset, value);
        offset
    }

    pub(super) async fn produce(&self, count: usize) {
        for _ in 0..count {
            self.append(BatchBuilder::new(0), None, None).await;
        }
    }

    pub(super) async fn produce_with_key(&self, key: &str) {
        self.append(BatchBuilder::new(0), Some(key), None).await;
    }

    pub(super) async fn begin(&self, id: &str) -> Transaction {
        let id = TransactionalId(text(id));
        // FindCoordinator creates the topic.
        let find = FindCoordinatorRequest::default().with_key(id.0.clone()).with_key_type(1);
        self.until("a coordinator exists", async || self.call(3, &find).await.error_code == 0).await;
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(60_000);
        let mut client = self.client(self.leader_of("__transaction_state").await).await;
        let producer = self
            .poll("InitProducerId succeeds", async || {
                client.call(4, &init).await.ok().filter(|it| it.error_code == 0)
            })
            .await;
        let add = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id.clone())
            .with_v3_and_below_producer_id(producer.producer_id)
            .with_v3_and_below_producer_epoch(producer.producer_epoch)
            .with_v3_and_below_topics(vec![
                AddPartitionsToTxnTopic::default().with_name(name("t")).with_partitions(vec![0]),
            ]);
        let added = client.call(3, &add).await.unwrap();
        assert_eq!(added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code, 0);
        Transaction { id, producer_id: producer.producer_id.0, epoch: producer.producer_epoch, sequence: 0 }
    }

    pub(super) async fn produce_in(&self, txn: &mut Transaction) -> Offset {
        let batch = BatchBuilder::new(0).producer(txn.producer_id, txn.epoch, txn.sequence).transactional();
        txn.sequence += 1;
        self.append(batch, None, Some(txn.id.clone())).await
    }

    /// Commits or aborts a transaction, and returns the offset of its marker.
    pub(super) async fn end(&self, txn: &Transaction, commit: bool) -> Offset {
        let marker = self.offset(LATEST).await;
        let request = EndTxnRequest::default()
            .with_transactional_id(txn.id.clone())
            .with_producer_id(txn.producer_id.into())
            .with_producer_epoch(txn.epoch)
            .with_committed(commit);
        let mut client = self.client(self.leader_of("__transaction_state").await).await;
        assert_eq!(client.call(3, &request).await.unwrap().error_code, 0);
        self.until_offset(LATEST, marker + 1).await;
        marker
    }

    pub(super) async fn delete_records(&self, offset: Offset) {
        let partition = DeleteRecordsPartition::default().with_offset(offset);
        let topic = DeleteRecordsTopic::default().with_name(name("t")).with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(20_000);
        let response = self.call(2, &request).await;
        let partition = &response.topics[0].partitions[0];
        assert_eq!(outcome(partition.error_code, partition.low_watermark), Ok(offset));
    }

    /// Sends one ListOffsets request, and returns the offset and its leader epoch.
    pub(super) async fn list_offsets(&self, timestamp: i64) -> Result<(Offset, i32), ErrorCode> {
        let wanted = ListOffsetsPartition { timestamp, ..ListOffsetsPartition::default() };
        let topics = vec![ListOffsetsTopic { name: name("t"), partitions: vec![wanted] }];
        let request =
            ListOffsetsRequest { replica_id: (-1).into(), topics, timeout_ms: 20_000, ..Default::default() };
        let response = self.call(11, &request).await;
        let found = &response.topics[0].partitions[0];
        outcome(found.error_code, (found.offset, found.leader_epoch))
    }

    pub(super) async fn offset(&self, timestamp: i64) -> Offset {
        let listed = async || Some(self.list_offsets(timestamp).await).filter(|it| !is_leader_changing(it));
        self.poll("the leader serves ListOffsets", listed).await.unwrap().0
    }

    pub(super) async fn until_offset(&self, timestamp: i64, offset: Offset) {
        let what = format!("ListOffsets returns {offset} for {timestamp}");
        self.until(&what, async || self.list_offsets(timestamp).await.is_ok_and(|it| it.0 == offset)).await;
    }

    /// Sends one `read_committed` fetch, and checks the values in the response.
    pub(super) async fn fetch(&self, offset: Offset, max_wait_ms: i32) -> Result<Fetched, ErrorCode> {
        let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_topic(name("t")).with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_max_wait_ms(max_wait_ms)
            .with_min_bytes(1)
            .with_isolation_level(1)
            .with_topics(vec![topic]);
        let response = self.call(12, &request).await;
        let partition = &response.responses[0].partitions[0];
        let aborted = partition.aborted_transactions.iter().flatten();
        let aborted = aborted.map(|it| (it.producer_id.0, it.first_offset)).collect();
        let mut fetched = Fetched { next_offset: offset, aborted, ..Fetched::default() };
        for batch in batches(partition.records.as_deref().unwrap_or_default()).map(Result::unwrap) {
            batch.verify_checksum().unwrap();
            let header = batch.header();
            fetched.next_offset = header.next_offset();
            fetched.has_transactions |= header.is_transactional();
            for record in Records::of(&batch).unwrap().map(Result::unwrap).filter(|_| !header.is_control()) {
                let offset = record.offset(header.base_offset());
                assert_eq!(record.value, Some(self.values.borrow()[&offset].as_bytes()), "offset {offset}");
                fetched.offsets.push(offset);
            }
        }
        outcome(partition.error_code, fetched)
    }

    /// Fetches until the response has a batch or an error.
    pub(super) async fn fetch_some(&self, offset: Offset) -> Result<Fetched, ErrorCode> {
        self.poll(&format!("a fetch at {offset} returns records"), async || {
            let result = self.fetch(offset, 500).await;
            let is_empty = result.as_ref().is_ok_and(|it| it.next_offset == offset);
            (!is_empty && !is_leader_changing(&result)).then_some(result)
        })
        .await
    }

    /// The offsets of all records from `offset` on.
    pub(super) async fn consume(&self, mut offset: Offset) -> Vec<Offset> {
        let (end, mut offsets) = (self.offset(LATEST).await, Vec::new());
        while offset < end {
            let fetched = self.fetch_some(offset).await;
            let fetched =
                fetched.unwrap_or_else(|error| panic!("fetch at {offset}: {error}\n{}", self.describe()));
            offsets.extend(fetched.offsets);
            offset = fetched.next_offset;
        }
        offsets
    }

    /// Asserts that the log consists of exactly these offsets, with the values that were produced.
    pub(super) async fn assert_log(&self, offsets: Range<Offset>) {
        assert_eq!(self.offset(EARLIEST).await, offsets.start, "{}", self.describe());
        assert_eq!(self.consume(offsets.start).await, Vec::from_iter(offsets));
    }

    /// The directory of the replica on broker `id`.
    pub(super) fn log_path(&self, id: NodeId) -> &'static Path {
        let moved = Path::new("/second/t-0");
        if self.hosts[&id].disk.exists(moved) { moved } else { Path::new("/data/t-0") }
    }

    pub(super) fn epoch_checkpoint(&self, id: NodeId) -> PathBuf {
        self.log_path(id).join("leader-epoch-checkpoint")
    }

    /// The base offsets of the segments on the disk of broker `id`.
    pub(super) fn local_segments(&self, id: NodeId) -> Vec<Offset> {
        let files = self.hosts[&id].disk.list(self.log_path(id)).unwrap_or_default();
        let mut bases: Vec<Offset> =
            files.iter().filter_map(|file| file.name.strip_suffix(".log")?.parse().ok()).collect();
        bases.sort_unstable();
        bases
    }

    pub(super) async fn until_local_start(&self, brokers: &[NodeId], offset: Offset) {
        let what = format!("the first segment of {brokers:?} starts at {offset}");
        self.until(&what, async || {
            brokers.iter().all(|id| self.local_segments(*id).first() == Some(&offset))
        })
        .await;
    }

    /// The key of an object of the remote segment that starts at `offset`.
    pub(super) fn key(&self, offset: Offset, suffix: &str) -> Option<String> {
        self.store
            .keys()
            .into_iter()
            .find(|key| key.contains(&format!("/{offset:020}-")) && key.ends_with(suffix))
    }

    /// The first and last offset in each `.log` object.
    pub(super) fn remote_segments(&self) -> Vec<(Offset, Offset)> {
        let bounds = |log: Bytes| {
            let headers: Vec<_> = batches(&log).map(|batch| batch.unwrap().header()).collect();
            Some((headers.first()?.base_offset(), headers.last()?.last_offset()))
        };
        let logs = self.store.keys().into_iter().filter(|key| key.ends_with(".log"));
        logs.filter_map(|key| bounds(self.store.object(&key)?)).collect()
    }

    /// Waits until the store has the three objects of each of these segments, and no other object or open upload.
    pub(super) async fn until_store_has(&self, segments: &[(Offset, Offset)]) {
        self.until(&format!("the store has exactly {segments:?}"), async || {
            let keys = self.store.keys();
            let manifests = keys.iter().filter(|key| key.ends_with(".rsm-manifest")).count();
            (keys.len(), manifests, self.store.open_uploads()) == (3 * segments.len(), segments.len(), 0)
                && self.remote_segments() == segments
        })
        .await;
    }

    /// Applies `effect` to every such request, in place of any earlier fault.
    pub(super) fn inject(&self, method: Option<Method>, key_contains: &'static str, effect: Effect) {
        self.store.set_faults(vec![StoreFault { method, key_contains, one_in: 1, effect }]);
    }

    pub(super) fn heal_store(&self) {
        self.store.set_faults(Vec::new());
    }

    /// The keys and ranges of the store's requests so far with this method and key suffix.
    pub(super) fn requests(&self, method: Method, suffix: &str) -> Vec<(String, Range<u64>)> {
        let requests =
            self.store.requests().into_iter().filter(|it| it.0 == method && it.1.ends_with(suffix));
        requests.map(|(_, key, range)| (key, range)).collect()
    }

    pub(super) async fn until_requests(&self, method: Method, suffix: &str, count: usize) {
        self.until("the store receives the requests", async || self.requests(method, suffix).len() >= count)
            .await;
    }

    /// Waits until the health of broker `id` reports a problem with these words.
    pub(super) async fn until_problem(&self, id: NodeId, words: &str) {
        let is_reported = async || self.replicas(id).tiering_problem().is_some_and(|it| it.contains(words));
        self.until(&format!("broker {id} reports '{words}'"), is_reported).await;
    }

    pub(super) async fn until_healthy(&self, id: NodeId) {
        self.until("the broker is healthy", async || self.replicas(id).tiering_problem().is_none()).await;
    }

    /// Waits until the gauges of broker `id` show a copy lag of so many full segments.
    pub(super) async fn until_copy_lag(&self, id: NodeId, segments: u64) {
        self.until(&format!("the copy lag is {segments} segments"), async || {
            let gauges = self.replicas(id).tiering_status().unwrap().topics[0].gauges;
            (gauges.copy_lag_segments, gauges.copy_lag_bytes) == (segments, segments * 3 * BATCH_BYTES)
        })
        .await;
    }
}
