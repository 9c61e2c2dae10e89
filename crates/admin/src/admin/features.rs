//! Describes and changes feature levels (KIP-584).

use std::collections::BTreeMap;

use super::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::api::update_features_request::FeatureUpdateKey;
use crate::schema::api::{ApiVersionsRequest, UpdateFeaturesRequest};
use crate::schema::text;

/// Levels by feature name.
pub type FeatureLevels = BTreeMap<String, i16>;

pub struct Feature {
    pub name: String,
    /// The finalized level of the cluster.
    pub level: i16,
    /// This level and the next are the range that the responding node supports.
    pub min: i16,
    pub max: i16,
}

/// The upgrade types of UpdateFeatures.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum UpgradeType {
    Upgrade = 1,
    SafeDowngrade = 2,
    UnsafeDowngrade = 3,
}

/// The features in the order of their names, and the epoch of the finalized levels, which is -1 if unknown.
pub async fn describe(client: &AdminClient, target: Target) -> Result<(Vec<Feature>, i64), AdminError> {
    let request = ApiVersionsRequest {
        client_software_name: text("ottla"),
        client_software_version: text(env!("CARGO_PKG_VERSION")),
        ..ApiVersionsRequest::default()
    };
    // The handshake uses version 3, which omits the features whose lowest level is 0.
    let response = client.call(target, 3..=4, &request).await?;
    KafkaError::check(response.error_code, None)?;
    let features = response.supported_features.iter().map(|supported| {
        let finalized = response.finalized_features.iter().find(|it| it.name == supported.name);
        Feature {
            name: supported.name.to_string(),
            level: finalized.map_or(0, |it| it.max_version_level),
            min: supported.min_version,
            max: supported.max_version,
        }
    });
    let mut features: Vec<Feature> = features.collect();
    features.sort_by(|a, b| a.name.cmp(&b.name));
    Ok((features, response.finalized_features_epoch))
}

/// Sets all of `levels` or none. Only Kafka before 4.0 can apply some and reject others.
pub async fn update(
    client: &AdminClient,
    levels: &FeatureLevels,
    upgrade_type: UpgradeType,
    validate_only: bool,
) -> Result<(), AdminError> {
    let updates = levels.iter().map(|(name, level)| {
        FeatureUpdateKey::default()
            .with_feature(text(name))
            .with_max_version_level(*level)
            .with_upgrade_type(upgrade_type as i8)
    });
    let request = UpdateFeaturesRequest::default()
        .with_timeout_ms(client.timeout_ms())
        .with_feature_updates(updates.collect())
        .with_validate_only(validate_only);
    let response = client.call(Target::Any, 1..=2, &request).await?;
    KafkaError::check(response.error_code, response.error_message.as_deref())?;
    for it in &response.results {
        KafkaError::check(it.error_code, it.error_message.as_deref())?;
    }
    Ok(())
}
