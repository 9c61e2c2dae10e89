//! Decides which omitted topics and topic settings `--prune` keeps, and checks that the other topics can be deleted.

use std::collections::{BTreeMap, BTreeSet};

use super::Plan;
use super::change::Request;
use crate::admin::configs::{self, ConfigEntry, ConfigKind};
use crate::admin::data_loss::{check_protection, topic_key};
use crate::admin::requests::{describe_configs, metadata};
use crate::admin::topics::{self, Topic};
use crate::admin::{AdminClient, AdminError, KafkaError, Target, mirrors};
use crate::config::topic_policy::is_repartition_topic;
use crate::schema::api::DescribeClusterRequest;
use crate::schema::mirror::{MirrorQuery, TopicState};
use crate::schema::{MIRROR_TAG, message_text};
use crate::security::acl::Operation;
use crate::types::{CollectBTree, ErrorCode};

/// Includes the topics that schema registries and Kafka Streams create for themselves.
pub(super) fn is_internal(topic: &Topic) -> bool {
    topic.is_internal || topic.name.starts_with('_') || is_streams_topic(&topic.name)
}

/// The six forms that Kafka's application reset tool knows. Four belong to foreign-key joins.
pub fn is_streams_topic(name: &str) -> bool {
    name.ends_with("-changelog") || is_repartition_topic(name)
}

/// A failback saves records in such a topic before it truncates them, so no other copy exists.
fn holds_saved_records(name: &str) -> bool {
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
    stem != name && [".diverged-", ".uncommitted-", ".unmatched-"].iter().any(|end| stem.ends_with(end))
}

/// True if removing the override could weaken the protection of the topic's records. Only a value in the file changes such a setting.
/// A broker default counts as the topic setting that inherits it.
pub(super) fn is_guard(key: &str, value: &str) -> bool {
    let is = |word: &str| value.trim().eq_ignore_ascii_case(word);
    match topic_key(key).unwrap_or(key) {
        "deletion.protection.enable" | "remote.storage.enable" => is("true"),
        "deletion.grace.ms" => !is("0"),
        "min.insync.replicas" | "min.insync.racks" => !is("1"),
        "acks.all.durability" => is("fsync"),
        "flush.messages" => is("1"),
        "unclean.leader.election.enable" | "remote.log.delete.on.disable" | "balance.enable" => is("false"),
        "schema.validation.mode" => is("enforce"),
        _ => (key.contains("schema.validation") && !is("false")) || key.ends_with(".subject.name.strategy"),
    }
}

/// The owner of a topic that another program may have created for its state. Such topics have no fixed names.
fn possible_owner(name: &str, entries: Option<&[ConfigEntry]>) -> Option<&'static str> {
    let name = name.to_ascii_lowercase().replace(['_', '.'], "-");
    let has_word = |words: &[&str]| name.split('-').any(|it| words.contains(&it));
    let may_be_compacted = entries.is_none_or(|it| configs::value(it, "cleanup.policy") == Some("compact"));
    let of_connect =
        ["connect", "config", "configs", "offset", "offsets", "status", "statuses", "internal", "heartbeats"];
    if may_be_compacted && has_word(&of_connect) {
        Some("Kafka Connect")
    } else if (may_be_compacted && has_word(&["schemas"])) || has_word(&["kafkasql"]) {
        Some("a schema registry")
    } else if has_word(&["dbhistory", "schemahistory"])
        || name.contains("schema-history")
        || name.contains("schema-changes")
    {
        Some("Debezium")
    } else if may_be_compacted && has_word(&["replays"]) {
        Some("`ottla dead-letters replay`")
    } else {
        None
    }
}

/// Plans the deletion of topics that the files own and omit. DeleteTopics cannot only validate, so its rules are applied here.
/// Returns their names for [`check_permission`].
pub(super) async fn plan_deletions(
    client: &AdminClient,
    plan: &mut Plan,
    omitted: Vec<Topic>,
) -> Result<Vec<String>, AdminError> {
    if omitted.is_empty() {
        return Ok(Vec::new());
    }
    let names: Vec<String> = omitted.iter().map(|it| it.name.clone()).collect();
    let described = configs::describe(client, ConfigKind::Topic, &names).await?;
    let mirrored = mirrored_topics(client).await;
    let mut deleted = Vec::new();
    for (Topic { name, id, .. }, entries) in omitted.into_iter().zip(described) {
        let mirror = match &mirrored {
            Ok(mirrored) => mirrored.get(&name).cloned(),
            Err(error) => probe_mirror(client, plan, &name, entries.as_deref().ok(), error).await?,
        };
        if let Some(mirror) = mirror {
            plan.notes.push(format!("Keeping topic {name}: it belongs to mirror {mirror}"));
            continue;
        }
        if holds_saved_records(&name) {
            let why = "a failback saved records in it. To discard them, use `ottla topics delete`";
            plan.notes.push(format!("Keeping topic {name}: {why}"));
            continue;
        }
        if let Some(owner) = possible_owner(&name, entries.as_deref().ok()) {
            let why = format!("it may hold the state of {owner}. If it does not, use `ottla topics delete`");
            plan.notes.push(format!("Keeping topic {name}: {why}"));
            continue;
        }
        match entries {
            Ok(entries) => check_protection(&name, &entries).map_err(|error| not_deletable(&name, error))?,
            Err(error) => {
                plan.warnings.push(format!("Cannot check whether topic {name} is protected: {error}"))
            }
        }
        deleted.push(name.clone());
        plan.add("delete", None, Request::DeleteTopic { name, id }, Vec::new());
    }
    if let Some(first) = deleted.first() {
        check_enabled(client, plan, first).await?;
    }
    Ok(deleted)
}

