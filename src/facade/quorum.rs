//! The metadata quorum: Raft, through openraft, over a log that is Kafka's metadata log on disk.

pub(crate) use ottla_control::quorum::*;
pub use ottla_control::quorum::{
    Heard, Leadership, METADATA_LOG_DIR, MetadataLogError, OBSERVER_TASK, PROPOSAL_BYTES_MAX, ProposeError,
    Publisher, Quorum, QuorumConfig, QuorumError, QuorumInfo, ReplicaInfo, StoppedController, Subscriber,
    Subscriptions, Voter, VoterChangeError, check_request, stored_image,
};
