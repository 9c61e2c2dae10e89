//! Suspends the deletions that outdated metadata still orders.
//!
//! The records that a forced quorum recovery loses may have restored a deleted topic, or turned tiering back on. The old order would then
//! delete data that was written after it was revoked, so the operator has to repeat it.

use super::configs::ConfigResource;
use super::deleted_topics::{DeletedTopic, config_record};
use super::image::MetadataImage;
use super::mirrors::topic_records;
use crate::config::Props;
use crate::config::remote_storage::is_true;
use crate::schema::codec::EncodeError;
use crate::schema::metadata::MetadataRecord;
use crate::types::{LeaderEpoch, Ms, TopicName};

const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
/// The end of the year 9999, which still prints as an RFC 3339 timestamp.
const NEVER: Ms = 253_402_300_799_000;

fn orders_remote_deletion(configs: &Props) -> bool {
    let is_set = |key: &str| is_true(configs.get(key).map(String::as_str));
    is_set(DELETE_ON_DISABLE) && !is_set("remote.storage.enable")
}

/// The topics whose settings order the deletion of their remote segments.
pub fn topics_with_tiering_off(image: &MetadataImage) -> impl Iterator<Item = TopicName> {
    let names = image.topics().iter().map(|topic| topic.name.clone());
    names.filter(|name| orders_remote_deletion(&image.configs().props(&ConfigResource::topic(&**name))))
}

/// The records that suspend every pending deletion. They also advance the epochs of deleted topics by `epochs_skipped`, because their logs
/// may have the epochs of a lost restore.
pub fn suspend(
    image: &MetadataImage,
    epochs_skipped: LeaderEpoch,
) -> Result<Vec<MetadataRecord>, EncodeError> {
    let mut records: Vec<_> = topics_with_tiering_off(image)
        .map(|name| config_record(&ConfigResource::topic(name), DELETE_ON_DISABLE, Some("false")))
        .collect();
    for topic in image.deleted_topics() {
        if let Some(mut state) = topic.state(image) {
            if orders_remote_deletion(&state.configs) {
                state.configs.insert(DELETE_ON_DISABLE.to_owned(), "false".to_owned());
            }
            for partition in &mut state.partitions {
                partition.leader_epoch = partition.leader_epoch.saturating_add(epochs_skipped);
                partition.partition_epoch = partition.partition_epoch.saturating_add(epochs_skipped);
            }
            records.extend(topic.replace_state(image, state)?);
        }
        records.push(DeletedTopic { expires_at: NEVER, ..topic }.header_record());
    }
    // The lost records may have promoted a mirrored topic, or completed the truncation of a failback.
    for entry in image.mirrored_topics().filter(|entry| entry.state.is_copy()) {
        records.extend(topic_records(image, &entry.suspended(entry.changed_at)));
    }
    Ok(records)
}
