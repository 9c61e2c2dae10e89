//! Records of dead-letter queues (KIP-1191): where a record came from, why it was given up, and the record itself if that is
//! wished.

use bytes::Bytes;

use super::state::{Cause, DeadLetter};
use crate::types::{Ms, Offset};
use crate::wire::records::{BatchBuilder, Header, Headers, Record};

/// What a record takes at most besides key, value and headers.
const RECORD_OVERHEAD_BYTES: usize = 64;
/// What a header takes besides name and text: two lengths.
const HEADER_OVERHEAD_BYTES: usize = 6;

/// Where dead letters come from.
pub(super) struct From<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: i32,
    pub(super) group: &'a str,
}

fn header_bytes((name, text): Header<'_>) -> usize {
    name.len() + text.map_or(0, <[u8]>::len) + HEADER_OVERHEAD_BYTES
}

/// The headers of a record but those that have the name of one that the letter has.
fn others<'a>(headers: Headers<'a>, told: &[Header<'a>]) -> impl Iterator<Item = Header<'a>> {
    headers.filter(move |(name, _)| told.iter().all(|(own, _)| name != own))
}

/// One batch with the letters from `first` on, up to `last` or as many as fit into `bytes_max`, at least one: that goes
/// without its record if it would not fit with it. Gives the batch and the offset of the last letter in it.
///
/// `copy` gives a record as it lies in the log, if it is copied and still there. Its headers are looked at one by one: there may be
/// millions, two bytes each.
///
/// A record's own headers come first. Those that have the name of one of the letter's are left out: it may have been in a
/// queue before.
pub(super) fn batch(
    from: &From<'_>,
    letters: &[DeadLetter],
    (first, last): (Offset, Offset),
    copy: impl Fn(Offset) -> Option<Bytes>,
    bytes_max: usize,
    now: Ms,
) -> (Vec<u8>, Offset) {
    let partition = from.partition.to_string();
    let mut builder = BatchBuilder::new(0);
    let mut done = first;
    let each = letters.iter().flat_map(|it| (it.first.max(first)..=it.last.min(last)).map(move |offset| (offset, it)));
    for (offset, letter) in each {
        let why = match letter.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::DeliveryCount => "Offset delivery count exceeded the threshold.",
        };
        let count = letter.count.to_string();
        let copied = copy(offset);
        let taken = copied.as_deref().and_then(|bytes| Record::take(bytes).ok());
        let mut record = taken.map(|(record, _)| record);
        let at = offset.to_string();
        let headers: [(&str, &str); 6] = [
            ("__dlq.errors.topic", from.topic),
            ("__dlq.errors.partition", &partition),
            ("__dlq.errors.offset", &at),
            ("__dlq.errors.group", from.group),
            ("__dlq.errors.delivery.count", &count),
            ("__dlq.errors.message", why),
        ];
        let told = headers.map(|(name, text)| (name.as_bytes(), Some(text.as_bytes())));
        let own: usize = told.iter().copied().map(header_bytes).sum();
        let of_record = record.map_or(0, |record| {
            let headers: usize = others(record.headers, &told).map(header_bytes).sum();
            record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len) + headers
        });
        if builder.bytes() + own + of_record + RECORD_OVERHEAD_BYTES > bytes_max {
            if offset > first {
                break;
            }
            // The queue would refuse it, and all that come after it would be lost too.
            record = None;
        }
        let of_record = record.map_or(Headers::NONE, |record| record.headers);
        let headers: Vec<Header<'_>> = others(of_record, &told).chain(told).collect();
        let (key, value) = record.map_or((None, None), |record| (record.key, record.value));
        builder.append_with_headers(now, key, value, &headers);
        done = offset;
    }
    (builder.finish(), done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::batch::Batch;
    use crate::wire::records::{Records, put_record};

    /// A record as it lies in a log.
    fn record(value: &[u8], headers: &[Header<'_>]) -> Bytes {
        let mut bytes = Vec::new();
        put_record(&mut bytes, 0, 0, None, Some(value), headers.iter().copied());
        bytes.into()
    }

    #[test]
    fn letters_say_where_they_come_from_and_why() {
        let letter = DeadLetter { first: 5, last: 9, count: 3, cause: Cause::Rejected };
        let from = From { topic: "t", partition: 2, group: "g" };
        let own: [Header<'_>; 2] = [(b"schema", Some(b"7")), (b"__dlq.errors.offset", Some(b"old"))];
        let copy = |offset| (offset == 5).then(|| record(b"v", &own));
        let (bytes, last) = batch(&from, &[letter], (5, 9), copy, 1 << 20, 77);
        assert_eq!(last, 9);
        let batch = Batch::first_of(&bytes).expect("a batch");
        let records: Vec<_> = Records::of(&batch).expect("plain").map(|r| r.expect("a record")).collect();
        assert_eq!(records.len(), 5);
        assert_eq!((records[0].key, records[0].value), (None, Some(&b"v"[..])));
        let headers = |of: &Record<'_>| -> Vec<String> {
            let shown = |(name, text): Header<'_>| {
                format!("{}={}", name.escape_ascii(), text.unwrap_or(b"").escape_ascii())
            };
            of.headers.map(shown).collect()
        };
        assert_eq!(headers(&records[0])[..2], ["schema=7", "__dlq.errors.topic=t"]);
        assert_eq!(headers(&records[0]).len(), 7);
        assert_eq!(
            headers(&records[1]),
            [
                "__dlq.errors.topic=t",
                "__dlq.errors.partition=2",
                "__dlq.errors.offset=6",
                "__dlq.errors.group=g",
                "__dlq.errors.delivery.count=3",
                "__dlq.errors.message=Offset rejected by client.",
            ]
        );
    }

    #[test]
    fn scattered_letters_share_a_batch() {
        let letter = |at| DeadLetter { first: at, last: at + 1, count: 1, cause: Cause::Rejected };
        let from = From { topic: "t", partition: 0, group: "g" };
        let (bytes, last) = batch(&from, &[letter(0), letter(5), letter(9)], (1, 8), |_| None, 1 << 20, 0);
        assert_eq!((Batch::first_of(&bytes).expect("a batch").header().records_count(), last), (3, 6));
    }

    #[test]
    fn batches_are_no_larger_than_the_queue_takes() {
        let letter = DeadLetter { first: 0, last: 9, count: 5, cause: Cause::DeliveryCount };
        let from = From { topic: "t", partition: 0, group: "g" };
        let copy = |_| Some(record(&[0; 1000], &[]));
        let (bytes, last) = super::batch(&from, &[letter], (0, 9), copy, 3000, 0);
        assert!((0..9).contains(&last), "{last}");
        assert!(bytes.len() <= 3000);
        let (bytes, last) = super::batch(&from, &[letter], (4, 9), copy, 900, 0);
        assert_eq!(last, 4);
        assert!(bytes.len() <= 900, "where it came from is better than nothing");
        let short: Header<'_> = (b"", None);
        let copy = |_| Some(record(b"", &[short; 1000]));
        let (bytes, _) = super::batch(&from, &[letter], (4, 9), copy, 900, 0);
        assert!(bytes.len() <= 900, "its headers count as well");
    }
}
