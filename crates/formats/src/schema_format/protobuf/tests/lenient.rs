//! Schemas that only other registries accept.

use super::*;

/// The text must have a message `M` whose field 1 is the number `a`.
#[track_caller]
fn assert_usable(text: &str, references: &[(&str, &str)]) {
    assert!(parse_with(text, references).is_err(), "{text}");
    let stored = parse_stored(text, references);
    assert_eq!(decode(&*stored, &[8, 1]).unwrap(), r#"{"a":1}"#, "{text}");
    for normalization in NORMALIZATIONS {
        let again = parse_stored(&stored.stored_text(normalization), references);
        assert_eq!(again.key(KeyLevel::Normalized), stored.key(KeyLevel::Normalized), "{text}");
        let budget = &mut Budget::for_comparison();
        assert_eq!(again.incompatibilities(&*stored, CompatibilityPolicy::Strict, budget), Ok(Vec::new()));
    }
    descriptor(&*stored);
}

#[test]
fn declarations_that_protoc_rejects_stay_usable() {
    for body in [
        "optional M b = 1;",
        "optional M a = 2;",
        "optional M b = 19000;",
        "M b = 2; oneof o { M c = 3; }",
        "reserved 1;",
        "reserved 'a';",
        "reserved 9 to 536870912;",
        "reserved 2, 'b', 4 to 5; reserved '_c';",
        "oneof o {}",
        "message b {} optional b b = 2;",
        "enum E { A = 0; B = 0; }",
        "enum E { A = 0; } enum F { A = 0; }",
        "enum E {}",
        "enum E { A = 0; } optional E e = 2 [default = B];",
        "optional bytes b = 2 [default = abc]; optional float c = 3 [default = -inf];",
        "option (o) = [1, { b: [2, 3] }]; optional M b = 2 [(o) = [], (p) = -inf];",
        r"option (o) = '^\d+\.$'; optional M b = 2 [(o) = []];",
        "optional google.protobuf.Timestamp b = 2; optional google.type.Date c = 3;",
        "extensions 9 to max; extend M { optional bool b = 9; optional M c = 9; }",
    ] {
        assert_usable(&format!("message M {{ optional int32 a = 1; {body} }}"), &[]);
    }
    for declarations in [
        "package db-1.shop; message M { int32 a = 1; }",
        "message M { required int32 a = 1 [default = 2]; }",
        "message M { int32 a = 1; } enum E { B = -1; A = 0; } enum F { C = 1; }",
        "package p.q; message M { int32 a = 1; p.q.M b = 2; message p {} }",
    ] {
        assert_usable(&format!("syntax = 'proto3'; {declarations}"), &[]);
    }
}

#[test]
fn a_type_resolves_in_every_reference() {
    let references =
        [("c", "message C {}"), ("b", "import 'c'; message B {}"), ("d", "message B {} message D {}")];
    let text = "import 'b'; message M { optional int32 a = 1; optional C c = 2; optional D d = 3; }";
    assert_usable(text, &references);
    assert_eq!(descriptor(&*parse_stored(text, &references)).dependency, ["b", "c", "d"]);
}

#[test]
fn a_new_schema_can_import_a_lenient_one() {
    let references = [("r", "enum E { A = 0; } enum F { A = 0; } message R { reserved 1, 'a'; }")];
    parse_with("import 'r'; message M { optional R r = 1; }", &references).unwrap();
    assert!(parse_with("import 'r'; enum G { B = 0; } enum H { B = 0; }", &references).is_err());
}

#[test]
fn an_import_for_options_needs_no_reference() {
    let parsed = proto3(
        "import 'gogo.proto'; import public 'google/type/date.proto'; message M { M m = 1 [(gogo.nullable) = false]; }",
    );
    assert_contains(&parsed.print(PrintStyle::Normalized), "import \"gogo.proto\";");
    let file = descriptor(&*parsed);
    assert_eq!(
        (file.dependency, file.public_dependency),
        (vec!["google/type/date.proto".to_owned()], vec![0])
    );
}

#[test]
fn a_repair_is_bounded() {
    let text = format!("option ({}) = [{}1];", "o".repeat(500), "1,".repeat(5_000));
    let error = parse(SchemaSource { text: &text, references: &[], is_stored: true }).err().unwrap();
    assert_contains(&error.to_string(), "each list of options expanded");
}
