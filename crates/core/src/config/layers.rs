//! Where a value comes from: default < file < cluster-wide dynamic < per-broker dynamic < the topic's own.
//!
//! [`Layers`] are what one node knows of its own configuration; cloning shares. They answer what a key's value is, who
//! won and what stood behind (DescribeConfigs), and make the typed views. A stored dynamic value that is not valid, or
//! whose key may not change while running, counts as not set; one that says which records of a topic go has all of them stay.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::ConfigWarning;
use super::client_metrics::CLIENT_METRICS_PROPERTIES;
use super::file::{Outside, is_stray_pem_line};
use super::group::{self, GROUP_PROPERTIES};
use super::property::{ConfigError, Property, Update, Value};
use super::topic::{self, TOPIC_PROPERTIES, TopicConfig};
use super::values::Values;
use super::{ProviderValues, broker, providers};
use crate::env::Disk;
use crate::types::CollectBTree;

/// Values by key, as stated.
pub type Props = BTreeMap<String, String>;

/// Who set a value. The numbers are those of DescribeConfigs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
pub enum Source {
    /// Set on the topic.
    Topic = 1,
    /// Set dynamically on the broker.
    DynamicBroker = 2,
    /// Set dynamically for all brokers.
    DynamicDefaultBroker = 3,
    /// From the file or the command line.
    StaticBroker = 4,
    /// Nobody set it.
    Default = 5,
    /// Level of a logger.
    DynamicBrokerLogger = 6,
    /// Set on a client-metrics subscription.
    ClientMetrics = 7,
    /// Set on the group.
    Group = 8,
}

impl Source {
    /// The number in DescribeConfigs.
    pub fn code(self) -> i8 {
        self as i8
    }

    /// The one with this number.
    pub fn from_code(code: i8) -> Option<Source> {
        match code {
            1 => Some(Source::Topic),
            2 => Some(Source::DynamicBroker),
            3 => Some(Source::DynamicDefaultBroker),
            4 => Some(Source::StaticBroker),
            5 => Some(Source::Default),
            6 => Some(Source::DynamicBrokerLogger),
            7 => Some(Source::ClientMetrics),
            8 => Some(Source::Group),
            _ => None,
        }
    }
}

/// A value that stands behind a key, and who set it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Synonym {
    /// The key that has it; may be another one than was asked for.
    pub name: String,
    /// `None` where it must not be shown.
    pub value: Option<String>,
    /// Who set it.
    pub source: Source,
}

/// One key as DescribeConfigs answers it.
#[derive(Clone, PartialEq, Debug)]
pub struct Entry {
    /// The key.
    pub name: String,
    /// `None` for null and for what must not be shown.
    pub value: Option<String>,
    /// Who set it.
    pub source: Source,
    /// True if it cannot change while the node runs.
    pub read_only: bool,
    /// True if the value must not be shown.
    pub sensitive: bool,
    /// Everything that stands behind it, the strongest first; the winner is the first.
    pub synonyms: Vec<Synonym>,
    /// What the key is; `None` for a key that nobody knows.
    pub property: Option<&'static Property>,
}

impl Entry {
    /// The type's number in DescribeConfigs; 0 for a key that nobody knows.
    pub fn kind_code(&self) -> i8 {
        self.property.map_or(0, |p| p.kind.code())
    }

    /// What the key does; empty for a key that nobody knows.
    pub fn doc(&self) -> &'static str {
        self.property.map_or("", Property::doc)
    }
}

/// What one node knows of its own configuration.
#[derive(Clone, Default)]
pub struct Layers {
    file: Arc<Props>,
    cluster: Arc<Props>,
    broker: Arc<Props>,
    /// The keys of `file` that hold a default of the command, which no user has written.
    built_in: Arc<BTreeSet<String>>,
    /// The `-D` options of `KAFKA_OPTS`.
    system: Arc<Props>,
    /// The environment variables, for references in dynamic settings.
    environment: Arc<Props>,
    /// The values of the file and of this broker's dynamic settings that config providers have returned.
    provided_in_file: Arc<ProviderValues>,
    provided_dynamically: Arc<ProviderValues>,
    /// About `file`. The node has logged them at its start.
    start_warnings: Arc<Vec<ConfigWarning>>,
    /// The memory that the machine and the cgroups allow the process.
    memory_limit: Option<u64>,
}

