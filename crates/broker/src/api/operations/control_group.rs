//! ControlGroup: one step of a pause, a resume or a live seek.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;

use super::consumer_start::find_starts;
use crate::api::groups::access::{check_group, topic_to_commit};
use crate::api::groups::partition_of;
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::command::{CommitPartition, CommitTopic, Refusal};
use crate::coordinator::group::control::positions::{self, Starts};
use crate::coordinator::group::control::{self, ControlOutcome, ControlRequest};
use crate::coordinator::runtime::Refused;
use crate::metadata::MetadataImage;
use crate::schema::messages::control_group::{
    ControlAction, ControlGroupRequest, ControlGroupResponse, SeekPartition, SeekTopic,
};
use crate::security::acl::{Operation, Resource};
use crate::telemetry::text::shortened;
use crate::types::ErrorCode;

/// Bounds a principal in the control record, and a name in an error message.
const NAME_BYTES_MAX: usize = 255;
const MESSAGE_BYTES_MAX: usize = 1024;
/// More offsets than fit in an audit event.
const AUDITED_OFFSETS_MAX: usize = 200;

/// Key 10021.
pub(crate) struct ControlGroup;

impl Api for ControlGroup {
    type Request = ControlGroupRequest;
    type Response = ControlGroupResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: ControlGroupRequest) -> ControlGroupResponse {
        match control(cx, request).await {
            Ok(ControlOutcome { token, was_paused, owners, mut warnings, .. }) => {
                warnings.retain(|it| cx.is_allowed(Operation::Describe, Resource::Topic(&it.topic)));
                ControlGroupResponse {
                    token,
                    was_paused,
                    owners,
                    warnings,
                    error_message: None,
                    error_code: 0,
                }
            }
            Err(Refusal { error, message }) => ControlGroupResponse {
                error_code: error.code(),
                error_message: message.map(|it| shortened(&it, MESSAGE_BYTES_MAX).into_owned()),
                ..Default::default()
            },
        }
    }
}

async fn control(cx: &RequestContext, request: ControlGroupRequest) -> Result<ControlOutcome, Refusal> {
    check_group(cx, Operation::Read, &request.group_id)?;
    let action = ControlAction::from_id(request.action).ok_or_else(|| {
        Refusal::new(ErrorCode::InvalidRequest, format!("Unknown action {}", request.action))
    })?;
    let image = cx.broker.image();
    // Without repetitions, the size of the cluster bounds the work for a request.
    let mut seen = BTreeSet::new();
    let topics = request.topics.iter().map(|topic| {
        let checked = commit_topic(cx, &image, topic)?;
        if seen.insert(checked.id) { Ok(checked) } else { Err(listed_twice(&checked.name)) }
    });
    let mut request = ControlRequest {
        starts: Starts::new(),
        topics: topics.collect::<Result<_, _>>()?,
        group: request.group_id.into(),
        action,
        token: request.token,
        principal: shortened(cx.principal().text(), NAME_BYTES_MAX).into(),
    };
    let partition = partition_of(cx, &request.group).map_err(Refused::error_code)?;
    if !matches!(action, ControlAction::Check | ControlAction::Wait | ControlAction::Pause) {
        let (id, began) = (Arc::clone(&request.group), Instant::now());
        let survey = cx
            .broker
            .groups
            .call(partition, move |hard, soft, cx, _| positions::survey(hard, soft, cx, &id, action));
        let survey = survey.await.map_err(Refused::error_code)?;
        request.starts = find_starts(&cx.broker, &survey, began).await;
    }
    // The event is written with the decision, because a change can take effect although its response reports a failover.
    let (sender, target) = (cx.clone(), audit_target(&request));
    let outcome = cx.broker.groups.call(partition, move |hard, soft, cx, out| {
        let outcome = control::handle(hard, soft, cx, request, out);
        outcome.inspect(|it| sender.audit_changes(it.has_changed.then_some(target)))
    });
    outcome.await.map_err(Refused::error_code)?
}

/// For example `pause billing`, or `seek billing orders-0=17`.
fn audit_target(request: &ControlRequest) -> String {
    let step = format!("{:?}", request.action).to_lowercase();
    let offsets = request.topics.iter().filter(|_| request.action == ControlAction::Seek).flat_map(|topic| {
        topic.partitions.iter().map(|it| format!(" {}-{}={}", topic.name, it.index, it.offset))
    });
    format!("{step} {}{}", request.group, offsets.take(AUDITED_OFFSETS_MAX).collect::<String>())
}

fn listed_twice(name: &str) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, format!("The request lists {name} twice"))
}

fn commit_topic(
    cx: &RequestContext,
    image: &MetadataImage,
    topic: &SeekTopic,
) -> Result<CommitTopic, Refusal> {
    let name = shortened(&topic.name, NAME_BYTES_MAX);
    let found = topic_to_commit(cx, image, None, &topic.name)
        .map_err(|error| Refusal::new(error, format!("Cannot move the offsets of topic {name}")))?;
    let mut seen = BTreeSet::new();
    let partition = |&SeekPartition { index, offset }: &SeekPartition| match found.partition(index) {
        None => Err(Refusal::new(
            ErrorCode::UnknownTopicOrPartition,
            format!("Topic {name} has no partition {index}"),
        )),
        Some(_) if offset < 0 => Err(Refusal::new(
            ErrorCode::InvalidRequest,
            format!("The offset {offset} of {name}-{index} is negative"),
        )),
        Some(_) if !seen.insert(index) => Err(listed_twice(&format!("{name}-{index}"))),
        Some(_) => Ok(CommitPartition { index, offset, leader_epoch: -1, metadata: Arc::default() }),
    };
    let partitions = topic.partitions.iter().map(partition).collect::<Result<_, _>>()?;
    Ok(CommitTopic { name: found.name.clone(), id: found.id, partitions })
}
