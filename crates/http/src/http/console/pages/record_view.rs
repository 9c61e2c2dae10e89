//! Shows the bytes of a record as JSON, text, a number or hex, truncated to what a page can hold.

use std::fmt::Write as _;

use askama::Template;

use super::record_numbers::{Reading, hex, is_binary, readings};
use super::record_search::decode_escapes;
use super::text::{self, Url, is_hidden};
use super::view::{Span, Tone};
use crate::admin::record::conversion::Decoded;
use crate::admin::record::{StoredRecord, TxnStatus};
use crate::types::{Ms, Offset, TopicPartition};

/// The bytes of a key or a value in the summary line of a record.
const SUMMARY_BYTES: usize = 160;
/// Hex up to this length is never clipped in a summary if it begins with zeros, as a windowed numeric key of Kafka Streams does.
const UNCLIPPED_BYTES_MAX: usize = 20;
/// Deeper levels of JSON are not indented further, because indentation grows with the square of the depth.
const INDENT_LEVELS_MAX: usize = 12;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Text,
    Hex,
}

impl Format {
    /// `None` leaves the choice to each value.
    pub(super) fn parse(name: &str) -> Option<Format> {
        [Format::Json, Format::Text, Format::Hex].into_iter().find(|it| it.name().eq_ignore_ascii_case(name))
    }

    /// Text and hex show the stored bytes of a record that has a schema.
    pub(super) fn decodes(wanted: Option<Format>) -> bool {
        matches!(wanted, None | Some(Format::Json))
    }

    fn name(self) -> &'static str {
        match self {
            Format::Json => "JSON",
            Format::Text => "text",
            Format::Hex => "hex",
        }
    }
}

/// Text in runs that each have a class.
#[derive(Default, Template)]
#[template(path = "runs.html")]
pub(super) struct Runs {
    runs: Vec<(&'static str, String)>,
}

impl askama::filters::HtmlSafe for Runs {}

impl Runs {
    fn run(&mut self, class: &'static str) -> &mut String {
        if self.runs.last().is_none_or(|(last, _)| *last != class) {
            self.runs.push((class, String::new()));
        }
        let last = self.runs.len() - 1;
        &mut self.runs[last].1
    }

    /// Hidden characters and invalid UTF-8 become marked escapes. `kept` lists the control characters that stay.
    pub(super) fn push(&mut self, class: &'static str, bytes: &[u8], kept: &[char]) {
        for chunk in bytes.utf8_chunks() {
            for c in chunk.valid().chars() {
                match is_hidden(c) && !kept.contains(&c) {
                    true => self.run("escape").extend(c.escape_default()),
                    false => self.run(class).push(c),
                }
            }
            if !chunk.invalid().is_empty() {
                self.run("escape").extend(chunk.invalid().escape_ascii().map(char::from));
            }
        }
    }

    /// Indents JSON without parsing it, so numbers, key order and duplicate keys stay as they were written.
    fn push_json(&mut self, json: &[u8]) {
        let (mut rest, mut depth, mut previous) = (json.trim_ascii_start(), 0usize, 0);
        while let Some(&first) = rest.first() {
            let (token, after) = rest.split_at(json_token_length(rest));
            rest = after.trim_ascii_start();
            let (closes, has_opened) = (b"}]".contains(&first), b"{[".contains(&previous));
            depth = (depth + usize::from(has_opened)).saturating_sub(closes.into());
            if closes != has_opened || previous == b',' {
                _ = write!(self.run(""), "\n{:1$}", "", 2 * depth.min(INDENT_LEVELS_MAX));
            } else if previous == b':' {
                self.run("").push(' ');
            }
            let class = match first {
                b'"' if rest.starts_with(b":") => "json-key",
                b'"' | b'{' | b'}' | b'[' | b']' | b',' | b':' => "",
                _ => "json-literal",
            };
            self.push(class, &decode_escapes(token), &[]);
            previous = first;
        }
    }

    fn push_reading(&mut self, reading: &Reading) {
        self.run("unclipped").push_str(&reading.number);
        self.run("muted").push_str(reading.suffix);
    }