/// Lists only the keys, because values may be secrets.
impl std::fmt::Debug for Layers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Layers")
            .field("file", &self.file.keys())
            .field("cluster", &self.cluster.keys())
            .field("broker", &self.broker.keys())
            .finish_non_exhaustive()
    }
}

/// What a topic obeys where it has a value of its own that cannot be read: a newer release may know it, and set it while this one is
/// still in the cluster. What would be deleted by the default cannot be had back.
fn keeps_all(key: &str) -> Option<Value> {
    match key {
        "cleanup.policy" => Some(Value::List(Vec::new())),
        "retention.ms" | "retention.bytes" => Some(Value::Number(-1)),
        _ => None,
    }
}

/// True if a value that is stored for a broker's key counts. Kafka's controllers store what no broker takes, such as a retention of no
/// time, by which all records would be deleted.
fn counts(property: &Property, text: &str) -> bool {
    match property.parse(text) {
        Ok(Value::Number(number)) => broker::unmet(property.name, number).is_none(),
        Ok(_) => true,
        Err(_) => false,
    }
}

/// The other name of a key of which either sets both.
fn twin(key: &str) -> Option<&'static str> {
    match key {
        "node.id" => Some("broker.id"),
        "broker.id" => Some("node.id"),
        _ => None,
    }
}

/// Keys of different units that stand for one thing, the strongest first.
const UNIT_GROUPS: &[&[&str]] = &[
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
];

impl Layers {
    /// Layers of which only the file's is set.
    pub fn new(file: Props) -> Layers {
        Layers { file: Arc::new(file), ..Layers::default() }
    }

    /// The same file under other dynamic values: those for all brokers, and those for this one.
    pub fn with_dynamic(&self, cluster: Props, broker: Props) -> Layers {
        Layers { cluster: Arc::new(cluster), ..self.with_broker(broker) }
    }

    /// The same with every key of the file's layer that `stated` lacks marked as a default of the command.
    #[doc(hidden)]
    pub fn with_stated(&self, stated: &Props) -> Layers {
        let built_in = self.file.keys().filter(|key| !stated.contains_key(*key)).cloned();
        Layers { built_in: Arc::new(built_in.collect_btree()), ..self.clone() }
    }

    /// The keys whose values in the file have no effect, because a dynamic setting differs from them. Keys that can change only for one
    /// broker are left out: key stores are rotated that way.
    #[doc(hidden)]
    pub fn overridden_file_keys(&self) -> Vec<(&'static str, Source)> {
        let stated = self.file_entries().filter(|(key, _)| !self.built_in.contains(*key));
        let overridden = stated.filter_map(|(key, text)| {
            let property = broker::property(key).filter(|it| it.update == Update::ClusterWide)?;
            let (winner, source) = self.lookup(key)?;
            (property.parse(winner).ok() != property.parse(text).ok()).then_some((property.name, source))
        });
        overridden.collect()
    }

    /// The same with the Java system properties that `KAFKA_OPTS` sets.
    #[doc(hidden)]
    pub fn with_system_properties(&self, system: Props) -> Layers {
        Layers { system: Arc::new(system), ..self.clone() }
    }

    #[doc(hidden)]
    pub fn system_properties(&self) -> &Props {
        &self.system
    }

    /// A Java system property that `KAFKA_OPTS` sets, such as `java.security.auth.login.config`.
    #[doc(hidden)]
    pub fn system_property(&self, name: &str) -> Option<&str> {
        self.system.get(name).map(String::as_str)
    }

    /// The same with the process's environment variables.
    #[doc(hidden)]
    pub fn with_environment(&self, environment: &Props) -> Layers {
        Layers { environment: Arc::new(environment.clone()), ..self.clone() }
    }

    /// The same with the memory limit of the process, if it is known.
    #[doc(hidden)]
    pub fn with_memory_limit(&self, memory_limit: Option<u64>) -> Layers {
        Layers { memory_limit, ..self.clone() }
    }

