//! Queries for subjects, versions, ids and GUIDs. Subjects are qualified, and aliases are not followed.

use std::sync::Arc;

use super::command::LATEST;
use super::error::RegistryError;
use super::record::KeyType;
use super::replay::{RegistryState, VersionIndex, indexed};
use super::subject::{DEFAULT_CONTEXT, qualify, split_subject};
use super::version::{Guid, SchemaVersion};
use crate::types::WriteBug;

/// The namesakes in which a version or a schema is looked for. A look-up parses its schema for each, because references are relative.
pub(super) const SEARCHED_CONTEXTS_MAX: usize = 100;

/// How a query treats what is soft-deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deleted {
    Exclude,
    Include,
    Only,
}

impl Deleted {
    pub(crate) fn included_if(is_included: bool) -> Deleted {
        if is_included { Deleted::Include } else { Deleted::Exclude }
    }

    pub(crate) fn admits(self, is_deleted: bool) -> bool {
        self == Deleted::Include || is_deleted == (self == Deleted::Only)
    }
}

impl RegistryState {
    pub fn subject_count(&self) -> usize {
        self.subjects.len()
    }

    pub fn version_count(&self) -> usize {
        self.version_count
    }

    /// An estimate of the state's memory, which writes may not raise above the limit.
    pub fn stored_bytes(&self) -> usize {
        self.stored_bytes
    }

    /// The default context, and those that have versions.
    pub(crate) fn contexts(&self) -> Vec<&str> {
        let others = self.by_context_and_id.keys().map(|it| &**it).filter(|it| *it != DEFAULT_CONTEXT);
        [DEFAULT_CONTEXT].into_iter().chain(others).collect()
    }

