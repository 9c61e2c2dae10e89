//! Runs a cluster whose topics are tiered, with an object store that fails.
//!
//! The workload and its checkers are the same as without tiering, so they verify that clients cannot tell the tiers apart. At the end
//! the store must hold whole segments and nothing else.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::SETTLED;
use crate::sim::fault_plan::pick;
use crate::sim::model::{Model, topic_name};
use crate::sim::node::Machine;
use crate::sim::options::Options;
use crate::sim::store::{Effect, Method, SimStore, StoreFault};
use crate::sim::workload::sized::{SIZED, SizedTopic};
use crate::types::{Offset, Rng};

/// The seeds that all have tiered storage.
const TIERED: Range<u64> = 600_000..700_000;
/// One in so many of the later seeds has it. The number has no divisor in common with the cycles of other features.
const TIERED_ONE_IN: u64 = 4;
/// How long retention and the removal of orphans may take. A partition's objects are listed every 24 s.
const CLEANUP: Duration = Duration::from_secs(90);
/// The objects of a whole segment.
const SUFFIXES: [&str; 3] = ["indexes", "log", "rsm-manifest"];

/// The settings and faults of tiered storage in one run.
#[derive(Clone, Copy)]
pub(in crate::sim) struct TieringPlan {
    seed: u64,
}

impl TieringPlan {
    pub(in crate::sim) fn of(options: &Options) -> Option<TieringPlan> {
        let seed = options.seed;
        let is_tiered = TIERED.contains(&seed) || (seed >= TIERED.end && seed.is_multiple_of(TIERED_ONE_IN));
        is_tiered.then_some(TieringPlan { seed })
    }

    pub(super) fn configure(self, machine: &mut Machine) {
        let rng = &mut Rng::new(self.seed ^ 0x7469_6572_6272_6f6b);
        machine.set(&[
            "remote.log.storage.system.enable=true",
            "remote.storage.url=s3://bucket",
            "remote.log.manager.task.interval.ms=200",
            "remote.storage.request.timeout.ms=2000",
            "remote.storage.orphan.grace.ms=0",
            "rlmm.config.remote.log.metadata.topic.num.partitions=2",
            &format!("remote.storage.chunk.bytes={}", pick(&[512, 4096, 1 << 20], rng)),
            &format!("follower.fetch.last.tiered.offset.enable={}", rng.chance(2)),
        ]);
    }

    /// The settings of the workload's topics.
    pub(in crate::sim) fn topic_configs(self) -> [(&'static str, String); 2] {
        let rng = &mut Rng::new(self.seed ^ 0x7469_6572_746f_7069);
        // The shortest `retention.ms` of a run is 1000.
        let local_retention = match rng.chance(2) {
            true => ("local.retention.ms", (1 + rng.below(1000)).to_string()),
            false => ("local.retention.bytes", (1 + rng.below(4000)).to_string()),
        };
        [("remote.storage.enable", "true".to_owned()), local_retention]
    }

    /// Alternates between faults of the store and calm periods, forever.
    pub(super) async fn disturb(self, store: &SimStore, model: &Model) -> ! {
        let rng = &mut Rng::new(self.seed ^ 0x7469_6572_6661_756c);
        loop {
            sleep(Duration::from_millis(500 + rng.below(3000))).await;
            let faults: Vec<_> = (0..=rng.below(2)).map(|_| draw_fault(rng)).collect();
            model.note(format!("the store has {faults:?}"));
            store.set_faults(faults);
            sleep(Duration::from_millis(200 + rng.below(3000))).await;
            model.note("the store works");
            store.set_faults(Vec::new());
        }
    }
}

fn draw_fault(rng: &mut Rng) -> StoreFault {
    use Method::{AbortUpload, CompleteUpload, CreateUpload, Delete, Get, List, Put, PutPart, Size};
    let methods =
        [Get, Size, Put, Put, Put, Delete, List, CreateUpload, PutPart, CompleteUpload, AbortUpload];
    let delay = Effect::Delay(Duration::from_millis(rng.below(2500)));
    StoreFault {
        method: rng.chance(2).then(|| pick(&methods, rng)),
        key_contains: pick(&["", "", "", ".log", ".indexes", ".rsm-manifest"], rng),
        one_in: pick(&[1, 1, 2, 5], rng),
        effect: pick(&[Effect::Fail, Effect::LoseResponse, Effect::Hang, delay], rng),
    }
}

/// Waits until retention has caught up and the store holds no leftovers.
pub(super) async fn wait_for_cleanup(
    store: &SimStore,
    sized: &SizedTopic,
    model: &Model,
) -> Result<(), String> {
    let start = timeout(CLEANUP, sized.wait_for_retention()).await;
    let start = start.map_err(|_| "retention.bytes does not delete tiered records".to_owned())?;
    let leftover = || leftover(store, SizedTopic::lowest_stored_base(start));
    let clean = async {
        while leftover().is_some() {
            sleep(SETTLED).await;
        }
    };
    if timeout(CLEANUP, clean).await.is_err() {
        return Err(format!("the store keeps {}", leftover().unwrap_or_default()));
    }
    let reads = store
        .requests()
        .iter()
        .filter(|(method, key, _)| *method == Method::Get && key.ends_with(".log"))
        .count();
    model.note(format!(
        "the store has {} objects and has served {reads} reads of records",
        store.keys().len()
    ));
    Ok(())
}

/// Describes something in the store that should not be there.
fn leftover(store: &SimStore, lowest_sized_base: Offset) -> Option<String> {
    let keys = store.keys();
    let mut segments: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (segment, suffix) in keys.iter().filter_map(|key| key.rsplit_once('.')) {
        segments.entry(segment).or_default().push(suffix);
    }
    let sized = format!("{}-", topic_name(SIZED));
    let is_expired = |segment: &str| {
        let base = segment.rsplit('/').next().and_then(|name| name.split('-').next()?.parse::<Offset>().ok());
        segment.starts_with(&sized) && base.is_some_and(|base| base < lowest_sized_base)
    };
    let found = segments.iter().find(|(segment, suffixes)| **suffixes != SUFFIXES || is_expired(segment));
    let found = found.map(|(segment, suffixes)| format!("{suffixes:?} of {segment}"));
    found.or_else(|| (store.open_uploads() > 0).then(|| "an abandoned multipart upload".to_owned()))
}
