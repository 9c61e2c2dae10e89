//! The topics that are kept for a grace period after their deletion.

use super::context::{Context, propagated};
use super::failure::{Needs as _, Outcome, Resource, invalid};
use super::form::{Field, Form};
use super::text::{self, Url};
use super::view::{Card, Notice, Page, Span, Table, Tone, row};
use super::{Done, Reply, topic, topics as topic_list};
use crate::admin::deleted_topics::{self, RestoreOptions};
use crate::admin::items::has_code;
use crate::admin::{topics, units};
use crate::types::{ErrorCode, Ms, TopicId, uuid_from_base64};

pub(super) async fn list(cx: &Context) -> Outcome<Reply> {
    let mut deleted = deleted_topics::list(&cx.client, None).await?;
    deleted.retain(|it| cx.matches(&[&it.name]));
    let pager = cx.pager(deleted.len());
    let shown = &deleted[pager.rows()];
    let empty =
        "No deleted topic can be restored. A topic is kept after its deletion if it has `deletion.grace.ms`.";
    let columns = ["Name", "Topic id", "#Partitions", "#Replicas", "Deleted (UTC)", "#Kept for", ""];
    let mut table = Table::new(&columns, cx.empty(empty)).paged(pager);
    for it in shown {
        let url = Url::topic("/topics/restore", &it.name).with("id", &it.id.to_string());
        table.push(row![
            Span::text(&it.name),
            Span::code(&it.id.to_string()),
            Span::number(Some(it.partition_count.into())),
            Span::number(Some(it.replication_factor.into())),
            Span::time(it.deleted_at_ms),
            Span::duration(Some(it.expires_at_ms.saturating_sub(cx.session.now()))),
            vec![Span::link("Restore", url.clone()), Span::link("Purge", url.at("/topics/purge"))],
        ]);
    }
    Ok(topic_list::frame().with(&Card::default().with(&Form::search(cx, "Topic name")).with(&table)).into())
}

fn topic_id(cx: &Context) -> Outcome<TopicId> {
    uuid_from_base64(cx.text("id"))
        .map(TopicId)
        .ok_or_else(|| invalid("Invalid topic id: choose a topic in the list"))
}

fn subpage(cx: &Context, action: &str) -> Page {
    Page::new(&format!("{action} {}", cx.text("topic")))
        .under("Topics", Url::new("/topics"))
        .under("Deleted", Url::new("/topics/deleted"))
}

pub(super) async fn restore_form(cx: &Context) -> Outcome<Reply> {
    let retention = "Raise it if the records are older than the topic's `retention.ms`. \
                     In milliseconds, or with a unit: `30d`. Use -1 for no limit.";
    let form = Form::post(cx, cx.url.clone(), "Restore topic")
        .field(
            Field::text("name", "New name")
                .placeholder("Unchanged")
                .hint("Enter one if another topic has taken the name."),
        )
        .field(Field::text("retention", "Retention").placeholder("Unchanged").hint(retention))
        .cancel(Url::new("/topics/deleted"));
    Ok(subpage(cx, "Restore").with(&Card::default().with(&form)).into())
}

fn retention(cx: &Context) -> Outcome<Option<Ms>> {
    let value = units::expand("retention.ms", cx.text("retention").trim()).map_err(invalid)?;
    if value.is_empty() {
        return Ok(None);
    }
    let why = || format!("Invalid retention {value}: use milliseconds, or a duration such as 30d");
    value.parse::<Ms>().map(Some).map_err(|_| invalid(why()))
}

/// Rejects a retention below the topic's own: it can delete records, and this form has no confirmation.
async fn check_retention(cx: &Context, options: &RestoreOptions) -> Outcome<()> {
    let Some(wanted @ 0..) = options.retention_ms else { return Ok(()) };
    let unchanged = RestoreOptions {
        id: options.id,
        new_name: options.new_name.clone(),
        retention_ms: None,
        dry_run: true,
    };
    let result = deleted_topics::restore(&cx.client, cx.text("topic"), &unchanged).await;
    // The topic's own retention would delete all records, so the controller accepts only a longer one.
    if has_code(&result, ErrorCode::PolicyViolation) {
        return Ok(());
    }
    let current = result?.retention_ms;
    if current < 0 || wanted < current {
        return Err(invalid(format!(
            "A retention of {} is shorter than the topic's, and can delete records. Raise it or leave it empty",
            text::duration(wanted)
        )));
    }
    Ok(())
}

pub(super) async fn restore(cx: &Context) -> Outcome<Reply> {
    let name = cx.text("topic");
    let new_name = Some(cx.text("name").trim()).filter(|name| !name.is_empty());
    let options = RestoreOptions {
        id: Some(topic_id(cx)?),
        new_name: new_name.map(str::to_owned),
        retention_ms: retention(cx)?,
        dry_run: false,
    };
    check_retention(cx, &options).await?;
    let restored = deleted_topics::restore(&cx.client, name, &options).await?;
    propagated(&|| Box::pin(async { topics::partitions(&cx.client, &restored.name, &[]).await.is_ok() }))
        .await;
    let done = Notice::new(Tone::Good, &format!("Topic {} is restored", restored.name), "");
    let mut page = subpage(cx, "Restore")
        .with(&done.link(Span::link("Open the topic", Url::topic("/topic", &restored.name))));
    for note in deleted_topics::restore_notes(&cx.client, &restored).await {
        page.add(&Notice::new(Tone::Neutral, "", &note));
    }
    Ok(page.into())
}

pub(super) async fn purge_form(cx: &Context) -> Outcome<Reply> {
    let warning =
        Notice::new(Tone::Warning, "This cannot be undone", "The records are removed from every broker now.");
    let form = Form::post(cx, cx.url.clone(), "Purge topic").field(topic::confirmation(cx.text("topic")));
    let card = Card::default().with(&form.dangerous().cancel(Url::new("/topics/deleted")));
    Ok(subpage(cx, "Purge").with(&warning).with(&card).into())
}

pub(super) async fn purge(cx: &Context) -> Outcome<Reply> {
    let (name, id) = (topic::check_confirmation(cx)?, topic_id(cx)?);
    deleted_topics::purge(&cx.client, name, Some(id), false).await.needs("Delete", Resource::Topic(name))?;
    let is_gone = || async {
        deleted_topics::list(&cx.client, Some(name))
            .await
            .map_or(true, |all| all.iter().all(|it| it.id != id))
    };
    propagated(&|| Box::pin(is_gone())).await;
    Ok(Done::Deleted.then(Url::new("/topics/deleted")))
}
