use std::path::Path;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;

use crate::config::property::Update;
use crate::config::test_props::{one_node, props};
use crate::config::{Layers, broker};
use crate::node::Node;
use crate::node::test_node::{long_poll, on_a_node, on_a_node_with, soon};
use crate::replica::{Acks, Append, CleanerSettings, ProduceWaitSlot, Verification};
use crate::schema::api::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::schema::api::{ApiVersionsRequest, IncrementalAlterConfigsRequest};
use crate::sim::client::Client;
use crate::sim::node::{CONTROLLER_PORT, PORT};
use crate::storage::validate::AppendOrigin;
use crate::telemetry::lines::Lines;
use crate::types::ErrorCode;
use crate::wire::records::BatchBuilder;
use ottla_node::node::dynamic_config::{is_cordoned, without_effect};

/// Where a change of a key shows.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Shows {
    /// In what a partition that is there already obeys.
    Partition,
    /// In the limits of connections.
    Connections,
    /// In the delay of the next connections: listeners read it from the layers each time.
    ConnectionRate,
    /// In how many loops fetch from one leader.
    Fetchers,
    /// In what the controller knows of the broker.
    Registration,
    /// In what is kept of producers; has a test of its own.
    Producers,
    /// In what coordinators of transactions are asked; has a test of its own.
    Verification,
    /// At the next start, for it is used in starts alone.
    NextStart,
    /// In elections, which the controller holds; has a test of its own.
    Elections,
    /// In the controller's next decision about DeleteTopics; has a test of its own.
    Deletion,
    /// In the controller's next decision about a topic; has tests of its own.
    Policy,
    /// In consumer groups and streams groups, when they next assign: they read it from the cluster's configuration each time.
    ConsumerGroups,
    /// In share groups, when they next assign or give a record up.
    ShareGroups,
    /// In what compaction obeys from its next step on.
    Compaction,
    /// In the next scrape or lag computation, which read it from the layers.
    Metrics,
    /// In the limits of tiered storage, or in what a tiered topic obeys; has a test of its own.
    Tiering,
    /// In the balancer's next round, which reads it from the layers; has tests of its own.
    Balancing,
    /// In the next diagnosis, which reads it from the layers; has tests of its own.
    Health,
    /// In the rule that leaders apply to their ISR; has tests of its own.
    Racks,
    /// It is refused, for listeners do not change while the node runs.
    Refused,
}

