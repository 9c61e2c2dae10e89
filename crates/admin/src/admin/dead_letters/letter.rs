//! Reads the origin and the error of a dead letter from its headers.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::admin::record::{NewRecord, StoredRecord};
use crate::admin::requests::is_topic_name;
use crate::types::{Ms, Offset, PartitionIndex, TopicPartition};
use crate::wire::records::Header;

/// A header takes two bytes in a batch, and about fifty in memory.
pub(super) const HEADERS_MAX: usize = 10_000;
/// The rest of an exception's class or message is ignored.
const TEXT_BYTES_MAX: usize = 4096;
/// The longest string of the protocol.
const GROUP_BYTES_MAX: usize = i16::MAX as usize;
/// Spring adds these headers to a record that passes through retry topics.
const RETRY_TOPIC_PREFIX: &[u8] = b"retry_topic-";
/// Spring adds these with `setRetainExceptionHeader`. A listener that receives one treats the record as failed.
const DESERIALIZER_PREFIX: &[u8] = b"springDeserializerException";

/// What has written a letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Share,
    Streams,
    Connect,
    Spring,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Share => "share",
            Kind::Streams => "streams",
            Kind::Connect => "connect",
            Kind::Spring => "spring",
        }
    }
}

/// Why a record is no letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    NoHeaders,
    InvalidOrigin(Kind),
    TooManyHeaders,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unreadable::NoHeaders => f.write_str(
                "has no header that names its origin. Connect writes these only with errors.deadletterqueue.context.headers.enable=true",
            ),
            Unreadable::InvalidOrigin(kind) => write!(f, "has {} headers without a valid origin", kind.name()),
            Unreadable::TooManyHeaders => write!(f, "has more than {HEADERS_MAX} headers"),
        }
    }
}

/// The header names of one kind of letter, without their common prefix.
struct Format {
    kind: Kind,
    prefix: &'static str,
    /// Topic, partition and offset.
    origin: [&'static str; 3],
    group: &'static [&'static str],
    /// The most specific first.
    exceptions: &'static [&'static str],
    reasons: &'static [&'static str],
    others: &'static [&'static str],
}

const SPRING: Format = Format {
    kind: Kind::Spring,
    prefix: "kafka_dlt-",
    origin: ["original-topic", "original-partition", "original-offset"],
    group: &["original-consumer-group"],
    exceptions: &["exception-cause-fqcn", "exception-fqcn", "key-exception-fqcn"],
    reasons: &["exception-message", "key-exception-message"],
    others: &[
        "original-timestamp",
        "original-timestamp-type",
        "exception-stacktrace",
        "key-exception-stacktrace",
    ],
};

static FORMATS: [Format; 5] = [
    Format {
        kind: Kind::Share,
        prefix: "__dlq.errors.",
        origin: ["topic", "partition", "offset"],
        group: &["group"],
        exceptions: &[],
        reasons: &["message"],
        others: &["delivery.count"],
    },
    Format {
        kind: Kind::Streams,
        prefix: "__streams.errors.",
        origin: ["topic", "partition", "offset"],
        group: &[],
        exceptions: &["exception"],
        reasons: &["message"],
        others: &["stacktrace"],
    },
    Format {
        kind: Kind::Connect,
        prefix: "__connect.errors.",
        origin: ["topic", "partition", "offset"],
        group: &["connector.name"],
        exceptions: &["exception.class.name"],
        reasons: &["exception.message"],
        others: &["task.id", "stage", "class.name", "exception.stacktrace"],
    },
    SPRING,
    // Retry topics have a prefix of their own, except for the group.
    Format { prefix: "kafka_", group: &["dlt-original-consumer-group"], ..SPRING },
];

impl Format {
    /// A record that has failed in several systems has the headers of each. The last one has written this letter.
    fn of(record: &StoredRecord<'_>) -> Option<&'static Format> {
        let of_header = |(name, _): Header<'_>| {
            FORMATS.iter().find(|it| it.suffix(name) == Some(it.origin[0].as_bytes()))
        };
        record.headers.filter_map(of_header).last()
    }

