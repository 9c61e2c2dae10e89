//! `ottla topics check`.

use crate::admin::{AdminClient, AdminError, KafkaError, topic_policy};
use crate::cli::commands::{Context, json};
use crate::config::topic_policy::{TopicPolicy, Violation, invalid_settings};
use crate::telemetry::text::{counted, json_value};

pub(super) async fn run(cx: &Context<'_>, client: &AdminClient) -> Result<(), AdminError> {
    client.require_current_metadata().await?;
    let settings = topic_policy::broker_settings(client).await?;
    for error in invalid_settings(&settings) {
        cx.out.warn_once(&format!("The topic policy needs a correction. {error}"));
        cx.out.set_finding();
    }
    let policy = TopicPolicy::new(&settings);
    if policy.is_empty() {
        cx.out.result(&json::Listing::new("violations", &[]), |out| {
            out.line("The cluster has no topic policy")
        });
        return Ok(());
    }
    let report = topic_policy::check(client, &policy).await?;
    let item = |topic: Option<&str>, violation: Option<&Violation>, error: Option<&KafkaError>| {
        json_value(&json::PolicyViolation {
            topic,
            rule: violation.map(|it| it.rule),
            subject: violation.map(|it| it.subject),
            value: violation.map(|it| it.value.as_str()),
            allowed: violation.map(|it| it.allowed.as_str()),
            error: cx.out.item_error(error),
        })
    };
    let mut items = Vec::from_iter(report.cluster.iter().map(|it| item(None, Some(it), None)));
    for (name, result) in &report.topics {
        match result {
            Ok(violations) => items.extend(violations.iter().map(|it| item(Some(name), Some(it), None))),
            Err(error) => items.push(item(Some(name), None, Some(error))),
        }
    }
    if !items.is_empty() {
        cx.out.set_finding();
    }
    cx.out.result(&json::Listing::new("violations", &items), |out| {
        if items.is_empty() {
            out.line(&format!("Checked {}: no violations", counted(report.topics.len(), "topic")));
        } else {
            out.item_table(&items, &["topic", "subject", "value", "allowed", "rule"]);
        }
    });
    Ok(())
}
