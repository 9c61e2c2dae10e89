//! Reads the primitives of Avro's binary encoding.

use super::error::{PayloadResult, invalid};

const TRUNCATED: &str = "the payload ends before the value does";

pub(super) struct Reader<'a> {
    pub(super) rest: &'a [u8],
}

/// The header of a run of array items or map entries.
pub(super) struct Block {
    pub(super) count: u64,
    /// The size of the items, if the writer states it. Consumers trust it to skip a field.
    pub(super) bytes: Option<usize>,
}

impl<'a> Reader<'a> {
    #[inline]
    pub(super) fn take(&mut self, length: usize) -> PayloadResult<&'a [u8]> {
        self.rest.split_off(..length).ok_or_else(|| invalid(TRUNCATED))
    }

    pub(super) fn array<const N: usize>(&mut self) -> PayloadResult<[u8; N]> {
        self.take(N)?.try_into().map_err(|_| invalid(TRUNCATED))
    }

    #[inline]
    pub(super) fn boolean(&mut self) -> PayloadResult<bool> {
        match self.take(1)?[0] {
            byte @ 0..=1 => Ok(byte == 1),
            _ => Err(invalid("a boolean must be 0 or 1")),
        }
    }

    #[inline]
    pub(super) fn int(&mut self) -> PayloadResult<i64> {
        self.varint(32)
    }

    #[inline]
    pub(super) fn long(&mut self) -> PayloadResult<i64> {
        self.varint(64)
    }

    #[inline(always)]
    fn varint(&mut self, bits: usize) -> PayloadResult<i64> {
        let (mut zigzag, last) = (0, bits / 7);
        for index in 0..last + 1 {
            let Some(&byte) = self.rest.get(index) else { return Err(invalid(TRUNCATED)) };
            zigzag |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 1 << if index == last { bits % 7 } else { 7 } {
                self.rest = &self.rest[index + 1..];
                return Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
        }
        Err(invalid(if bits == 32 {
            "the number is too large for an int"
        } else {
            "the number is too large for a long"
        }))
    }

    #[inline(always)]
    fn length(&mut self) -> PayloadResult<usize> {
        usize::try_from(self.long()?).map_err(|_| invalid("the length is negative"))
    }

    #[inline]
    pub(super) fn bytes(&mut self) -> PayloadResult<&'a [u8]> {
        let length = self.length()?;
        self.take(length)
    }

    pub(super) fn string(&mut self) -> PayloadResult<&'a str> {
        utf8(self.bytes()?)
    }

    /// This is faster than [`Reader::string`] on the short ASCII strings that most records have.
    #[inline]
    pub(super) fn skip_string(&mut self) -> PayloadResult {
        let bytes = self.bytes()?;
        if bytes.is_ascii() { Ok(()) } else { utf8(bytes).map(drop) }
    }

    #[inline]
    pub(super) fn symbol<'s>(&mut self, symbols: &'s [String]) -> PayloadResult<&'s String> {
        symbols.get(self.int()? as usize).ok_or_else(|| invalid("the enum has no symbol with this index"))
    }

    #[inline]
    pub(super) fn branch(&mut self, branches: &[usize]) -> PayloadResult<usize> {
        branches
            .get(self.int()? as usize)
            .copied()
            .ok_or_else(|| invalid("the union has no branch with this index"))
    }

    /// Returns `None` at the end of the array or map.
    pub(super) fn block(&mut self) -> PayloadResult<Option<Block>> {
        let count = self.long()?;
        let bytes = if count < 0 { Some(self.length()?) } else { None };
        Ok((count != 0).then_some(Block { count: count.unsigned_abs(), bytes }))
    }
}

fn utf8(bytes: &[u8]) -> PayloadResult<&str> {
    str::from_utf8(bytes).map_err(|_| invalid("the string is not valid UTF-8"))
}