    fn push_hex(&mut self, bytes: &[u8]) {
        let out = self.run("");
        for (line, chunk) in bytes.chunks(16).enumerate() {
            let printable = chunk.iter().map(|&it| if matches!(it, b' '..=b'~') { it as char } else { '.' });
            _ = writeln!(out, "{:06x}  {:47}  {}", 16 * line, hex(chunk), printable.collect::<String>());
        }
    }
}

/// The length of the token with which `json` begins. It is not 0 unless `json` is empty.
fn json_token_length(json: &[u8]) -> usize {
    let is_delimiter = |byte: &u8| b"{}[],:\"".contains(byte) || byte.is_ascii_whitespace();
    if let [b'"', text @ ..] = json {
        let mut is_escaped = false;
        let is_end = |byte: &u8| {
            let is_end = !is_escaped && *byte == b'"';
            is_escaped = !is_escaped && *byte == b'\\';
            is_end
        };
        return text.iter().position(is_end).map_or(json.len(), |end| end + 2);
    }
    json.iter().position(is_delimiter).map_or(json.len(), |end| end.max(1))
}

/// At most `bytes_max` bytes, which do not end within a character.
fn prefix(bytes: &[u8], bytes_max: usize) -> &[u8] {
    let is_boundary = |at: &usize| bytes.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    let end = bytes.len().min(bytes_max);
    &bytes[..(end.saturating_sub(3)..=end).rev().find(is_boundary).unwrap_or(end)]
}

/// The beginning of a key, a value or a header.
struct Excerpt {
    bytes: Vec<u8>,
    /// `None` for null.
    length: Option<usize>,
    /// The stored size and the schema if `bytes` are decoded JSON, or why a part with a schema id is not decoded.
    decoding: Option<Result<String, String>>,
}

impl Excerpt {
    fn new(bytes: Option<&[u8]>, bytes_max: usize) -> Excerpt {
        Excerpt {
            bytes: prefix(bytes.unwrap_or_default(), bytes_max).to_vec(),
            length: bytes.map(<[u8]>::len),
            decoding: None,
        }
    }

    fn decoded(stored: Option<&[u8]>, decoded: &Decoded, bytes_max: usize) -> Excerpt {
        let decoding = match decoded {
            Decoded::Json(_, label) => {
                let id = label.id.map(|id| id.to_string()).or_else(|| label.guid.clone()).unwrap_or_default();
                let name =
                    label.name.as_ref().map_or_else(String::new, |it| format!(" ({})", text::visible(it)));
                let size = text::size(stored.unwrap_or_default().len() as u64);
                // A 64-bit integer can begin with the id of a schema that happens to decode the rest.
                let number = stored.and_then(|it| readings(it).into_iter().next());
                let number = number.map(|it| format!(". Without a schema, it is {}{}", it.number, it.suffix));
                let number = number.unwrap_or_default();
                Some(Ok(format!("{size}, decoded with {} schema {id}{name}{number}", label.schema_type)))
            }
            // Every small 64-bit integer begins like a record with the schema id 0.
            Decoded::Failed(_) if matches!(stored, Some([0, 0, 0, 0, 0, _, _, _])) => None,
            Decoded::Failed(why) => Some(Err(text::visible(why))),
            Decoded::Skipped | Decoded::NoSchemaId => None,
        };
        Excerpt { decoding, ..Excerpt::new(decoded.json().map(str::as_bytes).or(stored), bytes_max) }
    }

    fn is_truncated(&self) -> bool {
        self.length.is_some_and(|length| length > self.bytes.len())
    }

    fn is_json(&self) -> bool {
        let parsed = serde_json::from_slice::<serde_json::Value>(&self.bytes);
        parsed.map_or_else(|error| error.is_eof() && self.is_truncated(), |_| true)
    }

    fn readings(&self) -> Vec<Reading> {
        if self.is_truncated() { Vec::new() } else { readings(&self.bytes) }
    }

