//! Reads free-form JSON within limits. A tree can take a hundred times the memory of its text, so the limits apply while it is built.

use std::fmt;

use serde::de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

/// A value of at most `DEPTH` levels and about `BYTES` bytes, with one array or object for every [`BYTES_PER_CONTAINER`] of those.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum BoundedJson<const BYTES: usize, const DEPTH: usize> {
    Within(Value),
    TooLarge,
}

/// An object takes more than 600 bytes of memory, however short its text is.
pub(super) const BYTES_PER_CONTAINER: usize = 32;

impl<'de, const BYTES: usize, const DEPTH: usize> Deserialize<'de> for BoundedJson<BYTES, DEPTH> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut budget = Some(Budget { bytes: BYTES, containers: BYTES / BYTES_PER_CONTAINER });
        let value = TreeBuilder { depth: DEPTH, budget: &mut budget }.deserialize(deserializer)?;
        Ok(if budget.is_some() { Self::Within(value) } else { Self::TooLarge })
    }
}

#[derive(Clone, Copy)]
struct Budget {
    bytes: usize,
    containers: usize,
}

struct TreeBuilder<'a> {
    /// The levels that the value may still have.
    depth: usize,
    /// `None` once a limit is exceeded. The rest of the input is then skipped.
    budget: &'a mut Option<Budget>,
}

impl TreeBuilder<'_> {
    fn spend(&mut self, bytes: usize, containers: usize) -> bool {
        *self.budget = self.budget.filter(|_| containers <= self.depth).and_then(|it| {
            Some(Budget {
                bytes: it.bytes.checked_sub(bytes)?,
                containers: it.containers.checked_sub(containers)?,
            })
        });
        self.budget.is_some()
    }

    fn child(&mut self) -> TreeBuilder<'_> {
        TreeBuilder { depth: self.depth - 1, budget: self.budget }
    }

    fn scalar<E>(mut self, bytes: usize, value: impl Into<Value>) -> Result<Value, E> {
        Ok(if self.spend(bytes, 0) { value.into() } else { Value::Null })
    }
}

impl<'de> DeserializeSeed<'de> for TreeBuilder<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for TreeBuilder<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        self.scalar(4, Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        self.scalar(4, value)
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        self.scalar(2, value)
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        self.scalar(2, value)
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        self.scalar(2, value)
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        self.scalar(value.len() + 2, value)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut seq: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        self.spend(2, 1);
        while self.budget.is_some() {
            let Some(item) = seq.next_element_seed(self.child())? else { return Ok(items.into()) };
            items.push(item);
        }
        IgnoredAny.visit_seq(seq).map(|_| Value::Null)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        self.spend(2, 1);
        while self.budget.is_some() {
            let Some(name) = map.next_key::<String>()? else { return Ok(fields.into()) };
            self.spend(name.len() + 3, 0);
            fields.insert(name, map.next_value_seed(self.child())?);
        }
        IgnoredAny.visit_map(map).map(|_| Value::Null)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<Value> {
        match serde_json::from_str::<BoundedJson<128, 3>>(text).unwrap() {
            BoundedJson::Within(value) => Some(value),
            BoundedJson::TooLarge => None,
        }
    }

    #[test]
    fn a_value_within_the_limits_is_read_unchanged() {
        for text in [r#"{"a":[[-1,2,0.5,null,true,"\n"]],"b":{}}"#, &format!("\"{}\"", "x".repeat(126))] {
            assert_eq!(read(text), serde_json::from_str(text).ok());
        }
    }

    #[test]
    fn the_rest_of_a_value_beyond_a_limit_is_skipped() {
        let beyond_the_parsers_depth = "[".repeat(10_000) + &"]".repeat(10_000);
        let long = "x".repeat(127);
        for text in [
            "[[[[]]]]",
            "[{},{},{},{},1]",
            &format!("\"{long}\""),
            &format!(r#"{{"{long}":[1],"b":2}}"#),
            &beyond_the_parsers_depth,
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
