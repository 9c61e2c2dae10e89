//! Merges the reports of all brokers into one view of each mirror. What no broker reports stays unknown.

use std::collections::{BTreeMap, BTreeSet};

use crate::schema::mirror::{
    BrokerMirrorReport, Mirror, MirroredTopic, PartitionStatus, SyncStatus, TopicState,
};
use crate::types::{CollectBTree, Ms, NodeId, Offset};

/// Bounds the memory that the partition counts of a response can claim.
const PARTITIONS_MAX: usize = 2_000_000;

#[derive(Default)]
pub struct Overview {
    /// Ordered by name, as are their topics.
    pub mirrors: Vec<MirrorView>,
    /// The stopped topics of deleted mirrors.
    pub(crate) detached_topics: Vec<TopicView>,
    /// The error of each broker that returned no report.
    pub unreachable: BTreeMap<NodeId, String>,
    /// The brokers that serve the RPCs of a verification.
    pub(super) verifying_brokers: BTreeSet<NodeId>,
    /// Every broker that has reported hides its copies from the cluster that they come from.
    pub supports_opposite_mirrors: bool,
}

pub struct MirrorView {
    pub mirror: Mirror,
    pub coordinator: Option<NodeId>,
    /// `None` if the coordinator did not report.
    pub sync: Option<SyncStatus>,
    pub topics: Vec<TopicView>,
}

pub struct TopicView {
    pub name: String,
    pub topic: MirroredTopic,
    /// By partition index. `None` if no leader reported.
    pub partitions: Vec<Option<PartitionStatus>>,
    /// Every broker that reported has applied this state.
    pub(crate) is_settled: bool,
}

/// How far some partitions were behind at their last contact with the source. A value is `None` if it is unknown for any of them.
#[derive(Clone, Copy, Default)]
pub struct Lag {
    pub records: Option<i64>,
    pub ms: Option<Ms>,
    /// The copied share of the offsets, from 0 to 1.
    pub progress: Option<f64>,
    /// Also `None` while the lag does not shrink.
    pub eta_ms: Option<Ms>,
    pub bytes_per_second: Option<i64>,
    pub contact_age_ms: Option<Ms>,
}

impl Lag {
    pub fn of(partitions: &[&Option<PartitionStatus>]) -> Lag {
        let known: Option<Vec<_>> = partitions.iter().map(|it| it.as_ref()).collect();
        let Some(known) = known.filter(|it| !it.is_empty()) else { return Lag::default() };
        let total = |field: fn(&PartitionStatus) -> Option<i64>, combine: fn(i64, i64) -> i64| {
            known.iter().try_fold(0, |total, it| Some(combine(total, field(it)?.max(0))))
        };
        let records = total(|it| Some(it.source_end?.saturating_sub(it.high_watermark)), i64::saturating_add);
        let copied = total(|it| it.high_watermark.checked_sub(it.log_start), i64::saturating_add);
        let rate: f64 = known.iter().filter_map(|it| it.catch_up_rate).sum();
        Lag {
            records,
            ms: total(|it| it.lag_ms, i64::max),
            progress: records.zip(copied).map(|(left, copied)| match left {
                0 => 1.0,
                _ => copied as f64 / (copied as f64 + left as f64),
            }),
            eta_ms: records.and_then(|left| match left {
                0 => Some(0),
                _ => (rate > 0.0).then(|| (left as f64 / rate * 1000.0) as Ms),
            }),
            bytes_per_second: total(|it| it.bytes_per_second.try_into().ok(), i64::saturating_add),
            contact_age_ms: total(|it| it.contact_age_ms, i64::max),
        }
    }

    fn of_topics(topics: &[TopicView]) -> Lag {
        let copies = topics.iter().filter(|it| it.topic.state != TopicState::Stopped);
        Lag::of(&copies.flat_map(|it| &it.partitions).collect::<Vec<_>>())
    }
}

impl Overview {
    /// A broker that did not report may lead a partition later. It is asked then, and a failure is reported.
    pub(super) fn scanning_brokers(&self) -> BTreeSet<NodeId> {
        self.verifying_brokers.iter().chain(self.unreachable.keys()).copied().collect_btree()
    }

    pub fn topics(&self) -> impl Iterator<Item = &TopicView> {
        self.mirrors.iter().flat_map(|it| &it.topics).chain(&self.detached_topics)
    }
}

