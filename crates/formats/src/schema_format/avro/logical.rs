//! The text form of logical types: decimals, dates, times and UUIDs. No conversion rounds.

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;
use num_bigint::{BigInt, Sign};
use uuid::Uuid;

use super::java_json::natural;
use super::model::Kind;
use crate::schema_format::json_text::Json;

/// Converting between bases takes quadratic time. PostgreSQL's `NUMERIC` has the same limit.
const PRECISION_MAX: usize = 1_000;
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const DAY_NANOS: i128 = 86_400_000_000_000;

/// The cost of a conversion, and its additional cost for each byte of the input.
pub(super) const CONVERSION_STEPS: u64 = 30;
pub(super) const STEPS_PER_BYTE: u64 = 3;

/// The number in a time's variant is its fractional digits: 3 for milliseconds.
#[derive(Clone, Copy)]
pub(super) enum Logical {
    Decimal { precision: usize, scale: usize },
    Uuid,
    Date,
    Time(u8),
    Timestamp(u8),
    LocalTimestamp(u8),
}

impl Logical {
    /// Ignores an unknown or invalid logical type, as the specification requires.
    pub(super) fn of(kind: &Kind, json: &Json) -> Option<Logical> {
        Some(match (kind, json.get("logicalType")?.as_str()?) {
            (Kind::Bytes | Kind::Fixed(1..=PRECISION_MAX), "decimal") => {
                let precision = natural(json, "precision").filter(|it| (1..=PRECISION_MAX).contains(it))?;
                let scale = if json.get("scale").is_some() { natural(json, "scale")? } else { 0 };
                (scale <= precision).then_some(Logical::Decimal { precision, scale })?
            }
            (Kind::Fixed(16), "uuid") => Logical::Uuid,
            (Kind::Int, "date") => Logical::Date,
            (Kind::Int, "time-millis") => Logical::Time(3),
            (Kind::Long, "time-micros") => Logical::Time(6),
            (Kind::Long, "timestamp-millis") => Logical::Timestamp(3),
            (Kind::Long, "timestamp-micros") => Logical::Timestamp(6),
            (Kind::Long, "timestamp-nanos") => Logical::Timestamp(9),
            (Kind::Long, "local-timestamp-millis") => Logical::LocalTimestamp(3),
            (Kind::Long, "local-timestamp-micros") => Logical::LocalTimestamp(6),
            (Kind::Long, "local-timestamp-nanos") => Logical::LocalTimestamp(9),
            _ => return None,
        })
    }

    /// Describes the accepted text in a message.
    pub(super) fn describe(self) -> String {
        let (example, digits) = match self {
            Logical::Decimal { precision, scale } => {
                return format!(
                    "a decimal with at most {} digits before the point and {scale} after it",
                    precision - scale
                );
            }
            Logical::Uuid => return "a UUID".to_owned(),
            Logical::Date => return "a date such as 2024-05-31".to_owned(),
            Logical::Time(digits) => ("14:30:00", digits),
            Logical::Timestamp(digits) => ("2024-05-31T14:30:00Z", digits),
            Logical::LocalTimestamp(digits) => ("2024-05-31T14:30:00", digits),
        };
        format!("a time such as {example} with at most {digits} fractional digits")
    }

    fn unit_nanos(self) -> i128 {
        match self {
            Logical::Time(digits) | Logical::Timestamp(digits) | Logical::LocalTimestamp(digits) => {
                10_i128.pow(9 - u32::from(digits))
            }
            _ => DAY_NANOS,
        }
    }

    /// Returns `None` outside the years 0 to 9999, and for a time of day outside the day.
    pub(super) fn format_integer(self, value: i64) -> Option<String> {
        let since_epoch = SignedDuration::try_from_nanos_i128(i128::from(value) * self.unit_nanos())?;
        let time = EPOCH.checked_add(since_epoch).ok().filter(|time| time.year() >= 0)?;
        Some(match self {
            Logical::Date => time.date().to_string(),
            Logical::Time(digits) if time.date() == EPOCH.date() => {
                format!("{:.*}", digits.into(), time.time())
            }
            Logical::Timestamp(digits) => format!("{time:.*}Z", digits.into()),
            Logical::LocalTimestamp(digits) => format!("{time:.*}", digits.into()),
            _ => return None,
        })
    }

