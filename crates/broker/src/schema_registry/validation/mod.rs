//! Checks produced records against the registry. `api::data::produce_schemas` turns the findings into responses, counts and log lines.
//!
//! A [`RecordChecker`](records::RecordChecker) takes part in the pass that validates every batch. It stops at a schema that the local
//! state lacks, or when its work exceeds what its thread may do. [`BatchCheck`] then repeats the pass with a newer state or on another thread.

mod batch;
mod findings;
mod records;
#[cfg(test)]
mod records_test;
mod resolver;

pub(crate) use batch::{BatchCheck, Pass, ValidationState};
pub(crate) use findings::Findings;