impl MirrorView {
    /// The state that all topics share, or `MIXED`.
    pub fn state(&self) -> &'static str {
        let first = self.topics.first().map(|it| it.topic.state);
        let state = first.or(self.mirror.new_topics).unwrap_or(TopicState::Stopped);
        if self.topics.iter().all(|it| it.topic.state == state) { state.name() } else { "MIXED" }
    }

    /// The lag of the topics that are not stopped.
    pub fn lag(&self) -> Lag {
        Lag::of_topics(&self.topics)
    }

    pub(crate) fn topic(&self, name: &str) -> Option<&TopicView> {
        self.topics.binary_search_by(|it| it.name.as_str().cmp(name)).ok().map(|at| &self.topics[at])
    }

    /// The errors of the coordinator and of the topics.
    pub fn errors(&self) -> Vec<String> {
        let mut errors = match &self.sync {
            Some(sync) => sync.errors.iter().map(ToString::to_string).collect(),
            None => vec!["The mirror's coordinator has not reported, so its groups are unknown".to_owned()],
        };
        errors.extend(self.topics.iter().flat_map(TopicView::errors));
        errors
    }
}

impl TopicView {
    pub fn lag(&self) -> Lag {
        Lag::of_topics(std::slice::from_ref(self))
    }

    /// The failure, or else each distinct error of the partitions.
    pub fn errors(&self) -> Vec<String> {
        let name = &self.name;
        match (self.topic.state, &self.topic.failure) {
            (TopicState::Stopped, _) => return Vec::new(),
            (TopicState::Failed, Some(failure)) => {
                return vec![format!("{name} failed: {}", failure.message)];
            }
            _ => {}
        }
        let mut errors: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
        for (index, status) in self.partitions.iter().enumerate() {
            if let Some(error) =
                status.as_ref().map_or(Some("no leader has reported"), |it| it.error.as_deref())
            {
                errors.entry(error).and_modify(|(_, others)| *others += 1).or_insert((index, 0));
            }
        }
        let lines = errors.into_iter().map(|(error, (first, others))| match others {
            0 => format!("{name}-{first}: {error}"),
            _ => format!("{name}-{first} and {others} more: {error}"),
        });
        lines.collect()
    }

    /// The end of each partition, once all leaders have finished their part of the current state.
    pub(super) fn done_offsets(&self) -> Option<Vec<Offset>> {
        let steps = self.partitions.iter().map(|it| it.as_ref()?.done.as_ref());
        steps
            .map(|done| done.filter(|it| it.generation == self.topic.generation).map(|it| it.offset))
            .collect()
    }
}

/// Takes the states from the newest metadata, and each partition from the leader with the highest epoch.
pub fn merge(mut reports: Vec<BrokerMirrorReport>) -> Overview {
    reports.sort_by_key(|it| it.metadata_offset);
    let Some(newest) = reports.last() else { return Overview::default() };
    let (mut mirrors, mut topics) = (BTreeMap::new(), BTreeMap::new());
    for it in &newest.mirrors {
        let view = MirrorView {
            mirror: it.mirror.clone(),
            coordinator: it.coordinator,
            sync: None,
            topics: Vec::new(),
        };
        mirrors.insert(it.mirror.name.clone(), view);
    }
    let mut capacity = PARTITIONS_MAX;
    for it in &newest.topics {
        let count = usize::try_from(it.partition_count).unwrap_or(0).min(capacity);
        capacity -= count;
        let view = TopicView {
            name: it.name.clone(),
            topic: it.topic.clone(),
            partitions: vec![None; count],
            is_settled: false,
        };
        // The number counts the brokers that have yet to report this generation.
        topics.insert(it.name.clone(), (view, reports.len()));
    }
    for report in reports {
        for it in report.mirrors.into_iter().filter(|it| it.sync.is_some()) {
            if let Some(view) = mirrors.get_mut(&it.mirror.name) {
                view.sync = it.sync;
            }
        }
        for it in report.topics {
            let known = topics.get_mut(&it.name).filter(|(view, _)| view.topic.id == it.topic.id);
            let Some((view, behind)) = known else { continue };
            *behind = behind.saturating_sub(usize::from(it.topic.generation == view.topic.generation));
            view.is_settled = *behind == 0;
            for status in it.partitions {
                if let Some(slot) =
                    usize::try_from(status.partition).ok().and_then(|at| view.partitions.get_mut(at))
                    && slot.as_ref().is_none_or(|other| other.leader_epoch <= status.leader_epoch)
                {
                    *slot = Some(status);
                }
            }
        }
    }
    let mut detached_topics = Vec::new();
    for (view, _) in topics.into_values() {
        mirrors.get_mut(&view.topic.mirror).map_or(&mut detached_topics, |it| &mut it.topics).push(view);
    }
    Overview { mirrors: mirrors.into_values().collect(), detached_topics, ..Overview::default() }
}
