//! The schema registry on three brokers, through failures and through changes to `_schemas`.

use std::sync::Arc;

use futures_util::future::{join, join_all};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::scenario::{BROKERS, Scenario, ms, name, with_properties};
use super::workload::schemas::{registration, rest_call, schema_text};
use crate::quorum::OBSERVER_TASK;
use crate::replica::Partition;
use crate::schema::api::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::schema::api::join_group_request::JoinGroupRequestProtocol;
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{
    DeleteTopicsRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest, JoinGroupRequest,
    ProduceRequest,
};
use crate::schema::messages::mirror::AlterMirrorRequest;
use crate::schema::messages::restore_topic::RestoreTopicRequest;
use crate::schema::mirror::{MirrorChange, MirrorCommand, SourceAccess};
use crate::schema::text;
use crate::schema_registry::SCHEMAS_TOPIC;
use crate::types::{NodeId, TopicId};
use crate::wire::compress::{Codec, Compression};
use crate::wire::records::BatchBuilder;

const CONTROLLER: NodeId = 4;
const LISTENER: &str = "schema.registry.listener=0.0.0.0:8081";
const READER_TASK: &str = "schema registry reader";

fn with_registry(properties: &[&'static str], script: impl AsyncFnOnce(&Scenario)) {
    let common = [LISTENER, "offsets.topic.replication.factor=3", "offsets.topic.num.partitions=1"];
    with_properties(&[CONTROLLER], &[&common, properties].concat(), script);
}

async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let began = Instant::now();
    while !Box::pin(holds()).await {
        assert!(began.elapsed() < ms(60_000), "timed out: {what}");
        sleep(ms(20)).await;
    }
}

impl Scenario {
    async fn rest(&self, broker: NodeId, request: &str, body: &str) -> (i16, Value) {
        rest_call(&mut self.client(broker).await, request, body).await.unwrap()
    }

    async fn register(&self, broker: NodeId, number: u64) -> Result<u64, String> {
        let (_, body) = self.rest(broker, "POST /subjects/s/versions", &registration(number)).await;
        body["id"].as_u64().ok_or(body.to_string())
    }

    async fn assert_write_fails(&self, broker: NodeId, cause: &str) {
        let result = self.register(broker, 99).await;
        assert!(result.as_ref().is_err_and(|it| it.contains(cause)), "{result:?}");
    }

    async fn versions(&self, broker: NodeId) -> Value {
        self.rest(broker, "GET /subjects/s/versions?deleted=true", "").await.1
    }

    async fn create_schemas_topic(&self, replicas: &[NodeId], configs: &[&str]) {
        self.create_topic(SCHEMAS_TOPIC, replicas).await;
        self.alter_schemas_topic(&[&["cleanup.policy=compact"], configs].concat()).await;
    }

