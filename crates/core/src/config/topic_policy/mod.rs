//! The rules of the topic policy (`topic.policy.*`), for the controller and for the commands that predict or list its verdicts.
//!
//! A rule judges the value in effect, whether the topic sets or inherits it. A change is rejected only for a violation that it adds or
//! makes worse, so a topic that is older than a rule keeps working and can approach it in steps.

mod pattern;

use std::collections::BTreeMap;
use std::fmt;

use self::pattern::NamePattern;
use super::broker::topic_policy::TOPIC_POLICY_KEYS;
use super::internal_topics::SCHEMAS_TOPIC;
use super::layers::text_of;
use super::property::{ConfigError, Kind, Value, one_line, split_list};
use super::values::Values;
use super::{Layers, Props, topic};
use crate::schema::message_text::POLICY_VERDICT;
use crate::schema::mirror::is_internal_topic;
use crate::telemetry::text::shortened;

/// Every setting of the policy starts with this.
pub const PREFIX: &str = "topic.policy.";
const ALLOWED_VALUES: &str = "topic.policy.allowed.values";
const EXEMPT_PATTERN: &str = "topic.policy.exempt.pattern";
const MAX_CLUSTER_PARTITIONS: &str = "topic.policy.max.cluster.partitions";
const MAX_PARTITIONS: &str = "topic.policy.max.partitions";
const MAX_RETENTION_MS: &str = "topic.policy.max.retention.ms";
const MIN_ISR: &str = "topic.policy.min.insync.replicas";
const MIN_REPLICATION_FACTOR: &str = "topic.policy.min.replication.factor";
const MIN_RETENTION_MS: &str = "topic.policy.min.retention.ms";
const NAME_PATTERN: &str = "topic.policy.name.pattern";

const ALLOWED_VALUES_MAX: usize = 64;
/// A response repeats the pattern for each rejected topic.
const SHOWN_PATTERN_BYTES_MAX: usize = 1000;
const UNLIMITED: i64 = i64::MAX;

#[derive(Clone, Copy)]
enum Direction {
    Min,
    Max,
}

/// Each rule that bounds a topic setting, and that setting.
const SETTING_BOUNDS: [(&str, Direction, &str); 7] = [
    ("topic.policy.max.message.bytes", Direction::Max, "max.message.bytes"),
    ("topic.policy.max.retention.bytes", Direction::Max, "retention.bytes"),
    (MAX_RETENTION_MS, Direction::Max, "retention.ms"),
    (MIN_ISR, Direction::Min, "min.insync.replicas"),
    (MIN_RETENTION_MS, Direction::Min, "retention.ms"),
    ("topic.policy.min.segment.bytes", Direction::Min, "segment.bytes"),
    ("topic.policy.min.segment.ms", Direction::Min, "segment.ms"),
];

/// The keys of the policy.
pub fn keys() -> impl Iterator<Item = &'static str> {
    TOPIC_POLICY_KEYS.iter().map(|it| it.name)
}

/// True for the topics that the cluster creates for itself. No rule applies to them, and their partitions do not count.
pub fn is_internal(name: &str) -> bool {
    is_internal_topic(name) || name == SCHEMAS_TOPIC
}

/// True for the names of Kafka Streams' repartition topics, including those of foreign-key joins.
pub fn is_repartition_topic(name: &str) -> bool {
    const ENDS: [&str; 3] =
        ["-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
    const NUMBERED: [&str; 2] =
        ["-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-", "-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-"];
    let stem = name.strip_suffix("-topic").map(|it| it.trim_end_matches(|c: char| c.is_ascii_digit()));
    ENDS.iter().any(|end| name.ends_with(end))
        || stem.is_some_and(|it| NUMBERED.iter().any(|end| it.ends_with(end)))
}

/// What the policy judges of a topic. A part that is `None` is not judged, so a change names only what it changes.
#[derive(Clone, Copy, Default)]
pub struct TopicShape<'a> {
    pub name: &'a str,
    pub partitions: Option<usize>,
    pub replication_factor: Option<usize>,
    /// The topic's overrides.
    pub settings: Option<&'a Props>,
}