    fn suffix<'a>(&self, name: &'a [u8]) -> Option<&'a [u8]> {
        name.strip_prefix(self.prefix.as_bytes())
    }

    fn has(&self, name: &[u8]) -> bool {
        let mut names =
            [&self.origin[..], self.group, self.exceptions, self.reasons, self.others].into_iter().flatten();
        self.suffix(name).is_some_and(|suffix| names.any(|it| it.as_bytes() == suffix))
    }

    fn values<'a>(&self, record: &StoredRecord<'a>, name: &str) -> impl Iterator<Item = Option<&'a [u8]>> {
        record.headers.filter(move |it| self.suffix(it.0) == Some(name.as_bytes())).map(|it| it.1)
    }

    fn passed_retry_topics(&self, record: &StoredRecord<'_>) -> bool {
        self.kind == Kind::Spring && { record.headers }.any(|it| it.0.starts_with(RETRY_TOPIC_PREFIX))
    }

    /// Each failure appends its headers, so the last ones count. After retry topics, the first ones name the main topic.
    fn origin(&self, record: &StoredRecord<'_>) -> Option<(TopicPartition, Offset)> {
        let takes_first = self.passed_retry_topics(record);
        let [topic, partition, offset] = self.origin.map(|name| {
            let mut values = self.values(record, name);
            if takes_first { values.next() } else { values.last() }.flatten()
        });
        let topic = str::from_utf8(topic?).ok().filter(|it| is_topic_name(it))?;
        let (partition, offset) = match self.kind {
            Kind::Spring => (
                i32::from_be_bytes(partition?.try_into().ok()?),
                i64::from_be_bytes(offset?.try_into().ok()?),
            ),
            _ => {
                (str::from_utf8(partition?).ok()?.parse().ok()?, str::from_utf8(offset?).ok()?.parse().ok()?)
            }
        };
        (partition >= 0 && (0..Offset::MAX).contains(&offset))
            .then(|| (TopicPartition::new(topic, partition), offset))
    }

    fn text(&self, record: &StoredRecord<'_>, names: &[&str], bytes_max: usize) -> Option<String> {
        let value = names.iter().find_map(|name| self.values(record, name).last().flatten())?;
        Some(String::from_utf8_lossy(&value[..value.len().min(bytes_max)]).into_owned())
    }
}

/// A hash that identifies what a replay has delivered. It is stored in state topics, so its input must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Fingerprint(u64, u64);

impl Fingerprint {
    fn new(origin: &TopicPartition, offset: Offset, parts: &[Option<&[u8]>]) -> Fingerprint {
        let mut hash = Sha256::new();
        hash.update(origin.partition.to_be_bytes());
        hash.update(offset.to_be_bytes());
        for part in [Some(origin.topic.as_bytes())].iter().chain(parts) {
            hash.update(part.map_or(-1, |it| it.len() as i64).to_be_bytes());
            hash.update(part.unwrap_or_default());
        }
        let bits = hash.finalize().iter().take(16).fold(0_u128, |bits, byte| bits << 8 | u128::from(*byte));
        Fingerprint((bits >> 64) as u64, bits as u64)
    }
}

pub(super) struct Letter {
    /// The partition of the dead-letter topic.
    pub(super) partition: PartitionIndex,
    pub(super) offset: Offset,
    pub(super) timestamp: Ms,
    pub(super) kind: Kind,
    pub(super) origin: TopicPartition,
    pub(super) origin_offset: Offset,
    /// Streams does not name it.
    pub(super) group: Option<String>,
    pub(super) exception: Option<String>,
    pub(super) reason: Option<String>,
    /// Identifies the record for all groups, because all of them receive it if it is produced.
    pub(super) record_id: Fingerprint,
    /// Identifies the record for the share group alone.
    pub(super) redelivery_id: Option<Fingerprint>,
}

