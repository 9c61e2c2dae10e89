//! Records the share groups that follow a mirror's source, and copies their settings.

use std::collections::BTreeSet;

use super::batch::Batch;
use super::{GROUP_ID_BYTES_MAX, reason};
use crate::config::Props;
use crate::controller::command::{ConfigChange, ConfigOp};
use crate::controller::decide::configs::alter_one;
use crate::metadata::ConfigResource;
use crate::metadata::mirrors::MirrorKey;
use crate::schema::mirror::{is_share_setting, to_json};
use crate::types::CollectBTree;

/// Applies what has changed at the source since the last call. A key whose local value is not the copied one belongs to the operator.
/// A value that this cluster rejects is reported, and does not hold up the others.
pub(super) fn follow(batch: &mut Batch<'_>, mirror: &str, group: &str, source: Option<&Props>) {
    if group.len() > GROUP_ID_BYTES_MAX {
        let why = format!("The group id is longer than {GROUP_ID_BYTES_MAX} bytes.");
        return batch.item(group, &mut |_| Err(why.clone()));
    }
    let (key, image) = (MirrorKey::ShareGroup(mirror, group), batch.before.image);
    let Some(source) = source else { return batch.item(group, &mut |facts| Ok(key.remove(facts.image))) };
    let resource = ConfigResource::group(group);
    let (local, copied) =
        (image.configs().props(&resource), image.mirrored_share_group(mirror, group).unwrap_or_default());
    let names: BTreeSet<&String> = source.keys().chain(copied.keys()).collect_btree();
    let changed = names.into_iter().filter(|name| {
        is_share_setting(name)
            && source.get(*name) != copied.get(*name)
            && local.get(*name) == copied.get(*name)
    });
    let changes = Vec::from_iter(changed.map(|name| ConfigChange {
        name: name.clone(),
        op: if source.contains_key(name) { ConfigOp::Set } else { ConfigOp::Delete },
        value: source.get(name).cloned(),
    }));
    let (mut stored, mut rejections) = (source.clone(), Vec::new());
    // Some keys are valid only together, so they are tried together first.
    if !changes.is_empty() && alter(batch, &resource, &changes).is_err() {
        for change in &changes {
            let Err(why) = alter(batch, &resource, std::slice::from_ref(change)) else { continue };
            rejections.push(format!("{}: {why}", change.name));
            stored.remove(&change.name);
            stored.extend(copied.get(&change.name).map(|it| (change.name.clone(), it.clone())));
        }
    }
    batch.item(group, &mut |facts| Ok(key.store(facts.image, &to_json(&stored))));
    if !rejections.is_empty() {
        batch.item(group, &mut |_| Err(rejections.join("; ")));
    }
}

fn alter(batch: &mut Batch<'_>, group: &ConfigResource, changes: &[ConfigChange]) -> Result<(), String> {
    let mut result = Ok(());
    batch.item(&group.name, &mut |facts| {
        Ok(alter_one(facts, group, changes).unwrap_or_else(|error| {
            result = Err(reason(error));
            Vec::new()
        }))
    });
    result
}
