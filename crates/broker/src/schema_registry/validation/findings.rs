//! What one pass over a batch has found.

use std::fmt;

use crate::telemetry::text::shortened;

/// Further invalid records of a batch are only counted.
pub(super) const VIOLATIONS_MAX: usize = 100;
/// A field's path can contain map keys of any length.
const VIOLATION_BYTES_MAX: usize = 600;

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

#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The number of invalid records.
    pub(crate) invalid: u64,
    /// The first invalid records, by their index in the batch.
    pub(crate) violations: Vec<(i32, String)>,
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

    /// Describes the first invalid record, for logs and for clients that ignore `record_errors`.
    pub(crate) fn message(&self) -> Option<String> {
        let (index, why) = self.violations.first()?;
        let others =
            if self.invalid > 1 { format!(" (and {} more)", self.invalid - 1) } else { String::new() };
        Some(format!("Record {index} of the batch{others} failed schema validation. {why}"))
    }

    pub(super) fn stopped_for(&self, cause: Stop) -> bool {
        self.stop.is_some_and(|it| it.0 == cause)
    }

    pub(super) fn add_violation(&mut self, index: i32, why: fmt::Arguments<'_>) {
        self.invalid += 1;
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push((index, shortened(&why.to_string(), VIOLATION_BYTES_MAX).into_owned()));
        }
    }
}