/// Every key that may change while a broker runs and that is not without effect, and another value for it.
const TABLE: &[(&str, &str, Shows)] = &[
    ("acks.all.durability", "fsync", Shows::Partition),
    ("cluster.balance.disk.max.percent", "70", Shows::Balancing),
    ("cluster.balance.interval.ms", "1000", Shows::Balancing),
    ("cluster.balance.leader.rack", "a", Shows::Balancing),
    ("cluster.balance.mode", "off", Shows::Balancing),
    ("cluster.balance.replace.after.ms", "60000", Shows::Balancing),
    ("compression.gzip.level", "2", Shows::Partition),
    ("compression.type", "gzip", Shows::Partition),
    ("compression.zstd.level", "4", Shows::Partition),
    ("config.providers", "env", Shows::NextStart),
    ("cordoned.log.dirs", "*", Shows::Registration),
    ("errors.deadletterqueue.auto.create.topics.enable", "true", Shows::ShareGroups),
    ("errors.deadletterqueue.topic.name.prefix", "dead.", Shows::ShareGroups),
    ("follower.fetch.last.tiered.offset.enable", "true", Shows::Tiering),
    ("group.consumer.assignment.interval.ms", "5", Shows::ConsumerGroups),
    ("group.share.assignment.interval.ms", "5", Shows::ShareGroups),
    ("group.share.max.release.backoff.ms", "5", Shows::ShareGroups),
    ("group.streams.assignment.interval.ms", "5", Shows::ConsumerGroups),
    ("health.silenced.warnings", "RACKS_INCOMPLETE", Shows::Health),
    (
        "listener.security.protocol.map",
        "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,X:PLAINTEXT",
        Shows::Refused,
    ),
    ("listeners", "PLAINTEXT://localhost:9999,CONTROLLER://localhost:9998", Shows::Refused),
    ("log.cleaner.backoff.ms", "1", Shows::Compaction),
    ("log.cleaner.dedupe.buffer.size", "100000000", Shows::Compaction),
    ("log.cleaner.delete.retention.ms", "5", Shows::Partition),
    ("log.cleaner.io.buffer.load.factor", "0.5", Shows::Compaction),
    ("log.cleaner.io.max.bytes.per.second", "1000", Shows::Compaction),
    ("log.cleaner.max.compaction.lag.ms", "100", Shows::Partition),
    ("log.cleaner.min.cleanable.ratio", "0.1", Shows::Partition),
    ("log.cleaner.min.compaction.lag.ms", "50", Shows::Partition),
    ("log.cleaner.threads", "2", Shows::Compaction),
    ("log.cleanup.policy", "compact", Shows::Partition),
    ("log.flush.interval.messages", "10", Shows::Partition),
    ("log.flush.interval.ms", "11", Shows::Partition),
    ("log.index.interval.bytes", "12", Shows::Partition),
    ("log.index.size.max.bytes", "1024", Shows::Partition),
    ("log.local.retention.bytes", "1000", Shows::Tiering),
    ("log.local.retention.ms", "1000", Shows::Tiering),
    ("log.message.timestamp.after.max.ms", "13", Shows::Partition),
    ("log.message.timestamp.before.max.ms", "14", Shows::Partition),
    ("log.message.timestamp.type", "LogAppendTime", Shows::Partition),
    ("log.preallocate", "true", Shows::Partition),
    ("log.remote.copy.lag.bytes", "1000", Shows::Tiering),
    ("log.remote.copy.lag.ms", "1000", Shows::Tiering),
    ("log.retention.bytes", "1000000", Shows::Partition),
    ("log.retention.ms", "15000", Shows::Partition),
    ("log.roll.jitter.ms", "16", Shows::Partition),
    ("log.roll.ms", "17000", Shows::Partition),
    ("log.segment.bytes", "2000000", Shows::Partition),
    ("log.segment.delete.delay.ms", "18", Shows::Partition),
    ("max.connection.creation.rate", "1000", Shows::ConnectionRate),
    ("max.connections", "190", Shows::Connections),
    ("max.connections.per.ip", "180", Shows::Connections),
    ("max.connections.per.ip.overrides", "127.0.0.1:170", Shows::Connections),
    ("max.decompressed.message.bytes", "1000000", Shows::Partition),
    ("message.max.bytes", "200000", Shows::Partition),
    ("metrics.consumer.lag.interval.ms", "1000", Shows::Metrics),
    ("metrics.consumer.lag.max.series", "10", Shows::Metrics),
    ("metrics.kafka.exporter.enable", "false", Shows::Metrics),
    ("min.insync.racks", "1", Shows::Racks),
    ("min.insync.replicas", "2", Shows::Partition),
    ("num.recovery.threads.per.data.dir", "3", Shows::NextStart),
    ("num.replica.fetchers", "2", Shows::Fetchers),
    ("producer.id.expiration.ms", "1000", Shows::Producers),
    ("remote.fetch.max.wait.ms", "100", Shows::Tiering),
    ("remote.list.offsets.request.timeout.ms", "100", Shows::Tiering),
    ("remote.log.manager.copier.thread.pool.size", "7", Shows::Tiering),
    ("remote.log.manager.copy.max.bytes.per.second", "1000", Shows::Tiering),
    ("remote.log.manager.expiration.thread.pool.size", "7", Shows::Tiering),
    ("remote.log.manager.fetch.max.bytes.per.second", "1000", Shows::Tiering),
    ("remote.log.reader.threads", "7", Shows::Tiering),
    ("remote.storage.cache.bytes", "100000000", Shows::Tiering),
    ("topic.deletion.grace.ms", "0", Shows::Deletion),
    ("topic.deletion.protection.enable", "false", Shows::Deletion),
    ("topic.policy.allowed.values", "preallocate:false", Shows::Policy),
    ("topic.policy.exempt.pattern", "a", Shows::Policy),
    ("topic.policy.max.cluster.partitions", "9", Shows::Policy),
    ("topic.policy.max.message.bytes", "9", Shows::Policy),
    ("topic.policy.max.partitions", "9", Shows::Policy),
    ("topic.policy.max.retention.bytes", "9", Shows::Policy),
    ("topic.policy.max.retention.ms", "9", Shows::Policy),
    ("topic.policy.min.insync.replicas", "2", Shows::Policy),
    ("topic.policy.min.replication.factor", "2", Shows::Policy),
    ("topic.policy.min.retention.ms", "9", Shows::Policy),
    ("topic.policy.min.segment.bytes", "9", Shows::Policy),
    ("topic.policy.min.segment.ms", "9", Shows::Policy),
    ("topic.policy.name.pattern", "a", Shows::Policy),
    ("transaction.partition.verification.enable", "false", Shows::Verification),
    ("unclean.leader.election.enable", "true", Shows::Elections),
];