    fn format(&self, wanted: Option<Format>) -> Format {
        match wanted {
            None if is_binary(&self.bytes) => Format::Hex,
            None if matches!(self.bytes.trim_ascii_start(), [b'{' | b'[', ..]) && self.is_json() => {
                Format::Json
            }
            Some(Format::Json) if self.is_json() => Format::Json,
            Some(Format::Hex) => Format::Hex,
            _ => Format::Text,
        }
    }

    fn push_line(&self, out: &mut Runs, wanted: Option<Format>, bytes_max: usize) {
        let (shown, format) = (prefix(&self.bytes, bytes_max), self.format(wanted));
        match self.length {
            None => out.run("muted").push_str("null"),
            Some(0) => out.run("muted").push_str("empty"),
            _ if wanted.is_none()
                && let Some(reading) = self.readings().first() =>
            {
                out.push_reading(reading)
            }
            _ if format == Format::Hex => {
                let is_unclipped = shown.len() <= UNCLIPPED_BYTES_MAX && shown.starts_with(&[0, 0]);
                out.run(if is_unclipped { "unclipped" } else { "" }).push_str(&hex(shown))
            }
            _ if format == Format::Json => out.push("", &decode_escapes(shown), &[]),
            _ => out.push("", shown, &[]),
        }
        if self.length > Some(shown.len()) {
            out.run("muted").push('…');
        }
    }

    fn section(&self, title: &'static str, wanted: Option<Format>) -> Section {
        let (format, mut body) = (self.format(wanted), Runs::default());
        let Some(length) = self.length.filter(|length| *length > 0) else {
            self.push_line(&mut body, wanted, 0);
            return Section { title, note: String::new(), class: "text", body };
        };
        let readings = if format == Format::Hex { self.readings() } else { Vec::new() };
        for reading in &readings {
            body.push_reading(reading);
            body.run("").push('\n');
        }
        match format {
            Format::Json => body.push_json(&self.bytes),
            Format::Text => body.push("", &self.bytes, &['\n', '\t']),
            // A dump pads its line to 16 bytes, which would not fit on a phone.
            Format::Hex if !readings.is_empty() => body.run("").push_str(&hex(&self.bytes)),
            Format::Hex => body.push_hex(&self.bytes),
        }
        let mut note = match &self.decoding {
            Some(Ok(schema)) => schema.clone(),
            _ => format!("{}, {}", text::size(length as u64), format.name()),
        };
        if wanted.is_some_and(|wanted| wanted != format) {
            note += " (not valid JSON)";
        }
        if self.is_truncated() {
            _ = write!(note, ", truncated to the first {}", text::size(self.bytes.len() as u64));
        }
        if let Some(Err(why)) = &self.decoding {
            let lead = if readings.is_empty() { "Not" } else { "It may have a schema id, but is not" };
            _ = write!(note, ". {lead} decoded with {why}");
        }
        Section { title, note, class: if format == Format::Hex { "hex" } else { "text" }, body }
    }
}

struct Section {
    title: &'static str,
    note: String,
    class: &'static str,
    body: Runs,
}

/// As much of a record as a page shows.
#[derive(Template)]
#[template(path = "record.html")]
pub(super) struct RecordView {
    partition: TopicPartition,
    offset: Offset,
    timestamp: Ms,
    txn_status: TxnStatus,
    key: Excerpt,
    value: Excerpt,
    headers: Vec<[Excerpt; 2]>,
    header_count: usize,
    format: Option<Format>,
    /// True in a list, where a record is one line until it is opened.
    is_listed: bool,
}

impl askama::filters::HtmlSafe for RecordView {}

impl RecordView {
    pub(super) fn new(
        partition: &TopicPartition,
        record: &StoredRecord<'_>,
        decoded: &[Decoded; 2],
        format: Option<Format>,
        is_listed: bool,
    ) -> RecordView {
        let (bytes_max, headers_max) = if is_listed { (4 << 10, 20) } else { (256 << 10, 200) };
        let header = |(key, value)| [Some(key), value].map(|bytes| Excerpt::new(bytes, bytes_max / 32));
        let [key, value] =
            if Format::decodes(format) { decoded } else { &[Decoded::Skipped, Decoded::Skipped] };
        RecordView {
            partition: partition.clone(),
            offset: record.offset,
            timestamp: record.timestamp,
            txn_status: record.txn_status,
            key: Excerpt::decoded(record.key, key, bytes_max / 4),
            value: Excerpt::decoded(record.value, value, bytes_max),
            headers: record.headers.take(headers_max).map(header).collect(),
            header_count: record.headers.len(),
            format,
            is_listed,
        }
    }

