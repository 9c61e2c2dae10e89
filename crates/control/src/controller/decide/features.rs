//! Feature levels (KIP-584): raised and lowered.

use crate::config::Layers;
use crate::metadata::MetadataImage;
use crate::metadata::features::METADATA_VERSION;
use crate::metadata::supported::{
    BACKUP_RESTORE, KRAFT_VERSION, REASSIGNMENT_CONFIRMATION, SCHEMA_VALIDATION, SHARE_REDELIVERY, TOPIC_POLICY,
};
use crate::metadata::versions::ELIGIBLE_LEADER_REPLICAS;
use crate::metadata::{balance, deleted_topics, mirrors};
use crate::schema::metadata::FeatureLevelRecord;
use crate::types::{Bug, ErrorCode, NodeId};

use super::super::command::{ApiError, FeatureUpdate, Reply};
use super::{Decision, Facts, check_size, elr};

const UPGRADE: i8 = 1;
const UNSAFE_DOWNGRADE: i8 = 3;

/// Levels of `metadata.version` that changed what records say, so that going back below them could lose something.
const CHANGED_RECORDS: &[i16] = &[8, 11, 13, 14, 15, 17, 23, 30, 32, 33];

/// The level of `kraft.version`. It is 1 without a record where the metadata log alone names the voters (KIP-853).
pub fn kraft_version(image: &MetadataImage, layers: &Layers) -> i16 {
    let is_configured = configured_voters(layers).next().is_some();
    image.features().level(KRAFT_VERSION).max(i16::from(!is_configured))
}

/// The controllers that the configuration names.
pub(super) fn configured_voters(layers: &Layers) -> impl Iterator<Item = NodeId> {
    let voters = layers.file_value("controller.quorum.voters").unwrap_or_default();
    voters.split(',').filter_map(|voter| voter.split_once('@')?.0.trim().parse().ok())
}

pub(super) fn update(
    facts: &Facts<'_>,
    updates: &[FeatureUpdate],
    validate_only: bool,
) -> Result<Decision, ApiError> {
    let mut records = Vec::with_capacity(updates.len());
    let wanted = updates.iter().find(|update| update.name == METADATA_VERSION);
    let metadata_version = wanted.map_or(facts.image.features().metadata_version(), |update| update.level);
    for update in updates {
        check(facts, update, metadata_version)?;
        let record = FeatureLevelRecord { name: update.name.clone(), feature_level: update.level };
        records.push(record.into());
    }
    check_size(&records)?;
    let enables_elr = updates.iter().any(|update| update.name == elr::FEATURE && update.level > 0);
    if validate_only {
        records.clear();
    } else if enables_elr && facts.image.features().level(elr::FEATURE) == 0 {
        records.splice(..0, elr::before_turning_on(facts));
    }
    Ok(Decision { records, reply: Reply::UpdateFeatures })
}

