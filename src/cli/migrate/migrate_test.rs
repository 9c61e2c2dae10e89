use std::collections::BTreeMap;

use serde_json::{Value, json};
use uuid::Uuid;

use super::*;
use crate::config::directories::{MetaProperties, set_journal_guard};
use crate::env::disk::{read_file, replace_file};
use crate::schema::metadata::{BeginTransactionRecord, ConfigRecord, FeatureLevelRecord, MetadataRecord};
use crate::storage::test_log::make_log;
use crate::types::TopicId;
use crate::wire::batch::batches;
use crate::wire::records::BatchBuilder;

/// Written by Kafka 4.3.1. It has the topic `alpha` with three partitions, and the SCRAM user `alice`.
const METADATA_LOG: &[u8] = include_bytes!("../../../tests/fixtures/metadata-log/segment.log");
const QUORUM_STATE: &[u8] = include_bytes!("../../../tests/fixtures/metadata-log/quorum-state");
const TLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls");
const SEGMENT: &str = "data/__cluster_metadata-0/00000000000000000000.log";
const KAFKA_4_3: Target = Target::Kafka { metadata_version: 30 };
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const TIERING: (&str, &str) = ("remote.log.storage.system.enable", "true");
const PLUGIN_CLASS: &str = "remote.log.storage.manager.class.name";
/// Tiered storage with Aiven's plugin and a store that does not exist.
const AIVEN: [(&str, &str); 4] = [
    TIERING,
    (PLUGIN_CLASS, "io.aiven.kafka.tieredstorage.RemoteStorageManager"),
    ("rsm.config.storage.backend.class", "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage"),
    ("rsm.config.storage.root", "/missing/store"),
];

/// The files of a single Kafka node after a graceful shutdown.
struct StoppedNode {
    env: Env,
    root: tempfile::TempDir,
}