    /// The memory budgets that follow from the memory limit and the current settings.
    #[doc(hidden)]
    pub fn memory_budgets(&self) -> super::memory::MemoryBudgets {
        super::memory::MemoryBudgets::new(self, self.memory_limit)
    }

    /// The dynamic keys whose values [`Layers::with_resolved_references`] replaces.
    #[doc(hidden)]
    pub fn keys_with_references(&self) -> impl Iterator<Item = &str> {
        let dynamic = self.broker.iter().chain(self.cluster.iter());
        dynamic
            .filter(|(key, value)| providers::is_resolved_dynamically(key, value))
            .map(|(key, _)| key.as_str())
    }

    /// The same with the `${provider:path:key}` references in dynamic values resolved, and the keys that are left out because that
    /// failed. The result must not be described to clients. Blocks if there are references.
    #[doc(hidden)]
    pub fn with_resolved_references(&self, disk: &dyn Disk) -> (Layers, Vec<(String, ConfigError)>) {
        if self.keys_with_references().next().is_none() {
            return (self.clone(), Vec::new());
        }
        let (outside, mut failures) = (Outside { disk, environment: &self.environment }, Vec::new());
        let mut declarations = Props::clone(&self.cluster);
        declarations.extend(Props::clone(&self.broker));
        let [cluster, broker] = [&self.cluster, &self.broker].map(|layer| {
            providers::resolve_dynamic(layer, &declarations, &self.file, &outside, &mut failures)
        });
        // Settings of stores cannot be set for all brokers, and errors quote no other resolved setting.
        let provided_dynamically = Arc::new(ProviderValues::between(&self.broker, &broker));
        (Layers { provided_dynamically, ..self.with_dynamic(cluster, broker) }, failures)
    }

    #[doc(hidden)]
    pub fn with_start_warnings(&self, warnings: Vec<ConfigWarning>) -> Layers {
        Layers { start_warnings: Arc::new(warnings), ..self.clone() }
    }

    #[doc(hidden)]
    pub fn start_warnings(&self) -> &[ConfigWarning] {
        &self.start_warnings
    }

    /// The same with the values that config providers have put into the file's layer.
    #[doc(hidden)]
    pub fn with_provider_values(&self, values: ProviderValues) -> Layers {
        Layers { provided_in_file: Arc::new(values), ..self.clone() }
    }

    /// The values that config providers have put into the file's layer.
    #[doc(hidden)]
    pub fn provider_values(&self) -> &ProviderValues {
        &self.provided_in_file
    }

    /// Replaces the value of `key` in `message` with its reference, if a config provider has resolved it.
    pub(crate) fn hide_provider_value(&self, key: &str, message: String) -> String {
        match self.lookup(key) {
            Some((_, Source::StaticBroker)) => self.provided_in_file.hide_setting(key, message),
            _ => self.provided_dynamically.hide_setting(key, message),
        }
    }

    /// The same with other dynamic values for all brokers.
    pub fn with_cluster(&self, cluster: Props) -> Layers {
        Layers { cluster: Arc::new(cluster), ..self.clone() }
    }

    /// The same with other dynamic values for this broker.
    pub fn with_broker(&self, broker: Props) -> Layers {
        Layers { broker: Arc::new(broker), provided_dynamically: Arc::default(), ..self.clone() }
    }

    /// What the file and the command line say of a key.
    pub fn file_value(&self, key: &str) -> Option<&str> {
        self.file.get(key).map(String::as_str)
    }

    /// True if the file names an authorizer.
    #[doc(hidden)]
    pub fn has_authorizer(&self) -> bool {
        broker::security_check::has_authorizer(&self.file)
    }

    /// The dynamic keys with a prefix of tiered storage that were set or changed since `before`. Such keys are read only from the file.
    #[doc(hidden)]
    pub fn new_prefixed_tiering_keys(&self, before: &Layers) -> BTreeSet<&str> {
        let mut keys = BTreeSet::new();
        for (now, old) in [(&self.cluster, &before.cluster), (&self.broker, &before.broker)] {
            keys.extend(now.keys().map(String::as_str).filter(|key| old.get(*key) != now.get(*key)));
        }
        keys.retain(|key| {
            broker::property(key).is_none() && super::remote_storage::is_prefixed_key(&self.file, key)
        });
        keys
    }