    /// The subjects of the prefix's context, or of all contexts if it starts with `:*:`. A subject is deleted if all its versions are.
    pub(crate) fn subjects<'a>(
        &'a self,
        prefix: &str,
        deleted: Deleted,
    ) -> impl Iterator<Item = &'a str> + use<'a> {
        let in_any_context = prefix.strip_prefix(":*:").map(str::to_owned);
        let start: Arc<str> =
            if in_any_context.is_some() { Arc::default() } else { qualify(DEFAULT_CONTEXT, prefix).into() };
        let context = split_subject(prefix).0.to_owned();
        self.subjects
            .range(start.clone()..)
            .take_while(move |(subject, _)| subject.starts_with(&*start))
            .filter_map(move |(subject, versions)| {
                deleted.admits(versions.live.is_empty()).then_some(&**subject)
            })
            .filter(move |subject| match &in_any_context {
                Some(prefix) => split_subject(subject).1.starts_with(prefix),
                None => split_subject(subject).0 == context,
            })
    }

    /// In ascending order.
    pub(crate) fn versions<'a>(
        &'a self,
        subject: &str,
        deleted: Deleted,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<SchemaVersion>> + use<'a> {
        let versions = self
            .subjects
            .get(subject)
            .map(|it| if deleted == Deleted::Exclude { it.live.values() } else { it.all.values() });
        versions.into_iter().flatten().filter(move |it| deleted.admits(it.deleted))
    }

    pub(crate) fn version(
        &self,
        subject: &str,
        version: i32,
        deleted: Deleted,
    ) -> Result<&Arc<SchemaVersion>, RegistryError> {
        let latest = self
            .versions(subject, deleted)
            .next_back()
            .ok_or_else(|| RegistryError::subject_not_found(subject))?;
        if version == LATEST {
            return Ok(latest);
        }
        let found = self
            .subjects
            .get(subject)
            .and_then(|it| it.all.get(&version))
            .filter(|it| deleted.admits(it.deleted));
        found.ok_or_else(|| RegistryError::version_not_found(version))
    }

    pub(crate) fn latest_with_metadata(
        &self,
        subject: &str,
        properties: &[(&str, &str)],
        deleted: Deleted,
    ) -> Result<&Arc<SchemaVersion>, RegistryError> {
        self.version(subject, LATEST, deleted)?;
        let found = self.versions(subject, deleted).rfind(|it| it.schema.contract.has_properties(properties));
        found.ok_or_else(RegistryError::schema_not_found)
    }

    /// This and the other queries by id or GUID include soft-deleted versions, because records still use them.
    pub(crate) fn versions_with_id<'a>(
        &'a self,
        context: &str,
        id: i32,
    ) -> impl Iterator<Item = &'a Arc<SchemaVersion>> + use<'a> {
        self.by_context_and_id.get(context).map(|index| indexed(index, id)).into_iter().flatten()
    }

    pub(crate) fn versions_with_guid(&self, guid: Guid) -> impl Iterator<Item = &Arc<SchemaVersion>> {
        indexed(&self.by_guid, guid)
    }

    pub(crate) fn subject_version_with_id(&self, subject: &str, id: i32) -> Option<&Arc<SchemaVersion>> {
        // Validation calls this for every batch, and most producers use the latest version.
        let (_, latest) = self.subjects.get(subject)?.all.get_max()?;
        if latest.id == id {
            return Some(latest);
        }
        self.newest_in(self.by_context_and_id.get(split_subject(subject).0)?, id, subject)
    }

    pub(crate) fn subject_version_with_guid(&self, subject: &str, guid: Guid) -> Option<&Arc<SchemaVersion>> {
        self.newest_in(&self.by_guid, guid, subject)
    }

    fn newest_in<'a, T: Ord + Copy>(
        &self,
        index: &'a VersionIndex<T>,
        attribute: T,
        subject: &str,
    ) -> Option<&'a Arc<SchemaVersion>> {
        let (subject, _) = self.subjects.get_key_value(subject)?;
        let (key, version) = index.get_prev(&(attribute, subject.clone(), i32::MAX))?;
        (key.0 == attribute && key.1 == *subject).then_some(version)
    }

    /// The subjects of other contexts that have the name of `subject`, if that is in the default context.
    pub(crate) fn namesakes<'a>(&'a self, subject: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.namesakes.get(subject).into_iter().flat_map(|it| it.values()).map(|it| &**it)
    }

    /// Like [`RegistryState::version`], but also searches the subject's namesakes.
    pub(crate) fn version_in_any_context(
        &self,
        subject: &str,
        version: i32,
        deleted: Deleted,
    ) -> Result<&Arc<SchemaVersion>, RegistryError> {
        self.version(subject, version, deleted).or_else(|error| {
            let mut found = self
                .namesakes(subject)
                .take(SEARCHED_CONTEXTS_MAX)
                .filter_map(|it| self.version(it, version, deleted).ok());
            found.find(|it| self.resolves_to(subject, it)).ok_or(error)
        })
    }

    /// Whether a deserializer that asks for the id of `version` under `subject` gets that schema. If not, a serializer must not get the id.
    pub(super) fn resolves_to(&self, subject: &str, version: &SchemaVersion) -> bool {
        let mut holders = std::iter::once(subject).chain(self.namesakes(subject));
        holders
            .find_map(|it| self.subject_version_with_id(it, version.id))
            .is_some_and(|it| it.schema == version.schema)
    }

    /// The context that `?subject=` selects for an id. A deserializer sends a plain name even if the subject is in another context,
    /// so those are searched if the subject lacks the id in the default context.
    pub(crate) fn context_of_id<'a>(&'a self, id: i32, subject: &'a str) -> &'a str {
        let mut holders = std::iter::once(subject).chain(self.namesakes(subject));
        split_subject(holders.find(|it| self.subject_version_with_id(it, id).is_some()).unwrap_or(subject)).0
    }

    /// The highest id that the context has ever used, or 0.
    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        let served =
            self.by_context_and_id.get(context).and_then(|it| it.get_max()).map_or(0, |(key, _)| key.0);
        if WriteBug::RegistryForgetsDeletedIds.is_planted() {
            return served;
        }
        let ids = KeyType::DeletedId.all_numbers(context);
        let recorded = self.records.range(ids.clone()).next_back().map_or(0, |(key, _)| key.number);
        let unrecorded = self.unrecorded_ids.range(ids).next_back().map_or(0, |(key, _)| key.number);
        served.max(recorded).max(unrecorded)
    }
}
