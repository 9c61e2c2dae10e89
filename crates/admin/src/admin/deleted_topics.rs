//! Lists, restores and purges deleted topics that are in their grace period.

use super::items::Partition;
use super::{AdminClient, AdminError, KafkaError, Target, topics, transactions};
use crate::config::internal_topics::SCHEMAS_TOPIC;
use crate::schema::messages::list_deleted_topics::ListDeletedTopicsRequest;
use crate::schema::messages::restore_topic::{
    RETENTION_UNCHANGED, RestoreTopicRequest, RestoreTopicResponse,
};
use crate::telemetry::text::{counted, id_list};
use crate::types::{Ms, TopicId};

/// The most hanging transactions that get a note each.
const HANGING_NOTES_MAX: usize = 10;

pub struct DeletedTopic {
    pub name: String,
    pub id: TopicId,
    pub partition_count: i32,
    pub replication_factor: i32,
    pub deleted_at_ms: Ms,
    pub expires_at_ms: Ms,
}

#[derive(Default)]
pub struct RestoreOptions {
    /// Chooses among several deleted topics with one name.
    pub id: Option<TopicId>,
    pub new_name: Option<String>,
    /// Replaces the topic's `retention.ms`.
    pub retention_ms: Option<Ms>,
    pub dry_run: bool,
}

pub struct RestoredTopic {
    pub name: String,
    pub id: TopicId,
    pub partition_count: i32,
    /// The age at which its records are deleted; -1 if they never are.
    pub retention_ms: Ms,
    /// Its name when it was deleted.
    old_name: String,
}

/// The deleted topics of one name, or all, by name and then newest first.
pub async fn list(client: &AdminClient, name: Option<&str>) -> Result<Vec<DeletedTopic>, AdminError> {
    let request = ListDeletedTopicsRequest { name: name.unwrap_or_default().to_owned() };
    let response = client.call_private(Target::Any, &request).await?;
    KafkaError::check(response.error_code, None)?;
    let topics = response.topics.into_iter().map(|topic| DeletedTopic {
        name: topic.name,
        id: TopicId(topic.topic_id),
        partition_count: topic.partition_count,
        replication_factor: topic.replication_factor,
        deleted_at_ms: topic.deleted_at_ms,
        expires_at_ms: topic.expires_at_ms,
    });
    Ok(topics.collect())
}

pub async fn restore(
    client: &AdminClient,
    name: &str,
    options: &RestoreOptions,
) -> Result<RestoredTopic, AdminError> {
    let new_name = options.new_name.clone().filter(|name| !name.is_empty());
    let request = RestoreTopicRequest {
        new_name: new_name.clone().unwrap_or_default(),
        retention_ms: options.retention_ms.unwrap_or(RETENTION_UNCHANGED),
        ..request_for(client, name, options.id, options.dry_run)
    };
    let response = send(client, &request).await?;
    Ok(RestoredTopic {
        name: new_name.unwrap_or(request.name),
        id: TopicId(response.topic_id),
        partition_count: response.partition_count,
        retention_ms: response.retention_ms,
        old_name: name.to_owned(),
    })
}

/// Deletes a deleted topic permanently, and returns its id.
pub async fn purge(
    client: &AdminClient,
    name: &str,
    id: Option<TopicId>,
    dry_run: bool,
) -> Result<TopicId, AdminError> {
    let request = RestoreTopicRequest { purge: true, ..request_for(client, name, id, dry_run) };
    Ok(TopicId(send(client, &request).await?.topic_id))
}

fn request_for(client: &AdminClient, name: &str, id: Option<TopicId>, dry_run: bool) -> RestoreTopicRequest {
    RestoreTopicRequest {
        name: name.to_owned(),
        topic_id: id.unwrap_or_default().0,
        validate_only: dry_run,
        timeout_ms: client.timeout_ms(),
        ..RestoreTopicRequest::default()
    }
}

async fn send(
    client: &AdminClient,
    request: &RestoreTopicRequest,
) -> Result<RestoreTopicResponse, AdminError> {
    let response = client.call_private(Target::Any, request).await?;
    KafkaError::check(response.error_code, Some(&response.error_message))?;
    Ok(response)
}

/// What the operator must know after a restore, one sentence or two for each fact.
pub async fn restore_notes(client: &AdminClient, topic: &RestoredTopic) -> Vec<String> {
    let mut notes = vec![
        "The groups' committed offsets were deleted with the topic. Consumers start at auto.offset.reset unless you reset their offsets"
            .to_owned(),
    ];
    if topic.old_name == SCHEMAS_TOPIC && topic.name != topic.old_name {
        notes.push(format!(
            "The schema registry reads only _schemas, so it does not serve the schemas in {}. If _schemas does not exist, the \
             registry is empty and starts again at id 1, and stored records can be decoded with the wrong schemas",
            topic.name
        ));
    }
    if topic.retention_ms >= 0 {
        notes.push(format!(
            "Retention applies again: records older than retention.ms={} are deleted at the next check",
            topic.retention_ms
        ));
    }
    if let Err(error) = check_partitions(client, &topic.name, &mut notes).await {
        notes.push(format!(
            "Could not check for hanging transactions ({error}). Run `ottla txn find-hanging {} --older-than 0s`",
            topic.name
        ));
    }
    notes
}

/// Adds notes about partitions without a leader, and about transactions whose marker the restored topic will never get.
async fn check_partitions(
    client: &AdminClient,
    name: &str,
    notes: &mut Vec<String>,
) -> Result<(), AdminError> {
    let described = topics::describe(client, Some(&[name.to_owned()])).await?;
    if let Some(error) = described.iter().find_map(|topic| topic.error.clone()) {
        return Err(error.into());
    }
    let (led, offline): (Vec<_>, Vec<_>) =
        described.iter().flat_map(|topic| &topic.partitions).partition(|it| it.leader.is_some());
    if let Some(first) = offline.first() {
        notes.push(format!(
            "No leader is available for {}, such as {name}-{} on brokers {}. Start the brokers that are down, and then run \
             `ottla txn find-hanging {name} --older-than 0s`",
            counted(offline.len(), "partition"),
            first.index,
            id_list(&first.replicas)
        ));
    }
    let led: Vec<Partition> = led.iter().map(|it| (name.to_owned(), it.index)).collect();
    let mut hanging = Vec::new();
    for ((_, index), producers) in transactions::find_hanging(client, &led, Ms::MAX).await? {
        hanging
            .extend(producers?.into_iter().map(|it| (index, it.producer_id.0, it.current_txn_start_offset)));
    }
    notes.extend(hanging.iter().take(HANGING_NOTES_MAX).map(|(index, producer, offset)| {
        format!(
            "A transaction of producer {producer} was open when the topic was deleted, and cannot continue. It blocks \
             read_committed consumers of {name}-{index}. Abort it with \
             `ottla txn abort --topic {name} --partition {index} --start-offset {offset}`"
        )
    }));
    if hanging.len() > HANGING_NOTES_MAX {
        let count = hanging.len();
        notes.push(format!(
            "List all {count} hanging transactions with `ottla txn find-hanging {name} --older-than 0s`"
        ));
    }
    Ok(())
}
