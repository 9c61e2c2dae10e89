//! Authorization of the topic, config and cluster APIs, and what a denial may reveal.

#![allow(clippy::unwrap_used)]

use uuid::Uuid;

use super::secured_cluster::*;
use super::test_node::name;
use crate::metadata::ConfigResource;
use crate::schema::api::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use crate::schema::api::create_partitions_request::CreatePartitionsTopic;
use crate::schema::api::delete_topics_request::DeleteTopicState;
use crate::schema::api::describe_configs_request::DescribeConfigsResource;
use crate::schema::api::describe_topic_partitions_request::TopicRequest;
use crate::schema::api::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::schema::api::metadata_request::MetadataRequestTopic;
use crate::schema::api::*;
use crate::schema::text;
use crate::security::acl::Operation::{self, *};
use crate::security::acl::Resource::{self, Group, Topic};
use crate::sim::client::Client;
use crate::sim::runner::runtime;

const UNKNOWN_TOPIC: i16 = 3;
const INVALID_REQUEST: i16 = 42;
const UNKNOWN_TOPIC_ID: i16 = 100;
const NO_SUCH_ID: Uuid = Uuid::from_u128(77);

fn bits(operations: &[Operation]) -> i32 {
    operations.iter().map(|operation| 1 << *operation as i32).sum()
}

fn id_of(cluster: &Cluster, topic: &str) -> Uuid {
    cluster.image().topics().get(topic).unwrap().id.0
}

fn metadata(names: &[&str], auto_create: bool) -> MetadataRequest {
    let topics = names.iter().map(|topic| MetadataRequestTopic::default().with_name(Some(name(topic))));
    MetadataRequest::default().with_topics(Some(topics.collect())).with_allow_auto_topic_creation(auto_create)
}

#[test]
fn metadata_does_not_reveal_whether_a_denied_topic_exists() {
    runtime(1).block_on(async {
        let cluster = Cluster::start(0, &[]).await;
        cluster.create_topics(&["hidden", "shown"]).await;
        cluster.allow(&[(Read, Topic("shown"))]).await;
        let mut alice = cluster.connect(ALICE).await;

        let all = MetadataRequest::default()
            .with_topics(None)
            .with_include_topic_authorized_operations(true)
            .with_include_cluster_authorized_operations(true);
        let response = alice.call(10, &all).await.unwrap();
        let listed: Vec<_> =
            response.topics.iter().map(|t| (t.name.clone(), t.topic_authorized_operations)).collect();
        assert_eq!(listed, [(Some(name("shown")), bits(&[Read, Describe]))]);
        assert_eq!((response.cluster_authorized_operations, response.brokers.len()), (0, 1));

        let response =
            alice.call(13, &metadata(&["hidden", "missing", "__consumer_offsets"], true)).await.unwrap();
        let denied: Vec<_> = response
            .topics
            .iter()
            .map(|t| (t.error_code, t.topic_id, t.is_internal, t.partitions.len()))
            .collect();
        assert_eq!(denied, [(T, Uuid::nil(), false, 0); 3]);
        assert_eq!(cluster.image().topics().iter().count(), 2);

        let ids = [id_of(&cluster, "hidden"), NO_SUCH_ID, id_of(&cluster, "shown")];
        let by_id = ids.map(|id| MetadataRequestTopic::default().with_name(None).with_topic_id(id));
        let response =
            alice.call(13, &MetadataRequest::default().with_topics(Some(by_id.into()))).await.unwrap();
        let seen: Vec<_> = response.topics.into_iter().map(|t| (t.error_code, t.topic_id, t.name)).collect();
        assert_eq!(
            seen,
            [(T, ids[0], None), (UNKNOWN_TOPIC_ID, ids[1], None), (0, ids[2], Some(name("shown")))]
        );
    });
}

#[test]
fn automatic_creation_needs_create() {
    with_and_without_forwarding(async |cluster| {
        cluster.allow(&[(Describe, Topic("*")), (Create, Topic("mine"))]).await;
        let mut alice = cluster.connect(ALICE).await;
        for (topic, auto_create, error, is_created) in [
            ("other", true, T, false),
            ("other", false, UNKNOWN_TOPIC, false),
            ("mine", true, UNKNOWN_TOPIC, true),
        ] {
            let response = alice.call(13, &metadata(&[topic], auto_create)).await.unwrap();
            let exists = cluster.image().topics().get(topic).is_some();
            assert_eq!((response.topics[0].error_code, exists), (error, is_created), "{topic} {auto_create}");
        }
        cluster.allow(&[(Create, Resource::Cluster)]).await;
        alice.call(13, &metadata(&["other"], true)).await.unwrap();
        assert!(cluster.image().topics().get("other").is_some());
    });
}

