//! Reads the records of a batch while they are decompressed, in constant memory however large a record is.
//!
//! The checks are those of [`Record::take`](super::records::Record::take). Keys and values are handed out in pieces or skipped.

use std::ops::ControlFlow;

use super::compress::{CompressError, Inflate};
use super::records::{Cursor, RecordError};

/// The longest varint.
const VARINT_BYTES_MAX: usize = 10;

/// Why the records of a payload cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[doc(hidden)]
pub enum StreamError {
    #[error("{0}")]
    Record(#[from] RecordError),
    #[error("{0}")]
    Compress(#[from] CompressError),
}

/// What [`StreamedRecord::check_fields`] found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FieldsPresent {
    pub has_key: bool,
    pub has_value: bool,
}

/// A record that has been read up to its key.
pub struct StreamedRecord<'a, 's, 'i> {
    inflate: &'a mut Inflate<'s, 'i>,
    /// The unread bytes of the record.
    remaining: usize,
    pub timestamp_delta: i64,
    pub offset_delta: i32,
}

/// Calls `visit` for each of the `count` records that must fill the stream. Returns the value with which `visit` breaks, if it does.
/// The part of a record that `visit` does not read is skipped unchecked.
pub fn for_each_record<B>(
    mut inflate: Inflate<'_, '_>,
    count: i32,
    mut visit: impl FnMut(&mut StreamedRecord<'_, '_, '_>) -> Result<ControlFlow<B>, StreamError>,
) -> Result<Option<B>, StreamError> {
    if count < 0 {
        return Err(RecordError::Count(count).into());
    }
    for read in 0..count {
        if inflate.available().is_empty() && !inflate.more()? {
            return Err(RecordError::TooFew(count - read).into());
        }
        let mut record = StreamedRecord::next(&mut inflate)?;
        if let ControlFlow::Break(value) = visit(&mut record)? {
            return Ok(Some(value));
        }
        record.copy_fields(|_| Ok(()))?;
    }
    if inflate.available().is_empty() && !inflate.more()? {
        return Ok(None);
    }
    Err(RecordError::BytesAfterLast(inflate.available().len()).into())
}

impl<'a, 's, 'i> StreamedRecord<'a, 's, 'i> {
    /// Starts on the record at the front of the stream.
    pub fn next(inflate: &'a mut Inflate<'s, 'i>) -> Result<Self, StreamError> {
        let mut record =
            StreamedRecord { inflate, remaining: usize::MAX, timestamp_delta: 0, offset_delta: 0 };
        record.remaining = record.length()?;
        let _attributes = record.number(|cursor| cursor.byte())?;
        record.timestamp_delta = record.number(|cursor| cursor.varlong())?;
        record.offset_delta = record.number(|cursor| cursor.varint())?;
        Ok(record)
    }

    /// The encoded size of key, value and headers, until they are read.
    pub fn fields_bytes(&self) -> usize {
        self.remaining
    }

    /// Reads and checks key, value and headers. The key is passed to `on_key` in pieces.
    pub fn check_fields(&mut self, mut on_key: impl FnMut(&[u8])) -> Result<FieldsPresent, StreamError> {
        let has_key = self.nullable(&mut on_key)?;
        let has_value = self.nullable(|_| {})?;
        for _ in 0..self.length()? {
            let name_bytes = self.length()?;
            self.pieces(name_bytes, |_| Ok(()))?;
            self.nullable(|_| {})?;
        }
        match self.remaining {
            0 => Ok(FieldsPresent { has_key, has_value }),
            trailing => Err(RecordError::TrailingBytes(trailing).into()),
        }
    }

    /// Reads and checks key, value and headers, and returns the first `bytes_max` bytes of the key and of the value. `on_header` gets
    /// the first `header_bytes_max` bytes of each header's name and value.
    #[cfg(feature = "schema-registry")]
    pub fn read_prefixes(
        &mut self,
        bytes_max: [usize; 2],
        header_bytes_max: usize,
        mut on_header: impl FnMut(&[u8], Option<&[u8]>),
    ) -> Result<[Option<Vec<u8>>; 2], StreamError> {
        let read = |record: &mut Self, prefix: &mut Vec<u8>, max: usize| {
            prefix.clear();
            record.nullable(|piece| prefix.extend_from_slice(&piece[..piece.len().min(max - prefix.len())]))
        };
        let [mut key, mut value, mut name, mut header] = [const { Vec::new() }; 4];
        let has_key = read(self, &mut key, bytes_max[0])?;
        let has_value = read(self, &mut value, bytes_max[1])?;
        for _ in 0..self.length()? {
            if !read(self, &mut name, header_bytes_max)? {
                return Err(RecordError::NegativeLength(-1).into());
            }
            on_header(&name, read(self, &mut header, header_bytes_max)?.then_some(&header));
        }
        match self.remaining {
            0 => Ok([has_key.then_some(key), has_value.then_some(value)]),
            trailing => Err(RecordError::TrailingBytes(trailing).into()),
        }
    }

    /// Passes the encoded key, value and headers to `sink` in pieces, unchecked.
    pub fn copy_fields(
        &mut self,
        sink: impl FnMut(&[u8]) -> Result<(), CompressError>,
    ) -> Result<(), StreamError> {
        self.pieces(self.remaining, sink)
    }

    fn number<T>(
        &mut self,
        parse: impl Fn(&mut Cursor<'_>) -> Result<T, RecordError>,
    ) -> Result<T, StreamError> {
        while self.inflate.available().len() < VARINT_BYTES_MAX.min(self.remaining) && self.inflate.more()? {}
        let available = self.inflate.available();
        let bytes = &available[..available.len().min(self.remaining)];
        let mut cursor = Cursor(bytes);
        let number = parse(&mut cursor)?;
        let used = bytes.len() - cursor.0.len();
        self.inflate.consume(used);
        self.remaining -= used;
        Ok(number)
    }

    fn length(&mut self) -> Result<usize, StreamError> {
        let length = self.number(|cursor| cursor.varint())?;
        Ok(usize::try_from(length).map_err(|_| RecordError::NegativeLength(length))?)
    }

    /// Reads a field that may be null. Returns false if it is.
    fn nullable(&mut self, mut sink: impl FnMut(&[u8])) -> Result<bool, StreamError> {
        let length = match self.number(|cursor| cursor.varint())? {
            -1 => return Ok(false),
            length => usize::try_from(length).map_err(|_| RecordError::NegativeLength(length))?,
        };
        self.pieces(length, |piece| {
            sink(piece);
            Ok(())
        })?;
        Ok(true)
    }

    fn pieces(
        &mut self,
        mut count: usize,
        mut sink: impl FnMut(&[u8]) -> Result<(), CompressError>,
    ) -> Result<(), StreamError> {
        self.remaining = self.remaining.checked_sub(count).ok_or(RecordError::Truncated)?;
        while count > 0 {
            if self.inflate.available().is_empty() && !self.inflate.more()? {
                return Err(RecordError::Truncated.into());
            }
            let available = self.inflate.available();
            let taken = available.len().min(count);
            sink(&available[..taken])?;
            self.inflate.consume(taken);
            count -= taken;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::wire::compress::{Codec, Scratch};
    use crate::wire::records::{Records, put_record};

    proptest! {
        #[test]
        fn the_stream_accepts_exactly_the_records_that_the_slice_parser_accepts(
            sizes in proptest::collection::vec(prop_oneof![0usize..5, 16_360usize..16_390], 1..4),
            changes in proptest::collection::vec((0usize..24, any::<bool>(), any::<u8>()), 0..3),
        ) {
            let mut payload = Vec::new();
            for (at, &size) in sizes.iter().enumerate() {
                let (key, headers) = (vec![7; size], [(&b"name"[..], None), (&b""[..], Some(&b"v"[..]))]);
                let (key, value) = ((size != 1).then_some(&key[..]), (size != 2).then_some(&b"value"[..]));
                put_record(&mut payload, 1 << (20 * at), at as i32, key, value, headers.into_iter());
            }
            for (at, from_end, byte) in changes {
                let at = at % payload.len();
                let at = if from_end { payload.len() - 1 - at } else { at };
                payload[at] = byte;
            }
            let count = sizes.len() as i32;
            let expected: Result<Vec<_>, _> = Records::new(&payload, count)
                .map(|r| r.map(|r| (r.timestamp_delta, r.offset_delta, r.key.map(<[u8]>::to_vec), r.value.is_some())))
                .collect();

            let (mut scratch, mut seen) = (Scratch::new(), Vec::new());
            let inflate = scratch.inflate(Codec::None, &payload, usize::MAX).unwrap();
            let result = for_each_record::<()>(inflate, count, |record| {
                let mut key = Vec::new();
                let fields = record.check_fields(|piece| key.extend_from_slice(piece))?;
                seen.push((record.timestamp_delta, record.offset_delta, fields.has_key.then_some(key), fields.has_value));
                Ok(ControlFlow::Continue(()))
            });
            prop_assert_eq!(result.ok().map(|_| seen), expected.ok());
        }
    }
}
