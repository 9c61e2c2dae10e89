//! Parsing and printing.

use super::parser::NAME_BYTES_MAX;
use super::support_test::*;
use crate::schema_format::limits::SCHEMA_DEPTH_MAX;
use crate::schema_format::schema::{PrintStyle, SchemaError};

const SUIT: &str = r#"{"type":"enum","name":"Suit","namespace":"cards","symbols":["A","B"]}"#;

fn canonical(text: &str) -> String {
    let printed = schema(text).print(PrintStyle::Canonical);
    assert_eq!(schema(&printed).print(PrintStyle::Canonical), printed);
    printed
}

fn assert_invalid(text: &str, expected: &str) {
    let error = parse_with(text, &[], false).err();
    assert!(matches!(&error, Some(SchemaError::Invalid(it)) if it.contains(expected)), "{text}: {error:?}");
}

fn assert_over_limit(text: &str, expected: &str) {
    let error = parse_with(text, &[], false).err();
    assert!(matches!(&error, Some(SchemaError::LimitExceeded(it)) if it.contains(expected)), "{error:?}");
}

#[test]
fn a_primitive_without_properties_prints_as_its_name() {
    assert_eq!(canonical(r#"{"type":"string"}"#), r#""string""#);
    assert_eq!(canonical(r#"{"type":"int","name":"n","doc":"d"}"#), r#""int""#);
    assert_eq!(schema(r#""int""#).record_name(&[]), None);
}

#[test]
fn a_redundant_nested_namespace_is_dropped() {
    let inherited = SUIT.replace(r#""namespace":"cards","#, "");
    let plain = record("cards.Hand", &[("a", &inherited), ("b", r#""Suit""#)]);
    assert_eq!(canonical(&record("cards.Hand", &[("a", SUIT), ("b", r#""cards.Suit""#)])), canonical(&plain));
    assert_eq!(schema(&plain).record_name(&[]), Some("cards.Hand"));
}

#[test]
fn one_enum_defined_twice_is_invalid() {
    assert_invalid(
        &record("R", &[("a", SUIT), ("b", SUIT)]),
        "field 'b' of record 'R': type 'cards.Suit' is defined twice",
    );
}

#[test]
fn members_print_in_javas_order_and_normalizing_sorts_properties() {
    let text = r#"{"z":{"b":1,"a":2},"aliases":["n.Y","m.X","Y"],"a":1,"doc":"d","name":"n.R","type":"record","fields":[
        {"q":1,"p":2,"aliases":["h","g"],"order":"IGNORE","default":"1","doc":"e","type":"float","name":"f"}]}"#;
    let start = r#"{"type":"record","name":"R","namespace":"n","doc":"d","fields":[{"name":"f","type":"float","doc":"e","default":1.0,"order":"ignore","#;
    let rest = r#""aliases":["h","g"],"q":1,"p":2}],"z":{"b":1,"a":2},"a":1,"aliases":["Y","m.X"]}"#;
    assert_eq!(canonical(text), [start, rest].concat());
    let rest = r#""aliases":["g","h"],"p":2,"q":1}],"a":1,"z":{"a":2,"b":1},"aliases":["m.X","Y"]}"#;
    assert_eq!(schema(text).print(PrintStyle::Normalized), [start, rest].concat());
}

#[test]
fn numbers_print_as_in_java() {
    for default in ["8.894662500705452E14", r#""NaN""#] {
        let text = record("R", &[("a", &format!(r#""double","default":{default}"#))]);
        assert_eq!(canonical(&text), text);
    }
    assert_eq!(
        canonical(
            r#"{"type":"int","p":[1.50,1e3,1e7,0.001,0.00012,-0,-0.0,4.9e-324,1e999,12345678901234567890]}"#
        ),
        r#"{"type":"int","p":[1.5,1000.0,1.0E7,0.001,1.2E-4,0,-0.0,4.9E-324,"Infinity",12345678901234567890]}"#
    );
}

#[test]
fn comments_are_skipped_outside_strings() {
    let text = "\u{feff}/* é \" */ {\"type\": // x\r\"int\", \"p\": \"\\\"//a/*\\\\\" /**/}\r\n// end";
    assert_eq!(canonical(text), r#"{"type":"int","p":"\"//a/*\\"}"#);
    assert_invalid("/* a\nb */ \"int\" /*/", "line 2 column 12");
}

#[test]
fn a_debezium_envelope_keeps_its_text() {
    let text = r#"{"type":"record","name":"Envelope","namespace":"db.shop.orders","fields":[
        {"name":"before","type":["null",{"type":"record","name":"Value","fields":[
            {"name":"id","type":{"type":"int","connect.default":0},"default":0},
            {"name":"total","type":[{"type":"bytes","scale":2,"precision":10,"connect.parameters":{"scale":"2"},
                "connect.default":"\u0000","logicalType":"decimal"},"null"],"default":"\u0000"}],
            "connect.name":"db.shop.orders.Value"}],"default":null},
        {"name":"after","type":["null","Value"],"default":null},
        {"name":"source","type":{"type":"record","name":"Source","namespace":"io.debezium.connector.mysql","fields":[
            {"name":"snapshot","type":["null",{"type":"string","connect.name":"io.debezium.data.Enum"}],"default":"false"}]}}],
        "connect.version":1}"#;
    assert_eq!(canonical(text), text.replace(['\n', ' '], ""));
    let payload = encode(&*schema(text), r#"{"after":{"id":7},"source":{}}"#).unwrap();
    let expected = r#"{"before":null,"after":{"id":7,"total":"0.00"},"source":{"snapshot":"false"}}"#;
    assert_eq!(decode(&*schema(text), &payload).unwrap(), expected);
}

#[test]
fn a_type_is_defined_at_its_first_use() {
    let name = r#""cards.Suit""#;
    assert_eq!(
        canonical(&record("R", &[("a", name), ("b", SUIT)])),
        record("R", &[("a", SUIT), ("b", name)])
    );
}

#[test]
fn shortened_names_keep_their_meaning() {
    let (bare, inner, keyword) = (record(".X", &[]), record("X", &[]), record("int", &[]));
    let printed = canonical(&record(
        "n.R",
        &[("a", &bare), ("b", &inner), ("c", &keyword), ("d", r#"[".X","n.X","n.int","int"]"#)],
    ));
    assert!(printed.contains(r#"[".X","X","n.int","int"]"#), "{printed}");
}

#[test]
fn referenced_types_stay_names_until_resolved() {
    let hand = |first| record("Hand", &[("a", first), ("b", r#""cards.Suit""#)]);
    let parsed = parse_with(r#"["null", "Hand"]"#, &[SUIT, &hand(r#""cards.Suit""#)], false).unwrap();
    assert_eq!(parsed.print(PrintStyle::Canonical), r#"["null","Hand"]"#);
    assert_eq!(parsed.print(PrintStyle::Resolved), format!(r#"["null",{}]"#, hand(SUIT)));

    assert!(parse_with(r#""Hand""#, &[SUIT, &hand(SUIT)], false).is_ok());
    let error = parse_with(r#""Hand""#, &[&hand(SUIT), &SUIT.replace('B', "C")], false).err().unwrap();
    assert_eq!(error.to_string(), "reference 'other': type 'cards.Suit' has two different definitions");
}

#[test]
fn errors_name_their_cause() {
    for (text, expected) in [
        ("1", "a type must be"),
        (r#"{"type":["int"]}"#, "\"type\" must be a string"),
        (r#"["int",{"type":"int","logicalType":"date"}]"#, "has 'int' twice"),
        (r#"[["int"]]"#, "cannot directly contain"),
        (r#"{"type":"fixed","name":"F","size":-1}"#, "fixed 'F': \"size\" must be"),
        (&SUIT.replace('B', "A"), "symbol 'A' is defined twice"),
        (&record("int", &[]), "name of a primitive"),
        (&record("R", &[("a", "[]"), ("a", "[]")]), "field 'a' is defined twice"),
        (&record("R", &[("a", r#"{"type":"map"}"#)]), "field 'a' of record 'R': \"values\" is missing"),
        (&record("n.R", &[("a", r#""Other""#)]), "type 'n.Other' is not defined"),
    ] {
        assert_invalid(text, expected);
    }
}

#[test]
fn only_stored_schemas_may_have_bad_names_and_defaults() {
    let with_default = |kind: &str, value| record("R", &[("a", &format!(r#"{kind},"default":{value}"#))]);
    for (text, expected) in [
        (record("my-server.R", &[]), "'my-server' is not a valid name"),
        (record("R", &[("a\\n", "[]")]), "'a\\n' is not a valid name"),
        (SUIT.replace(']', r#"],"aliases":["a-b"]"#), "'a-b' is not a valid name"),
        (with_default(r#"["double"]"#, r#""NaN""#), "default of field 'a'"),
        (SUIT.replace('B', "1"), "'1' is not a valid name"),
        (SUIT.replace(']', r#"],"default":"C""#), "not one of the symbols"),
        (with_default(r#""string""#, "null"), "default of field 'a'"),
        (with_default(r#"["null","int"]"#, "2147483648"), "default of field 'a'"),
        (with_default(&array(r#""int""#), "[1,1.5]"), "default of field 'a'"),
        (with_default(&record("S", &[("b", r#""int""#)]), "{}"), "default of field 'a'"),
    ] {
        assert_invalid(&text, expected);
        assert!(parse_with(&text, &[], true).is_ok() && parse_with("[]", &[&text], false).is_ok());
    }
}

#[test]
fn nesting_is_limited() {
    on_small_stack(|| {
        let deepest = (0..SCHEMA_DEPTH_MAX).fold(r#""int""#.to_owned(), |item, _| array(&item));
        assert_eq!(canonical(&deepest), deepest);
        assert_eq!(compare(&*schema(&deepest), &*schema(&deepest)), Ok(vec![]));
        assert_over_limit(&array(&deepest), "nested deeper");
        canonical(
            &(0..SCHEMA_DEPTH_MAX / 3)
                .fold(r#""int""#.to_owned(), |it, at| record(&format!("R{at}"), &[("a", &it)])),
        );
        assert_over_limit(&record("R", &[("a", r#""T50""#), ("b", &chain(50, "[]"))]), "at its first use");
    });
}

#[test]
fn names_are_limited() {
    canonical(&record(&"n".repeat(NAME_BYTES_MAX), &[]));
    assert_over_limit(&record(&"n".repeat(NAME_BYTES_MAX + 1), &[]), "the limit is 1024");
    let aliases = format!(r#"],"aliases":[{}]"#, join(17_000, &|_| "\"a\"".into()));
    assert_over_limit(&SUIT.replace("cards", &"n".repeat(1_000)).replace(']', &aliases), "in total");
}

#[test]
fn a_default_that_takes_exponential_time_is_rejected() {
    on_small_stack(|| {
        let (depth, field) = (SCHEMA_DEPTH_MAX - 3, "a".repeat(1_000));
        let default = format!("{{\"{field}\":").repeat(depth) + "1" + &"}".repeat(depth);
        let inner = record("B", &[(&field, r#"["A","B"]"#)]);
        assert_over_limit(
            &record("A", &[(&field, &format!(r#"["A",{inner}],"default":{default}"#))]),
            "work limit",
        );
    });
}

#[test]
fn aliases_hold_no_copy_of_their_namespace() {
    let (namespace, aliases) =
        ("n".repeat(1_000), Vec::from_iter((0..1_000).map(|it| format!("\"A{it}\""))).join(","));
    let text =
        format!(r#"{{"type":"fixed","name":"{namespace}.F","size":1,"aliases":[".G","m.G",{aliases}]}}"#);
    let parsed = parse_with(&text, &[], false).unwrap();
    assert!(parsed.print(PrintStyle::Canonical).ends_with(&format!(r#"[".G","m.G",{aliases}]}}"#)));
    assert!(parsed.memory_bytes() < 100_000);
}
