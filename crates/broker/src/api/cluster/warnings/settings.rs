//! Finds settings that have no effect, and settings that differ between brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::admin::health::{NodeReport, ReportQuery};
use crate::api::Broker;
use crate::config::layers::text_of;
use crate::config::{Layers, Props, Source, broker, topic};
use crate::telemetry::text::id_list;
use crate::types::{CollectBTree, NodeId};

const TIMEOUT: Duration = Duration::from_secs(2);

/// With different values, a leader election changes which requests succeed or which records are kept.
const BROKER_KEYS: [&str; 13] = [
    "acks.all.durability",
    "allow.everyone.if.no.acl.found",
    "authorizer.class.name",
    "auto.create.topics.enable",
    "broker.lease.ms",
    "default.replication.factor",
    "num.partitions",
    "offsets.retention.minutes",
    "remote.log.storage.system.enable",
    "remote.storage.url",
    "ssl.principal.mapping.rules",
    "super.users",
    "transaction.max.timeout.ms",
];
/// The same for the defaults of topics, which are compared in one unit.
const TOPIC_KEYS: [&str; 7] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.insync.replicas",
    "retention.bytes",
    "retention.ms",
];

/// Each item begins with its key.
pub(super) fn ignored<'a>(
    start_warnings: &'a [String],
    layers: &Layers,
) -> impl Iterator<Item = String> + use<'a> {
    let at_start = start_warnings.iter().filter(|it| it.contains(" has no effect")).filter_map(|warning| {
        let text =
            ["Configuration ", "Unknown configuration "].iter().find_map(|it| warning.strip_prefix(it))?;
        Some(text.trim_end_matches('.').to_owned())
    });
    let overridden = layers.overridden_file_keys().into_iter().map(|(key, source)| {
        let flag = if source == Source::DynamicBroker { "--broker ID" } else { "--broker-defaults" };
        format!(
            "{key} has no effect: a dynamic setting overrides it, which `ottla configs describe {flag}` shows"
        )
    });
    overridden.chain(at_start)
}

pub(in crate::api) fn checksums(layers: &Layers) -> BTreeMap<String, u32> {
    let mut values: Vec<(&str, String)> =
        BROKER_KEYS.iter().map(|key| (*key, normalized(layers, key))).collect();
    for entry in layers.topic_entries(&Props::new()).into_iter().filter(|it| TOPIC_KEYS.contains(&&*it.name))
    {
        values.extend(topic::broker_synonyms(&entry.name).first().copied().zip(entry.value));
    }
    values.into_iter().map(|(key, value)| (key.to_owned(), crc32c::crc32c(value.as_bytes()))).collect_btree()
}

/// The value in effect, in one spelling.
fn normalized(layers: &Layers, key: &str) -> String {
    let text = layers.lookup(key).map(|(text, _)| text.trim());
    match broker::property(key) {
        Some(property) => {
            let value =
                text.and_then(|it| property.parse(it).ok()).unwrap_or_else(|| property.default_value());
            text_of(&value).unwrap_or_default().trim_end_matches('/').to_owned()
        }
        None if key == "super.users" => {
            let mut users: Vec<&str> = text.unwrap_or_default().split(';').map(str::trim).collect();
            users.retain(|it| !it.is_empty());
            users.sort_unstable();
            users.join(";")
        }
        None => text.is_some_and(|it| it.eq_ignore_ascii_case("true")).to_string(),
    }
}

/// Compares the brokers that respond. Other findings name those that do not, and an older release sends no checksums.
pub(super) async fn differences(broker: &Broker) -> Vec<String> {
    // A node that is only a controller may have no credentials for the brokers.
    if !broker.config.is_broker {
        return Vec::new();
    }
    let (me, image) = (broker.config.node_id, broker.image());
    let (request, deadline) = (&ReportQuery::Settings.request(), Instant::now() + TIMEOUT);
    let others: Vec<NodeId> = image.brokers().unfenced().map(|it| it.id).filter(|id| *id != me).collect();
    let calls = others.into_iter().map(|id| async move {
        let response = broker.brokers.call(id, "settings check", 0, request, deadline).await.ok()?;
        Some((id, NodeReport::of(&response)?.settings))
    });
    let mut brokers: BTreeMap<_, _> = join_all(calls).await.into_iter().flatten().collect_btree();
    brokers.insert(me, checksums(&broker.layers.load()));
    compare(&brokers, me)
}

fn compare(brokers: &BTreeMap<NodeId, BTreeMap<String, u32>>, me: NodeId) -> Vec<String> {
    let differences = brokers[&me].keys().filter_map(|key| {
        let mut by_value = BTreeMap::<u32, Vec<NodeId>>::new();
        for (id, checksum) in brokers.iter().filter_map(|(id, settings)| Some((*id, *settings.get(key)?))) {
            by_value.entry(checksum).or_default().push(id);
        }
        let mut groups: Vec<Vec<NodeId>> = by_value.into_values().collect();
        groups.sort();
        let groups: Vec<String> = groups.iter().map(id_list).collect();
        (groups.len() > 1).then(|| format!("{key} differs between brokers {}", groups.join(" and ")))
    });
    differences.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn props(pairs: &[(&str, &str)]) -> Props {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect_btree()
    }

    fn differing(first: &[(&str, &str)], second: &[(&str, &str)]) -> Vec<String> {
        let [first, second] = [first, second].map(|it| checksums(&Layers::new(props(it))));
        assert_eq!(first.len(), BROKER_KEYS.len() + TOPIC_KEYS.len());
        compare(&BTreeMap::from([(1, first.clone()), (2, second), (3, first), (4, BTreeMap::new())]), 2)
    }

    #[test]
    fn another_spelling_is_no_difference() {
        let first =
            [("log.retention.hours", "1"), ("super.users", "User:a;User:b"), ("num.partitions", " 1")];
        let second = [
            ("log.retention.ms", "3600000"),
            ("super.users", "User:b; User:a;"),
            ("allow.everyone.if.no.acl.found", "FALSE"),
            ("broker.rack", "b"),
        ];
        assert_eq!(differing(&first, &second), [""; 0]);
    }

    #[test]
    fn a_difference_names_the_brokers_but_no_value() {
        assert_eq!(
            differing(&[("log.retention.hours", "1")], &[("super.users", "User:a")]),
            [
                "log.retention.ms differs between brokers [1,3] and [2]",
                "super.users differs between brokers [1,3] and [2]"
            ]
        );
    }

    #[test]
    fn a_dynamic_value_overrides_only_what_a_user_wrote_differently() {
        let stated = props(&[("min.insync.replicas", "2"), ("message.max.bytes", "100")]);
        let mut file = props(&[("acks.all.durability", "replicated")]);
        file.extend(stated.clone());
        let dynamic = props(&[
            ("min.insync.replicas", "1"),
            ("message.max.bytes", " 100"),
            ("acks.all.durability", "fsync"),
        ]);
        let items: Vec<String> =
            ignored(&[], &Layers::new(file).with_stated(&stated).with_cluster(dynamic)).collect();
        assert!(items.len() == 1 && items[0].starts_with("min.insync.replicas has no effect"), "{items:?}");
    }
}
