//! Feature levels as `ottla cluster features` and `kafka-features` read and print them.

use crate::admin::AdminError;
use crate::admin::features::FeatureLevels;
use crate::cli::releases;
use crate::metadata::features::METADATA_VERSION;
use crate::metadata::supported::KRAFT_VERSION;
use crate::metadata::versions::METADATA_VERSION_MAX;
use crate::types::CollectBTree;

/// 3.9-IV0, the first `metadata.version` whose release has `kraft.version` 1.
const DYNAMIC_QUORUM: i16 = 21;

/// Parses `FEATURE=LEVEL`. The level of `metadata.version` may be a release.
pub(in crate::cli) fn parse_feature(text: &str) -> Result<(String, i16), String> {
    let (name, level) = text.split_once('=').ok_or("use FEATURE=LEVEL")?;
    let (name, level) = (name.trim(), level.trim());
    let level = match level.parse::<i16>() {
        Ok(level) => level,
        Err(_) if name == METADATA_VERSION => releases::level_of(level)?,
        Err(_) => return Err("the level must be a number".to_owned()),
    };
    Ok((name.to_owned(), level))
}

pub(in crate::cli) fn level_name(feature: &str, level: i16) -> String {
    if feature == METADATA_VERSION { releases::name_of(level) } else { level.to_string() }
}

/// Rejects a feature that is named twice.
pub(in crate::cli) fn distinct(features: &[(String, i16)]) -> Result<FeatureLevels, AdminError> {
    let mut levels = FeatureLevels::new();
    for (name, level) in features {
        if levels.insert(name.clone(), *level).is_some() {
            return Err(AdminError::Usage(format!("Feature {name} was specified more than once")));
        }
    }
    Ok(levels)
}

/// The default level of every feature in the release of `metadata_version`, including levels of 0.
pub(in crate::cli) fn of_release(metadata_version: i16) -> Result<FeatureLevels, AdminError> {
    let all = releases::levels(METADATA_VERSION_MAX, &[]).map_err(AdminError::Usage)?;
    let mut levels: FeatureLevels = all.into_iter().map(|(name, _)| (name.to_owned(), 0)).collect_btree();
    for (name, level) in releases::levels(metadata_version, &[]).map_err(AdminError::Usage)? {
        levels.insert(name.to_owned(), level);
    }
    levels.insert(METADATA_VERSION.to_owned(), metadata_version);
    levels.insert(KRAFT_VERSION.to_owned(), i16::from(metadata_version >= DYNAMIC_QUORUM));
    Ok(levels)
}