/// Some of the keys show only together with these.
const WITH: &[(&str, &str, &str)] = &[
    ("compression.gzip.level", "compression.type", "gzip"),
    ("compression.zstd.level", "compression.type", "zstd"),
];

const SET: i8 = 0;
const DELETE: i8 = 1;

/// Changes keys for one broker, or for all where `broker` is empty. -> the error
async fn alter(client: &mut Client, broker: &str, changes: &[(&str, i8, &str)]) -> i16 {
    let of_broker = 4;
    alter_resource(client, of_broker, broker, changes).await
}

async fn alter_resource(client: &mut Client, kind: i8, name: &str, changes: &[(&str, i8, &str)]) -> i16 {
    let config = |&(key, op, value): &(&str, i8, &str)| {
        AlterableConfig::default()
            .with_name(StrBytes::from_string(key.to_owned()))
            .with_config_operation(op)
            .with_value(Some(StrBytes::from_string(value.to_owned())))
    };
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(StrBytes::from_string(name.to_owned()))
        .with_configs(changes.iter().map(config).collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    client.call(1, &request).await.expect("an answer").responses[0].error_code
}

fn seen(node: &Node, shows: Shows) -> String {
    match shows {
        Shows::Partition => {
            format!("{:?}", node.broker.replicas.partition("t", 0).expect("the partition").settings())
        }
        Shows::Connections => format!("{:?}", node.reception.limits.most()),
        Shows::Fetchers => node.broker.replicas.fetchers().to_string(),
        Shows::Registration => {
            format!("{:?}", node.image().brokers().get(1).map(|broker| broker.is_cordoned()))
        }
        Shows::Compaction => format!("{:?}", CleanerSettings::from(&**node.broker.layers.load())),
        Shows::Producers
        | Shows::ConnectionRate
        | Shows::Verification
        | Shows::NextStart
        | Shows::Elections
        | Shows::Deletion
        | Shows::Policy
        | Shows::ConsumerGroups
        | Shows::ShareGroups
        | Shows::Metrics
        | Shows::Tiering
        | Shows::Balancing
        | Shows::Health | Shows::Racks
        | Shows::Refused => String::new(),
    }
}

#[test]
fn the_table_has_every_key_that_may_change() {
    let live = |p: &&&crate::config::Property| p.update != Update::ReadOnly && p.ignored.is_none();
    let mut keys: Vec<&str> = broker::properties().iter().filter(live).map(|p| p.name).collect();
    // TLS settings, which need a listener prefix, have tests of their own. A change of a SASL setting only logs a warning.
    keys.retain(|key| !key.starts_with("ssl.") && !key.starts_with("sasl."));
    let known: Vec<&str> = TABLE.iter().map(|(key, ..)| *key).collect();
    assert_eq!(known, keys);
}

#[test]
fn what_changes_while_the_node_runs_is_seen() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        for (key, value, shows) in TABLE {
            let per_broker = broker::update_mode(key) == Some(Update::PerBroker);
            // All brokers must have the same while eligible leader replicas are on, and some value.
            let is_min_isr = *key == "min.insync.replicas";
            let of_all = is_min_isr || matches!(shows, Shows::Balancing | Shows::Health | Shows::Racks | Shows::Policy);
            let take_back = if is_min_isr { (*key, SET, "1") } else { (*key, DELETE, "") };
            for broker in if per_broker {
                &["1"][..]
            } else if of_all {
                &[""][..]
            } else {
                &["", "1"]
            } {
                let with = WITH.iter().filter(|(of, ..)| of == key).map(|(_, other, v)| (*other, SET, *v));
                let with: Vec<_> = with.collect();
                if !with.is_empty() {
                    assert_eq!(alter(&mut client, "", &with).await, 0, "{with:?}");
                    soon("compression is asked for", || seen(node, Shows::Partition).contains("Some(Compr"))
                        .await;
                }
                let before = seen(node, *shows);
                let error = alter(&mut client, broker, &[(key, SET, value)]).await;
                if *shows == Shows::Refused {
                    assert_eq!(error, ErrorCode::InvalidRequest.code(), "{key}");
                    continue;
                }
                assert_eq!(error, 0, "{key} = {value} of broker '{broker}'");
                let is_seen = !seen(node, *shows).is_empty();
                if is_seen {
                    soon(&format!("{key} shows"), || seen(node, *shows) != before).await;
                }
                assert_eq!(alter(&mut client, broker, &[take_back]).await, 0, "{key}");
                soon(&format!("{key} is taken back"), || seen(node, *shows) == before).await;
                for (other, ..) in &with {
                    assert_eq!(alter(&mut client, "", &[(other, DELETE, "")]).await, 0, "{other}");
                }
            }
        }
    });
}