impl StoppedNode {
    fn new() -> StoppedNode {
        let node = StoppedNode { env: Env::os(), root: tempfile::tempdir().unwrap() };
        let properties = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@localhost:9093\n\
             listeners=CLIENTS://localhost:9092,CONTROLLER://localhost:9093\ncontroller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=CLIENTS:PLAINTEXT,CONTROLLER:PLAINTEXT\ninter.broker.listener.name=CLIENTS\nlog.dirs={}\n",
            node.path("data").display()
        );
        node.write("server.properties", properties.as_bytes());
        node.write(SEGMENT, METADATA_LOG);
        node.write("data/__cluster_metadata-0/quorum-state", QUORUM_STATE);
        node.write("data/.kafka_cleanshutdown", br#"{"version":0,"brokerEpoch":7}"#);
        let meta = MetaProperties { cluster_id: "cluster".to_owned(), node_id: 1, directory_id: None };
        meta.write(&*node.env.disk, &node.path("data"), "").unwrap();
        node.add_log("alpha-0", Some(node.alpha_id()), &[0; 100]);
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn write(&self, name: &str, content: &[u8]) {
        self.env.disk.create_dir_all(self.path(name).parent().unwrap()).unwrap();
        replace_file(&*self.env.disk, &self.path(name), content).unwrap();
    }

    fn alpha_id(&self) -> TopicId {
        let stored = crate::quorum::StoredMetadata::read(&*self.env.disk, &self.path("data"));
        stored.unwrap().unwrap().image.topics().id_of("alpha")
    }

    fn add_log(&self, name: &str, id: Option<TopicId>, records: &[u8]) {
        make_log(&*self.env.disk, &self.path("data").join(name), id, records);
    }

    /// Replaces the metadata log with Kafka's and one more batch.
    fn add_metadata(&self, records: &[MetadataRecord]) {
        let end = batches(METADATA_LOG).last().unwrap().unwrap().header().next_offset();
        let mut batch = BatchBuilder::new(end).leader_epoch(1);
        for record in records {
            batch.append(0, None, Some(&record.to_bytes().unwrap()));
        }
        self.write(SEGMENT, &[METADATA_LOG, &batch.finish()].concat());
    }

    /// Every path under `dir`, with its modification time and content.
    fn tree(&self, dir: &Path) -> BTreeMap<PathBuf, (i64, Vec<u8>)> {
        let (disk, mut tree) = (&*self.env.disk, BTreeMap::new());
        for entry in disk.list(dir).unwrap() {
            let path = dir.join(entry.name);
            let content = if entry.is_dir { Vec::new() } else { read_file(disk, &path, 1 << 20).unwrap() };
            if entry.is_dir {
                tree.extend(self.tree(&path));
            }
            tree.insert(path.clone(), (disk.metadata(&path).unwrap().modified, content));
        }
        tree
    }

    /// Runs the check, and asserts that it has changed nothing.
    async fn check(&self, target: Target, settings: &[(&str, &str)]) -> Report {
        let overrides =
            settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let before = self.tree(self.root.path());
        let report =
            check(&self.env, &Environment::new(), &self.path("server.properties"), overrides, target).await;
        assert!(self.tree(self.root.path()) == before, "the check changed a file");
        report
    }
}

/// Asserts that the findings have these codes, and that each message contains the text beside its code.
#[track_caller]
fn assert_findings(findings: &[report::Finding], expected: &[(&str, &str)]) {
    let found: Vec<(&str, &str)> = findings.iter().map(|it| (it.code, it.message.as_str())).collect();
    let matches = found
        .iter()
        .zip(expected)
        .all(|(found, expected)| found.0 == expected.0 && found.1.contains(expected.1));
    assert!(matches && found.len() == expected.len(), "{found:#?}");
}

fn config(resource_type: i8, resource: &str, name: &str, value: &str) -> MetadataRecord {
    let (resource_name, name, value) = (resource.to_owned(), name.to_owned(), Some(value.to_owned()));
    ConfigRecord { resource_type, resource_name, name, value }.into()
}

fn feature(name: &str, feature_level: i16) -> MetadataRecord {
    FeatureLevelRecord { name: name.to_owned(), feature_level }.into()
}

#[tokio::test]
async fn a_stopped_node_is_ready_and_its_contents_are_counted() {
    let node = StoppedNode::new();
    node.add_metadata(&[config(TOPIC, "alpha", "remote.storage.enable", "true")]);
    let json = node.check(Target::Ottla, &[TIERING]).await.to_json();
    assert_eq!((&json["ready"], &json["blockers"]), (&json!(true), &json!([])));
    let facts = &json["carries_over"];
    let expected = json!({
        "cluster_id": "cluster", "node_id": 1, "roles": ["broker", "controller"], "voters": [1], "brokers": [1], "topics": 1,
        "tiered_topics": 1, "partitions": 3, "local_logs": 1, "local_bytes": 100, "scram_users": 1, "delegation_tokens": 0,
    });
    for (key, value) in expected.as_object().unwrap() {
        assert_eq!(&facts[key], value, "{key}");
    }
    assert_eq!(facts["features"]["metadata.version"], Value::from(30));
}

#[tokio::test]
async fn a_running_node_blocks_and_a_lock_file_without_a_holder_does_not() {
    let node = StoppedNode::new();
    let lock = node.env.disk.lock(&node.path("data/.lock")).unwrap();
    let report = node.check(Target::Ottla, &[]).await;
    assert_findings(&report.blockers, &[("NODE_RUNNING", "holds the lock")]);
    assert_eq!(report.to_json()["carries_over"]["topics"], 1, "the rest is still checked");
    drop(lock);
    assert_findings(&node.check(Target::Ottla, &[]).await.blockers, &[]);
}

#[tokio::test]
async fn missing_unformatted_and_foreign_directories_block() {
    let node = StoppedNode::new();
    node.write("unformatted/notes.txt", b"");
    node.write("zookeeper/meta.properties", b"version=0\nbroker.id=1\ncluster.id=cluster\n");
    node.write("other/meta.properties", b"version=1\nnode.id=1\ncluster.id=another\n");
    let dirs = ["data", "missing", "unformatted", "zookeeper", "other"]
        .map(|dir| node.path(dir).display().to_string());
    let expected = [
        ("FOREIGN_DIRECTORY", "ZooKeeper"),
        ("UNFORMATTED_DIRECTORY", "missing does not exist"),
        ("UNFORMATTED_DIRECTORY", "unformatted has no meta.properties"),
        ("FOREIGN_DIRECTORY", "Invalid cluster.id"),
    ];
    assert_findings(&node.check(Target::Ottla, &[("log.dirs", &dirs.join(","))]).await.blockers, &expected);
    let other_node = [("node.id", "2"), ("controller.quorum.voters", "2@localhost:9093")];
    assert_findings(
        &node.check(Target::Ottla, &other_node).await.blockers,
        &[("FOREIGN_DIRECTORY", "Stored node id 1")],
    );
}

#[tokio::test]
async fn zookeeper_mode_and_invalid_settings_block() {
    let node = StoppedNode::new();
    for (settings, expected) in [
        (
            &[("process.roles", ""), ("zookeeper.connect", "zk:2181")][..],
            ("ZOOKEEPER_MODE", "ZooKeeper mode"),
        ),
        (&[("zookeeper.metadata.migration.enable", "true")], ("ZOOKEEPER_MODE", "not finalized")),
        (&[("num.partitions", "many")], ("INVALID_CONFIG", "num.partitions")),
    ] {
        assert_findings(&node.check(Target::Ottla, settings).await.blockers, &[expected]);
    }
}

#[tokio::test]
async fn every_custom_security_class_blocks() {
    let classes = [
        ("authorizer.class.name", "com.example.Authorizer"),
        ("create.topic.policy.class.name", "com.example.Policy"),
        ("principal.builder.class", "com.example.Builder"),
    ];
    let expected = ["com.example.Policy", "com.example.Builder", "com.example.Authorizer"]
        .map(|it| ("SECURITY_CONFIG", it));
    assert_findings(&StoppedNode::new().check(Target::Ottla, &classes).await.blockers, &expected);
}

#[tokio::test]
async fn key_stores_are_loaded_and_their_passwords_are_not_printed() {
    let (node, store) = (StoppedNode::new(), format!("{TLS}/keytool.p12"));
    let audit_log = node.path("audit.log").display().to_string();
    let tls = |password| {
        [
            ("listener.security.protocol.map", "CLIENTS:SSL,CONTROLLER:PLAINTEXT"),
            ("ssl.keystore.location", store.as_str()),
            ("ssl.keystore.password", password),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls/ca.pem")),
            ("audit.log.path", audit_log.as_str()),
        ]
    };
    assert_findings(&node.check(Target::Ottla, &tls("store-secret")).await.blockers, &[]);
    let in_file = node.check(Target::Ottla, &tls("MARKED")).await;
    assert_findings(&in_file.blockers, &[("SECURITY_CONFIG", "ssl.keystore")]);
    node.add_metadata(&[config(BROKER, "1", "listener.name.clients.ssl.keystore.password", "MARKED")]);
    let dynamic = node.check(Target::Ottla, &tls("store-secret")).await;
    assert_findings(&dynamic.blockers, &[("SECURITY_CONFIG", "instead of the dynamic ones")]);
    assert!(![in_file, dynamic].iter().any(|report| report.to_json().to_string().contains("MARKED")));
}

#[tokio::test]
async fn differences_in_behaviour_are_warnings() {
    let node = StoppedNode::new();
    node.env.disk.remove_file(&node.path("data/.kafka_cleanshutdown")).unwrap();
    node.add_log("deleted-0", Some(TopicId(Uuid::from_u128(77))), &[]);
    node.add_metadata(&[config(TOPIC, "alpha", "vendor.setting", "1")]);
    let log = read_file(&*node.env.disk, &node.path(SEGMENT), 1 << 20).unwrap();
    node.write(SEGMENT, &[&log[..], &[0; 30]].concat());
    let report = node.check(Target::Ottla, &[("log.message.format.version", "2.8")]).await;
    let expected = [
        ("TORN_METADATA_LOG", "incomplete batch"),
        ("UNCLEAN_SHUTDOWN", "not shut down gracefully"),
        ("STRAY_LOG", "deleted-0"),
        ("NO_EFFECT", "log.message.format.version"),
        ("NO_EFFECT", "vendor.setting has no effect on alpha"),
        ("DURABILITY", "acks.all.durability=replicated"),
    ];
    assert_findings(&report.warnings, &expected);
    assert_findings(&report.blockers, &[]);
    let chosen = StoppedNode::new().check(Target::Ottla, &[("acks.all.durability", "fsync")]).await;
    assert_findings(&chosen.warnings, &[]);
}

#[tokio::test]
async fn logs_that_would_stay_offline_block() {
    let node = StoppedNode::new();
    // A message of format 0 with a null key and a null value.
    let body = [0, 0, 255, 255, 255, 255, 255, 255, 255, 255];
    let mut crc = flate2::Crc::new();
    crc.update(&body);
    let message = [&[0; 8][..], &14_u32.to_be_bytes(), &crc.sum().to_be_bytes(), &body].concat();
    node.add_log("alpha-1", Some(node.alpha_id()), &message);
    node.add_log("alpha-2", None, &[0; 100]);
    let without_id = ("UNREADABLE_LOG", "alpha-2");
    assert_findings(
        &node.check(Target::Ottla, &[]).await.blockers,
        &[("OLD_RECORD_FORMAT", "alpha-1"), without_id],
    );
    assert_findings(&node.check(KAFKA_4_3, &[]).await.blockers, &[without_id]);
}

#[tokio::test]
async fn metadata_that_ottla_cannot_continue_blocks() {
    let node = StoppedNode::new();
    for (record, expected) in [
        (feature("metadata.version", 99), ("FEATURE_LEVEL", "metadata.version is at level 99")),
        (feature("metadata.version", 6), ("FEATURE_LEVEL", "metadata.version is at level 6")),
        (feature("vendor.version", 1), ("FEATURE_LEVEL", "vendor.version")),
        (BeginTransactionRecord::default().into(), ("INCOMPLETE_METADATA", "transaction")),
        (config(BROKER, "1", "listeners", "CLIENTS://localhost:9094"), ("DYNAMIC_LISTENERS", "listeners")),
    ] {
        node.add_metadata(&[record]);
        assert_findings(&node.check(Target::Ottla, &[]).await.blockers, &[expected]);
    }
    let mut corrupt = METADATA_LOG.to_vec();
    corrupt[70] ^= 1;
    node.write(SEGMENT, &corrupt);
    assert_findings(
        &node.check(Target::Ottla, &[]).await.blockers,
        &[("UNREADABLE_METADATA", "corrupt at byte 0")],
    );
    node.write(SEGMENT, METADATA_LOG);
    node.env.disk.remove_file(&node.path("data/__cluster_metadata-0/quorum-state")).unwrap();
    assert_findings(
        &node.check(Target::Ottla, &[]).await.blockers,
        &[("INCOMPLETE_METADATA", "quorum-state")],
    );
}

#[tokio::test]
async fn a_journal_or_an_unknown_directory_blocks_only_the_way_back() {
    let node = StoppedNode::new();
    assert_findings(&node.check(KAFKA_4_3, &[]).await.blockers, &[]);
    node.write("data/journal.1", b"");
    assert_findings(&node.check(KAFKA_4_3, &[]).await.blockers, &[("JOURNAL", "has a journal")]);
    node.env.disk.remove_file(&node.path("data/journal.1")).unwrap();
    set_journal_guard(&*node.env.disk, &node.path("data"), true).unwrap();
    node.write("data/backup/notes.txt", b"");
    node.write("data/remote-log-index-cache/index", b"");
    let expected = [("JOURNAL", "has a journal"), ("UNKNOWN_DIRECTORY", "data/backup.")];
    assert_findings(&node.check(KAFKA_4_3, &[]).await.blockers, &expected);
    assert_findings(&node.check(Target::Ottla, &[]).await.blockers, &[]);
}

#[tokio::test]
async fn the_way_back_depends_on_the_kafka_release_and_warns_of_ottlas_settings() {
    let node = StoppedNode::new();
    node.add_metadata(&[config(TOPIC, "alpha", "acks.all.durability", "replicated")]);
    let report = node.check(Target::Kafka { metadata_version: 27 }, &[("log.journal.bytes", "0")]).await;
    let too_new = [
        ("FEATURE_LEVEL", "metadata.version is at level 30, but Kafka 4.1 supports at most level 27"),
        ("FEATURE_LEVEL", "streams.version"),
    ];
    assert_findings(&report.blockers, &too_new);
    let expected =
        [("NO_EFFECT", "log.journal.bytes"), ("DURABILITY", "fsync"), ("OTTLA_TOPIC_CONFIG", "alpha")];
    assert_findings(&report.warnings, &expected);
}

#[tokio::test]
async fn min_insync_racks_blocks_the_way_back_until_a_snapshot_lacks_it() {
    let (node, level) = (StoppedNode::new(), |level| feature(crate::metadata::racks::FEATURE, level));
    node.add_metadata(&[level(1)]);
    assert_findings(&node.check(KAFKA_4_3, &[]).await.blockers, &[("MIN_INSYNC_RACKS", "above 1")]);
    node.add_metadata(&[level(1), level(0)]);
    assert_findings(&node.check(KAFKA_4_3, &[]).await.blockers, &[("MIN_INSYNC_RACKS", "cannot replay")]);
}

#[tokio::test]
async fn kept_deleted_topics_block_the_way_back_until_a_snapshot_has_none() {
    let (node, level) =
        (StoppedNode::new(), |level| feature(crate::metadata::deleted_topics::FEATURE, level));
    let header = "name=orders deleted=5 expires=9 offset=3 partitions=1 replicas=1";
    node.add_metadata(&[level(1), config(101, "AAAAAAAAAAAAAAAAAAAABw", "topic", header)]);
    assert_findings(&node.check(KAFKA_4_3, &[]).await.blockers, &[("DELETED_TOPICS", "orders")]);

    node.add_metadata(&[
        level(1),
        level(0),
        config(TOPIC, "alpha", "deletion.protection.enable", "true"),
        config(BROKER, "", "topic.deletion.grace.ms", "1000"),
    ]);
    node.add_log("orders-0.00000000000000000000000000000007.0_1_1_clean-kept", None, &[]);
    let report = node.check(KAFKA_4_3, &[]).await;
    let mut blockers = report.blockers;
    blockers.sort_by(|a, b| a.message.cmp(&b.message));
    assert_findings(&blockers, &[("DELETED_TOPICS", "orders-0."), ("DELETED_TOPICS", "cannot replay")]);
    let expected =
        [("DURABILITY", "fsync"), ("NO_EFFECT", "topic.deletion.grace.ms"), ("OTTLA_TOPIC_CONFIG", "alpha")];
    assert_findings(&report.warnings, &expected);
}

#[tokio::test]
async fn mirroring_blocks_the_way_back_until_a_snapshot_has_no_state() {
    let (node, level) = (StoppedNode::new(), |level| feature(crate::metadata::mirrors::FEATURE, level));
    node.add_metadata(&[level(1)]);
    assert_findings(&node.check(KAFKA_4_3, &[]).await.blockers, &[("MIRRORING", "deleted mirrors")]);
    node.add_metadata(&[level(1), level(0)]);
    assert_findings(&node.check(KAFKA_4_3, &[]).await.blockers, &[("MIRRORING", "cannot replay")]);
}

#[tokio::test]
async fn goals_and_settings_of_the_balancer_are_reported() {
    let node = StoppedNode::new();
    let goal = r#"{"objective":{"kind":"drain","broker":2},"stated_at":5}"#;
    node.add_metadata(&[
        config(103, "goal/broker/2", "json", goal),
        config(TOPIC, "alpha", "balance.enable", "false"),
        config(BROKER, "", "cluster.balance.mode", "on"),
    ]);
    let report = node.check(KAFKA_4_3, &[]).await;
    assert_findings(&report.blockers, &[]);
    let expected = [
        ("DURABILITY", "fsync"),
        ("NO_EFFECT", "cluster.balance.mode"),
        ("BALANCING", "drain broker 2"),
        ("OTTLA_TOPIC_CONFIG", "alpha"),
    ];
    assert_findings(&report.warnings, &expected);
}

#[tokio::test]
async fn a_broker_that_does_not_know_the_voters_cannot_go_back() {
    let broker = [
        ("process.roles", "broker"),
        ("listeners", "CLIENTS://localhost:9092"),
        ("controller.quorum.voters", ""),
        ("controller.quorum.bootstrap.servers", "localhost:9093"),
    ];
    let report = StoppedNode::new().check(KAFKA_4_3, &broker).await;
    assert_findings(&report.blockers, &[("INCOMPLETE_METADATA", "cannot find the controllers")]);
}

fn tiered_node() -> StoppedNode {
    let node = StoppedNode::new();
    node.add_metadata(&[config(TOPIC, "alpha", "remote.storage.enable", "true")]);
    node
}

fn aiven_with<'a>(setting: (&'a str, &'a str)) -> Vec<(&'a str, &'a str)> {
    AIVEN.into_iter().chain([setting]).collect()
}

