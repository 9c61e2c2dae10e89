//! Finds settings that have no effect, and settings that differ between nodes.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::time::Instant;

use super::Warning;
use super::peers::PeerReport;
use crate::admin::health::Subject;
use crate::api::Broker;
use crate::config::layers::text_of;
use crate::config::{Layers, Props, Source, broker, topic, topic_policy};
use crate::schema::NODE_REPORT_TAG;
use crate::schema::api::{DescribeQuorumRequest, DescribeQuorumResponse};
use crate::telemetry::text::id_list;
use crate::types::{CollectBTree, NodeId};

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
/// Brokers and controllers both act on these.
const SHARED_KEYS: [&str; 3] =
    ["cluster.balance.leader.rack", "delete.topic.enable", "unclean.leader.election.enable"];
/// Only controllers act on these. A broker's file may state them too, as long as it agrees with the controller's.
const CONTROLLER_KEYS: [&str; 2] = ["topic.deletion.grace.ms", "topic.deletion.protection.enable"];

pub(super) fn ignored(layers: &Layers) -> Vec<Warning> {
    let at_start = layers.start_warnings().iter().filter_map(|warning| {
        let (key, text) = warning.without_effect()?;
        let text = layers.provider_values().hide(text.trim_end_matches('.'));
        (!states_default(layers, key) && !CONTROLLER_KEYS.contains(&key)).then(|| (Subject::named(key), text))
    });
    overridden(layers).into_iter().chain(at_start).collect()
}

/// The settings of the file that a dynamic value or a key in a smaller unit overrides.
pub fn overridden(layers: &Layers) -> Vec<Warning> {
    let dynamic = layers.overridden_file_keys().into_iter().map(|(key, source)| {
        let flag = if source == Source::DynamicBroker { "--broker ID" } else { "--broker-defaults" };
        let text = format!(
            "{key} has no effect: a dynamic setting overrides it, which `ottla configs describe {flag}` shows"
        );
        (Subject::named(key), text)
    });
    let by_unit = ["retention.ms", "segment.ms"].into_iter().flat_map(|topic_key| {
        let mut set = topic::broker_synonyms(topic_key).iter().filter(|it| layers.lookup(it).is_some());
        let winner = set.next().copied().unwrap_or_default();
        set.filter(|it| !states_default(layers, it))
            .map(move |key| (Subject::named(key), format!("{key} has no effect: {winner} overrides it")))
    });
    dynamic.chain(by_unit).collect()
}

/// Kafka's sample files state several defaults, such as `num.io.threads=8`. Those have no effect on Kafka either.
fn states_default(layers: &Layers, key: &str) -> bool {
    let stated = broker::property(key).zip(layers.file_value(key));
    stated.is_some_and(|(property, text)| property.parse(text).is_ok_and(|it| it == property.default_value()))
}

