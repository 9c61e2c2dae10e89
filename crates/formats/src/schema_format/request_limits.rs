//! The limits on a schema that a client sends. They are counted on the text, because a parser takes up to 2 kB for a few bytes of it.
//!
//! [`super::parse`] does not apply them, so that the larger schemas that a registry has stored keep loading.

use super::json_text::count_values;
use super::{SchemaError, SchemaSource, SchemaType, avro, check_bytes, protobuf};

const JSON_VALUES_MAX: usize = 100_000;
const DECLARATIONS_MAX: usize = 20_000;
/// The `Bundle` of FHIR R4 and its 149 imports have 24,000. Files are parsed one at a time, and an import keeps only its outline.
const DECLARATIONS_WITH_REFERENCES_MAX: usize = 30_000;

/// Counts a schema together with its references. Invalid text can pass, because the parser rejects it early.
pub fn check_request_limits(schema_type: SchemaType, source: SchemaSource<'_>) -> Result<(), SchemaError> {
    check_bytes(source)?;
    let (count, file_limit, limit, unit): (fn(&str) -> usize, _, _, _) = match schema_type {
        SchemaType::Avro => (avro::count_values, JSON_VALUES_MAX, JSON_VALUES_MAX, "JSON values"),
        SchemaType::Json => (count_values, JSON_VALUES_MAX, JSON_VALUES_MAX, "JSON values"),
        SchemaType::Protobuf => {
            (protobuf::count_declarations, DECLARATIONS_MAX, DECLARATIONS_WITH_REFERENCES_MAX, "declarations")
        }
    };
    let mut total = 0;
    for text in source.references.iter().map(|it| &*it.text).chain([source.text]) {
        let in_file = count(text.trim_start_matches('\u{feff}'));
        total += in_file;
        if total > limit {
            return Err(SchemaError::LimitExceeded(format!(
                "the schema and its references exceed the limit of {limit} {unit}"
            )));
        }
        if in_file > file_limit {
            return Err(SchemaError::LimitExceeded(format!(
                "the schema or one of its references exceeds the limit of {file_limit} {unit} in a file"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema_format::ReferencedSchema;

    #[test]
    fn comments_and_strings_neither_count_nor_hide_what_follows() {
        assert_eq!(count_values(r#"{"a,\"[": [1, {}, []], "b": null}"#), 6);
        assert_eq!(avro::count_values("/* \" */ [1, // [,\n 2]"), 3);
        let text = "option a = ';{'; // {\rmessage M { /* ' */ map<bool, M> m = 1 [b = 1, c = 2]; }";
        assert_eq!(protobuf::count_declarations(text), 8);
    }

    #[test]
    fn references_count_towards_the_limit() {
        let text = "0,".repeat(JSON_VALUES_MAX - 2) + "0";
        let references = [ReferencedSchema { name: "r".into(), text: format!("[{text}]").into() }];
        let check = |text, references| {
            check_request_limits(SchemaType::Json, SchemaSource { text, references, is_stored: false })
        };
        assert_eq!(check(&references[0].text, &[]), Ok(()));
        assert!(matches!(check("true", &references), Err(SchemaError::LimitExceeded(_))));
    }

    #[test]
    fn protobuf_has_a_limit_for_each_file_and_a_larger_one_for_all() {
        let check = |own: usize, referenced: usize| {
            let [text, referenced] = [own, referenced].map(|it| "message M {}".repeat(it));
            let references = [ReferencedSchema { name: "r".into(), text: referenced.into() }];
            let source = SchemaSource { text: &text, references: &references, is_stored: false };
            check_request_limits(SchemaType::Protobuf, source).map_err(|it| it.to_string())
        };
        assert_eq!(check(20_000, 10_000), Ok(()));
        assert_eq!(check(10_000, 20_000), Ok(()));
        assert!(check(10_001, 20_000).unwrap_err().contains("30000 declarations"));
        assert!(check(20_001, 1).unwrap_err().contains("20000 declarations in a file"));
        assert!(check(1, 20_001).unwrap_err().contains("20000 declarations in a file"));
    }
}