#[test]
fn tiering_settings_apply_without_a_restart() {
    let properties = ["remote.log.storage.system.enable=true", "remote.storage.url=s3://bucket"];
    on_a_node_with(&properties, |machine, mut client| async move {
        let of_topic = 2;
        assert_eq!(
            alter_resource(&mut client, of_topic, "t", &[("remote.storage.enable", SET, "true")]).await,
            0
        );
        let partition = machine.node().unwrap().broker.replicas.partition("t", 0).unwrap();
        soon("the topic is tiered", || partition.is_tiered()).await;
        for (key, value, _) in TABLE.iter().filter(|(.., shows)| *shows == Shows::Tiering) {
            let before = partition.describe_tiering();
            assert_eq!(alter(&mut client, "", &[(key, SET, value)]).await, 0, "{key}");
            soon(&format!("{key} applies"), || partition.describe_tiering() != before).await;
            assert_eq!(alter(&mut client, "", &[(key, DELETE, "")]).await, 0, "{key}");
            soon(&format!("{key} has its default"), || partition.describe_tiering() == before).await;
        }
    });
}

#[test]
fn a_value_without_effect_is_warned_of_when_it_is_set() {
    let before = Layers::new(one_node(&[("num.network.threads", "5")]));
    let now = before.with_cluster(props(&[("num.io.threads", "9"), ("log.retention.ms", "5")]));
    let warnings = without_effect(&before, &now);
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].starts_with("Configuration num.io.threads has no effect: "), "{warnings:?}");
    assert!(without_effect(&now, &now).is_empty() && without_effect(&now, &before).is_empty());
}

#[test]
fn a_listeners_own_value_without_effect_is_warned_of_too() {
    let before = Layers::new(one_node(&[]));
    for key in ["listener.name.plaintext.num.network.threads", "listener.name.out.plain.sasl.jaas.config"] {
        let warnings = without_effect(&before, &before.with_broker(props(&[(key, "9")])));
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].starts_with(&format!("Configuration {key} has no effect: ")), "{warnings:?}");
    }
}

