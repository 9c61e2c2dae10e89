//! Control records: which there are, and what markers of transactions say. What the quorum's own notes say is in
//! [`crate::schema::quorum`].
//!
//! The key is a version and a type, both 16 bits; the value depends on the type. Newer key and value versions only add
//! fields at the end, so a reader takes what it knows and ignores the rest; types it does not know are
//! [`ControlType::Unknown`], which consumers skip.

use crate::types::{LeaderEpoch, Ms, Offset, ProducerEpoch, ProducerId};
use crate::wire::records::{BatchBuilder, Record};

/// What a control record is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControlType {
    /// The transaction's records are void.
    Abort,
    /// The transaction's records count.
    Commit,
    /// A leader of the metadata log took office.
    LeaderChange,
    /// A snapshot of the metadata begins.
    SnapshotHeader,
    /// A snapshot of the metadata ends.
    SnapshotFooter,
    /// The version of KRaft in force (KIP-853).
    KRaftVersion,
    /// The voters in force (KIP-853).
    KRaftVoters,
    /// One of a later Kafka; its number.
    Unknown(i16),
}

impl ControlType {
    /// The type of that number.
    pub fn from_number(number: i16) -> ControlType {
        match number {
            0 => ControlType::Abort,
            1 => ControlType::Commit,
            2 => ControlType::LeaderChange,
            3 => ControlType::SnapshotHeader,
            4 => ControlType::SnapshotFooter,
            5 => ControlType::KRaftVersion,
            6 => ControlType::KRaftVoters,
            unknown => ControlType::Unknown(unknown),
        }
    }

    /// The number in the key.
    pub fn number(self) -> i16 {
        match self {
            ControlType::Abort => 0,
            ControlType::Commit => 1,
            ControlType::LeaderChange => 2,
            ControlType::SnapshotHeader => 3,
            ControlType::SnapshotFooter => 4,
            ControlType::KRaftVersion => 5,
            ControlType::KRaftVoters => 6,
            ControlType::Unknown(number) => number,
        }
    }

    /// The key of a control record of this type.
    pub fn key(self) -> [u8; 4] {
        let [a, b] = self.number().to_be_bytes();
        [0, 0, a, b]
    }
}

/// Why a control record cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// It has no key or no value.
    #[error("a control record without key or value")]
    Missing,
    /// Fewer bytes than its fields need.
    #[error("a control record is truncated")]
    Truncated,
    /// A version below zero.
    #[error("version {0} of a control record")]
    Version(i16),
}

/// A marker that ends a transaction (KIP-98).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndTxnMarker {
    /// True if the transaction is committed, false if it is aborted.
    pub commit: bool,
    /// Epoch of the coordinator that wrote it.
    pub coordinator_epoch: i32,
}

impl EndTxnMarker {
    fn control_type(&self) -> ControlType {
        if self.commit { ControlType::Commit } else { ControlType::Abort }
    }
}

/// What a control record says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControlRecord {
    /// A transaction ends.
    EndTxn(EndTxnMarker),
    /// Nothing that concerns a partition.
    Other(ControlType),
}

impl ControlRecord {
    /// Reads a record of a control batch.
    pub fn parse(record: &Record<'_>) -> Result<ControlRecord, ControlError> {
        let control_type = parse_key(record.key.ok_or(ControlError::Missing)?)?;
        let mut value = record.value.ok_or(ControlError::Missing)?;
        if !matches!(control_type, ControlType::Abort | ControlType::Commit) {
            return Ok(ControlRecord::Other(control_type));
        }
        take_version(&mut value)?;
        let coordinator_epoch = i32::from_be_bytes(take(&mut value)?);
        let commit = control_type == ControlType::Commit;
        Ok(ControlRecord::EndTxn(EndTxnMarker { commit, coordinator_epoch }))
    }

