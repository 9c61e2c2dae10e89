//! The registry's pure core: the records of `_schemas`, the state that their replay builds, and the decisions that produce them.
//!
//! The state depends only on the last record of each key, so compaction does not change it. Every prefix of a command's records leaves
//! a valid state. `docs/architecture/schema-records.md` gives the rules.

mod candidate;
mod command;
mod compatibility;
mod contract;
mod decide;
mod delete;
mod error;
mod query;
mod record;
mod references;
mod register;
mod replay;
mod settings;
mod subject;
mod version;
mod writer;

#[cfg(test)]
mod compaction_test;
#[cfg(test)]
mod decide_test;
#[cfg(test)]
mod fixture_test;
#[cfg(test)]
mod replay_test;

pub(crate) use candidate::lookup;
pub(crate) use command::*;
pub(crate) use compatibility::test_compatibility;
pub(crate) use decide::decide;
pub use error::RegistryError;
pub(crate) use query::Deleted;
pub(crate) use references::SchemaParser;
pub(crate) use register::find_registered;
pub(crate) use replay::RegistryState;
pub(crate) use settings::Mode;
pub(crate) use subject::*;
pub(crate) use version::*;
pub(crate) use writer::*;