    async fn alter_schemas_topic(&self, configs: &[&str]) {
        let configs = configs.iter().map(|it| it.split_once('=').unwrap());
        let configs = configs.map(|(key, value)| {
            AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(SCHEMAS_TOPIC))
            .with_configs(configs.collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        assert_eq!(self.client(1).await.call(1, &request).await.unwrap().responses[0].error_code, 0);
    }

    fn schemas_log(&self, broker: NodeId) -> Arc<Partition> {
        self.replicas(broker).partition(SCHEMAS_TOPIC, 0).unwrap()
    }

    /// Writes a version as an outside registry does, with the same number as its id.
    async fn produce_version(&self, number: u64) {
        let key = format!(r#"{{"keytype":"SCHEMA","subject":"s","version":{number},"magic":1}}"#);
        let value = json!({"subject": "s", "version": number, "id": number, "schema": schema_text(number)});
        let mut batch = BatchBuilder::new(0).compression(Compression::new(Codec::Gzip));
        batch.append(0, Some(b"not JSON"), Some(b""));
        batch.append(0, Some(key.as_bytes()), Some(value.to_string().as_bytes()));
        let data = PartitionProduceData::default().with_records(Some(batch.finish().into()));
        let topic =
            TopicProduceData::default().with_name(name(SCHEMAS_TOPIC)).with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(5000).with_topic_data(vec![topic]);
        let response = self.client(1).await.call(9, &request).await.unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
}

#[test]
fn nothing_is_created_before_a_write_or_read_before_a_use() {
    with_registry(&[], async |cluster| {
        assert_eq!(cluster.rest(1, "GET /subjects", "").await, (200, json!([])));
        assert_eq!(cluster.rest(1, "DELETE /subjects/s", "").await.0, 404);
        assert!(cluster.image(CONTROLLER).topics().get(SCHEMAS_TOPIC).is_none());
        assert_eq!(cluster.register(1, 1).await, Ok(1));
        sleep(ms(5000)).await;
        let has_read = |id| cluster.hosts[&id].traffic.requests.lock().contains_key(&10_051);
        assert!(!has_read(2) && !has_read(3));
        assert_eq!(join(cluster.versions(2), cluster.versions(3)).await, (json!([1]), json!([1])));
        assert!(has_read(2) || has_read(3));
    });
}

#[test]
fn every_broker_reads_each_write_through_failovers_and_a_controller_outage() {
    with_registry(&[], async |cluster| {
        let mut ids = join_all(BROKERS.map(|id| cluster.register(id, id as u64))).await;
        ids.sort();
        assert_eq!(ids, [Ok(1), Ok(2), Ok(3)]);
        for number in 4..=6 {
            let leader = cluster.state(CONTROLLER, SCHEMAS_TOPIC).0;
            let victim = if number == 6 { CONTROLLER } else { leader };
            if number == 4 {
                cluster.stop(victim).await
            } else {
                cluster.kill(victim).await
            }
            if victim == CONTROLLER {
                eventually("the lease expires", async || cluster.replicas(leader).lease().check().is_err())
                    .await;
            }
            assert_eq!(cluster.register(leader % 3 + 1, number).await, Ok(number));
            for id in BROKERS.into_iter().filter(|id| *id != victim) {
                assert_eq!(cluster.rest(id, "GET /subjects/s/versions/latest", "").await.1["id"], number);
            }
            cluster.start(victim).await;
            let isr =
                || cluster.image(CONTROLLER).topics().partition(SCHEMAS_TOPIC, 0).map(|it| it.isr.len());
            eventually("the ISR is whole", async || isr() == Some(3)).await;
        }
    });
}

#[test]
fn a_broker_with_stale_metadata_does_not_deny_the_first_schema() {
    with_registry(&[], async |cluster| {
        cluster.tasks(3).pause_task(OBSERVER_TASK);
        cluster.create_schemas_topic(&[1, 2], &[]).await;
        assert_eq!(cluster.register(1, 1).await, Ok(1));
        assert_eq!(cluster.rest(3, "GET /schemas/ids/1", "").await.0, 500);
        cluster.tasks(3).resume();
        assert_eq!(cluster.rest(3, "GET /schemas/ids/1", "").await.0, 200);
    });
}

#[test]
fn without_a_leader_hits_are_prompt_and_misses_are_server_errors() {
    with_registry(&[], async |cluster| {
        cluster.create_schemas_topic(&[1], &["min.insync.replicas=1"]).await;
        assert_eq!(cluster.register(2, 1).await, Ok(1));
        cluster.kill(1).await;
        assert_eq!(cluster.rest(2, "GET /schemas/ids/2", "").await.1["error_code"], 50004);
        cluster.assert_write_fails(2, "has no leader").await;
        let began = Instant::now();
        assert_eq!(cluster.rest(2, "GET /schemas/ids/1", "").await.0, 200);
        assert_eq!(cluster.register(2, 1).await, Ok(1));
        assert!(began.elapsed() < ms(500), "{:?}", began.elapsed());
    });
}

#[test]
fn a_write_that_timed_out_keeps_its_id() {
    with_registry(&[], async |cluster| {
        cluster.create_schemas_topic(&[1, 2], &[]).await;
        assert_eq!(cluster.register(1, 1).await, Ok(1));
        cluster.cut(1, &[2]);
        cluster.assert_write_fails(1, "may still take effect").await;
        let heal = async {
            sleep(ms(1000)).await;
            cluster.heal();
        };
        assert_eq!(join(cluster.register(1, 2), heal).await.0, Ok(3));
        assert_eq!(cluster.register(3, 99).await, Ok(2));
    });
}

#[test]
fn after_a_lost_response_a_registration_is_repeated_and_a_deletion_is_not() {
    for (request, status, versions) in [
        ("POST /subjects/s/versions", 200, json!([1, 2, 3])),
        ("DELETE /subjects/s/versions/latest", 500, json!([1])),
    ] {
        with_registry(&[], async |cluster| {
            cluster.create_schemas_topic(&[1, 2], &["min.insync.replicas=1"]).await;
            assert_eq!((cluster.register(3, 1).await, cluster.register(3, 2).await), (Ok(1), Ok(2)));
            let end = cluster.schemas_log(2).log_offsets().1;
            let kill_leader = async {
                while cluster.schemas_log(2).log_offsets().1 == end {
                    if cluster.schemas_log(1).log_offsets().1 > end {
                        cluster.cut(1, &[3]);
                    }
                    sleep(ms(1)).await;
                }
                cluster.kill(1).await;
            };
            assert_eq!(join(cluster.rest(3, request, &registration(3)), kill_leader).await.0.0, status);
            assert_eq!(cluster.rest(3, "GET /subjects/s/versions", "").await.1, versions);
        });
    }
}

#[test]
fn a_reader_reloads_after_an_unclean_election_although_the_log_has_grown_again() {
    with_registry(&[], async |cluster| {
        cluster
            .create_schemas_topic(&[1, 2], &["min.insync.replicas=1", "unclean.leader.election.enable=true"])
            .await;
        assert_eq!(cluster.register(3, 1).await, Ok(1));
        cluster.stop(2).await;
        assert_eq!(cluster.register(3, 2).await, Ok(2));
        cluster.tasks(3).pause_task(READER_TASK);
        cluster.kill(1).await;
        cluster.start(2).await;
        eventually("broker 2 leads", async || cluster.register(2, 3).await == Ok(2)).await;
        cluster.tasks(3).resume();
        assert_eq!(cluster.rest(3, "GET /subjects/s/versions/latest", "").await.1["schema"], schema_text(3));
    });
}

#[test]
fn a_reader_reloads_if_compaction_removed_a_tombstone_before_it_was_read() {
    with_registry(&["log.cleaner.backoff.ms=100"], async |cluster| {
        let configs = ["segment.ms=100", "delete.retention.ms=1", "min.cleanable.dirty.ratio=0"];
        cluster.create_schemas_topic(&[1, 2], &configs).await;
        assert_eq!((cluster.register(3, 1).await, cluster.register(3, 2).await), (Ok(1), Ok(2)));
        cluster.tasks(3).pause_task(READER_TASK);
        for permanent in [false, true] {
            assert_eq!(
                cluster.rest(1, &format!("DELETE /subjects/s/versions/1?permanent={permanent}"), "").await.0,
                200
            );
        }
        let mut levels = ["FULL", "NONE"].into_iter().cycle();
        eventually("the tombstone is gone", async || {
            cluster.rest(1, "PUT /config", &json!({ "compatibility": levels.next() }).to_string()).await;
            let log = cluster.schemas_log(1);
            let mut reads = (0..log.log_offsets().1).map(|offset| log.read_batches(offset, 1).unwrap());
            !reads.any(|it| String::from_utf8_lossy(&it).contains(r#""subject":"s","version":1,"magic""#))
        })
        .await;
        cluster.tasks(3).resume();
        assert_eq!(cluster.versions(3).await, json!([2]));
    });
}

#[test]
fn a_deleted_topic_is_not_recreated_until_it_is_purged() {
    with_registry(&["topic.deletion.grace.ms=120000"], async |cluster| {
        assert_eq!(cluster.register(1, 1).await, Ok(1));
        cluster.alter_schemas_topic(&["deletion.protection.enable=false"]).await;
        for (purge, next_id) in [(false, 2), (true, 1)] {
            let deletion = DeleteTopicsRequest::default().with_topic_names(vec![name(SCHEMAS_TOPIC)]);
            cluster.client(1).await.call(5, &deletion.with_timeout_ms(5000)).await.unwrap();
            assert_eq!(cluster.rest(1, "GET /schemas/ids/9", "").await.0, 500);
            assert_eq!(cluster.rest(1, "GET /schemas/ids/1", "").await.0, 200);
            cluster.assert_write_fails(1, "Restore it").await;
            let request = RestoreTopicRequest {
                name: SCHEMAS_TOPIC.into(),
                purge,
                timeout_ms: 25_000,
                ..Default::default()
            };
            assert_eq!(cluster.client(1).await.call(0, &request).await.unwrap().error_code, 0);
            assert_eq!(cluster.register(1, 2).await, Ok(next_id));
        }
    });
}

#[test]
fn an_outside_registrys_topic_is_read_and_is_written_only_when_that_is_safe() {
    with_registry(&[], async |cluster| {
        cluster.create_topic(SCHEMAS_TOPIC, &[1, 2]).await;
        cluster.produce_version(7).await;
        cluster.stop(3).await;
        cluster.hosts[&3].properties.lock().push("schema.registry.listener=");
        cluster.start(3).await;
        assert_eq!(cluster.versions(3).await, json!([7]));
        cluster.assert_write_fails(3, "schema.registry.listener").await;
        cluster.assert_write_fails(2, "cleanup.policy=compact").await;
        cluster.alter_schemas_topic(&["cleanup.policy=compact"]).await;

        let join = JoinGroupRequest::default()
            .with_group_id(text("registries").into())
            .with_session_timeout_ms(6000)
            .with_rebalance_timeout_ms(6000)
            .with_protocol_type(text("sr"))
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("v0"))]);
        eventually("the outside registry joins", async || {
            let find = FindCoordinatorRequest::default().with_key(text("registries"));
            let coordinator = cluster.client(1).await.call(0, &find).await.unwrap().node_id.0;
            coordinator > 0 && cluster.client(coordinator).await.call(2, &join).await.unwrap().error_code == 0
        })
        .await;
        cluster.assert_write_fails(2, "another registry is active").await;
        cluster.produce_version(8).await;
        eventually("its session expires", async || cluster.register(2, 1).await == Ok(9)).await;
    });
}

#[test]
fn a_command_is_split_into_batches_but_a_record_must_fit() {
    with_registry(&[], async |cluster| {
        cluster.create_schemas_topic(&[1, 2], &["max.message.bytes=500"]).await;
        for number in 1..=10 {
            assert_eq!(cluster.register(3, number).await, Ok(number));
        }
        for permanent in [false, true] {
            assert_eq!(
                cluster.rest(3, &format!("DELETE /subjects/s?permanent={permanent}"), "").await.0,
                200
            );
        }
        assert_eq!(cluster.versions(2).await["error_code"], 40401);
        cluster.alter_schemas_topic(&["max.message.bytes=200"]).await;
        cluster.assert_write_fails(3, "max.message.bytes=200").await;
    });
}

#[test]
fn a_mirrors_topic_is_neither_created_nor_written() {
    with_registry(&[], async |cluster| {
        let alter = async |change| {
            let command = MirrorCommand { mirror: "m".into(), validate_only: false, change };
            let response =
                cluster.client(1).await.call(0, &AlterMirrorRequest::new(&command, 5000)).await.unwrap();
            assert_eq!(response.error_code, 0, "{response:?}");
        };
        // Nothing listens at this address of the simulated network.
        let source = SourceAccess { bootstrap_servers: "node-4:9999".into(), config: Default::default() };
        alter(MirrorChange::Create {
            source,
            source_cluster_id: "source".into(),
            options: Default::default(),
        })
        .await;
        cluster.assert_write_fails(1, "is left to mirror m").await;
        cluster.create_schemas_topic(&[1, 2], &[]).await;
        assert_eq!(cluster.register(1, 1).await, Ok(1));
        alter(MirrorChange::Fence(vec![(cluster.image(1).topics().id_of(SCHEMAS_TOPIC), TopicId::NIL)]))
            .await;
        cluster.assert_write_fails(3, "is a copy in mirror m").await;
        assert_eq!(cluster.versions(2).await, json!([1]));
    });
}
