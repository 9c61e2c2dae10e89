//! Tiered storage (KIP-405) in a cluster: scenarios from the known bugs of Kafka, Aiven's plugin and Redpanda, then the features.
//!
//! A segment holds three records, so ten records fill the segments 0, 3 and 6, and start the active segment 9.

use std::collections::BTreeSet;
use std::path::Path;

use futures_util::future::join_all;
use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep};

use super::clock::EPOCH;
use super::scenario::{BROKERS, ms, name, produce};
use super::store::{Effect, Method};
use super::tiered_rig::{
    BATCH_BYTES, EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, EVICT, LATEST, LATEST_TIERED, Rig,
    with_tiering,
};
use crate::env::Disk as _;
use crate::env::disk::read_file;
use crate::schema::api::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{AlterReplicaLogDirsRequest, DeleteTopicsRequest, FetchRequest, ProduceRequest};
use crate::tiered::METADATA_TOPIC;
use crate::types::{ErrorCode, Offset};
use crate::wire::records::BatchBuilder;

/// The remote segments after ten records.
const THREE_SEGMENTS: [(Offset, Offset); 3] = [(0, 2), (3, 5), (6, 8)];

/// Lets the periodic tasks run several times, before a test asserts that they did not do something.
async fn run_tasks() {
    sleep(ms(1500)).await;
}

fn bytes_of(key: &str, records: u64) -> String {
    format!("{key}={}", records * BATCH_BYTES)
}

/// KAFKA-20732: a new leader runs size retention before it knows what is uploaded. Records in both tiers count once.
#[test]
fn a_new_leader_counts_records_in_both_tiers_once() {
    with_tiering(&[], async |rig| {
        rig.create(&BROKERS, &[&bytes_of("retention.bytes", 17), &bytes_of("local.retention.bytes", 10)])
            .await;
        rig.produce(16).await;
        rig.until_offset(LATEST_TIERED, 14).await;
        rig.until_local_start(&BROKERS, 6).await;
        // After a restart broker 2 has no remote metadata.
        rig.stop(2).await;
        rig.start(2).await;
        rig.elect(2).await;
        run_tasks().await;
        rig.assert_log(0..16).await;

        rig.produce(6).await;
        rig.until("the first segment expires", async || rig.key(0, "").is_none()).await;
        run_tasks().await;
        rig.assert_log(3..22).await;
    });
}

/// Has two leaders with different segment boundaries upload offsets 0 to 14. The log ends at 16.
async fn upload_overlapping_segments(rig: &Rig<'_>) {
    rig.create(&BROKERS, &[]).await;
    rig.stop(2).await;
    rig.produce(10).await;
    rig.until_offset(LATEST_TIERED, 8).await;
    rig.alter(&[&bytes_of("internal.segment.bytes", 5)]).await.unwrap();
    rig.start(2).await;
    rig.elect(2).await;
    rig.produce(6).await;
    rig.alter(&[EVICT]).await.unwrap();
    rig.until_local_start(&[2], 15).await;
    let segments = rig.remote_segments();
    assert!(segments.windows(2).any(|pair| pair[1].0 <= pair[0].1), "{segments:?}");
}

/// KAFKA-16890, KAFKA-16511: overlapping segments expire. The log start offset stays valid, and all of them are deleted.
#[test]
fn overlapping_segments_expire() {
    with_tiering(&[], async |rig| {
        upload_overlapping_segments(rig).await;
        rig.assert_log(0..16).await;
        rig.alter(&[&bytes_of("retention.bytes", 6)]).await.unwrap();
        rig.until_store_has(&[(10, 14)]).await;
        rig.assert_log(10..16).await;
        rig.alter(&["retention.ms=1"]).await.unwrap();
        rig.until_offset(EARLIEST, 16).await;
        rig.until_store_has(&[]).await;
    });
}

/// KAFKA-15352, KAFKA-15351: the brokers lose power during a deletion, and the leader changes. The log start offset moves before any
/// object is deleted, and the new leader finds it again.
#[test]
fn the_log_start_offset_survives_a_crash_during_deletion() {
    with_tiering(&[], async |rig| {
        rig.create_offloaded(&BROKERS).await;
        rig.inject(Some(Method::Delete), ".log", Effect::Hang);
        rig.alter(&[&bytes_of("retention.bytes", 7)]).await.unwrap();
        rig.until("the deletion starts", async || rig.key(0, ".rsm-manifest").is_none()).await;
        assert_eq!(rig.offset(EARLIEST).await, 3);
        // The next leader must not be able to compute the offset from the retention.
        rig.alter(&["retention.bytes=-1"]).await.unwrap();
        for id in BROKERS {
            rig.lose_power(id).await;
        }
        assert!(rig.key(0, ".log").is_some());
        rig.heal_store();
        join_all(BROKERS.map(|id| rig.start(id))).await;
        rig.elect(2).await;
        // The new leader publishes the offset once it is durable. Until then a consumer has to retry.
        let elected = Instant::now();
        rig.until("the deleted records are out of range", async || match rig.fetch_some(0).await {
            Err(ErrorCode::OffsetOutOfRange) => true,
            Err(ErrorCode::ReplicaNotAvailable) => false,
            other => panic!("{other:?}"),
        })
        .await;
        assert!(elected.elapsed() < ms(3000), "{:?}", elected.elapsed());
        rig.until_store_has(&THREE_SEGMENTS[1..]).await;
        rig.assert_log(3..10).await;
    });
}

