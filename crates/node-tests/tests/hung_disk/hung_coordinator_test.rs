//! Coordinators, transaction markers and share fetches while a disk hangs, and afterwards.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AlterPartitionReassignmentsRequest, EndTxnRequest, FindCoordinatorRequest,
    InitProducerIdRequest, MetadataRequest, OffsetCommitRequest, ShareFetchRequest, TransactionalId,
    WriteTxnMarkersRequest, share_fetch_request,
};
use kafka_protocol::protocol::StrBytes;

use super::{
    Call, EVENTUALLY_TICKS, PartitionName, Pending, Rig, UNAFFECTED_TICKS, hang_a_write, name,
    node_with_records, within,
};
use crate::coordinator::routing::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use crate::types::ErrorCode;

const SETTINGS: [(&str, &str); 3] = [
    ("topic.deletion.grace.ms", "0"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
];

/// Every request goes to node 1.
impl Rig {
    fn topic(&self, topic: &str) -> Option<MetadataResponseTopic> {
        let metadata = self.send(1, 12, &MetadataRequest::default().with_topics(None)).wait(EVENTUALLY_TICKS);
        metadata.topics.into_iter().find(|it| it.name == Some(name(topic)))
    }

    fn find_coordinator(&self, key_type: i8) {
        let request = FindCoordinatorRequest::default().with_key("g".into()).with_key_type(key_type);
        self.send(1, 1, &request).wait(EVENTUALLY_TICKS);
    }

    fn commit_offset(&self) -> i16 {
        self.find_coordinator(0);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(name("t"))
            .with_partitions(vec![OffsetCommitRequestPartition::default()]);
        let request =
            OffsetCommitRequest::default().with_group_id(StrBytes::from("g").into()).with_topics(vec![topic]);
        self.send(1, 2, &request).wait(EVENTUALLY_TICKS).topics[0].partitions[0].error_code
    }

    fn until_commits_succeed(&self) {
        within(UNAFFECTED_TICKS, "an offset commit", || (self.commit_offset() == 0).then_some(()));
    }

    /// Deletes `topic`, which blocks the queue of metadata changes of log directory 0.
    fn hang_a_deletion(&self, topic: &str) {
        self.hangs[&1].begin(Call::Rename, &self.log_dir(1, 0).join(format!("{topic}-0")));
        assert_eq!(self.delete(1, topic).wait(EVENTUALLY_TICKS).responses[0].error_code, 0);
        within(EVENTUALLY_TICKS, "a rename that hangs", || (self.hangs[&1].blocked() > 0).then_some(()));
    }

    /// Runs a transaction on `partition` as a new producer, up to the EndTxn request.
    fn commit_transaction(&self, id: &'static str, (topic, index): PartitionName) -> Pending<EndTxnRequest> {
        let id = TransactionalId(id.into());
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(600_000);
        let producer = within(UNAFFECTED_TICKS, "a producer id", || {
            Some(self.send(1, 1, &init).wait(UNAFFECTED_TICKS)).filter(|it| it.error_code == 0)
        });
        let topic = AddPartitionsToTxnTopic::default().with_name(name(topic)).with_partitions(vec![index]);
        let add = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id.clone())
            .with_v3_and_below_producer_id(producer.producer_id)
            .with_v3_and_below_producer_epoch(producer.producer_epoch)
            .with_v3_and_below_topics(vec![topic]);
        let added = self.send(1, 1, &add).wait(UNAFFECTED_TICKS).results_by_topic_v3_and_below;
        assert_eq!(added[0].results_by_partition[0].partition_error_code, 0);
        let end = EndTxnRequest::default()
            .with_transactional_id(id)
            .with_producer_id(producer.producer_id)
            .with_producer_epoch(producer.producer_epoch);
        self.send(1, 1, &end.with_committed(true))
    }

    fn until_high_watermark(&self, partition: PartitionName, offset: i64, ticks: u32) {
        within(ticks, &format!("offset {offset} of {partition:?}"), || {
            let response = self.fetch(1, &[partition], 0).wait(ticks);
            (response.responses[0].partitions[0].high_watermark >= offset).then_some(())
        });
    }
}

#[test]
fn a_coordinator_loads_after_its_leader_epoch_is_applied_late() {
    let rig = Rig::start(2, 1, &SETTINGS);
    rig.create(1, CONSUMER_OFFSETS, &[vec![1]], EVENTUALLY_TICKS);
    for topic in ["t", "old"] {
        rig.create(1, topic, &[vec![1]], EVENTUALLY_TICKS);
    }
    rig.write(&[("old", 0)], EVENTUALLY_TICKS);
    rig.until_commits_succeed();
    let leader_epoch = || rig.topic(CONSUMER_OFFSETS).unwrap().partitions[0].leader_epoch;
    let before = leader_epoch();

    rig.hang_a_deletion("old");
    // Cancelling a reassignment raises the leader epoch without any action of the leader.
    for replicas in [Some(vec![1.into(), 2.into()]), None] {
        let partition = ReassignablePartition::default().with_replicas(replicas);
        let topic =
            ReassignableTopic::default().with_name(name(CONSUMER_OFFSETS)).with_partitions(vec![partition]);
        let reassign = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
        assert_eq!(rig.send(1, 0, &reassign).wait(EVENTUALLY_TICKS).responses[0].partitions[0].error_code, 0);
    }
    within(EVENTUALLY_TICKS, "a new leader epoch", || (leader_epoch() > before).then_some(()));
    assert_eq!(rig.commit_offset(), ErrorCode::CoordinatorLoadInProgress.code());
    rig.hangs[&1].end();
    rig.until_commits_succeed();
}

