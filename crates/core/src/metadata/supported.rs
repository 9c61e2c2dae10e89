//! The features that this release can do, as Apache Kafka 4.4 has them (KIP-584, KIP-1022).
//!
//! A level says what may be written and spoken in the cluster; whether an API is served is `api::registry`'s to say.

use super::brokers::FeatureRange;
use super::features::METADATA_VERSION;
use super::versions::{METADATA_VERSION_MAX, METADATA_VERSION_MIN};
use super::{balance, deleted_topics, mirrors, racks, user_groups};

/// The feature that gates dynamic voters. Kept in the Raft log's control records, not in feature level records.
pub const KRAFT_VERSION: &str = "kraft.version";

/// Nodes that can validate records against the schema registry register with this feature. Its level stays 0.
pub const SCHEMA_VALIDATION: &str = "ottla.schema.validation.version";

/// Brokers that confirm a reassignment before the controller removes replicas register with this feature. Its level stays 0.
pub const REASSIGNMENT_CONFIRMATION: &str = "ottla.reassignment.confirmation.version";

/// Nodes that can restore topics from a backup register with this feature. Its level stays 0.
pub const BACKUP_RESTORE: &str = "ottla.restore.version";

/// Nodes that enforce the topic policy register with this feature. Its level stays 0.
pub const TOPIC_POLICY: &str = "ottla.topic.policy.version";

/// Brokers that can deliver a settled record to a share group again register with this feature. Its level stays 0.
pub const SHARE_REDELIVERY: &str = "ottla.share.redelivery.version";

/// The features whose level the controller sets by itself. Clients do not see them.
pub const PRIVATE_FEATURES: [&str; 10] = [
    balance::FEATURE,
    mirrors::FEATURE,
    racks::FEATURE,
    REASSIGNMENT_CONFIRMATION,
    BACKUP_RESTORE,
    SCHEMA_VALIDATION,
    SHARE_REDELIVERY,
    TOPIC_POLICY,
    deleted_topics::FEATURE,
    user_groups::FEATURE,
];

/// A feature and its levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportedFeature {
    /// Its name.
    pub name: &'static str,
    /// The lowest level.
    pub min: i16,
    /// The highest level.
    pub max: i16,
}

const fn feature(name: &'static str, min: i16, max: i16) -> SupportedFeature {
    SupportedFeature { name, min, max }
}

/// Every feature, by name.
pub static SUPPORTED: &[SupportedFeature] = &[
    feature("eligible.leader.replicas.version", 0, 1),
    feature("group.version", 0, 1),
    feature(KRAFT_VERSION, 0, 1),
    feature(METADATA_VERSION, METADATA_VERSION_MIN, METADATA_VERSION_MAX),
    feature("share.version", 0, 2),
    feature("streams.version", 0, 1),
    feature("transaction.version", 0, 2),
];

/// The feature of this name.
pub fn supported(name: &str) -> Option<&'static SupportedFeature> {
    SUPPORTED.iter().find(|feature| feature.name == name)
}

/// What this release can do, as its nodes say it of themselves.
pub fn features() -> Vec<FeatureRange> {
    let kafkas = SUPPORTED.iter().map(|feature| FeatureRange::new(feature.name, feature.min, feature.max));
    let ours = PRIVATE_FEATURES
        .into_iter()
        .filter(|name| *name != SCHEMA_VALIDATION || cfg!(feature = "schema-registry"));
    let max = |name| if name == balance::FEATURE { balance::DRAINS_LOG_DIRS } else { 1 };
    kafkas.chain(ours.map(|name| FeatureRange::new(name, 0, max(name)))).collect()
}

/// Why a node that can do `features` cannot go on where the metadata have a feature at `level`; `None` if it can. It would take what
/// others write for something else.
pub fn beyond(features: &[FeatureRange], name: &str, level: i16) -> Option<String> {
    let known = features.iter().find(|feature| &*feature.name == name).map_or(0, |feature| feature.max);
    (level > known).then(|| {
        format!("{name} is at level {level}, but this release supports at most {known}: upgrade this node")
    })
}
