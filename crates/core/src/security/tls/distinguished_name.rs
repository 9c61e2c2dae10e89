//! Formats an X.500 name as Java's `X500Principal.getName()` does. ACLs and mapping rules are written against that form.

use std::fmt::Write as _;

use super::ber::{self, Element, Reader};

/// The attributes that have a keyword in RFC 2253. Any other, such as an email address, appears as its OID and its encoding in hex.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

const UTF8_STRING: u8 = 0x0c;
const PRINTABLE_STRING: u8 = 0x13;
const T61_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
const GENERAL_STRING: u8 = 0x1b;
const BMP_STRING: u8 = 0x1e;

/// Formats the DER encoding of a name.
pub(super) fn format(der: &[u8]) -> Result<String, String> {
    let mut names = Reader::new(der).enter(ber::SEQUENCE)?;
    let mut parts = Vec::new();
    while !names.is_empty() {
        let mut attributes = names.enter(ber::SET)?;
        let mut texts = Vec::new();
        while !attributes.is_empty() {
            let mut attribute = attributes.enter(ber::SEQUENCE)?;
            texts.push(format_attribute(&attribute.oid()?, attribute.any()?));
        }
        parts.push(texts.join("+"));
    }
    parts.reverse();
    Ok(parts.join(","))
}

fn format_attribute(oid: &str, value: Element<'_>) -> String {
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let Some(keyword) = keyword
        && let Some(text) = decode(value)
    {
        return format!("{keyword}={}", escape(&text));
    }
    let mut text = format!("{}=#", keyword.unwrap_or(oid));
    for byte in value.encoding {
        let _ = write!(text, "{byte:02x}");
    }
    text
}

/// Invalid text is not replaced, because two different names would then be the same principal.
fn decode(value: Element<'_>) -> Option<String> {
    match value.tag {
        UTF8_STRING | PRINTABLE_STRING | IA5_STRING | GENERAL_STRING => {
            String::from_utf8(value.content.to_vec()).ok()
        }
        T61_STRING => Some(value.content.iter().copied().map(char::from).collect()),
        BMP_STRING => {
            let (units, []) = value.content.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok()
        }
        _ => None,
    }
}

fn escape(text: &str) -> String {
    const BLANK: [char; 2] = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(BLANK).len()..text.trim_end_matches(BLANK).len();
    let mut escaped = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        if c == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}
