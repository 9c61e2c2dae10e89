//! Parsing, printing and identity.

use super::*;

const PROTO2: &str = r#"syntax = "proto2";
package shop.v1;

import public "google/protobuf/descriptor.proto";
import weak "google/type/date.proto";

option java_package = "com.shop";
option (limit) = -1e999;

message Order {
  reserved 20, 30 to 39;
  reserved "old";

  option (rule) = { name: "é\n", sizes: [1, -2], next { ratio: 0.1 } [shop.v1.extra]: true };

  required int64 id = 1 [default = -5];
  optional string note = 3 [
    default = "a\"ü\\",
    json_name = "Note",
    deprecated = true
  ];
  optional bytes raw = 2 [default = "\000\377'"];
  optional double big = 4 [default = 1e30];
  optional float low = 5 [default = -inf];
  optional State state = 6 [default = DONE];
  repeated int32 sizes = 7 [packed = true];
  repeated group Line = 8 {
    optional string sku = 1;
  }
  message Between {}
  map<string, Rule> rules = 9;

  oneof payment {
    string card = 10;
    group Cash = 11 {}
  }

  extensions 100 [verification = UNVERIFIED];
  extensions 1000 to max;

  enum State {
    reserved -3 to -2, 9 to max;

    option allow_alias = true;

    OPEN = 2;
    DONE = -1 [deprecated = true];
    NEW = 2;
  }
}
message Rule {
  option (rule).next.name = "x";
  option (rule).sizes = 3;

  optional string name = 1;
  repeated sint32 sizes = 2;
  optional Rule next = 3;
  optional float ratio = 4;

  extensions 10;
}

extend google.protobuf.MessageOptions {
  optional Rule rule = 5000;
}
extend google.protobuf.FileOptions {
  optional double limit = 5000;
}
extend Rule {
  optional bool extra = 10;
}
extend Order {
  optional group Gift = 100 {}
}
message Last {}

service Shop {
  rpc Get (Order) returns (stream Order);
  rpc Put (stream Order) returns (Last) {
    option idempotency_level = IDEMPOTENT;
  }
}
// Maps and groups do not count in the message indexes of records.
"#;

const PROTO3: &str = r#"syntax = "proto3";
package shop;

import "confluent/meta.proto";

message User {
  message Address {}
  map<int32, Address> homes = 3;
  optional string nick_name = 2 [(confluent.field_meta).tags = "PII"];
  bytes price = 1 [(confluent.field_meta) = { params: [{ key: "b", value: "1" }, { key: "a", value: "2" }] }];

  oneof contact {
    string phone = 5;
    string mail = 4;
  }
}
"#;

/// What protoc writes for [`PROTO3`].
const PROTO3_DESCRIPTOR: &str = "\
    CghwMy5wcm90bxIEc2hvcBoUY29uZmx1ZW50L21ldGEucHJvdG8iqgIKBFVzZXISKwoFaG9tZXMYAyADKAsyFS5zaG9wLlVzZXIu\
    SG9tZXNFbnRyeVIFaG9tZXMSKgoJbmlja19uYW1lGAIgASgJQgiCRAUaA1BJSUgBUghuaWNrTmFtZYgBARIpCgVwcmljZRgBIAEo\
    DEITgkQQEgYKAWISATESBgoBYRIBMlIFcHJpY2USFgoFcGhvbmUYBSABKAlIAFIFcGhvbmUSFAoEbWFpbBgEIAEoCUgAUgRtYWls\
    GgkKB0FkZHJlc3MaTAoKSG9tZXNFbnRyeRIQCgNrZXkYASABKAVSA2tleRIoCgV2YWx1ZRgCIAEoCzISLnNob3AuVXNlci5BZGRy\
    ZXNzUgV2YWx1ZToCOAFCCQoHY29udGFjdEIMCgpfbmlja19uYW1lYgZwcm90bzM=";

#[test]
fn printing_loses_only_comments_and_layout() {
    for text in [PROTO2, PROTO3] {
        let edited = text.replace(";\n", " /* { \" é */ ;\t// it's {\n");
        for line_end in ["\n", "\r\n", "\r"] {
            let saved = format!("\u{feff}{}// end", edited.replace('\n', line_end));
            assert_eq!(schema(&saved).print(PrintStyle::Canonical), text);
        }
    }
    assert_contains(
        &proto3("enum E { A = 0; } message M {}").print(PrintStyle::Canonical),
        "message M {}\nenum E",
    );
}

#[test]
fn every_form_of_a_file_normalizes_equally() {
    for text in [PROTO2, PROTO3] {
        let parsed = schema(text);
        let normalized = parsed.print(PrintStyle::Normalized);
        assert_eq!(schema(&normalized).print(PrintStyle::Canonical), normalized);
        assert_eq!(schema(&normalized).print(PrintStyle::Normalized), normalized);
        for style in [PrintStyle::Normalized, PrintStyle::Serialized] {
            assert_eq!(
                schema(&parsed.print(style)).key(KeyLevel::Normalized),
                parsed.key(KeyLevel::Normalized)
            );
        }
    }
    assert_contains(
        &schema(PROTO2).print(PrintStyle::Normalized),
        r#"(shop.v1.rule) = { sizes: [3], next: { name: "x" } }"#,
    );
    assert_eq!(
        schema(PROTO3_DESCRIPTOR).print(PrintStyle::Normalized),
        schema(PROTO3).print(PrintStyle::Normalized)
    );
}