#[test]
fn describe_topic_partitions_hides_denied_topics_in_its_cursor_too() {
    runtime(1).block_on(async {
        let cluster = Cluster::start(0, &[]).await;
        cluster.create_topics(&["a", "b", "c"]).await;
        cluster.allow(&[(Write, Topic("a")), (Describe, Topic("c"))]).await;
        let mut alice = cluster.connect(ALICE).await;
        let request = DescribeTopicPartitionsRequest::default().with_response_partition_limit(1);
        let page = alice.call(0, &request).await.unwrap();
        assert_eq!(page.topics[0].topic_authorized_operations, bits(&[Write, Describe]));
        assert_eq!((page.topics.len(), page.next_cursor.unwrap().topic_name), (1, name("c")));

        let named = ["b", "missing"].map(|topic| TopicRequest::default().with_name(name(topic)));
        let page = alice.call(0, &request.with_topics(named.into())).await.unwrap();
        let denied: Vec<_> =
            page.topics.iter().map(|t| (t.error_code, t.topic_id, t.partitions.len())).collect();
        assert_eq!(denied, [(T, Uuid::nil(), 0); 2]);
    });
}

#[test]
fn creating_topics_and_partitions_is_authorized_before_existence() {
    with_and_without_forwarding(async |cluster| {
        cluster.create_topics(&["exists"]).await;
        let grants = [(Create, Topic("blind")), (Create, Topic("seen")), (AlterConfigs, Topic("seen"))];
        cluster.allow(&grants).await;
        let mut alice = cluster.connect(ALICE).await;
        let request =
            create_topics(&["blind", "seen", "exists", "new", "twice", "twice", "__cluster_metadata"]);
        let response = alice.call(7, &request).await.unwrap();
        let result = |topic| response.topics.iter().find(|result| result.name == name(topic)).unwrap();
        for topic in ["exists", "new"] {
            let error = (result(topic).error_code, result(topic).error_message.as_deref());
            assert_eq!(error, (T, Some("Authorization failed.")));
        }
        assert_eq!(
            ["twice", "__cluster_metadata"].map(|topic| result(topic).error_code),
            [INVALID_REQUEST; 2]
        );
        let described = ["blind", "seen"].map(result).map(|topic| {
            let has_configs = topic.configs.as_ref().is_some_and(|configs| !configs.is_empty());
            (topic.error_code, topic.topic_config_error_code, topic.num_partitions, has_configs)
        });
        assert_eq!(described, [(0, T, -1, false), (0, 0, 1, true)]);
        assert_eq!(cluster.image().topics().iter().count(), 3);

        // ALTER on the cluster is no shortcut for CreatePartitions.
        cluster.allow(&[(Alter, Topic("seen")), (Alter, Resource::Cluster)]).await;
        let topics = ["exists", "new", "seen"].map(|topic| {
            CreatePartitionsTopic::default().with_name(name(topic)).with_count(2).with_assignments(None)
        });
        let response =
            alice.call(3, &CreatePartitionsRequest::default().with_topics(topics.into())).await.unwrap();
        let results: Vec<_> = response.results.into_iter().map(|r| (r.name, r.error_code)).collect();
        assert_eq!(results, [(name("exists"), T), (name("new"), T), (name("seen"), 0)]);
    });
}

async fn delete(client: &mut Client, names: &[&str], ids: &[Uuid]) -> Vec<(Option<String>, Uuid, i16)> {
    let names = names.iter().map(|topic| DeleteTopicState::default().with_name(Some(name(topic))));
    let ids = ids.iter().map(|id| DeleteTopicState::default().with_name(None).with_topic_id(*id));
    let request = DeleteTopicsRequest::default().with_topics(names.chain(ids).collect());
    let results = client.call(6, &request).await.unwrap().responses.into_iter();
    results.map(|r| (r.name.map(|name| name.to_string()), r.topic_id, r.error_code)).collect()
}

