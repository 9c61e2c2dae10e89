//! The verification of a mirror, alone and as the guard of a promotion and a failback.

use futures_util::future::join;

use super::*;
use crate::admin::health::Diagnosis;
use crate::admin::mirrors::{FindingKind, Progress, Verification, VerifyRequest};
use crate::schema::api::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use crate::schema::api::{AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest};
use crate::schema::mirror::{BrokerChange, TopicChange};
use crate::types::{Offset, WriteBug};

const CLEANED: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "100"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "3000"),
];
/// Makes a log too large for a quick verification to compare it as a whole.
const BULK_BYTES: usize = 100_000;

fn batch(mut builder: BatchBuilder, now: i64, key: &str, value: Option<&[u8]>) -> Vec<u8> {
    builder.append(now, Some(key.as_bytes()), value);
    builder.finish()
}

impl Cluster {
    fn log(&self, topic: &str) -> Arc<crate::replica::Partition> {
        self.nodes[0].broker.replicas.partition(topic, 0).unwrap()
    }

    fn put(&self, topic: &str, key: &str, value: Option<&[u8]>) {
        append(&self.log(topic), &batch(BatchBuilder::new(0), self.admin.now(), key, value));
    }

    fn put_bulk(&self, topic: &str, key: &str) {
        self.put(topic, key, Some(&vec![0; BULK_BYTES]));
    }

    /// Writes one record, and returns the request that aborts its transaction.
    async fn begin_transaction(&self, topic: &str) -> EndTxnRequest {
        let (admin, id) = (&self.admin, text("tx"));
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone().into()))
            .with_transaction_timeout_ms(600_000);
        let producer = admin.retrying(async || {
            admin.coordinator(CoordinatorKind::Transaction, "tx").await?;
            let response = admin.call(Target::Any, 1..=1, &init).await?;
            Ok(crate::admin::KafkaError::check(response.error_code, None).map(|()| response)?)
        });
        let producer = Box::pin(producer).await.unwrap();
        let added = AddPartitionsToTxnTopic::default().with_name(text(topic).into()).with_partitions(vec![0]);
        let add = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id.clone().into())
            .with_v3_and_below_producer_id(producer.producer_id)
            .with_v3_and_below_producer_epoch(producer.producer_epoch)
            .with_v3_and_below_topics(vec![added]);
        admin.call(Target::Any, 3..=3, &add).await.unwrap();
        let builder =
            BatchBuilder::new(0).producer(producer.producer_id.0, producer.producer_epoch, 0).transactional();
        let mut produce =
            crate::node::test_node::produce(topic, -1, batch(builder, admin.now(), "tx", Some(b"tx")));
        produce.transactional_id = Some(id.clone().into());
        admin.call(Target::Any, 9..=9, &produce).await.unwrap();
        EndTxnRequest::default()
            .with_transactional_id(id.into())
            .with_producer_id(producer.producer_id)
            .with_producer_epoch(producer.producer_epoch)
    }

    /// Writes one record and its marker.
    async fn transact(&self, topic: &str, commits: bool) {
        let end = self.log(topic).log_offsets().1;
        let finish = self.begin_transaction(topic).await.with_committed(commits);
        self.admin.call(Target::Any, 3..=3, &finish).await.unwrap();
        until("the marker is written", &|| self.log(topic).high_watermark() == end + 2).await;
    }

    async fn delete_all(&self, topic: &str) {
        let end = self.log(topic).log_offsets().1;
        until("the records are committed", &|| self.log(topic).high_watermark() == end).await;
        let deleted = topics::delete_records(&self.admin, &[((topic.to_owned(), 0), end)].into()).await;
        assert!(deleted.unwrap().values().all(Result::is_ok));
    }

    async fn commit_offset(&self, topic: &str, offset: Offset) {
        let group = crate::admin::groups::Group { id: "g".to_owned(), ..Default::default() };
        let offsets = [((topic.to_owned(), 0), offset)].into();
        crate::admin::group_offsets::commit(&self.admin, &group, &offsets).await.unwrap();
    }

    async fn catches_up(&self, source: &Cluster, topic: &str) {
        let copy = || self.nodes[0].broker.replicas.partition(topic, 0).map(|it| it.high_watermark());
        until("the copy is complete", &|| copy() == Ok(source.log(topic).log_offsets().1)).await;
    }

    async fn verify(&self, request: VerifyRequest) -> Verification {
        Box::pin(mirrors::verify(&self.admin, None, &request, &Progress::default())).await.unwrap()
    }

    /// The keys of a topic's records, in the order of their offsets.
    async fn keys(&self, topic: &str) -> Vec<String> {
        let (mut keys, mut fetch) = (Vec::new(), crate::node::test_node::long_poll().with_max_wait_ms(0));
        let (mut offset, end, mut buffer) =
            (self.log(topic).log_offsets().0, self.log(topic).high_watermark(), Vec::new());
        fetch.topics[0].topic = text(topic).into();
        while offset < end {
            fetch.topics[0].partitions[0].fetch_offset = offset;
            let mut response = self.admin.call(Target::Any, 12..=12, &fetch).await.unwrap();
            let bytes = response.responses[0].partitions[0].records.take().unwrap();
            assert!(!bytes.is_empty(), "{topic} has nothing at {offset}");
            for batch in crate::wire::batch::batches(&bytes).map_while(Result::ok) {
                let records = crate::admin::record::records(&batch, &mut buffer).unwrap();
                keys.extend(records.map(|it| String::from_utf8_lossy(it.unwrap().key.unwrap()).into_owned()));
                offset = batch.header().next_offset();
            }
        }
        keys
    }

    /// Writes `filler` until the cleaner has removed every record of `key`.
    async fn clean_away(&self, topic: &str, key: &str, filler: &str) {
        self.clean_down_to(topic, key, 0, filler).await;
    }

    /// Compacts the topic until `key` has one record left, and then ends its compaction.
    async fn compact_once(&self, topic: &str, key: &str) {
        for (name, value) in CLEANED {
            self.configure(topic, name, Some(value)).await;
        }
        self.clean_down_to(topic, key, 1, "filler").await;
        self.configure(topic, "cleanup.policy", Some("delete")).await;
    }

    async fn clean_down_to(&self, topic: &str, key: &str, count: usize, filler: &str) {
        let began = Instant::now();
        while self.keys(topic).await.iter().filter(|it| *it == key).count() > count {
            assert!(began.elapsed() < Duration::from_secs(300), "{key} stays");
            self.put(topic, filler, Some(b"filler"));
            sleep(Duration::from_secs(2)).await;
        }
    }
}