impl<'a> TopicShape<'a> {
    pub fn named(name: &'a str) -> TopicShape<'a> {
        TopicShape { name, ..TopicShape::default() }
    }

    /// The partitions that this shape has beyond those of `before`.
    pub fn added_partitions(&self, before: Option<&TopicShape<'_>>) -> usize {
        self.partitions.unwrap_or(0).saturating_sub(before.and_then(|it| it.partitions).unwrap_or(0))
    }
}

/// One value that a rule does not allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The key of the policy's setting.
    pub rule: &'static str,
    /// A topic setting, or `name`, `partitions` or `replication factor`.
    pub subject: &'static str,
    pub value: String,
    /// Such as `at most 10`.
    pub allowed: String,
    /// The distance from a numeric bound.
    excess: Option<u64>,
    is_inherited: bool,
}

impl Violation {
    fn new(rule: &'static str, subject: &'static str, value: String, allowed: String) -> Violation {
        Violation { rule, subject, value, allowed, excess: None, is_inherited: false }
    }

    fn is_no_worse_than(&self, old: &Violation) -> bool {
        (self.rule, self.subject) == (old.rule, old.subject)
            && self.excess.map_or(self.value == old.value, |excess| Some(excess) <= old.excess)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { rule, subject, value, allowed, .. } = self;
        let origin = if self.is_inherited { ", the broker default" } else { "" };
        write!(f, "{rule} allows {allowed} (requested {subject}: {value}{origin})")
    }
}

/// Fails with the violations of `after` that `before` does not excuse.
fn verdict(subject: &str, before: &[Violation], mut after: Vec<Violation>) -> Result<(), String> {
    after.retain(|new| !before.iter().any(|old| new.is_no_worse_than(old)));
    if after.is_empty() {
        return Ok(());
    }
    let causes: Vec<String> = after.iter().map(Violation::to_string).collect();
    Err(format!("{subject} {POLICY_VERDICT}{}.", causes.join("; ")))
}

/// The policy that a node's settings state. As with other settings, a stored value that is invalid counts as not set.
pub struct TopicPolicy {
    layers: Layers,
    /// The numeric rules that differ from their defaults, which allow everything.
    bounds: BTreeMap<&'static str, i64>,
    name_pattern: Option<NamePattern>,
    exempt_pattern: Option<NamePattern>,
    allowed_values: AllowedValues,
}

/// The values of each topic setting, in the spelling of [`text_of`].
type AllowedValues = BTreeMap<&'static str, Vec<String>>;

fn text<'a>(layers: &'a Layers, key: &str) -> Option<&'a str> {
    layers.lookup(key).map(|(text, _)| text.trim()).filter(|it| !it.is_empty())
}

impl TopicPolicy {
    /// `layers` also supply the defaults of topic settings.
    pub fn new(layers: &Layers) -> TopicPolicy {
        let pattern = |key| NamePattern::new(text(layers, key)?).ok();
        let mut bounds = BTreeMap::new();
        for property in TOPIC_POLICY_KEYS {
            if let Some(Ok(Value::Number(bound))) = text(layers, property.name).map(|it| property.parse(it))
                && Value::Number(bound) != property.default_value()
            {
                bounds.insert(property.name, bound);
            }
        }
        let allowed_values = text(layers, ALLOWED_VALUES).and_then(|it| parse_allowed_values(it).ok());
        TopicPolicy {
            layers: layers.clone(),
            bounds,
            name_pattern: pattern(NAME_PATTERN),
            exempt_pattern: pattern(EXEMPT_PATTERN),
            allowed_values: allowed_values.unwrap_or_default(),
        }
    }

    /// True if the policy has no rule.
    pub fn is_empty(&self) -> bool {
        self.bounds.is_empty() && self.name_pattern.is_none() && self.allowed_values.is_empty()
    }

    pub fn limits_cluster_partitions(&self) -> bool {
        self.bounds.contains_key(MAX_CLUSTER_PARTITIONS)
    }

