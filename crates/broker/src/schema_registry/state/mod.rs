//! The registry's pure core: the records of `_schemas`, the state that their replay builds, and the decisions that produce them.
//!
//! The state depends only on the last record of each key, so compaction does not change it. Every prefix of a command's batches leaves
//! a valid state. `docs/architecture/schema-records.md` gives the rules.

mod batches;
mod bounded_json;
mod candidate;
mod clash;
mod command;
mod compatibility;
mod contract;
mod decide;
mod delete;
mod error;
mod guid;
mod new_version;
mod query;
mod record;
mod references;
mod register;
mod replay;
mod search;
mod settings;
mod share;
mod subject;
mod version;
mod writer;

#[cfg(test)]
mod batches_test;
#[cfg(test)]
mod compaction_test;
#[cfg(test)]
mod decide_test;
#[cfg(test)]
mod fixture_test;
#[cfg(test)]
mod replay_test;
#[cfg(test)]
mod takeover_test;

pub(crate) use batches::pack;
pub(crate) use bounded_json::BoundedJson;
pub(crate) use command::*;
pub(crate) use compatibility::test_compatibility;
pub(crate) use decide::{decide, quota_bytes};
pub use error::RegistryError;
pub(crate) use query::Deleted;
pub(crate) use references::SchemaParser;
pub(crate) use register::Registration;
pub(crate) use replay::RegistryState;
pub(crate) use search::lookup;
pub(crate) use settings::Mode;
pub(crate) use subject::*;
pub(crate) use version::*;
pub(crate) use writer::*;
