//! JSON that keeps the order of its keys and the spelling of its numbers, because a schema's identity depends on both.
//!
//! serde_json checks the syntax and reads the strings. Its own features for this would change every `Value` in the binary.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use serde::de::IgnoredAny;

use super::limits::SCHEMA_DEPTH_MAX;
use super::schema::SchemaError;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Json {
    Null,
    Bool(bool),
    /// The number as it was written.
    Number(Box<str>),
    String(String),
    Array(Vec<Json>),
    /// The members in their written order. As in Jackson, a repeated key keeps its first place and its last value.
    Object(Vec<(String, Json)>),
}

impl Json {
    /// Parses one value that is nested at most [`SCHEMA_DEPTH_MAX`] deep.
    pub(crate) fn parse(text: &str) -> Result<Json, SchemaError> {
        Json::parse_to_depth(text, SCHEMA_DEPTH_MAX)
    }

    pub(crate) fn parse_to_depth(text: &str, depth_max: usize) -> Result<Json, SchemaError> {
        let text = text.trim_start_matches('\u{feff}');
        check_syntax(text).map_err(|error| SchemaError::Invalid(format!("invalid JSON: {error}")))?;
        Ok(Tokens::new(text).value(0, depth_max)?.unwrap_or(Json::Null))
    }

    /// Finds a member of an object by a linear search.
    pub(crate) fn get(&self, key: &str) -> Option<&Json> {
        let Json::Object(members) = self else { return None };
        members.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        let Json::String(text) = self else { return None };
        Some(text)
    }

    /// Sorts the keys at every depth, in Java's order of strings.
    pub(crate) fn sort_keys(&mut self) {
        match self {
            Json::Array(items) => items.iter_mut().for_each(Json::sort_keys),
            Json::Object(members) => {
                members.sort_unstable_by(|a, b| a.0.encode_utf16().cmp(b.0.encode_utf16()));
                members.iter_mut().for_each(|(_, value)| value.sort_keys());
            }
            _ => {}
        }
    }

    /// Appends the value without whitespace.
    pub(crate) fn write(&self, out: &mut String) {
        match self {
            Json::Null => out.push_str("null"),
            Json::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Json::Number(text) => out.push_str(text),
            Json::String(text) => write_string(out, text),
            Json::Array(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { "," });
                    item.write(out);
                }
                out.push(']');
            }
            Json::Object(members) => {
                out.push('{');
                for (index, (key, value)) in members.iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { "," });
                    write_string(out, key);
                    out.push(':');
                    value.write(out);
                }
                out.push('}');
            }
        }
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = String::new();
        self.write(&mut out);
        f.write_str(&out)
    }
}

/// Prints `text` as [`Json::write`] does. A tree takes ten times the memory of the text, so it is built only if needed.
pub(super) fn compact(text: &str) -> Result<String, SchemaError> {
    compact_tokens(text).map_or_else(|| Ok(Json::parse(text)?.to_string()), Ok)
}

/// Returns `None` if the text is not strict JSON, is nested too deeply or repeats a key.
fn compact_tokens(text: &str) -> Option<String> {
    check_syntax(text).ok()?;
    let mut out = String::with_capacity(Tokens::new(text).map(str::len).sum());
    // Each open array or object has a list of where its keys are in `out`.
    let (mut open, mut previous) = (Vec::<Vec<(usize, usize)>>::new(), 0);
    for token in Tokens::new(text) {
        match token {
            "[" | "{" if open.len() == SCHEMA_DEPTH_MAX => return None,
            "[" | "{" => open.push(Vec::new()),
            ":" => open.last_mut()?.push((previous, out.len())),
            "]" | "}" => {
                let (mut keys, key) =
                    (open.pop()?, |&(start, end): &(usize, usize)| &out.as_bytes()[start..end]);
                keys.sort_unstable_by_key(key);
                if keys.array_windows().any(|[a, b]| key(a) == key(b)) {
                    return None;
                }
            }
            _ => {}
        }
        previous = out.len();
        if token.contains('\\') {
            write_string(&mut out, &serde_json::from_str::<String>(token).ok()?);
        } else {
            out.push_str(token);
        }
    }
    out.shrink_to_fit();
    Some(out)
}