#[test]
fn a_coordinator_loads_after_its_log_is_opened_late() {
    let rig = Rig::start(1, 1, &SETTINGS);
    rig.create(1, "t", &[vec![1]], EVENTUALLY_TICKS);
    rig.until_commits_succeed();
    rig.hang_a_deletion(CONSUMER_OFFSETS);
    rig.create(1, CONSUMER_OFFSETS, &[vec![1]], EVENTUALLY_TICKS);
    within(EVENTUALLY_TICKS, "the new topic", || rig.topic(CONSUMER_OFFSETS));
    rig.hangs[&1].end();
    rig.until_commits_succeed();
}

#[test]
fn a_hung_marker_does_not_stop_the_other_transactions_of_its_coordinator() {
    let rig = Rig::start(1, 2, &SETTINGS);
    rig.create(1, "t", &[vec![1], vec![1]], EVENTUALLY_TICKS);
    rig.find_coordinator(1);
    let healthy_dir = within(EVENTUALLY_TICKS, "the transaction log", || {
        (0..2).find(|dir| !rig.stored_in(1, *dir, TRANSACTION_STATE).is_empty())
    });
    let [healthy, hung] = [healthy_dir, 1 - healthy_dir].map(|dir| rig.stored_in(1, dir, "t")[0]);
    rig.write(&[hung], EVENTUALLY_TICKS);
    rig.hangs[&1].begin(Call::Write, &rig.log_dir(1, 1 - healthy_dir).join(format!("t-{}", hung.1)));
    let _stuck = rig.commit_transaction("stuck", hung);
    within(EVENTUALLY_TICKS, "a marker that hangs", || (rig.hangs[&1].blocked() > 0).then_some(()));

    for markers in 1..=3 {
        assert_eq!(rig.commit_transaction("other", healthy).wait(UNAFFECTED_TICKS).error_code, 0);
        rig.until_high_watermark(healthy, markers, UNAFFECTED_TICKS);
    }
    rig.hangs[&1].end();
    assert_eq!(rig.commit_transaction("stuck", healthy).wait(EVENTUALLY_TICKS).error_code, 0);
}

#[test]
fn markers_behind_a_hung_one_fail_and_are_not_appended_later() {
    let rig = Rig::start(1, 2, &[]);
    rig.create(1, "t", &vec![vec![1]; 4], EVENTUALLY_TICKS);
    let [healthy, hung] = [0, 1].map(|dir| rig.stored_in(1, dir, "t"));
    hung.iter().for_each(|partition| _ = rig.write(&[*partition], EVENTUALLY_TICKS));
    rig.hangs[&1].begin(Call::Write, &rig.log_dir(1, 1).join(format!("t-{}", hung[0].1)));
    let indexes = vec![hung[0].1, hung[1].1, healthy[0].1];
    let topic = WritableTxnMarkerTopic::default().with_name(name("t")).with_partition_indexes(indexes);
    let marker = WritableTxnMarker::default().with_producer_id(7.into()).with_topics(vec![topic]);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    for result in &rig.send(1, 1, &request).wait(UNAFFECTED_TICKS).markers[0].topics[0].partitions {
        let is_healthy = result.partition_index == healthy[0].1;
        assert_eq!(result.error_code, if is_healthy { 0 } else { ErrorCode::RequestTimedOut.code() });
    }
    rig.hangs[&1].end();
    assert_eq!(rig.write(&hung[..1], EVENTUALLY_TICKS), 2, "the marker that hung precedes every later batch");
    assert_eq!(rig.write(&hung[1..], EVENTUALLY_TICKS), 1, "a late marker could end a later transaction");
}

#[test]
fn share_fetches_do_not_wait_for_a_hung_partition() {
    let rig = node_with_records(2, 2);
    let topic_id = rig.topic("t").unwrap().topic_id;
    let ((_, index), _produce) = hang_a_write(&rig, 1);
    let partition = share_fetch_request::FetchPartition::default().with_partition_index(index);
    let topic =
        share_fetch_request::FetchTopic::default().with_topic_id(topic_id).with_partitions(vec![partition]);
    let fetch = |member: u32| {
        let request = ShareFetchRequest::default()
            .with_group_id(Some(StrBytes::from("s").into()))
            .with_member_id(Some(format!("member-{member}").into()))
            .with_max_wait_ms(100)
            .with_max_records(10)
            .with_batch_size(10);
        rig.send(1, 1, &request.with_topics(vec![topic.clone()]))
    };
    for pending in (0..20).map(fetch).collect::<Vec<_>>() {
        assert_eq!(pending.wait(UNAFFECTED_TICKS).error_code, 0);
    }
    assert_eq!(rig.hangs[&1].blocked(), 1);
}