    pub(super) fn time(&self) -> String {
        text::time(self.timestamp)
    }

    /// The badge and the explanation of a record that `read_committed` consumers do not receive.
    fn mark(&self) -> Option<(Span, &'static str)> {
        match self.txn_status {
            TxnStatus::NotTransactional | TxnStatus::Stable => None,
            TxnStatus::Aborted => Some((
                Span::badge(Tone::Bad, "Aborted"),
                "Its transaction was aborted, so read_committed consumers skip this record.",
            )),
            TxnStatus::Unstable => Some((
                Span::badge(Tone::Warning, "Pending"),
                "Its transaction or an earlier one was open when this record was read, so its outcome is unknown.",
            )),
        }
    }

    fn url(&self, path: &'static str) -> Url {
        Url::topic(path, &self.partition.topic)
            .with("partition", &self.partition.partition.to_string())
            .with("offset", &self.offset.to_string())
    }

    /// A key is rarely JSON, so asking for JSON leaves its format open.
    fn key_format(&self) -> Option<Format> {
        self.format.filter(|format| *format != Format::Json)
    }

    fn summary(&self) -> [Runs; 2] {
        [(&self.key, self.key_format()), (&self.value, self.format)].map(|(excerpt, format)| {
            let mut line = Runs::default();
            excerpt.push_line(&mut line, format, SUMMARY_BYTES);
            line
        })
    }

    fn sections(&self) -> Vec<Section> {
        let key_format = self.key_format();
        let mut sections =
            vec![self.key.section("Key", key_format), self.value.section("Value", self.format)];
        if self.header_count > 0 {
            let mut body = Runs::default();
            for [key, value] in &self.headers {
                body.push("json-key", &key.bytes, &[]);
                body.run("").push_str(if key.is_truncated() { "…: " } else { ": " });
                value.push_line(&mut body, key_format, usize::MAX);
                body.run("").push('\n');
            }
            let note = match self.headers.len() {
                shown if shown < self.header_count => format!("the first {shown} of {}", self.header_count),
                _ => String::new(),
            };
            sections.push(Section { title: "Headers", note, class: "text", body });
        }
        sections
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(bytes: &[u8], bytes_max: usize, wanted: Option<Format>) -> (String, String) {
        let section = Excerpt::new(Some(bytes), bytes_max).section("", wanted);
        (section.body.runs.into_iter().map(|(_, text)| text).collect(), section.note)
    }

    #[test]
    fn json_is_indented_without_changing_its_tokens() {
        let (text, _) = shown(br#"{"z":12345678901234567890123.10, "a":[{},"x\\\",:"],"z":[]}"#, 100, None);
        let lines =
            ["{", r#"  "z": 12345678901234567890123.10,"#, r#"  "a": ["#, "    {},", r#"    "x\\\",:""#];
        assert_eq!(text, lines.join("\n") + "\n  ],\n  \"z\": []\n}");
    }

    #[test]
    fn a_truncated_value_keeps_its_format_and_whole_characters() {
        let (text, note) = shown("{\"a\":\"€€€\"}".as_bytes(), 10, None);
        assert_eq!((&*text, &*note), ("{\n  \"a\": \"€", "17 B, JSON, truncated to the first 9 B"));
    }

    #[test]
    fn other_bytes_are_shown_as_hex_or_with_escapes() {
        assert!(shown(b"\xff\0A", 100, None).0.starts_with("000000  ff 00 41  "));
        let (text, note) = shown(b"\xff\x1b\xe2\x80\xae<b>", 100, Some(Format::Json));
        assert_eq!((&*text, &*note), (r"\xff\u{1b}\u{202e}<b>", "8 B, text (not valid JSON)"));
    }
}
