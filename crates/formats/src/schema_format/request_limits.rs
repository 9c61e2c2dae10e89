//! The limits on a schema that a client sends. They are counted on the text, because a parser takes up to 2 kB for a few bytes of it.
//!
//! [`super::parse`] does not apply them, so that the larger schemas that a registry has stored keep loading.

use super::json_text::count_values;
use super::{SchemaError, SchemaSource, SchemaType, avro, check_bytes, protobuf};

const JSON_VALUES_MAX: usize = 100_000;
const DECLARATIONS_MAX: usize = 20_000;

/// Counts a schema together with its references. Invalid text can pass, because the parser rejects it early.
pub fn check_request_limits(schema_type: SchemaType, source: SchemaSource<'_>) -> Result<(), SchemaError> {
    check_bytes(source)?;
    let (count, limit, unit): (fn(&str) -> usize, _, _) = match schema_type {
        SchemaType::Avro => (avro::count_values, JSON_VALUES_MAX, "JSON values"),
        SchemaType::Json => (count_values, JSON_VALUES_MAX, "JSON values"),
        SchemaType::Protobuf => (protobuf::count_declarations, DECLARATIONS_MAX, "declarations"),
    };
    let mut total = 0;
    for text in source.references.iter().map(|it| &*it.text).chain([source.text]) {
        total += count(text.trim_start_matches('\u{feff}'));
        if total > limit {
            return Err(SchemaError::LimitExceeded(format!(
                "the schema and its references exceed the limit of {limit} {unit}"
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
}
