//! Reads the gauges and sums of an OTLP `MetricsData` message.
//!
//! Repeated fields are read one element at a time. Decoding a whole message would let two bytes of input allocate a hundred.

use std::sync::Arc;

use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::telemetry::text::shortened;

const NAME_BYTES_MAX: usize = 200;
const ATTRIBUTES_BYTES_MAX: usize = 400;
const ATTRIBUTES_MAX: usize = 16;
const TEMPORALITY_DELTA: i32 = 1;

/// The numbers of the repeated and nested fields in `metrics.proto`.
mod field {
    pub(super) const RESOURCE_METRICS: u32 = 1;
    pub(super) const SCOPE_METRICS: u32 = 2;
    pub(super) const METRICS: u32 = 2;
    pub(super) const NAME: u32 = 1;
    pub(super) const GAUGE: u32 = 5;
    pub(super) const SUM: u32 = 7;
    pub(super) const DATA_POINTS: u32 = 1;
    pub(super) const ATTRIBUTES: u32 = 7;
}

#[derive(prost::Message)]
struct Sum {
    #[prost(int32, tag = "2")]
    aggregation_temporality: i32,
}

#[derive(prost::Message)]
struct NumberDataPoint {
    #[prost(double, optional, tag = "4")]
    as_double: Option<f64>,
    #[prost(sfixed64, optional, tag = "6")]
    as_int: Option<i64>,
}

#[derive(prost::Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(prost::Message)]
struct AnyValue {
    #[prost(string, optional, tag = "1")]
    string_value: Option<String>,
    #[prost(int64, optional, tag = "3")]
    int_value: Option<i64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PointKind {
    Gauge,
    /// The increase of a counter since the last push.
    Delta,
    /// The value of a counter.
    Cumulative,
}

#[derive(PartialEq, Debug)]
pub(super) struct Point {
    pub(super) name: Arc<str>,
    /// Sorted `key=value` pairs, separated by commas.
    pub(super) attributes: Arc<str>,
    pub(super) kind: PointKind,
    pub(super) value: f64,
}

/// Calls `visit` with each occurrence of a length-delimited field. Returns `None` if the message is malformed.
fn each<'a>(mut message: &'a [u8], number: u32, mut visit: impl FnMut(&'a [u8]) -> Option<()>) -> Option<()> {
    while !message.is_empty() {
        match decode_key(&mut message).ok()? {
            (tag, WireType::LengthDelimited) if tag == number => {
                let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                visit(message.split_off(..length)?)?;
            }
            (tag, wire_type) => skip_field(wire_type, tag, &mut message, DecodeContext::default()).ok()?,
        }
    }
    Some(())
}

/// Returns at most `points_max` points of the wanted metrics, and the number of further ones. `None` if the payload is malformed.
pub(super) fn decode(
    payload: &[u8],
    is_wanted: impl Fn(&str) -> bool,
    points_max: usize,
) -> Option<(Vec<Point>, u64)> {
    let (mut points, mut dropped) = (Vec::new(), 0);
    let mut read_metric = |metric: &[u8]| {
        let mut name = "";
        each(metric, field::NAME, |bytes| std::str::from_utf8(bytes).ok().map(|text| name = text))?;
        if !is_wanted(name) {
            return Some(());
        }
        let name: Arc<str> = shortened(name, NAME_BYTES_MAX).into();
        let mut read_points = |data: &[u8], kind: PointKind| {
            each(data, field::DATA_POINTS, |bytes| {
                if points.len() >= points_max {
                    dropped += 1;
                    return Some(());
                }
                let point = NumberDataPoint::decode(bytes).ok()?;
                let value = point.as_double.or(point.as_int.map(|value| value as f64));
                if let Some(value) = value.filter(|value| value.is_finite()) {
                    points.push(Point {
                        name: Arc::clone(&name),
                        attributes: attributes(bytes)?,
                        kind,
                        value,
                    });
                }
                Some(())
            })
        };
        each(metric, field::GAUGE, |gauge| read_points(gauge, PointKind::Gauge))?;
        each(metric, field::SUM, |sum| {
            let is_delta = Sum::decode(sum).ok()?.aggregation_temporality == TEMPORALITY_DELTA;
            read_points(sum, if is_delta { PointKind::Delta } else { PointKind::Cumulative })
        })
    };
    each(payload, field::RESOURCE_METRICS, |resource| {
        each(resource, field::SCOPE_METRICS, |scope| each(scope, field::METRICS, &mut read_metric))
    })?;
    Some((points, dropped))
}

fn attributes(point: &[u8]) -> Option<Arc<str>> {
    let mut pairs = Vec::new();
    each(point, field::ATTRIBUTES, |bytes| {
        if pairs.len() < ATTRIBUTES_MAX {
            let KeyValue { key, value } = KeyValue::decode(bytes).ok()?;
            let value =
                value.and_then(|it| it.string_value.or(it.int_value.map(|number| number.to_string())));
            pairs.push(format!("{key}={}", value.unwrap_or_default()));
        }
        Some(())
    })?;
    pairs.sort();
    Some(shortened(&pairs.join(","), ATTRIBUTES_BYTES_MAX).into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn nested(number: u32, content: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        prost::encoding::bytes::encode(number, &content.to_vec(), &mut bytes);
        bytes
    }

    fn payload(name: &str, points: usize) -> Vec<u8> {
        let value = Some(AnyValue { string_value: Some("orders".to_owned()), int_value: None });
        let attribute =
            nested(field::ATTRIBUTES, &KeyValue { key: "topic".to_owned(), value }.encode_to_vec());
        let point =
            [NumberDataPoint { as_double: None, as_int: Some(7) }.encode_to_vec(), attribute].concat();
        let temporality = Sum { aggregation_temporality: TEMPORALITY_DELTA }.encode_to_vec();
        let sum = [nested(field::DATA_POINTS, &point).repeat(points), temporality].concat();
        let metric = [nested(field::SUM, &sum), nested(field::NAME, name.as_bytes())].concat();
        nested(field::RESOURCE_METRICS, &nested(field::SCOPE_METRICS, &nested(field::METRICS, &metric)))
    }

    #[test]
    fn wanted_points_are_read_up_to_the_limit() {
        let bytes = [payload("sent", 5), payload("unwanted", 1)].concat();
        let (points, dropped) = decode(&bytes, |name| name == "sent", 2).unwrap();
        let expected = Point {
            name: "sent".into(),
            attributes: "topic=orders".into(),
            kind: PointKind::Delta,
            value: 7.0,
        };
        assert_eq!((&points[0], points.len(), dropped), (&expected, 2, 3));
        assert_eq!(decode(&bytes[..bytes.len() - 1], |_| true, 2), None);
    }

    proptest! {
        #[test]
        fn corrupt_payloads_stay_within_the_limit(changes in prop::collection::vec((0..200usize, any::<u8>()), 1..6)) {
            let mut bytes = payload("sent", 7);
            changes.into_iter().for_each(|(at, byte)| bytes[at] = byte);
            prop_assert!(decode(&bytes, |_| true, 3).is_none_or(|(points, _)| points.len() <= 3));
        }
    }
}