fn full() -> VerifyRequest {
    VerifyRequest::new("dr")
}

fn quick() -> VerifyRequest {
    VerifyRequest { is_quick: true, ..full() }
}

fn ranges(found: &[mirrors::Finding]) -> Vec<(FindingKind, Option<Offset>, Option<Offset>)> {
    found.iter().map(|it| (it.kind, it.first_offset, it.last_offset)).collect()
}

fn overriding(mirror: &str) -> mirrors::SwitchRequest {
    mirrors::SwitchRequest { accepts_differences: true, ..request(mirror, None) }
}

/// Both kinds of verification report `expected`, and a promotion stops unless it is overridden.
async fn assert_caught(
    target: &Cluster,
    topic: &str,
    expected: (FindingKind, Option<Offset>, Option<Offset>),
) {
    for request in [full(), quick()] {
        let found = target.verify(request).await;
        assert!(ranges(&found.differences).contains(&expected) && found.unchecked.is_empty(), "{found:?}");
    }
    let stopped = Box::pin(mirrors::promote(&target.admin, &request("dr", None))).await.unwrap().topics;
    assert!(stopped.iter().all(|it| it.error.is_some() && it.state == TopicState::Mirroring));
    assert!(stopped.iter().any(|it| it.name == topic && ranges(&it.differences).contains(&expected)));
    let promoted = Box::pin(mirrors::promote(&target.admin, &overriding("dr"))).await.unwrap();
    assert!(
        promoted.topics.iter().all(|it| it.state == TopicState::Stopped) && !promoted.warnings.is_empty()
    );
}

#[test]
fn a_copier_that_skips_after_empty_responses_is_caught() {
    WriteBug::MirrorSkipsAfterEmptyResponses.plant();
    with_clusters(1, async |_, source, target| {
        source.create("state", &[("cleanup.policy", "compact")]).await;
        source.put_bulk("state", "before");
        target.mirror(source, MirrorOptions::default()).await;
        target.catches_up(source, "state").await;
        target.empty_responses.set_active(true);
        ["x", "y", "z"].iter().for_each(|key| source.put("state", key, Some(b"skipped")));
        target.catches_up(source, "state").await;
        let blind = target.verify(quick()).await;
        assert_eq!(blind.unchecked[0].kind, FindingKind::Unreadable, "{blind:?}");
        target.empty_responses.set_active(false);
        source.put_bulk("state", "after");
        assert_caught(target, "state", (FindingKind::RecordsMissing, Some(1), Some(3))).await;
    });
}

