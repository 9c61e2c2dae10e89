//! Parsing, references, validation and their limits.

use serde_json::{Value, json};

use super::*;
use crate::schema_format::ReferencedSchema;

pub(super) const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

pub(super) fn with_references(
    text: &str,
    references: &[(&str, &str)],
) -> Result<Arc<dyn Schema>, SchemaError> {
    let references =
        Vec::from_iter(references.iter().map(|it| ReferencedSchema { name: it.0.into(), text: it.1.into() }));
    parse(SchemaSource { text, references: &references, is_stored: false })
}

pub(super) fn schema(text: impl ToString) -> Arc<dyn Schema> {
    with_references(&text.to_string(), &[]).unwrap()
}

/// The error, or "ok".
pub(super) fn check(schema: &Arc<dyn Schema>, payload: impl ToString) -> String {
    let payload = payload.to_string();
    schema
        .validate(&[], payload.as_bytes(), &mut Budget::for_payload(payload.len()))
        .map_or_else(|it| it.to_string(), |()| "ok".into())
}

pub(super) fn on_small_stack(test: fn()) {
    std::thread::Builder::new().stack_size(2 << 20).spawn(test).unwrap().join().unwrap();
}

/// Definitions in which `NEXT` refers to the following one.
pub(super) fn chain(length: usize, link: &str, end: &str) -> String {
    let links = (0..length).map(|it| {
        format!(r#""{it}":{},"#, link.replace("NEXT", &format!(r##"{{"$ref":"#/$defs/{}"}}"##, it + 1)))
    });
    format!(r##"{{"$ref":"#/$defs/0","$defs":{{{}"{length}":{end}}}}}"##, String::from_iter(links))
}

#[test]
fn text_and_payloads_lose_only_whitespace() {
    let order = schema("{ \"type\": \"object\",\r\n \"title\": \"Order\" }");
    assert_eq!(order.print(PrintStyle::Canonical), r#"{"type":"object","title":"Order"}"#);
    assert_eq!(order.print(PrintStyle::Normalized), r#"{"title":"Order","type":"object"}"#);
    assert_eq!(order.record_name(&[]), Some("Order"));
    let (text, compact, budget) =
        ("{\"b\": 1.10,\n \"a\": \" \"}", r#"{"b":1.10,"a":" "}"#, &mut Budget::for_payload(0));
    assert_eq!(order.decode(&[], text.as_bytes(), budget).unwrap(), compact);
    assert_eq!(order.encode(&[], text, budget).unwrap(), compact.as_bytes());
    assert!(order.encode(&[], "1", budget).is_err());
    for payload in [&b""[..], b"{} {}", b"{\"\xff\":1}"] {
        assert!(order.decode(&[], payload, budget).is_err() && order.validate(&[], payload, budget).is_err());
    }
}

#[test]
fn malformed_schemas_are_rejected_unless_stored() {
    for (text, message) in [
        ("[]", "at # must be an object"),
        (r#"{"type":"record"}"#, "#/type must be"),
        (r#"{"properties":{"a":{"required":true}}}"#, "#/properties/a/required must be an array"),
        (r#"{"anyOf":[{"multipleOf":0}]}"#, "#/anyOf/0/multipleOf must be a number above 0"),
        (r#"{"pattern":"(a"}"#, "unbalanced"),
        (r#"{"$ref":"other.json"}"#, "'other.json' is not found"),
        (r##"{"$ref":"#/definitions/a"}"##, "is not found"),
        (r##"{"anyOf":[true,{"$ref":"#"}]}"##, "leads back to itself"),
    ] {
        let error = with_references(text, &[]).err().unwrap().to_string();
        assert!(error.contains(message), "{text}: {error}");
        assert_eq!(check(&parse(SchemaSource { text, references: &[], is_stored: true }).unwrap(), 1), "ok");
    }
}

#[test]
fn a_reference_does_not_read_a_file() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut file, b"{}").unwrap();
    assert!(with_references(&format!(r#"{{"$ref":"file://{}"}}"#, file.path().display()), &[]).is_err());
}

#[test]
fn references_resolve_by_name_url_and_id() {
    let target = r##"{"$id":"urn:money","$ref":"#/x/a~1b%20c","x":{"a/b c":{"$ref":"unit"}},"definitions":{"d":{"$id":"#anchor","type":"integer"}}}"##;
    for (id, reference, name) in [
        ("", "money.json", "money.json"),
        ("", "./a/../money.json#/definitions/d", "money.json"),
        ("", "urn:money#anchor", "money.json"),
        ("urn:order", "money.json", "money.json"),
        ("https://example.com/a/order", "../money", "https://example.com/money"),
        ("https://example.com/a/order", "https://example.com/a/money#", "money"),
    ] {
        let text = json!({"$id": id, "items": {"$ref": reference}}).to_string();
        let list = with_references(&text, &[("unit", r#"{"type":"integer"}"#), (name, target)]).unwrap();
        assert_eq!(check(&list, "[1,null]"), "field [1]: expected integer, found null", "{reference}");
    }
}

#[test]
fn dynamic_references_reach_the_outermost_anchor() {
    for (draft, anchor, reference) in [
        ("2020-12", r#""$dynamicAnchor":"n""#, r##""$dynamicRef":"#n""##),
        ("2019-09", r#""$recursiveAnchor":true"#, r##""$recursiveRef":"#""##),
    ] {
        let text = format!(
            r#"{{"$schema":"https://json-schema.org/draft/{draft}/schema",{anchor},"$ref":"tree","maxItems":1}}"#
        );
        let tree =
            with_references(&text, &[("tree", &format!(r#"{{{anchor},"items":{{{reference}}}}}"#))]).unwrap();
        assert_eq!(check(&tree, "[[1,2]]"), "field [0]: expected a length of at most 1");
    }
}

#[test]
fn errors_name_the_field_and_quote_no_value() {
    // The properties have the forms of pydantic, Connect's converter, CloudEvents and GeoJSON.
    let order = schema(
        r##"{"type":"object","additionalProperties":false,"properties":{
        "items":{"anyOf":[{"type":"array","items":{"$ref":"#/$defs/Item[int]"}},{"type":"null"}],"default":null},
        "id":{"connect.index":0,"oneOf":[{"type":"null"},{"type":"integer","connect.type":"int64","maximum":9223372036854775806}]},
        "time":{"type":["string","null"],"format":"date-time","minLength":1},
        "shape":{"oneOf":[{"required":["type"],"properties":{"type":{"enum":["Line"]},"coordinates":{"items":{"type":"array"}}}},
                          {"required":["type"],"properties":{"type":{"enum":["Point"]},"coordinates":{"minItems":2}}}]}},
        "$defs":{"Item[int]":{"required":["price"],"properties":{"price":{"multipleOf":0.01,"minimum":0,"exclusiveMinimum":true}}}}}"##,
    );
    for (payload, expected) in [
        (
            r#"{"items":[{"price":19.99},{"price":1e300}],"id":9223372036854775806,"time":"2024-01-01T00:00:00"}"#,
            "ok",
        ),
        (r#"{"items":[{"price":1},{"price":19.991}]}"#, "field items[1].price: expected a multiple of 0.01"),
        (r#"{"items":[{"price":-0.0}]}"#, "field items[0].price: expected more than 0"),
        (r#"{"items":[{}]}"#, "field items[0].price: the required property is missing"),
        (r#"{"id":9223372036854775807}"#, "field id: expected at most 9223372036854775806"),
        (r#"{"time":null,"time":5}"#, "field time: expected string or null, found integer"),
        (
            r#"{"shape":{"type":"Point","coordinates":[1]}}"#,
            "field shape.coordinates: expected a length of at least 2",
        ),
        (
            r#"{"shape":{"type":"secret"}}"#,
            "field shape.type: expected a match of exactly one alternative of oneOf",
        ),
        (r#"{"a\nb":1}"#, r"field a\nb: the schema allows no value here"),
    ] {
        assert_eq!(check(&order, payload), expected);
    }
}

#[test]
fn keywords_accept_and_reject() {
    let table = r#"
        "const":{"a":1,"b":2} | {"b":2.0,"a":1} | {"a":1}
        "maxLength":1 | "é" | "ab"
        "uniqueItems":true | [[],[[]],0,false] | [1,2,1.0]
        "prefixItems":[true],"items":{"type":"null"} | [1,null] | [null,1]
        "contains":{"const":1},"maxContains":1 | [1,2] | [1,1]
        "contains":{"const":1},"unevaluatedItems":false | [1,1] | [1,2]
        "patternProperties":{"^a":true},"additionalProperties":false | {"ab":1} | {"ba":1}
        "propertyNames":{"maxLength":1} | {"a":1} | {"ab":1}
        "dependentRequired":{"a":["b"]} | {"b":1} | {"a":1}
        "dependentSchemas":{"a":{"maxProperties":1}} | {"b":1,"c":1} | {"a":1,"b":1}
        "oneOf":[{"minimum":1},{"maximum":2}] | 3 | 2
        "if":{"minimum":1},"else":{"not":{"const":0}} | -1 | 0
        "anyOf":[true,{"properties":{"a":{"const":1}}}],"unevaluatedProperties":false | {"a":1} | {"a":2}"#;
    for line in table.trim().lines() {
        let columns = Vec::from_iter(line.split(" | "));
        let keywords = schema(format!(r#"{{"$schema":"{DRAFT_2020}",{}}}"#, columns[0]));
        assert_eq!([1, 2].map(|it| check(&keywords, columns[it]) == "ok"), [true, false], "{line}");
    }
    assert_eq!(
        check(&schema(r##"{"$ref":"#/a","a":true,"type":"null"}"##), 1),
        "ok",
        "draft 7 ignores siblings"
    );
}

#[test]
fn patterns_have_ecma_syntax() {
    for (pattern, matching, other) in [
        (r"^\d{2,3}$", "123", "١٢"),
        (r"^[\w-.]+\@\<$", "a-b.c@<", "é@<"),
        (r"^{[^]}[[&&~~+--]$", "{\n},", "{a}b"),
        (r"^(?<n>\u00e9|\cJ)\p{Lu}\b", "éA", "éAb"),
        (r"(?i)^[a-c]+?\/$", "AB/", "D/"),
        (r"^.{1,1000}$", &"a".repeat(1000), ""),
    ] {
        let strings = schema(json!({"items": {"pattern": pattern}}));
        assert_eq!(check(&strings, json!(vec![matching; 5])), "ok", "{pattern}");
        assert!(check(&strings, json!([other])).contains("pattern"), "{pattern}");
    }
}

#[test]
fn patterns_with_large_repetitions_accept_a_batch_of_ordinary_values() {
    for (pattern, matching, other) in [
        (r"^([a-z0-9-]{1,63}\.){1,127}[a-z]{2,63}$", "www.shop.example.com", "www..com"),
        (r"^https?://.{1,2048}$", "https://example.com/café", "ftp://example.com"),
        (r"^.{1,2048}$", "é", ""),
        (r"\b(id|key|)=(\d*)*\w{1,1000};", "a key=12x; b", "a =12x; b"),
    ] {
        let strings = schema(json!({"items": {"pattern": pattern}}));
        assert_eq!(check(&strings, json!(vec![matching; 500])), "ok", "{pattern}");
        assert!(check(&strings, json!([other])).contains("pattern"), "{pattern}");
    }
}

#[test]
fn alternative_patterns_accept_a_batch_of_ordinary_values() {
    for anchor in ["^", ""] {
        let alternatives = ["user", "order", "item", "shop", "cart", "team", "invoice", "account"]
            .map(|kind| json!({"pattern": ([anchor, kind, "-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$"].concat())}));
        let ids = schema(json!({"items": {"oneOf": alternatives}}));
        assert_eq!(check(&ids, json!(vec!["user-e1dd9a1e-f98b-451b-5369-0370b393966b"; 1000])), "ok");
        assert_ne!(check(&ids, json!(["user-e1dd9a1e"])), "ok");
    }
}

#[test]
fn a_long_pattern_with_a_small_program_is_checked() {
    let codes = Vec::from_iter((0..4000).map(|it| format!(r"https://schemas\.example\.org/codes/{it}")));
    let code = schema(json!({"pattern": format!("^({})$", codes.join("|"))}));
    assert_eq!(check(&code, json!("https://schemas.example.org/codes/3999")), "ok");
    assert!(check(&code, json!("other")).contains("pattern"));
}

#[test]
fn an_unchecked_pattern_rejects_nothing() {
    for pattern in [r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$", r"(?<=a)b", r"(a)\1", "((a{999}){999}){999}"] {
        let unchecked = json!({"pattern": pattern});
        let all = schema(json!({
            "pattern": pattern, "maxLength": 1, "not": unchecked, "oneOf": [unchecked, true], "if": unchecked, "then": false,
        }));
        assert_eq!([check(&all, "\"x\""), check(&all, "\"xx\"")], ["ok", "expected a length of at most 1"]);
        assert_eq!(
            check(
                &schema(json!({"patternProperties": {pattern: false}, "additionalProperties": false})),
                r#"{"x":1}"#
            ),
            "ok"
        );
    }
}

#[test]
fn a_recursive_one_of_is_checked_to_the_deepest_payload() {
    on_small_stack(|| {
        let operator = |name| json!({"allOf": [{"type": "object", "properties": {"arg": {"$ref": "#"}}}, {"properties": {"op": {"const": name}}}]});
        let expression =
            schema(json!({"oneOf": [operator("a"), operator("b"), operator("c"), {"type": "number"}]}));
        let nested = |depth, leaf| r#"{"op":"c","arg":"#.repeat(depth) + leaf + &"}".repeat(depth);
        assert_eq!(check(&expression, nested(PAYLOAD_DEPTH_MAX, "1")), "ok");
        assert!(check(&expression, nested(PAYLOAD_DEPTH_MAX, "null")).starts_with("field arg.arg."));
        assert!(check(&expression, nested(PAYLOAD_DEPTH_MAX + 1, "1")).contains("limit of 100"));
    });
}

#[test]
fn nesting_is_limited() {
    on_small_stack(|| {
        for link in ["NEXT", r#"{"oneOf":[NEXT]}"#, r#"{"if":NEXT}"#, r#"{"not":NEXT}"#] {
            assert!(check(&schema(chain(2_000, link, "true")), 1).contains("limit of 600"), "{link}");
        }
        let nested = |depth| r#"{"items":"#.repeat(depth) + "true" + &"}".repeat(depth);
        assert_eq!(schema(nested(120)).print(PrintStyle::Normalized), nested(120));
        assert!(
            with_references(&nested(121), &[]).is_err()
                && with_references("{}", &[("a", &nested(121))]).is_err()
        );
        for depth in [16, 24, 10_000] {
            assert_eq!(
                check(&schema(json!({"pattern": "(a|".repeat(depth) + &")*".repeat(depth)})), "\"a\""),
                "ok"
            );
        }
    });
}

#[test]
fn work_and_memory_are_limited() {
    let exhausted = PayloadError::BudgetExhausted.to_string();
    assert_eq!(check(&schema(chain(60, r#"{"allOf":[NEXT,NEXT]}"#, "true")), 1), exhausted);
    assert_eq!(check(&schema(r#"{"pattern":"a[ab]{2000}c"}"#), json!("a".repeat(10_000))), exhausted);
    assert_eq!(check(&schema(r#"{"uniqueItems":true}"#), Value::from_iter(0..20_000)), "ok");
    assert!(
        check(&schema("true"), format!("[{}0]", "0,".repeat(value::VALUES_MAX))).contains("limit of 1000000")
    );
    let many = |item: fn(usize) -> Value| Value::from_iter((0..3_000).map(item));
    for large in [
        json!({"anyOf": many(|it| json!({"pattern": format!("a{it}")}))}),
        json!({"pattern": r"\p{L}".repeat(10_000)}),
        json!({"$id": "a/".repeat(50_000), "anyOf": many(|it| json!({"$id": it.to_string()}))}),
        json!({"$schema": DRAFT_2020, "anyOf": many(|it| json!({"$dynamicAnchor": format!("a{it}")}))}),
    ] {
        assert!(matches!(with_references(&large.to_string(), &[]), Err(SchemaError::LimitExceeded(_))));
    }
}
