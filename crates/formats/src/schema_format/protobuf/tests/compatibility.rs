//! The compatibility rules.

use super::*;

fn compare(writer: &dyn Schema, reader: &dyn Schema) -> Vec<Incompatibility> {
    reader.incompatibilities(writer, CompatibilityPolicy::Strict, &mut Budget::for_comparison()).unwrap()
}

/// Each case is `the writer's fields | the reader's fields | the incompatibilities`.
fn check(syntax: &str, cases: &[&str]) {
    for case in cases {
        let parts: Vec<_> = case.split('|').map(str::trim).collect();
        let [writer, reader] = [parts[0], parts[1]]
            .map(|it| schema(&format!("syntax = '{syntax}'; message M {{ {it} }} message N {{}}")));
        let kinds: Vec<_> = compare(&*writer, &*reader).iter().map(|it| it.kind).collect();
        assert_eq!(kinds.join(" "), parts[2], "{case}");
    }
}

#[test]
fn fields_match_by_number() {
    check(
        "proto3",
        &[
            "int32 a = 1; M b = 2; | int32 c = 1; string d = 3; |",
            "enum E { A = 0; B = 1; } E a = 1; | enum F { C = 0; } F a = 1; |",
            "enum E { A = 0; } E a = 1; | bool a = 1; |",
            "M a = 1; | N a = 1; | FIELD_NAMED_TYPE_CHANGED",
            "M a = 1; | bytes a = 1; | FIELD_KIND_CHANGED",
            "message I {} | | MESSAGE_REMOVED",
            "map<string, M> a = 1; map<bool, M> b = 2; | map<string, M> c = 1; |",
            "map<string, M> a = 1; | map<int32, M> a = 1; | FIELD_SCALAR_KIND_CHANGED",
            "map<string, M> a = 1; | map<string, N> a = 1; | FIELD_NAMED_TYPE_CHANGED",
            "int32 a = 1; | repeated int32 a = 1; |",
            "optional string a = 1; | repeated string a = 1; |",
            "repeated int32 a = 1; | optional int32 a = 1; | FIELD_NUMERIC_LABEL_CHANGED",
        ],
    );
    check(
        "proto2",
        &[
            "| required M a = 1; | REQUIRED_FIELD_ADDED",
            "optional M a = 1; | required M a = 1; | REQUIRED_FIELD_ADDED",
            "required M a = 1; | | REQUIRED_FIELD_REMOVED",
            "optional group G = 1 {} | message G {} optional G g = 1; | FIELD_KIND_CHANGED",
        ],
    );
    assert_eq!(compare(&*schema("package a;"), &*schema("package b;"))[0].kind, "PACKAGE_CHANGED");
}

#[test]
fn scalars_change_only_within_their_group() {
    let groups = "int32 int64 uint32 uint64 bool,sint32 sint64,string bytes,fixed32 sfixed32,fixed64 sfixed64,float,double";
    let schemas: Vec<_> = groups
        .split(',')
        .flat_map(|group| {
            group.split(' ').map(move |it| (group, proto3(&format!("message M {{ {it} a = 1; }}"))))
        })
        .collect();
    for writer in &schemas {
        for reader in &schemas {
            assert_eq!(compare(&*writer.1, &*reader.1).is_empty(), writer.0 == reader.0);
        }
    }
}

#[test]
fn oneofs_do_not_lose_values() {
    check(
        "proto3",
        &[
            "optional M a = 1; optional M b = 2; | M a = 1; |",
            "optional M a = 1; | oneof o { M a = 1; M b = 2; } |",
            "oneof o { M a = 1; M b = 2; } | oneof p { M a = 1; M b = 2; M c = 3; } |",
            "oneof o { M a = 1; M b = 2; } | |",
            "oneof o { M a = 1; M b = 2; } | oneof o { M a = 1; } | ONEOF_FIELD_REMOVED",
            "oneof o { M a = 1; M b = 2; } | oneof o { M a = 1; } M b = 2; |",
            "oneof o { M a = 1; M b = 2; } | oneof o { M a = 1; } oneof p { M b = 2; } |",
            "oneof o { M a = 1; M b = 2; } | M a = 1; | ONEOF_FIELD_REMOVED",
            "oneof o { M a = 1; } oneof p { M b = 2; } | oneof q { M a = 1; M b = 2; } | FIELD_MOVED_TO_EXISTING_ONEOF",
            "M a = 1; M b = 2; | oneof o { M a = 1; M b = 2; } | MULTIPLE_FIELDS_MOVED_TO_ONEOF",
            "oneof o { M a = 1; } M b = 2; | oneof o { M a = 1; M b = 2; } | FIELD_MOVED_TO_EXISTING_ONEOF",
        ],
    );
}

#[test]
fn a_change_in_a_reference_names_the_field() {
    let [writer, reader] =
        ["message R { optional int32 id = 7; } message Unused {}", "message R { optional string id = 7; }"]
            .map(|it| parse_with("import 'r'; message M { optional R r = 1; }", &[("r", it)]).unwrap());
    let descriptions: Vec<_> = compare(&*writer, &*reader).into_iter().map(|it| it.description).collect();
    assert_eq!(
        descriptions,
        [
            "The type of the field 'R.id' (number 7) is 'string' in the reader's schema, but 'int32' in the writer's schema"
        ]
    );
}

#[test]
fn a_message_type_can_move_to_another_package() {
    let with = |package: &str, name: &str, field: &str| {
        let imported = format!(
            "package {package}; message {name} {{ optional {field} = 1; optional {name} next = 2; }}"
        );
        parse_with(
            &format!("import 'r'; message M {{ optional {package}.{name} r = 1; }}"),
            &[("r", &imported)],
        )
        .unwrap()
    };
    for (name, field, expected) in [
        ("R", "int64 b", &[][..]),
        ("R", "string a", &["FIELD_SCALAR_KIND_CHANGED"]),
        ("S", "int32 a", &["FIELD_NAMED_TYPE_CHANGED"]),
    ] {
        let found = compare(&*with("v1", "R", "int32 a"), &*with("shop.v2", name, field));
        assert_eq!(found.iter().map(|it| it.kind).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_comparison_is_bounded() {
    let many = schema(&(0..60).map(|it| format!("message M{it} {{}}")).collect::<String>());
    assert_eq!(compare(&*many, &*schema("message M {}")).len(), 50);
    assert!(many.incompatibilities(&*many, CompatibilityPolicy::Strict, &mut Budget::new(1000)).is_err());
}
