//! Which stored texts a request finds.

use super::*;
use crate::schema_format::Normalization::{Configured, Off, Requested};
use crate::schema_format::Origin::{self, Foreign, Own};

const LOOKUP: Search = Search { normalization: Off, is_lookup: true };
const REGISTER: Search = Search { normalization: Off, is_lookup: false };

const RULES: &str = "package acme.rules; import 'google/protobuf/descriptor.proto';
    message Rules { optional Text text = 1; repeated string tags = 2; optional double ratio = 3; }
    message Text { optional uint64 min = 1; optional uint64 max = 2; optional bytes prefix = 3; }
    extend google.protobuf.FieldOptions { optional Rules field = 1159; }";

/// The position of the version that the registry finds.
fn find(request: &str, versions: &[&str], origin: Origin, search: Search) -> Option<usize> {
    let parse = |text: &str| parse_stored(text, &[("rules", RULES), ("a", "package a;")]);
    let parsed: Vec<_> = versions.iter().map(|it| parse(it)).collect();
    let request = parse(request);
    let mut keys = request.search_keys(search).filter(|it| it.origin.is_none_or(|it| it == origin));
    keys.find_map(|wanted| match wanted.level {
        KeyLevel::Text => versions.iter().rposition(|it| *it == wanted.key),
        level => parsed.iter().rposition(|it| it.key(level).as_ref() == Some(&wanted.key)),
    })
}

fn finds(request: &str, stored: &str, origin: Origin, search: Search) -> bool {
    find(request, &[stored], origin, search).is_some()
}

fn file(declarations: &str) -> String {
    format!("syntax = 'proto3'; package acme.shop; {declarations}")
}

fn with_options(options: &str) -> String {
    file(&format!("import 'rules'; message M {{ string a = 1 [{options}]; }}"))
}

fn serialized(text: &str) -> String {
    parse_with(text, &[("rules", RULES)]).unwrap().print(PrintStyle::Serialized)
}

#[test]
fn spellings_of_one_schema_find_each_other() {
    let options = [
        ["(o) = { a: 1 b: 'x' 'y' c { d: 1.0 } }", "(o) = { c: < d: 1 >; b: \"xy\", a: 0x1 }"],
        ["(o) = { a: 1 a: 2 b: [] }", "(o) = { a: [1, 2] }"],
        ["(o).a.b = 1, (o).a.c = -2, deprecated = true", "deprecated = true, (o) = { a { b: 1, c: -2 } }"],
        ["(o) = [1, 2]", "(o) = 1, (o) = 2"],
        ["(rules.field).text.min = 1, json_name = 'a'", "(.acme.rules.field) = { text: { min: 1 } }"],
    ];
    let declarations = [
        ["import public 'a'; import 'rules';", "import 'rules'; import public 'a';"],
        [
            "message M { message N {} map<bool, N> m = 1; }",
            "message M { map<bool, M.N> m = 1; message N {} }",
        ],
        [
            "message M { map<bool, M> m = 1; }",
            "message M { repeated .acme.shop.M.MEntry m = 1;
            message MEntry { option map_entry = true; bool key = 1; .acme.shop.M value = 2; } }",
        ],
        [
            "enum E { A = 0; } message M { oneof o { E a = 1; } optional M b = 2; reserved 'x'; reserved 4, 5 to 6; }",
            "message M { reserved 4, 5 to 6, 'x'; optional M b = 2; oneof o { E a = 1; } } enum E { A = 0; }",
        ],
    ];
    let pairs = options.map(|it| it.map(with_options)).into_iter().chain(declarations.map(|it| it.map(file)));
    for [a, b] in pairs {
        assert!(finds(&a, &b, Own, REGISTER) && finds(&b, &a, Own, REGISTER), "{a}\n{b}");
    }
}

