//! Draws the sizes and counts that switch code paths, so that a small workload takes the paths of a large one.
//!
//! Clients must not be able to tell the difference, so the usual checkers apply.

use crate::sim::fault_plan::{EXTENDED_FROM, pick};
use crate::sim::node::Machine;
use crate::sim::storage::tail_thresholds;
use crate::types::{NodeId, Rng, Threshold};

/// The values that each constant may be lowered to.
const THRESHOLDS: &[(Threshold, [u16; 2])] = &[
    (Threshold::OpenClosedSegments, [1, 2]),
    (Threshold::RecentBatches, [1, 3]),
    (Threshold::InlineVerifiedBytes, [0, 300]),
    (Threshold::BufferedIndexEntries, [1, 4]),
    (Threshold::JournalReadBytes, [1, 700]),
    (Threshold::JournalReplayBytes, [0, 1000]),
    (Threshold::RecoveryReadBytes, [100, 1000]),
    (Threshold::RecoverySkipBytes, [0, 150]),
    (Threshold::CleanerBufferBytes, [1, 500]),
    (Threshold::ConcurrentTruncations, [1, 2]),
    (Threshold::IsrChangesPerRequest, [2, 5]),
    (Threshold::AssignmentsPerRequest, [2, 5]),
    (Threshold::CachedMetadataBytes, [0, 2000]),
    (Threshold::MetadataAppendBytes, [2000, 8000]),
    (Threshold::MetadataFetchBytes, [2000, 8000]),
    (Threshold::SnapshotChunkBytes, [1000, 3000]),
    (Threshold::PipelinedProduces, [1, 2]),
    (Threshold::RemoteSegmentsPerResponse, [5, 20]),
];

/// The values that each setting may have instead of its default.
const SETTINGS: &[(&str, [u32; 2])] = &[
    ("num.recovery.threads.per.data.dir", [1, 8]),
    ("num.replica.fetchers", [2, 3]),
    ("max.incremental.fetch.session.cache.slots", [0, 8]),
    ("offsets.load.buffer.size", [1, 1000]),
    ("transaction.state.log.load.buffer.size", [1, 1000]),
    ("share.coordinator.load.buffer.size", [1, 1000]),
    ("share.coordinator.snapshot.update.records.per.snapshot", [0, 3]),
];

/// The sizes of one run.
#[derive(Debug)]
pub(super) struct SizePlan {
    pub(super) thresholds: Vec<(Threshold, u16)>,
    settings: Vec<(&'static str, u32)>,
    /// Above so many logs, a checkpoint or a shutdown tries `syncfs`.
    synced_one_by_one_max: usize,
    /// A bit for each node id: `syncfs` is as strong as `fsync` on its file system, as on ext4 and unlike on FUSE.
    strong_syncfs: u64,
}

impl SizePlan {
    /// `None` if the seed runs with the defaults.
    pub(super) fn from_seed(seed: u64) -> Option<SizePlan> {
        let rng = &mut Rng::new(seed ^ 0x7369_7a65_7370_6c6e);
        (seed >= EXTENDED_FROM).then(|| SizePlan {
            thresholds: [draw(THRESHOLDS, rng), tail_thresholds(seed)].concat(),
            settings: draw(SETTINGS, rng),
            synced_one_by_one_max: pick(&[0, 1, 4, 64], rng),
            strong_syncfs: pick(&[0, 0xff, 0xff, rng.below(0x100)], rng),
        })
    }

    /// Applies the plan to a machine that has never started.
    pub(super) fn configure(&self, machine: &mut Machine, id: NodeId) {
        self.settings.iter().for_each(|(key, value)| machine.set(&[&format!("{key}={value}")]));
        machine.disk.set_syncs_all(self.strong_syncfs & (1 << id) != 0);
        machine.disk.let_syncfs_miss_errors();
        machine.disk.set_synced_one_by_one_max(self.synced_one_by_one_max);
    }
}

/// Changes a third of the sizes, because one lowered size can hide the path behind another.
fn draw<K: Copy, V: Copy>(table: &[(K, [V; 2])], rng: &mut Rng) -> Vec<(K, V)> {
    let mut drawn: Vec<_> = table.iter().map(|(key, values)| (*key, pick(values, rng))).collect();
    drawn.retain(|_| rng.chance(3));
    drawn
}
