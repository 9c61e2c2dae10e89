//! JSON values with the equality of JSON Schema: 1 equals 1.0, and the order of keys does not matter.

use std::borrow::Cow;
use std::cell::Cell;
use std::cmp::Ordering;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// Keys and values in one text. This bounds the memory for a large payload.
pub(super) const VALUES_MAX: usize = 1_000_000;

/// A set of the following bits.
pub(super) type Types = u8;
pub(super) const NULL: Types = 1;
pub(super) const BOOLEAN: Types = 2;
pub(super) const INTEGER: Types = 4;
const FRACTION: Types = 8;
pub(super) const NUMBER: Types = INTEGER | FRACTION;
pub(super) const STRING: Types = 16;
pub(super) const ARRAY: Types = 32;
pub(super) const OBJECT: Types = 64;
pub(super) const ALL_TYPES: Types = 127;
pub(super) const TYPE_NAMES: [(&str, Types); 7] = [
    ("object", OBJECT),
    ("array", ARRAY),
    ("string", STRING),
    ("integer", INTEGER),
    ("number", NUMBER),
    ("boolean", BOOLEAN),
    ("null", NULL),
];

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value<'a> {
    Null,
    Bool(bool),
    Number(Number),
    String(Cow<'a, str>),
    Array(Vec<Value<'a>>),
    /// Sorted by key. A repeated key has its last value.
    Object(Vec<(Cow<'a, str>, Value<'a>)>),
}

impl<'a> Value<'a> {
    pub(super) fn parse(text: &'a str, depth_max: usize) -> serde_json::Result<Value<'a>> {
        let mut deserializer = serde_json::Deserializer::from_str(text);
        let value = ValueSeed { depth: 0, depth_max, count: &Cell::new(0) }.deserialize(&mut deserializer)?;
        deserializer.end().map(|()| value)
    }

    pub(super) fn type_bit(&self) -> Types {
        match self {
            Value::Null => NULL,
            Value::Bool(_) => BOOLEAN,
            Value::Number(number) if number.is_integer() => INTEGER,
            Value::Number(_) => FRACTION,
            Value::String(_) => STRING,
            Value::Array(_) => ARRAY,
            Value::Object(_) => OBJECT,
        }
    }

    pub(super) fn is_container(&self) -> bool {
        matches!(self, Value::Array(_) | Value::Object(_))
    }

    pub(super) fn items(&self) -> &[Value<'a>] {
        if let Value::Array(items) = self { items } else { &[] }
    }

    pub(super) fn members(&self) -> &[(Cow<'a, str>, Value<'a>)] {
        if let Value::Object(members) = self { members } else { &[] }
    }

    /// The number of items or members.
    pub(super) fn child_count(&self) -> usize {
        self.items().len() + self.members().len()
    }

    pub(super) fn get(&self, key: &str) -> Option<&Value<'a>> {
        let members = self.members();
        members.binary_search_by(|(name, _)| (**name).cmp(key)).ok().map(|index| &members[index].1)
    }

    pub(super) fn as_str(&self) -> Option<&str> {
        if let Value::String(text) = self { Some(text) } else { None }
    }

    pub(super) fn as_number(&self) -> Option<Number> {
        if let Value::Number(number) = self { Some(*number) } else { None }
    }

    /// Identifies a value within its document.
    pub(super) fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Value>()
            + self.as_str().map_or(0, str::len)
            + self.items().iter().map(Value::memory_bytes).sum::<usize>()
            + self
                .members()
                .iter()
                .map(|(key, value)| size_of::<String>() + key.len() + value.memory_bytes())
                .sum::<usize>()
    }

    pub(super) fn to_static(&self) -> Value<'static> {
        match self {
            Value::Null => Value::Null,
            Value::Bool(value) => Value::Bool(*value),
            Value::Number(number) => Value::Number(*number),
            Value::String(text) => Value::String(text.to_string().into()),
            Value::Array(items) => Value::Array(items.iter().map(Value::to_static).collect()),
            Value::Object(members) => Value::Object(
                members.iter().map(|(key, value)| (key.to_string().into(), value.to_static())).collect(),
            ),
        }
    }
}

/// A finite double, or exactly a 64-bit integer.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Number {
    pub(super) rounded: f64,
    /// What an integer lost by rounding.
    remainder: i16,
}

