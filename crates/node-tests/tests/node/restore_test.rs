//! The restore of a backup: the server's rules, and the client between two simulated clusters.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_backup::backup::create::{Backup, CreateOptions};
use ottla_backup::backup::format::Manifest;
use ottla_backup::backup::restore::{self, RestoreOptions, RestoreReport, TopicStatus};
use ottla_backup::backup::{BackupStore, Progress};

use super::*;
use crate::admin::groups::Group;
use crate::admin::health::{self, Code};
use crate::admin::{Target, group_offsets};
use crate::node::test_node::produce;
use crate::schema::messages::restore::{
    AlterRestoreRequest, LOG_SEALED, LogPiece, RestoreLogsRequest, RestoredLog,
};
use crate::schema::mirror::MirrorCommandResult;
use crate::schema::restore::{NewRestore, RestoreChange, RestoreCommand, RestoreOrigin};
use crate::types::{ErrorCode, Offset};
use crate::wire::control::{EndTxnMarker, end_txn_batch};
use crate::wire::records::BatchBuilder;

/// Returns the reasons for rejected topics.
async fn alter(cluster: &Cluster, change: RestoreChange) -> Vec<String> {
    let request = AlterRestoreRequest::new(&RestoreCommand::Change { change, validate_only: false }, 5000);
    let response = cluster.admin.call_private(Target::Any, &request).await.unwrap();
    response.result::<MirrorCommandResult>().unwrap().rejected.into_values().collect()
}

async fn begin(cluster: &Cluster, name: &str, point: &str, configs: &[(&str, &str)]) -> Vec<String> {
    let new = NewRestore {
        name: name.to_owned(),
        origin: RestoreOrigin { point: point.to_owned(), topic: name.to_owned(), at: 0 },
        partition_count: 1,
        replication_factor: 1,
        leader_epoch: 7,
        configs: props(configs),
    };
    alter(cluster, RestoreChange::Begin(vec![new])).await
}

async fn send(cluster: &Cluster, follows: Offset, batches: &[Vec<u8>]) -> RestoredLog {
    let topic_id = cluster.nodes[0].image().topics().id_of("t").0;
    let batches = batches.iter().map(|it| it.clone().into()).collect();
    let logs = vec![LogPiece { topic_id, follows, batches, ..LogPiece::default() }];
    let request = RestoreLogsRequest { timeout_ms: 5000, logs };
    cluster.admin.call_private(Target::Broker(1), &request).await.unwrap().logs.remove(0)
}

async fn finish(cluster: &Cluster, end: Offset) {
    let id = cluster.nodes[0].image().topics().id_of("t");
    assert_eq!(
        alter(cluster, RestoreChange::Finish(vec![(id, vec![end])])).await,
        ["The topic is not sealed."]
    );
    assert_eq!(alter(cluster, RestoreChange::Seal(vec![id])).await, [""; 0]);
    let sealed = send(cluster, 0, &[]).await;
    assert_eq!((sealed.error_code, sealed.state, sealed.end), (0, LOG_SEALED, end));
    assert_eq!(alter(cluster, RestoreChange::Finish(vec![(id, vec![end])])).await, [""; 0]);
}

/// One record with a key and an ancient timestamp.
fn batch(builder: BatchBuilder) -> Vec<u8> {
    let mut builder = builder.leader_epoch(7);
    builder.append(1, Some(b"key"), Some(b"value"));
    builder.finish()
}

async fn produced(cluster: &Cluster, batch: Vec<u8>) -> Result<Offset, String> {
    let response = cluster.admin.call(Target::Broker(1), 9..=9, &produce("t", -1, batch)).await.unwrap();
    let result = &response.responses[0].partition_responses[0];
    (result.error_code == 0).then_some(result.base_offset).ok_or(format!("{result:?}"))
}