    /// Everything that the file and the command line set.
    pub(super) fn file_entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.file.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// The process's environment variables.
    pub(crate) fn environment(&self) -> impl Iterator<Item = (&str, &str)> {
        self.environment.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Keys that have a dynamic value, for this broker or for all.
    pub fn dynamic_keys(&self) -> BTreeSet<&str> {
        self.broker.keys().chain(self.cluster.keys()).map(String::as_str).collect_btree()
    }

    /// The strongest value that is set for a broker key, and who set it; `None` where the default holds.
    pub fn lookup(&self, key: &str) -> Option<(&str, Source)> {
        let mode = broker::update_mode(key).unwrap_or(Update::ReadOnly);
        let dynamic = |layer: &'_ Props| -> bool {
            let valid = |text: &String| broker::property(key).is_none_or(|p| counts(p, text));
            layer.get(key).is_some_and(valid)
        };
        if mode != Update::ReadOnly && dynamic(&self.broker) {
            return self.broker.get(key).map(|v| (v.as_str(), Source::DynamicBroker));
        }
        if mode == Update::ClusterWide && dynamic(&self.cluster) {
            return self.cluster.get(key).map(|v| (v.as_str(), Source::DynamicDefaultBroker));
        }
        let own = self.file.get(key).or_else(|| self.file.get(twin(key)?));
        own.map(|v| (v.as_str(), Source::StaticBroker))
    }

    /// Every broker key, parsed; the error of the first, by name, that is wrong or missing.
    pub(crate) fn broker_values(&self) -> Result<Values, ConfigError> {
        let set = |key: &str| self.lookup(key).map(|(text, _)| text);
        Values::try_of(broker::properties().iter().copied(), set)
    }

    /// The number that a broker key has now; 0 for a key that is no number, or null.
    pub fn number(&self, key: &str) -> i64 {
        match broker::property(key).map(|property| self.broker_value(property)) {
            Some(Value::Number(n)) => n,
            other => {
                debug_assert_eq!(other, Some(Value::Null), "{key} is no number");
                0
            }
        }
    }

    /// The real number that a broker key has now; 0 for a key that is none.
    pub fn real(&self, key: &str) -> f64 {
        match broker::property(key).map(|property| self.broker_value(property)) {
            Some(Value::Double(n)) => n,
            other => {
                debug_assert_eq!(other, None, "{key} is no real number");
                0.0
            }
        }
    }

    /// A rate that brokers only have dynamically (see [`broker::DYNAMIC_ONLY`]), of this broker or of all; `None` if neither
    /// has it.
    pub fn dynamic_rate(&self, key: &str) -> Option<i64> {
        debug_assert!(broker::DYNAMIC_ONLY.contains(&key), "{key} is in the file");
        let own = self.broker.get(key).or_else(|| self.cluster.get(key))?;
        own.trim().parse().ok().filter(|rate| *rate >= 0)
    }

    /// True if a broker key is switched on now; false for a key that is no switch.
    pub fn boolean(&self, key: &str) -> bool {
        broker::property(key).is_some_and(|property| self.broker_value(property) == Value::Boolean(true))
    }

    fn broker_value(&self, property: &Property) -> Value {
        match self.lookup(property.name) {
            Some((text, _)) => property.parse(text).unwrap_or_else(|_| property.default_value()),
            None => property.default_value(),
        }
    }

    /// The number that a broker key has now; `None` for a key that is no number, or null.
    pub(super) fn broker_number(&self, property: &Property) -> Option<i64> {
        match self.broker_value(property) {
            Value::Number(number) => Some(number),
            _ => None,
        }
    }

    /// The value of a topic key that the topic does not set: that of the first broker key behind it that has one, in
    /// the topic key's unit.
    fn topic_fallback(&self, property: &Property) -> Value {
        for key in topic::broker_synonyms(property.name) {
            let Some(behind) = broker::property(key) else { continue };
            match in_milliseconds(key, self.broker_value(behind)) {
                Value::Null => {}
                // Kafka takes every negative retention for "for ever".
                Value::Number(n) if n < 0 && property.name == "retention.ms" => return Value::Number(-1),
                value => return value,
            }
        }
        property.default_value()
    }