/// KAFKA-15241: after an unclean election the leader uploads its own records, although the store has others at those offsets.
#[test]
fn an_unclean_leader_uploads_and_serves_its_own_history() {
    with_tiering(&[], async |rig| {
        rig.create(&[1, 2], &[EVICT, "unclean.leader.election.enable=true"]).await;
        rig.produce(4).await;
        rig.until_local_start(&[1, 2], 3).await;
        rig.stop(2).await;
        rig.produce(6).await;
        rig.until_local_start(&[1], 9).await;
        rig.stop(1).await;
        rig.start(2).await;
        // The store has offsets up to 8, but the two histories share only those up to 3.
        assert_eq!((rig.offset(LATEST).await, rig.offset(LATEST_TIERED).await), (4, 3));
        rig.produce(9).await;
        rig.until_local_start(&[2], 12).await;
        rig.assert_log(0..13).await;
        // The old leader has to truncate below its local log start offset.
        rig.start(1).await;
        rig.elect(1).await;
        rig.assert_log(0..13).await;
        assert!(!rig.lines.with("Offsets 4 to 8 of t-0 are truncated and not saved").is_empty());
    });
}

/// KAFKA-17062, KAFKA-17428: uploads fail repeatedly. Started copies are cleaned up, and do not count towards the retention.
#[test]
fn failed_uploads_are_cleaned_up_and_do_not_distort_retention() {
    with_tiering(&[], async |rig| {
        rig.create(&BROKERS, &[EVICT, &bytes_of("retention.bytes", 10)]).await;
        rig.produce(4).await;
        rig.until_local_start(&BROKERS, 3).await;
        rig.inject(Some(Method::Put), ".rsm-manifest", Effect::LoseResponse);
        rig.produce(6).await;
        rig.until_requests(Method::Put, ".rsm-manifest", 5).await;
        assert_eq!((rig.offset(EARLIEST).await, rig.offset(EARLIEST_LOCAL).await), (0, 3));
        assert!(rig.remote_segments().len() <= 3, "{:?}", rig.remote_segments());
        rig.heal_store();
        rig.until_local_start(&BROKERS, 9).await;
        rig.until_store_has(&THREE_SEGMENTS).await;
        rig.assert_log(0..10).await;
    });
}

/// KAFKA-16711: the leader's replica moves to another log directory. It keeps the highest uploaded offset, and goes on evicting.
#[test]
fn a_replica_keeps_its_tiers_in_another_log_directory() {
    with_tiering(&["log.dirs=/data,/second"], async |rig| {
        rig.create_offloaded(&BROKERS).await;
        let target = if rig.log_path(1).starts_with("/data") { "/second" } else { "/data" };
        let topic = AlterReplicaLogDirTopic::default().with_name(name("t")).with_partitions(vec![0]);
        let dir = AlterReplicaLogDir::default()
            .with_path(StrBytes::from_static_str(target))
            .with_topics(vec![topic]);
        let moved = rig.call(2, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir])).await;
        assert_eq!(moved.results[0].partitions[0].error_code, 0);
        rig.until("the replica has moved", async || rig.log_path(1).starts_with(target)).await;
        assert_eq!((rig.offset(LATEST_TIERED).await, rig.offset(EARLIEST_LOCAL).await), (8, 9));
        rig.produce(3).await;
        rig.until_local_start(&BROKERS, 12).await;
        assert_eq!(rig.requests(Method::Put, ".rsm-manifest").len(), 4);
        rig.assert_log(0..13).await;
    });
}

/// KAFKA-17801, KAFKA-16780: `read_committed` over many remote segments. The aborted transactions are exact, and the indexes of segments
/// without abort markers are not downloaded.
#[test]
fn read_committed_returns_the_exact_aborted_transactions() {
    with_tiering(&[], async |rig| {
        rig.create(&BROKERS, &[EVICT]).await;
        let (mut long, mut committed, mut last) =
            (rig.begin("a").await, rig.begin("b").await, rig.begin("c").await);
        rig.produce(3).await;
        let first = rig.produce_in(&mut long).await;
        rig.produce_in(&mut committed).await;
        rig.produce(3).await;
        rig.end(&committed, true).await;
        rig.produce(3).await;
        rig.produce_in(&mut long).await;
        run_tasks().await;
        assert_eq!(rig.offset(LATEST_TIERED).await, 2, "an open transaction holds up the uploads");
        let mut aborted = vec![(long.producer_id, first, rig.end(&long, false).await)];
        rig.produce(4).await;
        let first = rig.produce_in(&mut last).await;
        rig.produce(4).await;
        aborted.push((last.producer_id, first, rig.end(&last, false).await));
        let active = *rig.local_segments(1).last().unwrap();
        assert!(first < active && active <= aborted[1].2, "only the marker of the last transaction is local");
        rig.until_local_start(&[1], active).await;

        for offset in 0..active {
            let fetched = rig.fetch_some(offset).await.unwrap();
            let overlapping =
                aborted.iter().filter(|(_, first, marker)| *first < fetched.next_offset && *marker >= offset);
            let expected: Vec<_> = overlapping.map(|&(producer, first, _)| (producer, first)).collect();
            // A consumer does not need the list for batches outside transactions.
            if fetched.has_transactions || !fetched.aborted.is_empty() {
                assert_eq!(fetched.aborted, expected, "fetch at {offset}");
            }
        }
        let with_marker = rig.remote_segments().into_iter().find(|(_, last)| *last >= aborted[0].2).unwrap();
        let downloaded: BTreeSet<_> =
            rig.requests(Method::Get, ".indexes").into_iter().map(|it| it.0).collect();
        assert_eq!(downloaded, BTreeSet::from([rig.key(with_marker.0, ".indexes").unwrap()]));
    });
}

