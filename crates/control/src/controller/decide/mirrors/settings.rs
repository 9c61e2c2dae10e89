//! An operator's changes to the settings that a copy takes from its source. The next sync would revert one that is not recorded here.

use crate::controller::command::ApiError;
use crate::metadata::mirrors::topic_records;
use crate::metadata::{ConfigResource, MetadataImage, ResourceType};
use crate::schema::metadata::MetadataRecord;
use crate::schema::mirror::{CLEANUP_KEYS, MirroredTopic, copied_keys};
use crate::types::ErrorCode;

/// Completes the `changes` of a resource. A key that is set stops following the source, and one that is deleted follows it again.
/// `named` has the keys that the request sets explicitly, perhaps to their present value.
pub(in crate::controller::decide) fn with_local_settings(
    image: &MetadataImage,
    resource: &ConfigResource,
    named: &[&str],
    changes: Vec<MetadataRecord>,
) -> Result<Vec<MetadataRecord>, ApiError> {
    let entry = image.mirrored_topic(image.topics().id_of(&resource.name));
    let Some(entry) = entry.filter(|it| resource.kind == ResourceType::Topic && it.state.is_copy()) else {
        return Ok(changes);
    };
    let is_copied = |key: &str| copied_keys().any(|it| it == key);
    let (mut next, mut records, mut rejected) = (MirroredTopic::clone(&entry), Vec::new(), Vec::new());
    next.local_settings.extend(named.iter().filter(|it| is_copied(it)).map(|it| (*it).to_owned()));
    for change in changes {
        if let MetadataRecord::Config(config) = &change
            && is_copied(&config.name)
        {
            if config.value.is_some() {
                next.local_settings.insert(config.name.clone());
            } else if !next.local_settings.remove(&config.name) {
                rejected.push(config.name.clone());
            } else if CLEANUP_KEYS.contains(&config.name.as_str()) {
                // The value stays until the sync replaces it, because the local default could delete records meanwhile.
                continue;
            }
        }
        records.push(change);
    }
    if !rejected.is_empty() {
        let message = format!(
            "Cannot delete {} of topic '{}': mirror '{}' copies that from the source. Change it there, or set a value here.",
            rejected.join(", "),
            resource.name,
            entry.mirror
        );
        return Err(ApiError::new(ErrorCode::PolicyViolation, message));
    }
    if next != *entry {
        records.extend(topic_records(image, &next));
    }
    Ok(records)
}
