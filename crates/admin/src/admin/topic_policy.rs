//! Reads a cluster's topic policy, and finds what violates it.

use super::configs::{self, ConfigEntry, ConfigKind};
use super::items::{ItemResult, only};
use super::{AdminClient, AdminError, KafkaError, topics};
use crate::config::topic_policy::{TopicPolicy, TopicShape, Violation, is_internal};
use crate::config::{Layers, Props};
use crate::schema::message_text::is_policy_verdict;
use crate::types::{CollectBTree, ErrorCode};

/// The outcome of checking a cluster against its policy.
pub struct PolicyReport {
    /// Each visible topic that is not exempt.
    pub topics: Vec<(String, ItemResult<Vec<Violation>>)>,
    pub cluster: Option<Violation>,
}

/// True if the topic policy caused the error.
pub(super) fn is_rejection(error: &KafkaError) -> bool {
    error.code == ErrorCode::PolicyViolation && error.message.as_deref().is_some_and(is_policy_verdict)
}

/// The file and the cluster-wide settings of one broker, without secrets. They have the policy and the defaults of topics.
pub async fn broker_settings(client: &AdminClient) -> Result<Layers, AdminError> {
    let ids = client.broker_ids().await?;
    let id = ids.first().ok_or_else(|| KafkaError::from(ErrorCode::BrokerNotAvailable))?;
    let described = only(configs::describe(client, ConfigKind::Broker, &[id.to_string()]).await?)?;
    let entries = described.map_err(|error| match error.code.is_denial() {
        true => KafkaError::new(error.code, "Reading the topic policy needs DescribeConfigs on the cluster"),
        false => error,
    })?;
    let layer = |wanted: &str| -> Props {
        let synonyms = entries.iter().flat_map(|it| &it.synonyms).filter(|it| it.0 == wanted);
        synonyms.filter_map(|(_, key, value)| Some((key.clone(), value.clone()?))).collect_btree()
    };
    Ok(Layers::new(layer("STATIC_BROKER_CONFIG")).with_cluster(layer("DYNAMIC_DEFAULT_BROKER_CONFIG")))
}

/// The settings among `entries` that the resource sets itself.
pub(super) fn overrides(entries: &[ConfigEntry]) -> Props {
    let own = entries.iter().filter(|it| it.is_override);
    own.filter_map(|it| Some((it.key.clone(), it.value.clone()?))).collect_btree()
}

/// The partitions that count towards the cluster's limit.
pub(super) fn counted_partitions(topics: &[topics::Topic]) -> usize {
    topics.iter().filter(|it| !is_internal(&it.name)).map(|it| it.partitions.len()).sum()
}

pub async fn check(client: &AdminClient, policy: &TopicPolicy) -> Result<PolicyReport, AdminError> {
    let mut all = topics::describe(client, None).await?;
    let cluster = policy.cluster_violation(counted_partitions(&all));
    all.retain(|it| !policy.is_exempt(&it.name));
    let moving = topics::moving_replicas_if_known(client, &all).await;
    let names: Vec<String> = all.iter().map(|it| it.name.clone()).collect();
    let mut report = PolicyReport { topics: Vec::new(), cluster };
    for (topic, entries) in all.iter().zip(configs::describe(client, ConfigKind::Topic, &names).await?) {
        let violations = topic.error.clone().map_or(entries, Err).map(|entries| {
            policy.violations(&TopicShape {
                name: &topic.name,
                partitions: Some(topic.partitions.len()),
                replication_factor: Some(topic.current_replication_factor(&moving)),
                settings: Some(&overrides(&entries)),
            })
        });
        // A topic that was deleted meanwhile violates nothing.
        if !violations.as_ref().is_err_and(|it| it.code == ErrorCode::UnknownTopicOrPartition) {
            report.topics.push((topic.name.clone(), violations));
        }
    }
    Ok(report)
}
