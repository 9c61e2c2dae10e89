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
}

impl RegistryState {
    pub(crate) fn parse(&self, version: &SchemaVersion) -> Result<Arc<dyn Schema>, RegistryError> {
        let schema = &version.schema;
        let references = self.resolve_references(&version.subject, &schema.references)?;
        Ok(schema_format::parse(
            schema.schema_type,
            SchemaSource { text: &schema.text, references: &references, is_stored: true },
        )?)
    }

    /// The versions that reference this one directly, including soft-deleted ones.
    pub(crate) fn referrers<'a>(
        &'a self,
        version: &SchemaVersion,
    ) -> impl Iterator<Item = &'a Arc<SchemaVersion>> + use<'a> {
        indexed(&self.by_reference, Key::of(version))
    }

    /// Whether a direct or indirect referrer satisfies `predicate`. Searches with one predicate that share `verdicts` visit each referrer once.
    pub(crate) fn is_referenced_by(
        &self,
        version: &SchemaVersion,
        verdicts: &mut BTreeMap<(Arc<str>, i32), bool>,
        predicate: &dyn Fn(&SchemaVersion) -> bool,
    ) -> bool {
        let key = |it: &SchemaVersion| (it.subject.clone(), it.version);
        if verdicts.get(&key(version)) == Some(&true) {
            return true;
        }
        let mut path = vec![(key(version), self.referrers(version))];
        while let Some((_, referrers)) = path.last_mut() {
            let Some(referrer) = referrers.next() else {
                path.pop();
                continue;
            };
            let verdict = verdicts.get(&key(referrer)).copied();
            if verdict.unwrap_or_else(|| predicate(referrer)) {
                verdicts.extend(path.into_iter().map(|(key, _)| (key, true)));
                return true;
            }
            if verdict.is_none() {
                verdicts.insert(key(referrer), false);
                path.push((key(referrer), self.referrers(referrer)));
            }
        }
        false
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
        let mut resolver = Resolver {
            state: self,
            subject,
            direct: references,
            heights: BTreeMap::new(),
            resolved: Vec::new(),
        };
        resolver.visit(subject, references, 1)?;
        Ok(resolver.resolved)
    }
}

struct Resolver<'a> {
    state: &'a RegistryState,
    subject: &'a str,
    direct: &'a [Reference],
    /// The longest chain below each name. A name is entered before its references are visited, so a cycle ends.
    heights: BTreeMap<&'a str, usize>,
    resolved: Vec<ReferencedSchema>,
}

impl<'a> Resolver<'a> {
    /// Returns the length of the longest chain that starts with one of `references`.
    fn visit(
        &mut self,
        referrer: &str,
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
                let target = match self.direct.iter().find(|it| it.name == name) {
                    Some(direct) => self.state.target(self.subject, direct, Deleted::Include)?,
                    None => self.state.target(referrer, reference, Deleted::Include)?,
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
