//! Finds the version that holds a request's schema. Another registry may have printed the stored text, so texts are compared by keys.

use std::cell::Cell;
use std::sync::Arc;

use twox_hash::XxHash3_64;

use super::candidate::{Candidate, sorted};
use super::command::{LATEST, SchemaRequest};
use super::error::RegistryError;
use super::query::{Deleted, SEARCHED_CONTEXTS_MAX};
use super::references::SchemaParser;
use super::replay::{RegistryState, indexed};
use super::subject::split_subject;
use super::version::{Reference, SchemaVersion, StoredSchema, word_signature};
use crate::schema_format::{KeyLevel, Normalization, Search, SearchKey};

/// The versions with the same words that a registration compares with its schema.
const SIMILAR_VERSIONS_MAX: usize = 16;
/// The text, with that of its references, that a look-up parses for namesakes. A user can create them, and each costs a parse.
const NAMESAKE_BYTES_MAX: usize = 2 << 20;

/// Searches `subject`, and then its namesakes in other contexts.
pub(crate) fn lookup(
    state: &RegistryState,
    subject: &str,
    request: &SchemaRequest,
    normalize: bool,
    deleted: Deleted,
    parser: &dyn SchemaParser,
) -> Result<Arc<SchemaVersion>, RegistryError> {
    let namesake_bytes = Cell::new(0);
    let find_in = |searched: &str| -> Result<Arc<SchemaVersion>, RegistryError> {
        state.version(searched, LATEST, deleted)?;
        let search = Search { normalization: state.normalization(searched, normalize), is_lookup: true };
        let candidate = Candidate::new(state, searched, request, search, parser)?;
        if searched != subject {
            let references = state.resolve_references(searched, &candidate.references).unwrap_or_default();
            let referenced_bytes: usize = references.iter().map(|it| it.text.len()).sum();
            namesake_bytes.set(namesake_bytes.get() + candidate.text.len() + referenced_bytes);
        }
        candidate.find(deleted, &|_| true)?.ok_or_else(RegistryError::schema_not_found)
    };
    find_in(subject).or_else(|error| {
        let namesakes = state.namesakes(subject).take(SEARCHED_CONTEXTS_MAX);
        let namesakes = namesakes.take_while(|_| namesake_bytes.get() < NAMESAKE_BYTES_MAX);
        let mut found = namesakes.filter(|_| error.status() == 404).filter_map(|it| find_in(it).ok());
        found.find(|it| state.resolves_to(subject, it)).ok_or_else(|| error.clone())
    })
}

/// How the references of a version match those of a request, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ReferenceMatch {
    Equal,
    /// They name the same versions, in another order or spelling.
    Equivalent,
    /// The request has none. An Avro serializer sends the referenced types inline.
    Inlined,
}

type Ranked<'v> = (ReferenceMatch, &'v Arc<SchemaVersion>);