    /// What a topic with these settings of its own obeys on this broker.
    pub fn topic(&self, own: &Props) -> TopicConfig {
        TopicConfig::from_values(&self.topic_values(own))
    }

    pub(super) fn topic_values(&self, own: &Props) -> Values {
        let mut values = Values::of(TOPIC_PROPERTIES, own);
        for property in TOPIC_PROPERTIES {
            let stated = own.get(property.name);
            if stated.is_none_or(|text| property.parse(text).is_err()) {
                let kept = stated.and_then(|_unreadable| keeps_all(property.name));
                values.set(property.name, kept.unwrap_or_else(|| self.topic_fallback(property)));
            }
        }
        values
    }

    /// DescribeConfigs of this broker, ordered by name: every documented key, and of the internal and unknown ones those that
    /// are set.
    pub fn broker_entries(&self) -> Vec<Entry> {
        let shown = broker::properties().iter().filter(|p| !p.internal || self.lookup(p.name).is_some());
        let mut entries: Vec<Entry> = shown.map(|p| self.broker_entry(p)).collect();
        let unknown = self.file.keys().chain(self.broker.keys()).chain(self.cluster.keys());
        let mut names: Vec<&String> =
            unknown.filter(|key| broker::property(key).is_none() && !is_stray_pem_line(key)).collect();
        names.sort();
        names.dedup();
        entries.extend(names.into_iter().map(|key| self.unknown_entry(key)));
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        entries
    }

    /// DescribeConfigs of the brokers' common resource, the one without a name: what is set for all brokers.
    pub fn cluster_entries(&self) -> Vec<Entry> {
        let known = self.cluster.keys().map(|key| match broker::property(key) {
            Some(p) => self.broker_entry(p),
            None => self.unknown_entry(key),
        });
        let only_cluster = |mut entry: Entry| {
            entry.synonyms.retain(|s| s.source == Source::DynamicDefaultBroker);
            entry.source = Source::DynamicDefaultBroker;
            entry.value = if entry.sensitive { None } else { self.cluster.get(&entry.name).cloned() };
            entry
        };
        known.map(only_cluster).collect()
    }

    fn broker_entry(&self, property: &'static Property) -> Entry {
        let names: &[&'static str] = match UNIT_GROUPS.iter().find(|group| group.contains(&property.name)) {
            Some(group) => group,
            None => &[property.name],
        };
        let mut synonyms = self.synonyms(names);
        // What stands behind another unit's key does not stand behind this one before this one's own.
        let own = synonyms.iter().position(|s| s.name == property.name).unwrap_or(synonyms.len());
        synonyms.drain(..own);
        let value = text_of(&self.broker_value(property));
        Entry {
            name: property.name.to_owned(),
            value: if property.is_sensitive() { None } else { value },
            source: synonyms.first().map_or(Source::Default, |s| s.source),
            read_only: property.update == Update::ReadOnly,
            sensitive: property.is_sensitive(),
            synonyms,
            property: Some(property),
        }
    }

    /// A key that no table has by this name. Unless it is a listener's own of one that has, nobody knows whether it is a
    /// secret, and its value is not shown. The keys that only exist dynamically are known to be none.
    fn unknown_entry(&self, key: &str) -> Entry {
        let property = broker::split_listener_prefix(key).map(|(_, p)| p);
        let sensitive = !broker::DYNAMIC_ONLY.contains(&key) && property.is_none_or(Property::is_sensitive);
        let shown = |text: &String| if sensitive { None } else { Some(text.clone()) };
        let layers = [
            (&self.broker, Source::DynamicBroker),
            (&self.cluster, Source::DynamicDefaultBroker),
            (&self.file, Source::StaticBroker),
        ];
        let own = layers.into_iter().filter_map(|(layer, source)| {
            layer.get(key).map(|text| Synonym { name: key.to_owned(), value: shown(text), source })
        });
        // Behind a listener's own key stands the one of all listeners; within a layer the listener's comes first.
        let behind = property.map(|p| self.synonyms(&[p.name])).unwrap_or_default();
        let mut synonyms: Vec<Synonym> = own.chain(behind).collect();
        synonyms.sort_by_key(|synonym| synonym.source.code());
        let first = synonyms.iter().position(|synonym| synonym.name == key).unwrap_or(synonyms.len());
        synonyms.drain(..first);
        Entry {
            name: key.to_owned(),
            value: synonyms.first().and_then(|s| s.value.clone()),
            source: synonyms.first().map_or(Source::Default, |s| s.source),
            // Kafka says so of every key that is not dynamic by this very name, also of a listener's that can change.
            read_only: true,
            sensitive,
            synonyms,
            property,
        }
    }

