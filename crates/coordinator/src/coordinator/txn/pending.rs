//! Markers that are owed: to whom, and what is left.
//!
//! A transaction that is prepared owes each of its partitions a marker, until its record says that it is complete. That
//! follows from the log alone, so whoever leads the partition next owes the same.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::command::{Markers, MarkersWritten};
use super::state::{Hard, Partitions, State, Transaction, TransactionalId};
use super::transitions::EPOCH_MAX;
use crate::coordinator::routing::TRANSACTION_STATE;
use crate::metadata::MetadataImage;
use crate::metadata::topics::NO_LEADER;
use crate::types::{LeaderEpoch, NodeId, PartitionIndex, Rng, TopicName, TransactionVersion};

/// What is left to be written of each transaction that is prepared.
#[derive(Default, Debug)]
pub(super) struct Pending {
    owed: BTreeMap<TransactionalId, Owed>,
}

#[derive(Debug)]
struct Owed {
    /// Tells this transaction from others of the same producer, even of the same epoch: what comes late about one of
    /// those is about nothing.
    token: u64,
    left: Partitions,
}

impl Pending {
    /// Owes the markers of `transaction`, which is prepared, in all its partitions.
    pub(super) fn owe(&mut self, id: &TransactionalId, transaction: &Transaction, rng: &mut Rng) -> Markers {
        let token = rng.next_u64();
        let left = Partitions::clone(&transaction.partitions);
        // With version 2 a marker has to be above the epoch of its transaction. Nothing is above the highest one, which a producer may
        // have had by an error of an older coordinator.
        let is_highest = transaction.producer.epoch == EPOCH_MAX;
        let version = if is_highest { TransactionVersion::V0 } else { transaction.client_version };
        self.owed.insert(Arc::clone(id), Owed { token, left });
        Markers {
            id: Arc::clone(id),
            token,
            producer: transaction.producer,
            committed: transaction.state == State::PrepareCommit,
            version,
            partitions: Arc::clone(&transaction.partitions),
        }
    }

    /// Owes all that the log says, and nothing else.
    pub(super) fn owe_all(&mut self, hard: &Hard, rng: &mut Rng) -> Vec<Markers> {
        self.owed.clear();
        let prepared = hard.transactions.iter().filter(|(_, of)| of.state.is_prepared());
        prepared.map(|(id, transaction)| self.owe(id, transaction, rng)).collect()
    }

    /// True if these markers are of a transaction that is prepared by the log.
    pub(super) fn is_owed(&self, markers: &Markers, hard: &Hard) -> bool {
        let is_meant = self.owed.get(&markers.id).is_some_and(|owed| owed.token == markers.token);
        is_meant && hard.get(&markers.id).is_some_and(|of| of.state.is_prepared())
    }

    /// `transaction` as others are shown it. Of one that is prepared those partitions are left which lack their marker, as in Kafka:
    /// where one does not end, they say what keeps it.
    pub(super) fn shown(&self, id: &TransactionalId, transaction: &Transaction) -> Transaction {
        let mut shown = transaction.clone();
        if let Some(owed) = self.owed.get(id).filter(|_| transaction.state.is_prepared()) {
            shown.partitions = Arc::new(owed.left.clone());
        }
        shown
    }

    /// Takes note of what was written. True if nothing is left of that transaction.
    pub(super) fn written(&mut self, written: &MarkersWritten) -> bool {
        let Some(owed) = self.owed.get_mut(&written.id).filter(|owed| owed.token == written.token) else {
            return false;
        };
        remove(&mut owed.left, &written.partitions);
        let done = owed.left.is_empty();
        if done {
            self.owed.remove(&written.id);
        }
        done
    }
}

/// Takes `these` out of `from`.
pub fn remove(from: &mut Partitions, these: &Partitions) {
    for (topic, partitions) in these {
        if let Some(left) = from.get_mut(topic) {
            left.retain(|partition| !partitions.contains(partition));
            if left.is_empty() {
                from.remove(topic);
            }
        }
    }
}

/// Where markers go.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Routes {
    /// By the broker that leads.
    pub to: BTreeMap<NodeId, Partitions>,
    /// Of topics that are deleted: nobody will ever read them.
    pub gone: Partitions,
    /// Without a leader now, as far as is known.
    pub leaderless: Partitions,
}

/// Finds the leaders of `partitions`, by the cluster as it is known, for the coordinator that leads `partition` in `epoch`.
///
/// Partitions come into a transaction only where they are known. Where the cluster has the record that made this coordinator
/// the leader, it has all that the leader before knew of: what it lacks is gone. Coordinators are at work a moment before
/// that is so.
pub fn route(
    partitions: &Partitions,
    cluster: &MetadataImage,
    (partition, epoch): (PartitionIndex, LeaderEpoch),
) -> Routes {
    let own = cluster.topics().partition(TRANSACTION_STATE, partition);
    let is_known = own.is_some_and(|own| own.leader_epoch >= epoch);
    let mut routes = Routes::default();
    let put = |into: &mut Partitions, topic: &TopicName, partition: PartitionIndex| {
        into.entry(Arc::clone(topic)).or_default().insert(partition);
    };
    for (topic, partitions) in partitions {
        for &partition in partitions {
            match cluster.topics().partition(topic, partition) {
                None if is_known => put(&mut routes.gone, topic, partition),
                None => put(&mut routes.leaderless, topic, partition),
                Some(found) if found.leader == NO_LEADER => put(&mut routes.leaderless, topic, partition),
                Some(found) => put(routes.to.entry(found.leader).or_default(), topic, partition),
            }
        }
    }
    routes
}
