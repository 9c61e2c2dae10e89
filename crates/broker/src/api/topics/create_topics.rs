//! CreateTopics: makes topics, or only says what would become of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::messages::TopicName as WireTopicName;
use kafka_protocol::protocol::StrBytes;

use super::wire_name;
use crate::api::configs::current_layers;
use crate::api::controller_gate::{unexpected, wait_of};
use crate::api::errors::{code_and_message, invalid_request};
use crate::api::forwarding::Forwardable;
use crate::api::mutation_quota::submit_mutation;
use crate::api::{Api, On, RequestContext};
use crate::config::{Entry, Layers, Props, Source};
use crate::controller::command::{ApiError, Command, CreatedConfigs, CreatedTopic, NewTopic, Reply};
use crate::schema::api::create_topics_request::CreatableTopic;
use crate::schema::api::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use crate::schema::api::{CreateTopicsRequest, CreateTopicsResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::{CLUSTER_METADATA, CollectBTree, ErrorCode};

/// From this version on the answer tells what the topic came to be (KIP-525).
const DESCRIBED_FROM: i16 = 5;

/// Key 19.
pub struct CreateTopics;

impl Api for CreateTopics {
    type Request = CreateTopicsRequest;
    type Response = CreateTopicsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 2..=7;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: CreateTopicsRequest) -> CreateTopicsResponse {
        let mut asked: BTreeMap<WireTopicName, usize> = BTreeMap::new();
        for topic in &request.topics {
            *asked.entry(topic.name.clone()).or_default() += 1;
        }
        let once = |topic: &CreatableTopic| asked.get(&topic.name) == Some(&1);
        let may_create_any = cx.is_allowed(Operation::Create, Resource::Cluster);
        // The controller rejects the metadata topic with INVALID_REQUEST, whoever requests it.
        let (authorized, denied): (Vec<_>, Vec<_>) =
            request.topics.into_iter().filter(once).partition(|topic| {
                may_create_any
                    || **topic.name == *CLUSTER_METADATA
                    || cx.authorize(Operation::Create, Resource::Topic(&topic.name))
            });
        let topics: Vec<NewTopic> = authorized.into_iter().map(new_topic).collect();
        let mut answers = Vec::new();
        if !topics.is_empty() {
            let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
            let command = Command::CreateTopics { topics, validate_only: request.validate_only };
            let reply = submit_mutation(cx, command, wait_of(request.timeout_ms)).await;
            let outcomes = match reply {
                Ok(Reply::CreateTopics(outcomes)) => Ok(outcomes),
                Ok(other) => Err(unexpected(&other)),
                Err(error) => Err(error),
            };
            match outcomes {
                Ok(outcomes) => answers.extend(outcomes.into_iter().map(|(name, outcome)| {
                    let name = wire_name(&name);
                    match outcome {
                        Ok(created) => succeeded(cx, name, created),
                        Err(error) => failed(name, &error),
                    }
                })),
                Err(error) => answers.extend(names.into_iter().map(|name| failed(wire_name(&name), &error))),
            }
        }
        let created = answers.iter().filter(|answer| answer.error_code == 0 && !request.validate_only);
        cx.audit_changes(created.map(|answer| answer.name.as_str()));
        let duplicate = invalid_request("Duplicate topic name.");
        let twice = asked.into_iter().filter(|(_, times)| *times > 1);
        answers.extend(twice.map(|(name, _)| failed(name, &duplicate)));
        let denial = ApiError::new(ErrorCode::TopicAuthorizationFailed, "Authorization failed.");
        answers.extend(denied.into_iter().map(|topic| failed(topic.name, &denial)));
        CreateTopicsResponse::default().with_topics(answers)
    }
}

impl Forwardable for CreateTopicsRequest {
    fn timeout(&self) -> Duration {
        wait_of(self.timeout_ms)
    }

    fn is_idempotent(&self) -> bool {
        self.validate_only
    }

    fn error_response(self, _version: i16, error: &ApiError) -> CreateTopicsResponse {
        let names: BTreeSet<WireTopicName> = self.topics.into_iter().map(|topic| topic.name).collect_btree();
        CreateTopicsResponse::default()
            .with_topics(names.into_iter().map(|name| failed(name, error)).collect())
    }
}

/// -1 asks for the default number of partitions and of replicas (KIP-464). Kafka takes it in every version, and clients
/// that speak older versions than the proposal's rely on that.
fn new_topic(topic: CreatableTopic) -> NewTopic {
    let assignments = topic.assignments.into_iter().map(|assignment| {
        let replicas = assignment.broker_ids.into_iter().map(|id| id.0).collect();
        (assignment.partition_index, replicas)
    });
    let configs = topic.configs.into_iter();
    NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: assignments.collect(),
        configs: configs.map(|c| (c.name.to_string(), c.value.map(|value| value.to_string()))).collect(),
    }
}

fn failed(name: WireTopicName, error: &ApiError) -> CreatableTopicResult {
    let (code, message) = code_and_message(Some(error));
    CreatableTopicResult::default().with_name(name).with_error_code(code).with_error_message(message)
}

