//! What the clients and the operator of a run have sent, and what was acknowledged when. All times are those of the run's own clock.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

use crate::sim::model::Slot;
use crate::types::{Ms, Offset};

/// The first topic gains partitions, and has the input of the transactions.
pub(in crate::sim) const INPUT: u32 = 0;
pub(in crate::sim) const OUTPUT: u32 = 1;
pub(in crate::sim) const COMPACTED: u32 = 2;
/// It has a short `retention.ms`.
pub(in crate::sim) const EXPIRING: u32 = 3;
/// The operator deletes its records.
pub(in crate::sim) const PURGED: u32 = 4;
/// Transactions do not write to this topic or to later ones, because they identify a topic only by its name.
pub(in crate::sim) const RECREATED: u32 = 5;
/// It is created while the backup runs.
pub(in crate::sim) const LATE: u32 = 6;
/// It never has a record.
pub(in crate::sim) const EMPTY: u32 = 7;
pub(in crate::sim) const TOPICS: u32 = 8;
/// The first group has a member, the second assigns its partitions itself, and the others commit in transactions.
pub(in crate::sim) const GROUPS: u32 = 4;
/// The end of a request that got no response: it may take effect at any later time.
pub(in crate::sim) const NEVER: Ms = Ms::MAX;

pub(in crate::sim) type SharedLedger = Arc<Mutex<Ledger>>;
/// A position in [`Ledger::records`]. Each record has it as a header.
pub(in crate::sim) type RecordId = usize;
/// A topic id and a partition.
pub(in crate::sim) type LogId = (Uuid, i32);

/// From the first attempt of an operation to its acknowledgement.
#[derive(Clone, Copy, Debug)]
pub(in crate::sim) struct Span {
    pub(in crate::sim) began: Ms,
    pub(in crate::sim) ended: Ms,
}

impl Span {
    pub(in crate::sim) fn since(began: Ms) -> Span {
        Span { began, ended: NEVER }
    }
}

/// The parts of a record that a restore must not change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::sim) struct Content {
    pub(in crate::sim) id: RecordId,
    pub(in crate::sim) key: Vec<u8>,
    /// `None` for a tombstone.
    pub(in crate::sim) value: Option<Vec<u8>>,
    pub(in crate::sim) timestamp: Ms,
}

#[derive(Debug)]
pub(in crate::sim) struct SentRecord {
    pub(in crate::sim) content: Content,
    pub(in crate::sim) log: LogId,
    pub(in crate::sim) acked_at: Ms,
    pub(in crate::sim) offset: Option<Offset>,
    pub(in crate::sim) acks: i16,
    /// It was acknowledged at `acks=all` or read from the source, so the source itself cannot lose it.
    pub(in crate::sim) is_durable: bool,
    /// A position in [`Ledger::transactions`].
    pub(in crate::sim) transaction: Option<usize>,
}

#[derive(Debug, Default)]
pub(in crate::sim) struct Transaction {
    pub(in crate::sim) is_version_2: bool,
    pub(in crate::sim) records: Vec<RecordId>,
    /// `None` if the producer has not asked for a commit, or if the source has aborted the transaction nonetheless.
    pub(in crate::sim) commit: Option<Span>,
}

#[derive(Debug)]
pub(in crate::sim) struct OffsetCommit {
    pub(in crate::sim) offset: Offset,
    /// It begins when the group fetches its previous offset.
    pub(in crate::sim) span: Span,
    /// The records that the group has written for the input below `offset`.
    pub(in crate::sim) outputs: Vec<RecordId>,
    pub(in crate::sim) transaction: Option<usize>,
}

/// One life of a topic name.
#[derive(Debug)]
pub(in crate::sim) struct Incarnation {
    pub(in crate::sim) id: Uuid,
    /// The creation of each partition.
    pub(in crate::sim) partitions: Vec<Span>,
    pub(in crate::sim) deletion: Option<Span>,
}

impl Incarnation {
    pub(in crate::sim) fn may_exist_during(&self, span: Span) -> bool {
        self.partitions[0].began <= span.ended && self.deletion.is_none_or(|it| it.ended >= span.began)
    }

    pub(in crate::sim) fn exists_throughout(&self, span: Span) -> bool {
        self.partitions[0].ended < span.began && self.deletion.is_none_or(|it| it.began > span.ended)
    }
}

#[derive(Default)]
pub(in crate::sim) struct Ledger {
    pub(in crate::sim) records: Vec<SentRecord>,
    pub(in crate::sim) transactions: Vec<Transaction>,
    pub(in crate::sim) commits: BTreeMap<(u32, Slot), Vec<OffsetCommit>>,
    pub(in crate::sim) topics: BTreeMap<u32, Vec<Incarnation>>,
    /// The DeleteRecords requests.
    pub(in crate::sim) purges: BTreeMap<LogId, Vec<(Span, Offset)>>,
    /// The log start offsets that readers have seen, and when.
    pub(in crate::sim) log_starts: BTreeMap<LogId, Vec<(Ms, Offset)>>,
    pub(in crate::sim) acked_batches: u64,
    pub(in crate::sim) read_records: u64,
}

impl Ledger {
    /// The last incarnation of a topic, unless its deletion has begun.
    pub(in crate::sim) fn current(&self, topic: u32) -> Option<&Incarnation> {
        self.topics.get(&topic)?.last().filter(|it| it.deletion.is_none())
    }

    /// The partitions of those `topics` that exist.
    pub(in crate::sim) fn slots(&self, topics: impl IntoIterator<Item = u32>) -> Vec<Slot> {
        let count = |topic| self.current(topic).map_or(0, |it| it.partitions.len() as i32);
        topics.into_iter().flat_map(|topic| (0..count(topic)).map(move |index| (topic, index))).collect()
    }

    /// Notes that a reader has got this record from the cluster to which it was sent.
    pub(in crate::sim) fn confirm(&mut self, id: RecordId, offset: Offset) {
        self.read_records += 1;
        let record = &mut self.records[id];
        record.offset.get_or_insert(offset);
        record.is_durable = true;
    }

    /// When a record may have become visible to a `read_committed` consumer, and when it was promised to. `None` if it never may.
    pub(in crate::sim) fn visibility(&self, record: &SentRecord) -> Option<Span> {
        let ended = if record.is_durable { record.acked_at } else { NEVER };
        let own = Span { began: record.content.timestamp, ended };
        record.transaction.map_or(Some(own), |index| self.transactions[index].commit)
    }
}
