//! Parses the dates and durations of commands, the console and settings.
//!
//! jiff defines the syntax. Scripts and stored settings may also use a few irregular spellings that jiff rejects, so each parser has a
//! fallback for those.

use jiff::civil::Time;
use jiff::fmt::temporal::Pieces;
use jiff::{SignedDuration, Span, SpanRelativeTo};
use regex::Regex;

use super::Ms;
use super::calendar::UNIX_EPOCH;

/// A point in time as a user gives it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimeSpec {
    At(Ms),
    Ago(Ms),
}

impl TimeSpec {
    /// Parses an ISO 8601 date or time, which is in UTC unless it has an offset, or an age.
    pub fn parse(text: &str) -> Option<TimeSpec> {
        // `6M` means six months in Grafana and Elasticsearch. As six minutes, it would make `delete-records` delete nearly everything.
        // Only the `T` of ISO 8601 before it shows that minutes are meant.
        let may_mean_months = text.split(['T', 't']).next().is_some_and(|date| date.contains('M'));
        // The dot of `2.160h` may be a thousands separator.
        let age = || parse_duration(text).filter(|_| !may_mean_months && !text.contains('.'));
        parse_datetime(text).map(TimeSpec::At).or_else(|| age().map(TimeSpec::Ago))
    }

    /// Returns milliseconds since the Unix epoch.
    pub fn resolve(self, now: Ms) -> Ms {
        match self {
            TimeSpec::At(time) => time,
            TimeSpec::Ago(age) => now.saturating_sub(age).max(0),
        }
    }
}

fn parse_datetime(text: &str) -> Option<Ms> {
    regular_datetime(text).or_else(|| irregular_datetime(text))
}

fn regular_datetime(text: &str) -> Option<Ms> {
    // A bare number could be a timestamp, and a zone name needs a time zone database.
    let pieces = Pieces::parse(text).ok().filter(|_| text.parse::<i64>().is_err())?;
    if pieces.time_zone_annotation().is_some() && pieces.offset().is_none() {
        return None;
    }
    // jiff would read the `08-20` of a file name as 08:00 with an offset of 20 hours.
    if text.split_once(['T', 't', ' ']).is_some_and(|(_, time)| time.get(2..3) == Some("-")) {
        return None;
    }
    let local = pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight()));
    let local_ms = Ms::try_from(local.duration_since(UNIX_EPOCH).as_nanos().div_euclid(1_000_000)).ok()?;
    Some(local_ms - pieces.to_numeric_offset().map_or(0, |offset| Ms::from(offset.seconds()) * 1000))
}

/// Accepts more than nine fractional digits, and offsets up to `99:99`.
fn irregular_datetime(text: &str) -> Option<Ms> {
    const PARTS: &str =
        r"^([0-9-]{10}[T ][0-9:]{5,8})(?:(\.[0-9]{1,9})[0-9]*)?(?:Z|([+-])([0-9]{2})(?::?([0-9]{2}))?)?$";
    let parts = Regex::new(PARTS).ok()?.captures(text)?;
    let [local, fraction, sign, hours, minutes] =
        [1, 2, 3, 4, 5].map(|index| parts.get(index).map_or("", |it| it.as_str()));
    let offset: SignedDuration = format!("{sign}0{hours}h0{minutes}m").parse().ok()?;
    Some(regular_datetime(&format!("{local}{fraction}"))? - offset.as_secs() * 1000)
}

/// Parses `90s`, `1h30m`, `7d` or `P1DT12H`, in either case. A day has 24 hours. Months, years and negative durations are rejected.
pub fn parse_duration(text: &str) -> Option<Ms> {
    // jiff would read the time of day 08:00:00 as eight hours, and `2,160h` as 2.16 hours.
    if text.contains([':', ',']) {
        return None;
    }
    let text = text.to_ascii_lowercase();
    let duration = match text.parse::<Span>() {
        Ok(span) => span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?,
        Err(_) => irregular_duration(&text)?,
    };
    (!duration.is_negative()).then(|| Ms::try_from(duration.as_millis()).unwrap_or(Ms::MAX))
}

