//! The `--json` output of `ottla mirror`. A field may be added, but not renamed, removed or given another type.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::Value;

use crate::admin::mirrors::{self, FailbackTopic, Finding, MirrorView, SwitchedTopic, TopicView};
use crate::schema::mirror::{
    AbortedTransaction, Failure, GroupStatus, MirrorOptions, SchemaComparison, SyncStatus,
};
use crate::types::{Ms, NodeId, Offset};

#[derive(Serialize)]
pub(super) struct Named<'a> {
    pub(super) name: &'a str,
}

#[derive(Serialize)]
pub(super) struct Purged {
    pub(super) dry_run: bool,
}

#[derive(Serialize)]
pub(super) struct Created<'a> {
    pub(super) name: &'a str,
    pub(super) source_cluster_id: &'a str,
    pub(super) topics: Vec<&'a String>,
    pub(super) warnings: &'a [String],
}

#[derive(Serialize)]
pub(super) struct Mirrors {
    pub(super) mirrors: Vec<Value>,
    pub(super) unreachable_brokers: Vec<NodeId>,
}

#[derive(Serialize)]
struct Lag {
    lag_records: Option<i64>,
    lag_seconds: Option<f64>,
    progress: Option<f64>,
    eta_seconds: Option<f64>,
    bytes_per_second: Option<i64>,
    contact_age_ms: Option<Ms>,
}

impl Lag {
    fn new(lag: mirrors::Lag) -> Lag {
        let seconds = |ms: Ms| ms as f64 / 1000.0;
        Lag {
            lag_records: lag.records,
            lag_seconds: lag.ms.map(seconds),
            progress: lag.progress,
            eta_seconds: lag.eta_ms.map(seconds),
            bytes_per_second: lag.bytes_per_second,
            contact_age_ms: lag.contact_age_ms,
        }
    }
}

#[derive(Serialize)]
pub(super) struct Mirror<'a> {
    name: &'a str,
    source: &'a str,
    source_cluster_id: &'a str,
    state: &'a str,
    topic_count: usize,
    coordinator: Option<NodeId>,
    errors: Vec<String>,
    not_copied: Vec<String>,
    schemas: Option<&'a SchemaComparison>,
    #[serde(flatten)]
    lag: Lag,
    #[serde(flatten)]
    details: Option<Details<'a>>,
}

#[derive(Serialize)]
struct Details<'a> {
    options: &'a MirrorOptions,
    topics: Vec<Topic<'a>>,
    groups: Option<&'a Vec<GroupStatus>>,
    groups_age_ms: Option<Ms>,
    skipped_topics: Option<&'a BTreeMap<String, String>>,
    missing_users: Option<&'a Vec<String>>,
    missing_memberships: Option<&'a Vec<String>>,
    extra_memberships: Option<&'a Vec<String>>,
}

impl<'a> Mirror<'a> {
    pub(super) fn new(view: &'a MirrorView, has_details: bool) -> Self {
        let sync = view.sync.as_ref();
        Mirror {
            name: &view.mirror.name,
            source: &view.mirror.bootstrap_servers,
            source_cluster_id: &view.mirror.source_cluster_id,
            state: view.state(),
            topic_count: view.topics.len(),
            coordinator: view.coordinator,
            errors: view.errors(),
            not_copied: view.not_copied(),
            schemas: sync.map(|it| &it.schemas),
            lag: Lag::new(view.lag()),
            details: has_details.then(|| Details {
                options: &view.mirror.options,
                topics: view.topics.iter().map(|it| Topic::new(it, sync)).collect(),
                groups: sync.map(|it| &it.groups),
                groups_age_ms: sync.and_then(|it| it.groups_age_ms),
                skipped_topics: sync.map(|it| &it.skipped_topics),
                missing_users: sync.map(|it| &it.missing_users),
                missing_memberships: sync.map(|it| &it.missing_memberships),
                extra_memberships: sync.map(|it| &it.extra_memberships),
            }),
        }
    }
}

#[derive(Serialize)]
struct Topic<'a> {
    name: &'a str,
    state: &'a str,
    partition_count: usize,
    failure: Option<&'a Failure>,
    errors: Vec<String>,
    written_after_promotion: Option<i64>,
    promotion_blocker: Option<&'a crate::schema::mirror::SyncError>,
    local_settings: &'a BTreeSet<String>,
    partitions: Vec<Partition<'a>>,
    #[serde(flatten)]
    lag: Lag,
}