/// KAFKA-15388: a formerly compacted topic is tiered. A fetch in a gap continues in the next segment.
#[test]
fn a_fetch_in_a_compaction_gap_continues_in_the_next_segment() {
    with_tiering(&[], async |rig| {
        rig.create(
            &[1],
            &["remote.storage.enable=false", "cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01"],
        )
        .await;
        for key in ["a", "x", "x", "x", "x", "x", "b", "x", "x", "c"] {
            rig.produce_with_key(key).await;
        }
        rig.until("the log is compacted", async || rig.consume(0).await == [0, 6, 8, 9]).await;
        assert_eq!(rig.alter(&["remote.storage.enable=true"]).await, Err(ErrorCode::InvalidConfig));
        rig.alter(&["cleanup.policy=delete", "remote.storage.enable=true", EVICT]).await.unwrap();
        rig.until_local_start(&[1], 9).await;
        for offset in 0..10 {
            let expected: Vec<_> = [0, 6, 8, 9].into_iter().filter(|it| *it >= offset).collect();
            assert_eq!(rig.consume(offset).await, expected);
        }
    });
}

/// KAFKA-19599: a broker restarts while a consumer reads old records, and the remote metadata is unavailable. The consumer is not sent
/// into a loop of immediate retries, and never receives OFFSET_OUT_OF_RANGE.
#[test]
fn fetches_are_paced_while_the_remote_metadata_is_unavailable() {
    with_tiering(&["rlmm.config.remote.log.metadata.topic.min.isr=1"], async |rig| {
        rig.create_offloaded(&[1]).await;
        rig.reassign(METADATA_TOPIC, &[3]).await;
        rig.stop(3).await;
        rig.stop(1).await;
        rig.start(1).await;
        rig.until_offset(LATEST, 10).await;
        let (began, mut fetches) = (Instant::now(), 0);
        let error = loop {
            fetches += 1;
            match rig.fetch(0, 500).await {
                Ok(fetched) => assert!(fetched.offsets.is_empty() && fetches < 60, "{fetches}: {fetched:?}"),
                Err(error) => break error,
            }
        };
        assert_eq!(error, ErrorCode::ReplicaNotAvailable);
        assert!(began.elapsed() >= ms(400) * fetches, "{fetches} fetches in {:?}", began.elapsed());
        rig.start(3).await;
        rig.until("the metadata is loaded", async || rig.fetch_some(0).await.is_ok()).await;
        rig.assert_log(0..10).await;
    });
}

/// KAFKA-19425: `__remote_log_metadata` cannot be created. The health, the log and the copy lag show it.
#[test]
fn a_metadata_topic_that_cannot_be_created_is_reported() {
    with_tiering(&["rlmm.config.remote.log.metadata.topic.replication.factor=5"], async |rig| {
        rig.create(&[1], &[EVICT]).await;
        rig.produce(10).await;
        let advice = "lower rlmm.config.remote.log.metadata.topic.replication.factor";
        rig.until_problem(1, advice).await;
        assert!(rig.lines.with(advice).iter().any(|line| line.contains("WARN") || line.contains("ERROR")));
        rig.until_copy_lag(1, 3).await;
        assert_eq!(rig.local_segments(1), [0, 3, 6, 9]);
    });
}

/// KAFKA-15859: the leadership moves during a remote ListOffsets. The request gets a response.
#[test]
fn list_offsets_returns_when_the_leadership_moves() {
    with_tiering(&[], async |rig| {
        rig.create_offloaded(&BROKERS).await;
        rig.inject(Some(Method::Get), ".log", Effect::Delay(ms(1500)));
        let began = Instant::now();
        let (listed, ()) = tokio::join!(rig.list_offsets(EPOCH + 4), async {
            rig.until_requests(Method::Get, ".log", 1).await;
            rig.elect(2).await;
        });
        assert_eq!(listed, Err(ErrorCode::NotLeaderOrFollower));
        assert!(began.elapsed() < ms(5000), "{:?}", began.elapsed());
        rig.heal_store();
        assert_eq!(rig.offset(EPOCH + 4).await, 4);
    });
}

