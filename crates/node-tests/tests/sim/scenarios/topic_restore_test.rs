//! Deletes and restores topics while nodes stop, lose power and fail over.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::path::Path;

use futures_util::future::{join, join_all};
use tokio::time::{Instant, sleep, timeout};

use super::scenario::{BROKERS, Scenario, ms, name, outcome, with_properties};
use super::tiered_rig::{Rig, with_tiering};
use crate::admin::deleted_topics::{self, RestoreOptions};
use crate::env::Disk as _;
use crate::metadata::NO_LEADER;
use crate::quorum::OBSERVER_TASK;
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{DeleteTopicsRequest, FetchRequest, ProduceRequest};
use crate::schema::messages::restore_topic::RestoreTopicRequest;
use crate::types::{ErrorCode, NodeId, Offset};
use crate::wire::batch::batches;
use crate::wire::records::{BatchBuilder, Records};

const GRACE: &str = "topic.deletion.grace.ms=120000";
const GRACE_MS: u64 = 120_000;
const CONTROLLER: NodeId = 4;

/// The acknowledged value at each offset.
type Acked = BTreeMap<Offset, String>;

/// A scenario with the operations that these tests need.
struct Cluster<'a>(&'a Scenario);

impl Deref for Cluster<'_> {
    type Target = Scenario;

    fn deref(&self) -> &Scenario {
        self.0
    }
}

impl Cluster<'_> {
    async fn eventually<T>(&self, what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
        let deadline = Instant::now() + ms(60_000);
        loop {
            if let Some(value) = Box::pin(poll()).await {
                return value;
            }
            let running = self.hosts.keys().find(|id| self.is_running(**id));
            assert!(Instant::now() < deadline, "timed out: {what}\n{:?}", running.map(|id| self.image(*id)));
            sleep(ms(50)).await;
        }
    }

    fn running_broker(&self) -> NodeId {
        BROKERS.into_iter().find(|id| self.is_running(*id)).unwrap()
    }

    fn running_leader(&self, topic: &str) -> Option<NodeId> {
        let leader = self.image(self.running_broker()).topics().partition(topic, 0)?.leader;
        self.is_running(leader).then_some(leader)
    }

    /// Sends one record with acks=all to `broker`.
    async fn write_at(&self, broker: NodeId, topic: &'static str, value: &str) -> Result<Offset, ErrorCode> {
        let mut batch = BatchBuilder::new(0);
        batch.append(0, None, Some(value.as_bytes()));
        let data = PartitionProduceData::default().with_records(Some(batch.finish().into()));
        let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(5000).with_topic_data(vec![topic]);
        let response = self.client(broker).await.call(9, &request).await.unwrap();
        let partition = &response.responses[0].partition_responses[0];
        outcome(partition.error_code, partition.base_offset)
    }

    async fn write(&self, topic: &'static str, count: usize, acked: &mut Acked) {
        for _ in 0..count {
            let value = format!("{topic} {}", self.hosts[&1].clock.elapsed());
            let written = async || self.write_at(self.running_leader(topic)?, topic, &value).await.ok();
            let offset = self.eventually("a record is acknowledged", written).await;
            assert_eq!(acked.insert(offset, value), None, "offset {offset} was acknowledged twice");
        }
    }

    async fn read(&self, topic: &'static str) -> Option<Acked> {
        let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
        let wanted = FetchTopic::default().with_topic(name(topic)).with_partitions(vec![partition]);
        let request = FetchRequest::default().with_topics(vec![wanted]);
        let response = self.client(self.running_leader(topic)?).await.call(12, &request).await.unwrap();
        let mut values = Acked::new();
        for batch in batches(response.responses[0].partitions[0].records.as_deref()?).map(Result::unwrap) {
            for record in Records::of(&batch).unwrap().map(Result::unwrap) {
                let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
                values.insert(record.offset(batch.header().base_offset()), value);
            }
        }
        Some(values)
    }

    /// Checks that the topic takes a record, has every acknowledged one, and gets a full ISR with equal logs.
    async fn assert_intact(&self, topic: &'static str, acked: &mut Acked) {
        self.write(topic, 1, acked).await;
        let last = *acked.last_key_value().unwrap().0;
        let read = async || self.read(topic).await.filter(|values| values.contains_key(&last));
        let mut values = self.eventually("the last record is served", read).await;
        values.retain(|offset, _| acked.contains_key(offset));
        assert_eq!(values, *acked);
        let is_complete = |id| {
            let in_sync = self.image(id).topics().partition(topic, 0).is_some_and(|it| it.isr.len() == 3);
            in_sync && self.replicas(id).partition(topic, 0).is_ok_and(|it| it.log_offsets() == (0, last + 1))
        };
        self.eventually("the ISR is full", async || BROKERS.into_iter().all(is_complete).then_some(())).await;
        assert_eq!(self.directories("-stray"), [0; 3]);
    }

    async fn delete(&self, topic: &'static str) {
        let request =
            DeleteTopicsRequest::default().with_topic_names(vec![name(topic)]).with_timeout_ms(25_000);
        let response = self.client(self.running_broker()).await.call(5, &request).await.unwrap();
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    }

    async fn restore_or_purge(&self, new_name: &str, purge: bool) -> Result<(), ErrorCode> {
        let request = RestoreTopicRequest {
            name: "t".to_owned(),
            new_name: new_name.to_owned(),
            purge,
            timeout_ms: 25_000,
            ..Default::default()
        };
        outcome(self.client(self.running_broker()).await.call(0, &request).await.unwrap().error_code, ())
    }

    async fn restore_as(&self, new_name: &str) {
        assert_eq!(self.restore_or_purge(new_name, false).await, Ok(()));
    }

    /// The number of log directories on each broker whose names end with `suffix`.
    fn directories(&self, suffix: &str) -> [usize; 3] {
        let list = |id| self.hosts[&id].disk.list(Path::new("/data")).unwrap();
        BROKERS.map(|id| list(id).iter().filter(|entry| entry.name.ends_with(suffix)).count())
    }

    async fn until_kept(&self, counts: [usize; 3]) {
        let what = format!("the brokers keep {counts:?} logs");
        self.eventually(&what, async || (self.directories("-kept") == counts).then_some(())).await;
    }

    async fn power_cycle_all(&self) {
        join_all(self.hosts.keys().map(|id| self.lose_power(*id))).await;
        join_all(self.hosts.keys().map(|id| self.start(*id))).await;
    }
}