/// Appends a string in quotes. The escapes are Jackson's, which has upper-case hex digits where serde_json has lower-case ones.
pub(crate) fn write_string(out: &mut String, mut text: &str) {
    out.push('"');
    while let Some(at) = text.bytes().position(|byte| byte < b' ' || byte == b'"' || byte == b'\\') {
        out.push_str(&text[..at]);
        match text.as_bytes()[at] {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            b'\n' => out.push_str("\\n"),
            b'\r' => out.push_str("\\r"),
            b'\t' => out.push_str("\\t"),
            0x08 => out.push_str("\\b"),
            0x0c => out.push_str("\\f"),
            byte => _ = write!(out, "\\u{byte:04X}"),
        }
        text = &text[at + 1..];
    }
    out.push_str(text);
    out.push('"');
}

/// Indents JSON by two spaces. Other text is returned as it is, and so is JSON that indentation would make far larger.
pub fn pretty(text: &str) -> String {
    if check_syntax(text).is_err() {
        return text.to_owned();
    }
    let (mut out, mut depth, mut previous) = (String::new(), 0, "");
    for token in Tokens::new(text) {
        let (is_first, is_end) = (matches!(previous, "[" | "{"), matches!(token, "]" | "}"));
        depth = depth + usize::from(is_first) - usize::from(is_end);
        if previous == "," || is_first != is_end {
            out.push('\n');
            out.extend(std::iter::repeat_n("  ", depth));
        }
        out.push_str(if token == ":" { ": " } else { token });
        if out.len() > 65_536 + 10 * text.len() {
            return text.to_owned();
        }
        previous = token;
    }
    out
}

/// The scalars, arrays and objects in JSON, without the keys.
pub fn count_values(text: &str) -> usize {
    Tokens::new(text).fold(0, |count: usize, token| match token {
        "]" | "}" | "," => count,
        ":" => count.saturating_sub(1),
        _ => count + 1,
    })
}

/// Parses JSON without the items of its arrays and the members of its nested objects, whose tree can take a hundred times their text.
pub fn top_level(text: &str) -> serde_json::Result<serde_json::Value> {
    check_syntax(text)?;
    let (kept_depth, mut depth) = (usize::from(text.trim_start().starts_with('{')), 0);
    let kept = Tokens::new(text).filter(|token| {
        depth -= usize::from(matches!(*token, "]" | "}"));
        let is_kept = depth <= kept_depth;
        depth += usize::from(matches!(*token, "[" | "{"));
        is_kept
    });
    serde_json::from_str(&kept.collect::<String>())
}

/// Neither recurses nor builds the value.
pub(super) fn check_syntax(text: &str) -> serde_json::Result<()> {
    serde_json::from_str::<IgnoredAny>(text).map(drop)
}