/// Aiven #820: an upload hangs without an error. It times out, shows as copy lag, and is retried.
#[test]
fn a_hanging_upload_times_out_and_is_retried() {
    with_tiering(&[], async |rig| {
        rig.inject(Some(Method::PutPart), "", Effect::Hang);
        rig.create(&BROKERS, &[EVICT]).await;
        rig.produce(10).await;
        rig.until_problem(1, "no response within remote.storage.request.timeout.ms (2000)").await;
        rig.until_copy_lag(1, 3).await;
        rig.heal_store();
        rig.until_store_has(&THREE_SEGMENTS).await;
        rig.until_copy_lag(1, 0).await;
        rig.until_healthy(1).await;
    });
}

/// Aiven #596, #481: a partition stops deleting local segments. That is reported, and the task recovers without a restart.
#[test]
fn a_stalled_eviction_is_reported_and_recovers() {
    with_tiering(&[], async |rig| {
        rig.inject(Some(Method::Size), "", Effect::Hang);
        rig.create(&BROKERS, &[EVICT]).await;
        rig.produce(10).await;
        for id in BROKERS {
            rig.until_problem(id, "Failed to delete local or remote segments of t-0").await;
            assert_eq!(rig.local_segments(id), [0, 3, 6, 9]);
        }
        assert_eq!(rig.offset(LATEST_TIERED).await, 8, "uploads do not wait for evictions");
        rig.heal_store();
        rig.until_local_start(&BROKERS, 9).await;
        rig.until_healthy(1).await;
    });
}

/// Aiven #404, #584: the store is slower than the fetch wait. The download outlives the request, and serves the retry.
#[test]
fn a_slow_download_serves_the_next_fetch() {
    with_tiering(&[], async |rig| {
        rig.create_offloaded(&[1]).await;
        rig.inject(Some(Method::Get), ".log", Effect::Delay(ms(1200)));
        let began = Instant::now();
        assert!(rig.fetch(0, 500).await.unwrap().offsets.is_empty());
        assert!(began.elapsed() < ms(700), "{:?}", began.elapsed());
        assert_eq!(rig.fetch_some(0).await.unwrap().offsets, [0, 1, 2]);
        let downloads = rig.requests(Method::Get, &rig.key(0, ".log").unwrap());
        assert_eq!(downloads.iter().map(|(_, range)| range.end - range.start).sum::<u64>(), 3 * BATCH_BYTES);
    });
}

/// Aiven #697: the leader is killed during a multipart upload. The next leader aborts it.
#[test]
fn the_next_leader_aborts_an_abandoned_multipart_upload() {
    with_tiering(&[], async |rig| {
        rig.inject(Some(Method::CompleteUpload), "", Effect::Hang);
        rig.create(&BROKERS, &[EVICT]).await;
        rig.produce(10).await;
        rig.until_requests(Method::CompleteUpload, "", 1).await;
        rig.kill(1).await;
        assert_eq!(rig.store.open_uploads(), 1);
        rig.heal_store();
        rig.until_store_has(&THREE_SEGMENTS).await;
        rig.until_local_start(&[2, 3], 9).await;
        rig.assert_log(0..10).await;
    });
}

/// Redpanda #8959: the broker restarts between a segment and its manifest, and nothing is produced afterwards. The upload completes.
#[test]
fn an_interrupted_upload_completes_without_further_writes() {
    with_tiering(&[], async |rig| {
        rig.inject(Some(Method::Put), ".rsm-manifest", Effect::Hang);
        rig.create(&[1], &[EVICT]).await;
        rig.produce(4).await;
        rig.until_requests(Method::Put, ".rsm-manifest", 1).await;
        rig.lose_power(1).await;
        assert!(rig.key(0, ".log").is_some() && rig.key(0, ".rsm-manifest").is_none());
        rig.heal_store();
        rig.start(1).await;
        // No client request opens the log.
        rig.until_local_start(&[1], 3).await;
        rig.until_store_has(&[(0, 2)]).await;
        rig.assert_log(0..4).await;
    });
}

/// Redpanda #15422: a segment is deleted under a reader. The consumer receives OFFSET_OUT_OF_RANGE, and no storage error.
#[test]
fn a_segment_deleted_under_a_reader_is_out_of_range() {
    with_tiering(&[], async |rig| {
        rig.create_offloaded(&[1]).await;
        rig.inject(Some(Method::Get), ".log", Effect::Delay(ms(1800)));
        let (fetched, ()) = tokio::join!(rig.fetch_some(0), async {
            rig.until_requests(Method::Get, ".log", 1).await;
            rig.delete_records(3).await;
            rig.until_store_has(&THREE_SEGMENTS[1..]).await;
        });
        assert_eq!(fetched, Err(ErrorCode::OffsetOutOfRange));
        rig.heal_store();
        sleep(ms(2500)).await;
        assert_eq!(rig.lines.with("Failed to read"), [""; 0]);
        rig.assert_log(3..10).await;
    });
}

