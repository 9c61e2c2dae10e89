//! What replicas need besides, whoever leads.
//!
//! - `routine`: flushes, retention, checkpoints, closing. `cleaner`: compaction.
//! - `removal` holds tombstones until all replicas have compacted them, which `compaction_reports` finds out.
//! - `admission` checks a log before it can join the ISR.
//! - `scrubber` looks for records that have rotted; `damage` has them fetched again.
//! - `verification` checks batches before they are served.
//! - `tail_recovery` restores a truncated log from other replicas before it leads; `successor` hands the lead over if the log is corrupt.
//! - `moves` takes replicas to other log directories; `assignments` tells the controller which they lie in.

mod admission;
pub(super) mod assignments;
pub(super) mod cleaner;
pub(super) mod cleaner_stats;
pub(super) mod compaction_reports;
pub(super) mod damage;
pub(super) mod moves;
mod removal;
mod routine;
mod scrubber;
pub(super) mod successor;
pub(super) mod tail_recovery;
pub(super) mod verification;

use std::sync::{Arc, Weak};

use super::manager::ReplicaManager;
use crate::health::Conditions;
use crate::storage::dir::LogDir;

/// What the checks and the cleaner keep for one replica, under its partition's lock.
#[derive(Default)]
pub(super) struct ReplicaUpkeep {
    admission: admission::Admission,
    removal: removal::RemovalState,
}

/// What they keep for all replicas of a broker.
pub(super) struct BrokerUpkeep {
    admissions: admission::Admissions,
    pub(super) peers: compaction_reports::Peers,
}

impl BrokerUpkeep {
    pub(super) fn new(dirs: &[Arc<LogDir>], replicas: &Weak<ReplicaManager>) -> BrokerUpkeep {
        BrokerUpkeep { admissions: admission::Admissions::new(dirs, replicas), peers: Default::default() }
    }
}

impl ReplicaManager {
    pub(super) fn add_upkeep_conditions(&self, conditions: &mut Conditions) {
        self.shared.upkeep.admissions.add_to(conditions);
        self.cleaner.held.add_to(conditions);
    }
}
