//! The metadata quorum: Raft, through openraft, over a log that is Kafka's metadata log on disk.
//!
//! Entries carry Kafka's metadata records: the leader decides, and every node applies. A broker without the controller role is an observer,
//! which fetches committed entries. A vote or an entry is durable before it counts, and images are published in log order.
//! [`Quorum::failed`] reports a disk fault, after which the node acknowledges nothing.

pub(crate) use ottla_control::quorum::*;
pub use ottla_control::quorum::{
    Heard, Leadership, METADATA_LOG_DIR, MetadataLogError, OBSERVER_TASK, PROPOSAL_BYTES_MAX, ProposeError,
    Publisher, Quorum, QuorumConfig, QuorumError, QuorumInfo, ReplicaInfo, StoppedController, Subscriber,
    Subscriptions, Voter, VoterChangeError, check_request, stored_image,
};