/// Splits JSON into punctuation and scalars. On other text the tokens are meaningless, but they end.
pub(super) struct Tokens<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Tokens<'a> {
        Tokens { text, rest: text }
    }

    /// Reads the next key or value of valid JSON, or the end of the enclosing array or object.
    fn value(&mut self, depth: usize, depth_max: usize) -> Result<Option<Json>, SchemaError> {
        let Some(token) = self.find(|token| !matches!(*token, "," | ":")) else { return Ok(None) };
        Ok(Some(match token {
            "]" | "}" => return Ok(None),
            "[" | "{" if depth == depth_max => {
                let message =
                    format!("the JSON is nested deeper than the limit of {depth} {}", self.line_and_column());
                return Err(SchemaError::LimitExceeded(message));
            }
            "[" => {
                // The default capacity is four items, which nested arrays of one item would keep.
                let mut items = Vec::with_capacity(1);
                while let Some(item) = self.value(depth + 1, depth_max)? {
                    items.push(item);
                }
                items.shrink_to_fit();
                Json::Array(items)
            }
            "{" => self.object(depth + 1, depth_max)?,
            "null" => Json::Null,
            "true" | "false" => Json::Bool(token == "true"),
            _ if token.starts_with('"') => Json::String(serde_json::from_str(token).map_err(|_| {
                SchemaError::Invalid(format!(
                    "invalid JSON: unpaired surrogate in the string {}",
                    self.line_and_column()
                ))
            })?),
            _ => Json::Number(token.into()),
        }))
    }

    fn object(&mut self, depth: usize, depth_max: usize) -> Result<Json, SchemaError> {
        let (mut members, mut indexes) = (Vec::<(String, Json)>::with_capacity(1), BTreeMap::new());
        while let Some(Json::String(key)) = self.value(depth, depth_max)?
            && let Some(value) = self.value(depth, depth_max)?
        {
            let index = *indexes.entry(key.clone()).or_insert(members.len());
            match members.get_mut(index) {
                Some(member) => member.1 = value,
                None => members.push((key, value)),
            }
        }
        Ok(Json::Object(members))
    }

    fn line_and_column(&self) -> String {
        let lines = self.text[..self.text.len() - self.rest.len()].rsplit('\n');
        format!("at line {} column {}", lines.clone().count(), lines.map(str::len).next().unwrap_or(0))
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let is_punctuation = |byte: &u8| matches!(byte, b'[' | b']' | b'{' | b'}' | b',' | b':');
        let text = self.rest.trim_ascii_start();
        let bytes = text.as_bytes();
        let mut end = 1;
        if *bytes.first()? == b'"' {
            while end < bytes.len() && bytes[end] != b'"' {
                end += if bytes[end] == b'\\' { 2 } else { 1 };
            }
            end += 1;
        } else if !is_punctuation(&bytes[0]) {
            end = bytes
                .iter()
                .position(|it| is_punctuation(it) || it.is_ascii_whitespace())
                .unwrap_or(bytes.len());
        }
        let (token, rest) = text.split_at_checked(end)?;
        self.rest = rest;
        Some(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printing_keeps_key_order_and_number_spelling() {
        let text = "\u{feff}{ \"b\": 0,\r\n\t\"a\": {\"z\": \"\\u00e9\\/\\u001f\\\\\", \"y\": [ ]}, \"b\": [1.50, -0, 1e999, null, true] }";
        let mut json = Json::parse(text).unwrap();
        assert_eq!(json.to_string(), r#"{"b":[1.50,-0,1e999,null,true],"a":{"z":"é/\u001F\\","y":[]}}"#);
        json.sort_keys();
        assert_eq!(json.to_string(), r#"{"a":{"y":[],"z":"é/\u001F\\"},"b":[1.50,-0,1e999,null,true]}"#);
    }

    #[test]
    fn compacting_equals_printing_the_tree() {
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        for (text, needs_tree) in [
            (r#" {"b": [1.50, -0, {"b": null}], "a": {"b": "\u00e9\/\u001f\\:", "": [ ]}} "#, false),
            (r#"{"c":1,"a":{"x":2},"c":3}"#, true),
            (r#"[{"a":1,"\u0061":2}]"#, true),
            (r#"["\ud800"]"#, true),
            ("[\"\t\"]", true),
            ("{} 1", true),
            ("\u{feff}1", true),
            (&nested(SCHEMA_DEPTH_MAX), false),
            (&nested(SCHEMA_DEPTH_MAX + 1), true),
        ] {
            assert_eq!(compact(text), Json::parse(text).map(|it| it.to_string()), "{text}");
            assert_eq!(compact_tokens(text).is_none(), needs_tree, "{text}");
        }
    }

    #[test]
    fn errors_have_a_line_and_a_column() {
        for (text, position) in [
            ("{\n\"a\" 1}", "line 2 column 5"),
            ("1 2", "line 1 column 3"),
            ("[\n\"\\ud800\"]", "line 2 column 8"),
        ] {
            let error = Json::parse(text).unwrap_err().to_string();
            assert!(error.ends_with(position), "{error}");
        }
    }

    #[test]
    fn nesting_is_limited() {
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        assert!(Json::parse(&nested(SCHEMA_DEPTH_MAX)).is_ok());
        for depth in [SCHEMA_DEPTH_MAX + 1, 100_000] {
            assert!(matches!(Json::parse(&nested(depth)), Err(SchemaError::LimitExceeded(_))));
        }
        assert_eq!(pretty(&nested(1_000)), nested(1_000));
    }

    #[test]
    fn the_top_level_has_empty_arrays_and_objects() {
        let object = top_level(r#" {"a": "[", "b": [1, {"c": 2}], "d": {"e": []}}"#).unwrap();
        assert_eq!(object, serde_json::json!({"a": "[", "b": [], "d": {}}));
        assert_eq!(top_level("[1, [2]]").unwrap(), serde_json::json!([]));
        assert!(top_level("[1, [2,]]").is_err());
    }

    #[test]
    fn only_json_is_indented() {
        let value = serde_json::json!({"a": [1, {}, [], {"b": "[\":,"}], "c": null});
        assert_eq!(pretty(&value.to_string()), format!("{value:#}"));
        assert_eq!(pretty("message A { }"), "message A { }");
    }

    proptest::proptest! {
        #[test]
        fn strings_round_trip(text in "(?s)(.|[\\x00-\\x22\\\\])*") {
            let json = Json::Object(vec![(text.clone(), Json::String(text))]);
            assert_eq!(Json::parse(&pretty(&json.to_string())), Ok(json));
        }
    }
}
