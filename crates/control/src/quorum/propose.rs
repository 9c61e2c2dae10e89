//! Having records committed.

use bytes::BytesMut;
use openraft::ReadPolicy;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use openraft::impls::ProgressResponder;
use thiserror::Error;
use tokio::time::{Instant, sleep};

use super::Quorum;
use super::types::Records;
use crate::metadata::features::METADATA_VERSION;
use crate::metadata::versions::record_version;
use crate::schema::metadata::MetadataRecord;
use crate::types::{LeaderEpoch, NodeId, Offset};

/// Most bytes of records in one proposal: what every node must be able to hold in memory at once.
pub const PROPOSAL_BYTES_MAX: usize = 32 << 20;

/// Why records were not committed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// Somebody else leads. The records are committed all the same if they were on their way when it took over, and it has
    /// them.
    #[error("this node does not lead the quorum")]
    NotLeader(Option<NodeId>),
    /// More than one entry may hold.
    #[error("{0} bytes of records are more than one proposal may hold")]
    TooLarge(usize),
    /// A record that cannot be encoded: a bug of whoever made it.
    #[error("a record cannot be written: {0}")]
    Encode(String),
    /// The quorum stopped. Whether the records were committed is not known.
    #[error("the quorum stopped: {0}")]
    Stopped(String),
}

impl Quorum {
    /// Waits until everything that was committed anywhere before this call is applied here, and makes sure that this node
    /// leads.
    pub async fn barrier(&self) -> Result<(), ProposeError> {
        let Some(part) = self.voter() else { return Err(self.not_leader()) };
        let mut leadership = self.leadership.clone();
        let asked = leadership.borrow().clone();
        let is_replaced = async { drop(leadership.wait_for(|now| *now != asked).await) };
        let outcome = tokio::select! {
            biased;
            outcome = part.raft.ensure_linearizable(ReadPolicy::ReadIndex) => outcome,
            // openraft waits until as many entries are applied as this node had. Its successor may have fewer, and write none.
            () = is_replaced => return Err(self.not_leader()),
        };
        match outcome {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(_)) => Err(self.not_leader()),
            Err(RaftError::Fatal(e)) => Err(ProposeError::Stopped(e.to_string())),
        }
    }

    /// Has records committed as one entry: all of them or none. Returns the offset of the last one when this node has
    /// applied it.
    ///
    /// `epoch` is the one in which they were decided on. Where this node leads in a later one, others may have written
    /// meanwhile, and what was decided without knowing that is refused, as by Kafka's quorum.
    pub async fn propose(
        &self,
        epoch: LeaderEpoch,
        records: &[MetadataRecord],
    ) -> Result<Offset, ProposeError> {
        let (Some(part), Ok(term)) = (self.voter(), u64::try_from(epoch)) else {
            return Err(self.not_leader());
        };
        let records = encode(records, self.image().features().metadata_version())?;
        // With slow followers the leader lease can lapse between two of their responses, although no election follows.
        let began = Instant::now();
        let may_be_renewed = || began.elapsed() < 3 * part.links.latency.slowest().min(part.leader_lease);
        let outcome = loop {
            // The sender lives in `part`, so the wait cannot fail.
            drop(part.is_handing_over.subscribe().wait_for(|is_handing_over| !is_handing_over).await);
            let (responder, answered) = ProgressResponder::complete_only();
            let sent = part.raft.write(records.clone()).responder(responder).with_leader(term).await;
            sent.map_err(|e| ProposeError::Stopped(e.to_string()))?;
            let mut leadership = self.leadership.clone();
            let has_stepped_down = async {
                drop(leadership.wait_for(|l| !l.is_me).await);
                part.unapplied.until_stalled().await;
            };
            let answer = tokio::select! {
                biased;
                answer = answered => answer,
                // openraft responds once the entry is applied, and the requests behind this one must reach the new leader.
                () = has_stepped_down => return Err(self.not_leader()),
            };
            match answer {
                Ok(Err(ClientWriteError::ForwardToLeader(to)))
                    if to.reason == ForwardReason::LeaseExpired && may_be_renewed() =>
                {
                    sleep(part.leader_lease / 50).await;
                }
                outcome => break outcome,
            }
        };
        match outcome {
            Ok(Ok(written)) => Ok(written.data.offset),
            Ok(Err(ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to))) => {
                Err(ProposeError::NotLeader(to.leader_id.map(|id| id.0)))
            }
            Ok(Err(e)) => Err(ProposeError::Stopped(e.to_string())),
            Err(_gone) => Err(ProposeError::Stopped("the quorum dropped the proposal".to_owned())),
        }
    }

    fn not_leader(&self) -> ProposeError {
        ProposeError::NotLeader(self.leadership.borrow().leader)
    }
}

/// Records in the versions that `metadata.version` asks for. The first level ever holds for the records beside it.
pub(super) fn encode(records: &[MetadataRecord], level: i16) -> Result<Records, ProposeError> {
    let first_level = records.iter().find_map(|record| match record {
        MetadataRecord::FeatureLevel(f) if f.name == METADATA_VERSION => Some(f.feature_level),
        _ => None,
    });
    let mut level = if level == 0 { first_level.unwrap_or(0) } else { level };
    let mut ranges = Vec::with_capacity(records.len());
    let mut buf = BytesMut::new();
    for record in records {
        // What follows was decided on the new level, and may say what the old one has no word for.
        if let MetadataRecord::FeatureLevel(feature) = record
            && feature.name == METADATA_VERSION
        {
            level = feature.feature_level;
        }
        let start = buf.len();
        record
            .encode(&mut buf, record_version(record, level))
            .map_err(|e| ProposeError::Encode(e.to_string()))?;
        ranges.push(start..buf.len());
    }
    if buf.len() > PROPOSAL_BYTES_MAX {
        return Err(ProposeError::TooLarge(buf.len()));
    }
    // The log caches entries for long. An allocation for each record would pin the pages of the topics that were created with it.
    let all = bytes::Bytes::copy_from_slice(&buf);
    Ok(Records(ranges.into_iter().map(|range| all.slice(range)).collect()))
}

#[cfg(test)]
impl Quorum {
    /// Has records committed in whatever epoch this node knows.
    pub(super) async fn propose_now(&self, records: &[MetadataRecord]) -> Result<Offset, ProposeError> {
        let epoch = self.leadership.borrow().epoch;
        self.propose(epoch, records).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::metadata::{FeatureLevelRecord, PartitionChangeRecord};

    #[test]
    fn records_behind_a_new_level_are_written_as_it_has_them() {
        let feature = FeatureLevelRecord { name: METADATA_VERSION.to_owned(), feature_level: 30 };
        let eligible_leader_replicas = Some(vec![1]);
        let change = PartitionChangeRecord { eligible_leader_replicas, ..PartitionChangeRecord::default() };
        let records: [MetadataRecord; 2] = [feature.into(), change.into()];
        let encoded = encode(&records, 22).unwrap();
        let read = encoded.0.iter().map(|value| MetadataRecord::decode(value.clone()).unwrap());
        assert!(read.eq(records));
    }
}