#[derive(Serialize)]
struct Partition<'a> {
    partition: usize,
    start_offset: Option<Offset>,
    end_offset: Option<Offset>,
    source_end_offset: Option<Offset>,
    skipped_offsets: Option<i64>,
    errors: &'a [String],
    #[serde(flatten)]
    lag: Lag,
}

impl<'a> Topic<'a> {
    fn new(view: &'a TopicView, sync: Option<&'a SyncStatus>) -> Self {
        let partitions = view.partitions.iter().enumerate().map(|(partition, status)| Partition {
            partition,
            start_offset: status.as_ref().map(|it| it.log_start),
            end_offset: status.as_ref().map(|it| it.high_watermark),
            source_end_offset: status.as_ref().and_then(|it| it.source_end),
            skipped_offsets: status.as_ref().map(|it| it.skipped_offsets),
            errors: status.as_ref().map_or(&[], |it| it.error.as_slice()),
            lag: Lag::new(mirrors::Lag::of(&[status])),
        });
        Topic {
            name: &view.name,
            state: view.topic.state.name(),
            partition_count: view.partitions.len(),
            failure: view.topic.failure.as_ref(),
            errors: view.errors(),
            written_after_promotion: sync.and_then(|it| it.written_after_promotion.get(&view.name).copied()),
            promotion_blocker: sync.and_then(|it| it.promotion_blockers.get(&view.name)),
            local_settings: &view.topic.local_settings,
            partitions: partitions.collect(),
            lag: Lag::new(view.lag()),
        }
    }
}

#[derive(Serialize)]
pub(super) struct Switches<'a> {
    pub(super) topics: &'a [Value],
    pub(super) dry_run: bool,
    pub(super) warnings: &'a [String],
}

#[derive(Serialize)]
pub(super) struct Switched<'a> {
    name: &'a str,
    state: &'a str,
    end_offsets: Option<&'a [Offset]>,
    missing_records: Option<i64>,
    contact_age_ms: Option<Ms>,
    aborted_transactions: &'a [AbortedTransaction],
    waiting_for: &'a [String],
    differences: &'a [Finding],
}

impl<'a> Switched<'a> {
    pub(super) fn new(topic: &'a SwitchedTopic) -> Self {
        Switched {
            name: &topic.name,
            state: topic.state.name(),
            end_offsets: topic.end_offsets.as_deref(),
            missing_records: topic.missing_records,
            contact_age_ms: topic.contact_age_ms,
            aborted_transactions: &topic.aborted,
            waiting_for: &topic.waiting_for,
            differences: &topic.differences,
        }
    }
}

#[derive(Serialize)]
pub(super) struct FailedBack<'a> {
    name: &'a str,
    truncated_to: Option<&'a Vec<Offset>>,
    diverged_records: Option<u64>,
    diverged_topic: Option<&'a String>,
    uncommitted_records: Option<u64>,
    uncommitted_topic: Option<&'a String>,
    unmatched_records: Option<u64>,
    unmatched_topic: Option<&'a String>,
    differences: &'a [Finding],
}

impl<'a> FailedBack<'a> {
    pub(super) fn new(topic: &'a FailbackTopic) -> Self {
        let truncation = topic.result.as_ref().ok().and_then(Option::as_ref);
        let [diverged, uncommitted, unmatched] = [0, 1, 2].map(|at| truncation.map(|it| &it.saved[at]));
        FailedBack {
            name: &topic.name,
            truncated_to: truncation.map(|it| &it.offsets),
            diverged_records: diverged.map(|it| it.records),
            diverged_topic: diverged.filter(|it| it.records > 0).map(|it| &it.topic),
            uncommitted_records: uncommitted.map(|it| it.records),
            uncommitted_topic: uncommitted.filter(|it| it.records > 0).map(|it| &it.topic),
            unmatched_records: unmatched.map(|it| it.records),
            unmatched_topic: unmatched.filter(|it| it.records > 0).map(|it| &it.topic),
            differences: &topic.differences,
        }
    }
}
