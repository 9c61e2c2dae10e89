//! Finds the error codes in an encoded response by its layout, so that every API is counted without code of its own.

use crate::schema::layout::{Kind, StructLayout};
use crate::schema::responses;

/// Calls `visit` with each untagged field whose name ends in `error_code`. It stops where `body` ends, which may be before records that
/// are sent from a file.
pub fn for_each(api_key: i16, version: i16, body: &[u8], visit: &mut dyn FnMut(i16)) {
    if let Some(layout) = responses::layout(api_key) {
        Reader { left: body, version, flexible: layout.flexible.has(version), visit }.structure(layout.body);
    }
}

struct Reader<'a> {
    left: &'a [u8],
    version: i16,
    flexible: bool,
    visit: &'a mut dyn FnMut(i16),
}

impl Reader<'_> {
    fn structure(&mut self, layout: &StructLayout) -> Option<()> {
        let version = self.version;
        for field in layout.fields.iter().filter(|it| it.versions.has(version) && !it.tagged.has(version)) {
            if matches!(field.kind, Kind::Int16) && field.name.ends_with("error_code") {
                (self.visit)(i16::from_be_bytes(*self.left.first_chunk()?));
            }
            self.value(&field.kind, field.nullable.has(version))?;
        }
        for _ in 0..if self.flexible { self.varint()? } else { 0 } {
            let (_tag, size) = (self.varint()?, self.varint()?);
            self.skip(size)?;
        }
        Some(())
    }

    fn value(&mut self, kind: &Kind, is_nullable: bool) -> Option<()> {
        match kind {
            Kind::String => self.length(2).and_then(|length| self.skip(length)),
            Kind::Bytes | Kind::Records => self.length(4).and_then(|length| self.skip(length)),
            Kind::Array(element) => (0..self.length(4)?).try_for_each(|_| self.value(element, false)),
            Kind::Struct(_) if is_nullable && self.left.split_off_first()? != &1 => Some(()),
            Kind::Struct(layout) => self.structure(layout),
            fixed => self.skip(fixed.fixed_size()?),
        }
    }

    /// Reads a length, which has `width` bytes unless the version is flexible. Null counts as 0.
    fn length(&mut self, width: usize) -> Option<usize> {
        if self.flexible {
            return Some(self.varint()?.saturating_sub(1));
        }
        let bytes = self.left.split_off(..width)?;
        Some(if bytes[0] >= 0x80 {
            0
        } else {
            bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte))
        })
    }

    fn varint(&mut self) -> Option<usize> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let byte = *self.left.split_off_first()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    fn skip(&mut self, count: usize) -> Option<()> {
        self.left.split_off(..count).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::Encodable as _;

    use crate::schema::api::MetadataResponse;
    use crate::schema::api::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

    #[test]
    fn nested_codes_are_found_in_every_version() {
        let partition =
            |code| MetadataResponsePartition::default().with_error_code(code).with_isr_nodes(vec![1.into()]);
        let topic = MetadataResponseTopic::default()
            .with_error_code(3)
            .with_partitions(vec![partition(0), partition(5)]);
        let response = MetadataResponse::default().with_topics(vec![topic; 2]);
        for version in 0..=12 {
            let (mut body, mut codes) = (bytes::BytesMut::new(), Vec::new());
            response.encode(&mut body, version).unwrap();
            super::for_each(3, version, &body, &mut |code| codes.push(code));
            assert_eq!(codes, [3, 0, 5, 3, 0, 5], "version {version}");
        }
    }
}
