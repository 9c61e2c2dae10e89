//! Schema resolution.

use super::support_test::*;
use crate::schema_format::limits::{Budget, INCOMPATIBILITIES_MAX};
use crate::schema_format::schema::{CompatibilityPolicy, PrintStyle, SchemaError};

const INT: &str = r#""int""#;
const LONG: &str = r#""long""#;

fn problems(reader: &str, writer: &str) -> String {
    let found = compare(&*schema(reader), &*schema(writer)).unwrap();
    join(found.len(), &|at| format!("{}: {}", found[at].kind, found[at].description))
}

#[test]
fn a_new_nullable_field_needs_a_default() {
    let old = record("R", &[("a", INT)]);
    assert_eq!(problems(&record("R", &[("b", r#"["null","int"],"default":null"#), ("a", INT)]), &old), "");
    let new = record("R", &[("a", INT), ("b", r#"["null","int"]"#)]);
    assert!(
        problems(&new, &old).starts_with("READER_FIELD_MISSING_DEFAULT_VALUE: The field 'b' of record 'R'")
    );
    assert_eq!(problems(&old, &new), "");
}

#[test]
fn a_new_enum_symbol_is_not_forward_compatible() {
    let with = |rest| record("R", &[("e", &format!(r#"{{"type":"enum","name":"E","symbols":{rest}}}"#))]);
    let (old, new) = (with(r#"["A"]"#), with(r#"["B","A"]"#));
    assert_eq!(problems(&new, &old), "");
    let found = problems(&old, &new);
    assert!(found.starts_with("MISSING_ENUM_SYMBOLS: The field 'e'") && found.ends_with("'B'"), "{found}");
    assert_eq!(problems(&with(r#"["A"],"default":"A""#), &new), "");
}

#[test]
fn primitives_are_only_promoted() {
    let names = ["int", "long", "float", "double", "string", "bytes", "boolean", "null"]
        .map(|it| format!("\"{it}\""));
    for (read, reader) in names.iter().enumerate() {
        for (written, writer) in names.iter().enumerate() {
            let expected =
                read == written || written < read && read < 4 || matches!((read, written), (4, 5) | (5, 4));
            assert_eq!(problems(&array(reader), &array(writer)).is_empty(), expected, "{reader} {writer}");
        }
    }
}

#[test]
fn names_match_without_namespace_or_by_the_readers_alias() {
    let fixed = |name, rest| format!(r#"{{"type":"fixed","name":"{name}","size":{rest}}}"#);
    let (old, renamed) = (fixed("a.F", "4"), fixed("a.G", r#"4,"aliases":["F"]"#));
    assert_eq!(problems(&fixed("b.F", r#"4,"logicalType":"decimal","precision":3"#), &old), "");
    assert_eq!(problems(&renamed, &old), "");
    assert!(problems(&old, &renamed).starts_with("NAME_MISMATCH"));
    assert!(problems(&fixed("a.F", "5"), &old).starts_with("FIXED_SIZE_MISMATCH"));

    let (old, renamed) = (record("R", &[("a", INT)]), record("R", &[("b", r#""int","aliases":["a"]"#)]));
    assert_eq!(problems(&renamed, &old), "");
    assert_ne!(problems(&old, &renamed), "");
}

#[test]
fn every_written_branch_must_be_readable() {
    assert_eq!(problems(r#"["null","long"]"#, INT), "");
    assert_eq!(problems(LONG, r#"["int","long"]"#), "");
    assert!(problems(INT, r#"["null","int"]"#).starts_with("TYPE_MISMATCH"));
    assert!(problems(r#"["null","int"]"#, r#"["long","null"]"#).starts_with("MISSING_UNION_BRANCH"));
    let (first, second) = (record("a.R", &[("x", INT)]), record("b.R", &[("y", INT)]));
    assert_eq!(problems(&format!("[{first},{second}]"), &format!("[{second},{first}]")), "");
}

#[test]
fn a_change_in_mutually_recursive_types_is_reported_once() {
    let with = |value| {
        let inner = record("B", &[("a", r#"["null","A","B"]"#), ("value", value)]);
        record("A", &[("b", &format!(r#"["null",{inner}]"#)), ("more", &array(r#""B""#))])
    };
    assert_eq!(problems(&with(LONG), &with(INT)), "");
    assert_eq!(
        problems(&with(INT), &with(LONG)),
        "TYPE_MISMATCH: The field 'value' of record 'B' has int in the reader's schema, which cannot read the writer's long"
    );
}

#[test]
fn a_long_chain_of_named_types_takes_linear_time_and_no_stack() {
    on_small_stack(|| {
        let [narrow, wide] =
            [INT, LONG].map(|leaf| parse_with(r#""T5000""#, &[&chain(5_000, leaf)], false).unwrap());
        assert_eq!(compare(&*wide, &*narrow), Ok(vec![]));
        assert_eq!(compare(&*narrow, &*wide).unwrap().len(), 1);
        let resolved = wide.print(PrintStyle::Resolved);
        assert_eq!(resolved.matches("record").count(), 5_001);
        assert!(wide.memory_bytes() > resolved.len());
        let result = wide.incompatibilities(&*narrow, CompatibilityPolicy::Strict, &mut Budget::new(10_000));
        assert!(matches!(result, Err(SchemaError::LimitExceeded(_))));
    });
}

#[test]
fn messages_and_pairs_are_limited() {
    assert_eq!(compare(&*schema(INT), &*schema(&chain(99, INT))).unwrap().len(), INCOMPATIBILITIES_MAX);
    // In two rings of coprime lengths, each type of one meets each type of the other.
    let [reader, writer] = [500, 501].map(|length| {
        let ring = join(length, &|at| {
            record(&format!("n{at}.R"), &[("a", &format!("\"n{}.R\"", (at + 1) % length))])
        });
        parse_with(r#""n0.R""#, &[&format!("[{ring}]")], false).unwrap()
    });
    assert!(compare(&*reader, &*writer).unwrap_err().to_string().contains("250000 pairs"));
}
