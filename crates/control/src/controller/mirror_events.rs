//! Logs the changes of mirrors and of their topics' states that the active controller commits.

use std::collections::BTreeMap;

use crate::metadata::mirrors::MirrorKey;
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::schema::mirror::TopicState;
use crate::schema::restore::RESTORE_MIRROR;
use crate::telemetry::text::{counted, escaped};

pub(super) fn log(delta: &MetadataDelta, image: &MetadataImage) {
    let mut by_state: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for key in delta.mirror_keys() {
        match key {
            MirrorKey::Mirror(name) => log_mirror(&delta.before, image, name),
            MirrorKey::Topic(id) => {
                let old_state = delta.before.mirror_entry(id).map(|old| old.state);
                let entry = image.mirror_entry(id).filter(|new| Some(new.state) != old_state);
                if let Some((entry, topic)) = entry.zip(image.topics().get_by_id(id)) {
                    by_state
                        .entry((&entry.mirror, entry.state))
                        .or_default()
                        .push((&topic.name, &entry.failure));
                }
            }
            MirrorKey::ProducerIds if !image.has_mirroring_state() => {
                tracing::info!("Purged the mirroring state")
            }
            _ => {}
        }
    }
    for ((mirror, state), topics) in by_state {
        let (first, failure) = topics[0];
        let topics = match topics.len() {
            1 => format!("topic {first}"),
            count => format!("{}, such as {first},", counted(count, "topic")),
        };
        match failure {
            _ if mirror == RESTORE_MIRROR => {
                let verb = match state {
                    TopicState::Stopped => "Finished",
                    TopicState::Sealing => "Sealing",
                    _ => "Began",
                };
                tracing::info!("{verb} the restore of {topics} from a backup");
            }
            Some(failure) => {
                tracing::warn!(
                    "Mirror {mirror} changed {topics} to {}: {}",
                    state.name(),
                    escaped(&failure.message)
                )
            }
            None => tracing::info!("Mirror {mirror} changed {topics} to {}", state.name()),
        }
    }
}

fn log_mirror(before: &MetadataImage, after: &MetadataImage, name: &str) {
    match (before.mirror(name), after.mirror(name)) {
        (None, Some(new)) => {
            tracing::info!(
                "Created mirror {name} of cluster {} at {}",
                new.source_cluster_id,
                new.bootstrap_servers
            );
        }
        (Some(_), Some(_)) => tracing::info!("Updated mirror {name}"),
        (_, None) => tracing::info!("Deleted mirror {name}"),
    }
}
