//! Decides AlterMirror (pure). A command that is sent again changes only what is left to change.

mod acls;
mod batch;
mod epochs;
mod failback;
mod lifecycle;
pub mod restores;
mod settings;
mod share_groups;
mod source_topics;
mod states;

use self::batch::{Batch, ItemResult};
pub(super) use self::settings::with_local_settings;
pub(super) use self::states::after_restore;
use super::Facts;
use super::access::excerpt;
use crate::controller::command::ApiError;
use crate::metadata::MetadataImage;
use crate::metadata::mirrors::MirrorKey;
use crate::schema::metadata::MetadataRecord;
use crate::schema::mirror::{
    BrokerChange, GroupChange, Mirror, MirrorChange, MirrorCommand, MirrorCommandResult, to_json,
};
use crate::types::{ErrorCode, Ms, Rng};

/// Leaves space for the mirror's name in the string of a metadata record.
const GROUP_ID_BYTES_MAX: usize = 32_000;

pub fn alter(
    facts: &Facts<'_>,
    command: &MirrorCommand,
    now: Ms,
    rng: &mut Rng,
) -> Result<(Vec<MetadataRecord>, MirrorCommandResult), ApiError> {
    let mut batch = Batch::new(facts, command.validate_only);
    let mirror = facts.image.mirror(&command.mirror);
    let existing = || {
        let message = format!("Mirror '{}' does not exist.", excerpt(&command.mirror));
        mirror.as_deref().ok_or(ApiError::new(ErrorCode::ResourceNotFound, message))
    };
    match &command.change {
        MirrorChange::Create { source, source_cluster_id, options } => {
            let new = lifecycle::new_mirror(&command.mirror, source, source_cluster_id, options, now);
            lifecycle::create(&mut batch, &new, source, rng)?;
        }
        MirrorChange::Update { source, options } => {
            lifecycle::update(&mut batch, existing()?, source.as_ref(), options.as_ref())?;
        }
        MirrorChange::Delete => lifecycle::delete(&mut batch, &existing()?.name)?,
        MirrorChange::Purge => lifecycle::purge(&mut batch)?,
        MirrorChange::Topics { names: Some(names), action } => {
            states::act_on_topics(&mut batch, existing()?, names, *action, now);
        }
        MirrorChange::Topics { names: None, action } => {
            states::act_on_mirror(&mut batch, existing()?, *action, now)
        }
        MirrorChange::Fence(topics) => failback::fence(&mut batch, existing()?, topics, now),
        MirrorChange::Unfence(topics) => failback::unfence(&mut batch, existing()?, topics),
        MirrorChange::Truncate(topics) => failback::truncate(&mut batch, existing()?, topics, now),
        // A dry run has no batch limit, and these changes can create any number of partitions.
        MirrorChange::Broker(_) if command.validate_only => {
            return Err(invalid("A broker's change has no dry run."));
        }
        MirrorChange::Broker(change) => for_broker(&mut batch, existing()?, change, now, rng),
    }
    batch.finish()
}

fn for_broker(batch: &mut Batch<'_>, mirror: &Mirror, change: &BrokerChange, now: Ms, rng: &mut Rng) {
    match change {
        BrokerChange::AddTopics(topics) => source_topics::add(batch, mirror, topics, now, rng),
        BrokerChange::Topics(changes) => {
            for (version, change) in changes {
                batch.topic(version.id, &mut |facts, topic| {
                    let entry = states::entry_in(facts.image, mirror, topic)?;
                    states::change(facts, topic, &entry, (version.generation, change), now, rng)
                });
            }
        }
        BrokerChange::Acls { add, remove } => acls::sync(batch, mirror, add, remove, rng),
        BrokerChange::SourceBrokers { found_through, addresses } => {
            lifecycle::set_source_brokers(batch, mirror, found_through, addresses);
        }
        BrokerChange::ShareGroups(groups) => {
            for (group, settings) in groups {
                share_groups::follow(batch, &mirror.name, group, settings.as_ref());
            }
        }
        BrokerChange::Groups(changes) => {
            for change in changes {
                batch.item(&change.group, &mut |facts| move_group(facts.image, &mirror.name, change));
            }
        }
    }
}

fn move_group(image: &MetadataImage, mirror: &str, change: &GroupChange) -> ItemResult {
    if change.group.len() > GROUP_ID_BYTES_MAX {
        return Err(format!("The group id is longer than {GROUP_ID_BYTES_MAX} bytes."));
    }
    if ![change.from, change.to].contains(&image.group_location(mirror, &change.group)) {
        return Err("The location of the group has changed.".to_owned());
    }
    let key = MirrorKey::Group(mirror, &change.group);
    Ok(change.to.map_or_else(|| key.remove(image), |to| key.store(image, &to_json(&to))))
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

/// An error as the reason for which one item is rejected.
fn reason(error: ApiError) -> String {
    error.message.unwrap_or_else(|| error.code.name().to_owned())
}

#[cfg(test)]
#[path = "mirrors_test.rs"]
mod tests;
