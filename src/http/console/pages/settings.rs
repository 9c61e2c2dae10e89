//! The settings of a topic, and the table that shows those of a broker too.

use super::context::{Context, propagated};
use super::failure::{Needs as _, Outcome, Resource, invalid};
use super::form::{Field, Form};
use super::text::{self, Url};
use super::view::{Card, Cell, Facts, Span, Table, Tone, row};
use super::{Done, Reply, topic};
use crate::admin::AdminError;
use crate::admin::configs::{self, ConfigChange, ConfigEntry, ConfigKind, ConfigOperation};

pub(super) const PROTECTION_KEY: &str = "deletion.protection.enable";
pub(super) const GRACE_KEY: &str = "deletion.grace.ms";

pub(super) async fn describe(
    cx: &Context,
    kind: ConfigKind,
    name: &str,
) -> Result<Vec<ConfigEntry>, AdminError> {
    let described = configs::describe(&cx.client, kind, &[name.to_owned()]).await?.pop();
    Ok(described.transpose()?.unwrap_or_default())
}

pub(super) async fn of_topic(cx: &Context) -> Outcome<Vec<ConfigEntry>> {
    let name = cx.text("topic");
    describe(cx, ConfigKind::Topic, name).await.needs("DescribeConfigs", Resource::Topic(name))
}

pub(super) fn value<'a>(entries: &'a [ConfigEntry], key: &str) -> Option<&'a str> {
    entries.iter().find(|entry| entry.key == key)?.value.as_deref()
}

pub(super) fn is_protected(entries: &[ConfigEntry]) -> bool {
    value(entries, PROTECTION_KEY).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The value, and what a number of milliseconds or bytes amounts to.
fn value_cell(entry: &ConfigEntry) -> Cell {
    let Some(value) = &entry.value else {
        return if entry.is_sensitive { Span::muted("hidden") } else { Span::none() }.into();
    };
    let amount = match value.parse::<i64>() {
        Ok(ms @ 1000..) if ms < i64::MAX && entry.key.ends_with(".ms") => Some(text::duration(ms)),
        Ok(bytes @ 1024..) if bytes < i64::MAX && entry.key.ends_with(".bytes") => {
            Some(text::size(bytes as u64))
        }
        _ => None,
    };
    [Span::code(value)].into_iter().chain(amount.map(|amount| Span::muted(&format!("({amount})")))).collect()
}

fn source(entry: &ConfigEntry) -> Span {
    match entry.source {
        "DYNAMIC_TOPIC_CONFIG" => Span::badge(Tone::Good, "This topic"),
        "DYNAMIC_BROKER_CONFIG" => Span::badge(Tone::Neutral, "Broker"),
        "DYNAMIC_DEFAULT_BROKER_CONFIG" => Span::badge(Tone::Neutral, "Cluster"),
        "STATIC_BROKER_CONFIG" => Span::badge(Tone::Neutral, "Broker's file"),
        _ => Span::muted("Default"),
    }
}

/// Settings that differ from their defaults come first. `edit` is the page that changes one, if there is one.
pub(super) fn table(cx: &Context, mut entries: Vec<ConfigEntry>, edit: Option<&Url>) -> Table {
    entries.retain(|entry| cx.matches(&[&entry.key]));
    entries.sort_by_key(|entry| (!entry.is_override, entry.source == "DEFAULT_CONFIG"));
    let pager = cx.pager(entries.len());
    let shown = &entries[pager.rows()];
    let mut table =
        Table::new(&["Setting", "Value", "Source", ""], cx.empty("There are no settings.")).paged(pager);
    for entry in shown {
        let link = edit
            .filter(|_| !entry.is_read_only)
            .map(|url| Span::link("Edit", url.clone().with("key", &entry.key)));
        table.push(row![Span::code(&entry.key), value_cell(entry), source(entry), Vec::from_iter(link)]);
    }
    table
}

pub(super) async fn list(cx: &Context) -> Outcome<Reply> {
    let topic = topic::load(cx).await?;
    let (page, edit) = (topic::frame(&topic), Url::topic("/topic/setting", &topic.name));
    let delete =
        Span::button("Delete topic", Url::topic("/topic/delete", &topic.name)).class("button danger");
    let entries = match of_topic(cx).await {
        Ok(entries) => entries,
        Err(failure) => return Ok(page.action(delete).with(&cx.lacking("the settings", &failure)).into()),
    };
    let protection = match is_protected(&entries) {
        true => Span::badge(Tone::Good, "Protected"),
        false => Span::text("Off"),
    };
    let grace = match value(&entries, GRACE_KEY).and_then(|ms| ms.parse().ok()) {
        Some(ms @ 1..) => Span::text(&format!("Can be restored for {}", text::duration(ms))),
        _ => Span::text("None: a deletion is final"),
    };
    let deletion = Card::new("Deletion")
        .action(Span::button("Change protection", edit.clone().with("key", PROTECTION_KEY)))
        .action(Span::button("Change grace period", edit.clone().with("key", GRACE_KEY)))
        .action(delete)
        .with(&Facts::list(vec![("Protection", protection), ("Grace period", grace)]));
    let search = Form::search(cx, "Setting").hidden("topic", &topic.name);
    Ok(page
        .with(&deletion)
        .with(&Card::default().with(&search).with(&table(cx, entries, Some(&edit))))
        .into())
}

async fn entry(cx: &Context) -> Outcome<ConfigEntry> {
    let key = cx.text("key");
    let entry = of_topic(cx).await?.into_iter().find(|entry| entry.key == key);
    entry.ok_or_else(|| invalid(format!("Topics have no setting {key}")))
}

pub(super) async fn edit(cx: &Context) -> Outcome<Reply> {
    let (name, entry) = (cx.text("topic"), entry(cx).await?);
    let current = entry.value.as_deref().unwrap_or_default();
    let field = match current {
        "true" | "false" => Field::choice("value", "Value", &["true", "false"]),
        _ => Field::text("value", "Value"),
    };
    let form = Form::post(cx, cx.url.clone().without("remove"), "Save").field(field.value(current));
    let card = Card::default()
        .with(&Facts::list(vec![("Source", source(&entry))]))
        .with(&form.cancel(Url::topic("/topic/settings", name)));
    let mut page = topic::subpage(&entry.key, name).with(&card);
    if entry.is_override {
        let inherited = entry.synonyms.get(1).and_then(|(.., value)| value.as_deref());
        let note = inherited.map_or_else(
            || "The topic uses the default again.".to_owned(),
            |it| format!("The topic inherits `{it}` again."),
        );
        let reset = Form::post(cx, cx.url.clone(), "Remove the override").hidden("remove", "1").secondary();
        page.add(&Card::new("Override").note(&note).with(&reset));
    }
    Ok(page.into())
}

pub(super) async fn save(cx: &Context) -> Outcome<Reply> {
    let name = cx.text("topic");
    let value = (!cx.is_set("remove")).then(|| cx.text("value").trim().to_owned());
    let operation = if value.is_some() { ConfigOperation::Set } else { ConfigOperation::Delete };
    let change = ConfigChange { key: cx.text("key").to_owned(), operation, value: value.clone() };
    let altered = configs::alter(&cx.client, ConfigKind::Topic, name, &[change], false).await;
    altered.needs("AlterConfigs", Resource::Topic(name))?;
    let is_current = |entry: ConfigEntry| entry.value.filter(|_| entry.is_override) == value;
    propagated(&|| Box::pin(async { entry(cx).await.map_or(true, is_current) })).await;
    Ok(Done::Saved.then(Url::topic("/topic/settings", name)))
}
