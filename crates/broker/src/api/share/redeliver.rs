//! RedeliverShareRecords: delivers settled records to one share group again. It needs the rights that a reset of the group's offsets needs.

use std::time::Duration;

use super::{denied_topics, error_text, share_groups_enabled};
use crate::api::groups::access::check_group;
use crate::api::{Api, On, RequestContext};
use crate::controller::ApiError;
use crate::coordinator::share::ShareKey;
use crate::metadata::Broker;
use crate::metadata::supported::SHARE_REDELIVERY;
use crate::schema::messages::redeliver_share_records::{
    OFFSETS_MAX, RedeliverShareRecordsRequest as Request, RedeliverShareRecordsResponse as Response,
};
use crate::security::acl::Operation;
use crate::share_partition::Redelivery;
use crate::types::{ErrorCode, TopicId};

const TIMEOUT: Duration = Duration::from_secs(25);

/// Key 10091.
pub(crate) struct RedeliverShareRecords;

impl Api for RedeliverShareRecords {
    type Request = Request;
    type Response = Response;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: Request) -> Response {
        match redeliver(cx, request).await {
            Ok(Redelivery::Reopened) => Response::default(),
            Ok(Redelivery::OtherEpoch(state_epoch)) => Response {
                error_code: ErrorCode::FencedStateEpoch.code(),
                state_epoch,
                ..Response::default()
            },
            Ok(Redelivery::Rejected { unsettled, not_in_log }) => {
                Response { unsettled, not_in_log, ..Response::default() }
            }
            Err(error) => Response {
                error_code: error.code.code(),
                error_message: error.message.as_deref().unwrap_or(error_text(error.code)).to_owned(),
                ..Response::default()
            },
        }
    }
}

async fn redeliver(cx: &RequestContext, request: Request) -> Result<Redelivery, ApiError> {
    let Request { group_id, topic_id, partition, state_epoch, offsets } = request;
    check_group(cx, Operation::Read, &group_id)?;
    if let Some((_, error)) = denied_topics(cx, std::iter::once(TopicId(topic_id))).pop_first() {
        return Err(error.into());
    }
    check_supported(cx)?;
    let is_valid = offsets.len() <= OFFSETS_MAX
        && offsets.is_sorted_by(|a, b| a < b)
        && offsets.first().map_or(state_epoch < 0, |&first| first >= 0);
    let invalid = || {
        ApiError::new(ErrorCode::InvalidRequest, format!("Expected 1 to {OFFSETS_MAX} ascending offsets."))
    };
    if !is_valid {
        return Err(invalid());
    }
    let key = ShareKey { group: group_id.into(), topic: TopicId(topic_id), partition };
    // A load would choose the start offset of a group that has none yet.
    let summaries = cx.broker.share.states().summarize(key.group.clone(), vec![(key.topic, partition)]).await;
    let (.., summary) = summaries.into_iter().next().ok_or(ErrorCode::UnknownServerError)?;
    let summary = summary?;
    if summary.start_offset == -1 {
        return Err(ApiError::new(
            ErrorCode::GroupIdNotFound,
            "The share group has no offset for the partition.",
        ));
    }
    if summary.state_epoch != state_epoch {
        if !offsets.is_empty() {
            // An earlier attempt may have reached the coordinator after the leader loaded the state again.
            cx.broker.share.check_states(&key.group, &[(key.topic, partition)]);
        }
        return Ok(Redelivery::OtherEpoch(summary.state_epoch));
    }
    let (count, Some(&first), Some(&last)) = (offsets.len(), offsets.first(), offsets.last()) else {
        return Err(invalid());
    };
    let result = tokio::time::timeout(TIMEOUT, cx.broker.share.redeliver(&key, state_epoch, offsets)).await;
    let result = result.map_err(|_| ErrorCode::RequestTimedOut)??;
    match &result {
        Redelivery::Reopened => {
            let image = cx.broker.image();
            cx.audit_changes(image.topics().get_by_id(key.topic).into_iter().map(|topic| {
                format!("redeliver {} {}-{partition}: {count} of {first} to {last}", key.group, topic.name)
            }));
        }
        // The coordinator had the expected epoch, so the loaded state may be the outdated one.
        Redelivery::OtherEpoch(loaded) if *loaded < state_epoch => {
            cx.broker.share.check_states(&key.group, &[(key.topic, partition)]);
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
        Redelivery::OtherEpoch(_) | Redelivery::Rejected { .. } => {}
    }
    Ok(result)
}

pub(super) fn can_redeliver(broker: &Broker) -> bool {
    broker.features.iter().any(|it| &*it.name == SHARE_REDELIVERY)
}

/// An earlier release can neither store a redelivery nor reset the offsets after one.
fn check_supported(cx: &RequestContext) -> Result<(), ApiError> {
    let image = cx.broker.image();
    let older = image.brokers().iter().find(|it| !can_redeliver(it));
    let why = match older {
        Some(broker) => format!("Broker {} runs a release that cannot redeliver records.", broker.id),
        None if !share_groups_enabled(cx) => "The cluster has no share groups.".to_owned(),
        None => return Ok(()),
    };
    Err(ApiError::new(ErrorCode::UnsupportedVersion, why))
}