#[test]
fn reordered_fields_normalize_equally() {
    let [a, b] = [
        "package p; message M { map<bool, M> a = 1; M b = 2; map<bool, M> c = 3; message N {} }",
        "package p; message M { map<bool, M> c = 3; p.M b = 2; map<bool, .p.M> a = 1; message N {} }",
    ]
    .map(proto3);
    assert_ne!(a.print(PrintStyle::Canonical), b.print(PrintStyle::Canonical));
    assert_eq!(a.print(PrintStyle::Normalized), b.print(PrintStyle::Normalized));
}

#[test]
fn a_spelled_out_map_entry_is_a_map() {
    let parsed = proto3(
        "message M { repeated .M.ByIdEntry by_id = 1;
        message ByIdEntry { option map_entry = true; string key = 1; int32 value = 2; } }",
    );
    assert_contains(&parsed.print(PrintStyle::Canonical), "{\n  map<string, int32> by_id = 1;\n}");
}

#[test]
fn built_in_imports_need_no_reference() {
    let imports: String = builtin::FILES.iter().map(|it| format!("import '{}.proto';", it.0)).collect();
    proto3(&format!(
        "{imports} import 'google/protobuf/api.proto';
        message M {{ google.type.Money a = 1; confluent.type.Decimal b = 2; google.protobuf.Api c = 3; }}"
    ));
}

#[test]
fn the_serialized_form_works_with_references() {
    let references =
        [("c", "package c; enum E { A = 0; }"), ("b", "import public 'c';"), ("a", "import public 'b';")];
    let parsed = parse_with("import 'a'; message M { optional c.E my_e = 1; }", &references).unwrap();
    let file = descriptor(&*parsed);
    let field = &file.message_type[0].field[0];
    assert_eq!(file.dependency, ["a"]);
    assert_eq!(
        (field.type_name(), field.r#type().as_str_name(), field.json_name()),
        (".c.E", "TYPE_ENUM", "myE")
    );
    parse_with(&parsed.print(PrintStyle::Serialized), &references).unwrap();
}

#[test]
fn undeclared_options_stay_in_the_text() {
    let parsed = proto3("message M { int32 a = 1 [(my.option) = { a: 1 }]; }");
    assert_contains(&parsed.print(PrintStyle::Normalized), "[(my.option) = { a: 1 }]");
    schema(&parsed.print(PrintStyle::Serialized));
}

#[test]
fn invalid_schemas_are_rejected_with_the_cause() {
    for (text, cause) in [
        (" ", "empty"),
        ("nonsense", "neither .proto text nor"),
        ("// a\redition = '2023';", "editions are not supported"),
        ("message M {\r\n  optional int32 a = ;", "line 2, column 22"),
        ("message M {} /*", "no end"),
        ("import 'other.proto'; message M { optional N n = 1; }", "no reference has that name"),
        ("message M { optional N n = 1; }", "'N' is not defined"),
        ("enum E { A = 0; } enum E { B = 0; }", "'E' is defined twice"),
        ("enum E { A = 0; } message M { optional E e = 1 [default = B]; }", "not a value of .E"),
        ("message M { reserved 1 to 5, 3; }", "overlap"),
        ("message M { option map_entry = true; }", "not a valid map entry"),
        ("message M { extensions 1; } extend M { optional bool a = 1; optional M b = 1; }", "two extensions"),
    ] {
        assert_contains(&rejection(text), cause);
    }
    assert_contains(
        &parse_with("import 'a';", &[("a", "import 'a';")]).err().unwrap().to_string(),
        "imports itself",
    );
}

#[test]
fn names_may_differ_only_in_underscores() {
    let parsed = proto3("message M { int32 username = 1; int32 user_name = 2; }");
    assert_eq!(decode(&*parsed, &[8, 1, 16, 2]).unwrap(), r#"{"username":1,"userName":2}"#);
}

#[test]
fn a_descriptor_cannot_add_text() {
    for (name, default) in
        [("a = 2; optional bytes b", ""), ("a", "\", packed = \""), ("a", "\\777"), ("a", "\\x1é\\")]
    {
        let mut file = descriptor(&*schema("message M { optional bytes a = 1; }"));
        let field = &mut file.message_type[0].field[0];
        (field.name, field.default_value) = (Some(name.into()), Some(default.into()));
        assert_contains(&rejection(&BASE64_STANDARD.encode(file.encode_to_vec())), "valid");
    }
}

#[test]
fn a_boolean_option_means_the_same_before_and_after_normalization() {
    for spelling in ["true", "True", "t", "1"] {
        assert_contains(
            &rejection(&format!("message M {{ option map_entry = {spelling}; }}")),
            "not a valid map entry",
        );
        let aliased = schema(&format!("enum E {{ option allow_alias = {spelling}; A = 0; B = 0; }}"));
        schema(&aliased.print(PrintStyle::Normalized));
    }
}