#[test]
fn different_schemas_never_find_each_other() {
    let bodies = [
        "optional int32 a = 1;",
        "optional int32 a = 2;",
        "optional int32 b = 1;",
        "optional sint32 a = 1;",
        "required int32 a = 1;",
        "repeated int32 a = 1;",
        "repeated int32 a = 1 [packed = true];",
        "optional int32 a = 1 [default = 1];",
        "oneof o { int32 a = 1; }",
        "optional group A = 1 {}",
        "optional group A = 1 { optional bool b = 1; }",
        "optional A a = 1; message A {}",
        "map<bool, bool> a = 1;",
        "map<bool, M> a = 1;",
        "message A {} message B {}",
        "message B {} message A {}",
        "enum E { A = 1; B = 2; }",
        "enum E { B = 2; A = 1; }",
        "map<bool, bool> a = 1; message A {}",
        "repeated AEntry a = 1;
        message AEntry { option map_entry = true; optional bool key = 1; optional bool value = 2; } message A {}",
    ];
    let texts = bodies.map(|it| format!("message M {{ {it} }}"));
    for (at, request) in texts.iter().enumerate() {
        let others: Vec<&str> = texts.iter().filter(|it| *it != request).map(|it| &**it).collect();
        for normalization in [Off, Configured] {
            let search = Search { normalization, is_lookup: false };
            assert_eq!(find(request, &others, Own, search), None, "{}", bodies[at]);
            assert_eq!(
                find(&compiled(request), &others[..others.len() - 1], Own, search),
                None,
                "{}",
                bodies[at]
            );
        }
    }
}

#[test]
fn the_order_of_fields_counts_without_normalization() {
    let [a, b] = ["bool a = 1; bool b = 2;", "bool b = 2; bool a = 1;"]
        .map(|it| file(&format!("message M {{ {it} }}")));
    assert!(!finds(&a, &b, Foreign, LOOKUP));
    assert!(finds(&a, &b, Own, Search { normalization: Requested, ..REGISTER }));
    assert_eq!(find(&b, &[&a, &b], Foreign, Search { normalization: Requested, ..LOOKUP }), Some(0));
}

#[test]
fn each_client_finds_its_own_version() {
    let text = file("import 'rules'; message M { map<bool, M> m = 1 [(rules.field).tags = 'a']; }");
    let from_descriptor = file(
        "import 'rules'; message M { repeated .acme.shop.M.MEntry m = 1;
        message MEntry { option map_entry = true; bool key = 1; .acme.shop.M value = 2; } }",
    );
    let from_java = from_descriptor.replace("m = 1;", "m = 1 [(acme.rules.field) = { tags: ['a'] }];");
    let versions = [&*text, &from_descriptor, &from_java];
    assert_eq!(find(&text, &versions, Foreign, REGISTER), Some(0));
    assert_eq!(find(&serialized(&text), &versions[..2], Foreign, REGISTER), Some(1));
    assert_eq!(find(&from_java, &versions, Foreign, REGISTER), Some(2));
}

#[test]
fn a_loss_is_accepted_only_where_another_registry_caused_it() {
    let weak = file("import weak 'a'; message M {}");
    let bytes = |value| with_options(&format!("(rules.field).text.prefix = '{value}'"));
    for (request, stored) in [
        (
            serialized(&with_options("deprecated = true, (rules.field).ratio = 1")),
            with_options("deprecated = true"),
        ),
        (weak, file("message M {}")),
        (bytes("\\xff\\0"), bytes("ÿ\0")),
        (
            compiled("message M { optional group G = 1 {} }"),
            "message M { optional .M.G g = 1; message G {} }".into(),
        ),
    ] {
        assert!(finds(&request, &stored, Foreign, REGISTER), "{stored}");
        assert!(finds(&request, &stored, Own, LOOKUP), "{stored}");
        assert!(!finds(&request, &stored, Own, REGISTER), "{stored}");
    }
    let tagged =
        "import 'confluent/meta.proto'; message M { string a = 1 [(confluent.field_meta).tags = 'PII']; }";
    let untagged = file("import 'confluent/meta.proto'; message M { string a = 1; }");
    assert!(!finds(&serialized(&file(tagged)), &untagged, Own, LOOKUP));
    assert!(!finds(&with_options("(o) = 1"), &with_options("(o) = 2"), Foreign, LOOKUP));
}