    pub fn is_exempt(&self, name: &str) -> bool {
        is_internal(name) || self.exempt_pattern.as_ref().is_some_and(|it| it.matches(name))
    }

    /// Everything that the policy does not allow of `topic`.
    pub fn violations(&self, topic: &TopicShape<'_>) -> Vec<Violation> {
        if self.is_empty() || self.is_exempt(topic.name) {
            return Vec::new();
        }
        let mut found = Vec::new();
        if let Some(pattern) = self.name_pattern.as_ref().filter(|it| !it.matches(topic.name)) {
            let allowed = format!("names that match {}", shortened(&pattern.source, SHOWN_PATTERN_BYTES_MAX));
            found.push(Violation::new(NAME_PATTERN, "name", one_line(topic.name), allowed));
        }
        let bounded = |rule, direction, subject, count: Option<usize>| {
            self.bounded(rule, direction, subject, i64::try_from(count?).unwrap_or(UNLIMITED))
        };
        found.extend(bounded(MAX_PARTITIONS, Direction::Max, "partitions", topic.partitions));
        // `min.insync.replicas` is capped at the replication factor, so fewer replicas would undercut its bound.
        let is_isr_stricter = self.bounds.get(MIN_ISR) > self.bounds.get(MIN_REPLICATION_FACTOR);
        let rule = if is_isr_stricter { MIN_ISR } else { MIN_REPLICATION_FACTOR };
        found.extend(bounded(rule, Direction::Min, "replication factor", topic.replication_factor));
        if let Some(own) = topic.settings {
            found.extend(self.setting_violations(topic.name, &self.layers.topic_values(own), own));
        }
        found
    }

    /// The violation of the cluster's limit by this many partitions of topics that are not [internal](is_internal).
    pub fn cluster_violation(&self, partitions: usize) -> Option<Violation> {
        let partitions = i64::try_from(partitions).unwrap_or(UNLIMITED);
        self.bounded(MAX_CLUSTER_PARTITIONS, Direction::Max, "partitions in the cluster", partitions)
    }

    /// Judges a new topic, or with `before` a change. `cluster_partitions` are those that exist before it.
    /// The error is the message of `POLICY_VIOLATION`.
    pub fn check(
        &self,
        before: Option<&TopicShape<'_>>,
        after: &TopicShape<'_>,
        cluster_partitions: usize,
    ) -> Result<(), String> {
        let mut found = self.violations(after);
        let added = after.added_partitions(before);
        if added > 0 && !self.is_exempt(after.name) {
            found.extend(self.cluster_violation(cluster_partitions.saturating_add(added)));
        }
        if found.is_empty() {
            return Ok(());
        }
        let excused = before.map(|it| self.violations(it)).unwrap_or_default();
        verdict(&format!("Topic '{}'", one_line(after.name)), &excused, found)
    }

    /// Judges a change of the broker defaults, which changes every topic that inherits them, from those of `before` to this policy's.
    pub fn check_defaults(&self, before: &Layers) -> Result<(), String> {
        let none = Props::new();
        let [old, new] =
            [before, &self.layers].map(|it| self.setting_violations("", &it.topic_values(&none), &none));
        verdict("The broker defaults", &old, new)
    }

    fn bounded(
        &self,
        rule: &'static str,
        direction: Direction,
        subject: &'static str,
        value: i64,
    ) -> Option<Violation> {
        let bound = *self.bounds.get(rule)?;
        let allowed = match direction {
            Direction::Min if value < bound => format!("at least {bound}"),
            Direction::Max if value > bound => format!("at most {bound}"),
            Direction::Min | Direction::Max => return None,
        };
        let shown = if value == UNLIMITED { "unlimited".to_owned() } else { value.to_string() };
        Some(Violation {
            excess: Some(value.abs_diff(bound)),
            ..Violation::new(rule, subject, shown, allowed)
        })
    }