/// Redpanda #15422: the segment that a reader chose is gone, and another one has its records. The reader looks them up again.
#[test]
fn a_reader_falls_back_to_another_copy() {
    // Offset 7 is in the segments that end at 8 and at 9, and the reader may prefer either.
    for lost_end in [8, 9] {
        with_tiering(&[], async |rig| {
            upload_overlapping_segments(rig).await;
            let logs = rig.store.keys().into_iter().filter(|key| key.ends_with(".log"));
            let (key, _) = logs.zip(rig.remote_segments()).find(|(_, it)| it.1 == lost_end).unwrap();
            rig.store.set_object(&key, None);
            assert_eq!(rig.fetch_some(7).await.unwrap().offsets[0], 7);
        });
    }
}

/// Redpanda #29674, #14484: tiering is only partly enabled. A broker deletes no local segment that it cannot read from the store.
#[test]
fn nothing_is_evicted_without_a_readable_remote_copy() {
    with_tiering(&[], async |rig| {
        rig.stop(3).await;
        rig.hosts[&3].properties.lock().push("remote.log.storage.system.enable=false");
        rig.start(3).await;
        rig.create(&BROKERS, &[]).await;
        rig.produce(10).await;
        rig.until_offset(LATEST_TIERED, 8).await;
        rig.store.set_object(&rig.key(3, ".log").unwrap(), None);
        rig.inject(Some(Method::Get), "", Effect::Fail);
        rig.alter(&[EVICT]).await.unwrap();
        run_tasks().await;
        assert_eq!(BROKERS.map(|id| rig.local_segments(id)), [[0, 3, 6, 9]; 3]);

        // The leader uploads the lost segment again before it evicts it.
        rig.heal_store();
        rig.until_local_start(&[1, 2], 9).await;
        assert_eq!(rig.remote_segments(), THREE_SEGMENTS);
        rig.assert_log(0..10).await;
        rig.until_problem(3, "remote.log.storage.system.enable is false").await;
        assert_eq!(rig.local_segments(3), [0, 3, 6, 9]);
        rig.elect(3).await;
        rig.assert_log(0..10).await;
    });
}

/// Redpanda #8331: SIGTERM arrives during an upload and a download. The shutdown does not wait for the store.
#[test]
fn a_graceful_shutdown_does_not_wait_for_the_store() {
    with_tiering(&["remote.storage.request.timeout.ms=600000"], async |rig| {
        rig.create_offloaded(&BROKERS).await;
        rig.inject(None, ".log", Effect::Hang);
        rig.produce(3).await;
        rig.until_requests(Method::CreateUpload, "", 4).await;
        assert!(rig.fetch(0, 100).await.unwrap().offsets.is_empty());
        let began = Instant::now();
        rig.stop(1).await;
        assert!(began.elapsed() < ms(3000), "{:?}", began.elapsed());
    });
}

/// Redpanda #10566: the disk fills, then frees. The cache is in memory, so remote reads continue, and writes and uploads resume.
#[test]
fn remote_reads_continue_on_a_full_disk_and_uploads_resume() {
    with_tiering(&[], async |rig| {
        rig.create_offloaded(&[1]).await;
        let disk = &rig.hosts[&1].disk;
        disk.set_capacity(Some(0));
        let rejected = produce(&mut rig.client(1).await, "t", -1).await;
        assert!(rejected.is_err(), "{rejected:?}");
        rig.assert_log(0..10).await;
        disk.set_capacity(None);
        run_tasks().await;
        rig.produce(3).await;
        rig.until_local_start(&[1], 12).await;
        rig.assert_log(0..13).await;
    });
}

/// An upload needs two records in `__remote_log_metadata`, whose replicas are on the same full disks.
#[test]
fn disks_that_are_all_full_drain_into_the_store() {
    with_tiering(&[], async |rig| {
        rig.create(&BROKERS, &[EVICT]).await;
        rig.inject(None, "", Effect::Hang);
        rig.produce(10).await;
        for host in rig.hosts.values() {
            host.disk.set_capacity(Some(host.disk.used()));
        }
        rig.heal_store();
        rig.until_local_start(&BROKERS, 9).await;
        rig.assert_log(0..10).await;
    });
}

/// KIP-405, KIP-1005, KIP-1023: ListOffsets returns the bounds of the tiers, and searches both by timestamp.
#[test]
fn list_offsets_covers_both_tiers() {
    with_tiering(&[], async |rig| {
        let bounds = async || {
            let mut offsets = Vec::new();
            for timestamp in [EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD, LATEST] {
                offsets.push(rig.offset(timestamp).await);
            }
            offsets
        };
        rig.create(&[1], &["remote.storage.enable=false"]).await;
        rig.produce(2).await;
        assert_eq!(bounds().await, [0, 0, -1, -1, 2]);
        rig.alter(&["remote.storage.enable=true", &bytes_of("local.retention.bytes", 4)]).await.unwrap();
        rig.until_offset(EARLIEST_PENDING_UPLOAD, 0).await;
        assert_eq!(bounds().await, [0, 0, -1, 0, 2]);
        rig.produce(8).await;
        rig.until_local_start(&[1], 6).await;
        rig.until_offset(LATEST_TIERED, 8).await;
        assert_eq!(bounds().await, [0, 6, 8, 9, 10]);
        for offset in 0..10 {
            assert_eq!(rig.list_offsets(EPOCH + offset).await, Ok((offset, 0)));
        }
        assert_eq!((rig.offset(0).await, rig.offset(EPOCH + 10).await), (0, -1));
    });
}

