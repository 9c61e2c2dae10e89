//! A broker forwards admin requests to dedicated controllers.

#![allow(clippy::unwrap_used)]

use std::net::IpAddr;

use kafka_protocol::protocol::Request;

use super::secured_cluster::*;
use super::test_node::name;
use crate::controller::Asker;
use crate::controller::remote::envelope;
use crate::coordinator::routing::CONSUMER_OFFSETS;
use crate::schema::api::*;
use crate::schema::text;
use crate::security::acl::Operation::{ClusterAction, Create, Describe, Read};
use crate::security::acl::Resource::{self, Group, Topic};
use crate::sim::runner::runtime;
use crate::types::ErrorCode;

const TIMED_OUT: i16 = ErrorCode::RequestTimedOut as i16;

async fn call<R: Request>(cluster: &Cluster, port: u16, version: i16, request: R) -> R::Response {
    cluster.connect(port).await.call(version, &request).await.unwrap()
}

async fn create_as_alice(cluster: &Cluster, topics: &[&str]) -> Vec<i16> {
    let response = call(cluster, ALICE, 7, create_topics(topics)).await;
    let code = |topic: &&str| response.topics.iter().find(|it| it.name == name(topic)).unwrap().error_code;
    topics.iter().map(code).collect()
}

#[test]
fn every_version_is_forwarded_and_the_brokers_image_shows_the_change() {
    runtime(1).block_on(async {
        let cluster = Cluster::start(1, &[]).await;
        for version in 2..=7 {
            let topic = format!("v{version}");
            let response = call(&cluster, ADMIN, version, create_topics(&[&topic])).await;
            assert_eq!(response.topics[0].error_code, 0, "{topic}");
            assert!(cluster.image().topics().get(&topic).is_some(), "{topic}");
        }
        // The controller sees the client's version: only versions up to 1 have a result per feature.
        let level = cluster.image().features().metadata_version();
        let update = update_features_request::FeatureUpdateKey::default()
            .with_feature(text("metadata.version"))
            .with_max_version_level(level);
        let request = UpdateFeaturesRequest::default().with_feature_updates(vec![update]);
        for (version, results) in [(0, 1), (2, 0)] {
            let response = call(&cluster, ADMIN, version, request.clone()).await;
            assert_eq!((response.error_code, response.results.len()), (0, results));
        }
    });
}

#[test]
fn an_envelope_needs_cluster_action_and_is_authorized_as_its_client() {
    runtime(1).block_on(async {
        let cluster = Cluster::start(1, &[]).await;
        cluster.allow_from("User:alice", "10.0.0.1", &[(Create, Topic("*"))]).await;
        let wrapped = |principal: Option<&str>, address: [u8; 4]| {
            let asker =
                principal.map(|name| Asker { principal: name.into(), address: IpAddr::from(address) });
            envelope::wrap(asker.as_ref(), 7, &create_topics(&["t"])).unwrap()
        };
        for principal in [Some("User:admin"), Some("User:alice"), None] {
            let forged = call(&cluster, ALICE_ON_CONTROLLER, 0, wrapped(principal, [10, 0, 0, 1])).await;
            assert_eq!((forged.error_code, forged.response_data), (C, None));
        }
        // The sender is a super user, which must not help the client.
        for (principal, address, expected) in [
            ("User:bob", [10, 0, 0, 1], T),
            ("User:alice", [10, 0, 0, 2], T),
            ("User:alice", [10, 0, 0, 1], 0),
        ] {
            let response = call(&cluster, NODES, 0, wrapped(Some(principal), address)).await;
            let (inner, _) = envelope::unwrap::<CreateTopicsRequest>(7, response).unwrap();
            assert_eq!(inner.topics[0].error_code, expected, "{principal} from {address:?}");
        }
    });
}

