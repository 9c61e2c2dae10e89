//! The result of a check. The text and the JSON are derived from the same facts and findings, so they cannot disagree.

use serde::Serialize;
use serde_json::{Map, Value};

use super::Target;
use super::json;
use crate::cli::commands::output::Output;
use crate::cli::releases;
use crate::telemetry::text::{counted, json_value};

/// How many objects a finding names before it only counts the rest.
const NAMES_MAX: usize = 5;

pub(super) struct Report {
    target: Target,
    facts: Vec<Fact>,
    pub(super) warnings: Vec<Finding>,
    pub(super) blockers: Vec<Finding>,
}

/// Something that carries over.
struct Fact {
    key: String,
    label: &'static str,
    value: Value,
}

/// Its fields are part of the JSON output.
#[derive(Serialize)]
pub(super) struct Finding {
    /// A stable name for scripts.
    pub(super) code: &'static str,
    pub(super) message: String,
    next_step: Option<String>,
}

impl Report {
    pub(super) fn new(target: Target) -> Report {
        Report { target, facts: Vec::new(), warnings: Vec::new(), blockers: Vec::new() }
    }

    pub(super) fn target(&self) -> Target {
        self.target
    }

    /// Records something that carries over, under `label` in the text.
    pub(super) fn fact(&mut self, label: &'static str, fact: json::CarriedOver) {
        if let Value::Object(field) = json_value(&fact) {
            self.facts.extend(field.into_iter().map(|(key, value)| Fact { key, label, value }));
        }
    }

    /// Records a difference in behaviour that does not keep the node from running.
    pub(super) fn warn(&mut self, code: &'static str, message: impl Into<String>) {
        self.warnings.push(Finding { code, message: message.into(), next_step: None });
    }

    /// Records something that would stop the node or make data unavailable.
    pub(super) fn block(
        &mut self,
        code: &'static str,
        message: impl Into<String>,
        next_step: impl Into<String>,
    ) {
        self.blockers.push(Finding { code, message: message.into(), next_step: Some(next_step.into()) });
    }

    /// Prints the report. A blocker makes the exit status 1.
    pub(super) fn print(&self, out: &Output) {
        out.result(&self.to_json(), |out| self.lines().iter().for_each(|line| out.line(line)));
        if !self.blockers.is_empty() {
            out.set_failed();
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let facts: Map<String, Value> =
            self.facts.iter().map(|it| (it.key.clone(), it.value.clone())).collect();
        json_value(&json::CheckResult {
            target: if self.target == Target::Ottla { "ottla" } else { "kafka" },
            ready: self.blockers.is_empty(),
            carries_over: facts,
            warnings: &self.warnings,
            blockers: &self.blockers,
        })
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let mut section = |title: &str, body: Vec<String>| {
            if !body.is_empty() {
                lines.push(title.to_owned());
                lines.extend(body);
                lines.push(String::new());
            }
        };
        let width = self.facts.iter().map(|fact| fact.label.len()).max().unwrap_or(0);
        let fact_lines = |fact: &Fact| -> Vec<String> {
            let labels = [fact.label].into_iter().chain(std::iter::repeat(""));
            labels.zip(rows(&fact.value)).map(|(label, row)| format!("  {label:width$}  {row}")).collect()
        };
        section("Carries over", self.facts.iter().flat_map(fact_lines).collect());
        section("Warnings", self.warnings.iter().flat_map(Finding::lines).collect());
        section("Blockers", self.blockers.iter().flat_map(Finding::lines).collect());
        let target = match self.target {
            Target::Ottla => "ottla".to_owned(),
            Target::Kafka { metadata_version } => kafka_release(metadata_version),
        };
        let verdict = if self.blockers.is_empty() { "ready" } else { "not ready" };
        let (blockers, warnings) =
            (counted(self.blockers.len(), "blocker"), counted(self.warnings.len(), "warning"));
        lines.push(format!("This node is {verdict} for {target}: {blockers}, {warnings}"));
        lines
    }
}

impl Finding {
    fn lines(&self) -> impl Iterator<Item = String> {
        let next_step = self.next_step.iter().map(|step| format!("    Next step: {step}"));
        [format!("  {}: {}", self.code, self.message)].into_iter().chain(next_step)
    }
}

/// A value as lines of text: one for each field of an object.
fn rows(value: &Value) -> Vec<String> {
    match value {
        Value::String(text) => vec![text.clone()],
        Value::Array(items) => vec![items.iter().flat_map(rows).collect::<Vec<_>>().join(", ")],
        Value::Object(fields) => {
            fields.iter().map(|(key, value)| format!("{key}={}", rows(value).concat())).collect()
        }
        other => vec![other.to_string()],
    }
}

/// The release that has a `metadata.version` level, such as `Kafka 4.3`.
pub(super) fn kafka_release(metadata_version: i16) -> String {
    let name = releases::name_of(metadata_version);
    format!("Kafka {}", name.split_once("-IV").map_or(name.as_str(), |(release, _)| release))
}

/// The first few names and a count of the others, so that thousands of partitions still make one line.
pub(super) fn some_names(names: &[String]) -> String {
    match names.split_at_checked(NAMES_MAX) {
        Some((shown, others)) if !others.is_empty() => {
            format!("{} and {} more", shown.join(", "), others.len())
        }
        _ => names.join(", "),
    }
}