    /// The type in the key.
    pub fn control_type(&self) -> ControlType {
        match self {
            ControlRecord::EndTxn(marker) => marker.control_type(),
            ControlRecord::Other(control_type) => *control_type,
        }
    }
}

/// Reads the key of a control record.
fn parse_key(mut key: &[u8]) -> Result<ControlType, ControlError> {
    take_version(&mut key)?;
    Ok(ControlType::from_number(i16::from_be_bytes(take(&mut key)?)))
}

/// A batch with the marker that ends a transaction, as coordinators have it appended.
pub fn end_txn_batch(
    base_offset: Offset,
    leader_epoch: LeaderEpoch,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    marker: EndTxnMarker,
    now: Ms,
) -> Vec<u8> {
    let [a, b, c, d] = marker.coordinator_epoch.to_be_bytes();
    let builder = BatchBuilder::new(base_offset).leader_epoch(leader_epoch);
    let mut builder = builder.producer(producer_id, producer_epoch, -1).transactional().control();
    builder.append(now, Some(&marker.control_type().key()), Some(&[0, 0, a, b, c, d]));
    builder.finish()
}

/// Any version from 0 on: later ones only add fields at the end.
fn take_version(bytes: &mut &[u8]) -> Result<(), ControlError> {
    let version = i16::from_be_bytes(take(bytes)?);
    if version < 0 { Err(ControlError::Version(version)) } else { Ok(()) }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], ControlError> {
    let (taken, rest) = bytes.split_first_chunk().ok_or(ControlError::Truncated)?;
    *bytes = rest;
    Ok(*taken)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::wire::batch::Batch;
    use crate::wire::records::Records;

    #[test]
    fn what_is_built_is_read() {
        for (commit, coordinator_epoch) in [(true, 7), (false, -1)] {
            let marker = EndTxnMarker { commit, coordinator_epoch };
            let bytes = end_txn_batch(5, 2, 10, 1, marker, 1000);
            let batch = Batch::first_of(&bytes).unwrap();
            assert!(batch.header().is_control());
            let record = Records::of(&batch).unwrap().next().unwrap().unwrap();
            assert_eq!(ControlRecord::parse(&record).unwrap(), ControlRecord::EndTxn(marker));
            let none = Record { value: Some(&[0]), ..record };
            assert_eq!(ControlRecord::parse(&none), Err(ControlError::Truncated));
        }
    }

    #[test]
    fn markers_are_kafkas_bytes() {
        let bytes = end_txn_batch(0, 0, 10, 1, EndTxnMarker { commit: true, coordinator_epoch: 3 }, 0);
        let batch = Batch::first_of(&bytes).unwrap();
        assert!(batch.header().is_transactional() && batch.header().is_control());
        assert_eq!(batch.header().base_sequence(), -1);
        // length, attributes, deltas, key and value as EndTransactionMarker writes them, no headers.
        assert_eq!(batch.payload(), [32, 0, 0, 0, 8, 0, 0, 0, 1, 12, 0, 0, 0, 0, 0, 3, 0]);
    }

    #[test]
    fn later_kafkas_are_understood_as_far_as_can_be() {
        assert_eq!(parse_key(&[0, 1, 0, 9, 5]), Ok(ControlType::Unknown(9)));
        assert_eq!(parse_key(&[0xff, 0xff, 0, 0]), Err(ControlError::Version(-1)));
        assert_eq!(parse_key(&[0, 0, 0]), Err(ControlError::Truncated));
    }

    proptest! {
        #[test]
        fn noise_never_panics(kind in 0i16..8, value in proptest::collection::vec(any::<u8>(), 0..60)) {
            let key = ControlType::from_number(kind).key();
            let (key, value) = (Some(key.as_slice()), Some(value.as_slice()));
            let headers = crate::wire::records::Headers::NONE;
            let record = Record { attributes: 0, timestamp_delta: 0, offset_delta: 0, key, value, headers };
            let _ = ControlRecord::parse(&record);
        }
    }
}
