//! Turns durations and sizes such as `7d` and `1GiB` into the plain numbers that settings take.
//!
//! Only clients expand them. The protocol and `server.properties` keep Kafka's syntax, so that Kafka can read whatever a node accepts.

use super::property::{Kind, one_line};
use super::{broker, client_metrics, group, topic};
use crate::types::{Ms, parse_duration};

#[derive(Clone, Copy)]
enum Unit {
    /// The length of the unit, and its name.
    Time(Ms, &'static str),
    Bytes,
}

/// Returns the plain number for a duration or size in a setting with that unit, and any other value unchanged.
pub fn expand(key: &str, value: &str) -> Result<String, String> {
    let text = value.trim();
    let has_unit = text.starts_with(|c: char| c.is_ascii_digit() || c == 'P')
        && text.ends_with(|c: char| c.is_ascii_alphabetic());
    let number = match unit_of(key).filter(|_| has_unit) {
        None => return Ok(value.to_owned()),
        Some(Unit::Bytes) => parse_bytes(text).ok_or_else(|| "bytes, or a size such as 512MiB".to_owned()),
        Some(Unit::Time(length, name)) => parse_millis(text)
            .filter(|ms| ms % length == 0)
            .map(|ms| ms / length)
            .ok_or_else(|| format!("{name}, or a duration such as 120min, 12h or 7d")),
    };
    number.map(|number| number.to_string()).map_err(|expected| {
        format!("Invalid value {} for configuration {key}: use a whole number of {expected}", one_line(text))
    })
}

/// The plain value of a setting with a unit of time, in milliseconds. A negative value is a marker, and is returned unchanged.
pub fn milliseconds(key: &str, value: &str) -> Option<Ms> {
    let Unit::Time(length, _) = unit_of(key)? else { return None };
    let number: Ms = value.parse().ok()?;
    Some(if number < 0 { number } else { number.saturating_mul(length) })
}

/// A key that is not known to be a whole number has no unit, because a plugin may define its own syntax.
fn unit_of(key: &str) -> Option<Unit> {
    if broker::DYNAMIC_ONLY.contains(&key) || matches!(key, "producer_byte_rate" | "consumer_byte_rate") {
        return Some(Unit::Bytes);
    }
    let property = topic::property(key)
        .or_else(|| broker::property(key))
        .or_else(|| group::property(key))
        .or_else(|| client_metrics::property(key))
        .or_else(|| Some(broker::split_listener_prefix(key)?.1))
        .filter(|it| matches!(it.kind, Kind::Short | Kind::Int | Kind::Long))?;
    property.name.rsplit('.').find_map(|word| match word {
        "ms" | "millis" => Some(Unit::Time(1, "milliseconds")),
        "seconds" | "secs" => Some(Unit::Time(1000, "seconds")),
        "minutes" => Some(Unit::Time(60_000, "minutes")),
        "hours" => Some(Unit::Time(3_600_000, "hours")),
        "bytes" | "buffer" | "receive" => Some(Unit::Bytes),
        _ => None,
    })
}

/// True for `2.160h`, whose dot may be a thousands separator.
pub fn may_group_thousands(text: &str) -> bool {
    text.split('.').skip(1).any(|rest| rest.bytes().take_while(u8::is_ascii_digit).count() == 3)
}

/// True for `6M`, which means six months in Grafana and Elasticsearch.
pub fn may_mean_months(text: &str) -> bool {
    text.strip_suffix('M').is_some_and(|amount| amount.trim().parse::<f64>().is_ok())
}

/// Parses milliseconds or an unambiguous duration. A duration that would be rounded to zero is rejected.
pub fn parse_millis(text: &str) -> Option<Ms> {
    if let Ok(ms) = text.parse::<Ms>() {
        return (ms >= 0).then_some(ms);
    }
    let is_zero = !text.contains(|c: char| ('1'..='9').contains(&c));
    let is_ambiguous = may_mean_months(text) || may_group_thousands(text);
    parse_duration(text).filter(|ms| !is_ambiguous && *ms < Ms::MAX && (*ms > 0 || is_zero))
}

/// Parses a size or a rate. `KB` is 1000 bytes; `K`, `Ki` and `KiB` are 1024.
pub fn parse_bytes(text: &str) -> Option<i64> {
    let text = text.strip_suffix("/s").unwrap_or(text).to_ascii_lowercase();
    let (amount, unit) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let factor: i128 = match unit.trim() {
        "" | "b" if !amount.contains('.') => 1,
        unit => {
            let (prefix, rest) = unit.split_at_checked(1)?;
            let base: i128 = match rest {
                "" | "i" | "ib" => 1024,
                "b" => 1000,
                _ => return None,
            };
            base.pow(u32::try_from("kmgtp".find(prefix)?).ok()? + 1)
        }
    };
    let (whole, fraction) = amount.split_once('.').unwrap_or((amount, ""));
    let scaled = format!("{whole}{fraction}").parse::<i128>().ok()?.checked_mul(factor)?;
    let bytes = scaled / 10_i128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    i64::try_from(bytes).ok().filter(|_| !may_group_thousands(amount))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_expanded_in_the_unit_of_its_key() {
        for (key, value, expected) in [
            ("retention.ms", " 7d ", "604800000"),
            ("retention.ms", "7 days", "604800000"),
            ("segment.ms", "PT1M", "60000"),
            ("log.retention.hours", "7d", "168"),
            ("consumer.session.timeout.ms", "45s", "45000"),
            ("retention.bytes", "1GiB", "1073741824"),
            ("retention.bytes", "1.5 kB", "1500"),
            ("log.cleaner.io.buffer.size", "2K", "2048"),
            ("producer_byte_rate", "1MiB/s", "1048576"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "soon", "soon"),
            ("producer_byte_rate", "5.0E7", "5.0E7"),
            ("flush.messages", "1K", "1K"),
            ("plugin.timeout.ms", "5s", "5s"),
        ] {
            assert_eq!(expand(key, value).unwrap(), expected, "{key}={value}");
        }
    }

    #[test]
    fn only_a_duration_converts_to_milliseconds() {
        assert_eq!(milliseconds("log.retention.hours", "2"), Some(7_200_000));
        assert_eq!(milliseconds("log.retention.hours", "-1"), Some(-1));
        assert_eq!(milliseconds("retention.bytes", "2"), None);
    }

    #[test]
    fn ambiguous_inexact_and_mismatched_units_are_rejected() {
        for value in ["6M", "1y", "2.160h", "2,160h", "1GiB", "5us", "99999999999999999999d"] {
            assert!(expand("retention.ms", value).is_err(), "{value}");
        }
        for value in ["7d", "1.500GB", "1,5GB", "1.5B", "1.2.3G", "9999PiB", "1éB"] {
            assert!(expand("retention.bytes", value).is_err(), "{value}");
        }
        assert!(expand("log.retention.hours", "90m").is_err());
    }
}