#[test]
fn an_unfinished_restore_is_read_only_keeps_its_records_and_is_no_mirror() {
    with_clusters(1, async |_, source, _| {
        let settings =
            [("cleanup.policy", "compact,delete"), ("retention.ms", "1"), ("internal.segment.bytes", "100")];
        assert_eq!(begin(source, "a", "p", &[]).await, ["Topic 'a' already exists."]);
        assert_eq!(
            begin(source, "__consumer_offsets", "p", &[]).await,
            ["Internal topics are not restored."]
        );
        assert_eq!(begin(source, "t", "p", &settings).await, [""; 0]);
        assert_eq!(begin(source, "t", "p", &[]).await, [""; 0]);
        assert_eq!(begin(source, "t", "another point", &[]).await, ["Topic 't' already exists."]);

        let batches = Vec::from_iter((0..5).map(|offset| batch(BatchBuilder::new(offset))));
        assert_eq!(send(source, 2, &batches[2..]).await.error_code, ErrorCode::OffsetOutOfRange.code());
        assert_eq!(send(source, 0, &batches[..3]).await.error_code, 0);
        assert_eq!(send(source, 2, &batches[2..]).await.error_code, 0);
        // Several rounds of retention and compaction.
        sleep(Duration::from_secs(700)).await;
        let log = source.nodes[0].broker.replicas.partition("t", 0).unwrap();
        let stored = (0..5).map(|offset| log.read_batches(offset, 1).unwrap());
        assert_eq!((log.log_offsets(), Vec::from_iter(stored)), ((0, 5), batches));

        assert!(
            produced(source, records(1)).await.unwrap_err().contains("t is being restored from a backup")
        );
        let purge = mirrors::change(&source.admin, "", MirrorChange::Purge, false).await.unwrap_err();
        assert!(purge.to_string().contains("'t' is being restored"), "{purge}");
        assert!(
            source.nodes[0].services.mirroring().unwrap().report(&MirrorQuery::default()).topics.is_empty()
        );
        assert!(health::diagnose(&source.admin).await.unwrap().has(Code::RestoreUnfinished));

        finish(source, 5).await;
        assert!(!health::diagnose(&source.admin).await.unwrap().has(Code::RestoreUnfinished));
        sleep(Duration::from_secs(700)).await;
        assert_eq!(log.log_offsets(), (5, 5));
        assert_eq!(produced(source, batch(BatchBuilder::new(0))).await, Ok(5));
    });
}

#[test]
fn a_new_producer_with_a_restored_id_is_neither_fenced_nor_deduplicated() {
    with_clusters(1, async |_, source, _| {
        assert_eq!(begin(source, "t", "p", &[]).await, [""; 0]);
        // These ids are above all that this cluster had issued before the restore.
        let (idempotent, committed, open) = (1 << 53, (1 << 53) + 1, (1 << 53) + 2);
        let restored = [
            batch(BatchBuilder::new(0).producer(idempotent, 0, 0)),
            batch(BatchBuilder::new(1).producer(committed, 9, 0).transactional()),
            end_txn_batch(2, 7, committed, 10, EndTxnMarker { commit: true, coordinator_epoch: 50 }, 1),
            batch(BatchBuilder::new(3).producer(open, 9, 0).transactional()),
        ];
        assert_eq!(send(source, 0, &restored).await.error_code, 0);
        finish(source, 4).await;
        for (id, offset) in [idempotent, committed, open].into_iter().zip(6..) {
            let first = batch(BatchBuilder::new(0).producer(id, 0, 0));
            assert_eq!(produced(source, first.clone()).await, Ok(offset));
            assert_eq!(produced(source, first).await, Ok(offset), "a retry is still recognised");
        }
    });
}

/// A backup of `source` in a directory.
struct Vault {
    store: Arc<BackupStore>,
    backup: Backup,
}

impl Vault {
    fn new(net: &SimNet, source: &Cluster) -> Vault {
        let store = Arc::new(BackupStore::open(&env(net, "vault"), "/backup", &[], true).unwrap());
        let backup =
            Backup::new(Arc::clone(&store), Arc::new(source.admin.sibling()), CreateOptions::default());
        Vault { store, backup }
    }

    async fn add_point(&mut self) -> Arc<Manifest> {
        sleep(Duration::from_secs(1)).await;
        self.backup.add_point(&Progress::default()).await.unwrap()
    }

    async fn restore(
        &self,
        target: &Cluster,
        options: RestoreOptions,
    ) -> Result<(Vec<TopicStatus>, RestoreReport), String> {
        let plan = restore::plan(&self.store, &target.admin, options).await.map_err(|it| it.to_string())?;
        let report = restore::run(&self.store, &target.admin, &plan, &Progress::default()).await;
        Ok((plan.topics.iter().map(|it| it.status).collect(), report.map_err(|it| it.to_string())?))
    }
}

async fn offsets(cluster: &Cluster, topic: &str) -> [Offset; 2] {
    let (partition, mut found) = ((topic.to_owned(), 0), [0; 2]);
    for (offset, time) in found.iter_mut().zip([topics::EARLIEST, topics::LATEST]) {
        let results =
            topics::offsets_at(&cluster.admin, std::slice::from_ref(&partition), time).await.unwrap();
        *offset = results[&partition].clone().unwrap();
    }
    found
}

fn group() -> Group {
    Group { id: "g".to_owned(), ..Group::default() }
}

async fn commit(cluster: &Cluster, topic: &str, offset: Offset) {
    let offsets = BTreeMap::from([((topic.to_owned(), 0), offset)]);
    assert!(
        group_offsets::commit(&cluster.admin, &group(), &offsets).await.unwrap().values().all(Result::is_ok)
    );
}

