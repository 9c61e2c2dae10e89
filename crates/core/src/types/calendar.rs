//! Dates and times of day.

use jiff::SignedDuration;
use jiff::civil::DateTime;

use super::Ms;

pub(super) const UNIX_EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// Dates and weekdays repeat every 400 years.
const CYCLE_MS: Ms = 146_097 * 86_400_000;

/// A date and time of day, in UTC.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Civil {
    pub year: i64,
    /// 1 to 12.
    pub month: i64,
    /// 1 to 31.
    pub day: i64,
    pub hour: i64,
    pub minute: i64,
    pub second: i64,
    pub millisecond: i64,
}

/// The date and time of day of a time since the Unix epoch, in the Gregorian calendar.
pub fn civil(ms: Ms) -> Civil {
    let (year, time) = year_and_time(ms);
    Civil {
        year,
        month: time.month().into(),
        day: time.day().into(),
        hour: time.hour().into(),
        minute: time.minute().into(),
        second: time.second().into(),
        millisecond: time.millisecond().into(),
    }
}

/// Formats a time as Java's `Date` does, in UTC: `Fri Nov 20 15:29:32 UTC 2026`.
pub fn java_date(ms: Ms) -> String {
    let (year, time) = year_and_time(ms);
    format!("{} UTC {year}", time.strftime("%a %b %d %H:%M:%S"))
}

/// Returns the year, and a time that is correct except for its year. jiff ends at the year 9999, but a record can have any timestamp.
fn year_and_time(ms: Ms) -> (i64, DateTime) {
    let time = UNIX_EPOCH.saturating_add(SignedDuration::from_millis(ms.rem_euclid(CYCLE_MS)));
    (i64::from(time.year()) + 400 * ms.div_euclid(CYCLE_MS), time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_timestamp_has_a_date() {
        assert_eq!(java_date(-1), "Wed Dec 31 23:59:59 UTC 1969");
        assert_eq!(java_date(Ms::MAX), "Sun Aug 17 07:12:55 UTC 292278994");
        assert_eq!(civil(Ms::MIN).year, -292_275_055);
    }
}
