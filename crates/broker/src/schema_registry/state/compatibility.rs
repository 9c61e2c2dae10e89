//! Compatibility levels and groups: which versions a schema is compared with, and in which direction.

use serde_json::Value;

use super::candidate::Candidate;
use super::command::{LATEST, SchemaRequest};
use super::error::{RegistryError, quoted};
use super::query::Deleted;
use super::references::SchemaParser;
use super::replay::RegistryState;
use super::settings::LEVEL_FIELD;
use super::version::SchemaVersion;
use crate::schema_format::{Budget, CompatibilityPolicy, SchemaError, Search};

pub(super) const LEVELS: [&str; 7] =
    ["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"];

/// Why the schema is incompatible with `version`, or without one, with the versions that a registration checks.
pub(crate) fn test_compatibility(
    state: &RegistryState,
    subject: &str,
    version: Option<i32>,
    request: &SchemaRequest,
    normalize: bool,
    parser: &dyn SchemaParser,
) -> Result<Vec<String>, RegistryError> {
    let only = match version {
        None => None,
        Some(LATEST) => state.versions(subject, Deleted::Exclude).next_back(),
        Some(number) => Some(
            state
                .version(subject, number, Deleted::Exclude)
                .map_err(|_| RegistryError::version_not_found(number))?,
        ),
    };
    let search = Search { normalization: state.normalization(subject, normalize), is_lookup: false };
    let candidate = Candidate::new(state, subject, request, search, parser)?;
    candidate.check_new()?;
    candidate.incompatibilities(only.map(|it| &**it))
}

impl Candidate<'_> {
    /// The messages for the newest version that is incompatible.
    pub(super) fn incompatibilities(
        &self,
        only: Option<&SchemaVersion>,
    ) -> Result<Vec<String>, RegistryError> {
        let (level, conflicts) = (self.setting(LEVEL_FIELD), self.reserved_field_conflicts()?);
        if level == "NONE" || !conflicts.is_empty() {
            return Ok(conflicts);
        }
        let group_property = self.setting("compatibilityGroup");
        let group = self.merged_contract().property(group_property);
        let mut budget = Budget::for_comparison();
        for old in self.state.versions(self.subject, Deleted::Exclude).rev() {
            if only.is_some_and(|it| it.version != old.version)
                || !group_property.is_empty() && old.schema.contract.property(group_property) != group
            {
                continue;
            }
            let mut messages = self.compare(old, level, &mut budget)?;
            if !messages.is_empty() {
                messages.push(format!("{{oldSchemaVersion: {}}}", old.version));
                messages.push(format!("{{compatibility: {}}}", quoted(level)));
                return Ok(messages);
            }
            if !level.ends_with("_TRANSITIVE") {
                break;
            }
        }
        Ok(Vec::new())
    }

    fn compare(
        &self,
        version: &SchemaVersion,
        level: &str,
        budget: &mut Budget,
    ) -> Result<Vec<String>, RegistryError> {
        if version.schema.schema_type != self.schema_type {
            let (old, new) = (version.schema.schema_type.name(), self.schema_type.name());
            return Ok(vec![format!(
                "Incompatible because of different schema type: {old} cannot become {new}"
            )]);
        }
        let new = &self.parsed()?.schema;
        let old = self.parser.parse_stored(self.state, version).map_err(|error| {
            let advice = "Delete that version, or set the compatibility level to NONE";
            RegistryError::new(
                error.code,
                format!("Cannot compare with version {}. {error}. {advice}", version.version),
            )
        })?;
        // Parsing counts as work even if it was cached, so that every broker gives the same result.
        budget.spend(old.memory_bytes() as u64 / 4).map_err(SchemaError::from)?;
        let policy = if self.setting("compatibilityPolicy") == "LENIENT" {
            CompatibilityPolicy::Lenient
        } else {
            CompatibilityPolicy::Strict
        };
        let mut messages = Vec::new();
        for (skipped_by, reader, writer, reader_name) in
            [("FORWARD", new, &old, "new"), ("BACKWARD", &old, new, "old")]
        {
            if !level.starts_with(skipped_by) {
                for it in reader.incompatibilities(&**writer, policy, budget)? {
                    messages.push(format!(
                        "{{errorType:'{}', description:'{}', reader:'{reader_name} schema'}}",
                        it.kind, it.description
                    ));
                }
            }
        }
        Ok(messages)
    }

    fn setting(&self, name: &str) -> &str {
        self.config.get(name).and_then(Value::as_str).unwrap_or_default()
    }
}
