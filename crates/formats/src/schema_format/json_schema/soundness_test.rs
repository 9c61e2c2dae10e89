//! A property test: a compatible reader accepts what the writer does.

use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::validate_test::{DRAFT_2020, check, schema};
use crate::schema_format::{Budget, CompatibilityPolicy};

/// Turns bytes into schemas and values. Changing a byte usually gives a similar schema.
struct Generator<'a> {
    choices: std::slice::Iter<'a, u8>,
    is_2020: bool,
}

impl Generator<'_> {
    fn below(&mut self, count: usize) -> usize {
        self.choices.next().map_or(0, |it| usize::from(*it) % count)
    }

    fn word(&mut self, words: &'static str) -> &'static str {
        words.split(' ').nth(self.below(words.split(' ').count())).unwrap()
    }

    fn name(&mut self) -> &'static str {
        self.word("a b ab")
    }

    fn value(&mut self, depth: usize) -> Value {
        match self.below(if depth == 0 { 2 } else { 5 }) {
            0 => self.word("0 1 1.0 1.5 2 3 -1 null true").parse().unwrap(),
            1 => self.word("a b ab  éèê").into(),
            2 => (0..self.below(4)).map(|_| self.value(depth - 1)).collect(),
            _ => (0..self.below(4)).map(|_| (self.name(), self.value(depth - 1))).collect(),
        }
    }

    fn part(&mut self, depth: usize) -> Value {
        if self.below(6) == 0 { json!({"$ref": "#"}) } else { self.schema(depth - 1) }
    }

    fn schema(&mut self, depth: usize) -> Value {
        match self.below(8) {
            choice @ (0 | 1) => (choice == 0).into(),
            choice => (0..choice / 2).map(|_| self.keyword(depth)).collect(),
        }
    }

    fn keyword(&mut self, depth: usize) -> (&'static str, Value) {
        match self.below(if depth == 0 { 9 } else { 22 }) {
            0 | 1 => ("type", self.word("object array string integer number boolean null").into()),
            2 => ("enum", json!([self.value(1), false])),
            3 => (self.word("minimum maximum exclusiveMinimum exclusiveMaximum multipleOf"), json!((1 + self.below(4)) as f64 / 2.0)),
            4 => (self.word("minLength maxLength minItems maxItems minProperties maxProperties minContains maxContains"), self.below(3).into()),
            5 => ("pattern", self.word("^a ^b b$").into()),
            6 => ("required", json!([self.name()])),
            7 => ("uniqueItems", true.into()),
            8 => (self.word("dependencies dependentRequired"), json!({self.name(): [self.name()]})),
            9 | 10 => ("properties", json!({self.name(): self.part(depth), self.name(): self.part(depth)})),
            11 => ("patternProperties", json!({self.word("^a ^b b$"): self.part(depth)})),
            12 | 13 => (self.word("additionalProperties unevaluatedProperties propertyNames"), self.part(depth)),
            14 | 15 => (self.word("items additionalItems unevaluatedItems contains"), self.part(depth)),
            16 => (if self.is_2020 { "prefixItems" } else { "items" }, (0..=self.below(2)).map(|_| self.part(depth)).collect()),
            17 => (self.word("dependencies dependentSchemas"), json!({self.name(): self.schema(depth - 1)})),
            18 => ("not", self.schema(depth - 1)),
            19 => ("allOf", json!([Value::from_iter(["if", "then", "else"].map(|it| (it, self.schema(depth - 1))))])),
            _ => (self.word("allOf anyOf oneOf"), (0..=self.below(3)).map(|_| self.schema(depth - 1)).collect()),
        }
    }
}

fn document(choices: &[u8], draft: usize) -> String {
    let mut generator = Generator { choices: choices.iter(), is_2020: draft == 0 };
    let url = [
        DRAFT_2020,
        "https://json-schema.org/draft/2019-09/schema",
        "http://json-schema.org/draft-07/schema#",
    ][draft];
    Value::from_iter([
        ("$schema", url.into()),
        generator.keyword(2),
        generator.keyword(2),
        generator.keyword(1),
    ])
    .to_string()
}

fn payloads(choices: &[u8]) -> Vec<Value> {
    (0..choices.len())
        .map(|start| Generator { choices: choices[start..].iter(), is_2020: false }.value(3))
        .collect()
}

proptest! {
    #[test]
    fn a_compatible_reader_accepts_written_values(choices in vec(any::<u8>(), 150), draft in 0..3usize, edits in vec((0..40usize, any::<u8>()), 8)) {
        let (writer, mut payloads) = (document(&choices, draft), payloads(&choices));
        let written = schema(&writer);
        payloads.retain(|it| check(&written, it) == "ok");
        for (index, choice) in edits {
            let mut choices = choices.clone();
            choices[index] = choice;
            let reader = document(&choices, draft);
            let read = schema(&reader);
            let found = read.incompatibilities(&*written, CompatibilityPolicy::Strict, &mut Budget::for_comparison()).unwrap();
            prop_assert!(found.is_empty() || reader != writer);
            if found.is_empty() {
                // Alternatives of `oneOf` are told apart by the declared properties, which proves nothing for other objects.
                let is_exact = !(reader.contains("oneOf") && writer.contains("\"properties\""));
                for payload in payloads.iter().filter(|it| is_exact || !it.to_string().contains('{')) {
                    prop_assert_eq!(check(&read, payload), "ok", "writer {} reader {} payload {}", writer, reader, payload);
                }
            }
        }
    }
}