impl Candidate<'_> {
    /// The version of the subject that holds this schema. Equal text is preferred, because a migrated subject can have versions that
    /// mean the same.
    pub(super) fn find(
        &self,
        deleted: Deleted,
        is_eligible: &dyn Fn(&SchemaVersion) -> bool,
    ) -> Result<Option<Arc<SchemaVersion>>, RegistryError> {
        let newest_first = self.state.versions(self.subject, deleted).rev().filter(|it| is_eligible(it));
        let versions: Vec<Ranked<'_>> =
            newest_first.filter_map(|it| Some((self.reference_match(it)?, it))).collect();
        let has_text = |it: &&Ranked<'_>| it.0 != ReferenceMatch::Inlined && *it.1.schema.text == *self.text;
        let verbatim = self.best_first(versions.iter().filter(has_text)).next();
        if verbatim.is_some() && (!self.normalizes() || self.parsed().is_err()) {
            return Ok(verbatim);
        }
        let schema = &self.parsed()?.schema;
        if versions.is_empty() {
            return Ok(None);
        }
        let found = schema.search_keys(self.search).find_map(|wanted| {
            let hash = XxHash3_64::oneshot(wanted.key.as_bytes());
            let likely = versions.iter().filter(|(_, it)| {
                wanted.origin.is_none_or(|origin| origin == it.origin) && self.may_have_key(it, &wanted, hash)
            });
            self.best_first(likely).find(|it| self.has_key(it, &wanted))
        });
        Ok(found.or(verbatim))
    }

    /// Drops the versions with another contract. As in Confluent's registry, an older version with exactly the request's contract
    /// precedes a newer one that adds metadata or rules.
    fn best_first<'v>(
        &self,
        versions: impl Iterator<Item = &'v Ranked<'v>>,
    ) -> impl Iterator<Item = Arc<SchemaVersion>> {
        let mut matches: Vec<_> = versions
            .filter(|(_, it)| self.contract.matches(&it.schema.contract, &self.config))
            .map(|(references, it)| {
                ((*references, !self.contract.is_identical(&it.schema.contract)), Arc::clone(it))
            })
            .collect();
        matches.sort_by_key(|(rank, _)| *rank);
        matches.into_iter().map(|(_, it)| it)
    }

    /// A version of any subject of the context in which another registry stored `schema`, with other whitespace or key order.
    pub(super) fn find_foreign_holder(&self, schema: &StoredSchema) -> Option<Arc<SchemaVersion>> {
        let context = split_subject(self.subject).0;
        let similar = [&*schema.text, self.text].into_iter().flat_map(|text| {
            indexed(&self.state.foreign_by_words, word_signature(context, text)).take(SIMILAR_VERSIONS_MAX)
        });
        let mut holders =
            similar.filter(|it| it.context() == context && it.schema.contract == schema.contract);
        holders.find(|it| self.has_same_schema(it).unwrap_or(false)).cloned()
    }

    /// Whether `version` holds this schema with the same references, whatever its contract is.
    pub(super) fn has_same_schema(&self, version: &SchemaVersion) -> Result<bool, RegistryError> {
        if self.reference_match(version).is_none_or(|it| it == ReferenceMatch::Inlined) {
            return Ok(false);
        }
        let search = Search { normalization: Normalization::Off, is_lookup: false };
        Ok(*version.schema.text == *self.text
            || self.parsed()?.schema.search_keys(search).any(|it| self.has_key(version, &it)))
    }

    fn reference_match(&self, version: &SchemaVersion) -> Option<ReferenceMatch> {
        let stored = &version.schema.references;
        if version.schema.schema_type != self.schema_type {
            None
        } else if *stored == self.references {
            Some(ReferenceMatch::Equal)
        } else if self.references.is_empty() {
            Some(ReferenceMatch::Inlined)
        } else {
            (self.targets(stored) == self.targets(&self.references)).then_some(ReferenceMatch::Equivalent)
        }
    }

    /// Some registries store `latest` in a reference.
    fn targets(&self, references: &[Reference]) -> Vec<Reference> {
        let target = |it: &Reference| {
            let subject = it.qualified_subject(self.subject);
            let version = self
                .state
                .version(&subject, it.version, Deleted::Exclude)
                .map_or(it.version, |it| it.version);
            Reference { name: it.name.clone(), subject, version }
        };
        sorted(references.iter().map(target).collect())
    }

    /// Parses a version only the first time. Without that, each registration would parse all versions of its subject.
    fn may_have_key(&self, version: &SchemaVersion, wanted: &SearchKey, wanted_hash: u64) -> bool {
        if wanted.level == KeyLevel::Text {
            return *version.schema.text == *wanted.key;
        }
        let cached = &version.schema.key_hashes[wanted.level as usize];
        let hash = cached.get().copied().or_else(|| {
            let key = self.parser.parse_stored(self.state, version).ok()?.key(wanted.level);
            Some(*cached.get_or_init(|| key.map_or(0, |it| XxHash3_64::oneshot(it.as_bytes()))))
        });
        hash == Some(wanted_hash)
    }

    fn has_key(&self, version: &SchemaVersion, wanted: &SearchKey) -> bool {
        if wanted.level == KeyLevel::Text {
            return *version.schema.text == *wanted.key;
        }
        let stored = self.parser.parse_stored(self.state, version);
        stored.is_ok_and(|it| it.key(wanted.level).as_ref() == Some(&wanted.key))
    }
}
