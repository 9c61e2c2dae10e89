//! ShareGroupHeartbeat: join, stay in, or leave a share group.
//!
//! A group reads only partitions that share coordinators keep positions for. Where they do not yet, they are asked here, on
//! behalf of the group, and the member is told when they have answered: it need not come again to learn what to read.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;

use super::{ask, is_member_id, kept, make_state_topic, share_groups_enabled, text};
use crate::api::groups::access::{check_describe_all, check_group};
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::command::{Refusal, ShareBeat, ShareHeartbeat};
use crate::coordinator::group::{Command, Reply};
use crate::coordinator::share::command::{Initialize, Of};
use crate::schema::api::share_group_heartbeat_response::{Assignment, TopicPartitions};
use crate::schema::api::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::ErrorCode;

/// The longest that a member is kept waiting for positions to begin.
const INITIALIZE_WAIT: Duration = Duration::from_secs(3);

/// Key 76.
pub struct ShareGroupHeartbeat;

impl Api for ShareGroupHeartbeat {
    type Request = ShareGroupHeartbeatRequest;
    type Response = ShareGroupHeartbeatResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=1;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse {
        match beat(cx, &request).await {
            Ok(beat) => answer(&request.member_id, beat),
            Err(Refusal { error, message }) => {
                let detail = || message.as_deref().unwrap_or_default().to_owned();
                cx.record_rejection(Resource::Group(&request.group_id), None, error, &detail);
                ShareGroupHeartbeatResponse::default()
                    .with_error_code(error.code())
                    .with_error_message(message.as_deref().map(text))
            }
        }
    }
}

async fn beat(cx: &RequestContext, request: &ShareGroupHeartbeatRequest) -> Result<ShareBeat, Refusal> {
    if !share_groups_enabled(cx) {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    check_group(cx, Operation::Read, &request.group_id)?;
    let bad = |why: &str| Err(Refusal::new(ErrorCode::InvalidRequest, why));
    let names = request.subscribed_topic_names.as_ref();
    if is_member_id(&request.member_id) {
        // An invalid member id is reported before a denied topic, and everything else after it.
        check_describe_all(cx, names.into_iter().flatten().map(|name| &***name))?;
    }
    if request.group_id.trim().is_empty() {
        return bad("GroupId can't be empty.");
    }
    if request.member_id.trim().is_empty() {
        return bad("MemberId can't be empty.");
    }
    if !is_member_id(&request.member_id) {
        return bad("Invalid member id in the request.");
    }
    if request.rack_id.as_ref().is_some_and(|rack| rack.trim().is_empty()) {
        return bad("RackId can't be empty.");
    }
    if request.member_epoch < -1 {
        return bad("MemberEpoch is invalid.");
    }
    if request.member_epoch == 0 && names.is_none_or(Vec::is_empty) {
        return bad("SubscribedTopicNames must be set in first request.");
    }
    let mut heartbeat = ShareHeartbeat {
        group: kept(&request.group_id),
        member: kept(&request.member_id),
        member_epoch: request.member_epoch,
        rack_id: request.rack_id.as_ref().map(kept),
        names: names.map(|names| names.iter().map(|name| kept(name)).collect()),
        client_id: kept(&cx.client_id),
        client_host: format!("/{}", cx.connection.peer.ip()).into(),
    };
    if request.member_epoch == 0 {
        make_state_topic(cx).await;
    }
    let beat = send(cx, heartbeat.clone()).await?;
    if beat.initialize.is_empty() {
        return Ok(beat);
    }
    let partitions = beat.initialize.iter().map(|&(topic, index)| {
        let start_offset = if beat.added.contains(&(topic, index)) { 0 } else { -1 };
        (topic, index, Initialize { state_epoch: beat.state_epoch, start_offset })
    });
    let what = Of { group: Arc::clone(&heartbeat.group), partitions: partitions.collect() };
    let (of, (begun, ready)) = (cx.clone(), tokio::sync::oneshot::channel());
    cx.broker.tasks.spawn("share group positions", async move {
        initialize(&of, what).await;
        // Nobody may wait any more.
        let _gone = begun.send(());
    });
    if tokio::time::timeout(INITIALIZE_WAIT, ready).await.is_err() {
        return Ok(beat);
    }
    // The same member once more, as it would come next.
    heartbeat.member_epoch = beat.member_epoch;
    heartbeat.names = None;
    let again = send(cx, heartbeat).await?;
    let assignment = again.assignment.or(beat.assignment);
    Ok(ShareBeat { assignment, ..again })
}

async fn send(cx: &RequestContext, heartbeat: ShareHeartbeat) -> Result<ShareBeat, Refusal> {
    let group = Arc::clone(&heartbeat.group);
    match ask(cx, &group, Command::ShareHeartbeat(heartbeat)).await {
        Ok(Reply::ShareHeartbeat(beat)) => beat,
        Ok(_) => Err(Refusal::new(ErrorCode::UnknownServerError, "")),
        Err(refused) => Err(Refusal::new(refused.error_code(), refused.to_string())),
    }
}

/// Has positions begun, and tells the group of those that are.
async fn initialize(cx: &RequestContext, of: Of<Initialize>) {
    let group = Arc::clone(&of.group);
    // The creation may have failed when the members joined, and they do not join again.
    make_state_topic(cx).await;
    let mut begun = Vec::new();
    for (topic, index, outcome) in cx.broker.share.states().initialize(of).await {
        match outcome {
            // A state with a later epoch exists already: a reset of the offsets after a redelivery has written it.
            Ok(()) | Err(ErrorCode::FencedStateEpoch) => begun.push((topic, index)),
            Err(error) => {
                tracing::warn!(
                    "Failed to initialize the state of share group {group} for {topic}-{index}: {error}. Retrying"
                )
            }
        }
    }
    if begun.is_empty() {
        return;
    }
    if let Err(refused) = ask(cx, &group, Command::ShareInitialized(Arc::clone(&group), begun)).await {
        tracing::warn!(
            "Failed to record the initialized partitions of share group {group}: {refused}. Retrying"
        );
    }
}

fn answer(member: &StrBytes, beat: ShareBeat) -> ShareGroupHeartbeatResponse {
    let assignment = beat.assignment.map(|partitions| {
        let topics = partitions.by_topic().map(|(topic, indexes)| {
            TopicPartitions::default().with_topic_id(topic.0).with_partitions(indexes.collect())
        });
        Assignment::default().with_topic_partitions(topics.collect())
    });
    ShareGroupHeartbeatResponse::default()
        .with_member_id(Some(text(member)))
        .with_member_epoch(beat.member_epoch)
        .with_heartbeat_interval_ms(i32::try_from(beat.heartbeat_interval_ms).unwrap_or(i32::MAX))
        .with_assignment(assignment)
}
