//! The words for rules and fields in errors.

use super::graph::{Bound, Keyword};
use super::value::{ARRAY, INTEGER, NUMBER, OBJECT, STRING, TYPE_NAMES, Types, Value};

const QUOTED_CHARS_MAX: usize = 200;

/// Shortens foreign text, and escapes what a terminal or a log would interpret.
pub(super) fn escaped(text: &str) -> String {
    let mut out = String::new();
    for (index, character) in text.chars().enumerate() {
        match character {
            _ if index == QUOTED_CHARS_MAX => return out + "...",
            ' '..='~' => out.push(character),
            _ => out.extend(character.escape_debug()),
        }
    }
    out
}

/// Joins the parts of a path such as `items[2].price`.
pub(super) fn join_path(outer: &str, inner: &str) -> String {
    let separator = if outer.is_empty() || inner.is_empty() || inner.starts_with('[') { "" } else { "." };
    escaped(&[&escaped(outer), separator, &escaped(inner)].concat())
}

/// The path from `root` to a value within it.
pub(super) fn path_to(root: &Value<'_>, target: &Value<'_>) -> Option<String> {
    if root.address() == target.address() {
        return Some(String::new());
    }
    let in_item = |(index, item)| path_to(item, target).map(|rest| join_path(&format!("[{index}]"), &rest));
    let in_member =
        root.members().iter().find_map(|(name, value)| Some(join_path(name, &path_to(value, target)?)));
    in_member.or_else(|| root.items().iter().enumerate().find_map(in_item))
}

pub(super) fn type_names(types: Types) -> String {
    let is_named = |bits| match bits {
        INTEGER => types & NUMBER == INTEGER,
        _ => types & bits & !INTEGER != 0,
    };
    Vec::from_iter(TYPE_NAMES.iter().filter(|it| is_named(it.1)).map(|it| it.0)).join(" or ")
}

/// Names a value of a schema. Values of payloads are never quoted.
pub(super) fn constant(value: &Value<'_>) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => format!("'{}'", escaped(text)),
        _ => format!("a constant {}", type_names(value.type_bit())),
    }
}

/// What a keyword asks for, as the object of "expected".
pub(super) fn expectation(keyword: &Keyword) -> String {
    match keyword {
        Keyword::Type(0) => "no value".to_owned(),
        Keyword::Type(types) => type_names(*types),
        Keyword::Enum(values) if values.len() == 1 => constant(&values[0]),
        Keyword::Enum(values) => format!("one of the {} values of the enum", values.len()),
        Keyword::Bound(Bound { types, limit, is_upper, is_exclusive }) => {
            let relation = [["at least", "more than"], ["at most", "less than"]][usize::from(*is_upper)]
                [usize::from(*is_exclusive)];
            let measure = match *types {
                NUMBER => "",
                OBJECT => "a property count of ",
                _ => "a length of ",
            };
            format!("{measure}{relation} {limit}")
        }
        Keyword::MultipleOf(divisor) => format!("a multiple of {divisor}"),
        Keyword::Pattern(pattern) => format!("a match of the pattern '{}'", escaped(&pattern.source)),
        Keyword::Required(_) => "a value for the required property".to_owned(),
        Keyword::PropertyNames => "a name that matches propertyNames".to_owned(),
        Keyword::Contains { min, max: usize::MAX, .. } => {
            format!("at least {min} of the items to match 'contains'")
        }
        Keyword::Contains { min, max, .. } => format!("{min} to {max} of the items to match 'contains'"),
        Keyword::UniqueItems => "unique items".to_owned(),
        Keyword::AnyOf => "a match of an alternative of anyOf".to_owned(),
        Keyword::OneOf => "a match of exactly one alternative of oneOf".to_owned(),
        Keyword::Not => "no match of the schema under 'not'".to_owned(),
        Keyword::Unevaluated(ARRAY) => "a match of unevaluatedItems".to_owned(),
        Keyword::Unevaluated(_) => "a match of unevaluatedProperties".to_owned(),
        Keyword::UncheckedReference(reference) => format!("a match of '{}'", escaped(reference)),
        Keyword::Properties { .. }
        | Keyword::Dependency(_)
        | Keyword::Items { .. }
        | Keyword::AllOf
        | Keyword::If => "a match of its subschemas".to_owned(),
    }
}

/// The `errorType` for a reader's keyword that the writer lacks, or has with another value.
pub(super) fn error_type(keyword: &Keyword, is_added: bool) -> &'static str {
    let (added, changed) = match keyword {
        Keyword::Bound(bound) => match (bound.types, bound.is_upper) {
            (STRING, true) => ("MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"),
            (STRING, false) => ("MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"),
            (ARRAY, true) => ("MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"),
            (ARRAY, false) => ("MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"),
            (OBJECT, true) => ("MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"),
            (OBJECT, false) => ("MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"),
            (_, true) => ("MAXIMUM_ADDED", "MAXIMUM_DECREASED"),
            (_, false) => ("MINIMUM_ADDED", "MINIMUM_INCREASED"),
        },
        Keyword::MultipleOf(_) => ("MULTIPLE_OF_ADDED", "MULTIPLE_OF_CHANGED"),
        Keyword::Pattern(_) => ("PATTERN_ADDED", "PATTERN_CHANGED"),
        Keyword::Type(_) => return "TYPE_CHANGED",
        Keyword::Enum(_) => return "ENUM_ARRAY_NARROWED",
        Keyword::Required(_) => return "REQUIRED_ATTRIBUTE_ADDED",
        Keyword::UniqueItems => return "UNIQUE_ITEMS_ADDED",
        Keyword::AnyOf | Keyword::OneOf => return "SUM_TYPE_NARROWED",
        Keyword::Not => return "NOT_TYPE_EXTENDED",
        _ => ("CONSTRAINT_ADDED", "CONSTRAINT_CHANGED"),
    };
    if is_added { added } else { changed }
}