/// Accepts a missing or stray `P` or `T`, a fraction or plus sign in any amount, and amounts beyond jiff's 20,000 years.
fn irregular_duration(text: &str) -> Option<SignedDuration> {
    const UNIT_SECONDS: [f64; 5] = [86_400.0, 3600.0, 60.0, 1.0, 0.001];
    let has_months = text.starts_with('p') && !text.contains('t') && text.contains('m');
    let pattern = "^p?(?:#d)?t?(?:#h)?(?:#m)?(?:#s)?(?:#ms)?$".replace('#', r"(\+?[0-9.]+|-[0.]+)");
    let amounts = Regex::new(&pattern).ok()?.captures(text).filter(|_| !has_months)?;
    let mut total = None;
    for (amount, unit) in amounts.iter().skip(1).zip(UNIT_SECONDS) {
        let Some(amount) = amount else { continue };
        let seconds = amount.as_str().parse::<f64>().ok()? * unit;
        let term = SignedDuration::try_from_secs_f64(seconds).unwrap_or(SignedDuration::MAX);
        total = Some(term.saturating_add(total.unwrap_or_default()));
    }
    total
}

/// Parses a duration that must have the form `PnDTnHnMn.nS`, as in Kafka's settings.
pub(crate) fn parse_iso_duration(text: &str) -> Option<Ms> {
    let text = text.trim().to_ascii_lowercase();
    let body = text.strip_prefix('+').unwrap_or(&text).strip_prefix('p')?;
    let (date, time) = body.split_once('t').unwrap_or((body, ""));
    let has_other_unit = date.contains(['y', 'm', 'w', 'h', 's']) || time.contains("ms");
    parse_duration(&text).filter(|ms| !has_other_unit && !body.ends_with('t') && *ms < Ms::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Ms = 3_600_000;
    /// 2024-02-29T00:00:00Z.
    const LEAP_DAY: Ms = 1_709_164_800_000;

    #[test]
    fn a_time_is_a_date_with_any_form_of_offset_or_an_age() {
        for (text, expected) in [
            ("2024-02-29", LEAP_DAY),
            ("2024-02-29 01:00", LEAP_DAY + HOUR),
            ("2024-02-29T01:00+01", LEAP_DAY),
            ("2024-02-29 01:00+01:00[Europe/Madrid]", LEAP_DAY),
            ("2024-02-29T01:00:00+0100", LEAP_DAY),
            ("2024-02-28T23:00:00.5-01:00", LEAP_DAY + 500),
            ("2024-02-29T00:00:00.123999999999Z", LEAP_DAY + 123),
            ("2024-02-29T00:00-30:60", LEAP_DAY + 31 * HOUR),
            ("1969-12-31T23:59:59.9995", -1),
            ("9999-12-31T23:59:59Z", 253_402_300_799_000),
            ("1h30m", LEAP_DAY - HOUR * 3 / 2),
            ("PT90M", LEAP_DAY - HOUR * 3 / 2),
            ("4294967295d", 0),
        ] {
            assert_eq!(TimeSpec::parse(text).map(|it| it.resolve(LEAP_DAY)), Some(expected), "{text}");
        }
    }

    #[test]
    fn invalid_and_ambiguous_times_are_rejected() {
        for text in [
            "",
            "6M",
            "1M15s",
            "2,160h",
            "2.160h",
            "2024-02-29T08-20",
            "PT604,800S",
            "2023-02-29",
            "2024-02-29T24:00",
            "20240229",
            "08:00:00",
            "2024-02-29T01:00[Europe/Paris]",
        ] {
            assert_eq!(TimeSpec::parse(text), None, "{text}");
        }
    }

    #[test]
    fn durations_have_regular_and_irregular_spellings() {
        for text in [
            "1h30m",
            "1H30M",
            "+90m",
            "1h 30min",
            "1.5h",
            "PT1H30M",
            "t90m",
            "p5400s",
            "0dt90m",
            "5399.5s500ms",
        ] {
            assert_eq!(parse_duration(text), Some(HOUR * 3 / 2), "{text}");
        }
        assert_eq!(parse_duration("1.001s"), Some(1001));
        assert_eq!(parse_duration("99999999999999999999d"), Some(Ms::MAX));
        for text in ["", "5", "pt", "P1M", "P1.5M", "1y", "-1h", "1h ago", "1s1h", "1..s"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn settings_require_iso_8601() {
        for text in ["P1DT12H", " pt36h ", "+PT36H", "PT+36H", "P1.5D", "PT35.5H30M", "P-0DT129600.S"] {
            assert_eq!(parse_iso_duration(text), Some(36 * HOUR), "{text}");
        }
        for text in ["1h30m", "P1W", "P0M", "P1H", "P1DT", "PT5MS", "-PT1H", "P99999999999999999999D"] {
            assert_eq!(parse_iso_duration(text), None, "{text}");
        }
    }
}