#[test]
fn delete_topics_reveals_only_what_the_client_may_describe() {
    with_and_without_forwarding(async |cluster| {
        cluster.create_topics(&["hidden", "mine", "shown"]).await;
        let [hidden, mine, shown] = ["hidden", "mine", "shown"].map(|topic| id_of(&cluster, topic));
        cluster
            .allow(&[(Describe, Topic("shown")), (Describe, Topic("gone")), (Delete, Topic("mine"))])
            .await;
        let alice = &mut cluster.connect(ALICE).await;
        let named = |topic: &str, id, error| (Some(topic.to_owned()), id, error);
        let nil = Uuid::nil();

        // The order is that of the names, whatever the outcomes.
        let results = delete(alice, &["shown", "missing", "hidden", "gone"], &[]).await;
        let expected = [("gone", UNKNOWN_TOPIC), ("hidden", T), ("missing", T), ("shown", T)];
        assert_eq!(results, expected.map(|(topic, error)| named(topic, nil, error)));

        let results = delete(alice, &[], &[shown, hidden, NO_SUCH_ID]).await;
        assert_eq!(
            results,
            [(None, NO_SUCH_ID, UNKNOWN_TOPIC_ID), (None, hidden, T), named("shown", shown, T)]
        );

        // An error about a duplicate would tie the name to the id.
        assert_eq!(delete(alice, &["hidden"], &[hidden]).await, [(None, hidden, T), named("hidden", nil, T)]);
        assert_eq!(cluster.image().topics().iter().count(), 3);

        assert_eq!(delete(alice, &[], &[mine]).await, [named("mine", mine, 0)]);
        cluster.allow(&[(Delete, Resource::Cluster)]).await;
        assert_eq!(delete(alice, &["hidden"], &[]).await, [named("hidden", hidden, 0)]);
    });
}