#[test]
fn a_copier_that_drops_abort_markers_is_caught() {
    WriteBug::MirrorDropsAbortMarkers.plant();
    for (policy, expected) in
        [("delete", (FindingKind::RecordsMissing, 3)), ("compact", (FindingKind::TransactionOutcome, 2))]
    {
        with_clusters(1, async |_, source, target| {
            source.configure("a", "cleanup.policy", Some(policy)).await;
            ["one", "two"].iter().for_each(|key| source.put_bulk("a", key));
            source.transact("a", false).await;
            source.transact("a", true).await;
            source.put_bulk("a", "after");
            target.mirror(source, MirrorOptions::default()).await;
            assert_caught(target, "a", (expected.0, Some(expected.1), Some(expected.1))).await;
        });
    }
}

#[test]
fn a_transaction_that_is_open_only_in_the_copy_is_a_difference() {
    WriteBug::MirrorDropsAbortMarkers.plant();
    with_clusters(1, async |_, source, target| {
        source.transact("a", false).await;
        source.put("a", "after", Some(b"after"));
        target.mirror(source, MirrorOptions::default()).await;
        let found = target.verify(quick()).await;
        assert!(
            ranges(&found.differences).contains(&(FindingKind::TransactionOutcome, Some(0), Some(0))),
            "{found:?}"
        );
    });
}

#[test]
fn a_value_whose_tombstone_was_missed_stops_a_promotion() {
    with_clusters(1, async |_, source, target| {
        source.create("state", &CLEANED).await;
        source.put("state", "deleted", Some(b"old"));
        source.put_bulk("state", "between");
        target.mirror(source, MirrorOptions::default()).await;
        target.catches_up(source, "state").await;
        target.act(TopicAction::Pause).await;
        target.reaches("state", TopicState::Paused).await;
        source.put("state", "deleted", None);
        source.clean_away("state", "deleted", "filler").await;
        target.act(TopicAction::Resume { accept_gap: true }).await;
        target.catches_up(source, "state").await;
        assert_caught(target, "state", (FindingKind::RecordsExtra, Some(0), Some(0))).await;
    });
}

#[test]
fn a_promotion_ends_its_verification_at_the_timeout() {
    with_clusters(1, async |_, source, target| {
        source.write("a", 0, 3);
        target.mirror(source, MirrorOptions::default()).await;
        target.catches_up(source, "a").await;
        target.empty_responses.set_active(true);
        let (began, timeout) = (Instant::now(), Duration::from_secs(10));
        let brief = mirrors::SwitchRequest { timeout, ..request("dr", None) };
        let stopped = Box::pin(mirrors::promote(&target.admin, &brief)).await.unwrap().topics.remove(0);
        assert!(began.elapsed() < timeout + Duration::from_secs(1) && stopped.state == TopicState::Mirroring);
        assert!(stopped.waiting_for[0].contains("a longer --timeout"), "{:?}", stopped.waiting_for);
    });
}

#[test]
fn a_copier_that_advances_group_offsets_is_caught() {
    WriteBug::MirrorAdvancesGroupOffsets.plant();
    with_clusters(1, async |_, source, target| {
        source.write("a", 0, 5);
        source.commit_offset("a", 2).await;
        target.mirror(source, MirrorOptions::default()).await;
        assert_caught(target, "a", (FindingKind::GroupOffset, Some(2), Some(3))).await;
    });
}

#[test]
fn a_copier_that_omits_the_cleanup_policy_is_caught() {
    WriteBug::MirrorOmitsCleanupPolicy.plant();
    with_clusters(1, async |_, source, target| {
        source.configure("a", "cleanup.policy", Some("compact")).await;
        target.mirror(source, MirrorOptions::default()).await;
        assert_caught(target, "a", (FindingKind::Setting, None, None)).await;
    });
}