fn has_tiering_warning(report: &Report, text: &str) -> bool {
    report.warnings.iter().any(|it| it.code == "TIERED_STORAGE" && it.message.contains(text))
}

#[tokio::test]
async fn tiered_topics_carry_over_with_aivens_plugin() {
    let report =
        tiered_node().check(Target::Ottla, &aiven_with(("rsm.config.compression.enabled", "true"))).await;
    assert_findings(&report.blockers, &[]);
    assert_eq!(report.to_json()["carries_over"]["remote_storage"], "file:///missing/store/");
    assert!(has_tiering_warning(&report, "uploaded uncompressed"));
}

#[tokio::test]
async fn remote_segments_that_ottla_cannot_read_block() {
    let (node, other_plugin) = (tiered_node(), (PLUGIN_CLASS, "com.example.Store"));
    for (settings, expected) in [
        (vec![], "remote.log.storage.system.enable is false"),
        (vec![TIERING, other_plugin], "com.example.Store"),
        (vec![TIERING, other_plugin, ("remote.storage.url", "file:///missing/store")], "com.example.Store"),
        (aiven_with(("rsm.config.encryption.enabled", "true")), "encryption.enabled"),
        (
            vec![
                TIERING,
                ("rsm.config.encryption.enabled", "true"),
                ("remote.storage.url", "file:///missing/store"),
            ],
            "encryption.enabled",
        ),
        (aiven_with(("rsm.config.segment.format", "iceberg")), "Iceberg"),
        (vec![TIERING, ("controller.quorum.voters", "1@localhost:9093,2@localhost:9094")], "url is not set"),
    ] {
        assert_findings(
            &node.check(Target::Ottla, &settings).await.blockers,
            &[("TIERED_STORAGE", expected)],
        );
    }
    let without_topics = StoppedNode::new().check(Target::Ottla, &[TIERING, other_plugin]).await;
    assert_findings(&without_topics.blockers, &[]);
    assert!(has_tiering_warning(&without_topics, "cannot run"));
}

