//! Decides what a registry gets from a backup. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::summary::{Summary, Version, VersionKey, context_scope, id_key};
use super::{SchemaChanges, SchemaVersion};
use crate::admin::schemas::subject::context;
use crate::backup::BackupError;
use crate::telemetry::text::{counted, escaped};

pub(super) const IMPORT: &str = "IMPORT";
const NAMED_COLLISIONS_MAX: usize = 10;

/// The versions of the backup whose id has another text in the cluster, each with a subject that holds the id there. Registries print a
/// schema in different ways, so only the cluster's can tell whether it is the same schema.
pub(super) fn doubts(backup: &Summary, cluster: &Summary) -> Vec<SchemaVersion> {
    let in_cluster = cluster.holders();
    let differing = backup.holders().into_iter().filter_map(|(id, (_, version))| {
        let (key, _) = in_cluster.get(&id).filter(|(_, it)| it.digest != version.digest)?;
        Some(named(key, version))
    });
    differing.collect()
}

fn named((subject, version): &VersionKey, of: &Version) -> SchemaVersion {
    SchemaVersion { subject: subject.clone(), version: *version, id: of.id, record: of.record }
}

/// `different` has those of the [`doubts`] that are other schemas.
pub(super) fn changes(
    backup: &Summary,
    cluster: &Summary,
    different: &[SchemaVersion],
) -> Result<SchemaChanges, BackupError> {
    let (in_backup, in_cluster) = (backup.holders(), cluster.holders());
    let mut collisions = Vec::new();
    for it in different {
        let ((subject, version), _) = in_backup[&(context(&it.subject), it.id)];
        collisions.push(format!(
            "id {} is version {version} of {subject} in the backup, but another schema in the cluster (version {} of {})",
            it.id, it.version, it.subject
        ));
    }
    let (mut changes, mut missing) = (SchemaChanges::default(), BTreeMap::new());
    for (key @ (subject, number), version) in backup.versions.iter() {
        let id = (context(subject), version.id);
        if in_backup[&id].1.digest != version.digest {
            continue;
        }
        let (former, is_served) =
            (cluster.ids.get(&id_key(subject, version.id)), in_cluster.contains_key(&id));
        match cluster.versions.get(key) {
            Some(other) if other.id == version.id => {}
            _ if !is_served && former.is_some_and(|it| it.is_some_and(|it| it != version.digest)) => collisions.push(format!(
                "id {} is version {number} of {subject} in the backup, but was another schema in the cluster",
                version.id
            )),
            _ if !is_served && former.is_some() => changes.deleted.push(named(key, version)),
            Some(other) => collisions.push(format!(
                "version {number} of {subject} has id {} in the backup, but id {} in the cluster",
                version.id, other.id
            )),
            None if is_served && cluster.versions.knows(key) => changes.deleted.push(named(key, version)),
            None => _ = missing.insert(key, version),
        }
    }
    if !collisions.is_empty() {
        let count = counted(collisions.len(), "collision");
        collisions.truncate(NAMED_COLLISIONS_MAX);
        return Err(BackupError::Rejected(format!(
            "The schemas of the backup and of the cluster have {count}: {}. Consumers could decode restored records with the wrong \
             schema. Restore into a cluster without _schemas, or pass --no-schemas if the topics do not use these ids",
            escaped(&collisions.join("; "))
        )));
    }
    order_by_references(missing, cluster, &mut changes);
    add_settings(backup, cluster, &mut changes)?;
    Ok(changes)
}

fn order_by_references(
    mut missing: BTreeMap<&VersionKey, &Version>,
    cluster: &Summary,
    changes: &mut SchemaChanges,
) {
    let mut imported = BTreeSet::new();
    loop {
        let left = missing.len();
        missing.retain(|key, version| {
            let is_ready = version
                .references
                .iter()
                .all(|it| imported.contains(it) || cluster.versions.get(it).is_some());
            if is_ready {
                imported.insert(*key);
                changes.versions.push(named(key, version));
            }
            !is_ready
        });
        if missing.len() == left {
            return changes.deleted.extend(missing.into_iter().map(|(key, version)| named(key, version)));
        }
    }
}

fn add_settings(backup: &Summary, cluster: &Summary, changes: &mut SchemaChanges) -> Result<(), BackupError> {
    let own_mode = |summary: &Summary, subject: &String| summary.modes.get(subject).cloned();
    let imported: BTreeSet<&String> = changes.versions.iter().map(|it| &it.subject).collect();
    let (in_backup, in_cluster) = (backup.subjects(), cluster.subjects());
    for (subject, config) in backup.configs.iter() {
        // The settings of a context, or of the whole registry, would also change subjects that the backup does not have.
        let is_subject = *subject != context_scope(subject);
        let is_gone =
            in_backup.contains(subject) && !in_cluster.contains(subject) && !imported.contains(subject);
        if is_subject && !is_gone && !cluster.configs.knows(subject) {
            changes.configs.insert(subject.clone(), config.record);
        }
    }
    for subject in imported.iter().copied().chain(changes.configs.keys()) {
        let why = match cluster.effective_mode(subject) {
            _ if cluster.configs.get(subject).is_some_and(|it| it.is_alias) => "an alias",
            "READONLY" | "READONLY_OVERRIDE" => "read-only",
            _ => continue,
        };
        return Err(BackupError::Rejected(format!(
            "Subject {} needs schemas or settings from the backup, but is {why} in the cluster. Change that, or pass --no-schemas",
            escaped(subject)
        )));
    }
    // An interrupted restore leaves its subjects in IMPORT mode, which tells this one what to finish.
    let is_importing =
        |summary: &Summary, subject: &String| own_mode(summary, subject).is_some_and(|it| it == IMPORT);
    for subject in in_backup {
        let was_interrupted = is_importing(cluster, subject) && !is_importing(backup, subject);
        if was_interrupted || imported.contains(subject) && cluster.effective_mode(subject) != IMPORT {
            changes.modes.insert(subject.clone(), own_mode(cluster, subject).filter(|_| !was_interrupted));
        }
    }
    let mut deletes = BTreeMap::new();
    for (key, version) in backup.versions.iter().filter(|(_, it)| it.is_deleted) {
        let is_live = cluster.versions.get(key).is_some_and(|it| it.id == version.id && !it.is_deleted);
        if is_live && changes.modes.contains_key(&key.0) && is_importing(cluster, &key.0) {
            deletes.insert(key, version);
        }
    }
    for it in &changes.versions {
        deletes
            .extend(backup.versions.entry(&(it.subject.clone(), it.version)).filter(|(_, it)| it.is_deleted));
    }
    // The registry rejects the deletion of a version that a live one references.
    while !deletes.is_empty() {
        let referenced: BTreeSet<_> = deletes.values().flat_map(|it| &it.references).collect();
        let known = changes.soft_deletes.len();
        changes.soft_deletes.extend(
            deletes.extract_if(.., |key, _| !referenced.contains(*key)).map(|(key, it)| named(key, it)),
        );
        if changes.soft_deletes.len() == known {
            break;
        }
    }
    Ok(())
}