#[test]
fn a_mirror_in_use_is_equal_and_its_verification_is_throttled() {
    with_clusters(3, async |_, source, target| {
        source.write("a", 0, 3);
        let start_at = Some(source.admin.now());
        (0..20).for_each(|_| source.put_bulk("a", "bulk"));
        source.transact("a", false).await;
        source.add_acls(&[acl("ALLOW", "ALL", "*")]).await;
        target.mirror(source, MirrorOptions { start_at, copy_acls: true, ..MirrorOptions::default() }).await;
        let working = async {
            for offset in 3..23 {
                source.put("a", "live", Some(b"live"));
                source.commit_offset("a", offset).await;
                sleep(Duration::from_millis(700)).await;
            }
        };
        let verifying = async {
            let (began, progress) = (Instant::now(), Progress::default());
            let request = VerifyRequest { bytes_per_second: Some(400_000), compares_access: true, ..full() };
            let whole = Box::pin(mirrors::verify(&target.admin, None, &request, &progress)).await.unwrap();
            assert!(
                whole.is_equal() && whole.source_bytes > 2_000_000 && whole.group_count == 1,
                "{whole:?}"
            );
            assert!(began.elapsed() > Duration::from_secs(4) && progress.get().0 == progress.get().1);
            let part = target.verify(quick()).await;
            assert!(part.is_equal() && part.source_bytes < 10_000, "{part:?}");
        };
        join(working, verifying).await;
    });
}

#[test]
fn changed_records_a_late_start_and_revived_keys_are_differences() {
    with_clusters(1, async |net, source, target| {
        source.create("state", &CLEANED).await;
        for (topic, key) in [("a", "first"), ("state", "kept"), ("state", "replaced"), ("state", "deleted")] {
            source.put(topic, key, Some(b"old"));
        }
        let lagging = Cluster::start(net, "lagging", 1, "log.cleaner.backoff.ms=100000000").await;
        for copy in [target, &lagging] {
            copy.mirror(source, MirrorOptions::default()).await;
            copy.catches_up(source, "state").await;
            copy.catches_up(source, "a").await;
        }
        target.hosts[0].cut(&source.hosts[0]);
        let forged = batch(BatchBuilder::new(2).leader_epoch(0), source.admin.now(), "third", Some(b"other"));
        target
            .log("a")
            .append_mirrored(target.log("a").leader_epoch().unwrap(), &forged, source.admin.now())
            .unwrap();
        target.act(TopicAction::Pause).await;
        target.reaches("state", TopicState::Paused).await;
        net.mend_all();
        for (topic, key) in [("a", "second"), ("a", "third"), ("state", "replaced")] {
            source.put(topic, key, Some(b"new"));
        }
        source.put("state", "deleted", None);
        source.clean_away("state", "deleted", "filler").await;
        let equal = lagging.verify(full()).await;
        assert!(equal.is_equal() && lagging.keys("state").await.contains(&"deleted".to_owned()), "{equal:?}");
        let found = target.verify(full()).await;
        let expected = [
            (FindingKind::Behind, Some(3), Some(source.log("state").high_watermark() - 1)),
            (FindingKind::RecordsMissing, Some(1), Some(1)),
            (FindingKind::RecordsChanged, Some(2), Some(2)),
            (FindingKind::RecordsExtra, Some(2), Some(2)),
        ];
        assert_eq!(ranges(&found.differences), expected, "{found:?}");
    });
}

#[test]
fn a_skipped_topic_shows_in_the_verification_in_health_and_at_a_failover() {
    with_clusters(1, async |_, source, target| {
        for cluster in [source, target] {
            cluster.create("taken", &[]).await;
        }
        target.mirror(source, MirrorOptions::default()).await;
        let found = target.verify(quick()).await;
        assert_eq!(ranges(&found.differences), [(FindingKind::TopicMissing, None, None)]);
        let view = mirrors::describe_one(&target.admin, "dr", None).await.unwrap();
        let findings = Diagnosis::of_mirrors(&[view], target.admin.now()).findings();
        assert_eq!(Vec::from_iter(findings.iter().map(|it| it.code)), ["MIRROR_INCOMPLETE"]);
        let warnings =
            Box::pin(mirrors::failover(&target.admin, &request("dr", None))).await.unwrap().warnings;
        assert!(warnings[0].starts_with("Topic taken is not mirrored"), "{warnings:?}");
    });
}