#[test]
fn a_node_that_is_no_super_user_needs_only_kafkas_acls() {
    runtime(1).block_on(async {
        // The cluster is open until its first ACLs exist.
        let cluster =
            Cluster::start(1, &["super.users=User:admin", "allow.everyone.if.no.acl.found=true"]).await;
        cluster.allow_from("User:node", "*", &[(ClusterAction, Resource::Cluster)]).await;
        cluster.allow_from("User:bob", "*", &[(Read, Topic("*"))]).await;
        cluster.allow(&[(Create, Topic("mine")), (Describe, Group("g"))]).await;
        assert_eq!(create_as_alice(&cluster, &["mine", "other"]).await, [0, T]);

        // A controller compares its endpoints with the voter set.
        let topic = describe_quorum_request::TopicData::default()
            .with_topic_name(name("__cluster_metadata"))
            .with_partitions(vec![describe_quorum_request::PartitionData::default()]);
        let quorum =
            call(&cluster, NODES, 2, DescribeQuorumRequest::default().with_topics(vec![topic])).await;
        assert_eq!(quorum.topics[0].partitions[0].leader_id.0, 1);

        // The node creates the offsets topic, on which the client has no right.
        let find = FindCoordinatorRequest::default().with_key(text("g"));
        call(&cluster, ALICE, 3, find.clone()).await;
        assert!(cluster.image().topics().get(CONSUMER_OFFSETS).is_none());
        cluster.allow_from("User:node", "*", &[(Create, Resource::Cluster)]).await;
        call(&cluster, ALICE, 3, find).await;
        assert!(cluster.image().topics().get(CONSUMER_OFFSETS).is_some());
    });
}

#[test]
fn the_controller_charges_the_quota_of_the_client_id() {
    runtime(1).block_on(async {
        let cluster = Cluster::start(1, &["num.partitions=3"]).await;
        let mut admin = cluster.connect(ADMIN).await;
        let entity = alter_client_quotas_request::EntityData::default()
            .with_entity_type(text("client-id"))
            .with_entity_name(Some(text(admin.id)));
        let rate = alter_client_quotas_request::OpData::default()
            .with_key(text("controller_mutation_rate"))
            .with_value(0.1);
        let entry =
            alter_client_quotas_request::EntryData::default().with_entity(vec![entity]).with_ops(vec![rate]);
        let altered =
            admin.call(1, &AlterClientQuotasRequest::default().with_entries(vec![entry])).await.unwrap();
        assert_eq!(altered.entries[0].error_code, 0);

        // Automatic creation succeeds beyond the quota. Each request has a new connection, which is not muted yet.
        for topic in ["a", "b"] {
            let wanted = metadata_request::MetadataRequestTopic::default().with_name(Some(name(topic)));
            let response =
                call(&cluster, ADMIN, 13, MetadataRequest::default().with_topics(Some(vec![wanted]))).await;
            assert!(
                response.throttle_time_ms > 0 && cluster.image().topics().get(topic).is_some(),
                "{response:?}"
            );
        }
        let response = admin.call(7, &create_topics(&["c"])).await.unwrap();
        assert_eq!(response.topics[0].error_code, ErrorCode::ThrottlingQuotaExceeded.code());
        assert!(response.throttle_time_ms > 0);
    });
}

#[test]
fn a_request_waits_for_the_next_controller() {
    runtime(1).block_on(async {
        let mut cluster = Cluster::start(3, &[]).await;
        cluster.allow(&[(Create, Topic("mine"))]).await;
        cluster.kill(cluster.active_controller()).await;
        assert_eq!(create_as_alice(&cluster, &["mine", "other"]).await, [0, T]);
        assert!(cluster.image().topics().get("mine").is_some());
    });
}