impl Letter {
    pub(super) fn parse(partition: PartitionIndex, record: &StoredRecord<'_>) -> Result<Letter, Unreadable> {
        if record.headers.len() > HEADERS_MAX {
            return Err(Unreadable::TooManyHeaders);
        }
        let format = Format::of(record).ok_or(Unreadable::NoHeaders)?;
        let (kind, invalid) = (format.kind, Unreadable::InvalidOrigin(format.kind));
        let (origin, origin_offset) = format.origin(record).ok_or(invalid)?;
        let group = format.text(record, format.group, GROUP_BYTES_MAX);
        let fingerprint = |parts: &[Option<&[u8]>]| Fingerprint::new(&origin, origin_offset, parts);
        // A restored or recreated topic has other records at the same offsets, so the copy is part of the identity.
        let (record_id, redelivery_id) = if kind == Kind::Share {
            let group =
                group.as_ref().filter(|it| (1..GROUP_BYTES_MAX).contains(&it.len())).ok_or(invalid)?;
            let mut parts = vec![record.key, record.value];
            parts.extend(
                record
                    .headers
                    .filter(|it| !is_share_header(it.0))
                    .flat_map(|(name, value)| [Some(name), value]),
            );
            let record_id = fingerprint(&parts);
            parts.push(Some(group.as_bytes()));
            (record_id, Some(fingerprint(&parts)))
        } else {
            (fingerprint(&[record.key, record.value]), None)
        };
        Ok(Letter {
            partition,
            offset: record.offset,
            timestamp: record.timestamp,
            kind,
            origin,
            origin_offset,
            group: group.map(|name| if kind == Kind::Connect { format!("connect-{name}") } else { name }),
            exception: format.text(record, format.exceptions, TEXT_BYTES_MAX),
            reason: format.text(record, format.reasons, TEXT_BYTES_MAX),
            record_id,
            redelivery_id,
        })
    }
}

/// A broker replaces these headers of a record when it writes the letter of a share group.
pub(super) fn is_share_header(name: &[u8]) -> bool {
    FORMATS.iter().any(|it| it.kind == Kind::Share && it.has(name))
}

/// The record that a letter carries, without the headers that its last failure has added. A letter with neither key nor value has none.
pub(super) fn copy_in(letter: &StoredRecord<'_>) -> Option<NewRecord> {
    let format = Format::of(letter).filter(|_| letter.key.is_some() || letter.value.is_some())?;
    let passed_retry_topics = format.passed_retry_topics(letter);
    let (mut headers, mut removed) = (Vec::from_iter(letter.headers), BTreeSet::new());
    headers.reverse();
    headers.retain(|&(name, _)| {
        let is_springs = name.starts_with(RETRY_TOPIC_PREFIX) || name.starts_with(DESERIALIZER_PREFIX);
        !(format.kind == Kind::Spring && is_springs
            || format.has(name) && (removed.insert(name) || passed_retry_topics))
    });
    Some(owned(letter, headers.into_iter().rev()))
}

