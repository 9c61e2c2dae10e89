//! `ottla topics list --deleted`, `restore` and `purge`.

use serde_json::Value;

use super::topic_name;
use crate::admin::deleted_topics::{self, RestoreOptions};
use crate::admin::items::item_error;
use crate::admin::{AdminClient, AdminError};
use crate::cli::commands::output::Confirmation;
use crate::cli::commands::report::cell;
use crate::cli::commands::{Context, json, values};
use crate::cli::logging::{Civil, civil};
use crate::telemetry::text::{counted, json_value};
use crate::types::{Ms, TopicId, uuid_from_base64};

/// Names a deleted topic.
#[derive(clap::Args)]
struct DeletedTopicArgs {
    /// The name that the topic had
    topic: String,
    /// Its topic id, if several deleted topics have that name
    #[arg(long, value_parser = topic_id, allow_hyphen_values = true)]
    id: Option<TopicId>,
}

#[derive(clap::Args)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    deleted: DeletedTopicArgs,
    /// Restore it under this name
    #[arg(long = "as", value_name = "NEW_NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    new_name: Option<String>,
    /// Set its retention.ms, so that old records are not deleted right after the restore; -1 for no limit
    #[arg(long, value_name = "MS", allow_negative_numbers = true, value_parser = values::millis_or_unlimited)]
    retention_ms: Option<Ms>,
    /// Only validate the request
    #[arg(long)]
    dry_run: bool,
}

#[derive(clap::Args)]
pub(super) struct PurgeArgs {
    #[command(flatten)]
    deleted: DeletedTopicArgs,
    #[command(flatten)]
    confirmation: Confirmation,
}

fn topic_id(text: &str) -> Result<TopicId, &'static str> {
    let id = uuid_from_base64(text).map(TopicId).filter(|id| !id.is_nil());
    id.ok_or("use an id that `ottla topics list --deleted` shows")
}

pub(super) fn utc(ms: Ms) -> String {
    let Civil { year, month, day, hour, minute, second, .. } = civil(ms);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
}

pub(super) async fn list(cx: &Context<'_>, client: &AdminClient) -> Result<(), AdminError> {
    let items = deleted_topics::list(client, None).await?.into_iter().map(|topic| {
        json_value(&json::DeletedTopic {
            name: &topic.name,
            id: topic.id.to_string(),
            partition_count: topic.partition_count,
            replication_factor: topic.replication_factor,
            deleted_at: utc(topic.deleted_at_ms),
            restorable_until: utc(topic.expires_at_ms),
            error: None,
        })
    });
    let columns = ["name", "id", "partition_count", "replication_factor", "deleted_at", "restorable_until"];
    cx.out.listing("topics", &items.collect::<Vec<_>>(), &columns);
    Ok(())
}

/// Adds `restorable_until` to the items of those topics just deleted that are kept. `ids` are the topic ids of the items.
pub(super) async fn add_expiry(client: &AdminClient, items: &mut [json::TopicDeletion], ids: &[String]) {
    // Apache Kafka and older releases keep nothing, and close the connection.
    let kept = deleted_topics::list(client, None).await.unwrap_or_default();
    for (item, id) in items.iter_mut().zip(ids) {
        if let Some(topic) = kept.iter().find(|topic| item.name == topic.name && topic.id.to_string() == *id)
        {
            item.restorable_until = Some(utc(topic.expires_at_ms));
        }
    }
}

/// Names a topic that was just deleted, and says until when it can be restored.
pub(super) fn with_expiry(item: &Value) -> String {
    match item["restorable_until"].as_str() {
        Some(until) => {
            format!(
                "{}. Until {until}, `ottla topics restore {}` brings it back",
                topic_name(item),
                cell(&item["name"])
            )
        }
        None => topic_name(item),
    }
}

pub(super) async fn restore(cx: &Context<'_>, client: &AdminClient, args: &RestoreArgs) {
    let RestoreArgs { deleted, new_name, retention_ms, dry_run } = args;
    let options = RestoreOptions {
        id: deleted.id,
        new_name: new_name.clone(),
        retention_ms: *retention_ms,
        dry_run: *dry_run,
    };
    let result = deleted_topics::restore(client, &deleted.topic, &options).await.map_err(item_error);
    let restored = result.as_ref().ok();
    let notes = match restored {
        Some(topic) if !dry_run => deleted_topics::restore_notes(client, topic).await,
        _ => Vec::new(),
    };
    let fields = json::RestoredTopic {
        name: &deleted.topic,
        new_name: new_name.as_deref(),
        id: restored.map(|it| it.id.to_string()),
        partition_count: restored.map(|it| it.partition_count),
        notes: &notes,
    };
    cx.out.changes("topics", &[cx.out.item(fields, &result)], *dry_run, ["restore", "Restored"], &|item| {
        let renamed = new_name.as_ref().map(|name| format!(" as {name}"));
        let size = restored.map(|it| format!(" with {}", counted(it.partition_count as usize, "partition")));
        format!("{}{}{}", topic_name(item), renamed.unwrap_or_default(), size.unwrap_or_default())
    });
    if !cx.out.is_json() {
        notes.iter().for_each(|note| cx.out.note(note));
    }
}

pub(super) async fn purge(
    cx: &Context<'_>,
    client: &AdminClient,
    args: &PurgeArgs,
) -> Result<(), AdminError> {
    let (name, confirmation) = (&args.deleted.topic, args.confirmation);
    // The id is fixed before the question, so that the answer cannot apply to a topic that is deleted meanwhile.
    let mut result = deleted_topics::purge(client, name, args.deleted.id, true).await;
    if let (&Ok(id), false) = (&result, confirmation.dry_run) {
        cx.out.confirm(
            confirmation,
            &format!("Permanently delete the records of the deleted topic {name} (id {id})?"),
        )?;
        result = deleted_topics::purge(client, name, Some(id), false).await;
    }
    let result = result.map_err(item_error);
    let item =
        cx.out.item(json::PurgedTopic { name, id: result.as_ref().ok().map(TopicId::to_string) }, &result);
    cx.out.changes("topics", &[item], confirmation.dry_run, ["purge", "Purged"], &topic_name);
    Ok(())
}
