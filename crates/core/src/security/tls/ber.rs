//! Reads ASN.1 without copying. PKCS12 files are BER: Bouncy Castle and NSS write indefinite lengths, which DER parsers reject.

use std::borrow::Cow;

pub(super) const INTEGER: u8 = 0x02;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;
/// `[0]`, wrapped around other elements.
pub(super) const EXPLICIT_0: u8 = 0xa0;
const CONSTRUCTED: u8 = 0x20;
/// The deepest nesting of indefinite lengths.
const DEPTH_MAX: usize = 16;

/// The input is not the ASN.1 that was expected.
#[derive(Debug)]
pub(super) struct Malformed;

impl From<Malformed> for String {
    fn from(_: Malformed) -> String {
        "the content is truncated or corrupt".to_owned()
    }
}

#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    pub(super) tag: u8,
    pub(super) content: &'a [u8],
    /// With the tag and the length.
    pub(super) encoding: &'a [u8],
}

/// A series of elements.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader(bytes)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn any(&mut self) -> Result<Element<'a>, Malformed> {
        self.element(0).ok_or(Malformed)
    }

    fn element(&mut self, depth: usize) -> Option<Element<'a>> {
        let (&[tag, first], mut rest) = self.0.split_first_chunk()?;
        let content = match first {
            _ if tag & 0x1f == 0x1f => return None,
            0..0x80 => rest.split_off(..usize::from(first))?,
            0x80 if tag & CONSTRUCTED != 0 && depth < DEPTH_MAX => {
                let mut inner = Reader(rest);
                while !inner.0.starts_with(&[0, 0]) {
                    inner.element(depth + 1)?;
                }
                let content = &rest[..rest.len() - inner.0.len()];
                rest = &inner.0[2..];
                content
            }
            0x81..=0x84 => {
                let digits = rest.split_off(..usize::from(first & 0x7f))?;
                rest.split_off(..digits.iter().fold(0, |len, &digit| len << 8 | usize::from(digit)))?
            }
            _ => return None,
        };
        let encoding = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        Some(Element { tag, content, encoding })
    }

    pub(super) fn tagged(&mut self, tag: u8) -> Result<Element<'a>, Malformed> {
        self.element(0).filter(|element| element.tag == tag).ok_or(Malformed)
    }

    /// The elements inside the next one.
    pub(super) fn enter(&mut self, tag: u8) -> Result<Reader<'a>, Malformed> {
        Ok(Reader(self.tagged(tag)?.content))
    }

    /// The bytes of an octet string, whatever its tag. BER may split it into pieces.
    pub(super) fn octets(&mut self) -> Result<Cow<'a, [u8]>, Malformed> {
        let element = self.any()?;
        if element.tag & CONSTRUCTED == 0 {
            return Ok(Cow::Borrowed(element.content));
        }
        let (mut pieces, mut bytes) = (Reader(element.content), Vec::new());
        while !pieces.is_empty() {
            bytes.extend_from_slice(pieces.tagged(OCTET_STRING)?.content);
        }
        Ok(Cow::Owned(bytes))
    }

    pub(super) fn unsigned(&mut self) -> Result<u32, Malformed> {
        let digits = self.tagged(INTEGER)?.content;
        let add = |value: u32, &digit: &u8| Some(value.checked_mul(256)? + u32::from(digit));
        digits
            .first()
            .filter(|&&first| first < 0x80)
            .and_then(|_| digits.iter().try_fold(0, add))
            .ok_or(Malformed)
    }

    /// An object identifier in dotted form.
    pub(super) fn oid(&mut self) -> Result<String, Malformed> {
        let content = self.tagged(OID)?.content;
        if content.len() > 64 || content.last().is_none_or(|last| last & 0x80 != 0) {
            return Err(Malformed);
        }
        let mut arcs = Vec::new();
        for digits in content.split_inclusive(|digit| digit & 0x80 == 0) {
            let add = |value: u128, digit: &u8| Some(value.checked_mul(128)? + u128::from(digit & 0x7f));
            let mut value = digits.iter().try_fold(0, add).ok_or(Malformed)?;
            if arcs.is_empty() {
                let root = (value / 40).min(2);
                arcs.push(root.to_string());
                value -= 40 * root;
            }
            arcs.push(value.to_string());
        }
        Ok(arcs.join("."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_indefinite_lengths_and_split_strings() {
        let ber = [0x30, 0x80, 0x24, 0x80, 4, 1, b'a', 4, 2, b'b', b'c', 0, 0, 2, 2, 8, 0, 0, 0];
        let mut sequence = Reader::new(&ber).enter(SEQUENCE).unwrap();
        assert_eq!(*sequence.octets().unwrap(), *b"abc");
        assert_eq!(sequence.unsigned().unwrap(), 2048);
        assert!(sequence.is_empty());
    }

    #[test]
    fn rejects_false_lengths_and_deep_nesting() {
        assert!(Reader::new(&[0x30, 0x84, 0xff, 0xff, 0xff, 0xff, 0]).any().is_err());
        assert!(Reader::new(&[0x30, 0x80].repeat(100_000)).any().is_err());
    }
}