fn not_deletable(name: &str, error: KafkaError) -> KafkaError {
    let why = error.message.unwrap_or_default();
    let advice = "To keep it, list it in the file or exclude it from the scope. Nothing was changed";
    KafkaError::new(error.code, format!("--prune would delete topic {name}. {why} {advice}"))
}

/// The mirror of each topic that is still being copied.
async fn mirrored_topics(client: &AdminClient) -> Result<BTreeMap<String, String>, AdminError> {
    let overview = Box::pin(mirrors::describe(client, &MirrorQuery::default())).await?;
    let topics = overview.mirrors.into_iter().flat_map(|it| it.topics);
    let copies = topics.filter(|it| it.topic.state != TopicState::Stopped);
    Ok(copies.map(|it| (it.name, it.topic.mirror)).collect_btree())
}

/// Finds the mirror of a topic after DescribeMirrors failed with `failure`, which does not prove that there is none.
async fn probe_mirror(
    client: &AdminClient,
    plan: &mut Plan,
    topic: &str,
    entries: Option<&[ConfigEntry]>,
    failure: &AdminError,
) -> Result<Option<String>, AdminError> {
    // Apache Kafka has neither this setting nor mirrors. A private request that fails is no such proof: a proxy may have dropped it.
    if entries.is_some_and(|it| configs::value(it, "deletion.protection.enable").is_none()) {
        return Ok(None);
    }
    let mut request = describe_configs(ConfigKind::Topic, [topic], Some(&["cleanup.policy"]));
    request.unknown_tagged_fields.insert(MIRROR_TAG, Default::default());
    let results = client.call(Target::Any, 4..=4, &request).await.map(|it| it.results).unwrap_or_default();
    if let Some(name) = results.first().and_then(|it| it.unknown_tagged_fields.get(&MIRROR_TAG)) {
        return Ok((!name.is_empty()).then(|| String::from_utf8_lossy(name).into_owned()));
    }
    // An older release lacks that tag. No topic can grow to one partition, but its controller rejects a copy before it checks the count.
    let rejection = match topics::add_partitions(client, topic, 1, &[], true).await {
        Ok(()) => return Ok(None),
        Err(AdminError::Kafka(rejection)) => rejection,
        Err(error) => return Err(error),
    };
    if let Some(mirror) = rejection.message.as_deref().and_then(message_text::mirror_in_rejection) {
        return Ok(Some(mirror.to_owned()));
    }
    if rejection.code == ErrorCode::InvalidPartitions {
        return Ok(None);
    }
    let why = format!("Cannot check whether topic {topic} belongs to a mirror: {failure}");
    let is_denied = rejection.code == ErrorCode::TopicAuthorizationFailed;
    if !is_denied || (failure.is_retriable() && entries.is_some()) {
        return Err(AdminError::Unreachable(why));
    }
    plan.warnings.push(why);
    Ok(None)
}

async fn check_enabled(client: &AdminClient, plan: &mut Plan, topic: &str) -> Result<(), AdminError> {
    const KEY: &str = "delete.topic.enable";
    let mut values = BTreeSet::new();
    for broker in client.broker_ids().await? {
        let described = configs::describe(client, ConfigKind::Broker, &[broker.to_string()]).await;
        let entries = described.ok().and_then(|mut it| it.pop()?.ok()).unwrap_or_default();
        if let Some(value) = configs::value(&entries, KEY) {
            values.insert(value.trim().eq_ignore_ascii_case("true"));
        }
    }
    if values.contains(&false) {
        let error = KafkaError::new(ErrorCode::TopicDeletionDisabled, format!("A broker has {KEY}=false."));
        return Err(not_deletable(topic, error).into());
    }
    if values.is_empty() {
        plan.warnings.push(format!("Cannot check {KEY}: no broker described its settings"));
    }
    Ok(())
}

pub(super) async fn check_permission(client: &AdminClient, names: &[String]) -> Result<(), AdminError> {
    if names.is_empty() {
        return Ok(());
    }
    let request = metadata(Some(names)).with_include_topic_authorized_operations(true);
    let topics = client.call(Target::Any, 8..=12, &request).await?.topics;
    let Some(denied) =
        topics.into_iter().find(|it| !allows(it.topic_authorized_operations, Operation::Delete))
    else {
        return Ok(());
    };
    let name = denied.name.map(|it| it.to_string()).unwrap_or_default();
    KafkaError::check(denied.error_code, Some(&format!("Cannot describe topic {name}")))?;
    // `All` on the cluster allows deleting any topic. Brokers report it only as the sum of the other operations.
    let operations = cluster_operations(client).await?;
    let parts = [Operation::Create, Operation::Alter, Operation::ClusterAction, Operation::IdempotentWrite];
    if parts.into_iter().all(|it| allows(operations, it)) {
        return Ok(());
    }
    let error = KafkaError::new(ErrorCode::TopicAuthorizationFailed, "That needs Delete on the topic.");
    Err(not_deletable(&name, error).into())
}

/// Reads the authorized operations of a response.
pub(super) fn allows(operations: i32, operation: Operation) -> bool {
    operations & (1 << (operation as i32)) != 0
}

/// A bit for each operation that the caller may carry out on the cluster.
pub(super) async fn cluster_operations(client: &AdminClient) -> Result<i32, AdminError> {
    let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let response = client.call(Target::Any, 0..=2, &request).await?;
    KafkaError::check(response.error_code, response.error_message.as_deref())?;
    Ok(response.cluster_authorized_operations)
}
