//! Printing never changes the message that an index path names.

use super::*;

const WITH_MAP: &str = "syntax = 'proto3'; package p;
    message M { map<bool, bool> y = 2; message B { int32 b = 1; } message C { int32 c = 2; } map<bool, bool> x = 1; }";
const WITH_GROUPS: &str =
    "package p; message M { optional group G = 2 { optional int32 g = 1; } map<bool, M> y = 3;
    message B { map<bool, bool> z = 1; message C {} } optional group H = 1 {} extensions 9; }
    extend M { optional group E = 9 {} } message Last {}";

/// The messages that Confluent's Java client sees in the text, depth first. It counts only declarations.
fn declarations(text: &str) -> Vec<&str> {
    text.lines().filter_map(|it| it.trim().strip_prefix("message ")?.split(' ').next()).collect()
}

/// The path and name of each message that is not an entry, as a client with a descriptor numbers them.
fn paths(messages: &[DescriptorProto], parent: &[u32], scope: &str) -> Vec<(Vec<u32>, String)> {
    let mut found = Vec::new();
    for (index, message) in (0..).zip(messages).filter(|it| !outline::is_map_entry(it.1)) {
        let (path, name) = ([parent, &[index]].concat(), full_name(scope, message.name()));
        found.extend(paths(&message.nested_type, &path, &name));
        found.push((path, name));
    }
    found
}

#[test]
fn every_form_of_a_descriptor_keeps_its_indexes() {
    for text in [WITH_MAP, WITH_GROUPS] {
        let expected = paths(&source::parse_text(text).unwrap().message_type, &[], "p");
        let sent = schema(&compiled(text));
        let mut forms = NORMALIZATIONS.map(|it| sent.stored_text(it)).to_vec();
        forms.push(sent.print(PrintStyle::Serialized));
        for form in forms {
            let stored = schema(&form);
            assert_eq!(paths(&descriptor(&*stored).message_type, &[], "p"), expected, "{form}");
            for (path, name) in &expected {
                assert_eq!(stored.record_name(path), Some(&**name), "{form}");
                assert_eq!(stored.find_message(name).as_ref(), Some(path), "{form}");
            }
        }
    }
    let text = |it| schema(&compiled(it)).print(PrintStyle::Canonical);
    assert_eq!(declarations(&text(WITH_MAP)), ["M", "YEntry", "B", "C"]);
    assert_eq!(
        declarations(&text(WITH_GROUPS)),
        ["M", "G_IndexPlaceholder", "YEntry", "B", "ZEntry", "C", "E_IndexPlaceholder", "Last"]
    );
}

#[test]
fn a_text_numbers_its_declarations() {
    let parsed = schema(WITH_MAP);
    for style in [PrintStyle::Canonical, PrintStyle::Normalized, PrintStyle::Serialized] {
        let stored = schema(&parsed.print(style));
        for (path, name) in [(&[0][..], "p.M"), (&[0, 0], "p.M.B"), (&[0, 1], "p.M.C")] {
            assert_eq!(stored.record_name(path), Some(name));
            assert_eq!(stored.find_message(name).unwrap(), path);
        }
    }
    let file = descriptor(&*parsed);
    let names: Vec<_> = file.message_type[0].nested_type.iter().map(|it| it.name()).collect();
    assert_eq!(names, ["B", "C", "YEntry", "XEntry"]);
    assert_eq!((parsed.find_message("C"), parsed.find_message("XEntry")), (Some(vec![0, 1]), None));
    assert_eq!(parsed.record_name(&[1]), None);
}

#[test]
fn the_payload_decides_where_clients_disagree() {
    for (text, without_fields) in [(WITH_MAP, "p.M.C"), (&compiled(WITH_MAP), "p.M.B")] {
        let parsed = schema(text);
        assert_eq!(parsed.record_name(&[0, 1]), Some(without_fields));
        for (payload, json) in [([8, 1], r#"{"b":1}"#), ([16, 1], r#"{"c":1}"#)] {
            assert_eq!(parsed.decode(&[0, 1], &payload, &mut Budget::for_payload(2)).unwrap(), json);
        }
    }
    let alike =
        proto3("message M { map<bool, M> m = 1; message A { bool a = 1; } message B { bool b = 1; } }");
    assert_eq!(alike.decode(&[0, 1], &[8, 1], &mut Budget::for_payload(2)).unwrap(), r#"{"b":true}"#);
}

#[test]
fn a_java_serializer_that_normalizes_does_not_count_entries() {
    let sent = schema(&compiled(WITH_MAP)).print(PrintStyle::Canonical);
    let stored = |text: &str, normalization| schema(text).stored_text(normalization);
    assert_eq!(declarations(&stored(&sent, Normalization::Configured)), ["M", "YEntry", "B", "C"]);
    assert_eq!(stored(&sent, Normalization::Requested), stored(WITH_MAP, Normalization::Requested));
    let renamed = stored(&sent.replace("YEntry", "yEntry"), Normalization::Requested);
    assert_eq!(declarations(&renamed), ["M", "B", "C", "yEntry"]);
}

#[test]
fn a_descriptor_and_its_text_are_compatible() {
    for text in [WITH_MAP, WITH_GROUPS] {
        let [a, b] = [schema(text), schema(&compiled(text))];
        for (reader, writer) in [(&a, &b), (&b, &a)] {
            let budget = &mut Budget::for_comparison();
            assert_eq!(
                reader.incompatibilities(&**writer, CompatibilityPolicy::Strict, budget),
                Ok(Vec::new())
            );
        }
    }
}