/// The type and name of a resource, and a key and value to set on it.
type Setting = (i8, &'static str, &'static str, &'static str);

const SETTINGS: [Setting; 7] = [
    (2, "mine", "retention.ms", "5000"),
    (2, "missing", "retention.ms", "5000"),
    (32, "group", "consumer.session.timeout.ms", "50000"),
    (16, "metrics", "interval.ms", "5000"),
    (4, "", "num.io.threads", "9"),
    (4, "9", "num.io.threads", "9"),
    // The logger does not exist, so that no test changes the log level of the process.
    (8, "9", "no.such.logger", "INFO"),
];

async fn alter(client: &mut Client, settings: &[Setting]) -> Vec<i16> {
    let resources = settings.iter().map(|(kind, resource, key, value)| {
        let config = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
        let altered = AlterConfigsResource::default().with_resource_type(*kind);
        altered.with_resource_name(text(resource)).with_configs(vec![config])
    });
    let request = IncrementalAlterConfigsRequest::default().with_resources(resources.collect());
    client.call(1, &request).await.unwrap().responses.iter().map(|result| result.error_code).collect()
}

fn describe_configs(settings: &[Setting]) -> DescribeConfigsRequest {
    let resources = settings.iter().map(|(kind, resource, ..)| {
        let described = DescribeConfigsResource::default().with_resource_type(*kind);
        described.with_resource_name(text(resource)).with_configuration_keys(None)
    });
    DescribeConfigsRequest::default().with_resources(resources.collect()).with_include_synonyms(true)
}

#[test]
fn configs_are_authorized_per_resource() {
    const INVALID_CONFIG: i16 = 40;
    with_and_without_forwarding(async |cluster| {
        cluster.create_topics(&["mine"]).await;
        cluster.allow(&[(AlterConfigs, Topic("mine"))]).await;
        let alice = &mut cluster.connect(ALICE).await;
        let described = async |client: &mut Client| -> Vec<i16> {
            let results = client.call(4, &describe_configs(&SETTINGS)).await.unwrap().results;
            assert!(results.iter().all(|result| result.error_code == 0 || result.configs.is_empty()));
            results.iter().map(|result| result.error_code).collect()
        };
        assert_eq!(alter(alice, &SETTINGS).await, [0, T, G, C, C, C, C]);
        assert_eq!(described(alice).await, [0, T, G, C, C, C, C]);
        assert_eq!(alice.call(1, &ListConfigResourcesRequest::default()).await.unwrap().error_code, C);
        let configs = cluster.image().configs().clone();
        assert_eq!(configs.props(&ConfigResource::topic("mine"))["retention.ms"], "5000");
        assert!(configs.props(&ConfigResource::broker(BROKER)).is_empty());
        // As in Kafka, the broker validates its settings before anybody authorizes the change.
        assert_eq!(alter(alice, &[(4, "9", "num.io.threads", "x")]).await, [INVALID_REQUEST]);

        let replaced = alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
        let resources = ["missing", "mine"].map(|topic| replaced.clone().with_resource_name(text(topic)));
        let response =
            alice.call(2, &AlterConfigsRequest::default().with_resources(resources.into())).await.unwrap();
        assert_eq!(response.responses.iter().map(|result| result.error_code).collect::<Vec<_>>(), [T, 0]);
        assert!(cluster.image().configs().props(&ConfigResource::topic("mine")).is_empty());

        cluster.allow(&[(AlterConfigs, Group("group")), (AlterConfigs, Resource::Cluster)]).await;
        assert_eq!(alter(alice, &SETTINGS).await, [0, T, 0, 0, 0, 0, INVALID_CONFIG]);
        assert_eq!(described(alice).await, [0, T, 0, 0, 0, 0, 0]);
        // A controller's loggers need CLUSTER_ACTION.
        assert_eq!(alter(&mut cluster.connect(ALICE_ON_CONTROLLER).await, &SETTINGS[6..]).await, [C]);
    });
}

/// CVE-2025-27819.
#[test]
fn alter_configs_rejects_unknown_login_modules() {
    const KEY: &str = "listener.name.alice.plain.sasl.jaas.config";
    runtime(1).block_on(async {
        let cluster = Cluster::start(0, &[]).await;
        let admin = &mut cluster.connect(ADMIN).await;
        let jndi = (4, "9", KEY, "com.sun.security.auth.module.JndiLoginModule required;");
        assert_eq!(alter(admin, &[jndi]).await, [INVALID_REQUEST]);
        let plain = (4, "9", KEY, "org.apache.kafka.common.security.plain.PlainLoginModule required;");
        assert_eq!(alter(admin, &[plain]).await, [0]);
    });
}

#[test]
fn describe_configs_returns_no_secret() {
    let keys = [
        "ssl.key.password",
        "ssl.keystore.key",
        "delegation.token.secret.key",
        "listener.name.alice.ssl.keystore.password",
        "listener.name.alice.plain.sasl.jaas.config",
        "listener.name.alice.scram-sha-512.sasl.jaas.config",
        "listener.name.alice.oauthbearer.sasl.oauthbearer.client.credentials.client.secret",
        "key.of.a.plugin",
    ];
    let file = keys.map(|key| format!("{key}=marked-secret"));
    runtime(1).block_on(async {
        let cluster = Cluster::start(0, &file.each_ref().map(String::as_str)).await;
        let admin = &mut cluster.connect(ADMIN).await;
        let dynamic = [
            (4, "9", "listener.name.alice.ssl.truststore.password", "marked-secret"),
            (4, "", "another.key.of.a.plugin", "marked-secret"),
        ];
        assert_eq!(alter(admin, &dynamic).await, [0, 0]);
        let response = admin.call(4, &describe_configs(&dynamic)).await.unwrap();
        for key in keys.into_iter().chain(dynamic.map(|(_, _, key, _)| key)) {
            let config = response.results[0].configs.iter().find(|config| *config.name == *key).unwrap();
            assert!(config.is_sensitive && config.value.is_none(), "{key}");
        }
        assert!(!format!("{response:?}").contains("marked-secret"));
    });
}

#[test]
fn key_stores_are_loaded_before_a_change_is_accepted_and_only_for_authorized_clients() {
    const CERTIFICATE: &str = include_str!("../../../../tests/fixtures/tls/server.pem");
    const KEY: &str = include_str!("../../../../tests/fixtures/tls/server.key");
    const OTHER_CERTIFICATE: &str = include_str!("../../../../tests/fixtures/tls/rsa.pem");
    const CA: &str = include_str!("../../../../tests/fixtures/tls/ca.pem");
    let listeners = "ADMIN://node-9:9092,NODES://node-9:9093,ALICE://node-9:9094,SSL://node-9:9096";
    let file = [
        format!("listeners={listeners}"),
        format!("advertised.listeners={listeners}"),
        "listener.security.protocol.map=ADMIN:PLAINTEXT,ALICE:PLAINTEXT,NODES:PLAINTEXT,SSL:SSL".to_owned(),
        "controller.listener.names=NODES".to_owned(),
        "ssl.keystore.type=PEM".to_owned(),
        "ssl.truststore.type=PEM".to_owned(),
        format!("ssl.keystore.key={KEY}"),
        format!("ssl.keystore.certificate.chain={CERTIFICATE}"),
    ];
    runtime(1).block_on(async {
        let cluster = Cluster::start(0, &file.each_ref().map(String::as_str)).await;
        let (admin, alice) = (&mut cluster.connect(ADMIN).await, &mut cluster.connect(ALICE).await);
        for (key, value, error) in [
            ("listener.name.ssl.ssl.truststore.location", "/missing.pem", INVALID_REQUEST),
            ("listener.name.ssl.ssl.keystore.certificate.chain", OTHER_CERTIFICATE, INVALID_REQUEST),
            ("listener.name.ssl.ssl.truststore.certificates", CA, 0),
        ] {
            // The denial is the same for a file that is missing and for a store that is valid.
            assert_eq!(alter(alice, &[(4, "9", key, value)]).await, [C], "{key}");
            assert_eq!(alter(admin, &[(4, "9", key, value)]).await, [error], "{key}");
            let stored = cluster.image().configs().props(&ConfigResource::broker(BROKER));
            assert_eq!(stored.contains_key(key), error == 0, "{key}");
        }
    });
}

/// The error codes of the APIs that need DESCRIBE on the cluster, and of those that need ALTER. No request changes anything.
async fn cluster_errors(client: &mut Client) -> ([i16; 3], [i16; 8]) {
    let describing = [
        client.call(4, &DescribeLogDirsRequest::default()).await.unwrap().error_code,
        client.call(0, &ListPartitionReassignmentsRequest::default()).await.unwrap().error_code,
        client.call(2, &DescribeQuorumRequest::default()).await.unwrap().error_code,
    ];
    let replica = AlterReplicaLogDirTopic::default().with_name(name("t")).with_partitions(vec![0]);
    let moved = AlterReplicaLogDirsRequest::default()
        .with_dirs(vec![AlterReplicaLogDir::default().with_topics(vec![replica])]);
    let altering = [
        client.call(2, &moved).await.unwrap().results[0].partitions[0].error_code,
        client.call(2, &ElectLeadersRequest::default()).await.unwrap().error_code,
        client.call(1, &AlterPartitionReassignmentsRequest::default()).await.unwrap().error_code,
        client.call(2, &UpdateFeaturesRequest::default()).await.unwrap().error_code,
        client
            .call(0, &UnregisterBrokerRequest::default().with_broker_id(77.into()))
            .await
            .unwrap()
            .error_code,
        client.call(0, &UnregisterControllerRequest { controller_id: 77 }).await.unwrap().error_code,
        client.call(1, &AddRaftVoterRequest::default()).await.unwrap().error_code,
        client.call(0, &RemoveRaftVoterRequest::default()).await.unwrap().error_code,
    ];
    (describing, altering)
}

#[test]
fn cluster_apis_need_describe_or_alter() {
    with_and_without_forwarding(async |cluster| {
        let alice = &mut cluster.connect(ALICE).await;
        let on_controller = &mut cluster.connect(ALICE_ON_CONTROLLER).await;
        let brokers = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        let controllers = DescribeClusterRequest::default().with_endpoint_type(2);

        assert_eq!(cluster_errors(alice).await, ([C; 3], [C; 8]));
        let response = alice.call(2, &brokers).await.unwrap();
        assert_eq!((response.brokers.len(), response.cluster_authorized_operations), (1, 0));

        cluster.allow(&[(Describe, Resource::Cluster)]).await;
        assert_eq!(cluster_errors(alice).await, ([0; 3], [C; 8]));
        assert_eq!(alice.call(2, &brokers).await.unwrap().cluster_authorized_operations, bits(&[Describe]));
        let response = on_controller.call(2, &controllers).await.unwrap();
        assert_eq!((response.error_code, response.brokers.len()), (C, 0));

        cluster.allow(&[(Alter, Resource::Cluster)]).await;
        let (_, altering) = cluster_errors(alice).await;
        assert!(!altering.contains(&C), "{altering:?}");
        assert_eq!(on_controller.call(2, &controllers).await.unwrap().error_code, 0);
    });
}
