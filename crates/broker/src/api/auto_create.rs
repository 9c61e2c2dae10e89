//! Makes topics that a client asked about and that are not there (`auto.create.topics.enable`), and the internal topics
//! of coordinators when they are first needed.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::protocol::Request as _;
use tokio::time::Instant;

use super::RequestContext;
use super::forwarding::forward_part;
use super::internal_topics::is_internal;
use super::mutation_quota::charge_auto_creation;
use crate::config::remote_storage::metadata_topic_setting;
use crate::config::{BrokerConfig, Layers};
use crate::controller::command::{ApiError, Command, NewTopic, Reply};
use crate::controller::decide::topics::invalid_name;
use crate::controller::remote::topics::{create_reply, create_request};
use crate::coordinator::routing::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use crate::metadata::MetadataImage;
use crate::schema::api::CreateTopicsRequest;
use crate::schema::message_text::is_policy_verdict;
use crate::tiered::METADATA_TOPIC;
use crate::types::{CollectBTree, ErrorCode, Ms};

/// How long a client that asks for a topic is kept waiting for it to be made. It repeats the request anyway.
const WAIT: Duration = Duration::from_secs(5);
/// The last version of CreateTopics that the mutation quota throttles and does not reject.
const PERMISSIVE_VERSION: i16 = 5;
/// Stands for the topics of clients in the health trial.
pub(super) const ANY_TOPIC: &str = "ottla-health-any-topic";

/// Makes those of the topics that are not there, and waits until this broker knows them. Names that cannot be a topic's are
/// passed over. What fails is logged: the caller finds the topic still missing and says so.
///
/// They are created as the node's principal: a client needs no ACL on a coordinator's internal topic.
pub async fn auto_create<'a>(cx: &RequestContext, names: impl Iterator<Item = &'a str>) {
    create_missing(cx, false, names).await;
}

/// [`auto_create`] as the client's principal. The caller has authorized the creation; a remote controller does so again.
/// Returns the names that the topic policy rejects.
pub(super) async fn auto_create_for_client<'a>(
    cx: &RequestContext,
    names: impl Iterator<Item = &'a str>,
) -> BTreeSet<String> {
    create_missing(cx, true, names).await
}

async fn create_missing<'a>(
    cx: &RequestContext,
    is_for_client: bool,
    names: impl Iterator<Item = &'a str>,
) -> BTreeSet<String> {
    let mut rejected = BTreeSet::new();
    let missing: BTreeSet<&str> = {
        let image = cx.broker.image();
        let missing = names.filter(|name| image.topics().get(name).is_none() && invalid_name(name).is_none());
        missing.filter(|name| !is_left_to_mirror(cx, &image, name)).collect_btree()
    };
    if missing.is_empty() {
        return rejected;
    }
    let layers = cx.broker.layers.load_full();
    let topics = missing.iter().map(|name| new_topic(&cx.broker.config, &layers, name)).collect();
    let reply = if is_for_client {
        create_as_client(cx, topics, WAIT).await
    } else {
        create_as_node(cx, topics).await
    };
    match reply {
        Ok(Reply::CreateTopics(outcomes)) => {
            for (name, outcome) in outcomes {
                match &outcome {
                    Err(_) if is_internal(&name) => cx.broker.unmade_topics.record_failure(&name),
                    Err(error) if error.code == ErrorCode::InvalidReplicationFactor => {
                        cx.broker.unmade_topics.record_failure(ANY_TOPIC)
                    }
                    Err(error) if is_policy_rejection(error) => {
                        rejected.insert(name.clone());
                    }
                    _ => {}
                }
                match outcome {
                    Ok(_) => tracing::info!("Auto-created topic {name}"),
                    // Somebody else was faster.
                    Err(error) if error.code == ErrorCode::TopicAlreadyExists => {}
                    // Who needs the topic asks again and again.
                    Err(error) if cx.broker.repeats.is_due(&name) => {
                        let remedy = remedy(&name, error.code, is_for_client);
                        tracing::warn!("Failed to auto-create topic {name}: {error}{remedy}");
                    }
                    Err(_said_a_moment_ago) => {}
                }
            }
        }
        Ok(other) => tracing::error!(reply = ?other, "Unexpected reply from the controller to CreateTopics"),
        Err(error) if cx.broker.repeats.is_due("no response to CreateTopics") => {
            // A request may name very many.
            let (first, topics) = (missing.first(), missing.len());
            tracing::warn!(?first, "Failed to auto-create {topics} topics: {error}");
        }
        Err(_said_a_moment_ago) => {}
    }
    rejected
}