#[test]
fn confluents_normal_form_is_found() {
    let request = file(
        "import 'rules'; enum E { A = 0; B = -1; } message M { E e = 1 [(rules.field).ratio = 0.12345]; }",
    );
    let stored = file(
        "import 'rules'; message M { .acme.shop.E e = 1 [(acme.rules.field) = { ratio: 0.123 }]; } enum E { B = -1; A = 0; }",
    );
    assert!(finds(&request, &stored, Foreign, Search { normalization: Requested, ..REGISTER }));
}

#[test]
fn what_karapace_printed_from_a_descriptor_is_found_and_compatible() {
    let request = serialized(&file(
        "option optimize_for = SPEED; message M { reserved 2; reserved 'x'; map<bool, M> m = 1 [deprecated = true]; }
        service S { rpc R (M) returns (M); }",
    ));
    let stored = file(
        "option optimize_for = 1; message M { reserved 2, \"x\"; repeated .acme.shop.M.MEntry m = 1;
        message MEntry { bool key = 1; .acme.shop.M value = 2; } }",
    );
    assert!(finds(&request, &stored, Foreign, REGISTER) && !finds(&request, &stored, Own, LOOKUP));
    let (old, budget) = (parse_stored(&stored, &[]), &mut Budget::for_comparison());
    assert_eq!(
        schema(&request).incompatibilities(&*old, CompatibilityPolicy::Strict, budget),
        Ok(Vec::new())
    );
}

#[test]
fn what_early_confluent_releases_printed_from_a_descriptor_is_found() {
    let request = serialized(&file(
        "option go_package = 'g'; option java_package = 'j'; enum E { A = 0; reserved 3; }
        message M { reserved 2, 9 to max; optional E e = 1 [deprecated = true]; map<bool, M> m = 4; }
        service S { rpc R (M) returns (M); }",
    ));
    let stored = |reserved: &str, field: &str| {
        file(&format!(
            "option java_package = 'j'; message M {{ reserved {reserved}; repeated .acme.shop.M.MEntry m = 4;
            oneof _e {{ {field}; }}
            message MEntry {{ option map_entry = true; bool key = 1; .acme.shop.M value = 2; }} }} enum E {{ A = 0; }}"
        ))
    };
    for text in [
        stored("2 to 3, 9 to 536870912", ".acme.shop.E e = 1"),
        stored("2, 9 to max", ".acme.shop.E e = 1"),
        stored("2 to 3, 9 to 536870912", ".acme.shop.E e = 1 [deprecated = true]"),
    ] {
        assert!(finds(&request, &text, Foreign, REGISTER) && !finds(&request, &text, Own, LOOKUP), "{text}");
    }
    assert!(!finds(&request, &stored("2, 9 to max", "int32 e = 1"), Foreign, LOOKUP));
}

#[test]
fn a_text_that_lost_its_entries_is_found_only_by_a_look_up() {
    let earlier = "syntax = \"proto3\";\n\nmessage M {\n  map<bool, bool> m = 1;\n\n  message N {}\n}\n";
    let (text, descriptor) = (schema(earlier), compiled(earlier));
    assert_eq!(text.earlier_text(Off).as_deref(), Some(earlier));
    assert_eq!(schema(&descriptor).earlier_text(Off), None);
    assert!(finds(earlier, earlier, Own, REGISTER));
    for request in [&descriptor, &schema(&descriptor).stored_text(Off)] {
        assert!(finds(request, earlier, Own, LOOKUP));
        assert!(!finds(request, earlier, Own, REGISTER));
        assert!(!finds(request, earlier, Foreign, LOOKUP));
        assert!(!finds(request, &text.stored_text(Off), Own, LOOKUP));
        assert!(finds(request, earlier, Foreign, Search { normalization: Requested, ..REGISTER }));
    }
}

#[test]
fn the_serialized_form_keeps_custom_options() {
    let text =
        with_options("(rules.field).text.min = 1, (rules.field).text.max = 9, (rules.field).ratio = inf");
    let again = parse_with(&serialized(&text), &[("rules", RULES)]).unwrap();
    assert_contains(
        &again.print(PrintStyle::Canonical),
        "(acme.rules.field) = { text: { min: 1, max: 9 }, ratio: inf }",
    );
}
