//! Validation, and conversion to and from JSON.

use super::support_test::*;
use crate::schema_format::limits::{Budget, DECODED_BYTES_MAX, PAYLOAD_DEPTH_MAX};
use crate::schema_format::schema::PayloadError;

const DECIMAL: &str = r#"{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}"#;
const ENUM: &str = r#"{"type":"enum","name":"n.E","symbols":["A"]}"#;
const MAP: &str = r#"{"type":"map","values":"int"}"#;

fn logical(base: &str, name: &str) -> String {
    format!(r#"{{"type":"{base}","logicalType":"{name}"}}"#)
}

#[track_caller]
fn assert_converts(text: &str, payload: &[u8], json: &str) {
    assert_eq!(decode(&*schema(text), payload).unwrap(), json);
    assert_eq!(encode(&*schema(text), json).unwrap(), payload);
}

#[test]
fn the_specifications_examples_convert() {
    assert_converts(
        &record("test", &[("a", r#""long""#), ("b", r#""string""#)]),
        b"\x36\x06foo",
        r#"{"a":27,"b":"foo"}"#,
    );
    assert_converts(&array(r#""long""#), b"\x04\x06\x36\0", "[3,27]");
    assert_converts(r#"["null","string"]"#, b"\x02\x02a", r#""a""#);
}

#[test]
fn numbers_keep_their_value() {
    assert_converts(r#""long""#, &long(i64::MIN), "-9223372036854775808");
    assert_converts(r#""int""#, &long(i32::MIN.into()), "-2147483648");
    for (value, json) in
        [(0.1, "0.1"), (-0.0, "-0.0"), (f64::NAN, r#""NaN""#), (f64::NEG_INFINITY, r#""-Infinity""#)]
    {
        assert_converts(r#""double""#, &value.to_le_bytes(), json);
        assert_converts(r#""float""#, &(value as f32).to_le_bytes(), json);
    }
}

#[test]
fn top_level_bytes_have_no_length() {
    assert_converts(r#""bytes""#, b"a\"\xff", r#""a\"\u00FF""#);
    assert_converts(r#""bytes""#, b"", r#""""#);
    assert_converts(r#"["bytes"]"#, b"\0\x02a", r#""a""#);
}

#[test]
fn logical_types_are_readable() {
    for (base, name, value, json) in [
        ("int", "date", -1, r#""1969-12-31""#),
        ("int", "time-millis", 1_500, r#""00:00:01.500""#),
        ("long", "time-micros", -1, "-1"),
        ("long", "timestamp-millis", 253_402_300_799_999, r#""9999-12-31T23:59:59.999Z""#),
        ("long", "timestamp-millis", i64::MAX, "9223372036854775807"),
        ("long", "timestamp-nanos", -1, r#""1969-12-31T23:59:59.999999999Z""#),
        ("long", "local-timestamp-micros", 0, r#""1970-01-01T00:00:00.000000""#),
        ("long", "date", 1, "1"),
    ] {
        assert_converts(&logical(base, name), &long(value), json);
    }
    assert_converts(DECIMAL, b"\x04\xd2", r#""12.34""#);
    assert_converts(DECIMAL, b"\x7f\xff", r#""0x7FFF""#);
    assert_converts(
        &DECIMAL.replace(r#""bytes""#, r#""fixed","name":"F","size":3"#),
        b"\xff\xff\xfb",
        r#""-0.05""#,
    );
    let uuid = r#"{"type":"fixed","name":"U","size":16,"logicalType":"uuid"}"#;
    assert_converts(uuid, &[0xab; 16], r#""abababab-abab-abab-abab-abababababab""#);
}

#[test]
fn only_ambiguous_unions_are_tagged() {
    assert_converts(r#"["string","long"]"#, b"\x02\x02", "1");
    assert_converts(r#"["int","long"]"#, b"\x02\x02", r#"{"long":1}"#);
    assert_converts(&format!(r#"["string",{ENUM}]"#), b"\x02\0", r#"{"n.E":"A"}"#);
    assert_converts(r#"["null","float"]"#, b"\x02\0\0\xc0\x7f", r#""NaN""#);
    assert_converts(r#"["string","float"]"#, b"\x02\0\0\xc0\x7f", r#"{"float":"NaN"}"#);
    assert_converts(r#"["float","string"]"#, b"\x02\x06NaN", r#""NaN""#);
    assert_converts(&format!(r#"["int",{MAP}]"#), b"\x02\x02\x02k\x02\0", r#"{"k":1}"#);
    assert_converts(&format!(r#"["int",{MAP}]"#), b"\x02\x02\x06int\x02\0", r#"{"map":{"int":1}}"#);
}

#[test]
fn encoding_accepts_other_spellings() {
    let timestamp = format!(r#"["null",{}]"#, logical("long", "timestamp-millis"));
    let defaults = record(
        "R",
        &[
            ("a", &format!(r#"["int",{MAP}],"default":{{"int":1}}"#)),
            ("b", &format!(r#"{DECIMAL},"default":"1""#)),
        ],
    );
    for (text, json, expected) in [
        (r#"["null","string"]"#, r#"{"string":"a"}"#, r#""a""#),
        (r#"["int","long"]"#, "2147483648", r#"{"long":2147483648}"#),
        (DECIMAL, "1.500", r#""1.50""#),
        (DECIMAL, "-25e-2", r#""-0.25""#),
        (&timestamp, "1", r#""1970-01-01T00:00:00.001Z""#),
        (&timestamp, r#""2024-05-31T14:30:00+02:00""#, r#""2024-05-31T12:30:00.000Z""#),
        (&defaults, "{}", r#"{"a":{"map":{"int":1}},"b":"0.49"}"#),
    ] {
        assert_eq!(decode(&*schema(text), &encode(&*schema(text), json).unwrap()).unwrap(), expected);
    }
}

#[test]
fn encoding_rejects_what_it_would_lose() {
    let items = array(&format!(r#"["null",{}]"#, record("R", &[("a", r#"["null","int"]"#)])));
    for (text, json, expected) in [
        (r#""int""#, "2147483648", "expected an integer of 32 bits"),
        (r#""float""#, "1e39", "expected float"),
        (r#""bytes""#, r#""€""#, "expected bytes"),
        (ENUM, r#""B""#, "expected a symbol of enum 'n.E'"),
        (DECIMAL, "0.001", "expected a decimal"),
        (DECIMAL, "100", "expected a decimal"),
        (&logical("int", "time-millis"), r#""10:00:00.0001""#, "expected a time"),
        (&logical("int", "time-millis"), r#""10:00:00+02:00""#, "expected a time"),
        (&logical("long", "timestamp-millis"), r#""2024-05-31T14:30:00""#, "expected a time"),
        (&items, r#"[null,{"a":"1"}]"#, "field [1].a: expected null or int"),
        (&items, r#"[{"a":1,"b":1}]"#, "field [0].b: the schema has no such field"),
        (&items, "[{}]", "field [0].a: the field is missing"),
    ] {
        let error = encode(&*schema(text), json).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{json}: {error}");
    }
}

#[test]
fn validation_names_the_field_and_the_fault() {
    let order = record("Order", &[("items", &array(&record("Item", &[("sold", r#""boolean""#)])))]);
    let cases: [(&str, &[u8], &str); _] = [
        (&order, b"\x04\0\x01\x02\x02\0", "field items[2].sold: a boolean must be 0 or 1"),
        (&order, b"\x01\x04\0\0", "field items: a block's stated size differs"),
        (&order, &long(i64::MAX), "field items[0].sold: the payload ends"),
        (&order, b"\0\0", "the value ends after 1 of the payload's 2 bytes"),
        (r#""int""#, &long(1 << 31), "the number is too large for an int"),
        (r#""long""#, b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02", "the number is too large for a long"),
        (r#""string""#, b"\x01", "the length is negative"),
        (r#""string""#, &long(i64::MAX), "the payload ends"),
        (r#""string""#, b"\x06\xed\xa0\x80", "the string is not valid UTF-8"),
        (MAP, b"\x02\x02\xff\0\0", "field [0]: the string is not valid UTF-8"),
        (ENUM, b"\x02", "the enum has no symbol"),
        (r#"["null"]"#, b"\x01", "the union has no branch"),
    ];
    for (text, payload, expected) in cases {
        let error = validate(&*schema(text), payload).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{payload:?}: {error}");
    }
    assert_eq!(decode(&*schema(&array(r#""int""#)), b"\x03\x04\x02\x04\x02\x06\0").unwrap(), "[1,2,3]");
}

#[test]
fn nesting_is_limited() {
    on_small_stack(|| {
        let list = schema(&format!(
            "[{},{MAP}]",
            record("R", &[("following", &format!(r#"["R","int","long",{MAP}]"#))])
        ));
        let payload = |depth| [vec![0; depth], vec![2, 0]].concat();
        let json = decode(&*list, &payload(PAYLOAD_DEPTH_MAX)).unwrap();
        assert_eq!(encode(&*list, &json), Ok(payload(PAYLOAD_DEPTH_MAX)));
        let endless = schema(&record("R", &[("a", r#""R","default":{}"#)]));
        for error in [
            decode(&*list, &payload(PAYLOAD_DEPTH_MAX + 1)).unwrap_err(),
            encode(&*list, &format!(r#"{{"following":{json}}}"#)).unwrap_err(),
            validate(&*endless, b"").unwrap_err(),
            encode(&*endless, "{}").unwrap_err(),
        ] {
            let message = error.to_string();
            assert!(message.contains("nested deeper") && message.len() < 600, "{message}");
        }
    });
}

#[test]
fn values_without_bytes_spend_the_budget() {
    assert_converts(&array(r#""null""#), b"\x04\0", "[null,null]");
    for item in [r#""null""#, r#"{"type":"fixed","name":"F","size":0}"#, &record("R", &[("a", r#""null""#)])]
    {
        let payload = [long(i64::MIN), vec![0, 0]].concat();
        let result = schema(&array(item)).validate(&[], &payload, &mut Budget::new(1 << 60));
        assert_eq!(result, Err(PayloadError::BudgetExhausted));
    }
    assert_eq!(validate(&*schema(&chain(60, r#""null""#)), &long(60)), Err(PayloadError::BudgetExhausted));
}

#[test]
fn trying_branches_spends_the_budget() {
    let either =
        schema(&record("A", &[("a", &format!(r#"["A",{}]"#, record("B", &[("a", r#"["A","B"]"#)])))]));
    let json = r#"{"a":"#.repeat(60) + "1" + &"}".repeat(60);
    assert_eq!(encode(&*either, &json), Err(PayloadError::BudgetExhausted));
}

#[test]
fn output_is_limited() {
    let budget = &mut Budget::new(u64::MAX);
    let error = schema(DECIMAL).decode(&[], &vec![0; DECODED_BYTES_MAX / 2 + 1], budget).unwrap_err();
    assert!(error.to_string().contains("the JSON text exceeds the limit"), "{error}");
    let padded = array(&record("R", &[("a", &format!(r#""string","default":"{}""#, "x".repeat(100_000)))]));
    let error =
        schema(&padded).encode(&[], &format!("[{}]", join(700, &|_| "{}".into())), budget).unwrap_err();
    assert!(error.to_string().contains("the payload exceeds the limit"), "{error}");
}