pub(super) fn is_policy_rejection(error: &ApiError) -> bool {
    error.code == ErrorCode::PolicyViolation && error.message.as_deref().is_some_and(is_policy_verdict)
}

/// A client may ask for a source topic before its mirror has found it. A local topic of that name would prevent the copy.
fn is_left_to_mirror(cx: &RequestContext, image: &MetadataImage, name: &str) -> bool {
    let Some(mirror) = image.mirrors().find(|it| image.mirror_selects(&it.name, name)) else { return false };
    if cx.broker.repeats.is_due("auto-creation of a mirrored name") {
        tracing::info!(
            "Topic {name} is not auto-created, because mirror {} selects its name. Create it in the source, or explicitly here",
            mirror.name
        );
    }
    true
}

async fn create_as_node(cx: &RequestContext, topics: Vec<NewTopic>) -> Result<Reply, ApiError> {
    let command = Command::CreateTopics { topics, validate_only: false };
    cx.broker.controller.submit(command, Instant::now() + WAIT).await.map_err(|error| error.to_api_error())
}

/// Creates topics as a side effect of a client's request, with the quota and the audit events of CreateTopics.
pub(super) async fn create_as_client(
    cx: &RequestContext,
    topics: Vec<NewTopic>,
    wait: Duration,
) -> Result<Reply, ApiError> {
    if !cx.broker.controller.is_local() {
        return forward(cx, topics, wait).await;
    }
    let command = Command::CreateTopics { topics, validate_only: false };
    let reply = cx.broker.controller.submit_as(&cx.asker(), command, Instant::now() + wait).await;
    if let Ok(Reply::CreateTopics(outcomes)) = &reply {
        for (name, outcome) in outcomes {
            let Ok(created) = outcome else { continue };
            // A remote controller reports -1 to a client without DESCRIBE_CONFIGS.
            charge_auto_creation(cx, created.partitions.max(0));
            cx.audit_changes([name]);
        }
    }
    reply.map_err(|error| error.to_api_error())
}

/// Sends a CreateTopics request as if the client had, so that the controller charges the quota of its principal and client id.
async fn forward(cx: &RequestContext, topics: Vec<NewTopic>, wait: Duration) -> Result<Reply, ApiError> {
    let request = create_request(&topics, false, wait.as_millis() as i32);
    let as_client =
        RequestContext { api_key: CreateTopicsRequest::KEY, version: PERMISSIVE_VERSION, ..cx.clone() };
    let response = forward_part(&as_client, request, Instant::now()).await;
    cx.throttle_for(Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0)));
    if response.topics.iter().all(|topic| topic.error_code == ErrorCode::RequestTimedOut.code()) {
        return Err(ErrorCode::RequestTimedOut.into());
    }
    Ok(create_reply(response))
}

/// What the log adds to a refusal: the setting to blame where too few brokers are there, which groups and transactions wait for
/// without a word.
pub(super) fn remedy(topic: &str, refusal: ErrorCode, is_for_client: bool) -> String {
    if refusal == ErrorCode::TopicAuthorizationFailed && !is_for_client {
        return " Add this node's principal to super.users, or allow it Create on the cluster.".to_owned();
    }
    if refusal != ErrorCode::InvalidReplicationFactor {
        return String::new();
    }
    let key = match topic {
        CONSUMER_OFFSETS => "offsets.topic.replication.factor",
        TRANSACTION_STATE => "transaction.state.log.replication.factor",
        SHARE_GROUP_STATE => "share.coordinator.state.topic.replication.factor",
        _ => "default.replication.factor",
    };
    format!(" Start more brokers, or lower {key}.")
}

/// The definition of `__remote_log_metadata`.
pub fn remote_log_metadata_topic(config: &BrokerConfig, layers: &Layers) -> NewTopic {
    new_topic(config, layers, METADATA_TOPIC)
}

