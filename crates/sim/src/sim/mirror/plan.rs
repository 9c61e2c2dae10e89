//! What a seed draws about the operator's choices and the source's behaviour.

use super::history::TRIMMED;
use crate::schema::mirror::MirrorOptions;
use crate::sim::model::{KEPT, topic_name};
use crate::types::{Ms, Rng};

/// The seeds below this one draw nothing here, because tests name them for what they do without it.
pub(super) const VARIED_FROM: u64 = 100;
/// The mirror that takes all other topics, and the only one after the failback.
pub(super) const MIRROR: &str = "link";
/// The mirror of the trimmed and the compacted topic, if there are two.
pub(super) const SIDE_MIRROR: &str = "side";

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The groups read two topics, and the source throttles and returns empty responses.
    pub(super) is_varied: bool,
    pub(super) has_side_mirror: bool,
    /// The side mirror skips the records from before its creation.
    pub(super) has_start_time: bool,
    pub(super) throttle: Option<u64>,
    pub(super) keep_deleted: bool,
    pub(super) copy_acls: bool,
    pub(super) excludes_groups: bool,
    /// Some topics are promoted before the others.
    pub(super) has_waves: bool,
    /// The source is below `min.insync.replicas` when a promotion begins, and has acknowledged a record above its high watermark.
    pub(super) stalls_high_watermark: bool,
    /// The site that compacts much later than the other.
    pub(super) lagging_cleaner: Option<usize>,
}

impl Plan {
    pub(super) fn from_seed(seed: u64) -> Plan {
        if seed < VARIED_FROM {
            return Plan::default();
        }
        let mut rng = Rng::new(seed ^ 0x6f70_6572_6174_6f72);
        let has_side_mirror = rng.chance(2);
        Plan {
            is_varied: true,
            has_side_mirror,
            has_start_time: has_side_mirror && rng.chance(2),
            throttle: rng.chance(3).then(|| 30_000 + rng.below(200_000)),
            keep_deleted: rng.chance(4),
            copy_acls: rng.chance(3),
            excludes_groups: rng.chance(3),
            has_waves: rng.chance(2),
            stalls_high_watermark: rng.chance(2),
            lagging_cleaner: [None, Some(0), Some(1)][rng.below(3) as usize],
        }
    }

    /// The mirrors of the first move, when they are created at `now`.
    pub(super) fn mirrors(&self, now: Ms) -> Vec<(&'static str, MirrorOptions)> {
        let Plan { throttle, keep_deleted, copy_acls, .. } = *self;
        let mut main = MirrorOptions { throttle, keep_deleted, copy_acls, ..MirrorOptions::default() };
        main.groups.exclude.extend(self.excludes_groups.then(|| "local-.*".to_owned()));
        if !self.has_side_mirror {
            return vec![(MIRROR, main)];
        }
        let mut side = MirrorOptions { start_at: self.has_start_time.then_some(now), ..main.clone() };
        side.topics.include = [TRIMMED.0, KEPT].map(topic_name).to_vec();
        main.topics.exclude.clone_from(&side.topics.include);
        vec![(MIRROR, main), (SIDE_MIRROR, side)]
    }

    /// The properties of the nodes of a site.
    pub(super) fn properties(&self, side: usize) -> Vec<&'static str> {
        let authorizer = [
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS",
        ];
        let cleaner = (self.lagging_cleaner == Some(side)).then_some("log.cleaner.backoff.ms=40000");
        authorizer.into_iter().filter(|_| self.copy_acls).chain(cleaner).collect()
    }
}
