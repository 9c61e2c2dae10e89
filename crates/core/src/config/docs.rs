//! `docs/reference/configuration.md`, generated from the settings tables.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::broker::{self, AREAS};
use super::client_metrics::CLIENT_METRICS_PROPERTIES;
use super::group::GROUP_PROPERTIES;
use super::property::{Property, Unset};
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
`schema.registry.*` ([schema registry](schema-registry-api.md)),
`audit.log.*` ([audit log](acls.md#the-audit-log)), `http.*`, `metrics.consumer.lag.*` and `metrics.kafka.exporter.enable`
([monitoring](../guides/monitoring.md)), the broker settings `remote.storage.*` ([tiered storage](../guides/tiered-storage.md)),
`deletion.*` and `topic.deletion.*` ([topic deletion](../guides/topic-deletion.md)), `ssl.dynamic.config.enable` ([TLS](tls.md#after-a-restart)),
`confluent.*` and `schema.validation.*` ([record validation](../guides/record-validation.md)),
`mirror.*` ([mirroring](mirroring.md)), `memory.limit.bytes` ([memory](memory.md)), `connection.authentication.timeout.ms` or `conformance.listener.principals`.

*Update* is Kafka's dynamic update mode: `read-only` needs a restart, and `per-broker` and `cluster-wide` settings can be changed with
`kafka-configs.sh`. A dynamic `ssl.*` setting needs a listener prefix. As in Kafka, `leader.replication.throttled.rate`,
`follower.replication.throttled.rate` and `replica.alter.log.dirs.io.max.bytes.per.second` are only dynamic.
";

/// The whole page.
pub fn page() -> String {
    let mut out = String::from(INTRODUCTION);
    for (title, table) in AREAS {
        section(&mut out, &format!("Broker: {title}"), table, "Update", |p| p.update.name().to_owned());
    }
    out.push_str("\n## Broker: Authorizer\n\n| Key | Description |\n|---|---|\n");
    for (key, description) in broker::PLUGIN_KEYS {
        let _ = writeln!(out, "| `{key}` | {description} |");
    }
    section(&mut out, "Topics", TOPIC_PROPERTIES, "Broker default", |p| code(broker_synonyms(p.name)));
    section(&mut out, "Groups", GROUP_PROPERTIES, "Broker default", |p| {
        code(super::group::broker_synonym(p.name).as_slice())
    });
    section(&mut out, "Client metrics", CLIENT_METRICS_PROPERTIES, "", |_| String::new());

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

/// Writes a table of the public settings that have an effect, if there are any.
fn section(
    out: &mut String,
    title: &str,
    table: &[Property],
    heading: &str,
    column: impl Fn(&Property) -> String,
) {
    let mut effective = table.iter().filter(|p| !p.internal && p.ignored.is_none()).peekable();
    if effective.peek().is_none() {
        return;
    }
    let _ = writeln!(
        out,
        "\n## {title}\n\n| Key | Type | Default | Allowed | {heading} | Description |\n|---|---|---|---|---|---|"
    );
    for p in effective {
        let default = match p.default {
            Unset::Required => "required".to_owned(),
            Unset::Null => "null".to_owned(),
            Unset::Is("") => "empty".to_owned(),
            Unset::Is(text) => format!("`{text}`"),
        };
        let kind = p.kind.name().to_lowercase();
        let _ = writeln!(
            out,
            "| `{}` | {kind} | {default} | {} | {} | {} |",
            p.name,
            p.allowed(),
            column(p),
            p.doc()
        );
    }
}

/// The settings that have no effect, each with the reason.
fn ignored<'a>(table: impl IntoIterator<Item = &'a Property>) -> impl Iterator<Item = (&'a str, &'a str)> {
    table.into_iter().filter_map(|p| Some((p.name, p.ignored?)))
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