#[test]
fn the_relay_lends_no_right_and_a_user_who_may_not_read_can_still_promote() {
    use crate::schema::messages::mirror::ReadMirrorSourceRequest;
    use crate::types::ErrorCode;
    use kafka_protocol::protocol::Encodable as _;

    with_clusters(1, async |net, source, target| {
        source.write("a", 0, 3);
        target.mirror(source, MirrorOptions::default()).await;
        let settings =
            ClientSettings { props: props(&[("bootstrap.servers", "target-1:9094")]), ..Default::default() };
        let user = Box::pin(AdminClient::connect(&env(&net.host("user"), "user"), &settings)).await.unwrap();
        let relay = async |api_key, topic: &str| {
            let (mut fetch, mut body) = (crate::node::test_node::long_poll(), bytes::BytesMut::new());
            fetch.topics[0].topic = text(topic).into();
            fetch.encode(&mut body, 12).unwrap();
            let request = ReadMirrorSourceRequest {
                mirror: "dr".to_owned(),
                broker: 1,
                api_key,
                api_version: 12,
                body: body.freeze(),
            };
            let link = user.link(Target::Any).await.unwrap();
            ErrorCode::from_answer(
                link.connection.call(0, &request, Instant::now() + ROUNDS).await.unwrap().error_code,
            )
        };
        assert_eq!(relay(1, "a").await, ErrorCode::None);
        assert_eq!(relay(1, "__consumer_offsets").await, ErrorCode::UnknownTopicOrPartition);
        assert_eq!(relay(0, "a").await, ErrorCode::InvalidRequest);
        target.add_acls(&[acl("ALLOW", "DESCRIBE", "a")]).await;
        assert_eq!(relay(1, "a").await, ErrorCode::TopicAuthorizationFailed);
        let promoted = Box::pin(mirrors::promote(&user, &request("dr", None))).await.unwrap();
        assert_eq!(promoted.topics[0].state, TopicState::Stopped);
        assert!(promoted.warnings.iter().any(|it| it.contains("needs Read")), "{:?}", promoted.warnings);
    });
}

async fn fail_back_regardless(
    net: &SimNet,
    source: &Cluster,
    target: &Cluster,
) -> mirrors::Switched<mirrors::FailbackTopic> {
    let (cli, other) = (env(net, "cli"), access("target-1:9092"));
    Box::pin(mirrors::failback(&cli, &source.admin, &target.admin, &other, &overriding("back")))
        .await
        .unwrap()
}

#[test]
fn a_failback_empties_no_partition_whose_old_keys_the_other_cluster_lacks() {
    with_clusters(1, async |net, source, target| {
        source.put("a", "old", Some(b"old"));
        sleep(Duration::from_secs(1)).await;
        target
            .mirror(source, MirrorOptions { start_at: Some(source.admin.now()), ..MirrorOptions::default() })
            .await;
        source.put("a", "shared", Some(b"shared"));
        target.catches_up(source, "a").await;
        fail_over(target).await;
        source.configure("a", "cleanup.policy", Some("compact")).await;
        source.put("a", "diverged", Some(b"diverged"));
        let stopped = fail_back(net, source, target, None).await.remove(0);
        assert_eq!(ranges(&stopped.differences), [(FindingKind::RecordsMissing, Some(0), Some(0))]);
        assert!(stopped.result.is_err() && source.entry("a").is_none());
        let saved =
            fail_back_regardless(net, source, target).await.topics.remove(0).result.unwrap().unwrap().saved;
        assert_eq!(
            [source.keys(&saved[0].topic).await, source.keys(&saved[2].topic).await],
            [["diverged"], ["old"]]
        );
    });
}

#[test]
fn a_failback_empties_a_formerly_compacted_partition_only_after_a_check() {
    for replaced in ["diverged", "shared"] {
        with_clusters(1, async |net, source, target| {
            source.put("a", "old", Some(b"old"));
            sleep(Duration::from_secs(1)).await;
            let start_at = Some(source.admin.now());
            target.mirror(source, MirrorOptions { start_at, ..MirrorOptions::default() }).await;
            ["first", "shared", "last"].iter().for_each(|key| source.put("a", key, Some(b"value")));
            target.catches_up(source, "a").await;
            fail_over(target).await;
            ["diverged", replaced].iter().for_each(|key| source.put("a", key, Some(b"later")));
            source.compact_once("a", replaced).await;
            let first = fail_back(net, source, target, None).await.remove(0);
            if replaced == "diverged" {
                assert!(first.result.is_ok());
                assert_eq!(source.keys("a").await, ["old", "first", "shared", "last"]);
                return;
            }
            assert_eq!(ranges(&first.differences), [(FindingKind::RecordsExtra, Some(2), Some(2))]);
            let truncation =
                fail_back_regardless(net, source, target).await.topics.remove(0).result.unwrap().unwrap();
            source.catches_up(target, "a").await;
            assert_eq!(source.keys("a").await, ["first", "shared", "last"]);
            assert_eq!(source.keys(&truncation.saved[2].topic).await, ["old"]);
        });
    }
}

