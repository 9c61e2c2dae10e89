//! Parses a format string, so that a mistake is reported before a record is consumed.

use super::time::TimeLayout;
use super::{Encoding, Notation, Number, Piece, Template, Text};

const TOKENS: &str = "%s or %v (value), %k (key), %t (topic), %p (partition), %o (offset), %T or %d (timestamp), \
                      %h (headers), %H, %K, %S, %V, %R, %i, %%, %{ and %}";

impl Template {
    pub(in crate::cli::commands::consume) fn parse(text: &str) -> Result<Template, String> {
        Parser { rest: text }.template(false)
    }
}

struct Parser<'a> {
    rest: &'a str,
}

impl Parser<'_> {
    fn next_char(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Reads to the end, or in a header's format to the brace that closes it.
    fn template(&mut self, is_header: bool) -> Result<Template, String> {
        let (mut pieces, mut open_braces) = (Vec::new(), 0_usize);
        loop {
            let piece = match self.next_char() {
                None if is_header => return Err("%h{ has no closing brace".to_owned()),
                None => return Ok(Template(pieces)),
                Some('}') if is_header && open_braces == 0 => return Ok(Template(pieces)),
                Some('%') => self.token(is_header)?,
                Some('\\') => Piece::Literal(vec![self.escape()?]),
                Some(other) => {
                    open_braces =
                        (open_braces + usize::from(other == '{')).saturating_sub(usize::from(other == '}'));
                    Piece::Literal(other.to_string().into_bytes())
                }
            };
            match (pieces.last_mut(), piece) {
                (Some(Piece::Literal(bytes)), Piece::Literal(more)) => bytes.extend(more),
                (_, piece) => pieces.push(piece),
            }
        }
    }

    /// Reads what follows a backslash.
    fn escape(&mut self) -> Result<u8, String> {
        match self.next_char() {
            Some('n') => Ok(b'\n'),
            Some('r') => Ok(b'\r'),
            Some('t') => Ok(b'\t'),
            Some('0') => Ok(self.two_digits(8).unwrap_or(0)),
            Some('x') => self.two_digits(16).ok_or_else(|| r"\x needs two hexadecimal digits".to_owned()),
            Some(other) if other.is_ascii_punctuation() => Ok(other as u8),
            Some(other) => Err(format!(r"unknown escape \{other}. Use \n, \r, \t, \0, \xNN or \\")),
            None => Err(r"it ends with a backslash. Write \\ to print one".to_owned()),
        }
    }

    fn two_digits(&mut self, radix: u32) -> Option<u8> {
        let (digits, rest) =
            self.rest.split_at_checked(2).filter(|it| it.0.chars().all(|c| c.is_digit(radix)))?;
        self.rest = rest;
        u8::from_str_radix(digits, radix).ok()
    }

    /// Reads what follows a percent sign.
    fn token(&mut self, is_header: bool) -> Result<Piece, String> {
        let token = self.next_char().ok_or("it ends with a percent sign. Write %% to print one")?;
        let has_modifier = self.rest.starts_with('{');
        let length = |of| Number::Length { of, if_null: if has_modifier || token == 'V' { 0 } else { -1 } };
        match token {
            '%' | '{' | '}' => Ok(Piece::Literal(vec![token as u8])),
            't' => self.text(token, Text::Topic),
            'k' => self.text(token, Text::Key),
            's' | 'v' => self.text(token, Text::Value),
            'K' => self.number(token, length(Text::Key)),
            'S' | 'V' => self.number(token, length(Text::Value)),
            'R' => Ok(Piece::Number(
                Number::Length { of: Text::Value, if_null: -1 },
                Notation::BigEndian { bytes: 4 },
            )),
            'p' => self.number(token, Number::Partition),
            'o' => self.number(token, Number::Offset),
            'H' => self.number(token, Number::HeaderCount),
            'i' => self.number(token, Number::Ordinal),
            'T' | 'd' if self.skip("{strftime") => TimeLayout::strftime(self.time_layout()?).map(Piece::Time),
            'T' | 'd' if self.skip("{go") => TimeLayout::go(self.time_layout()?).map(Piece::Time),
            'T' | 'd' => self.number(token, Number::Timestamp),
            'h' if is_header => Err("%h cannot be used inside %h{…}".to_owned()),
            'h' if self.skip("{") => self.template(true).map(Piece::EachHeader),
            'h' => Ok(Piece::HeaderList),
            'a' | 'e' | 'x' | 'y' | '[' | '|' | ']' => {
                Err(format!("rpk's token %{token} is not supported. The tokens are {TOKENS}"))
            }
            _ => Err(format!("unknown token %{token}. The tokens are {TOKENS}")),
        }
    }

    fn modifier(&mut self, token: char) -> Result<Option<&str>, String> {
        if !self.skip("{") {
            return Ok(None);
        }
        let unclosed =
            || format!("%{token}{{ has no closing brace. Write %{{ to print a brace after a token");
        let (modifier, rest) = self.rest.split_once('}').ok_or_else(unclosed)?;
        self.rest = rest;
        Ok(Some(modifier))
    }

    fn text(&mut self, token: char, text: Text) -> Result<Piece, String> {
        let encoding = match self.modifier(token)? {
            None => Encoding::Raw,
            Some("hex") => Encoding::Hex,
            Some("base64") => Encoding::Base64,
            Some("base64raw") => Encoding::UnpaddedBase64,
            Some(other) => return Err(unknown_modifier(token, other, "hex, base64 or base64raw")),
        };
        Ok(Piece::Text(text, encoding))
    }

    fn number(&mut self, token: char, number: Number) -> Result<Piece, String> {
        let notation = match self.modifier(token)? {
            None | Some("ascii") => Notation::Decimal,
            Some("bool") => Notation::Bool,
            Some("hex4") => Notation::Hex { digits: 1 },
            Some("hex8") => Notation::Hex { digits: 2 },
            Some("hex16") => Notation::Hex { digits: 4 },
            Some("hex32") => Notation::Hex { digits: 8 },
            Some("hex64") => Notation::Hex { digits: 16 },
            Some("byte" | "big8" | "little8") => Notation::BigEndian { bytes: 1 },
            Some("big16") => Notation::BigEndian { bytes: 2 },
            Some("big32") => Notation::BigEndian { bytes: 4 },
            Some("big64") => Notation::BigEndian { bytes: 8 },
            Some("little16") => Notation::LittleEndian { bytes: 2 },
            Some("little32") => Notation::LittleEndian { bytes: 4 },
            Some("little64") => Notation::LittleEndian { bytes: 8 },
            Some(other) => {
                let known = "ascii, bool, byte, hex4 to hex64, big8 to big64, or little8 to little64";
                return Err(unknown_modifier(token, other, known));
            }
        };
        Ok(Piece::Number(number, notation))
    }

    /// Reads a layout between any number of brackets, braces or `#`, and the brace that ends the modifier.
    fn time_layout(&mut self) -> Result<&str, String> {
        let malformed = || "put the layout of a time in brackets, as in %d{strftime[%F %T]}".to_owned();
        let (open, close) = [('[', "]"), ('{', "}"), ('#', "#")]
            .into_iter()
            .find(|(open, _)| self.rest.starts_with(*open))
            .ok_or_else(malformed)?;
        let inner = self.rest.trim_start_matches(open);
        let end = close.repeat(self.rest.len() - inner.len()) + "}";
        let (layout, rest) = inner.split_once(&end).ok_or_else(malformed)?;
        self.rest = rest;
        Ok(layout)
    }
}

fn unknown_modifier(token: char, modifier: &str, known: &str) -> String {
    format!(
        "unsupported modifier in %{token}{{{modifier}}}. Use {known}, or write %{{ to print a brace after a token"
    )
}
