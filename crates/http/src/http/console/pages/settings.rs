//! The settings of a topic, and the table that shows those of a broker too.

use super::context::Context;
use super::failure::{Needs as _, Outcome, Resource};
use super::form::Form;
use super::text::{self, Url};
use super::view::{Card, Cell, Facts, Span, Table, Tone, row};
use super::{Reply, topic};
use crate::admin::AdminError;
use crate::admin::configs::{self, ConfigEntry, ConfigKind};
use crate::config::{self, Property, units};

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

pub(super) fn is_protected(entries: &[ConfigEntry]) -> bool {
    configs::value(entries, PROTECTION_KEY).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// A duration or a size with its unit.
pub(super) fn amount(key: &str, value: &str) -> Option<String> {
    match value.parse::<i64>().ok()? {
        i64::MAX => Some("no limit".to_owned()),
        -1 if key.contains("retention.") => Some("no limit".to_owned()),
        ..0 => None,
        bytes if key.ends_with(".bytes") => Some(text::size(bytes as u64)),
        _ => units::milliseconds(key, value).map(text::duration),
    }
}

pub(super) fn description(property: Option<&Property>) -> Span {
    let Some(property) = property else { return Span::none() };
    let ignored = property.ignored.map(|why| format!(" It has no effect: {why}.")).unwrap_or_default();
    Span::text(&format!("{}{ignored}", property.doc()).replace('`', ""))
}

/// A longer value may be broken anywhere, so that it does not widen the table. Every number is shorter.
const SHORT_VALUE_BYTES_MAX: usize = 20;

/// The value, and what it amounts to.
fn value_cell(entry: &ConfigEntry) -> Cell {
    let Some(value) = &entry.value else {
        return if entry.is_sensitive { Span::muted("hidden") } else { Span::none() }.into();
    };
    let amount = amount(&entry.key, value);
    let class = if value.len() > SHORT_VALUE_BYTES_MAX { "code wraps" } else { "code" };
    [Span::code(value).class(class)]
        .into_iter()
        .chain(amount.map(|amount| Span::muted(&format!("({amount})"))))
        .collect()
}

pub(super) fn source(entry: &ConfigEntry) -> Span {
    match entry.source {
        "DYNAMIC_TOPIC_CONFIG" => Span::badge(Tone::Good, "This topic"),
        "DYNAMIC_BROKER_CONFIG" => Span::badge(Tone::Neutral, "Broker"),
        "DYNAMIC_DEFAULT_BROKER_CONFIG" => Span::badge(Tone::Neutral, "Cluster"),
        "STATIC_BROKER_CONFIG" => Span::badge(Tone::Neutral, "Broker's file"),
        _ => Span::muted("Default"),
    }
}

/// Settings that differ from their defaults come first. `edit` is the page that changes a topic's setting, and `None` for a broker.
pub(super) fn table(cx: &Context, mut entries: Vec<ConfigEntry>, edit: Option<&Url>) -> Table {
    entries.retain(|entry| cx.matches(&[&entry.key]));
    entries.sort_by_key(|entry| (!entry.is_override, entry.source == "DEFAULT_CONFIG"));
    let pager = cx.pager(entries.len());
    let shown = &entries[pager.rows()];
    let mut table =
        Table::new(&["Setting", "Value", "Source", "Description", ""], cx.empty("There are no settings."))
            .paged(pager);
    for entry in shown {
        let link = edit
            .filter(|_| !entry.is_read_only)
            .map(|url| Span::link("Edit", url.clone().with("key", &entry.key)));
        let key = entry.key.as_str();
        let property = match edit {
            Some(_) => config::topic::property(key),
            None => {
                config::broker::property(key).or_else(|| Some(config::broker::split_listener_prefix(key)?.1))
            }
        };
        table.push(row![
            Span::code(key),
            value_cell(entry),
            source(entry),
            description(property).class("muted wraps"),
            Vec::from_iter(link)
        ]);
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
    let grace = match configs::value(&entries, GRACE_KEY).and_then(|ms| ms.parse().ok()) {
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
