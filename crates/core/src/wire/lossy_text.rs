//! Copies a request while replacing invalid UTF-8 in its strings with U+FFFD, which is how Kafka reads them.
//!
//! The decoders reject such strings. [The guard](super::guard) finds them and drives the copy; positions are given as the number of
//! bytes that remain of the request.

/// The longest string of the protocol. A replacement character has three bytes, so a string can outgrow this and is then truncated.
const STRING_BYTES_MAX: usize = i16::MAX as usize;

pub(super) struct LossyCopy<'a> {
    /// The part of the request that is neither copied nor replaced yet.
    uncopied: &'a [u8],
    out: Vec<u8>,
}

impl<'a> LossyCopy<'a> {
    pub(super) fn new(body: &'a [u8]) -> LossyCopy<'a> {
        LossyCopy { uncopied: body, out: Vec::with_capacity(body.len()) }
    }

    /// Copies everything before `from` and drops the bytes from there up to `to`. Returns the length of the copy.
    pub(super) fn drop_range(&mut self, from: usize, to: usize) -> usize {
        let total = self.uncopied.len();
        self.out.extend_from_slice(&self.uncopied[..total - from]);
        self.uncopied = &self.uncopied[total - to..];
        self.out.len()
    }

    /// Appends `raw` as a valid string with its length prefix. Returns its new length.
    pub(super) fn put_string(&mut self, raw: &[u8], is_flexible: bool) -> usize {
        let text = String::from_utf8_lossy(&raw[..raw.len().min(STRING_BYTES_MAX)]);
        let text = &text[..text.floor_char_boundary(STRING_BYTES_MAX)];
        match is_flexible {
            true => self.out.extend(varint(text.len() + 1)),
            false => self.out.extend_from_slice(&(text.len() as i16).to_be_bytes()),
        }
        self.out.extend_from_slice(text.as_bytes());
        text.len()
    }

    /// Writes the size of the tagged field whose value starts at `start` in the copy and ends at `end` in the request.
    pub(super) fn put_tag_size(&mut self, start: usize, end: usize) {
        let size = self.drop_range(end, end) - start;
        self.out.splice(start..start, varint(size));
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.drop_range(0, 0);
        self.out
    }
}

fn varint(mut value: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};
    use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
    use kafka_protocol::messages::{FetchRequest, MetadataRequest, TopicName};
    use kafka_protocol::protocol::{Request, StrBytes};

    use crate::wire::guard::{GuardError, Limits, admit_request};

    /// Encodes `request`, turns each `~` into a Latin-1 byte, and decodes what the guard admits.
    fn received<R: Request>(request: &R, version: i16, limits: &Limits) -> Result<R, GuardError> {
        let mut out = BytesMut::new();
        request.encode(&mut out, version).unwrap();
        let mut body: Bytes = out.iter().map(|&byte| if byte == b'~' { 0xe4 } else { byte }).collect();
        admit_request(R::KEY, version, &mut body, limits)?;
        Ok(R::decode(&mut body, version).unwrap())
    }

    fn metadata(names: &[String]) -> MetadataRequest {
        let topic =
            |name: &String| MetadataRequestTopic::default().with_name(Some(TopicName(name.clone().into())));
        MetadataRequest::default().with_topics(Some(names.iter().map(topic).collect()))
    }

    #[test]
    fn invalid_bytes_become_replacement_characters_in_both_string_encodings() {
        let sent = ["k~se".to_owned(), "käse".to_owned(), "~".repeat(60), "~".repeat(20_000)];
        let expected =
            ["k\u{fffd}se".to_owned(), "käse".to_owned(), "\u{fffd}".repeat(60), "\u{fffd}".repeat(10_922)];
        for version in [4, 12] {
            assert_eq!(received(&metadata(&sent), version, &Limits::default()), Ok(metadata(&expected)));
        }
    }

    #[test]
    fn a_string_in_a_tagged_field_gets_its_new_size() {
        let fetch = |text: String| {
            FetchRequest::default()
                .with_rack_id(text.clone().into())
                .with_cluster_id(Some(StrBytes::from(text)))
        };
        let read = received(&fetch("~".repeat(50)), 12, &Limits::default());
        assert_eq!(read, Ok(fetch("\u{fffd}".repeat(50))));
    }

    #[test]
    fn the_growth_counts_against_the_memory_limit() {
        let limits = Limits { memory: 10_000, ..Limits::default() };
        assert!(received(&metadata(&["a".repeat(5000)]), 4, &limits).is_ok());
        assert_eq!(received(&metadata(&["~".repeat(5000)]), 4, &limits), Err(GuardError::Memory));
    }
}