/// KIP-405: a new follower and one with a wiped disk copy only the leader's local segments, and can then lead.
#[test]
fn an_empty_follower_copies_only_the_local_segments() {
    with_tiering(&[], async |rig| {
        rig.create(&[1, 2], &[&bytes_of("local.retention.bytes", 4)]).await;
        rig.produce(10).await;
        rig.until_local_start(&[1, 2], 6).await;
        rig.stop(2).await;
        rig.hosts[&2].disk.remove_dir_all(Path::new("/data")).unwrap();
        // The store is not needed, and the followers cannot evict what they copy.
        rig.inject(None, "", Effect::Fail);
        rig.start(2).await;
        rig.reassign("t", &BROKERS).await;
        for id in [2, 3] {
            rig.until_isr_has(id).await;
            assert_eq!(rig.local_segments(id)[0], 6);
        }
        rig.heal_store();
        for id in [2, 3] {
            rig.elect(id).await;
            rig.assert_log(0..10).await;
        }
    });
}

/// KIP-1023: with `follower.fetch.last.tiered.offset.enable`, an empty follower skips all uploaded segments.
#[test]
fn an_empty_follower_can_skip_all_uploaded_segments() {
    with_tiering(&["follower.fetch.last.tiered.offset.enable=true"], async |rig| {
        rig.create(&[1], &[]).await;
        rig.produce(10).await;
        rig.until_offset(LATEST_TIERED, 8).await;
        rig.until_healthy(1).await;
        rig.elect(2).await;
        assert_eq!((rig.local_segments(1), rig.local_segments(2)), (vec![0, 3, 6, 9], vec![9]));
        rig.assert_log(0..10).await;
    });
}

#[test]
fn an_empty_follower_copies_the_uploaded_segments_while_the_store_fails() {
    with_tiering(&["follower.fetch.last.tiered.offset.enable=true"], async |rig| {
        rig.create(&[1], &[]).await;
        rig.produce(10).await;
        rig.until_offset(LATEST_TIERED, 8).await;
        rig.until_healthy(1).await;
        rig.inject(None, "", Effect::Fail);
        rig.until_problem(1, "").await;
        rig.reassign("t", &[2]).await;
        assert_eq!(rig.local_segments(2).first(), Some(&0));
        rig.assert_log(0..10).await;
    });
}

/// KIP-405: DeleteRecords moves the log start offset into a remote segment, and the segments below it are deleted.
#[test]
fn delete_records_removes_remote_segments() {
    with_tiering(&[], async |rig| {
        rig.create_offloaded(&BROKERS).await;
        rig.delete_records(4).await;
        assert_eq!(rig.fetch_some(3).await, Err(ErrorCode::OffsetOutOfRange));
        assert_eq!(rig.offset(EPOCH).await, 4);
        rig.until_store_has(&THREE_SEGMENTS[1..]).await;
        rig.elect(2).await;
        rig.assert_log(4..10).await;
        rig.delete_records(10).await;
        rig.until_store_has(&[]).await;
    });
}

/// KIP-950: tiering is turned off only with `remote.log.delete.on.disable`, which deletes the objects. It can be turned on again.
#[test]
fn disabling_tiering_deletes_the_remote_segments() {
    with_tiering(&[], async |rig| {
        rig.create_offloaded(&BROKERS).await;
        assert_eq!(rig.alter(&["remote.storage.enable=false"]).await, Err(ErrorCode::InvalidConfig));
        rig.assert_log(0..10).await;
        rig.alter(&["remote.storage.enable=false", "remote.log.delete.on.disable=true"]).await.unwrap();
        rig.until_store_has(&[]).await;
        rig.assert_log(9..10).await;
        assert!(!rig.lines.with("from 0 to 9. Other replicas delete").is_empty());
        rig.alter(&["remote.storage.enable=true"]).await.unwrap();
        rig.produce(3).await;
        rig.until_local_start(&BROKERS, 12).await;
        rig.assert_log(9..13).await;
    });
}

/// KIP-950: with `remote.log.copy.disable`, nothing is uploaded and the remote records stay readable.
#[test]
fn disabling_copies_keeps_remote_records_readable() {
    with_tiering(&[], async |rig| {
        rig.create_offloaded(&[1]).await;
        assert_eq!(rig.alter(&["remote.log.copy.disable=true"]).await, Err(ErrorCode::InvalidConfig));
        rig.alter(&["remote.log.copy.disable=true", "local.retention.bytes=-2"]).await.unwrap();
        rig.produce(3).await;
        run_tasks().await;
        assert_eq!(rig.remote_segments(), THREE_SEGMENTS);
        rig.assert_log(0..13).await;
        rig.alter(&["remote.log.copy.disable=false"]).await.unwrap();
        rig.until_offset(LATEST_TIERED, 11).await;
    });
}

