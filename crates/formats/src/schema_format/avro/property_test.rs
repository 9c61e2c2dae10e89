//! Properties of random schemas and payloads.

use proptest::prelude::*;

use super::support_test::*;
use crate::schema_format::schema::PrintStyle;

/// Builds a schema and a payload from a list of choices. A shorter list gives a simpler schema, so failures shrink.
struct Generator {
    choices: Vec<i64>,
    names: usize,
}

impl Generator {
    fn below(&mut self, bound: i64) -> usize {
        self.choices.pop().unwrap_or(0).rem_euclid(bound) as usize
    }

    /// Returns strings that resemble tags and other types' values.
    fn word(&mut self) -> Vec<u8> {
        let word = ["", "int", "map", "null", "NaN", "A", "1.5", "1970-01-01", "é\"\n"][self.below(9)];
        [long(word.len() as i64), word.into()].concat()
    }

    fn any(&mut self, depth: usize) -> (String, Vec<u8>) {
        let kinds = if depth == 0 { 10 } else { 14 };
        if self.below(2) == 0 {
            let kind = self.below(kinds);
            return self.of_kind(kind, depth);
        }
        let (first, count) = (self.below(kinds), 1 + self.below(6));
        let stride = [1, 3, 9, 11, 13][self.below(5)];
        let branches: Vec<_> =
            (0..count).map(|at| self.of_kind((first + at * stride) % kinds as usize, depth)).collect();
        let index = self.below(count as i64);
        (
            format!("[{}]", join(count, &|at| branches[at].0.clone())),
            [&long(index as i64)[..], &branches[index].1].concat(),
        )
    }

    fn of_kind(&mut self, kind: usize, depth: usize) -> (String, Vec<u8>) {
        self.names += 1;
        let name = format!("{}N{}", ["", ".", "a.", "a.b."][self.below(4)], self.names);
        let number = self.choices.pop().unwrap_or(0) >> self.below(64);
        let real = [number as f64 / 7.0, f64::NAN, f64::INFINITY][self.below(3)];
        let variant = self.below(4);
        let typed = |base, rest: &str| format!(r#"{{"type":"{base}","name":"{name}"{rest}}}"#);
        let logical = |names: [&str; 4]| format!(r#","logicalType":"{}""#, names[variant]);
        let decimal = logical(["", "", "decimal", "decimal"]) + r#","precision":12,"scale":3"#;
        match kind {
            0 => (typed("null", ""), vec![]),
            1 => (typed("boolean", ""), vec![number as u8 & 1]),
            2 => (typed("int", &logical(["", "", "date", "time-millis"])), long((number as i32).into())),
            3 => (
                typed("long", &logical(["", "time-micros", "timestamp-millis", "local-timestamp-nanos"])),
                long(number),
            ),
            4 => (typed("float", ""), (real as f32).to_le_bytes().into()),
            5 => (typed("double", ""), real.to_le_bytes().into()),
            6 => (typed("string", ""), self.word()),
            7 => (typed("bytes", &decimal), self.word()),
            8 => (typed("fixed", &(decimal + r#","size":8"#)), number.to_be_bytes().into()),
            9 => (typed("enum", r#","symbols":["A","NaN"]"#), long(number & 1)),
            _ => {
                let (inner, value) = self.any(depth - 1);
                match kind {
                    10 => (array(&inner), [vec![4], value.repeat(2), vec![0]].concat()),
                    11 => (
                        typed("map", &format!(r#","values":{inner}"#)),
                        [vec![2], self.word(), value, vec![0]].concat(),
                    ),
                    _ => (record(&name, &[(["a", "int", "map", "string"][variant], &inner)]), value),
                }
            }
        }
    }
}

fn sample(choices: Vec<i64>) -> (String, Vec<u8>) {
    let mut generator = Generator { choices, names: 0 };
    let (first, second) = (generator.any(3), generator.any(2));
    (record("Root", &[("a", &first.0), ("b", &second.0)]), [first.1, second.1].concat())
}

proptest! {
    #[test]
    fn printed_schemas_and_decoded_payloads_lose_nothing(choices in prop::collection::vec(any::<i64>(), 0..200)) {
        let (text, payload) = sample(choices);
        let original = schema(&text);
        let json = decode(&*original, &payload).unwrap();
        for style in [PrintStyle::Canonical, PrintStyle::Normalized] {
            let reparsed = schema(&original.print(style));
            assert_eq!(reparsed.print(style), original.print(style));
            assert_eq!(compare(&*reparsed, &*original), Ok(vec![]));
            assert_eq!(encode(&*reparsed, &json).as_ref(), Ok(&payload), "{text} {json}");
        }
    }

    #[test]
    fn corrupt_payloads_are_rejected_or_convert(choices in prop::collection::vec(any::<i64>(), 0..200), at: usize, byte in 0..20_u8) {
        let (text, mut payload) = sample(choices);
        prop_assume!(!payload.is_empty());
        let (schema, at) = (schema(&text), at % payload.len());
        assert!(validate(&*schema, &payload[..at]).is_err());
        payload[at] = byte;
        if let Ok(json) = decode(&*schema, &payload) {
            assert_eq!(validate(&*schema, &encode(&*schema, &json).unwrap()), Ok(()));
        }
    }
}