impl Number {
    pub(super) fn from_integer(integer: i128) -> Number {
        let rounded = integer as f64;
        Number { rounded, remainder: (integer - rounded as i128) as i16 }
    }

    pub(super) fn from_float(rounded: f64) -> Number {
        Number { rounded, remainder: 0 }
    }

    pub(super) fn is_integer(self) -> bool {
        self.rounded.fract() == 0.0
    }

    pub(super) fn as_integer(self) -> Option<i128> {
        (self.is_integer() && self.rounded.abs() <= u64::MAX as f64)
            .then(|| self.rounded as i128 + i128::from(self.remainder))
    }

    /// Divides in decimal, because 19.99 is no multiple of 0.01 in binary. The divisor is positive.
    pub(super) fn is_multiple_of(self, divisor: Number) -> bool {
        let ((digits, exponent), (divisor, divisor_exponent)) = (self.decimal(), divisor.decimal());
        let shift = exponent.abs_diff(divisor_exponent);
        if exponent < divisor_exponent {
            return digits.is_multiple_of(10u128.saturating_pow(shift).saturating_mul(divisor));
        }
        // The divisor has at most 64 factors of 2 or 5, so further zeros change nothing.
        (0..shift.min(64)).fold(digits % divisor, |rest, _| rest * 10 % divisor) == 0
    }

    /// The magnitude as digits and a power of ten.
    fn decimal(self) -> (u128, i32) {
        if let Some(integer) = self.as_integer() {
            return (integer.unsigned_abs(), 0);
        }
        let text = format!("{:e}", self.rounded);
        let (mantissa, exponent) = text.split_once('e').unwrap_or_default();
        let start = (0, exponent.parse().unwrap_or(0) + 1);
        mantissa
            .bytes()
            .filter(u8::is_ascii_digit)
            .fold(start, |(digits, exponent), digit| (digits * 10 + u128::from(digit - b'0'), exponent - 1))
    }
}

impl Eq for Number {}

impl Ord for Number {
    fn cmp(&self, other: &Number) -> Ordering {
        (self.rounded, self.remainder)
            .partial_cmp(&(other.rounded, other.remainder))
            .unwrap_or(Ordering::Equal)
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Number) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.as_integer() {
            Some(integer) => write!(f, "{integer}"),
            None => write!(f, "{:?}", self.rounded),
        }
    }
}

#[derive(Clone, Copy)]
struct ValueSeed<'a> {
    depth: usize,
    depth_max: usize,
    count: &'a Cell<usize>,
}

impl ValueSeed<'_> {
    fn nested<E: Error>(self) -> Result<Self, E> {
        if self.depth == self.depth_max {
            return Err(E::custom(format!("nested deeper than the limit of {}", self.depth_max)));
        }
        Ok(ValueSeed { depth: self.depth + 1, ..self })
    }
}

impl<'a> DeserializeSeed<'a> for ValueSeed<'_> {
    type Value = Value<'a>;

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<Value<'a>, D::Error> {
        if self.count.replace(self.count.get() + 1) == VALUES_MAX {
            return Err(Error::custom(format!("more keys and values than the limit of {VALUES_MAX}")));
        }
        deserializer.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for ValueSeed<'_> {
    type Value = Value<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value<'a>, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value<'a>, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value<'a>, E> {
        Ok(Value::Number(Number::from_integer(value.into())))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value<'a>, E> {
        Ok(Value::Number(Number::from_integer(value.into())))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value<'a>, E> {
        Ok(Value::Number(Number::from_float(value)))
    }

    fn visit_borrowed_str<E>(self, text: &'a str) -> Result<Value<'a>, E> {
        Ok(Value::String(text.into()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value<'a>, E> {
        Ok(Value::String(text.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut access: A) -> Result<Value<'a>, A::Error> {
        let (seed, mut items) = (self.nested()?, Vec::new());
        while let Some(item) = access.next_element_seed(seed)? {
            items.push(item);
        }
        items.shrink_to_fit();
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'a>>(self, mut access: A) -> Result<Value<'a>, A::Error> {
        let (seed, mut members) = (self.nested()?, Vec::new());
        while let Some((Value::String(key), value)) = access.next_entry_seed(seed, seed)? {
            members.push((key, value));
        }
        members.reverse();
        members.sort_by(|a, b| a.0.cmp(&b.0));
        members.dedup_by(|a, b| a.0 == b.0);
        members.shrink_to_fit();
        Ok(Value::Object(members))
    }
}
