//! DescribeMirrors: the mirrors in this broker's image, and the progress of its own work on them.

use std::collections::{BTreeMap, BTreeSet};

use super::alter_mirror::failed;
use crate::api::controller_gate::require_cluster;
use crate::api::errors::invalid_request;
use crate::api::{Api, On, RequestContext, large_json};
use crate::controller::ApiError;
use crate::schema::messages::mirror::{DescribeMirrorsRequest, MirrorResponse};
use crate::schema::mirror::{BrokerMirrorReport, MirrorQuery, SkippedGroup, SyncError, SyncStatus};
use crate::security::acl::{Operation, Resource};
use crate::types::{CollectBTree, ErrorCode};

/// Key 10041.
pub(crate) struct DescribeMirrors;

impl Api for DescribeMirrors {
    type Request = DescribeMirrorsRequest;
    type Response = MirrorResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: DescribeMirrorsRequest) -> MirrorResponse {
        describe(cx, request).await.map_or_else(|error| failed(&error), |report| MirrorResponse::ok(&report))
    }
}

async fn describe(
    cx: &RequestContext,
    request: DescribeMirrorsRequest,
) -> Result<BrokerMirrorReport, ApiError> {
    // The mirror's coordinator needs the whole report of every broker.
    let is_node = cx.is_allowed(Operation::ClusterAction, Resource::Cluster);
    if !is_node {
        require_cluster(cx, Operation::Describe)?;
    }
    let query = large_json::parse(cx, request.json.len(), move || request.body::<MirrorQuery>());
    let query = query.await.map_err(invalid_request)?;
    let mirroring = cx.services().mirroring().ok_or(ErrorCode::BrokerNotAvailable)?;
    let locked = || ApiError::new(ErrorCode::RequestTimedOut, "A partition is waiting for its disk.");
    let mut report = mirroring.query_in_time(query).await.ok_or_else(locked)?;
    if !is_node {
        omit_denied(cx, &mut report);
    }
    Ok(report)
}

fn omit_denied(cx: &RequestContext, report: &mut BrokerMirrorReport) {
    let is_visible = |topic: &str| cx.is_allowed(Operation::Describe, Resource::Topic(topic));
    let hidden: Vec<_> = report.topics.extract_if(.., |topic| !is_visible(&topic.name)).collect();
    for entry in &mut report.mirrors {
        let Some(sync) = &mut entry.sync else { continue };
        omit_denied_causes(cx, &entry.mirror.name, sync);
        sync.skipped_topics.retain(|topic, _| is_visible(topic));
        sync.written_after_promotion.retain(|topic, _| is_visible(topic));
        sync.promotion_blockers.retain(|topic, _| is_visible(topic));
        sync.above_high_watermark.retain(|topic, _| is_visible(topic));
        omit_denied_skipped_groups(cx, sync);
        sync.has_hidden_topics =
            hidden.iter().any(|it| it.topic.mirror == entry.mirror.name && it.topic.state.is_copy());
        let denied =
            sync.groups.extract_if(.., |it| !cx.is_allowed(Operation::Describe, Resource::Group(&it.group)));
        let read: BTreeSet<String> =
            denied.filter(|it| it.source_members > 0).flat_map(|it| it.topics).collect_btree();
        sync.read_by_hidden_groups = read.into_iter().filter(|topic| is_visible(topic)).collect();
        for group in &mut sync.groups {
            group.topics.retain(|topic| is_visible(topic));
        }
    }
}

/// Hides names for a health check, which must still show every problem.
pub(in crate::api) fn hide_denied_names(cx: &RequestContext, report: &mut BrokerMirrorReport) {
    for entry in &mut report.mirrors {
        let Some(sync) = &mut entry.sync else { continue };
        omit_denied_causes(cx, &entry.mirror.name, sync);
        omit_denied_skipped_groups(cx, sync);
        let count = sync.skipped_topics.len();
        sync.skipped_topics.retain(|topic, _| cx.is_allowed(Operation::Describe, Resource::Topic(topic)));
        if sync.skipped_topics.len() < count {
            sync.skipped_topics.insert("*".to_owned(), "the details need Describe on all topics".to_owned());
        }
    }
}

/// The groups that the user may not describe share one entry, so that a switch still reports their topics.
fn omit_denied_skipped_groups(cx: &RequestContext, sync: &mut SyncStatus) {
    omit_denied_groups(cx, &mut sync.skipped_groups);
    omit_denied_groups(cx, &mut sync.groups_not_copied_back);
}

fn omit_denied_groups(cx: &RequestContext, groups: &mut BTreeMap<String, SkippedGroup>) {
    let is_denied = |name: &String, _: &mut _| !cx.is_allowed(Operation::Describe, Resource::Group(name));
    let denied: Vec<_> = groups.extract_if(.., is_denied).map(|it| it.1.topics).collect();
    if !denied.is_empty() {
        let topics: BTreeSet<String> = denied.into_iter().flatten().collect_btree();
        let reason = "the details need Describe on all groups".to_owned();
        groups.insert("*".to_owned(), SkippedGroup { reason, topics: Vec::from_iter(topics) });
    }
    for group in groups.values_mut() {
        group.topics.retain(|topic| cx.is_allowed(Operation::Describe, Resource::Topic(topic)));
    }
}

/// An error may name any topic of the mirror, also one that the query leaves out, or any group of the source.
fn omit_denied_causes(cx: &RequestContext, mirror: &str, sync: &mut SyncStatus) {
    let image = cx.broker.image();
    let copies = image.mirrored_topics().filter(|it| it.mirror == mirror);
    let sees_topics = copies
        .filter_map(|it| image.topics().get_by_id(it.id))
        .all(|it| cx.is_allowed(Operation::Describe, Resource::Topic(&it.name)));
    let sees_group = |name: &str| cx.is_allowed(Operation::Describe, Resource::Group(name));
    let sees_groups = sees_group("*") && sync.groups.iter().all(|it| sees_group(&it.group));
    let hide = |error: &mut SyncError, sees_topics: bool| match &mut error.cause {
        Some(cause) if error.names_group && !sees_groups => {
            *cause = "the details need Describe on all groups".to_owned();
        }
        Some(cause) if !error.names_group && !sees_topics => {
            *cause = "the details need Describe on all mirrored topics".to_owned();
        }
        _ => {}
    };
    sync.errors.iter_mut().chain(&mut sync.acl_error).for_each(|it| hide(it, sees_topics));
    // A blocker names no other topic than its own.
    sync.promotion_blockers.values_mut().for_each(|it| hide(it, true));
}
