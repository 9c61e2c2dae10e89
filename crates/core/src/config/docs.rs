//! `docs/reference/configuration.md`, generated from the settings tables.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::broker::{self, AREAS};
use super::client_metrics::CLIENT_METRICS_PROPERTIES;
use super::group::{GROUP_PROPERTIES, broker_bounds, broker_synonym};
use super::property::{Property, Unset, Update};
use super::topic::{TOPIC_PROPERTIES, broker_synonyms};

const INTRODUCTION: &str = "\
# Configuration

<!-- Generated from the tables in crates/core/src/config by `cargo dev regen`. Do not edit. -->

ottla reads Kafka's `server.properties`. Names, defaults, bounds and precedence are those of Apache Kafka 4.4, except that some defaults
follow the [memory limit](memory.md). The first of these sources that has a value wins:

1. the topic's or group's own setting,
2. the broker's dynamic setting,
3. the dynamic default for all brokers,
4. `--override` on the command line,
5. the file,
6. the default.

An invalid value stops the start with a message that says what is allowed. An unknown key, or one that has
[no effect](#settings-without-effect), is logged as a warning. `ottla start` without a file has [other defaults](commands.md#ottla-start).

A node with TLS, SASL or an authorizer is stricter. It does not start with a Java plug-in that it cannot load, or with a key that looks like a
misspelt security setting, such as `ssl.client.auht` or a listener prefix in upper case. A mistake that opens nothing is only a warning, as in
a setting for a protocol, listener or mechanism that the node does not use.

Kafka does not have `acks.all.durability`, `log.journal.*` and `log.tail.bytes` ([durability](durability.md)), `broker.lease.ms` ([leases](../architecture/leases.md)),
`schema.registry.*` ([schema registry](schema-registry-api.md)), `rest.*` ([REST API](rest-api.md)), `health.silenced.warnings` ([warnings](findings.md#warnings)),
`sasl.oauthbearer.groups.claim.*` and `sasl.oauthbearer.jwks.endpoint.token.file` ([OAUTHBEARER](oauth.md)),
`audit.log.*` ([audit log](acls.md#the-audit-log)), `http.*`, `metrics.consumer.lag.*` and `metrics.kafka.exporter.enable`
([monitoring](../guides/monitoring.md)), the broker settings `remote.storage.*` ([tiered storage](../guides/tiered-storage.md)),
`deletion.*` and `topic.deletion.*` ([topic deletion](../guides/topic-deletion.md)), `ssl.dynamic.config.enable` ([TLS](tls.md#after-a-restart)),
`confluent.*` and `schema.validation.*` ([record validation](../guides/record-validation.md)),
`balance.*` and `cluster.balance.*` ([balancing](../guides/cluster.md#continuous-balancing)),
`min.insync.racks` ([data centres](../guides/data-centres.md)), `topic.policy.*` ([topic policies](topic-policies.md)),
`mirror.*` ([mirroring](mirroring.md)), `memory.limit.bytes` ([memory](memory.md)), `connection.authentication.timeout.ms` or `conformance.listener.principals`.

A broker setting that is only the default or a bound of a [topic](#topics) or [group](#groups) setting is listed with that setting.

Changing a broker setting needs a restart, unless it is marked *per-broker* or *cluster-wide*: `ottla configs set` changes those.
A dynamic `ssl.*` setting needs a listener prefix. As in Kafka, `leader.replication.throttled.rate`,
`follower.replication.throttled.rate` and `replica.alter.log.dirs.io.max.bytes.per.second` are only dynamic.
";

/// The whole page.
pub fn page() -> String {
    let mut out = String::from(INTRODUCTION);
    let listed_later = listed_with_topics_and_groups();
    for (title, table) in AREAS {
        let rows = effective(table).filter(|p| !listed_later.contains(p.name));
        section(&mut out, &format!("Broker: {title}"), &[], rows.map(broker_row).collect());
    }
    out.push_str("\n## Broker: Authorizer\n\n| Key | Description |\n|---|---|\n");
    for (key, description) in broker::PLUGIN_KEYS {
        let _ = writeln!(out, "| `{key}` | {description} |");
    }
    let topics = effective(TOPIC_PROPERTIES).map(|p| row(p, p.allowed(), Some(broker_synonyms(p.name))));
    section(&mut out, "Topics", &["Broker default"], topics.collect());
    let groups =
        effective(GROUP_PROPERTIES).map(|p| row(p, group_range(p), Some(broker_synonym(p.name).as_slice())));
    section(&mut out, "Groups", &["Broker default"], groups.collect());
    let client_metrics = effective(CLIENT_METRICS_PROPERTIES).map(|p| row(p, p.allowed(), None));
    section(&mut out, "Client metrics", &[], client_metrics.collect());

    out.push_str(
        "\n## Settings without effect\n\nThese are accepted, so that existing configurations load.\n",
    );
    by_reason(&mut out, "Broker settings", ignored(broker::properties().iter().copied()));
    by_reason(&mut out, "Topic settings", ignored(TOPIC_PROPERTIES));
    by_reason(&mut out, "Group settings", ignored(GROUP_PROPERTIES));
    by_reason(&mut out, "Client metrics settings", ignored(CLIENT_METRICS_PROPERTIES));
    by_reason(&mut out, "Settings that Kafka 4 removed", broker::REMOVED.iter().copied());
    out
}

fn code(names: &[&str]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

/// The public settings that have an effect.
fn effective(table: &[Property]) -> impl Iterator<Item = &Property> {
    table.iter().filter(|p| !p.internal && p.ignored.is_none())
}

/// The broker settings whose own rows would only repeat the row of a topic or group setting.
fn listed_with_topics_and_groups() -> BTreeSet<&'static str> {
    let of_topics = effective(TOPIC_PROPERTIES).map(|p| (p, broker_synonyms(p.name).first().copied()));
    let of_groups = effective(GROUP_PROPERTIES).map(|p| (p, broker_synonym(p.name)));
    let sentences = |p: &Property| p.doc().matches(". ").count();
    let defaults = of_topics.chain(of_groups).filter_map(|(own, synonym)| {
        let default = broker::property(synonym?)?;
        let repeats = default.default_text() == own.default_text() && sentences(default) <= sentences(own);
        repeats.then_some(default.name)
    });
    let bounds = effective(GROUP_PROPERTIES).flat_map(|p| broker_bounds(p.name)).flatten();
    defaults.chain(bounds.map(|p| p.name)).collect()
}

/// The values that a group may configure, with the broker settings that bound them.
fn group_range(p: &Property) -> String {
    let named = |bound: &Property| format!("`{}` ({})", bound.name, default_cell(bound));
    match broker_bounds(p.name) {
        [Some(min), Some(max)] => format!("{} to {}", named(min), named(max)),
        [Some(min), None] => format!("from {}", named(min)),
        [None, Some(max)] => format!("up to {}", named(max)),
        [None, None] => p.allowed(),
    }
}

fn default_cell(p: &Property) -> String {
    match p.default {
        Unset::Required => "required".to_owned(),
        Unset::Null => "null".to_owned(),
        Unset::Is("") => "empty".to_owned(),
        Unset::Is(text) => format!("`{text}`"),
    }
}

/// Appends the update mode of a dynamic broker setting to `text`.
fn with_update_mode(text: &str, p: Option<&Property>) -> String {
    match p.map(|p| p.update) {
        None | Some(Update::ReadOnly) => text.to_owned(),
        Some(update) => format!("{text} *{}*", update.name()),
    }
}

fn broker_row(p: &Property) -> Vec<String> {
    let mut cells = row(p, p.allowed(), None);
    cells.pop();
    cells.push(with_update_mode(p.doc(), Some(p)));
    cells
}

/// The cells of one setting. `synonyms` are the broker settings that supply its default, if the table has that column.
fn row(p: &Property, allowed: String, synonyms: Option<&[&str]>) -> Vec<String> {
    let mut cells = vec![code(&[p.name]), p.kind.name().to_lowercase(), default_cell(p), allowed];
    if let Some(names) = synonyms {
        let marked = names.iter().map(|name| with_update_mode(&code(&[*name]), broker::property(name)));
        cells.push(marked.collect::<Vec<_>>().join(", "));
    }
    cells.push(p.doc().to_owned());
    cells
}

/// Writes a table of settings, if there are any.
fn section(out: &mut String, title: &str, more_headings: &[&str], rows: Vec<Vec<String>>) {
    if rows.is_empty() {
        return;
    }
    let mut headings = vec!["Key", "Type", "Default", "Allowed"];
    headings.extend_from_slice(more_headings);
    headings.push("Description");
    let _ = writeln!(out, "\n## {title}\n\n| {} |\n|{}", headings.join(" | "), "---|".repeat(headings.len()));
    for cells in rows {
        let _ = writeln!(out, "| {} |", cells.join(" | "));
    }
}

/// The public settings that have no effect, each with the reason.
fn ignored<'a>(table: impl IntoIterator<Item = &'a Property>) -> impl Iterator<Item = (&'a str, &'a str)> {
    table.into_iter().filter(|p| !p.internal).filter_map(|p| Some((p.name, p.ignored?)))
}

/// Writes a table with one row per reason, if there are any keys.
fn by_reason<'a>(out: &mut String, title: &str, keys: impl Iterator<Item = (&'a str, &'a str)>) {
    let mut reasons: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (key, reason) in keys {
        reasons.entry(reason).or_default().push(key);
    }
    if reasons.is_empty() {
        return;
    }
    let _ = writeln!(out, "\n### {title}\n\n| Reason | Keys |\n|---|---|");
    for (reason, keys) in reasons {
        let _ = writeln!(out, "| {reason} | {} |", code(&keys));
    }
}

#[cfg(test)]
#[path = "docs_test.rs"]
mod tests;