/// Refuses a level that cannot be. `metadata_version` is the one that will hold beside it.
fn check(facts: &Facts<'_>, update: &FeatureUpdate, metadata_version: i16) -> Result<(), ApiError> {
    let FeatureUpdate { name, level, kind } = update;
    let invalid = |why: String| {
        let message = format!("Invalid update version {level} for feature {name}. {why}");
        Err(ApiError::new(ErrorCode::InvalidUpdateVersion, message))
    };
    if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(kind) {
        return invalid("The controller does not support the given upgrade type.".to_owned());
    }
    if name == deleted_topics::FEATURE {
        return invalid("The controller sets this level while deleted topics are kept.".to_owned());
    }
    if name == crate::metadata::racks::FEATURE {
        return invalid("The controller sets this level while min.insync.racks is above 1.".to_owned());
    }
    if name == crate::metadata::user_groups::FEATURE {
        return invalid("The controller sets this level while groups of users are in use.".to_owned());
    }
    if name == mirrors::FEATURE {
        return invalid(
            "The first mirror or restore of a backup raises this level, and `ottla mirror purge` lowers it."
                .to_owned(),
        );
    }
    if name == SCHEMA_VALIDATION {
        return invalid("Topic settings turn validation on, and this level stays 0.".to_owned());
    }
    if name == TOPIC_POLICY {
        return invalid("The topic.policy.* settings turn the policy on, and this level stays 0.".to_owned());
    }
    if [REASSIGNMENT_CONFIRMATION, balance::FEATURE, BACKUP_RESTORE, SHARE_REDELIVERY].contains(&name.as_str()) {
        return invalid("Each broker that supports it uses it, and this level stays 0.".to_owned());
    }
    if *level < 0 {
        return invalid("A feature version cannot be less than 0.".to_owned());
    }
    if let Some(why) = not_supported(facts, name, *level).filter(|_| !Bug::RaisesUnasked.is_planted()) {
        return invalid(why);
    }
    let current = match name == KRAFT_VERSION {
        true => kraft_version(facts.image, &facts.rules.layers),
        false => facts.image.features().level(name),
    };
    if *level < current && *kind == UPGRADE {
        return invalid(
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe \
             downgrade."
                .to_owned(),
        );
    }
    if *level > current && *kind != UPGRADE {
        return invalid("Can't downgrade to a newer version.".to_owned());
    }
    if name == METADATA_VERSION {
        return check_metadata_version(*level, current, *kind);
    }
    if name == KRAFT_VERSION && *level < current {
        return invalid("Can't downgrade the version of this feature.".to_owned());
    }
    if !facts.rules.features.iter().any(|feature| &*feature.name == name) {
        return invalid(format!("Feature {name} not found."));
    }
    // Older records have no room for who is eligible: it would be forgotten at the next start.
    if name == elr::FEATURE && *level > 0 && metadata_version < ELIGIBLE_LEADER_REPLICAS {
        return invalid(format!(
            "{name} could not be set to {level} because it depends on {METADATA_VERSION} level \
             {ELIGIBLE_LEADER_REPLICAS}"
        ));
    }
    Ok(())
}

fn check_metadata_version(level: i16, current: i16, kind: i8) -> Result<(), ApiError> {
    if !CHANGED_RECORDS.iter().any(|changed| (level + 1..=current).contains(changed)) {
        return Ok(());
    }
    let why = if kind == UNSAFE_DOWNGRADE {
        "Unsafe metadata downgrade is not supported in this version."
    } else {
        "Refusing to perform the requested downgrade because it might delete metadata information."
    };
    let message = format!("Unsupported {METADATA_VERSION} downgrade from {current} to {level}. {why}");
    Err(ApiError::new(ErrorCode::InvalidUpdateVersion, message))
}

/// Which node cannot do `level`, in Kafka's words; `None` if all can.
pub(super) fn not_supported(facts: &Facts<'_>, name: &str, level: i16) -> Option<String> {
    let brokers = facts.image.brokers().iter().map(|b| (format!("Broker {}", b.id), &b.features));
    let me = facts.rules.node_id;
    let controllers = facts
        .image
        .controllers()
        .iter()
        .filter(|c| c.id != me)
        .map(|c| (format!("Controller {}", c.id), &c.features));
    let local = std::iter::once((format!("Local controller {me}"), &facts.rules.features));
    for (who, features) in local.chain(brokers).chain(controllers) {
        match features.iter().find(|f| &*f.name == name) {
            Some(range) if level == 0 && name != METADATA_VERSION && range.min == 0 => {}
            Some(range) if (range.min..=range.max).contains(&level) => {}
            Some(range) => {
                let range = if range.min == range.max {
                    range.min.to_string()
                } else {
                    format!("{}-{}", range.min, range.max)
                };
                return Some(format!("{who} only supports versions {range}"));
            }
            None if level == 0 => {}
            None => return Some(format!("{who} does not support this feature.")),
        }
    }
    // Nobody can ask the controllers then, except those that are brokers too.
    if !facts.may_controllers_register() {
        return None;
    }
    // One that has not been there since the cluster began may be of an older release.
    let is_known = |id: NodeId| id == me || facts.image.controllers().get(id).is_some();
    let mut voters = configured_voters(&facts.rules.layers).chain(facts.live.voters.iter().copied());
    let unknown = voters.find(|id| !is_known(*id))?;
    Some(format!("controller {unknown} has not registered, and may not support this feature"))
}
