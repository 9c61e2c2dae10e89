//! Input at and beyond each limit, on the stack that the broker's threads have.

use super::*;

fn on_small_stack(test: fn()) {
    std::thread::Builder::new().stack_size(2 << 20).spawn(test).unwrap().join().unwrap();
}

fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    [&open.repeat(depth), inner, &close.repeat(depth)].concat()
}

/// Repeats the text with each `#` replaced by 1, 2 and so on.
fn numbered(text: &str, count: usize) -> String {
    (1..=count).map(|it| text.replace('#', &it.to_string())).collect()
}

const RECURSIVE_OPTION: &str = "import 'google/protobuf/descriptor.proto';
    message R { optional R r = 1; optional string s = 2; }
    extend google.protobuf.MessageOptions { optional R o = 5000; }";

#[test]
fn the_deepest_schemas_are_printed_in_every_style() {
    on_small_stack(|| {
        let long = "é€".repeat(10_000);
        for (option, depth) in [
            ("(o).s = ''".to_owned(), 31),
            (format!("(o) = {{ {} }}", nested("r <", "", ">", 38)), 1),
            (format!("(o){} = {{ {} }}", ".r".repeat(39), nested("r {", "", "}", 8)), 31),
            (format!("(o){} = {{ {} }}", ".r".repeat(39), nested("r {", "", "}", 38)), 1),
            (format!("(o){} = 1", ".(o)".repeat(5_000)), 1),
            (format!("(o) = {{ s: '{long}' # {long}\n }} // {long}\n"), 1),
        ] {
            let parsed = schema(
                &(RECURSIVE_OPTION.to_owned()
                    + &nested("message M {", &format!("option {option};"), "}", depth)),
            );
            schema(&parsed.print(PrintStyle::Normalized));
            assert!(parsed.key(KeyLevel::Spelling).and(parsed.key(KeyLevel::Meaning)).is_some());
            assert!(!matches!(
                parse_with(&parsed.print(PrintStyle::Serialized), &[]),
                Err(SchemaError::Invalid(_))
            ));
        }
        let groups = schema(&format!("message M {{ {} }}", nested("optional group G = 1 {", "", "}", 30)));
        schema(&groups.print(PrintStyle::Serialized));
    });
}

#[test]
fn schemas_beyond_a_limit_are_rejected() {
    on_small_stack(|| {
        let message = |body: &str| format!("message M {{ {body} }}");
        let deep = (0..90).fold(Vec::new(), |inner, _| delimited(3, &inner));
        for (text, limit) in [
            (nested("message M {", "", "}", 32), "nest"),
            (format!("option (o) = {{ {} }};", nested("r <", "", ">", 50_000)), "40 levels"),
            (BASE64_STANDARD.encode(delimited(4, &deep)), "40 levels"),
            (BASE64_STANDARD.encode(delimited(4, &[]).repeat(70_000)), "62500 elements"),
            (";".repeat(250_001), "250000 tokens"),
            (
                message(&format!(
                    "extensions {} 999 to max [a = '{}'];",
                    numbered("#,", 900),
                    "x".repeat(900)
                )),
                "250000 tokens",
            ),
            (format!("extend {}a {{}}", "a . ".repeat(300)), "512 bytes in a name"),
            (nested(&format!("message {} {{", "M".repeat(200)), "", "}", 3), "512 bytes in a name"),
            (format!("package {}a;", "a.".repeat(32)), "32 parts"),
            (
                format!("package {}; enum E {{ {} }}", "p".repeat(500), numbered("V#=#;", 17_000)),
                "bytes of full names",
            ),
            (numbered("import '#';", 1001), "1000 imports without"),
            (message(&numbered("reserved #;", 2001)), "2000 reserved"),
            (message(&numbered("required bool f# = #;", 1025)), "1024 required"),
            (format!("option a = '{}';", "\u{1}".repeat(270_000)), "when it is printed"),
        ] {
            assert_contains(&rejection(&text), limit);
        }
    });
}

#[test]
fn declarations_are_counted_across_files() {
    let file = descriptor(&*schema(&format!("enum E {{ {} }}", numbered("V#=#;", 999))));
    let mut outliner = outline::Outliner::default();
    assert_eq!((0..200).position(|_| outliner.file(&mut file.clone(), false).is_err()), Some(100));
}

#[test]
fn import_chains_are_bounded_and_diamonds_are_cheap() {
    on_small_stack(|| {
        for (depth, is_accepted) in [(32, true), (400, false)] {
            let imports = |level: usize| {
                if level == 0 {
                    "import 'google/protobuf/api.proto';".to_owned()
                } else {
                    format!("import public 'a{level}'; import public 'b{level}';")
                }
            };
            let files: Vec<_> = (1..=depth)
                .flat_map(|level| ["a", "b"].map(|it| (format!("{it}{level}"), imports(level - 1))))
                .collect();
            let references: Vec<_> = files.iter().map(|it| (&*it.0, &*it.1)).collect();
            assert_eq!(parse_with(&imports(depth), &references).is_ok(), is_accepted);
        }
    });
}

