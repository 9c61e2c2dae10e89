//! The topic settings that make the broker check records against the schema registry.

use super::layers::Props;
use super::property::{ConfigError, Value, one_line};
use super::topic::property;

/// The settings that turn validation on, for keys and for values.
pub const SWITCHES: [&str; 2] = ["confluent.key.schema.validation", "confluent.value.schema.validation"];
pub const STRATEGIES: [&str; 2] =
    ["confluent.key.subject.name.strategy", "confluent.value.subject.name.strategy"];
pub const CONTEXT: &str = "schema.validation.context";
pub const MODE: &str = "schema.validation.mode";
pub const PAYLOAD: &str = "schema.validation.payload.enable";

pub(super) const STRATEGY_CLASSES: [&str; 3] = [
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
];
const CONTEXT_BYTES_MAX: usize = 255;

/// The subject under which the schema of a key or value must be registered.
#[derive(Debug, PartialEq, Eq)]
pub enum SubjectRule {
    Named(String),
    /// This prefix, followed by the schema's record name.
    RecordName(String),
    /// The stored strategy is a custom Java class. Assuming another strategy would reject every record.
    Any,
}

/// What is checked in the records of one topic.
#[derive(Debug, PartialEq, Eq)]
pub struct SchemaValidation {
    /// For keys and for values; `None` if they are not validated. Subjects are qualified with the context.
    pub subjects: [Option<SubjectRule>; 2],
    /// Starts with a dot.
    pub context: String,
    pub checks_payload: bool,
    pub is_report_only: bool,
}

impl SchemaValidation {
    /// Returns `None` if the topic's `own` settings validate neither keys nor values.
    pub fn of(topic: &str, own: &Props) -> Option<SchemaValidation> {
        if !SWITCHES.iter().any(|key| is_on(own, key)) {
            return None;
        }
        let text = |key: &str| own.get(key).map(|it| it.trim());
        let context = text(CONTEXT).map_or("", |it| it.strip_prefix('.').unwrap_or(it));
        let qualifier = if context.is_empty() { String::new() } else { format!(":.{context}:") };
        let subjects = [(0, "key"), (1, "value")].map(|(at, suffix)| {
            let class = text(STRATEGIES[at]).unwrap_or(STRATEGY_CLASSES[0]);
            is_on(own, SWITCHES[at]).then(|| match STRATEGY_CLASSES.iter().position(|it| *it == class) {
                Some(0) => SubjectRule::Named(format!("{qualifier}{topic}-{suffix}")),
                Some(1) => SubjectRule::RecordName(qualifier.clone()),
                Some(_) => SubjectRule::RecordName(format!("{qualifier}{topic}-")),
                None => SubjectRule::Any,
            })
        });
        Some(SchemaValidation {
            subjects,
            context: format!(".{context}"),
            checks_payload: is_on(own, PAYLOAD),
            is_report_only: text(MODE) == Some("report"),
        })
    }
}

/// True if the boolean topic setting `key` is set to true.
pub fn is_on(own: &Props, key: &str) -> bool {
    own.get(key).and_then(|text| property(key)?.parse(text).ok()) == Some(Value::Boolean(true))
}

pub(super) fn validate_context(own: &Props) -> Result<(), ConfigError> {
    let Some(context) = own.get(CONTEXT).map(|it| it.trim()) else { return Ok(()) };
    if context.len() > CONTEXT_BYTES_MAX || context.contains(|it: char| it == ':' || it.is_control()) {
        let why = format!(
            "must be a name such as .staging, without colons and of at most {CONTEXT_BYTES_MAX} bytes"
        );
        return Err(ConfigError::Value { key: CONTEXT.to_owned(), value: one_line(context), why });
    }
    Ok(())
}
