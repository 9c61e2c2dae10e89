//! The records that one ShareFetch has acquired in one partition, and their acknowledgements.

use bytes::Bytes;

use super::session::SessionId;
use crate::admin::fetching;
use crate::admin::record::StoredRecord;
use crate::schema::api::fetch_response::PartitionData;
use crate::schema::api::share_fetch_request::AcknowledgementBatch;
use crate::schema::api::share_fetch_response::AcquiredRecords;
use crate::types::{Offset, TopicId, TopicPartition};

/// The acknowledgement of an acquired offset that has no record, such as that of a transaction marker.
const GAP: i8 = 0;

/// What a member does with a record. The numbers are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledgement {
    Accept = 1,
    /// The record is delivered again, unless this was its last attempt.
    Release = 2,
    /// The record becomes a dead letter, or is dropped if the group has no dead-letter topic.
    Reject = 3,
}

/// Acquired records. Those that are never acknowledged stay locked until their lock expires or the consumer closes.
pub struct Delivery {
    pub partition: TopicPartition,
    pub(super) topic_id: TopicId,
    pub(super) session: SessionId,
    records: Bytes,
    /// Ordered by offset.
    acquired: Vec<AcquiredRecords>,
    /// Every acquired offset below this one has an acknowledgement.
    next: Offset,
}

impl Delivery {
    pub(in crate::admin) fn new(
        (partition, topic_id): (TopicPartition, TopicId),
        session: SessionId,
        records: Bytes,
        mut acquired: Vec<AcquiredRecords>,
    ) -> Delivery {
        acquired.retain(|it| (0..=it.last_offset).contains(&it.first_offset) && it.last_offset < Offset::MAX);
        acquired.sort_by_key(|it| it.first_offset);
        let next = acquired.first().map_or(0, |it| it.first_offset);
        Delivery { partition, topic_id, session, records, acquired, next }
    }

    /// True once every record has an acknowledgement.
    pub fn is_done(&self) -> bool {
        self.next >= self.end()
    }

    /// The size of the batches that the records are in.
    pub fn bytes(&self) -> usize {
        self.records.len()
    }

    fn end(&self) -> Offset {
        self.acquired.last().map_or(0, |it| it.last_offset + 1)
    }

    /// Adds what `decide` returns to `batches`, until it returns `None`. Fails with the reason if a batch cannot be read.
    pub fn read(
        &mut self,
        buffer: &mut Vec<u8>,
        batch_bytes_max: usize,
        batches: &mut Vec<AcknowledgementBatch>,
        decide: &mut dyn FnMut(&StoredRecord<'_>, i16) -> Option<Acknowledgement>,
    ) -> Result<(), String> {
        let data = PartitionData::default().with_records(Some(self.records.clone()));
        let (mut position, end, mut is_stopped) = (self.next, self.end(), false);
        let mut take = |record: &StoredRecord<'_>| {
            // A response has whole batches, with records that other members hold or have settled.
            let range = self.remaining(record.offset).first().filter(|it| it.first_offset <= record.offset);
            let Some(count) = range.map(|it| it.delivery_count) else { return true };
            self.acknowledge_below(record.offset, GAP, batches);
            let decision = decide(record, count);
            decision.inspect(|it| self.acknowledge_below(record.offset + 1, *it as i8, batches));
            is_stopped = decision.is_none();
            !is_stopped
        };
        fetching::read(data, false, &mut position, end, buffer, batch_bytes_max, &mut take)
            .map_err(|why| format!("Cannot read {} at offset {position}: {why}", self.partition))?;
        if !is_stopped {
            self.acknowledge_below(position, GAP, batches);
            // A response that ends early does not prove that these offsets have no records.
            self.acknowledge_below(end, Acknowledgement::Release as i8, batches);
        }
        Ok(())
    }

    /// The ranges that end at or after `offset`.
    fn remaining(&self, offset: Offset) -> &[AcquiredRecords] {
        &self.acquired[self.acquired.partition_point(|it| it.last_offset < offset)..]
    }

    fn acknowledge_below(&mut self, end: Offset, code: i8, batches: &mut Vec<AcknowledgementBatch>) {
        if end <= self.next {
            return;
        }
        for range in self.remaining(self.next).iter().take_while(|it| it.first_offset < end) {
            let (first_offset, last_offset) =
                (range.first_offset.max(self.next), range.last_offset.min(end - 1));
            match batches.last_mut() {
                Some(last) if last.last_offset + 1 == first_offset && last.acknowledge_types == [code] => {
                    last.last_offset = last_offset;
                }
                _ => batches.push(AcknowledgementBatch {
                    first_offset,
                    last_offset,
                    acknowledge_types: vec![code],
                }),
            }
        }
        self.next = end;
    }
}

/// The number of records that `batches` acknowledge.
pub(super) fn record_count(batches: &[AcknowledgementBatch]) -> u64 {
    let records = batches.iter().filter(|it| it.acknowledge_types != [GAP]);
    records.map(|it| it.last_offset.abs_diff(it.first_offset) + 1).fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::records::BatchBuilder;

    /// The log has the offsets 0 to 3, 10 and 11.
    fn delivery(ranges: &[(Offset, Offset)]) -> Delivery {
        let mut records = Vec::new();
        for (base, count) in [(0, 4), (10, 2)] {
            let mut batch = BatchBuilder::new(base);
            (0..count).for_each(|_| _ = batch.append(0, None, Some(b"job")));
            records.extend(batch.finish());
        }
        let acquired = ranges.iter().map(|&(first_offset, last_offset)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count: 1,
        });
        Delivery::new((TopicPartition::new("t", 0), TopicId::NIL), (1, 0), records.into(), acquired.collect())
    }

    fn read(
        delivery: &mut Delivery,
        decide: fn(Offset) -> Option<Acknowledgement>,
    ) -> Vec<(Offset, Offset, i8)> {
        let mut batches = Vec::new();
        delivery
            .read(&mut Vec::new(), 1 << 20, &mut batches, &mut |record, _| decide(record.offset))
            .unwrap();
        batches.iter().map(|it| (it.first_offset, it.last_offset, it.acknowledge_types[0])).collect()
    }

    #[test]
    fn only_acquired_offsets_are_acknowledged_and_a_missing_tail_is_released() {
        let mut delivery = delivery(&[(1, 1), (3, 13)]);
        let decide =
            |offset| Some(if offset == 11 { Acknowledgement::Reject } else { Acknowledgement::Accept });
        assert_eq!(
            read(&mut delivery, decide),
            [(1, 1, 1), (3, 3, 1), (4, 9, 0), (10, 10, 1), (11, 11, 3), (12, 13, 2)]
        );
        assert!(delivery.is_done());
    }

    #[test]
    fn a_reader_that_stops_continues_at_the_same_record() {
        let mut delivery = delivery(&[(0, 3)]);
        assert_eq!(
            read(&mut delivery, |offset| (offset < 2).then_some(Acknowledgement::Accept)),
            [(0, 1, 1)]
        );
        assert!(!delivery.is_done());
        assert_eq!(read(&mut delivery, |_| Some(Acknowledgement::Release)), [(2, 3, 2)]);
    }
}