    /// Everything that is set for the given keys, the strongest layer first and within a layer the first key first.
    fn synonyms(&self, names: &[&'static str]) -> Vec<Synonym> {
        let properties: Vec<&Property> = names.iter().filter_map(|name| broker::property(name)).collect();
        let mut found = Vec::new();
        let mut add = |p: &Property, text: &str, source| {
            let value = if p.is_sensitive() { None } else { Some(text.to_owned()) };
            found.push(Synonym { name: p.name.to_owned(), value, source });
        };
        let layers = [
            (&self.broker, Source::DynamicBroker, Update::PerBroker),
            (&self.cluster, Source::DynamicDefaultBroker, Update::ClusterWide),
            (&self.file, Source::StaticBroker, Update::ReadOnly),
        ];
        for (layer, source, least) in layers {
            for p in &properties {
                let may = match least {
                    Update::ReadOnly => true,
                    Update::PerBroker => p.update != Update::ReadOnly,
                    Update::ClusterWide => p.update == Update::ClusterWide,
                };
                let text = layer
                    .get(p.name)
                    .or_else(|| if source == Source::StaticBroker { layer.get(twin(p.name)?) } else { None });
                if let Some(text) = text.filter(|text| may && counts(p, text)) {
                    add(p, text, source);
                }
            }
        }
        for p in &properties {
            if let Some(text) = p.default_text() {
                add(p, text, Source::Default);
            }
        }
        found
    }

    /// DescribeConfigs of a topic with these settings of its own, ordered by name. An internal key is there if the topic sets it.
    pub fn topic_entries(&self, own: &Props) -> Vec<Entry> {
        let entry = |p: &'static Property| {
            let set = own.get(p.name).and_then(|text| p.parse(text).ok());
            if p.internal && set.is_none() {
                return None;
            }
            let value = set.clone().unwrap_or_else(|| self.topic_fallback(p));
            let names = topic::broker_synonyms(p.name);
            let mut behind = self.synonyms(names);
            // As with a broker's keys: another unit's key counts behind this unit's own.
            let own_unit = behind.iter().position(|s| names.first().is_some_and(|first| s.name == *first));
            behind.drain(..own_unit.unwrap_or(behind.len()));
            Some(own_entry(p, set, text_of(&value), behind, Source::Topic))
        };
        TOPIC_PROPERTIES.iter().filter_map(entry).collect()
    }

    /// Who set what a topic gets for a key that it does not set itself. Here the keys of every unit count: `segment.ms`
    /// is from the file if that has `log.roll.hours`. That is what CreateTopics says; DescribeConfigs calls it a default.
    pub fn source_behind_topic(&self, key: &str) -> Source {
        self.synonyms(topic::broker_synonyms(key)).first().map_or(Source::Default, |s| s.source)
    }

    /// The value that a group key has for a group with these settings of its own; null for a key that there is not. A number counts
    /// within what the broker allows now, whatever it allowed when the group was given it.
    pub fn group_value(&self, own: &Props, key: &str) -> Value {
        let Some(property) = group::property(key) else { return Value::Null };
        match own.get(property.name).and_then(|text| property.parse(text).ok()) {
            Some(Value::Number(own)) => Value::Number(self.within_bounds(key, own)),
            Some(own) => own,
            None => self.group_fallback(property),
        }
    }