    pub(super) fn parse_integer(self, text: &str) -> Option<i64> {
        let nanos = if let Logical::Time(_) = self {
            // jiff would drop a date or an offset.
            let is_plain =
                text.contains(':') && text.bytes().all(|it| matches!(it, b'0'..=b'9' | b':' | b'.'));
            text.parse::<Time>().ok().filter(|_| is_plain)?.duration_since(Time::midnight()).as_nanos()
        } else {
            // jiff's `Timestamp` ends before 9999-12-31, which databases use for "never".
            let pieces = Pieces::parse(text).ok()?;
            let offset_seconds = match (self, pieces.to_numeric_offset()) {
                (Logical::Timestamp(_), Some(offset)) => offset.seconds(),
                (Logical::Date | Logical::LocalTimestamp(_), None) => 0,
                _ => return None,
            };
            let local = pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight()));
            local.duration_since(EPOCH).as_nanos() - i128::from(offset_seconds) * 1_000_000_000
        };
        (nanos / self.unit_nanos()).try_into().ok().filter(|_| nanos % self.unit_nanos() == 0)
    }

    /// Prints the bytes in hex if they are not a value of the type, such as a decimal beyond its precision.
    pub(super) fn format_bytes(self, bytes: &[u8]) -> String {
        let text = match self {
            Logical::Decimal { precision, scale } => format_decimal(bytes, precision, scale),
            _ => Uuid::from_slice(bytes).ok().map(|uuid| uuid.to_string()),
        };
        text.unwrap_or_else(|| "0x".chars().chain(bytes.iter().flat_map(|byte| hex_digits(*byte))).collect())
    }

    /// Extends a decimal to at least `size` bytes.
    pub(super) fn parse_bytes(self, text: &str, size: usize) -> Option<Vec<u8>> {
        if let Some(hex) = text.strip_prefix("0x") {
            let digit = |byte: &u8| char::from(*byte).to_digit(16).map(|digit| digit as u8);
            return hex
                .as_bytes()
                .chunks(2)
                .map(|pair| Some(digit(&pair[0])? << 4 | digit(pair.get(1)?)?))
                .collect();
        }
        let Logical::Decimal { precision, scale } = self else {
            return Some(Uuid::try_parse(text).ok()?.as_bytes().to_vec());
        };
        let unscaled = parse_decimal(text, precision, scale)?;
        let mut bytes = unscaled.to_signed_bytes_le();
        bytes.resize(size.max(bytes.len()), if unscaled.sign() == Sign::Minus { 0xff } else { 0 });
        bytes.reverse();
        Some(bytes)
    }
}

pub(super) fn hex_digits(byte: u8) -> [char; 2] {
    [byte >> 4, byte & 0xf].map(|digit| b"0123456789ABCDEF"[usize::from(digit)].into())
}

fn format_decimal(bytes: &[u8], precision: usize, scale: usize) -> Option<String> {
    if bytes.is_empty() || bytes.len() > PRECISION_MAX {
        return None;
    }
    let unscaled = BigInt::from_signed_bytes_be(bytes);
    let digits = Some(unscaled.magnitude().to_string()).filter(|digits| digits.len() <= precision)?;
    let sign = if unscaled.sign() == Sign::Minus { "-" } else { "" };
    let mut text = format!("{sign}{digits:0>width$}", width = scale + 1);
    if scale > 0 {
        text.insert(text.len() - scale, '.');
    }
    Some(text)
}

/// Returns the unscaled value.
fn parse_decimal(text: &str, precision: usize, scale: usize) -> Option<BigInt> {
    let (sign, text) = text.split_at(text.starts_with('-').into());
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let (digits, exponent) = (format!("{whole}{fraction}"), exponent.parse::<i16>().ok()?);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let significant = digits.trim_matches('0');
    if significant.is_empty() {
        return Some(BigInt::ZERO);
    }
    let zeros = (whole.len() + scale)
        .checked_add_signed(exponent.into())?
        .checked_sub(digits.trim_end_matches('0').len())?;
    if significant.len() + zeros > precision {
        return None;
    }
    format!("{sign}{significant}{}", "0".repeat(zeros)).parse().ok()
}
