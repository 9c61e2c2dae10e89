//! Transactions.

use crate::config::property::properties;

const TWO_PHASES: &str = "two-phase commit is not implemented";

properties! {
    /// Transactions.
    pub(super) TRANSACTION_KEYS;

    /// How long the broker retries adding a partition to a transaction before it returns the error to the producer.
    "add.partitions.to.txn.retry.backoff.max.ms", Int, Is("100"), AtLeast(0), ReadOnly;
    /// Backoff between the broker's attempts to add a partition to a transaction.
    "add.partitions.to.txn.retry.backoff.ms", Int, Is("20"), AtLeast(1), ReadOnly;
    /// How often timed-out transactions are aborted.
    "transaction.abort.timed.out.transaction.cleanup.interval.ms", Int, Is("10000"), AtLeast(1), ReadOnly;
    /// Maximum timeout that a transaction may request.
    "transaction.max.timeout.ms", Int, Is("900000"), AtLeast(1), ReadOnly;
    /// Whether a partition checks with the coordinator that a transaction is open.
    "transaction.partition.verification.enable", Boolean, Is("true"), Any, ClusterWide;
    /// How often expired transactional ids are removed.
    "transaction.remove.expired.transaction.cleanup.interval.ms", Int, Is("3600000"), AtLeast(1), ReadOnly;
    /// Read buffer size when transactions are loaded.
    "transaction.state.log.load.buffer.size", Int, Is("5242880"), AtLeast(1), ReadOnly;
    /// `min.insync.replicas` of the transactions topic.
    "transaction.state.log.min.isr", Int, Is("2"), AtLeast(1), ReadOnly;
    /// Partitions of the transactions topic when it is created.
    "transaction.state.log.num.partitions", Int, Is("50"), AtLeast(1), ReadOnly;
    /// Replication factor of the transactions topic when it is created.
    "transaction.state.log.replication.factor", Short, Is("3"), AtLeast(1), ReadOnly;
    /// Segment size of the transactions topic.
    "transaction.state.log.segment.bytes", Int, Is("104857600"), AtLeast(1), ReadOnly;
    /// Whether transactions may stay prepared without a timeout.
    "transaction.two.phase.commit.enable", Boolean, Is("false"), Any, ReadOnly, ignored: TWO_PHASES;
    /// How long an idle transactional id is remembered.
    "transactional.id.expiration.ms", Int, Is("604800000"), AtLeast(1), ReadOnly;
}