/// What a topic is to be that is made on first use. `layers` are what `config` was made of.
pub(super) fn new_topic(config: &BrokerConfig, layers: &Layers, name: &str) -> NewTopic {
    let (partitions, replication_factor, configs) = match name {
        CONSUMER_OFFSETS => (
            config.offsets_topic_num_partitions,
            config.offsets_topic_replication_factor,
            vec![
                ("cleanup.policy", "compact".to_owned()),
                ("compression.type", "producer".to_owned()),
                ("segment.bytes", config.offsets_topic_segment_bytes.to_string()),
            ],
        ),
        TRANSACTION_STATE => (
            config.transaction_state_log_num_partitions,
            config.transaction_state_log_replication_factor,
            vec![
                ("cleanup.policy", "compact".to_owned()),
                ("compression.type", "uncompressed".to_owned()),
                ("min.insync.replicas", config.transaction_state_log_min_isr.to_string()),
                ("segment.bytes", config.transaction_state_log_segment_bytes.to_string()),
                ("unclean.leader.election.enable", "false".to_owned()),
            ],
        ),
        SHARE_GROUP_STATE => (
            config.share_coordinator_state_topic_num_partitions,
            config.share_coordinator_state_topic_replication_factor,
            vec![
                ("cleanup.policy", "delete".to_owned()),
                ("compression.type", "producer".to_owned()),
                ("min.insync.replicas", config.share_coordinator_state_topic_min_isr.to_string()),
                // The coordinator says what is of no use any more. The brokers' own limits would take states that count.
                ("retention.bytes", "-1".to_owned()),
                ("retention.ms", "-1".to_owned()),
                ("segment.bytes", config.share_coordinator_state_topic_segment_bytes.to_string()),
            ],
        ),
        METADATA_TOPIC => {
            // An invalid setting has disabled tiered storage and is in the log.
            let replicas = metadata_topic_setting(layers, "replication.factor").ok().flatten();
            let replicas = replicas.unwrap_or(config.offsets_topic_replication_factor);
            let min_isr: i16 = metadata_topic_setting(layers, "min.isr").ok().flatten().unwrap_or(2);
            let retention_ms: Ms =
                metadata_topic_setting(layers, "retention.ms").ok().flatten().unwrap_or(-1);
            let configs = vec![
                ("cleanup.policy", "delete".to_owned()),
                // Local segments are deleted on the strength of these records, so they are synced in every durability mode.
                ("flush.messages", "1".to_owned()),
                ("min.insync.replicas", min_isr.min(replicas).max(1).to_string()),
                ("retention.bytes", "-1".to_owned()),
                ("retention.ms", retention_ms.to_string()),
                ("unclean.leader.election.enable", "false".to_owned()),
            ];
            (metadata_topic_setting(layers, "num.partitions").ok().flatten().unwrap_or(50), replicas, configs)
        }
        _ => {
            // What this broker's file does not say, that of the active controller does.
            let is_said = |key: &str| layers.file_value(key).is_some();
            let partitions = if is_said("num.partitions") { config.num_partitions } else { -1 };
            let replication_factor =
                if is_said("default.replication.factor") { config.default_replication_factor } else { -1 };
            (partitions, replication_factor, Vec::new())
        }
    };
    NewTopic {
        name: name.to_owned(),
        partitions,
        replication_factor,
        assignments: Vec::new(),
        configs: configs.into_iter().map(|(key, value)| (key.to_owned(), Some(value))).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::test_props::one_node;

    /// The topic that a broker makes whose file says this.
    fn made_with(file: &[(&str, &str)], name: &str) -> NewTopic {
        let layers = Layers::new(one_node(file));
        new_topic(&BrokerConfig::new(&layers).expect("valid"), &layers, name)
    }

    /// As in Kafka's AutoTopicCreationTest.
    #[test]
    fn what_the_file_does_not_say_is_left_to_the_controller() {
        let made = |file: &[(&str, &str)]| {
            let topic = made_with(file, "t");
            (topic.partitions, topic.replication_factor)
        };
        let (partitions, replicas) = (("num.partitions", "5"), ("default.replication.factor", "2"));
        assert_eq!(made(&[]), (-1, -1));
        assert_eq!(made(&[partitions]), (5, -1));
        assert_eq!(made(&[replicas]), (-1, 2));
        assert_eq!(made(&[partitions, replicas]), (5, 2));
    }

    #[test]
    fn share_states_are_kept_whatever_the_brokers_keep_of_other_topics() {
        let topic = made_with(&[("log.retention.bytes", "1000000")], SHARE_GROUP_STATE);
        for key in ["retention.bytes", "retention.ms"] {
            assert!(topic.configs.contains(&(key.to_owned(), Some("-1".to_owned()))), "{key}");
        }
    }

    #[test]
    fn topics_with_a_codec_setting_keep_the_compression_of_their_coordinator() {
        let setting = ("compression.type".to_owned(), Some("producer".to_owned()));
        for name in [CONSUMER_OFFSETS, SHARE_GROUP_STATE] {
            assert!(made_with(&[], name).configs.contains(&setting), "{name}");
        }
    }
}