async fn committed(cluster: &Cluster, topic: &str) -> Option<Offset> {
    group_offsets::committed(&cluster.admin, &group()).await.unwrap().get(&(topic.to_owned(), 0))?.offset
}

fn only(topic: &str) -> RestoreOptions {
    let mut options = RestoreOptions::default();
    options.topics.include.push(topic.to_owned());
    options
}

#[test]
fn a_restore_keeps_offsets_and_settings_and_never_overwrites() {
    with_clusters(3, async |net, source, target| {
        source.create("emptied", &[]).await;
        source.create("unused", &[]).await;
        for (topic, before) in [("a", 13), ("emptied", 30)] {
            (0..3).for_each(|_| source.write(topic, 0, 10));
            commit(source, topic, 17).await;
            topics::delete_records(&source.admin, &BTreeMap::from([((topic.to_owned(), 0), before)]))
                .await
                .unwrap();
        }
        let mut vault = Vault::new(net, source);
        let first = vault.add_point().await.id;
        let options = RestoreOptions { replication_factor: Some(3), ..RestoreOptions::default() };
        let (statuses, report) = vault.restore(target, options.clone()).await.unwrap();
        assert_eq!(
            (statuses, report.topics.len(), report.groups),
            (vec![TopicStatus::New; 3], 3, vec!["g".to_owned()])
        );
        for (topic, range) in [("a", [13, 30]), ("emptied", [30, 30]), ("unused", [0, 0])] {
            assert_eq!(offsets(target, topic).await, range, "{topic}");
            for node in &target.nodes {
                assert_eq!(
                    <[Offset; 2]>::from(node.broker.replicas.partition(topic, 0).unwrap().log_offsets()),
                    range,
                    "{topic}"
                );
            }
        }
        assert_eq!((committed(target, "a").await, committed(target, "emptied").await), (Some(17), Some(30)));
        assert_eq!(
            [target.setting("a", "retention.ms"), target.setting("a", "segment.ms")],
            ["-1", "600000"]
        );

        commit(target, "a", 25).await;
        let (statuses, report) = vault.restore(target, options.clone()).await.unwrap();
        assert_eq!(
            (statuses, report.bytes, committed(target, "a").await),
            (vec![TopicStatus::Restored; 3], 0, Some(25))
        );
        assert!(report.unchanged_groups["g"].contains("offset 25 of a-0, where the point has 17"));
        let reset =
            |group: &str| RestoreOptions { reset_groups: [group.to_owned()].into(), ..options.clone() };
        assert!(vault.restore(target, reset("h")).await.unwrap_err().contains("Group h has no offsets"));
        // The same command has to select the same point, although the backup has gone on.
        vault.add_point().await;
        let error = vault.restore(target, options.clone()).await.unwrap_err();
        assert!(error.contains(&format!("a (restored with --at {first})")), "{error}");
        vault.restore(target, reset("g")).await.unwrap();
        assert_eq!(committed(target, "a").await, Some(17));

        assert!(vault.restore(source, only("a")).await.unwrap_err().contains("--rename"));
        let renames = props(&[("a", "b")]);
        vault.restore(source, RestoreOptions { renames, ..only("a") }).await.unwrap();
        assert_eq!((offsets(source, "b").await, committed(source, "b").await), ([13, 30], Some(17)));
        let renames = props(&[("a", "c")]);
        vault.restore(source, RestoreOptions { renames, skips_groups: true, ..only("a") }).await.unwrap();
        assert_eq!(committed(source, "c").await, None);

        topics::delete(&source.admin, "unused").await.unwrap();
        let last = vault.store.points().await.unwrap()[1];
        vault.add_point().await;
        let error = vault.restore(source, only("unused")).await.unwrap_err();
        assert!(error.contains(&format!("--at {last}")), "{error}");
    });
}

#[test]
fn a_missing_object_fails_only_its_topic_and_a_rerun_continues_the_same_point() {
    with_clusters(1, async |net, source, target| {
        let mut vault = Vault::new(net, source);
        source.write("a", 0, 5);
        vault.add_point().await;
        let disk = Arc::clone(&vault.store.env().disk);
        let name = disk.list(Path::new("/backup/data")).unwrap().remove(0).name;
        let (object, aside) = (Path::new("/backup/data").join(&name), Path::new("/backup/aside"));
        source.create("b", &[]).await;
        source.write("b", 0, 7);
        vault.add_point().await;
        disk.rename(&object, aside).unwrap();
        let error = vault.restore(target, RestoreOptions::default()).await.unwrap_err();
        assert!(error.contains("1 topic (a: ") && error.contains(&*name), "{error}");
        target.write("b", 0, 1);
        assert!(target.nodes[0].broker.replicas.partition("a", 0).unwrap().mirrored().is_some());

        disk.rename(aside, &object).unwrap();
        source.write("a", 0, 100);
        vault.add_point().await;
        let (statuses, _) = vault.restore(target, RestoreOptions::default()).await.unwrap();
        assert_eq!(
            (statuses, offsets(target, "a").await),
            (vec![TopicStatus::Continued, TopicStatus::Restored], [0, 5])
        );
        target.write("a", 0, 1);
    });
}

