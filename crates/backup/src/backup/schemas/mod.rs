//! Restores schemas with their ids.
//!
//! A cluster without `_schemas` gets the topic of the backup. A registry that exists gets, through its IMPORT mode, the versions that it has
//! never had. An id must never name two schemas, because consumers would decode restored records with the wrong one.

#[cfg(feature = "schema-registry")]
mod compare;
#[cfg(all(test, feature = "schema-registry"))]
mod compare_test;
#[cfg(feature = "schema-registry")]
mod merge;
#[cfg(feature = "schema-registry")]
mod summary;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Serialize, Serializer};

use super::format::{Manifest, TopicPoint};
use super::{BackupError, BackupStore, Selection};
use crate::admin::AdminClient;
pub use crate::config::internal_topics::SCHEMAS_TOPIC as TOPIC;
use crate::types::{ErrorCode, Offset};

#[derive(Clone, Debug, Serialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum SchemaPlan {
    Nothing,
    /// The cluster has no `_schemas`, so it is restored like any topic, before the others.
    RestoreTopic,
    Import(Box<SchemaImport>),
}

#[derive(Clone, Debug, Serialize)]
#[cfg_attr(not(feature = "schema-registry"), allow(dead_code))]
pub struct SchemaImport {
    #[serde(skip)]
    source: Arc<Manifest>,
    #[serde(flatten)]
    pub changes: SchemaChanges,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(not(feature = "schema-registry"), allow(dead_code))]
pub struct SchemaChanges {
    /// The versions to import, each after those that it references.
    pub versions: Vec<SchemaVersion>,
    /// The subjects that get their config.
    #[serde(serialize_with = "subjects")]
    pub configs: BTreeMap<String, RecordRef>,
    /// The versions that stay away, because the cluster has permanently deleted them or one that they reference.
    pub deleted: Vec<SchemaVersion>,
    /// The versions that are soft-deleted after the import, as they are in the backup. Referrers come first.
    #[serde(skip)]
    soft_deletes: Vec<SchemaVersion>,
    /// The subjects that are in IMPORT mode meanwhile, with the mode of their own that they get back.
    #[serde(skip)]
    modes: BTreeMap<String, Option<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(not(feature = "schema-registry"), allow(dead_code))]
pub struct SchemaVersion {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    #[serde(skip)]
    record: RecordRef,
}

/// A record of the backup's `_schemas`. Values are read again when they are needed, because a registry can hold 1 GiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "schema-registry"), allow(dead_code))]
pub struct RecordRef {
    offset: Offset,
    bytes: usize,
}

fn subjects<S: Serializer>(configs: &BTreeMap<String, RecordRef>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(configs.keys())
}

/// The newest `_schemas` of the selected points. Every series has that topic.
pub fn source(selection: &Selection) -> Option<(&Arc<Manifest>, &TopicPoint)> {
    selection.topics().find(|(_, topic)| topic.name == TOPIC)
}

/// Changes nothing. It fails if an id or a version of the backup means something else in the cluster.
pub async fn plan(
    store: &BackupStore,
    client: &AdminClient,
    selection: &Selection,
) -> Result<SchemaPlan, BackupError> {
    let Some((manifest, _)) = source(selection) else { return Ok(SchemaPlan::Nothing) };
    let metadata = client.metadata(Some(&[TOPIC.to_owned()])).await?;
    if metadata.topics.iter().any(|it| it.error_code == ErrorCode::UnknownTopicOrPartition.code()) {
        return Ok(SchemaPlan::RestoreTopic);
    }
    let changes = merge::plan(store, client, manifest).await?;
    if changes == SchemaChanges::default() {
        return Ok(SchemaPlan::Nothing);
    }
    Ok(SchemaPlan::Import(Box::new(SchemaImport { source: Arc::clone(manifest), changes })))
}

/// Carries out [`SchemaPlan::Import`], and checks the result. After an interruption, a new plan has what is left.
pub async fn import(store: &BackupStore, client: &AdminClient, plan: &SchemaPlan) -> Result<(), BackupError> {
    let SchemaPlan::Import(import) = plan else { return Ok(()) };
    // The registry may have changed while the operator read the plan.
    let changes = merge::plan(store, client, &import.source).await?;
    merge::apply(store, client, &import.source, &changes).await?;
    let left = merge::plan(store, client, &import.source).await?;
    let mut subjects =
        left.versions.iter().map(|it| &it.subject).chain(left.configs.keys()).chain(left.modes.keys());
    subjects.next().map_or(Ok(()), |subject| {
        Err(BackupError::Unavailable(format!(
            "After the import, subject {} still differs from the backup. Run the restore again",
            crate::telemetry::text::escaped(subject)
        )))
    })
}

#[cfg(not(feature = "schema-registry"))]
mod merge {
    use std::future::{Ready, ready};

    use super::{AdminClient, BackupError, BackupStore, Manifest, SchemaChanges};

    fn unsupported<T>() -> Ready<Result<T, BackupError>> {
        let why = "This build has no schema registry, so it cannot compare the schemas of the backup with those of the cluster. Pass --no-schemas";
        ready(Err(BackupError::Rejected(why.to_owned())))
    }

    pub(super) fn plan(
        _: &BackupStore,
        _: &AdminClient,
        _: &Manifest,
    ) -> Ready<Result<SchemaChanges, BackupError>> {
        unsupported()
    }

    pub(super) fn apply(
        _: &BackupStore,
        _: &AdminClient,
        _: &Manifest,
        _: &SchemaChanges,
    ) -> Ready<Result<(), BackupError>> {
        unsupported()
    }
}
