//! Reads one file, as `.proto` text or as a base64 `FileDescriptorProto`, without resolving any name.

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;

use super::{builtin, check_limit, invalid, literal, repair, wire};
use crate::schema_format::{Budget, SchemaError};

const TOKENS_MAX: usize = 250_000;
/// The parser of option values recurses without a limit of its own.
pub(super) const BRACKET_DEPTH_MAX: usize = 40;
pub(super) const NAME_BYTES_MAX: usize = 512;
const NO_EDITIONS: &str = "Protobuf editions are not supported: use the syntax proto2 or proto3";

/// Every declaration has a `;` or a brace, so `.proto` text is never base64.
pub(super) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim().trim_end_matches('=').replace(['\r', '\n'], "");
    BASE64_STANDARD_NO_PAD.decode(text).ok().filter(|it| !it.is_empty())
}

/// Each statement, block, option and item of a list counts once. A map also declares a message with two fields.
pub(in crate::schema_format) fn count_declarations(text: &str) -> usize {
    if let Some(descriptor) = decode_base64(text) {
        // The file itself is one of the messages.
        return count_descriptor(&descriptor).map_or(0, |it| it.messages as usize - 1);
    }
    let weight = |word: &str| match word {
        ";" | "{" | "[" | "," => 1,
        "<" => 2,
        _ => 0,
    };
    prepare_text(text).map_or(0, |text| words(&text).map(weight).sum())
}

fn malformed(cause: String) -> SchemaError {
    invalid(&format!("the schema is neither .proto text nor a base64 FileDescriptorProto: {cause}"))
}

fn count_descriptor(bytes: &[u8]) -> Result<wire::Counts, SchemaError> {
    let (tables, message) = builtin::descriptor_message("google.protobuf.FileDescriptorProto")?;
    wire::validate(tables, message, bytes, &mut Budget::for_payload(bytes.len()))
        .map_err(|it| malformed(it.to_string()))
}

/// The result lacks custom options, which prost's types cannot hold.
pub(super) fn parse_descriptor(bytes: &[u8]) -> Result<FileDescriptorProto, SchemaError> {
    let counts = count_descriptor(bytes)?;
    check_limit(counts.depth, BRACKET_DEPTH_MAX, "levels of nesting")?;
    check_limit(counts.messages as usize, TOKENS_MAX / 4, "elements in a descriptor")?;
    let file = FileDescriptorProto::decode(bytes).map_err(|it| malformed(it.to_string()))?;
    if file == FileDescriptorProto::default() {
        return Err(malformed("it declares nothing".to_owned()));
    }
    match file.syntax() {
        "" | "proto2" | "proto3" => Ok(FileDescriptorProto { source_code_info: None, ..file }),
        _ => Err(invalid(NO_EDITIONS)),
    }
}

pub(super) fn parse_text(text: &str) -> Result<FileDescriptorProto, SchemaError> {
    let text = prepare_text(text)?;
    match text.trim_start() {
        "" => return Err(invalid("the schema is empty")),
        start if start.starts_with("edition") => return Err(invalid(NO_EDITIONS)),
        _ => {}
    }
    let file = protox_parse::parse("", &text).map_err(|error| {
        let before = error.span().and_then(|it| text.get(..it.start)).unwrap_or(&text);
        let column = before.chars().rev().take_while(|&c| c != '\n').count() + 1;
        invalid(&format!("line {}, column {column}: {error}", before.matches('\n').count() + 1))
    })?;
    // prost-reflect would scan all source locations for each error.
    Ok(FileDescriptorProto { source_code_info: None, ..file })
}

/// Also accepts what other registries do. Returns whether the text needed a repair.
pub(super) fn parse_leniently(text: &str) -> Result<(FileDescriptorProto, bool), SchemaError> {
    match parse_text(text) {
        Err(error @ SchemaError::Invalid(_)) => match parse_text(&repair::repair(&prepare_text(text)?)?) {
            Err(SchemaError::Invalid(_)) => Err(error),
            repaired => Ok((repaired?, true)),
        },
        parsed => Ok((parsed?, false)),
    }
}

