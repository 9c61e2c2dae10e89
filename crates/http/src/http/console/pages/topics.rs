//! The list of topics, and their creation.

use super::context::{Context, propagated};
use super::failure::{Needs as _, Outcome, Resource, invalid};
use super::form::{Field, Form};
use super::text::Url;
use super::topic::{self, LogDetails};
use super::view::{Card, Page, Span, Table, Tone, row};
use super::{Done, Reply};
use crate::admin::topics::{self, NewTopic, Topic};
use crate::admin::{doubts, units};

/// The frame of the lists of live and deleted topics.
pub(super) fn frame() -> Page {
    let tabs = vec![("Live", Url::new("/topics")), ("Deleted", Url::new("/topics/deleted"))];
    Page { tabs, ..Page::new("Topics") }.action(Span::primary("Create topic", Url::new("/topics/new")))
}

pub(super) async fn list(cx: &Context) -> Outcome<Reply> {
    let mut topics = topics::describe(&cx.client, None).await?;
    let is_shown = |topic: &Topic| match cx.text("show") {
        "all" => true,
        "degraded" => topic::status(topic).0 != Tone::Good,
        _ => !topic::is_internal(topic),
    };
    topics.retain(|topic| is_shown(topic) && cx.matches(&[&topic.name]));
    let mut pager = cx.pager(topics.len());
    let items = topics.as_mut_slice();
    pager.presort(items, "Name", &|it| Span::text(&it.name));
    pager.presort(items, "Status", &|it| Span::text(&topic::status(it).1));
    pager.presort(items, "Partitions", &|it| Span::count(it.partitions.len()));
    pager.presort(items, "Replicas", &|it| Span::count(it.replication_factor()));
    let shown = &topics[pager.rows()];
    let details = LogDetails::load(cx, shown).await;
    let empty = match cx.text("show") {
        "degraded" => "Every partition has a leader and a full ISR.",
        _ => "There are no topics that you may describe. Create one to get started.",
    };
    let columns = ["Name", "Status", "#Partitions", "#Replicas", "#Offsets", "#Size", ""];
    let mut table = Table::new(&columns, cx.empty(empty)).paged(pager);
    for topic in shown {
        let mut name = vec![Span::topic(&topic.name)];
        name.extend(topic::is_internal(topic).then(|| Span::badge(Tone::Neutral, "internal")));
        let (tone, status) = topic::status(topic);
        table.push(row![
            name,
            Span::badge(tone, &status),
            Span::count(topic.partitions.len()),
            Span::count(topic.replication_factor()),
            Span::number(details.offset_count(topic)),
            Span::size(details.local_bytes(topic)),
            Span::link("Records", Url::topic("/topic/records", &topic.name)),
        ]);
    }
    let kinds = [("", "Without internal topics"), ("all", "All topics"), ("degraded", "Degraded topics")];
    let search = Form::search(cx, "Topic name").field(Field::select("show", "Show", &kinds));
    let mut page = frame();
    details.explain_gaps(cx, &mut page);
    Ok(page.with(&Card::default().with(&search).with(&table)).into())
}

pub(super) async fn new(cx: &Context) -> Outcome<Reply> {
    let default = "The broker's default";
    let policies = [
        ("", default),
        ("delete", "Delete old records"),
        ("compact", "Keep the latest record of each key"),
        ("compact,delete", "Both"),
    ];
    let form = Form::post(cx, Url::new("/topics/new"), "Create topic")
        .field(
            Field::text("name", "Name")
                .required()
                .hint("Up to 249 letters, digits, dots, underscores and hyphens."),
        )
        .field(Field::text("partitions", "Partitions").placeholder(default))
        .field(Field::text("replicas", "Replication factor").placeholder(default))
        .field(Field::select("cleanup", "Cleanup policy", &policies))
        .field(
            Field::new("textarea", "settings", "Other settings")
                .placeholder("retention.ms=7d")
                .hint("One `key=value` on each line."),
        )
        .cancel(Url::new("/topics"));
    Ok(Page::new("Create a topic")
        .under("Topics", Url::new("/topics"))
        .with(&Card::default().with(&form))
        .into())
}

pub(super) async fn create(cx: &Context) -> Outcome<Reply> {
    let name = cx.text("name").trim();
    let (mut configs, mut warnings) = (Vec::new(), Vec::new());
    configs
        .extend(cx.is_set("cleanup").then(|| ("cleanup.policy".to_owned(), cx.text("cleanup").to_owned())));
    for line in cx.text("settings").lines().filter(|line| !line.trim().is_empty()) {
        let (key, value) =
            line.split_once('=').ok_or_else(|| invalid(format!("Invalid setting {line}: use key=value")))?;
        if key.trim() == "cleanup.policy" && cx.is_set("cleanup") && value.trim() != cx.text("cleanup") {
            return Err(invalid(
                "`cleanup.policy` in the other settings differs from the cleanup policy. Set only one",
            ));
        }
        warnings.extend(doubts::setting(key.trim(), value.trim()));
        configs.push((key.trim().to_owned(), units::expand(key.trim(), value.trim()).map_err(invalid)?));
    }
    let (partitions, replication_factor) = (cx.number("partitions")?, cx.number("replicas")?);
    let new = NewTopic { partitions, replication_factor, assignment: Vec::new(), configs };
    topics::create(&cx.client, name, &new, false).await.needs("Create", Resource::Topic(name))?;
    propagated(&|| Box::pin(async { topics::partitions(&cx.client, name, &[]).await.is_ok() })).await;
    Ok(Done::Created.with_warnings(&warnings, Url::topic("/topic", name)))
}