#[tokio::test]
async fn the_way_back_with_tiered_topics_needs_aivens_plugin() {
    let (node, url) = (tiered_node(), ("remote.storage.url", "file:///missing/store"));
    assert_findings(&node.check(KAFKA_4_3, &[]).await.blockers, &[("TIERED_STORAGE", "does not start")]);
    for settings in [&[TIERING][..], &[TIERING, url]] {
        assert_findings(&node.check(KAFKA_4_3, settings).await.blockers, &[("TIERED_STORAGE", "Aiven")]);
    }
    let report = node.check(KAFKA_4_3, &aiven_with(url)).await;
    assert_findings(&report.blockers, &[]);
    assert!(has_tiering_warning(&report, "the same store"));
    node.write("data/remote-storage/object", b"");
    let expected = [("REMOTE_STORAGE_DIRECTORY", "data/remote-storage")];
    assert_findings(&node.check(KAFKA_4_3, &AIVEN).await.blockers, &expected);
}

#[test]
fn no_setting_of_kafka_is_taken_for_one_of_ottla() {
    let table = include_str!("../../../tests/fixtures/kafka-configs.tsv");
    let kafka_keys: Vec<&str> =
        table.lines().filter_map(|line| line.strip_prefix("broker\t")?.split('\t').next()).collect();
    assert!(kafka_keys.len() > 200);
    assert_eq!(kafka_keys.into_iter().find(|key| to_kafka::is_ottla_setting(key)), None);
}

#[test]
fn long_lists_of_names_are_shortened() {
    let names: Vec<String> = (0..7).map(|n| n.to_string()).collect();
    assert_eq!(report::some_names(&names[..5]), "0, 1, 2, 3, 4");
    assert_eq!(report::some_names(&names), "0, 1, 2, 3, 4 and 2 more");
}