/// Runs `script` with the topic `t`, which has five records on brokers 1 to 3.
fn with_topic(
    controllers: &[NodeId],
    properties: &[&'static str],
    script: impl AsyncFnOnce(&Cluster<'_>, &mut Acked),
) {
    with_properties(controllers, &[&[GRACE], properties].concat(), async |scenario| {
        let cluster = &Cluster(scenario);
        cluster.create_topic("t", &BROKERS).await;
        let registered =
            async || (cluster.image(1).controllers().iter().count() == controllers.len()).then_some(());
        cluster.eventually("the controllers register", registered).await;
        let mut acked = Acked::new();
        cluster.write("t", 5, &mut acked).await;
        Box::pin(script(cluster, &mut acked)).await;
    });
}

#[test]
fn a_topic_that_is_deleted_under_load_returns_with_every_acknowledged_record() {
    with_topic(&BROKERS, &[], async |cluster, acked| {
        for pause in [0, 7, 300] {
            let leader = cluster.running_leader("t").unwrap();
            let load = async {
                let value = format!("under load {pause}");
                while let Ok(offset) = cluster.write_at(leader, "t", &value).await {
                    acked.insert(offset, value.clone());
                }
            };
            let deletion = async {
                sleep(ms(100)).await;
                cluster.delete("t").await;
            };
            join(load, deletion).await;
            sleep(ms(pause)).await;
            cluster.restore_as("").await;
            cluster.assert_intact("t", acked).await;
        }
    });
}

#[test]
fn the_check_after_a_restore_waits_for_a_leader_whose_metadata_lags() {
    with_topic(&[CONTROLLER], &[], async |cluster, _| {
        cluster.delete("t").await;
        cluster.until_kept([1; 3]).await;
        cluster.tasks(1).pause_task(OBSERVER_TASK);
        let admin = cluster.admin(2).await;
        let restored = deleted_topics::restore(&admin, "t", &RestoreOptions::default()).await.unwrap();
        assert_eq!(cluster.state(2, "t").0, 1);
        let catch_up = async {
            sleep(ms(500)).await;
            cluster.tasks(1).resume();
        };
        let (notes, ()) = join(deleted_topics::restore_notes(&admin, &restored), catch_up).await;
        assert!(notes.iter().all(|note| !note.contains("hanging")), "{notes:?}");
    });
}

#[test]
fn a_deleted_topic_survives_restarts_failovers_and_snapshots() {
    with_topic(&BROKERS, &["metadata.log.max.record.bytes.between.snapshots=1"], async |cluster, acked| {
        cluster.delete("t").await;
        assert_eq!(cluster.write_at(1, "t", "rejected").await, Err(ErrorCode::UnknownTopicOrPartition));
        // Every node restarts, so the active controller fails over at least once.
        for id in BROKERS {
            sleep(ms(3000)).await;
            cluster.stop(id).await;
            cluster.start(id).await;
        }
        let snapshots = cluster.hosts[&1].disk.list(Path::new("/data/__cluster_metadata-0")).unwrap();
        assert!(snapshots.iter().any(|file| file.name.ends_with(".checkpoint")));
        cluster.until_kept([1; 3]).await;
        cluster.restore_as("").await;
        cluster.assert_intact("t", acked).await;
    });
}

#[test]
fn a_broker_that_misses_the_deletion_or_the_restore_keeps_its_log() {
    let cases = [(true, false), (false, true), (true, true)];
    for ((misses_deletion, misses_restore), new_name) in
        cases.into_iter().flat_map(|it| [(it, "t"), (it, "u")])
    {
        with_topic(&[CONTROLLER], &[], async |cluster, acked| {
            let marker = |topic: &str| Path::new("/data").join(format!("{topic}-0/marker"));
            crate::env::disk::replace_file(&cluster.hosts[&1].disk, &marker("t"), b"").unwrap();
            if misses_deletion {
                cluster.lose_power(1).await;
            }
            cluster.delete("t").await;
            if !misses_deletion {
                cluster.stop(1).await;
            } else if !misses_restore {
                cluster.start(1).await;
                cluster.until_kept([1; 3]).await;
            }
            let mut reused = Acked::new();
            cluster.restore_as(new_name).await;
            cluster.write(new_name, 2, acked).await;
            if misses_restore {
                cluster.start(1).await;
            }
            cluster.assert_intact(new_name, acked).await;
            assert!(cluster.hosts[&1].disk.exists(&marker(new_name)), "the log was fetched again");
            if new_name != "t" {
                cluster.create_topic("t", &BROKERS).await;
                cluster.assert_intact("t", &mut reused).await;
                assert_eq!(reused.keys().collect::<Vec<_>>(), [&0]);
            }
        });
    }
}

#[test]
fn a_replica_that_lacks_records_does_not_lead_a_restored_partition() {
    with_topic(&[CONTROLLER], &[], async |cluster, acked| {
        cluster.stop(1).await;
        cluster.write("t", 3, acked).await;
        cluster.delete("t").await;
        cluster.start(1).await;
        cluster.stop(2).await;
        cluster.stop(3).await;
        cluster.restore_as("").await;
        sleep(ms(10_000)).await;
        assert_eq!(cluster.state(1, "t").0, NO_LEADER);
        join_all([2, 3].map(|id| cluster.start(id))).await;
        cluster.assert_intact("t", acked).await;
    });
}

#[test]
fn a_leader_that_loses_unsynced_records_before_the_restore_does_not_lead() {
    with_topic(&[CONTROLLER], &["acks.all.durability=replicated"], async |cluster, acked| {
        cluster.write("t", 20, acked).await;
        cluster.lose_power(1).await;
        cluster.delete("t").await;
        cluster.start(1).await;
        cluster.restore_as("").await;
        assert_ne!(cluster.state(1, "t").0, 1);
        cluster.assert_intact("t", acked).await;
    });
}

#[test]
fn a_power_loss_of_the_whole_cluster_during_a_deletion_or_a_restore_loses_nothing() {
    with_topic(&BROKERS, &[], async |cluster, acked| {
        let mut outcomes = BTreeSet::new();
        for delay in [1, 3, 5, 8, 12, 17, 25, 40, 200] {
            let _interrupted = timeout(ms(delay), cluster.delete("t")).await;
            cluster.power_cycle_all().await;
            outcomes.insert(cluster.image(1).has_deleted_topics());
            let _interrupted = timeout(ms(delay), cluster.restore_or_purge("", false)).await;
            cluster.power_cycle_all().await;
            if cluster.image(1).has_deleted_topics() {
                cluster.restore_as("").await;
            }
            cluster.assert_intact("t", acked).await;
        }
        assert_eq!(outcomes.len(), 2, "some deletions must be lost, and some committed");
    });
}

#[test]
fn a_reused_name_and_the_restored_topic_keep_their_own_records() {
    with_topic(&[CONTROLLER], &[], async |cluster, acked| {
        cluster.kill(3).await;
        cluster.delete("t").await;
        cluster.create_topic("t", &BROKERS).await;
        let mut reused = Acked::new();
        cluster.write("t", 9, &mut reused).await;
        assert_eq!(cluster.restore_or_purge("", false).await, Err(ErrorCode::TopicAlreadyExists));
        cluster.restore_as("u").await;
        cluster.start(3).await;
        cluster.assert_intact("u", acked).await;
        cluster.power_cycle_all().await;
        cluster.assert_intact("t", &mut reused).await;
        cluster.assert_intact("u", acked).await;
    });
}

#[test]
fn expiry_removes_the_logs_under_any_controller_and_on_a_broker_that_was_down() {
    with_topic(&BROKERS, &[], async |cluster, _| {
        cluster.delete("t").await;
        let deleted_at = Instant::now();
        cluster.until_kept([1; 3]).await;
        for id in BROKERS {
            cluster.kill(id).await;
            cluster.start(id).await;
        }
        cluster.stop(3).await;
        tokio::time::sleep_until(deleted_at + ms(GRACE_MS - 2000)).await;
        assert_eq!(cluster.directories("-kept"), [1; 3]);
        cluster.until_kept([0, 0, 1]).await;
        assert_eq!(cluster.restore_or_purge("", false).await, Err(ErrorCode::UnknownTopicId));
        cluster.start(3).await;
        cluster.until_kept([0; 3]).await;
        assert_eq!([cluster.directories("t-0"), cluster.directories("-stray")], [[0; 3]; 2]);
    });
}

/// Waits for longer than the deletion of remote segments and several retention checks take.
async fn let_cleanups_run(rig: &Rig<'_>) {
    sleep(ms(15_000)).await;
    assert_eq!(rig.remote_segments(), [(0, 2), (3, 5), (6, 8)]);
}

#[test]
fn a_tiered_topic_keeps_its_remote_segments_until_it_is_purged() {
    with_tiering(&[GRACE], async |rig| {
        let cluster = Cluster(rig);
        rig.create_offloaded(&BROKERS).await;
        cluster.delete("t").await;
        let_cleanups_run(rig).await;
        assert_eq!(cluster.restore_or_purge("u", false).await, Err(ErrorCode::InvalidRequest));
        cluster.restore_as("").await;
        rig.assert_log(0..10).await;

        // Broker 1 keeps a log that needs recovery, which must not take the offloaded records for deleted.
        rig.kill(1).await;
        cluster.delete("t").await;
        rig.start(1).await;
        cluster.restore_as("").await;
        rig.until_isr_has(1).await;
        rig.elect(1).await;
        let_cleanups_run(rig).await;
        rig.assert_log(0..10).await;

        cluster.delete("t").await;
        assert_eq!(cluster.restore_or_purge("", true).await, Ok(()));
        rig.until_store_has(&[]).await;
        cluster.until_kept([0; 3]).await;
        assert_eq!(rig.lines.with("Purged the deleted topic t").len(), 1);
    });
}

#[test]
fn the_log_start_offset_and_an_open_transaction_survive_a_restore() {
    with_tiering(&[GRACE], async |rig| {
        let cluster = Cluster(rig);
        rig.create(&BROKERS, &["remote.storage.enable=false"]).await;
        rig.produce(2).await;
        rig.delete_records(1).await;
        let mut txn = rig.begin("open").await;
        rig.produce_in(&mut txn).await;
        cluster.delete("t").await;
        cluster.until_kept([1; 3]).await;
        cluster.restore_as("").await;
        let is_reported =
            async || !rig.lines.with("The restored partition t-0 has an open transaction").is_empty();
        rig.until("the leader reports the transaction", is_reported).await;
        assert_eq!(rig.fetch_some(1).await.unwrap().offsets, [1]);
        // The producer's sequence number and its transaction continue.
        rig.produce_in(&mut txn).await;
        rig.end(&txn, true).await;
        rig.assert_log(1..4).await;
    });
}
