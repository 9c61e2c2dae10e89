//! Parsers for the values of options that administrative commands and Kafka's tools share.

use regex::Regex;

use crate::admin::items::Partition;
use crate::admin::{AdminClient, AdminError, topics};
use crate::cli::logging::civil;
use crate::types::{Ms, NodeId};

const DAY_MS: Ms = 86_400_000;

/// Splits `KEY=VALUE` arguments. The error omits what may be a password.
pub(in crate::cli) fn key_values(texts: &[String]) -> Result<Vec<(String, String)>, AdminError> {
    let pair = |text: &String| match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.to_owned())),
        _ => Err(AdminError::Usage(format!(
            "Invalid setting {}: use KEY=VALUE",
            crate::cli::without_value(text)
        ))),
    };
    texts.iter().map(pair).collect()
}

/// The replicas of each partition.
#[derive(Clone, Default)]
pub(in crate::cli) struct ReplicaAssignment(pub(in crate::cli) Vec<Vec<NodeId>>);

pub(in crate::cli) fn replica_assignment(text: &str) -> Result<ReplicaAssignment, &'static str> {
    let partitions =
        text.split(',').map(|replicas| replicas.split(':').map(|id| id.trim().parse()).collect());
    partitions
        .collect::<Result<_, _>>()
        .map(ReplicaAssignment)
        .map_err(|_| "separate partitions with commas and broker ids with colons, as in 1:2,2:3")
}

/// `TOPIC` or `TOPIC:0,1,2`.
#[derive(Clone)]
pub(in crate::cli) struct TopicSelection {
    pub(in crate::cli) topic: String,
    pub(in crate::cli) indexes: Vec<i32>,
}

pub(in crate::cli) fn topic_selection(text: &str) -> Result<TopicSelection, &'static str> {
    let Some((topic, indexes)) = text.split_once(':') else {
        return Ok(TopicSelection { topic: text.to_owned(), indexes: Vec::new() });
    };
    let indexes = indexes.split(',').map(|index| index.trim().parse()).collect::<Result<_, _>>();
    Ok(TopicSelection { topic: topic.to_owned(), indexes: indexes.map_err(|_| "use TOPIC or TOPIC:0,1,2")? })
}

pub(in crate::cli) async fn selected_partitions(
    client: &AdminClient,
    selections: &[TopicSelection],
) -> Result<Vec<Partition>, AdminError> {
    let mut partitions = Vec::new();
    for selection in selections {
        partitions.extend(topics::partitions(client, &selection.topic, &selection.indexes).await?);
    }
    partitions.sort();
    partitions.dedup();
    Ok(partitions)
}

/// Parses an ISO 8601 date or time. Without an offset it is in UTC.
pub(in crate::cli) fn datetime(text: &str) -> Result<Ms, &'static str> {
    const FORMAT: &str = r"^(\d{4})-(\d\d)-(\d\d)(?:[T ](\d\d):(\d\d)(?::(\d\d)(?:\.(\d{1,9}))?)?(?:Z|([+-])(\d\d)(?::?(\d\d))?)?)?$";
    let parse = || {
        let parts = Regex::new(FORMAT).ok()?.captures(text)?;
        let number = |group| parts.get(group).map_or(Some(0), |it| it.as_str().parse::<i64>().ok());
        let (year, month, day, hour, minute, second) =
            (number(1)?, number(2)?, number(3)?, number(4)?, number(5)?, number(6)?);
        // Counting years from March puts the leap day last.
        let (years, months) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
        let days =
            years * 365 + years / 4 - years / 100 + years / 400 + (153 * months + 2) / 5 + day - 719_469;
        let local = days * DAY_MS + ((hour * 60 + minute) * 60 + second) * 1000;
        let back = civil(local);
        let millis: i64 =
            parts.get(7).map_or(Some(0), |it| format!("{:0<3}", it.as_str()).get(..3)?.parse().ok())?;
        let sign = if parts.get(8).is_some_and(|it| it.as_str() == "-") { -1 } else { 1 };
        let offset = sign * (number(9)? * 60 + number(10)?) * 60_000;
        ((back.month, back.day, back.hour, back.minute) == (month, day, hour, minute))
            .then_some(local + millis - offset)
    };
    parse().ok_or("use a date and time such as 2026-03-01T14:30:00Z")
}

/// Parses `90s`, `1h30m` or `7d`, and ISO 8601 durations such as `P1DT12H`.
pub(in crate::cli) fn duration(text: &str) -> Result<Ms, &'static str> {
    const FORMAT: &str =
        r"^p?(?:([0-9]+)d)?t?(?:([0-9]+)h)?(?:([0-9]+)m)?(?:([0-9]+(?:\.[0-9]+)?)s)?(?:([0-9]+)ms)?$";
    let text = text.to_ascii_lowercase();
    // In ISO 8601, P1M is a month.
    let has_months = text.starts_with('p') && !text.contains('t') && text.contains('m');
    let parse = || {
        let parts = Regex::new(FORMAT).ok()?.captures(&text).filter(|_| !has_months)?;
        let amounts = parts.iter().skip(1).zip([DAY_MS, 3_600_000, 60_000, 1000, 1]);
        amounts
            .filter_map(|(amount, unit)| Some(amount?.as_str().parse::<f64>().ok()? * unit as f64))
            .reduce(|a, b| a + b)
    };
    parse().map(|ms| ms as Ms).ok_or("use a duration such as 90s, 15m, 2h, 7d or PT1H30M")
}
