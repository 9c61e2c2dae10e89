//! Parsers for the values of options that administrative commands and Kafka's tools share.

use super::output::Output;
use crate::admin::items::Partition;
use crate::admin::{AdminClient, AdminError, doubts, topics, units};
use crate::types::{Ms, NodeId, TimeSpec, parse_duration};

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

/// Splits `KEY=VALUE` arguments, expands their units, and warns of values that are probably not meant as they are read.
pub(super) fn settings(out: &Output, texts: &[String]) -> Result<Vec<(String, String)>, AdminError> {
    let mut settings = key_values(texts)?;
    for (key, value) in &mut settings {
        if let Some(warning) = doubts::setting(key, value) {
            out.warn_once(&warning);
        }
        *value = units::expand(key, value).map_err(AdminError::Usage)?;
    }
    Ok(settings)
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

pub(in crate::cli) fn datetime(text: &str) -> Result<TimeSpec, &'static str> {
    TimeSpec::parse(text).ok_or("use a date and time such as 2026-03-01T14:30:00Z, or an age such as 1h30m")
}

pub(in crate::cli) fn duration(text: &str) -> Result<Ms, &'static str> {
    let ms = parse_duration(text).ok_or("use a duration such as 90s, 15m, 2h, 7d or PT1H30M")?;
    if units::may_mean_months(text) || units::may_group_thousands(text) {
        // Options are parsed before the command has its output.
        Output::new(false).warn_once(&format!("{text} is read as {}", crate::admin::text::duration(ms)));
    }
    Ok(ms)
}

/// A number of milliseconds, or a duration with a unit.
pub(super) fn millis<T: TryFrom<u64>>(text: &str) -> Result<T, &'static str> {
    let ms = text.parse::<u64>().ok().or_else(|| units::parse_millis(text).map(Ms::unsigned_abs));
    T::try_from(ms.ok_or("use milliseconds, or a duration such as 30s")?)
        .map_err(|_| "the duration is too long")
}

pub(super) fn millis_or_unlimited(text: &str) -> Result<Ms, &'static str> {
    if text == "-1" { Ok(-1) } else { millis(text) }
}

/// As in `ottla reassign`, 0 means no throttle.
pub(super) fn rate(text: &str) -> Result<u64, &'static str> {
    let bytes = if text == "none" { Some(0) } else { units::parse_bytes(text) };
    bytes.and_then(|it| it.try_into().ok()).ok_or("use bytes per second, such as 50MB, or none")
}

/// Splits at the commas that are no part of a regular expression.
pub(super) fn patterns(flags: &[String]) -> Vec<String> {
    let mut patterns = Vec::new();
    for flag in flags {
        let (mut depth, mut is_escaped) = (0_usize, false);
        let parts = flag.split(|c| {
            match c {
                _ if is_escaped => is_escaped = false,
                '\\' => is_escaped = true,
                '(' | '[' | '{' => depth += 1,
                ')' | ']' | '}' => depth = depth.saturating_sub(1),
                _ => return c == ',' && depth == 0,
            }
            false
        });
        patterns.extend(parts.map(|it| it.trim().to_owned()));
    }
    patterns
}

#[cfg(test)]
mod tests {
    #[test]
    fn commas_inside_a_pattern_do_not_split_it() {
        let flags = [r"a, b{1,2},c\,d".to_owned(), "[,]".to_owned()];
        assert_eq!(super::patterns(&flags), ["a", "b{1,2}", r"c\,d", "[,]"]);
    }
}