    fn within_bounds(&self, key: &str, own: i64) -> i64 {
        let [min, max] = group::broker_bounds(key).map(|bound| self.broker_number(bound?));
        own.max(min.unwrap_or(i64::MIN)).min(max.unwrap_or(i64::MAX))
    }

    fn group_fallback(&self, property: &Property) -> Value {
        match group::broker_synonym(property.name).and_then(broker::property) {
            Some(behind) => self.broker_value(behind),
            None => property.default_value(),
        }
    }

    /// DescribeConfigs of a group with these settings of its own, ordered by name. An internal key is there if the group sets it.
    pub fn group_entries(&self, own: &Props) -> Vec<Entry> {
        let entry = |p: &'static Property| {
            let set = own.get(p.name).and_then(|text| p.parse(text).ok());
            if p.internal && set.is_none() {
                return None;
            }
            let synonym = group::broker_synonym(p.name);
            let value = set.clone().unwrap_or_else(|| self.group_fallback(p));
            let own_default = || {
                let value = p.default_text().map(str::to_owned);
                value.map(|value| Synonym {
                    name: p.name.to_owned(),
                    value: Some(value),
                    source: Source::Default,
                })
            };
            let behind = match synonym {
                Some(name) => self.synonyms(&[name]),
                None => own_default().into_iter().collect(),
            };
            Some(own_entry(p, set, text_of(&value), behind, Source::Group))
        };
        GROUP_PROPERTIES.iter().filter_map(entry).collect()
    }
}

/// DescribeConfigs of a client-metrics subscription with these settings, ordered by name.
pub fn client_metrics_entries(own: &Props) -> Vec<Entry> {
    let entry = |p: &'static Property| {
        let set = own.get(p.name).and_then(|text| p.parse(text).ok());
        let value = text_of(&set.clone().unwrap_or_else(|| p.default_value()));
        own_entry(p, set, value, Vec::new(), Source::ClientMetrics)
    };
    CLIENT_METRICS_PROPERTIES.iter().map(entry).collect()
}

/// The entry of a key that a resource may set over what stands behind it.
fn own_entry(
    property: &'static Property,
    set: Option<Value>,
    value: Option<String>,
    mut synonyms: Vec<Synonym>,
    source: Source,
) -> Entry {
    if set.is_some() {
        synonyms.insert(0, Synonym { name: property.name.to_owned(), value: value.clone(), source });
    }
    Entry {
        name: property.name.to_owned(),
        value,
        source: synonyms.first().map_or(Source::Default, |s| s.source),
        read_only: false,
        sensitive: property.is_sensitive(),
        synonyms,
        property: Some(property),
    }
}

fn in_milliseconds(key: &str, value: Value) -> Value {
    let factor = match key {
        _ if key.ends_with(".hours") => 3_600_000,
        _ if key.ends_with(".minutes") => 60_000,
        _ => 1,
    };
    match value {
        Value::Number(n) => Value::Number(n.saturating_mul(factor)),
        other => other,
    }
}

/// A value as DescribeConfigs shows it, in Java's notation; `None` for null and for secrets.
pub fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::Null | Value::Secret(_) => None,
        Value::Boolean(b) => Some(b.to_string()),
        Value::Number(n) => Some(n.to_string()),
        Value::Double(n) => Some(java_double(*n)),
        Value::Text(text) => Some(text.clone()),
        Value::List(list) => Some(list.join(",")),
    }
}

pub fn java_double(n: f64) -> String {
    let plain = n == 0.0 || (1e-3..1e7).contains(&n.abs()) || !n.is_finite();
    if plain {
        return match n {
            _ if n.is_nan() => "NaN".to_owned(),
            _ if n.is_infinite() => if n > 0.0 { "Infinity" } else { "-Infinity" }.to_owned(),
            _ => format!("{n:?}"),
        };
    }
    let scientific = format!("{n:E}");
    match scientific.split_once('E') {
        Some((digits, exponent)) if !digits.contains('.') => format!("{digits}.0E{exponent}"),
        _ => scientific,
    }
}

#[cfg(test)]
#[path = "layers_test.rs"]
mod tests;