#[test]
fn a_failback_copies_a_partition_again_if_a_tombstone_or_a_marker_is_expiring() {
    for key in ["tx", "deleted"] {
        with_clusters(1, async |net, source, target| {
            for (name, value) in CLEANED {
                source.configure("a", name, Some(value)).await;
            }
            source.configure("a", "delete.retention.ms", None).await;
            ["kept", "deleted"].iter().for_each(|key| source.put("a", key, Some(b"value")));
            if key == "tx" {
                source.begin_transaction("a").await;
            }
            target.mirror(source, MirrorOptions::default()).await;
            target.catches_up(source, "a").await;
            fail_over(target).await;
            if key == "deleted" {
                target.put("a", key, None);
                target.clean_down_to("a", key, 1, "filler").await;
            } else {
                target.clean_away("a", key, "filler").await;
            }
            let truncation = fail_back(net, source, target, None).await.remove(0).result.unwrap().unwrap();
            assert_eq!(truncation.offsets[0], 0, "{key}");
        });
    }
}

#[test]
fn a_failback_continues_after_the_records_that_the_other_cluster_has_deleted() {
    for (has_transaction, keep_deleted) in [(false, false), (false, true), (true, false), (true, true)] {
        with_clusters(1, async |net, source, target| {
            source.put("a", "old", Some(b"old"));
            if has_transaction {
                source.begin_transaction("a").await;
            }
            target.mirror(source, MirrorOptions { keep_deleted, ..MirrorOptions::default() }).await;
            target.catches_up(source, "a").await;
            fail_over(target).await;
            target.put("a", "deleted", Some(b"deleted"));
            target.delete_all("a").await;
            target.put("a", "new", Some(b"new"));
            if has_transaction && keep_deleted {
                assert!(fail_back(net, source, target, None).await[0].result.is_err());
                assert!(source.entry("a").is_none());
            }
            let accepts_differences = has_transaction && keep_deleted;
            let request = mirrors::SwitchRequest { accepts_differences, ..request("back", None) };
            let (cli, other) = (env(net, "cli"), access("target-1:9092"));
            let failback = mirrors::failback(&cli, &source.admin, &target.admin, &other, &request);
            let mut done = Box::pin(failback).await.unwrap();
            assert!(done.warnings.iter().any(|it| it.contains("already deleted")), "{:?}", done.warnings);
            let saved = done.topics.remove(0).result.unwrap().unwrap().saved;
            source.catches_up(target, "a").await;
            match (keep_deleted, has_transaction) {
                (true, false) => assert_eq!(source.keys("a").await, ["old", "new"]),
                (true, true) => assert_eq!(source.keys(&saved[2].topic).await, ["old"]),
                (false, _) => assert_eq!(source.keys("a").await.last().unwrap(), "new"),
            }
            assert!(source.log("a").mirror_open_transactions().is_empty());
            assert_eq!(source.entry("a").unwrap().state, TopicState::Mirroring);
        });
    }
}

#[test]
fn a_failback_reads_the_old_records_of_a_diverged_tiered_partition_back() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(1), 2);
        let source = Cluster::start(&net, "source", 1, "remote.log.storage.system.enable=true").await;
        let target = Cluster::start(&net, "target", 1, "").await;
        source.create("a", &[("remote.storage.enable", "true")]).await;
        source.put("a", "old", Some(b"old"));
        sleep(Duration::from_secs(1)).await;
        let start_at = Some(source.admin.now());
        target.mirror(&source, MirrorOptions { start_at, ..MirrorOptions::default() }).await;
        source.put("a", "shared", Some(b"shared"));
        target.catches_up(&source, "a").await;
        fail_over(&target).await;
        source.put("a", "diverged", Some(b"diverged"));
        let stopped = fail_back(&net, &source, &target, None).await.remove(0);
        assert_eq!(ranges(&stopped.differences), [(FindingKind::RecordsMissing, Some(0), Some(0))]);
    });
}

