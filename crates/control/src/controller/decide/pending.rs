//! Completes the reassignments and elections whose condition holds although no event of their own partition has shown it.
//!
//! Both depend on configuration, which changes with a record or, for static settings, with the active controller.

use crate::metadata::{MetadataDelta, MetadataImage, NO_LEADER, Partition};
use crate::schema::metadata::MetadataRecord;

use super::Facts;
use super::brokers::{change_where, records};
use super::change::{Electorate, MIN_ISR, UNCLEAN};

/// Completes every reassignment and election that can complete now.
pub(in crate::controller) fn complete(facts: &Facts<'_>) -> Vec<MetadataRecord> {
    let is_pending = |p: &Partition| p.is_reassigning() || p.leader == NO_LEADER;
    let mut changes = change_where(facts, &Electorate::of(facts), is_pending, |_| {});
    // Any other change can wait for an event of its partition.
    changes.retain(|change| change.leader >= 0 || change.replicas.is_some());
    records(changes)
}

/// The records that must follow the configuration `changes`.
pub(super) fn after_changes(facts: &Facts<'_>, changes: &[MetadataRecord]) -> Vec<MetadataRecord> {
    let is_condition = |change: &MetadataRecord| matches!(change, MetadataRecord::Config(config) if [MIN_ISR, UNCLEAN].contains(&&*config.name));
    if !changes.iter().any(is_condition) {
        return Vec::new();
    }
    let Some(after) = image_after(facts, changes) else { return Vec::new() };
    complete(&Facts { image: &after, ..*facts })
}

/// The image once the configuration `changes` have been applied.
pub(super) fn image_after(facts: &Facts<'_>, changes: &[MetadataRecord]) -> Option<MetadataImage> {
    let mut after = facts.image.clone();
    for change in changes {
        if after.apply(change, &mut MetadataDelta::default()).is_err() {
            debug_assert!(false, "a configuration change names an existing resource");
            return None;
        }
    }
    Some(after)
}
