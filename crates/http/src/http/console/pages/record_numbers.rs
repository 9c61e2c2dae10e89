//! Reads 4 or 8 bytes as the big-endian numbers that Kafka's serializers write. A record does not say which type it has, so every
//! reading names the type that it assumes.

use std::ops::Range;

/// The bytes of most integers are a float outside this range.
const PLAUSIBLE_FLOATS: Range<f64> = 1e-6..1e15;

pub(super) struct Reading {
    pub(super) number: String,
    /// As in ` as int64`.
    pub(super) suffix: &'static str,
}

/// True for bytes that are not shown as text.
pub(super) fn is_binary(bytes: &[u8]) -> bool {
    let controls = bytes.iter().filter(|it| it.is_ascii_control() && !it.is_ascii_whitespace());
    str::from_utf8(bytes).is_err() || controls.count() * 8 > bytes.len()
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ")
}

/// The numbers that `bytes` may be, the likeliest first. Text has none.
pub(super) fn readings(bytes: &[u8]) -> Vec<Reading> {
    if !matches!(bytes.len(), 4 | 8) || !is_binary(bytes) {
        return Vec::new();
    }
    let reading = |number: &dyn ToString, suffix| Reading { number: number.to_string(), suffix };
    let is_plausible = |float: f64| PLAUSIBLE_FLOATS.contains(&float.abs());
    let mut readings = Vec::new();
    if let Ok(bytes) = <[u8; 8]>::try_from(bytes) {
        // As an integer, a plausible double is beyond 4e18 in magnitude, where few integers are.
        let float = f64::from_be_bytes(bytes);
        readings.extend(is_plausible(float).then(|| reading(&float, " as float64")));
        readings.push(reading(&i64::from_be_bytes(bytes), " as int64"));
    } else if let Ok(bytes) = <[u8; 4]>::try_from(bytes) {
        let float = f32::from_be_bytes(bytes);
        readings.push(reading(&i32::from_be_bytes(bytes), " as int32"));
        readings.extend(is_plausible(float.into()).then(|| reading(&float, " as float32")));
    }
    readings
}