#[test]
fn a_listener_gets_a_limit_of_its_own_while_the_node_runs() {
    on_a_node(|machine, mut client| async move {
        let (node, key) = (machine.node().expect("the node runs"), "listener.name.plaintext.max.connections");
        let before = seen(node, Shows::Connections);
        for broker in ["", "1"] {
            assert_eq!(alter(&mut client, broker, &[(key, SET, "50")]).await, 0);
            soon("the limit shows", || seen(node, Shows::Connections).contains(r#""PLAINTEXT": 50"#)).await;
            assert_eq!(alter(&mut client, broker, &[(key, DELETE, "")]).await, 0);
            soon("the limit is taken back", || seen(node, Shows::Connections) == before).await;
        }
    });
}

#[test]
fn a_cordoned_directory_that_was_taken_out_gives_no_other_one_back() {
    let cordoned = |names: &str| {
        let layers = Layers::new(one_node(&[("log.dirs", "/a,/b")]));
        let layers = layers.with_broker(props(&[("cordoned.log.dirs", names)]));
        ["/a", "/b"].map(|dir| is_cordoned(&layers, Path::new(dir)))
    };
    assert_eq!(cordoned("/b"), [false, true]);
    assert_eq!(cordoned("/gone, /b"), [false, true]);
    assert_eq!((cordoned("*"), cordoned("")), ([true, true], [false, false]));
}

#[test]
fn a_controller_that_is_asked_itself_only_takes_directories_back() {
    on_a_node(|machine, mut client| async move {
        let (node, key) = (machine.node().expect("the node runs"), "cordoned.log.dirs");
        let mut controller = Client::connect(&machine.net, CONTROLLER_PORT).await.expect("a connection");
        let refused = ErrorCode::InvalidConfig.code();
        assert_eq!(alter(&mut controller, "1", &[(key, SET, "/nowhere")]).await, refused);
        assert_eq!(alter(&mut client, "1", &[(key, SET, "*")]).await, 0);
        soon("it is cordoned", || seen(node, Shows::Registration).contains("true")).await;
        assert_eq!(alter(&mut controller, "1", &[(key, SET, "")]).await, 0);
        soon("it is not", || seen(node, Shows::Registration).contains("false")).await;
    });
}

#[test]
fn clients_take_no_place_of_those_who_come_to_the_controller() {
    on_a_node_with(&["max.connections=1", "max.connections.per.ip=1"], |machine, client| async move {
        let mut node = Client::connect(&machine.net, CONTROLLER_PORT).await.expect("a connection");
        node.call(0, &ApiVersionsRequest::default()).await.expect("an answer");
        drop(client);
    });
}

#[test]
fn clients_that_were_quiet_for_longest_are_sent_away_when_fewer_may_connect() {
    on_a_node(|machine, mut client| async move {
        let (node, hello) = (machine.node().expect("the node runs"), ApiVersionsRequest::default());
        let mut others = Vec::new();
        for _ in 0..3 {
            let mut other = Client::connect(&machine.net, PORT).await.expect("a connection");
            other.call(0, &hello).await.expect("an answer");
            others.push(other);
        }
        // One that waits for records is as quiet as one that asks for nothing.
        others[1].send(12, &long_poll()).await.expect("sent");
        tokio::time::sleep(Duration::from_secs(1)).await;
        others[0].call(0, &hello).await.expect("an answer");
        assert_eq!(alter(&mut client, "", &[("max.connections", SET, "2")]).await, 0);
        soon("two are connected", || node.reception.limits.connections() == 2).await;
        for stays in [&mut client, &mut others[0]] {
            stays.call(0, &hello).await.expect("an answer");
        }
    });
}

#[test]
fn the_log_names_the_setting_that_sends_a_client_away() {
    on_a_node_with(&["max.connections.per.ip=1"], |machine, client| async move {
        let lines = Lines::take();
        let mut second = Client::connect(&machine.net, PORT).await.expect("a connection");
        assert!(second.call(0, &ApiVersionsRequest::default()).await.is_err());
        assert_eq!(lines.with("max.connections.per.ip").len(), 1);
        drop(client);
    });
}

#[test]
fn producers_are_forgotten_after_the_time_that_holds_now() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        let partition = node.broker.replicas.partition("t", 0).expect("the partition");
        let mut batch = BatchBuilder::new(0).producer(77, 0, 0);
        batch.append(node.env.clock.now(), None, Some(b"x"));
        let append = Append {
            acks: Acks::Leader,
            origin: AppendOrigin::Client,
            now: node.env.clock.now(),
            index: 0,
            verification: Verification::default(),
            in_epoch: None,
        };
        let mut nobody = ProduceWaitSlot::default();
        partition.append(&batch.finish(), &append, &mut nobody).expect("appended");
        let producers = || partition.producers().expect("led here").len();
        assert_eq!(producers(), 1);
        assert_eq!(alter(&mut client, "", &[("producer.id.expiration.ms", SET, "1000")]).await, 0);
        // Kafka's default: looked for every ten minutes. A day would be the default of the time itself.
        tokio::time::sleep(Duration::from_secs(610)).await;
        assert_eq!(producers(), 0);
    });
}

#[test]
fn a_dynamic_key_with_a_prefix_of_tiered_storage_is_named_without_its_value() {
    let before = Layers::new(one_node(&[]));
    for key in ["rsm.config.storage.aws.secret.access.key", "remote.storage.option.timeout", "rlmm.config.x"]
    {
        assert_eq!(
            without_effect(&before, &before.with_broker(props(&[(key, "9")]))),
            [format!("Configuration {key} has no effect: it is read from the file when the node starts.")]
        );
    }
}