/// KIP-1241: a segment is uploaded once it has reached either copy lag.
#[test]
fn the_copy_lag_delays_uploads() {
    with_tiering(&[], async |rig| {
        rig.create(&[1], &["remote.copy.lag.ms=3600000", &bytes_of("remote.copy.lag.bytes", 5)]).await;
        rig.produce(10).await;
        rig.until_offset(LATEST_TIERED, 2).await;
        run_tasks().await;
        assert_eq!(rig.remote_segments(), [(0, 2)]);
        rig.hosts[&1].clock.jump(3_600_000);
        rig.until_store_has(&THREE_SEGMENTS).await;
    });
}

/// KIP-956: uploads and remote reads keep to their rates, and local reads are not throttled.
#[test]
fn copies_and_fetches_keep_to_their_rates() {
    let rates = [
        "remote.log.manager.copy.max.bytes.per.second=810",
        "remote.log.manager.fetch.max.bytes.per.second=810",
    ];
    with_tiering(&rates, async |rig| {
        rig.create(&[1], &[EVICT]).await;
        // Six segments take six seconds, less the burst of one second and the last request.
        let (began, expected) = (Instant::now(), ms(3900)..ms(8000));
        rig.produce(19).await;
        rig.until_offset(LATEST_TIERED, 17).await;
        assert!(expected.contains(&began.elapsed()), "{:?}", began.elapsed());
        rig.until_local_start(&[1], 18).await;
        let began = Instant::now();
        rig.assert_log(0..19).await;
        assert!(expected.contains(&began.elapsed()), "{:?}", began.elapsed());
        assert_eq!(rig.fetch(18, 0).await.unwrap().offsets, [18]);
    });
}

/// The objects of a deleted topic are deleted, also if its only replica is down and has left an upload open.
#[test]
fn deleting_a_topic_deletes_its_objects() {
    with_tiering(&[], async |rig| {
        rig.create_offloaded(&[1]).await;
        rig.inject(Some(Method::CompleteUpload), "", Effect::Hang);
        rig.produce(3).await;
        rig.until_requests(Method::CompleteUpload, "", 4).await;
        rig.stop(1).await;
        let request =
            DeleteTopicsRequest::default().with_topic_names(vec![name("t")]).with_timeout_ms(20_000);
        assert_eq!(rig.client(2).await.call(5, &request).await.unwrap().responses[0].error_code, 0);
        rig.until_store_has(&[]).await;
        rig.until("the deletion is logged", async || !rig.lines.with("whose topic was deleted").is_empty())
            .await;
    });
}

/// The coordinator moves during the last round of a deletion. The next one finishes it, and the old one reports no failure.
#[test]
fn a_new_coordinator_takes_over_a_deletion_without_a_problem() {
    with_tiering(&["rlmm.config.remote.log.metadata.topic.min.isr=1"], async |rig| {
        rig.create_offloaded(&[1]).await;
        rig.reassign(METADATA_TOPIC, &[2, 3]).await;
        let old = rig.leader_of(METADATA_TOPIC).await;
        let new = if old == 2 { 3 } else { 2 };
        rig.inject(Some(Method::List), "/0", Effect::Delay(ms(600)));
        let request =
            DeleteTopicsRequest::default().with_topic_names(vec![name("t")]).with_timeout_ms(20_000);
        assert_eq!(rig.client(2).await.call(5, &request).await.unwrap().responses[0].error_code, 0);
        // Each round lists the partition and takes 0.8 s. The sixth is the last, because it starts after twice the timeout of the store.
        rig.until_requests(Method::List, "/0", rig.requests(Method::List, "/0").len() + 6).await;
        rig.reassign(METADATA_TOPIC, &[new]).await;
        rig.heal_store();
        run_tasks().await;
        let is_finished = || !rig.lines.with("whose topic was deleted").is_empty();
        assert!(!is_finished(), "the old coordinator finished before the move");
        assert_eq!(rig.replicas(old).tiering_problem(), None);
        rig.until("the deletion is logged", async || is_finished()).await;
        rig.until_store_has(&[]).await;
    });
}

/// A consumer with `fetch.max.wait.ms=0` receives remote records, because `remote.fetch.max.wait.ms` applies to them.
#[test]
fn a_fetch_without_a_wait_returns_remote_records() {
    with_tiering(&[], async |rig| {
        rig.create_offloaded(&[1]).await;
        rig.inject(Some(Method::Get), "", Effect::Delay(ms(50)));
        assert_eq!(rig.fetch(0, 0).await.unwrap().offsets, [0, 1, 2]);
    });
}

/// An outage of the store delays neither produces nor local reads, and no local segment is deleted during it.
#[test]
fn a_store_outage_affects_only_remote_reads() {
    with_tiering(&[], async |rig| {
        rig.create_offloaded(&BROKERS).await;
        rig.inject(None, "", Effect::Hang);
        rig.produce(3).await;
        rig.until_problem(1, "Remote storage is unavailable").await;
        let (remote, ()) = tokio::join!(rig.fetch_some(0), async {
            let began = Instant::now();
            rig.produce(3).await;
            assert_eq!(rig.consume(9).await, Vec::from_iter(9..16));
            assert!(began.elapsed() < ms(500), "{:?}", began.elapsed());
        });
        assert_eq!(remote, Err(ErrorCode::KafkaStorageError));
        assert_eq!(BROKERS.map(|id| rig.local_segments(id)), [[9, 12, 15]; 3]);
        rig.heal_store();
        rig.until_local_start(&BROKERS, 15).await;
        rig.assert_log(0..16).await;
        rig.until_healthy(1).await;
    });
}

