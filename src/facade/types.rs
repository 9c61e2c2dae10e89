//! Words of the domain, with no behaviour of their own.

pub(crate) use ottla_core::types::*;
pub use ottla_core::types::{
    BrokerEpoch, Bug, CLUSTER_METADATA, ErrorCode, FastMap, FastSet, LeaderEpoch, Ms, NodeId, Offset,
    PartitionIndex, ProducerEpoch, ProducerId, Rng, TieringBug, TopicId, TopicName, TopicPartition,
    TransactionVersion, uuid_from_base64, uuid_to_base64,
};