fn succeeded(cx: &RequestContext, name: WireTopicName, created: CreatedTopic) -> CreatableTopicResult {
    let result =
        CreatableTopicResult::default().with_name(name).with_error_message(None).with_topic_id(created.id.0);
    if cx.version < DESCRIBED_FROM {
        return result;
    }
    if !cx.is_allowed(Operation::DescribeConfigs, Resource::Topic(&result.name)) {
        return result.with_topic_config_error_code(ErrorCode::TopicAuthorizationFailed.code());
    }
    let result =
        result.with_num_partitions(created.partitions).with_replication_factor(created.replication_factor);
    let configs = match created.configs {
        CreatedConfigs::Own(own) => describe(&current_layers(cx), &own),
        CreatedConfigs::Told(configs) => configs,
    };
    result.with_configs(Some(configs.into_iter().map(wire_config).collect()))
}

/// The configuration of a topic that the controller of this node has made.
fn describe(layers: &Layers, own: &Props) -> Vec<Entry> {
    let mut entries = layers.topic_entries(own);
    for entry in entries.iter_mut().filter(|entry| entry.source == Source::Default) {
        entry.source = layers.source_behind_topic(&entry.name);
    }
    entries
}

fn wire_config(entry: Entry) -> CreatableTopicConfigs {
    CreatableTopicConfigs::default()
        .with_name(StrBytes::from_string(entry.name))
        .with_value(entry.value.map(StrBytes::from_string))
        .with_read_only(entry.read_only)
        .with_config_source(entry.source.code())
        .with_is_sensitive(entry.sensitive)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::test_props::props;

    /// Clients that stop at version 3 ask for the defaults too (kafkajs does), so the version makes no difference.
    #[test]
    fn defaults_are_left_to_the_controller() {
        let topic = new_topic(CreatableTopic::default().with_num_partitions(-1).with_replication_factor(-1));
        assert_eq!((topic.partitions, topic.replication_factor), (-1, -1));
    }

    /// As in Kafka's PlaintextAdminIntegrationTest, testCreateTopicsReturnsConfigs.
    #[test]
    fn a_value_from_the_file_is_said_to_be_from_there_in_whatever_unit_it_is() {
        let file =
            props(&[("log.roll.hours", "2"), ("log.roll.jitter.ms", "123"), ("log.retention.hours", "1")]);
        let layers = Layers::new(file).with_cluster(props(&[("log.retention.ms", "10800000")]));
        let entries = describe(&layers, &props(&[("index.interval.bytes", "9999999")]));
        let found = |name: &str| {
            let entry = entries.iter().find(|entry| entry.name == name).expect("it is there");
            (entry.value.as_deref(), entry.source)
        };
        assert_eq!(found("segment.ms"), (Some("7200000"), Source::StaticBroker));
        assert_eq!(found("segment.jitter.ms"), (Some("123"), Source::StaticBroker));
        assert_eq!(found("retention.ms"), (Some("10800000"), Source::DynamicDefaultBroker));
        assert_eq!(found("index.interval.bytes"), (Some("9999999"), Source::Topic));
        assert_eq!(found("cleanup.policy"), (Some("delete"), Source::Default));
    }

    #[test]
    fn what_is_passed_on_and_its_answer_come_over_the_wire_as_they_are() {
        use crate::controller::remote::topics::{CREATE_VERSION, create_reply, create_request};
        use crate::types::TopicId;
        let plain =
            NewTopic { name: "a".to_owned(), partitions: -1, replication_factor: 3, ..NewTopic::default() };
        let chosen = NewTopic {
            name: "b".to_owned(),
            partitions: 4,
            replication_factor: -1,
            assignments: vec![(0, vec![1, 2]), (1, vec![])],
            configs: vec![("k".to_owned(), Some("v".to_owned())), ("l".to_owned(), None)],
        };
        let topics = vec![plain, chosen];
        let request = create_request(&topics, true, 11);
        let request = crate::api::test_wire::over_the_wire(CREATE_VERSION, &request);
        assert_eq!((request.validate_only, request.timeout_ms), (true, 11));
        assert_eq!(request.topics.into_iter().map(new_topic).collect::<Vec<_>>(), topics);

        let id = TopicId(uuid::Uuid::from_u128(8));
        let entry = |name: &str, value: &str, source| Entry {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source,
            read_only: false,
            sensitive: false,
            synonyms: Vec::new(),
            property: None,
        };
        // What stands behind the topic's own is the controller's too.
        let entries = vec![entry("k", "v", Source::Topic), entry("x", "y", Source::StaticBroker)];
        let configs = CreatedConfigs::Told(entries.clone());
        let created = CreatedTopic { id, partitions: 4, replication_factor: 2, configs };
        let good = CreatableTopicResult::default()
            .with_name(wire_name("a"))
            .with_error_message(None)
            .with_topic_id(id.0)
            .with_num_partitions(4)
            .with_replication_factor(2)
            .with_configs(Some(entries.into_iter().map(wire_config).collect()));
        let error = ApiError::new(ErrorCode::TopicAlreadyExists, "Topic 'b' already exists.");
        let response =
            CreateTopicsResponse::default().with_topics(vec![good, failed(wire_name("b"), &error)]);
        let expected = vec![("a".to_owned(), Ok(created)), ("b".to_owned(), Err(error))];
        assert_eq!(create_reply(response), Reply::CreateTopics(expected));
    }
}