#[test]
fn an_accepted_gap_does_not_cover_a_later_one() {
    with_clusters(1, async |net, source, target| {
        target.mirror(source, MirrorOptions { keep_deleted: true, ..MirrorOptions::default() }).await;
        target.act(TopicAction::Pause).await;
        target.act(TopicAction::Resume { accept_gap: true }).await;
        source.put("a", "copied", Some(b"copied"));
        target.catches_up(source, "a").await;
        target.hosts[0].cut(&source.hosts[0]);
        source.hosts[0].reset_between(&target.hosts[0]);
        let epoch = target.log("a").leader_epoch();
        let raise = (target.entry("a").unwrap().version(), TopicChange::RaiseEpochs(5_000));
        let raise = MirrorChange::Broker(BrokerChange::Topics(vec![raise]));
        mirrors::change(&target.admin, "dr", raise, false).await.unwrap();
        until("a new leader epoch begins", &|| target.log("a").leader_epoch() > epoch).await;
        source.put("a", "missed", Some(b"missed"));
        source.delete_all("a").await;
        net.mend_all();
        until("the topic fails", &|| target.cause("a") == Some(FailureCause::RecordsMissed)).await;
    });
}

#[test]
fn a_slow_first_copy_of_a_compacted_topic_finishes_and_a_failover_warns_of_it() {
    with_clusters(1, async |_, source, target| {
        source.create("state", &CLEANED).await;
        for index in 0..10 {
            source.put_bulk("state", &format!("key {index}"));
            source.put("state", "replaced", Some(b"value"));
        }
        source.clean_down_to("state", "replaced", 1, "filler").await;
        target.mirror(source, MirrorOptions { throttle: Some(100_000), ..MirrorOptions::default() }).await;
        let began = Instant::now();
        target.catches_up(source, "state").await;
        assert!(began.elapsed() > Duration::from_secs(5));
        let warnings =
            Box::pin(mirrors::failover(&target.admin, &request("dr", None))).await.unwrap().warnings;
        assert!(warnings.iter().any(|it| it.ends_with("This may apply to: state")), "{warnings:?}");
    });
}

#[test]
fn a_failback_revives_no_deleted_key() {
    with_clusters(1, async |net, source, target| {
        for (key, value) in CLEANED {
            source.configure("a", key, Some(value)).await;
        }
        ["kept", "deleted"].iter().for_each(|key| source.put("a", key, Some(b"value")));
        target.mirror(source, MirrorOptions::default()).await;
        target.catches_up(source, "a").await;
        fail_over(target).await;
        target.put("a", "deleted", None);
        target.clean_away("a", "deleted", "filler").await;
        let stopped = fail_back(net, source, target, None).await.remove(0);
        assert_eq!(ranges(&stopped.differences), [(FindingKind::RecordsMissing, Some(1), Some(1))]);
        let truncation =
            fail_back_regardless(net, source, target).await.topics.remove(0).result.unwrap().unwrap();
        source.catches_up(target, "a").await;
        assert_eq!(source.keys(&truncation.saved[2].topic).await, ["deleted"]);
        let keys = source.keys("a").await;
        assert!(keys[0] == "kept" && !keys.contains(&"deleted".to_owned()), "{keys:?}");
    });
}

#[test]
fn a_failback_stops_for_a_grant_that_the_other_cluster_has_revoked() {
    with_clusters(1, async |net, source, target| {
        let grant = acls::Acl { principal: "User:bob".to_owned(), ..acl("ALLOW", "READ", "a") };
        source.add_acls(&[acl("ALLOW", "ALL", "a"), grant.clone()]).await;
        target.mirror(source, MirrorOptions { copy_acls: true, ..MirrorOptions::default() }).await;
        until("the ACLs are copied", &|| target.nodes[0].image().mirrored_acls("dr").len() == 2).await;
        fail_over(target).await;
        acls::delete(&target.admin, &grant).await.unwrap();
        let stopped = fail_back(net, source, target, None).await.remove(0);
        assert!(
            stopped.result.is_err_and(|it| it.to_string().contains("User:bob has READ"))
                && source.entry("a").is_none()
        );
        acls::delete(&source.admin, &grant).await.unwrap();
        assert!(fail_back(net, source, target, None).await[0].result.is_ok());
    });
}

#[path = "mirror_deletion_test.rs"]
mod deletion;