/// A missing or corrupt object fails the read with KAFKA_STORAGE_ERROR and a log line that names it, until it is restored.
#[test]
fn a_missing_or_corrupt_object_fails_the_read_and_is_named() {
    with_tiering(&[], async |rig| {
        rig.create_offloaded(&[1]).await;
        let keys = [0, 3].map(|offset| rig.key(offset, ".log").unwrap());
        let originals = keys.each_ref().map(|key| rig.store.object(key));
        let mut corrupt = originals[1].clone().unwrap().to_vec();
        corrupt[100] ^= 1;
        rig.store.set_object(&keys[0], None);
        rig.store.set_object(&keys[1], Some(corrupt.into()));
        for (offset, key, problem) in [(0, &keys[0], "is missing"), (3, &keys[1], "is corrupt")] {
            assert_eq!(rig.fetch_some(offset).await, Err(ErrorCode::KafkaStorageError));
            let lines = rig.lines.with(&format!("s3://bucket/{key} {problem}"));
            assert!(lines.len() == 1 && lines[0].contains("ERROR"), "{:?}", rig.lines.with("remote"));
        }
        assert_eq!(rig.consume(6).await, [6, 7, 8, 9]);
        keys.iter().zip(originals).for_each(|(key, object)| rig.store.set_object(key, object));
        rig.assert_log(0..10).await;
    });
}

/// Kafka's corrupt checkpoint scenario: the leader epochs of remote records are restored from the remote metadata.
#[test]
fn a_lost_leader_epoch_checkpoint_is_restored() {
    with_tiering(&[], async |rig| {
        rig.create(&[1], &[EVICT]).await;
        rig.produce(4).await;
        rig.stop(1).await;
        rig.start(1).await;
        rig.produce(6).await;
        rig.until_local_start(&[1], 9).await;
        let epochs = [rig.list_offsets(EPOCH).await, rig.list_offsets(EPOCH + 4).await];
        assert_ne!(epochs[0].unwrap().1, epochs[1].unwrap().1);
        rig.stop(1).await;
        let (disk, path) = (&rig.hosts[&1].disk, rig.epoch_checkpoint(1));
        disk.remove_file(&path).unwrap();
        rig.start(1).await;
        rig.assert_log(0..10).await;
        assert_eq!([rig.list_offsets(EPOCH).await, rig.list_offsets(EPOCH + 4).await], epochs);
        let has_first_epoch = |file: Vec<u8>| String::from_utf8_lossy(&file).contains("\n0 0\n");
        rig.until("the checkpoint is written", async || {
            read_file(disk, &path, 4096).is_ok_and(has_first_epoch)
        })
        .await;
        assert_eq!(rig.remote_segments(), THREE_SEGMENTS);
    });
}

#[test]
fn consumers_that_stop_reading_lose_the_memory_that_other_remote_reads_wait_for() {
    with_tiering(&["memory.limit.bytes=134217728", "remote.storage.chunk.bytes=1048576"], async |rig| {
        rig.create(&[1], &[EVICT, "internal.segment.bytes=1000000"]).await;
        let mut batch = BatchBuilder::new(0);
        batch.append(EPOCH, None, Some(&vec![7; 900_000]));
        let data = PartitionProduceData::default().with_records(Some(batch.finish().into()));
        let topic = TopicProduceData::default().with_name(name("t")).with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(9000).with_topic_data(vec![topic]);
        for _ in 0..2 {
            assert_eq!(rig.call(9, &request).await.responses[0].partition_responses[0].error_code, 0);
        }
        rig.until_local_start(&[1], 1).await;
        let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_topic(name("t")).with_partitions(vec![partition]);
        let fetch = FetchRequest::default().with_max_wait_ms(500).with_min_bytes(1).with_topics(vec![topic]);
        let is_evicted = || !rig.lines.with("the client stopped reading records").is_empty();
        let mut stopped = Vec::new();
        for count in 0..16 {
            assert!(count > 8 || !is_evicted(), "a client may pause while no other read waits");
            let mut client = rig.client(1).await;
            client.send(12, &fetch).await.unwrap();
            stopped.push(client);
            sleep(ms(3000)).await;
        }
        assert!(is_evicted());
        // A stopped client is noticed within 2 s, which is longer than one fetch waits.
        let (mut client, began) = (rig.client(1).await, tokio::time::Instant::now());
        let records = loop {
            let partition = client.call(12, &fetch).await.unwrap().responses.remove(0).partitions.remove(0);
            assert!(partition.error_code == 0 && began.elapsed() < ms(2600), "{}", partition.error_code);
            if let Some(records) = partition.records.filter(|it| !it.is_empty()) {
                break records;
            }
        };
        assert!(records.len() > 900_000);
    });
}
