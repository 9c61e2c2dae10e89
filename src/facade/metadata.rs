//! The cluster as data: what the metadata log says, as an immutable value.
//!
//! A [`MetadataImage`] changes only by applying records in log order, so nodes that have applied the same records hold equal images. A clone
//! shares its data, and applying a record takes O(log n). A [`MetadataDelta`] lists the changes between two images.

pub(crate) use ottla_core::metadata::*;
pub use ottla_core::metadata::{
    ApplyError, Broker, Brokers, ConfigResource, Configs, Controller, Controllers, Endpoint, FeatureRange,
    Features, MetadataDelta, MetadataImage, NO_LEADER, Partition, ReplicaInDir, ResourceType, Topic, Topics,
};

/// Access control entries as the log has them (KIP-801).
pub mod acls {
    pub use ottla_core::metadata::acls::{Acl, Acls};
}

/// Applying records: the only writer of an image.
pub mod apply {
    pub use ottla_core::metadata::apply::ApplyError;
}

/// Brokers and controllers as they registered themselves.
pub mod brokers {
    pub use ottla_core::metadata::brokers::{
        Broker, Brokers, Controller, Controllers, Endpoint, FeatureRange,
    };
}

/// The bytes of a `.checkpoint` file: a snapshot of the metadata, or `bootstrap.checkpoint`.
pub mod checkpoint_file {
    pub use ottla_core::metadata::checkpoint_file::{BOOTSTRAP_FILE, Checkpoint, CheckpointError, encode};
}

/// Dynamic configuration: what was set by AlterConfigs, as text, by resource.
pub mod configs {
    pub use ottla_core::metadata::configs::{ConfigMap, ConfigResource, Configs, ResourceType};
}

/// What changed between two images.
pub mod delta {
    pub use ottla_core::metadata::delta::MetadataDelta;
}

/// Finalized feature levels (KIP-584): which may be used now.
pub mod features {
    pub use ottla_core::metadata::features::{Features, METADATA_VERSION};
}

/// The image itself: the parts, and the way in to read them.
pub mod image {
    pub use ottla_core::metadata::image::MetadataImage;
}

/// Producer ids handed out in blocks (KIP-730).
pub mod producer_ids {
    pub use ottla_core::metadata::producer_ids::{LastBlock, ProducerIds};
}

/// Client quotas as the log has them (KIP-546).
pub mod quotas {
    pub use ottla_core::metadata::quotas::{QuotaEntity, Quotas};
}

/// SCRAM credentials by mechanism and user (KIP-800).
pub mod scram {
    pub use ottla_core::metadata::scram::{SHA_256, SHA_512, ScramCredential, ScramCredentials};
}

/// The image as records: what a snapshot holds.
pub mod snapshot {
    pub use ottla_core::metadata::snapshot::{broker_record, controller_record, partition_record};
}

/// The features that this release can do, as Apache Kafka 4.4 has them (KIP-584, KIP-1022).
pub mod supported {
    pub(crate) use ottla_core::metadata::supported::*;
    pub use ottla_core::metadata::supported::{
        KRAFT_VERSION, SUPPORTED, SupportedFeature, beyond, features, supported,
    };
}

/// Delegation tokens as the log has them (KIP-900).
pub mod tokens {
    pub use ottla_core::metadata::tokens::{Token, Tokens};
}

/// Topics and partitions.
pub mod topics {
    pub use ottla_core::metadata::topics::{NO_LEADER, Partition, ReplicaInDir, Topic, Topics};

    /// The reserved directory ids of a replica (KIP-858).
    pub mod directory {
        pub use ottla_core::metadata::topics::directory::{LOST, MIGRATING, UNASSIGNED};
    }
}

/// In which version a record is written, by the finalized level of `metadata.version`.
pub mod versions {
    pub use ottla_core::metadata::versions::{
        CONTROLLER_REGISTRATION, CONTROLLER_UNREGISTRATION, CORDONED_LOG_DIRS, ELIGIBLE_LEADER_REPLICAS,
        LOG_DIRS, METADATA_VERSION_MAX, METADATA_VERSION_MIN, record_version,
    };
}