#[test]
fn a_request_that_may_have_been_applied_is_not_retried() {
    runtime(1).block_on(async {
        let mut cluster = Cluster::start(3, &[]).await;
        let mut admin = cluster.connect(ADMIN).await;
        let id = admin.send(7, &create_topics(&["t"])).await.unwrap();
        let controller = cluster.active_controller();
        let publisher = cluster.node(controller).broker.quorum.publisher().clone();
        // The pause keeps the response from leaving between the commit and the kill.
        let tasks = cluster.node(controller).env.tasks.clone();
        publisher.subscribe(Box::new(move |_, image| {
            if image.topics().get("t").is_some() {
                tasks.pause();
            }
        }));
        let mut image = publisher.image();
        while image.topics().get("t").is_none() {
            image = publisher.wait_for(image.offset() + 1).await;
        }
        cluster.kill(controller).await;
        // A retry would report TOPIC_ALREADY_EXISTS for the client's own topic.
        let response = admin.receive::<CreateTopicsRequest>(7, id).await.unwrap();
        assert_eq!(response.topics[0].error_code, TIMED_OUT);
    });
}

#[test]
fn without_a_controller_each_api_times_out_in_its_own_response() {
    runtime(1).block_on(async {
        let mut cluster = Cluster::start(1, &[]).await;
        cluster.kill(1).await;
        let cluster = &cluster;
        let partitions = create_partitions_request::CreatePartitionsTopic::default();
        let legacy = alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
        let incremental = incremental_alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
        let deletion = alter_user_scram_credentials_request::ScramCredentialDeletion::default();
        macro_rules! assert_time_out {
            ($($version:literal, $request:expr => $($error:ident).+ $([0] $(.$nested:ident)+)?;)+) => {
                tokio::join!($(async {
                    let response = call(cluster, ADMIN, $version, $request).await;
                    assert_eq!(response$(.$error)+$([0]$(.$nested)+)?, TIMED_OUT, "{response:?}");
                }),+)
            };
        }
        assert_time_out! {
            7, create_topics(&["t"]) => topics[0].error_code;
            1, DeleteTopicsRequest::default().with_topic_names(vec![name("t")]) => responses[0].error_code;
            3, CreatePartitionsRequest::default().with_topics(vec![partitions]) => results[0].error_code;
            3, CreateAclsRequest::default().with_creations(vec![Default::default()]) => results[0].error_code;
            3, DeleteAclsRequest::default().with_filters(vec![Default::default()]) => filter_results[0].error_code;
            2, AlterConfigsRequest::default().with_resources(vec![legacy]) => responses[0].error_code;
            1, IncrementalAlterConfigsRequest::default().with_resources(vec![incremental]) => responses[0].error_code;
            1, AlterClientQuotasRequest::default().with_entries(vec![Default::default()]) => entries[0].error_code;
            0, AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]) => results[0].error_code;
            2, ElectLeadersRequest::default().with_timeout_ms(1000) => error_code;
            0, AlterPartitionReassignmentsRequest::default().with_timeout_ms(1000) => error_code;
            0, ListPartitionReassignmentsRequest::default().with_timeout_ms(1000) => error_code;
            0, UpdateFeaturesRequest::default().with_timeout_ms(1000) => error_code;
            0, DescribeQuorumRequest::default() => error_code;
            0, UnregisterBrokerRequest::default() => error_code;
            0, UnregisterControllerRequest::default() => error_code;
            0, AddRaftVoterRequest::default() => error_code;
            0, RemoveRaftVoterRequest::default() => error_code;
        };
        // The broker alone knows that the client's listener is PLAINTEXT.
        let errors = [
            call(cluster, ALICE, 1, CreateDelegationTokenRequest::default()).await.error_code,
            call(cluster, ALICE, 3, CreateDelegationTokenRequest::default()).await.error_code,
            call(cluster, ALICE, 2, RenewDelegationTokenRequest::default()).await.error_code,
            call(cluster, ALICE, 2, ExpireDelegationTokenRequest::default()).await.error_code,
        ];
        assert_eq!(errors, [ErrorCode::DelegationTokenRequestNotAllowed.code(); 4]);
    });
}