/// Only the settings that the node's roles use.
pub(in crate::api) fn checksums(layers: &Layers) -> BTreeMap<String, u32> {
    let has_role = |role| layers.lookup("process.roles").is_some_and(|(roles, _)| roles.contains(role));
    let mut keys = SHARED_KEYS.to_vec();
    keys.extend(
        CONTROLLER_KEYS.iter().filter(|it| has_role("controller") || layers.file_value(it).is_some()),
    );
    // The controller enforces the policy, and commands read it from a broker.
    keys.extend(topic_policy::keys());
    keys.extend(BROKER_KEYS.iter().filter(|_| has_role("broker")));
    let mut values: Vec<(&str, String)> =
        keys.into_iter().map(|key| (key, normalized(layers, key))).collect();
    for entry in layers.topic_entries(&Props::new()) {
        if has_role("broker") && TOPIC_KEYS.contains(&&*entry.name) {
            values.extend(topic::broker_synonyms(&entry.name).first().copied().zip(entry.value));
        }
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

/// Compares the brokers that respond, and the active controller. Other findings name those that do not, and an older release sends no
/// checksums.
pub(super) fn differences(
    broker: &Broker,
    reports: Vec<PeerReport>,
    controller: Option<(NodeId, BTreeMap<String, u32>)>,
) -> Vec<Warning> {
    // A node that is only a controller may have no credentials for the brokers.
    if !broker.config.is_broker {
        return Vec::new();
    }
    let brokers = reports.into_iter().map(|it| (it.id, it.report.settings));
    let mut nodes: BTreeMap<_, _> = brokers.chain(controller).collect_btree();
    nodes.insert(broker.config.node_id, checksums(&broker.layers.load()));
    compare(&nodes)
}

/// The id and checksums of the active controller, unless that is also a broker. See [`controller_response`].
pub(super) async fn of_controller(
    broker: &Broker,
    deadline: Instant,
) -> Option<(NodeId, BTreeMap<String, u32>)> {
    let leader = broker.quorum.status().leader.filter(|_| broker.config.is_broker);
    leader.filter(|id| broker.image().brokers().get(*id).is_none())?;
    let mut request = DescribeQuorumRequest::default();
    request.unknown_tagged_fields.insert(NODE_REPORT_TAG, Bytes::new());
    let response = broker.controller.call_as_node(0, &request, deadline).await.ok()??;
    serde_json::from_slice(response.unknown_tagged_fields.get(&NODE_REPORT_TAG)?).ok()
}

/// A broker can reach the active controller only with requests that are forwarded, so DescribeQuorum carries the checksums.
pub(in crate::api) fn controller_response(node: &Broker) -> DescribeQuorumResponse {
    let json = serde_json::to_vec(&(node.config.node_id, checksums(&node.layers.load())));
    let mut response = DescribeQuorumResponse::default();
    response.unknown_tagged_fields.insert(NODE_REPORT_TAG, json.unwrap_or_default().into());
    response
}

fn compare(nodes: &BTreeMap<NodeId, BTreeMap<String, u32>>) -> Vec<Warning> {
    let mut by_key = BTreeMap::<&str, BTreeMap<u32, Vec<NodeId>>>::new();
    for (id, settings) in nodes {
        for (key, checksum) in settings {
            by_key.entry(key).or_default().entry(*checksum).or_default().push(*id);
        }
    }
    let differences = by_key.into_iter().filter(|(_, by_value)| by_value.len() > 1).map(|(key, by_value)| {
        let mut groups: Vec<Vec<NodeId>> = by_value.into_values().collect();
        groups.sort();
        let groups: Vec<String> = groups.iter().map(id_list).collect();
        let units = if key == "log.retention.ms" { " (or .minutes, .hours)" } else { "" };
        (Subject::named(key), format!("{key}{units} differs between nodes {}", groups.join(" and ")))
    });
    differences.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn props(pairs: &[(&str, &str)]) -> Props {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect_btree()
    }

    fn texts(warnings: Vec<Warning>) -> Vec<String> {
        assert!(warnings.iter().all(|(subject, text)| text.split(' ').next() == subject.name.as_deref()));
        warnings.into_iter().map(|it| it.1).collect()
    }

    fn differing(first: &[(&str, &str)], second: &[(&str, &str)]) -> Vec<String> {
        let roles = [("process.roles", "broker,controller")];
        let layers = |pairs: &[(&str, &str)]| Layers::new(props(&[&roles[..], pairs].concat()));
        let [first, second] = [first, second].map(|it| checksums(&layers(it)));
        assert_eq!(
            first.len(),
            BROKER_KEYS.len()
                + TOPIC_KEYS.len()
                + SHARED_KEYS.len()
                + CONTROLLER_KEYS.len()
                + topic_policy::keys().count()
        );
        texts(compare(&BTreeMap::from([(1, first.clone()), (2, second), (3, first), (4, BTreeMap::new())])))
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
                "log.retention.ms (or .minutes, .hours) differs between nodes [1,3] and [2]",
                "super.users differs between nodes [1,3] and [2]"
            ]
        );
    }

    #[test]
    fn only_the_settings_of_a_common_role_are_compared() {
        let unclean = ("unclean.leader.election.enable", "true");
        let controller = [("process.roles", "controller"), ("num.partitions", "3"), unclean];
        assert_eq!(
            differing(&[], &controller),
            ["unclean.leader.election.enable differs between nodes [1,3] and [2]"]
        );
        let protected = [("topic.deletion.protection.enable", "true")];
        assert_eq!(differing(&protected, &[]).len(), 1);
        assert_eq!(differing(&protected, &[("process.roles", "broker")]), [""; 0]);
        assert_eq!(differing(&[], &[("process.roles", "broker"), protected[0]]).len(), 1);
    }

    #[test]
    fn a_stated_default_is_no_warning() {
        let items = |threads, hours| {
            let file =
                [("num.io.threads", threads), ("log.retention.hours", hours), ("log.retention.ms", "1")];
            let warning = crate::config::ConfigWarning::ignored("num.io.threads", "why");
            texts(ignored(&Layers::new(props(&file)).with_start_warnings(vec![warning])))
        };
        assert_eq!(items("8", "168"), [""; 0]);
        assert_eq!(
            items("16", "24"),
            [
                "log.retention.hours has no effect: log.retention.ms overrides it",
                "num.io.threads has no effect: why"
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
        let items = texts(ignored(&Layers::new(file).with_stated(&stated).with_cluster(dynamic)));
        assert!(items.len() == 1 && items[0].starts_with("min.insync.replicas has no effect"), "{items:?}");
    }
}
