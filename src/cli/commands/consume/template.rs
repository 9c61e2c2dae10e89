//! The format strings of `ottla consume -f`, which combine the tokens of kcat and rpk.
//!
//! Where the two disagree, a token has kcat's meaning: `%T` is the timestamp, and the length `%K` of a null key is -1. kcat has no
//! modifiers, so a length that has one follows rpk, and is 0 for null.

mod parse;
mod time;

use std::io::{self, Write};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

use self::time::TimeLayout;
use crate::admin::record::StoredRecord;
use crate::admin::record::format::write_escaped;
use crate::types::TopicPartition;

/// A parsed format string.
#[derive(Clone)]
pub(in crate::cli) struct Template(Vec<Piece>);

#[derive(Clone)]
enum Piece {
    Literal(Vec<u8>),
    Text(Text, Encoding),
    Number(Number, Notation),
    Time(TimeLayout),
    /// kcat's `name=value,name=value`.
    HeaderList,
    /// rpk's `%h{…}`, which is applied to each header in place of the record's key and value.
    EachHeader(Template),
}

#[derive(Clone, Copy)]
enum Text {
    Topic,
    Key,
    Value,
}

#[derive(Clone, Copy)]
enum Encoding {
    Raw,
    Hex,
    Base64,
    UnpaddedBase64,
}

#[derive(Clone, Copy)]
enum Number {
    Length { of: Text, if_null: i64 },
    Partition,
    Offset,
    Timestamp,
    HeaderCount,
    Ordinal,
}

/// A notation with a fixed width keeps the low bits of a number.
#[derive(Clone, Copy)]
enum Notation {
    Decimal,
    Bool,
    Hex { digits: usize },
    BigEndian { bytes: usize },
    LittleEndian { bytes: usize },
}

/// What the tokens refer to.
#[derive(Clone, Copy)]
pub(super) struct Fields<'a> {
    pub(super) partition: &'a TopicPartition,
    pub(super) record: &'a StoredRecord<'a>,
    /// The key and the value as they are printed, which is as JSON if they were decoded.
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    /// The number of printed records, including this one.
    pub(super) ordinal: i64,
}

impl Fields<'_> {
    fn text(&self, text: Text) -> Option<&[u8]> {
        match text {
            Text::Topic => Some(self.partition.topic.as_bytes()),
            Text::Key => self.key,
            Text::Value => self.value,
        }
    }

    fn number(&self, number: Number) -> i64 {
        match number {
            Number::Length { of, if_null } => self.text(of).map_or(if_null, |bytes| bytes.len() as i64),
            Number::Partition => self.partition.partition.into(),
            Number::Offset => self.record.offset,
            Number::Timestamp => self.record.timestamp,
            Number::HeaderCount => self.record.headers.len() as i64,
            Number::Ordinal => self.ordinal,
        }
    }
}

impl Template {
    /// On a terminal, every byte that comes from the record is escaped. The user's own text is not, so it can set colours.
    pub(super) fn write<W: Write>(
        &self,
        out: &mut W,
        fields: Fields<'_>,
        is_terminal: bool,
    ) -> io::Result<()> {
        let write_foreign = |out: &mut W, bytes: &[u8]| match is_terminal {
            true => write_escaped(out, bytes),
            false => out.write_all(bytes),
        };
        for piece in &self.0 {
            match piece {
                Piece::Literal(bytes) => out.write_all(bytes)?,
                Piece::Text(text, encoding) => {
                    let bytes = fields.text(*text).unwrap_or_default();
                    match encoding {
                        Encoding::Raw => write_foreign(out, bytes)?,
                        Encoding::Hex => bytes.iter().try_for_each(|byte| write!(out, "{byte:02x}"))?,
                        Encoding::Base64 => out.write_all(STANDARD.encode(bytes).as_bytes())?,
                        Encoding::UnpaddedBase64 => {
                            out.write_all(STANDARD_NO_PAD.encode(bytes).as_bytes())?
                        }
                    }
                }
                Piece::Number(number, notation) => {
                    let number = fields.number(*number);
                    match *notation {
                        Notation::Decimal => write!(out, "{number}")?,
                        Notation::Bool => write!(out, "{}", number != 0)?,
                        Notation::Hex { digits } => write!(
                            out,
                            "{:0digits$x}",
                            number.cast_unsigned() & (u64::MAX >> (64 - 4 * digits))
                        )?,
                        Notation::BigEndian { bytes } => {
                            write_foreign(out, &number.to_be_bytes()[8 - bytes..])?
                        }
                        Notation::LittleEndian { bytes } => {
                            write_foreign(out, &number.to_le_bytes()[..bytes])?
                        }
                    }
                }
                Piece::Time(layout) => layout.write(out, fields.record.timestamp)?,
                Piece::HeaderList => {
                    for (index, (key, value)) in fields.record.headers.enumerate() {
                        out.write_all(if index > 0 { b"," } else { b"" })?;
                        write_foreign(out, key)?;
                        out.write_all(b"=")?;
                        write_foreign(out, value.unwrap_or(b"NULL"))?;
                    }
                }
                Piece::EachHeader(template) => {
                    for (key, value) in fields.record.headers {
                        template.write(out, Fields { key: Some(key), value, ..fields }, is_terminal)?;
                    }
                }
            }
        }
        Ok(())
    }
}
