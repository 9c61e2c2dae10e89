//! What one pass over a batch has found.

use std::fmt;
use std::sync::Arc;

use crate::schema_format::PayloadError;
use crate::schema_registry::state::{RegistryState, SchemaVersion, StoredSchema};
use crate::telemetry::text::shortened;

/// Further invalid records of a batch are only counted.
pub(super) const VIOLATIONS_MAX: usize = 100;
/// A field's path can contain map keys of any length.
const VIOLATION_BYTES_MAX: usize = 600;

/// Authorizing a schema follows all its references, on a thread that serves sockets.
const QUOTED_SCHEMAS_MAX: usize = 4;

/// Why a pass did not check all records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// A schema is not registered in a state that may be stale.
    Miss,
    /// The pass may not do that much work.
    Expensive,
    /// A record is invalid, and the rest cannot be checked at a bounded cost.
    Abandoned,
}

/// What is wrong with a payload. It quotes the schema and its references.
#[derive(Debug)]
struct PayloadDetail {
    /// The position in [`Findings::violations`].
    violation: usize,
    subject: Arc<str>,
    schema: Arc<StoredSchema>,
    text: String,
}

#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The number of invalid records.
    pub(crate) invalid: u64,
    /// The first invalid records, by their index in the batch.
    pub(super) violations: Vec<(i32, String)>,
    details: Vec<PayloadDetail>,
    /// With the index of the first unchecked record.
    pub(super) stop: Option<(Stop, i32)>,
}

impl Findings {
    pub(crate) fn is_valid(&self) -> bool {
        self.invalid == 0 && self.stop.is_none()
    }

    /// True if another pass would find nothing more.
    pub(crate) fn is_complete(&self) -> bool {
        matches!(self.stop, None | Some((Stop::Abandoned, _)))
    }

    /// How many of the batch's `records` were checked.
    pub(crate) fn checked(&self, records: u64) -> u64 {
        self.stop.map_or(records, |(_, index)| index as u64)
    }

    /// The first invalid records. A description quotes a schema only if `may_read` its subject and all that it references.
    pub(crate) fn described(
        &self,
        state: &RegistryState,
        may_read: &dyn Fn(&str) -> bool,
    ) -> Vec<(i32, String)> {
        let (mut violations, mut verdicts) = (self.violations.clone(), Vec::<(&PayloadDetail, bool)>::new());
        for detail in &self.details {
            let known = verdicts
                .iter()
                .find(|(it, _)| it.subject == detail.subject && Arc::ptr_eq(&it.schema, &detail.schema));
            let is_readable = match known.map(|it| it.1) {
                Some(is_readable) => is_readable,
                None if verdicts.len() >= QUOTED_SCHEMAS_MAX => false,
                None => {
                    let referenced = state.referenced_subjects(&detail.subject, &detail.schema.references);
                    let is_readable = may_read(&detail.subject) && referenced.iter().all(|it| may_read(it));
                    verdicts.push((detail, is_readable));
                    is_readable
                }
            };
            if is_readable {
                violations[detail.violation].1 += &detail.text;
            }
        }
        violations
    }

    /// Describes the first invalid record, for logs and for clients that ignore `record_errors`.
    pub(crate) fn message(&self, state: &RegistryState, may_read: &dyn Fn(&str) -> bool) -> Option<String> {
        let (index, why) = self.described(state, may_read).into_iter().next()?;
        let others =
            if self.invalid > 1 { format!(" (and {} more)", self.invalid - 1) } else { String::new() };
        Some(format!("Record {index} of the batch{others} failed schema validation. {why}"))
    }

    pub(super) fn stopped_for(&self, cause: Stop) -> bool {
        self.stop.is_some_and(|it| it.0 == cause)
    }

    pub(super) fn add_violation(
        &mut self,
        index: i32,
        why: fmt::Arguments<'_>,
        payload: Option<(&SchemaVersion, &PayloadError)>,
    ) {
        self.invalid += 1;
        if self.violations.len() < VIOLATIONS_MAX {
            self.details.extend(payload.map(|(version, error)| PayloadDetail {
                violation: self.violations.len(),
                subject: Arc::clone(&version.subject),
                schema: Arc::clone(&version.schema),
                text: shortened(&format!(": {error}"), VIOLATION_BYTES_MAX).into_owned(),
            }));
            self.violations.push((index, shortened(&why.to_string(), VIOLATION_BYTES_MAX).into_owned()));
        }
    }
}