#[test]
fn a_point_that_retention_would_delete_at_once_needs_another_retention() {
    with_clusters(1, async |net, source, target| {
        source.configure("a", "retention.ms", Some("10000")).await;
        source.write("a", 0, 5);
        let mut vault = Vault::new(net, source);
        vault.add_point().await;
        sleep(Duration::from_secs(11)).await;
        assert!(vault.restore(target, only("a")).await.unwrap_err().contains("--config retention.ms"));
        assert!(target.nodes[0].image().topics().get("a").is_none());
        let configs = props(&[("retention.ms", "-1")]);
        vault.restore(target, RestoreOptions { configs, ..only("a") }).await.unwrap();
        assert_eq!(
            (offsets(target, "a").await, target.setting("a", "retention.ms")),
            ([0, 5], "-1".to_owned())
        );
    });
}

#[test]
fn one_expired_topic_does_not_stop_the_restore_of_a_cluster() {
    with_clusters(1, async |net, source, target| {
        source.create("short", &[("retention.ms", "10000")]).await;
        ["a", "short"].into_iter().for_each(|topic| source.write(topic, 0, 5));
        let mut vault = Vault::new(net, source);
        vault.add_point().await;
        sleep(Duration::from_secs(11)).await;
        let warnings = async |options| {
            restore::plan(&vault.store, &target.admin, options).await.unwrap().warnings.join("\n")
        };
        assert!(warnings(RestoreOptions::default()).await.ends_with("run this command: short (10 s)."));
        let (statuses, _) = vault.restore(target, RestoreOptions::default()).await.unwrap();
        assert_eq!((statuses.len(), target.setting("short", "retention.ms")), (2, "10000".to_owned()));
        let again = RestoreOptions { configs: props(&[("retention.ms", "-1")]), ..RestoreOptions::default() };
        assert!(warnings(again).await.ends_with("Set retention.ms=-1 with `ottla configs set` on: short."));
    });
}

#[test]
fn a_drill_on_a_standby_leaves_its_groups_at_the_source() {
    with_clusters(1, async |net, source, target| {
        source.write("a", 0, 5);
        commit(source, "a", 3).await;
        let mut vault = Vault::new(net, source);
        vault.add_point().await;
        target.mirror(source, MirrorOptions::default()).await;
        until("the group is copied", &|| !target.status().groups.is_empty()).await;
        let drill = RestoreOptions { renames: props(&[("a", "drill")]), ..only("a") };
        let (_, report) = vault.restore(target, drill.clone()).await.unwrap();
        assert_eq!((report.topics.len(), committed(target, "drill").await), (1, None));
        assert!(
            report.skipped_groups.is_empty() && report.unchanged_groups["g"].contains("a mirror holds it")
        );
        vault
            .restore(target, RestoreOptions { reset_groups: ["g".to_owned()].into(), ..drill })
            .await
            .unwrap();
        assert_eq!(committed(target, "drill").await, Some(3));
    });
}

#[test]
fn a_cluster_without_groups_may_recreate_all_its_topics() {
    with_clusters(1, async |net, source, _| {
        source.create("b", &[]).await;
        let mut vault = Vault::new(net, source);
        vault.add_point().await;
        for topic in ["a", "b"] {
            topics::delete(&source.admin, topic).await.unwrap();
            source.create(topic, &[]).await;
        }
        assert!(vault.add_point().await.warnings[0].contains("none of the topic ids"));
        assert_eq!(vault.add_point().await.warnings.len(), 0);
    });
}

#[test]
fn a_point_records_what_a_new_topic_has_lost_already() {
    with_clusters(1, async |net, source, _| {
        let mut vault = Vault::new(net, source);
        vault.add_point().await;
        source.create("new", &[("retention.ms", "600000")]).await;
        source.write("new", 0, 5);
        topics::delete_records(&source.admin, &BTreeMap::from([(("new".to_owned(), 0), 3)])).await.unwrap();
        let point = vault.add_point().await;
        assert_eq!(Vec::from_iter(point.gaps.iter().map(|it| (&*it.topic, it.from..it.to))), [("new", 0..3)]);
        assert!(point.warnings[0].contains("such as new-0"), "{:?}", point.warnings);
        let next = vault.add_point().await;
        assert!(next.gaps.is_empty() && next.warnings.is_empty(), "{next:?}");
    });
}
