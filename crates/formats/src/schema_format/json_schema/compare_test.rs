//! The compatibility rules, their messages and their limits.

use serde_json::{Value, json};

use super::CompatibilityPolicy::{Lenient, Strict};
use super::validate_test::{DRAFT_2020, chain, on_small_stack, schema, with_references};
use super::*;

/// One line for each incompatibility, or the error.
fn compare(writer: &str, reader: &str, policy: CompatibilityPolicy) -> String {
    match schema(reader).incompatibilities(&*schema(writer), policy, &mut Budget::for_comparison()) {
        Ok(found) => {
            Vec::from_iter(found.iter().map(|it| format!("{} {}", it.kind, it.description))).join("\n")
        }
        Err(error) => error.to_string(),
    }
}

/// Each line has the keywords of a narrow schema, those of a wider one, and a part of the message for the reverse change.
fn assert_widenings(draft: &str, table: &str) {
    for line in table.trim().lines() {
        let columns = Vec::from_iter(line.split(" | "));
        let [narrow, wide] = [0, 1].map(|it| format!(r#"{{"$schema":"{draft}",{}}}"#, columns[it]));
        assert_eq!(compare(&narrow, &wide, Strict), "", "{line}");
        let message = compare(&wide, &narrow, Strict);
        assert!(message.contains(columns[2]), "{line}\n{message}");
    }
}

#[test]
fn loosening_passes_and_tightening_fails() {
    let table = r#"
        "type":"integer" | "type":"number" | TYPE_NARROWED
        "maximum":1 | "maximum":2 | MAXIMUM_DECREASED
        "exclusiveMinimum":1 | "minimum":1 | more than 1
        "type":"integer","exclusiveMaximum":3 | "maximum":2 | TYPE_NARROWED
        "multipleOf":0.3 | "multipleOf":0.1 | MULTIPLE_OF_CHANGED
        "maxLength":1 | "minLength":0 | MAX_LENGTH_ADDED
        "pattern":"(?!a)","minLength":2 | "pattern":"(?!a)" | MIN_LENGTH_ADDED
        "pattern":"a" | "title":"t" | PATTERN_ADDED
        "enum":["a"] | "enum":["b","a"] | allows 'b'
        "anyOf":[{"const":1},{"const":2}] | "enum":[1,2,3] | allows 3
        "required":["a","b"] | "required":["b"] | REQUIRED_ATTRIBUTE_ADDED At property 'a'
        "properties":{"a":{"type":"string"}} | "properties":{"b":{}} | PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL At property 'a'
        "additionalProperties":false | "additionalProperties":false,"properties":{"a":{}} | REMOVED_FROM_CLOSED_CONTENT_MODEL At property 'a'
        "additionalProperties":false | "additionalProperties":true | ADDITIONAL_PROPERTIES_REMOVED
        "additionalProperties":{"maximum":1} | "additionalProperties":{"maximum":1},"properties":{"a":{"maximum":2}} | REMOVED_NOT_COVERED
        "patternProperties":{"^a":{"maximum":2}},"properties":{"ab":{"maximum":1}} | "patternProperties":{"^a":{"maximum":2}} | ADDED_NOT_COVERED
        "patternProperties":{"^a":{}},"additionalProperties":false | "patternProperties":{"^b":{"maximum":1}} | '*'
        "propertyNames":{"maxLength":1} | "propertyNames":{"maxLength":2} | under propertyNames
        "dependencies":{"a":["b","c"]} | "dependencies":{"a":{"required":["b"]}} | dependency of 'a'
        "items":{"properties":{"a":{"minItems":2}}} | "items":{"properties":{"a":{"minItems":1}}} | '[].a'
        "items":[{}],"additionalItems":false | "items":[{},{"type":"null"}],"additionalItems":false | '[1]'
        "items":[{},{"type":"null"}] | "items":[{}] | '[1]'
        "uniqueItems":true | "uniqueItems":false | UNIQUE_ITEMS_ADDED
        "contains":{"maximum":1} | "contains":{"maximum":2} | 'contains'
        "type":"string" | "oneOf":[{"type":"null"},{"type":"string"}] | allows null
        "type":["string","array"] | "anyOf":[{"type":"array"},{"type":"string"},{"type":"number"}] | allows number
        "oneOf":[{"type":"null"},{"type":"string"}] | "oneOf":[{"type":"array"},{"type":"string"},{"type":"null"}] | SUM_TYPE_NARROWED
        "oneOf":[{"required":["a"]},{"required":["b"]}],"maxProperties":2 | "oneOf":[{"required":["b"]},{"required":["a"]}] | MAX_PROPERTIES
        "oneOf":[{"type":"integer"},{"type":"number"}] | "anyOf":[{"type":"integer"},{"type":"number"}] | can match both
        "allOf":[{"minimum":1},{"maximum":2}] | "allOf":[{"maximum":3}] | MINIMUM_ADDED
        "not":{"type":"number"} | "not":{"type":"integer"} | NOT_TYPE_EXTENDED
        "if":{"minimum":1},"then":{"maximum":5} | "if":{"minimum":1},"then":{"maximum":6} | under 'then'"#;
    assert_widenings("", table);
    let table = r#"
        "allOf":[{"properties":{"a":{}}}],"unevaluatedProperties":false | "properties":{"a":{},"b":{"maximum":1}},"unevaluatedProperties":false | 'b'
        "prefixItems":[{}],"unevaluatedItems":false | "prefixItems":[{},{}],"items":false | '[1]'
        "contains":{},"maxContains":1 | "contains":{},"maxContains":2 | 1 to 1"#;
    assert_widenings(DRAFT_2020, table);
}

#[test]
fn a_new_required_property_needs_a_default() {
    let closed = r#"{"additionalProperties":false}"#;
    assert_eq!(compare(closed, r#"{"properties":{"a":{"default":1}},"required":["a"]}"#, Strict), "");
    assert!(
        compare(closed, r#"{"properties":{"a":{}},"required":["a"]}"#, Lenient)
            .starts_with("REQUIRED_PROPERTY_ADDED")
    );
}

#[test]
fn lenient_objects_gain_and_lose_properties_but_keep_their_types() {
    for is_open in [true, false] {
        let object = |name: &str, kind: &str| {
            json!({"properties": {name: {"type": kind}}, "additionalProperties": is_open}).to_string()
        };
        assert_ne!(compare(&object("a", "string"), &object("b", "string"), Strict), "");
        assert_eq!(compare(&object("a", "string"), &object("b", "string"), Lenient), "");
        assert_eq!(
            compare(&format!(r#"{{"anyOf":[{}]}}"#, object("a", "string")), &object("a", "number"), Lenient),
            "TYPE_CHANGED At property 'a', the reader's schema expects number, but the writer's allows string"
        );
    }
}

#[test]
fn a_union_of_many_events_gains_one() {
    let events: [fn(String) -> Value; 3] = [
        |name| json!({"type": "object", "properties": {"kind": {"const": name}}, "required": ["kind"]}),
        |name| json!({"type": "object", "properties": {&name: {"type": "string"}}, "required": [name]}),
        |name| json!({"type": "object", "properties": {name: {"type": "string"}}, "additionalProperties": false}),
    ];
    for event in events {
        let union = |count| {
            json!({"oneOf": Value::from_iter((0..count).map(|it| event(format!("e{it}"))))}).to_string()
        };
        assert_eq!(compare(&union(50), &union(51), Strict), "");
        assert!(compare(&union(51), &union(50), Strict).contains("At property"));
    }
}

/// Karapace issue 1329.
#[test]
fn recursive_schemas_are_compared() {
    let tree = |kind| {
        json!({"type": "object", "properties": {"next": {"oneOf": [{"type": "null"}, {"$ref": "#"}]}, "size": {"type": kind}}}).to_string()
    };
    assert_eq!(compare(&tree("integer"), &tree("integer"), Strict), "");
    assert_eq!(compare(&tree("integer"), &tree("number"), Strict), "");
    assert!(compare(&tree("number"), &tree("integer"), Strict).contains("At property 'size'"));
}

#[test]
fn a_proof_that_assumed_a_failed_goal_is_withdrawn() {
    let text = |kind| {
        json!({
            "properties": {"a": {"anyOf": [{"$ref": "#/$defs/outer"}, true]}, "b": {"$ref": "#/$defs/inner"}},
            "$defs": {
                "outer": {"properties": {"x": {"properties": {"inner": {"$ref": "#/$defs/inner"}, "size": {"type": kind}}}}},
                "inner": {"items": {"$ref": "#/$defs/outer"}},
            },
        })
    };
    assert!(
        compare(&text("number").to_string(), &text("integer").to_string(), Strict).contains("'b[].x.size'")
    );
}

#[test]
fn a_change_in_a_reference_is_found() {
    let [writer, reader] =
        ["true", "false"].map(|it| with_references(r#"{"items":{"$ref":"a"}}"#, &[("a", it)]).unwrap());
    assert_eq!(reader.incompatibilities(&*writer, Strict, &mut Budget::for_comparison()).unwrap().len(), 1);
}

#[test]
fn nesting_work_and_findings_are_limited() {
    on_small_stack(|| {
        let ends = [r#"{"maximum":1}"#, r#"{"maximum":2}"#];
        for link in [
            "NEXT",
            r#"{"oneOf":[NEXT]}"#,
            r#"{"not":{"not":NEXT}}"#,
            r#"{"contains":NEXT}"#,
            r#"{"if":true,"then":NEXT}"#,
            &(r#"{"additionalProperties":"#.repeat(20) + "NEXT" + &"}".repeat(20)),
        ] {
            let [writer, reader] = ends.map(|end| chain(250, link, end));
            assert!(compare(&writer, &reader, Strict).contains("limit of 200"), "{link}");
            assert_eq!(compare(&writer, &writer, Strict), "");
        }
        let [writer, reader] = ends.map(|end| chain(60, r#"{"properties":{"a":NEXT,"b":NEXT}}"#, end));
        assert_eq!(compare(&writer, &reader, Strict), "");
        assert_eq!(compare(&reader, &writer, Strict).lines().count(), 50);
        let [writer, reader] = ends.map(|end| schema(chain(40, r#"{"allOf":[NEXT,NEXT]}"#, end)));
        assert!(matches!(
            reader.incompatibilities(&*writer, Strict, &mut Budget::new(1_000_000)),
            Err(SchemaError::LimitExceeded(_))
        ));
    });
}
