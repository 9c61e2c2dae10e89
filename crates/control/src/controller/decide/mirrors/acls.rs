//! Copies the source's ACLs. A mirror removes only the ACLs that it has added.

use std::collections::BTreeMap;

use super::batch::{Batch, ItemResult, REASON_BYTES_MAX};
use super::reason;
use crate::controller::decide::Facts;
use crate::controller::decide::access::{acls, user_groups};
use crate::metadata::acls::Acl;
use crate::metadata::mirrors::MirrorKey;
use crate::schema::metadata::RemoveAccessControlEntryRecord;
use crate::schema::mirror::{Mirror, SourceAcl};
use crate::security::acl::Permission;
use crate::security::authorizer::StandardAcl;
use crate::security::principal::is_group;
use crate::telemetry::text::shortened;
use crate::types::Rng;

pub(super) fn sync(
    batch: &mut Batch<'_>,
    mirror: &Mirror,
    add: &[SourceAcl],
    remove: &[SourceAcl],
    rng: &mut Rng,
) {
    let image = batch.before.image;
    let mut owned = BTreeMap::new();
    for id in image.mirrored_acl_ids(&mirror.name) {
        if let Some(acl) = image.acls().get(id) {
            owned.insert(&**acl, id);
        } else {
            batch.push(MirrorKey::Acl(&mirror.name, id).remove(image));
        }
    }
    let mut changes: Vec<_> =
        add.iter().map(|it| (it, true)).chain(remove.iter().map(|it| (it, false))).collect();
    // The changes that restrict access come first, so that no batch grants more than the source does.
    changes.sort_by_key(|(acl, is_added)| (acl.permission_type == Permission::Allow as i8) == *is_added);
    for (source, is_added) in changes {
        let acl = Acl::from(source);
        let name = format!("ACL {}", shortened(&StandardAcl(&acl).to_string(), REASON_BYTES_MAX));
        batch.item(&name, &mut |facts| {
            if !mirror.options.copy_acls || mirror.new_topics.is_none() {
                return Err("The mirror does not copy ACLs.".to_owned());
            }
            if is_added {
                return create(facts, mirror, &acl, rng);
            }
            let Some(id) = owned.remove(&acl) else { return Ok(Vec::new()) };
            let mut records = MirrorKey::Acl(&mirror.name, id).remove(facts.image);
            records.push(RemoveAccessControlEntryRecord { id }.into());
            Ok(user_groups::with_level(facts.image, records))
        });
    }
}

fn create(facts: &Facts<'_>, mirror: &Mirror, acl: &Acl, rng: &mut Rng) -> ItemResult {
    if facts.image.acls().contains(acl) {
        return Ok(Vec::new());
    }
    acls::validate(acl, facts.image.features().metadata_version()).map_err(reason)?;
    if let Some(error) = is_group(&acl.principal).then(|| user_groups::unsupported(facts)).flatten() {
        return Err(reason(error));
    }
    let id = rng.kafka_uuid();
    let mut records = MirrorKey::Acl(&mirror.name, id).store(facts.image, "true");
    records.push(acls::record(id, acl).into());
    Ok(user_groups::with_level(facts.image, records))
}
