//! The times from which users ask to read.

use crate::admin::AdminError;
use crate::types::{Ms, TimeSpec};

/// Parses an ISO 8601 date or time (UTC unless it has an offset), milliseconds since 1970, or an age.
pub(crate) fn parse_time(text: &str, now: Ms) -> Result<Ms, AdminError> {
    parse(text, now).ok_or_else(|| {
        AdminError::Usage(format!(
            "Invalid time {text}: use 2026-01-31T08:00:00Z, milliseconds since 1970, or an age such as 15m"
        ))
    })
}

fn parse(text: &str, now: Ms) -> Option<Ms> {
    match text.parse::<u64>() {
        Ok(ms) => ms.try_into().ok(),
        Err(_) => Some(TimeSpec::parse(text)?.resolve(now).max(0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_time_is_a_timestamp_a_date_or_an_age() {
        for text in ["60000", "1970-01-01T01:01:00+0100", "1h30m"] {
            assert_eq!(parse(text, 91 * 60_000), Some(60_000), "{text}");
        }
        assert_eq!(parse("1969-12-31", 0), Some(0));
    }
}