/// Splits text without comments into strings, punctuation and words. A word is a whole dotted name or signed number.
pub(super) fn words(mut text: &str) -> impl Iterator<Item = &str> {
    let is_part = |c: char| is_word(c) || matches!(c, '.' | '-' | '+');
    std::iter::from_fn(move || {
        text = text.trim_start();
        let length = match text.chars().next()? {
            '"' | '\'' => literal::quoted_len(text),
            first if is_part(first) => text.find(|c| !is_part(c)).unwrap_or(text.len()),
            first => first.len_utf8(),
        };
        let word;
        (word, text) = text.split_at(length);
        Some(word)
    })
}

/// Checks the limits, and returns the text with LF line ends, blank comments and ASCII strings. An unoptimised lexer
/// can recurse for each character beyond ASCII.
pub(super) fn prepare_text(text: &str) -> Result<String, SchemaError> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    let mut out = String::with_capacity(text.len());
    let mut limits = TokenLimits::default();
    let mut rest = text.as_str();
    while let Some(first) = rest.chars().next() {
        let token;
        (token, rest) = rest.split_at(token_len(first, rest)?);
        if first == '#' {
            // The parser knows where such a comment is allowed.
            out.push('#');
        } else if first.is_whitespace() || (first == '/' && token.len() > 1) {
            out.extend(token.chars().map(|c| if c == '\n' { c } else { ' ' }));
        } else {
            if token == "["
                && limits.extensions.as_ref().is_some_and(|it| !it.is_in_options && !it.range_has_end)
            {
                // Unlike protoc, the parser accepts options only after a range with an end.
                out.extend([" to ", limits.previous]);
            }
            limits.count(token)?;
            literal::push_ascii(&mut out, token);
        }
    }
    Ok(out)
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

pub(super) fn token_len(first: char, text: &str) -> Result<usize, SchemaError> {
    Ok(match text.as_bytes() {
        [b'/', b'*', ..] => text[2..].find("*/").ok_or_else(|| invalid("a /* comment has no end"))? + 4,
        [b'/', b'/', ..] | [b'#', ..] => text.find('\n').unwrap_or(text.len()),
        [b'"' | b'\'', ..] => literal::quoted_len(text),
        _ if is_word(first) => text.find(|c| !is_word(c)).unwrap_or(text.len()),
        _ => first.len_utf8(),
    })
}

#[derive(Default)]
struct TokenLimits<'a> {
    previous: &'a str,
    tokens: usize,
    braces: usize,
    angles: usize,
    /// The length of the current dotted name. The parser copies the name of an extended message for each field.
    name_bytes: usize,
    extensions: Option<ExtensionsStatement>,
}

/// The parser copies the options of `extensions 1, 2 to 3 [...]` for each range.
struct ExtensionsStatement {
    braces: usize,
    copies: usize,
    range_has_end: bool,
    is_in_options: bool,
}

impl<'a> TokenLimits<'a> {
    fn count(&mut self, token: &'a str) -> Result<(), SchemaError> {
        match token {
            "{" => self.braces += 1,
            "}" => self.braces = self.braces.saturating_sub(1),
            "<" => self.angles += 1,
            ">" => self.angles = self.angles.saturating_sub(1),
            _ if token == "." || self.previous == "." => self.name_bytes += token.len(),
            _ if token.starts_with(is_word) => self.name_bytes = token.len(),
            _ => self.name_bytes = 0,
        }
        match &mut self.extensions {
            Some(it) if self.braces < it.braces || (self.braces == it.braces && token == ";") => {
                self.extensions = None
            }
            Some(it) if it.is_in_options => self.tokens += it.copies * token.len(),
            Some(it) if token == "," => (it.copies, it.range_has_end) = (it.copies + 1, false),
            Some(it) if token == "to" => it.range_has_end = true,
            Some(it) => it.is_in_options = token == "[",
            None if self.previous == "extensions"
                && token.starts_with(|c: char| c.is_ascii_digit() || c == '-') =>
            {
                self.extensions = Some(ExtensionsStatement {
                    braces: self.braces,
                    copies: 0,
                    range_has_end: false,
                    is_in_options: false,
                });
            }
            None => {}
        }
        self.previous = token;
        self.tokens += 1;
        check_limit(self.braces + self.angles, BRACKET_DEPTH_MAX, "levels of nesting")?;
        check_limit(self.name_bytes, NAME_BYTES_MAX, "bytes in a name")?;
        check_limit(self.tokens, TOKENS_MAX, "tokens in a file")
    }
}