#[test]
fn payloads_nest_to_the_limit() {
    on_small_stack(|| {
        let tree = &*proto3("import 'google/protobuf/any.proto'; import 'google/protobuf/struct.proto';
            message M { M m = 1; google.protobuf.Any any = 2; google.protobuf.Value v = 3; repeated M list = 4; }");
        let messages = |number, depth| (0..depth).fold(Vec::new(), |inner, _| delimited(number, &inner));
        // The two halves of each Any meet only when they are merged.
        let anys = |depth| {
            (0..depth).fold(Vec::new(), |inner, _| {
                [delimited(2, &delimited(1, b"t/M")), delimited(2, &delimited(2, &inner))].concat()
            })
        };
        assert_eq!(encode(tree, &decode(tree, &messages(1, 100)).unwrap()).unwrap(), messages(1, 100));
        decode(tree, &messages(4, 100)).unwrap();
        encode(tree, &decode(tree, &anys(50)).unwrap()).unwrap();
        decode(tree, &encode(tree, &format!("{{\"v\":{}}}", nested("[", "", "]", 49))).unwrap()).unwrap();
        for payload in [messages(1, 101), anys(500), vec![0x7b; 100_000]] {
            assert_contains(&decode(tree, &payload).unwrap_err(), "100 levels of nesting");
        }
        for depth in [126, 50_000] {
            encode(tree, &nested("{\"m\":", "{}", "}", depth)).unwrap_err();
            encode(tree, &format!("{{\"v\":{}}}", nested("{\"a\":", "1", "}", depth))).unwrap_err();
            encode(tree, &nested("{\"any\":", "{}", ",\"@type\":\"t/M\"}", depth)).unwrap_err();
            encode(tree, &format!("{{\"any\":{}}}", nested("{\"@type\":\"t/M\",\"any\":", "1", "}", depth)))
                .unwrap_err();
        }
    });
}

#[test]
fn conversions_are_bounded_in_memory_and_work() {
    let wide = &*proto3(&format!("message M {{ oneof o {{ {} }} }}", numbered("bool f# = #;", 2000)));
    assert_contains(&decode(wide, &[8; 10_000]).unwrap_err(), "work limit");
    let list = &*proto3(&format!(
        "message M {{ repeated M m = 1; repeated E e = 2; }} enum E {{ {} = 0; }}",
        "V".repeat(500)
    ));
    assert_contains(&decode(list, &[10, 0].repeat(200_000)).unwrap_err(), "bytes of memory");
    assert_contains(
        &encode(list, &format!("{{\"m\":[{}{{}}]}}", "{},".repeat(200_000))).unwrap_err(),
        "bytes of memory",
    );
    assert_contains(&decode(list, &delimited(2, &vec![0; 140_000])).unwrap_err(), "the JSON exceeds");
}

#[test]
fn converting_options_links_only_the_messages_that_they_can_contain() {
    let linked_again = |option_field: &str| {
        let parsed = proto3(&format!(
            "import 'google/protobuf/descriptor.proto'; message Unused {{ map<bool, bool> m = 1; }}
            message Scope {{ Unused u = 1; enum E {{ A = 0; }} message O {{ {option_field} }}
                extend google.protobuf.FileOptions {{ O o = 5000; }} }}"
        ));
        let parsed = (&*parsed as &dyn Any).downcast_ref::<ProtobufSchema>().unwrap();
        let tables = option_types::without_maps(&parsed.linked).unwrap()?;
        Some(["Scope.O.MEntry", "Unused"].map(|it| tables.named(it).is_some()))
    };
    assert_eq!(linked_again("E e = 1;"), None);
    assert_eq!(linked_again("map<bool, E> m = 1;"), Some([true, false]));
}

#[test]
fn a_decoded_file_is_equal_and_has_no_spare_capacity() {
    let file =
        source::parse_text("message M { oneof o { bool a = 1; } message N { optional M m = 1; } }").unwrap();
    let decoded = decode_file(&encode_file(file.clone())).unwrap();
    assert_eq!(decoded, file);
    let message = &decoded.message_type[0];
    assert_eq!(
        [
            decoded.message_type.capacity(),
            message.oneof_decl.capacity(),
            message.nested_type[0].field.capacity()
        ],
        [1; 3]
    );
}

#[test]
fn an_any_in_an_option_can_contain_every_message() {
    // Without a map of its own, the option would use the schema's tables, in which the entries of `V` have no order.
    for map in ["", "map<bool, bool> m = 2;"] {
        let parsed = proto3(&format!(
            "import 'google/protobuf/any.proto'; import 'google/protobuf/descriptor.proto';
            message V {{ map<bool, bool> m = 1; }} message O {{ google.protobuf.Any any = 1; {map} }}
            extend google.protobuf.FileOptions {{ O o = 5000; }}"
        ));
        let parsed = (&*parsed as &dyn Any).downcast_ref::<ProtobufSchema>().unwrap();
        let tables = option_types::without_maps(&parsed.linked).unwrap().unwrap();
        assert!(tables.named("V").unwrap().descriptor.get_field(1).unwrap().is_list());
    }
}
