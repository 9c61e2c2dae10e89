//! What a seed draws before the run begins.

use std::time::Duration;

use super::ledger::{COMPACTED, EXPIRING, TOPICS};
use crate::schema::mirror::NameFilter;
use crate::sim::fault_plan::pick;
use crate::sim::model::topic_name;
use crate::types::{Ms, NodeId, Rng};

/// Where the first restore goes. The later ones go to the same cluster, under new names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Destination {
    /// The source is lost, and this many nodes replace it.
    NewCluster(NodeId),
    /// The source, under new names, while its clients keep working.
    BesideOriginals,
    /// The source, after the topics were deleted.
    InPlaceOfDeleted,
}

#[derive(Debug)]
pub(super) struct ProcessPlan {
    /// The topics that it selects. Processes with the same topics overlap.
    pub(super) topics: Vec<u32>,
    pub(super) interval_ms_max: u64,
    /// The longest delay between this host and a broker. A long one lets transactions commit while the cut is taken.
    pub(super) delay_ms_max: u64,
    pub(super) clock_skew_ms: Ms,
    pub(super) throttle: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Plan {
    /// How long the source and the backup suffer faults.
    pub(super) duration: Duration,
    pub(super) processes: Vec<ProcessPlan>,
    /// What a prune keeps, if one runs beside the backup.
    pub(super) keep_ms: Option<Ms>,
    /// The chunks in one index page, if they are fewer than usual.
    pub(super) page_chunks: Option<u16>,
    pub(super) retention_ms: Ms,
    pub(super) delete_retention_ms: Ms,
    /// Transactions commit without a pause, and a recreated topic is filled at once. It costs CPU time, so only odd seeds have it.
    pub(super) is_busy: bool,
    /// See [`super::late_ends`]. The compacted topic then rolls less often, or compaction would overtake every pass.
    pub(super) has_late_ends: bool,
    pub(super) has_source_faults: bool,
    pub(super) has_store_faults: bool,
    pub(super) has_kills: bool,
    pub(super) destination: Destination,
}

/// A filter for these topics, which is empty if they are all. It has patterns, because a backup fails for a name that does not exist.
pub(super) fn filter_of(topics: &[u32]) -> NameFilter {
    let patterns =
        topics.iter().filter(|_| topics.len() < TOPICS as usize).map(|it| format!("({})", topic_name(*it)));
    NameFilter { include: patterns.collect(), exclude: Vec::new() }
}

impl Plan {
    pub(super) fn draw(seed: u64, rng: &mut Rng) -> Plan {
        let all = Vec::from_iter(0..TOPICS);
        let (first, second) = all.split_at(1 + rng.below(4) as usize);
        let selections: &[&[u32]] = match rng.below(8) {
            0 | 1 => &[&all, &all],
            2 => &[first, second],
            3 => &[&all, second],
            _ => &[&all],
        };
        let process = |topics: &&[u32]| ProcessPlan {
            topics: topics.to_vec(),
            interval_ms_max: pick(&[300, 1000, 1000, 3500], rng),
            delay_ms_max: pick(&[2, 15, 30, 30], rng),
            clock_skew_ms: pick(&[0, 0, 30, 400], rng),
            throttle: rng.chance(5).then(|| 20_000 + rng.below(50_000)),
        };
        Plan {
            processes: selections.iter().map(process).collect(),
            duration: Duration::from_millis(7000 + rng.below(4000)),
            keep_ms: (!rng.chance(3)).then(|| pick(&[0, 2500, 2500, 5000], rng)),
            page_chunks: pick(&[None, Some(8), Some(40)], rng),
            retention_ms: pick(&[1000, 2000, 4000], rng),
            delete_retention_ms: pick(&[500, 3000, 86_400_000], rng),
            is_busy: seed % 2 == 1,
            has_late_ends: seed % 4 == 1,
            has_source_faults: !rng.chance(5),
            has_store_faults: !rng.chance(3),
            has_kills: !rng.chance(3),
            destination: match rng.below(7) {
                0 | 1 => Destination::BesideOriginals,
                2 => Destination::InPlaceOfDeleted,
                _ => Destination::NewCluster(pick(&[1, 2, 3, 3, 4], rng)),
            },
        }
    }

    pub(super) fn topic_configs(&self, topic: u32) -> Vec<(String, String)> {
        let own = match topic {
            COMPACTED => vec![
                ("cleanup.policy", "compact".to_owned()),
                ("delete.retention.ms", self.delete_retention_ms.to_string()),
                ("segment.ms", if self.has_late_ends { "5000" } else { "700" }.to_owned()),
            ],
            EXPIRING => {
                vec![("retention.ms", self.retention_ms.to_string()), ("segment.ms", "700".to_owned())]
            }
            _ => vec![("max.message.bytes", (100_000 + topic).to_string())],
        };
        own.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }
}