    fn setting_violations(&self, name: &str, values: &Values, own: &Props) -> Vec<Violation> {
        let cleanup = values.list("cleanup.policy");
        let mut found = Vec::new();
        for (rule, direction, key) in SETTING_BOUNDS {
            let (key, value) = match key {
                "retention.ms" | "retention.bytes" => {
                    // Streams asks for unlimited retention, and deletes the records itself once it has processed them.
                    let is_purged = matches!(direction, Direction::Max) && is_repartition_topic(name);
                    if cleanup == ["compact"] || is_purged {
                        continue;
                    }
                    let is_unlimited = cleanup.is_empty() || values.long(key) < 0;
                    (key, if is_unlimited { UNLIMITED } else { values.long(key) })
                }
                "segment.bytes" if values.opt_long("internal.segment.bytes").is_some() => {
                    ("internal.segment.bytes", values.long("internal.segment.bytes"))
                }
                _ => (key, values.long(key)),
            };
            found.extend(self.bounded(rule, direction, key, value));
        }
        for (key, allowed) in &self.allowed_values {
            let members = match values.get(key) {
                Value::List(members) if !members.is_empty() => members.clone(),
                value => vec![text_of(value).unwrap_or_default()],
            };
            for member in members.iter().filter(|it| !allowed.contains(it)) {
                let allowed = one_line(&format!("only {}", allowed.join(" or ")));
                let shown = if member.is_empty() { "empty".to_owned() } else { one_line(member) };
                found.push(Violation::new(ALLOWED_VALUES, key, shown, allowed));
            }
        }
        for violation in &mut found {
            // An empty cleanup policy makes the retention unlimited, whatever the default is.
            let is_by_cleanup = cleanup.is_empty() && violation.subject.starts_with("retention.");
            violation.is_inherited = !own.contains_key(violation.subject) && !is_by_cleanup;
        }
        found
    }
}

fn parse_allowed_values(list: &str) -> Result<AllowedValues, String> {
    let entries = split_list(list);
    if entries.len() > ALLOWED_VALUES_MAX {
        return Err(format!("the list has at most {ALLOWED_VALUES_MAX} entries"));
    }
    let mut allowed = AllowedValues::new();
    for entry in &entries {
        let (key, value) =
            entry.split_once(':').ok_or_else(|| format!("{} is not KEY:VALUE", one_line(entry)))?;
        let property =
            topic::property(key.trim()).ok_or_else(|| format!("{} is not a topic setting", one_line(key)))?;
        if let Some((rule, ..)) = SETTING_BOUNDS.iter().find(|it| it.2 == property.name) {
            return Err(format!("{} has bounds instead, such as {rule}", property.name));
        }
        // A rule for the throttled replicas would stop reassignments.
        if property.kind == Kind::List && property.name != "cleanup.policy" {
            return Err(format!("{} cannot be restricted", property.name));
        }
        let value = property.parse(value).map_err(|error| error.to_string())?;
        allowed.entry(property.name).or_default().push(text_of(&value).unwrap_or_default());
    }
    Ok(allowed)
}

/// The settings of the policy that have the right type, but are malformed, too expensive or contradictory.
pub fn invalid_settings(layers: &Layers) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    for key in [NAME_PATTERN, EXEMPT_PATTERN, ALLOWED_VALUES] {
        let Some(value) = text(layers, key) else { continue };
        let checked = match key {
            ALLOWED_VALUES => parse_allowed_values(value).map(drop),
            _ => NamePattern::new(value).and_then(|it| it.check_cost()),
        };
        let invalid = |why| ConfigError::Value { key: key.to_owned(), value: one_line(value), why };
        errors.extend(checked.map_err(invalid).err());
    }
    let (min, max) = (layers.number(MIN_RETENTION_MS), layers.number(MAX_RETENTION_MS));
    if (0..min).contains(&max) {
        let why = format!("{MIN_RETENTION_MS} ({min}) must not exceed {MAX_RETENTION_MS} ({max})");
        errors.push(ConfigError::Conflict(why));
    }
    errors
}

#[cfg(test)]
#[path = "topic_policy_test.rs"]
mod tests;
