//! The totals of a topic's schema validation. The recent rejections name the clients and the causes.

use super::LeaderReport;
use crate::admin::explain::{Finding, Severity};
use crate::admin::text::option;
use crate::config::schema_validation::{MODE, PAYLOAD, SWITCHES};

pub(super) fn finding(topic: &str, reports: &[LeaderReport]) -> Option<Finding> {
    let settings = &reports.iter().find(|it| !it.validated_records.is_empty())?.settings;
    let mut evidence = Vec::new();
    for LeaderReport { broker, validated_records, .. } in reports {
        if let [valid, invalid, unchecked, ..] = validated_records[..] {
            evidence.push(format!("Broker {broker} since its start: {valid} valid, {invalid} invalid and {unchecked} unchecked records"));
        }
    }
    evidence.push(settings.line(&[SWITCHES[0], SWITCHES[1], PAYLOAD, MODE]));
    let next_step = match settings.get(MODE) {
        Some("report") => format!(
            "Once only the count of valid records grows, run `ottla configs set {} {MODE}=enforce`.",
            option("--topic", topic)
        ),
        _ => "If there are invalid records, the broker's log names their producers.".to_owned(),
    };
    let cause = "The brokers check this topic's records against the schema registry.";
    Some(Finding::new("SCHEMA_VALIDATION", Severity::Info, cause, evidence, next_step))
}
