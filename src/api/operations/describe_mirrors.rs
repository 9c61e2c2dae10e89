//! DescribeMirrors: the mirrors in this broker's image, and the progress of its own work on them.

use super::alter_mirror::failed;
use crate::api::controller_gate::require_cluster;
use crate::api::errors::invalid_request;
use crate::api::{Api, On, RequestContext};
use crate::controller::ApiError;
use crate::schema::messages::mirror::{DescribeMirrorsRequest, MirrorResponse};
use crate::schema::mirror::{BrokerMirrorReport, MirrorQuery};
use crate::security::acl::{Operation, Resource};
use crate::types::ErrorCode;

/// Key 10041.
pub(crate) struct DescribeMirrors;

impl Api for DescribeMirrors {
    type Request = DescribeMirrorsRequest;
    type Response = MirrorResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: DescribeMirrorsRequest) -> MirrorResponse {
        describe(cx, &request).map_or_else(|error| failed(&error), |report| MirrorResponse::ok(&report))
    }
}

fn describe(cx: &RequestContext, request: &DescribeMirrorsRequest) -> Result<BrokerMirrorReport, ApiError> {
    // The mirror's coordinator needs the whole report of every broker.
    let is_node = cx.is_allowed(Operation::ClusterAction, Resource::Cluster);
    if !is_node {
        require_cluster(cx, Operation::Describe)?;
    }
    let query: MirrorQuery = request.body().map_err(invalid_request)?;
    let mut report = cx.broker.mirroring().ok_or(ErrorCode::BrokerNotAvailable)?.report(&query);
    if !is_node {
        omit_denied(cx, &mut report);
    }
    Ok(report)
}

fn omit_denied(cx: &RequestContext, report: &mut BrokerMirrorReport) {
    let is_visible = |topic: &str| cx.is_allowed(Operation::Describe, Resource::Topic(topic));
    report.topics.retain(|topic| is_visible(&topic.name));
    for sync in report.mirrors.iter_mut().filter_map(|mirror| mirror.sync.as_mut()) {
        sync.skipped_topics.retain(|topic, _| is_visible(topic));
        sync.written_after_promotion.retain(|topic, _| is_visible(topic));
        sync.promotion_blockers.retain(|topic, _| is_visible(topic));
        sync.groups.retain(|it| cx.is_allowed(Operation::Describe, Resource::Group(&it.group)));
        for group in &mut sync.groups {
            group.topics.retain(|topic| is_visible(topic));
        }
    }
}
