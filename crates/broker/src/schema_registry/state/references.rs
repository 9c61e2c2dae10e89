//! References are resolved when a schema is parsed, because compaction can leave a referrer before its target.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::error::{RegistryError, quoted};
use super::query::Deleted;
use super::record::Key;
use super::replay::{RegistryState, indexed};
use super::version::{Reference, SchemaVersion};
use crate::schema_format::limits::{REFERENCE_DEPTH_MAX, REFERENCES_MAX};
use crate::schema_format::{self, ReferencedSchema, Schema, SchemaError, SchemaSource};

pub(crate) trait SchemaParser {
    /// Returns what [`RegistryState::parse`] returns, possibly from a cache.
    fn parse_stored(
        &self,
        state: &RegistryState,
        version: &SchemaVersion,
    ) -> Result<Arc<dyn Schema>, RegistryError>;

    /// Fails if the client may not read a schema that parsing with these references would use.
    fn authorize_references(
        &self,
        _state: &RegistryState,
        _referrer: &str,
        _references: &[Reference],
    ) -> Result<(), RegistryError> {
        Ok(())
    }
}

impl RegistryState {
    pub(crate) fn parse(&self, version: &SchemaVersion) -> Result<Arc<dyn Schema>, RegistryError> {
        self.parse_as(version, true)
    }

    pub(super) fn parse_as(
        &self,
        version: &SchemaVersion,
        is_stored: bool,
    ) -> Result<Arc<dyn Schema>, RegistryError> {
        let schema = &version.schema;
        let references = self.resolve_references(&version.subject, &schema.references)?;
        Ok(schema_format::parse(
            schema.schema_type,
            SchemaSource { text: &schema.text, references: &references, is_stored },
        )?)
    }

    /// The versions that reference this one directly, including soft-deleted ones.
    pub(crate) fn referrers<'a>(
        &'a self,
        version: &SchemaVersion,
    ) -> impl Iterator<Item = &'a Arc<SchemaVersion>> + use<'a> {
        indexed(&self.by_reference, Key::of(version))
    }

    /// The subjects that parsing with these references would read or look for, each after a subject that refers to it.
    pub(crate) fn referenced_subjects(&self, referrer: &str, references: &[Reference]) -> Vec<String> {
        let mut resolver = Resolver::new(self, referrer, references);
        // Parsing stops at the same error.
        drop(resolver.visit(referrer, references, 1));
        let indirect = resolver.followed.into_iter().map(|(referrer, it)| it.qualified_subject(referrer));
        references.iter().map(|it| it.qualified_subject(referrer)).chain(indirect).collect()
    }

    pub(super) fn target(
        &self,
        referrer: &str,
        reference: &Reference,
        deleted: Deleted,
    ) -> Result<&Arc<SchemaVersion>, RegistryError> {
        let subject = reference.qualified_subject(referrer);
        self.version(&subject, reference.version, deleted).map_err(|_| {
            let (name, subject, version) = (quoted(&reference.name), quoted(&subject), reference.version);
            RegistryError::invalid_schema(&format!(
                "reference {name} needs version {version} of subject {subject}, which is missing or deleted"
            ))
        })
    }

    /// Returns each name once, after the schemas that it refers to. A direct reference wins over an indirect one of the same name.
    pub(super) fn resolve_references(
        &self,
        subject: &str,
        references: &[Reference],
    ) -> Result<Vec<ReferencedSchema>, RegistryError> {
        let mut resolver = Resolver::new(self, subject, references);
        resolver.visit(subject, references, 1)?;
        Ok(resolver.resolved)
    }
}

struct Resolver<'a> {
    state: &'a RegistryState,
    subject: &'a str,
    direct: BTreeMap<&'a str, &'a Reference>,
    /// The indirect references so far, with their referrers.
    followed: Vec<(&'a str, &'a Reference)>,
    /// The longest chain below each name. A name is entered before its references are visited, so a cycle ends.
    heights: BTreeMap<&'a str, usize>,
    resolved: Vec<ReferencedSchema>,
}

impl<'a> Resolver<'a> {
    fn new(state: &'a RegistryState, subject: &'a str, references: &'a [Reference]) -> Resolver<'a> {
        let mut direct = BTreeMap::new();
        for reference in references {
            direct.entry(reference.name.as_str()).or_insert(reference);
        }
        Resolver {
            state,
            subject,
            direct,
            followed: Vec::new(),
            heights: BTreeMap::new(),
            resolved: Vec::new(),
        }
    }

    /// Returns the length of the longest chain that starts with one of `references`.
    fn visit(
        &mut self,
        referrer: &'a str,
        references: &'a [Reference],
        depth: usize,
    ) -> Result<usize, RegistryError> {
        let mut longest = 0;
        for reference in references {
            let name = reference.name.as_str();
            let is_new = !self.heights.contains_key(name);
            let mut height = *self.heights.entry(name).or_default();
            if depth + height > REFERENCE_DEPTH_MAX
                || self.heights.len().max(references.len()) > REFERENCES_MAX
            {
                let limits = format!(
                    "a schema can have {REFERENCES_MAX} references, in chains of at most {REFERENCE_DEPTH_MAX}"
                );
                return Err(SchemaError::LimitExceeded(limits).into());
            }
            if is_new {
                let target = match self.direct.get(name) {
                    Some(direct) => self.state.target(self.subject, direct, Deleted::Include)?,
                    None => {
                        self.followed.push((referrer, reference));
                        self.state.target(referrer, reference, Deleted::Include)?
                    }
                };
                height = self.visit(&target.subject, &target.schema.references, depth + 1)?;
                self.heights.insert(name, height);
                self.resolved
                    .push(ReferencedSchema { name: name.to_owned(), text: target.schema.text.clone() });
            }
            longest = longest.max(height + 1);
        }
        Ok(longest)
    }
}