pub(super) fn owned<'a>(record: &StoredRecord<'_>, headers: impl Iterator<Item = Header<'a>>) -> NewRecord {
    NewRecord {
        key: record.key.map(<[u8]>::to_vec),
        value: record.value.map(<[u8]>::to_vec),
        headers: headers.map(|(name, value)| (name.to_vec(), value.map(<[u8]>::to_vec))).collect(),
        ..NewRecord::default()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::admin::record::TxnStatus;
    use crate::wire::records::{Record, put_record};

    type Pairs<'a> = [(&'a str, &'a [u8])];

    /// The letter, and the header names of its copy.
    fn parse(value: Option<&[u8]>, headers: &Pairs<'_>) -> (Result<Letter, Unreadable>, Option<Vec<String>>) {
        let mut bytes = Vec::new();
        put_record(&mut bytes, 0, 0, None, value, headers.iter().map(|it| (it.0.as_bytes(), Some(it.1))));
        let Record { key, value, headers, .. } = Record::take(&bytes).unwrap().0;
        let txn_status = TxnStatus::NotTransactional;
        let record = StoredRecord {
            offset: 0,
            timestamp: 0,
            is_log_append_time: false,
            txn_status,
            key,
            value,
            headers,
        };
        let names =
            |it: NewRecord| it.headers.into_iter().map(|it| String::from_utf8(it.0).unwrap()).collect();
        (Letter::parse(0, &record), copy_in(&record).map(names))
    }

    const SHARE: [(&str, &[u8]); 4] = [
        ("__dlq.errors.topic", b"jobs"),
        ("__dlq.errors.partition", b"1"),
        ("__dlq.errors.offset", b"7"),
        ("__dlq.errors.group", b"workers"),
    ];

    /// A letter of group `workers` for offset 7 of jobs-1.
    pub(in crate::admin::dead_letters) fn share_letter(offset: Offset) -> Letter {
        Letter { offset, ..parse(None, &SHARE).0.unwrap() }
    }

    fn spring(topic: &'static [u8], offset: &'static [u8; 8]) -> [(&'static str, &'static [u8]); 3] {
        [
            ("kafka_dlt-original-topic", topic),
            ("kafka_dlt-original-partition", &[0, 0, 0, 2]),
            ("kafka_dlt-original-offset", offset),
        ]
    }

    #[test]
    fn the_last_failure_names_the_origin_and_only_its_headers_are_removed() {
        let (first, second) = (spring(b"a", &[0; 8]), spring(b"b", &[0, 0, 0, 0, 0, 0, 1, 0]));
        let (letter, names) = parse(Some(b"v"), &[&SHARE[..], &first, &[("trace", b"1")], &second].concat());
        let letter = letter.unwrap();
        assert_eq!(
            (letter.kind, letter.origin.to_string(), letter.origin_offset),
            (Kind::Spring, "b-2".into(), 256)
        );
        let kept = SHARE.iter().chain(&first).map(|it| it.0).chain(["trace"]);
        assert_eq!(names.unwrap(), Vec::from_iter(kept));
    }

    #[test]
    fn after_retry_topics_the_origin_is_the_main_topic() {
        let (main, retry) = (spring(b"a", &[0; 8]), spring(b"a-retry", &[0; 8]));
        let own: &Pairs<'_> = &[("trace", b"1"), ("retry_topic-attempts", &[0, 0, 0, 3])];
        let (letter, names) = parse(Some(b"v"), &[own, &main, &retry].concat());
        assert_eq!(letter.unwrap().origin.to_string(), "a-2");
        assert_eq!(names.unwrap(), ["trace"]);
    }

    #[test]
    fn a_record_without_a_valid_origin_is_no_letter() {
        assert_eq!(parse(None, &[("trace", b"1")]).0.err(), Some(Unreadable::NoHeaders));
        assert_eq!(
            parse(None, &vec![("", &b""[..]); HEADERS_MAX + 1]).0.err(),
            Some(Unreadable::TooManyHeaders)
        );
        for (index, value) in [(0, &b"a b"[..]), (1, b"-1"), (2, b"9223372036854775807"), (2, b"x"), (3, b"")]
        {
            let mut headers = SHARE;
            headers[index].1 = value;
            assert_eq!(
                parse(None, &headers).0.err(),
                Some(Unreadable::InvalidOrigin(Kind::Share)),
                "{index}"
            );
        }
        let mut headers = spring(b"a", &[0; 8]);
        headers[1].1 = b"2";
        assert_eq!(parse(None, &headers).0.err(), Some(Unreadable::InvalidOrigin(Kind::Spring)));
    }

    #[test]
    fn the_fingerprint_of_a_share_letter_is_stable_and_depends_on_the_copy() {
        let ids = |value: &[u8], header| {
            let letter = parse(Some(value), &[&[header], &SHARE[..]].concat()).0.unwrap();
            [letter.record_id, letter.redelivery_id.unwrap()]
        };
        let (job, count) =
            (|id: &'static [u8]| ("job", id), |count: &'static [u8]| ("__dlq.errors.delivery.count", count));
        assert_eq!(
            BTreeSet::from_iter([ids(b"a", job(b"1")), ids(b"b", job(b"1")), ids(b"a", job(b"2"))].concat())
                .len(),
            6
        );
        assert_eq!(ids(b"a", count(b"1")), ids(b"a", count(b"2")));
        assert_eq!(share_letter(0).redelivery_id, Some(Fingerprint(0xf8bac3b9eac80286, 0xc849f60b4d9f0160)));
        assert!(parse(None, &SHARE).1.is_none());
    }
}
