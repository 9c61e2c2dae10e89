//! The times from which users ask to read.

use crate::admin::AdminError;
use crate::types::{Ms, civil};

/// Parses an RFC 3339 date or time (UTC unless it has an offset), milliseconds since 1970, or an age.
pub(crate) fn parse_time(text: &str, now: Ms) -> Result<Ms, AdminError> {
    parse(text, now).ok_or_else(|| {
        AdminError::Usage(format!(
            "Invalid time {text}: use 2026-01-31T08:00:00Z, milliseconds since 1970, or an age such as 15m"
        ))
    })
}

fn parse(text: &str, now: Ms) -> Option<Ms> {
    for (unit, ms) in [("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)] {
        if let Some(count) = text.strip_suffix(unit) {
            return Some((now - Ms::from(count.parse::<u32>().ok()?) * ms).max(0));
        }
    }
    if let Ok(ms) = text.parse::<u64>() {
        return ms.try_into().ok();
    }
    let pattern =
        r"^(\d{4})-(\d\d)-(\d\d)(?:[T ](\d\d):(\d\d)(?::(\d\d)(?:\.(\d+))?)?(?:Z|([+-])(\d\d):(\d\d))?)?$";
    let parts = regex::Regex::new(&pattern.replace(r"\d", "[0-9]")).ok()?.captures(text)?;
    let part = |index| parts.get(index).map_or("", |it| it.as_str());
    let [year, month, day, hour, minute, second, zone_hour, zone_minute] =
        [1, 2, 3, 4, 5, 6, 9, 10].map(|index| part(index).parse::<Ms>().unwrap_or(0));
    // Years begin in March here, so that the leap day is their last.
    let (y, m) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = y * 365 + y / 4 - y / 100 + y / 400 + (153 * m + 2) / 5 + day - 719_469;
    let local = (((days * 24 + hour) * 60 + minute) * 60 + second) * 1_000
        + format!("{:0<3.3}", part(7)).parse::<Ms>().ok()?;
    let zone = (zone_hour * 60 + zone_minute) * if part(8) == "-" { -60_000 } else { 60_000 };
    let parsed = civil(local);
    ([parsed.month, parsed.day, parsed.hour, parsed.minute] == [month, day, hour, minute])
        .then_some((local - zone).max(0))
}
