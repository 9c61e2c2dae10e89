//! The RPCs of `ottla backup restore`: AlterRestore and RestoreLogs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::alter_mirror::{decide, failed};
use crate::api::controller_gate::{deadline_of, require_cluster, wait_of};
use crate::api::errors::invalid_request;
use crate::api::forwarding::Forwardable;
use crate::api::mutation_quota::{charge_restore, refund_restore};
use crate::api::{Api, On, RequestContext, large_json};
use crate::controller::ApiError;
use crate::controller::decide::mirrors::restores;
use crate::replica::{Partition, restore_logs};
use crate::schema::messages::mirror::MirrorResponse;
use crate::schema::messages::restore::{
    AlterRestoreRequest, LogPiece, RESTORE_LOGS_MAX, RestoreLogsRequest, RestoreLogsResponse, RestoredLog,
};
use crate::schema::restore::{RestoreChange, RestoreCommand};
use crate::security::acl::{Operation, Resource};
use crate::types::{ErrorCode, TopicId};

/// The request holds its share of `queued.max.request.bytes` while it waits.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(30);

/// Key 10070. Brokers forward it to the active controller.
pub(crate) struct AlterRestore;

impl Api for AlterRestore {
    type Request = AlterRestoreRequest;
    type Response = MirrorResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: AlterRestoreRequest) -> MirrorResponse {
        alter(cx, request).await.unwrap_or_else(|error| failed(&error))
    }
}

impl Forwardable for AlterRestoreRequest {
    fn timeout(&self) -> Duration {
        wait_of(self.timeout_ms)
    }

    fn is_idempotent(&self) -> bool {
        true
    }

    fn error_response(self, _version: i16, error: &ApiError) -> MirrorResponse {
        failed(error)
    }
}

async fn alter(cx: &RequestContext, request: AlterRestoreRequest) -> Result<MirrorResponse, ApiError> {
    require_cluster(cx, Operation::Alter)?;
    let wait = request.timeout();
    let command = large_json::parse(cx, request.json.len(), move || request.body::<RestoreCommand>());
    let RestoreCommand::Change { change, validate_only } = command.await.map_err(invalid_request)? else {
        let mut target = decide(cx, wait, |facts, _, _| Ok((Vec::new(), restores::describe(facts)))).await?;
        target.topics.retain(|name, _| cx.is_allowed(Operation::Describe, Resource::Topic(name)));
        return Ok(MirrorResponse::ok(&target));
    };
    let (verb, mut charged) = authorize(cx, &change)?;
    charged.retain(|_, _| !validate_only);
    let total =
        |charged: &BTreeMap<String, i32>| charged.values().fold(0, |sum: i32, it| sum.saturating_add(*it));
    charge_restore(cx, total(&charged))?;
    let result =
        decide(cx, wait, move |facts, now, rng| restores::alter(facts, (&change, validate_only), now, rng))
            .await;
    match &result {
        Ok(result) => result.changed.iter().for_each(|name| _ = charged.remove(name)),
        // The command may still be applied.
        Err(error) if error.code == ErrorCode::RequestTimedOut => charged.clear(),
        Err(_) => {}
    }
    refund_restore(cx, total(&charged));
    let result = result?;
    if !validate_only {
        cx.audit_changes(
            result.changed.iter().map(|name| format!("{verb} the restore of {name} from a backup")),
        );
    }
    Ok(MirrorResponse::ok(&result))
}

/// Returns the verb for the audit log, and the partition count of each topic that the change creates.
fn authorize(
    cx: &RequestContext,
    change: &RestoreChange,
) -> Result<(&'static str, BTreeMap<String, i32>), ApiError> {
    let (image, mut created) = (cx.broker.image(), BTreeMap::new());
    let denied = || {
        let message = "A restore needs Create and Write on each of its topics.";
        ApiError::new(ErrorCode::TopicAuthorizationFailed, message)
    };
    let require_write = |id: &TopicId| {
        // This node may not have applied the topic's creation yet, which must not pass for a grant.
        let topic = image.topics().get_by_id(*id).ok_or(ErrorCode::UnknownTopicId)?;
        cx.authorize(Operation::Write, Resource::Topic(&topic.name)).then_some(()).ok_or_else(denied)
    };
    let verb = match change {
        RestoreChange::Begin(topics) => {
            let may_create_any = cx.is_allowed(Operation::Create, Resource::Cluster);
            for new in topics {
                let may = |operation| cx.authorize(operation, Resource::Topic(&new.name));
                if !((may_create_any || may(Operation::Create)) && may(Operation::Write)) {
                    return Err(denied());
                }
                if image.topics().get(&new.name).is_none() {
                    created.insert(new.name.clone(), new.partition_count.max(0));
                }
            }
            "begin"
        }
        RestoreChange::Seal(ids) => ids.iter().try_for_each(require_write).map(|()| "seal")?,
        RestoreChange::Finish(topics) => {
            topics.iter().try_for_each(|it| require_write(&it.0)).map(|()| "finish")?
        }
    };
    Ok((verb, created))
}

/// Key 10071.
pub(crate) struct RestoreLogs;

impl Api for RestoreLogs {
    type Request = RestoreLogsRequest;
    type Response = RestoreLogsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: RestoreLogsRequest) -> RestoreLogsResponse {
        let rejected = |code: ErrorCode| RestoreLogsResponse { error_code: code.code(), logs: Vec::new() };
        if let Err(error) = require_cluster(cx, Operation::Alter) {
            return rejected(error.code);
        }
        if request.logs.len() > RESTORE_LOGS_MAX {
            return rejected(ErrorCode::InvalidRequest);
        }
        let (mut pieces, mut errors) = (Vec::new(), Vec::new());
        for piece in request.logs {
            errors.push(partition_of(cx, &piece).map(|partition| pieces.push((partition, piece))).err());
        }
        let deadline = deadline_of(cx, wait_of(request.timeout_ms).min(COMMIT_WAIT_MAX));
        let mut results = Box::pin(restore_logs(pieces, cx.broker.clock.now(), deadline)).await.into_iter();
        let results = errors.into_iter().filter_map(|error| match error {
            Some(code) => Some(Err((code, String::new()))),
            None => results.next(),
        });
        let logs = results.map(|result| {
            result.unwrap_or_else(|(code, error_message)| RestoredLog {
                error_code: code.code(),
                error_message,
                ..RestoredLog::default()
            })
        });
        RestoreLogsResponse { error_code: 0, logs: logs.collect() }
    }
}

fn partition_of(cx: &RequestContext, piece: &LogPiece) -> Result<Arc<Partition>, ErrorCode> {
    let topic =
        cx.broker.replicas.topic_by_id(TopicId(piece.topic_id)).ok_or(ErrorCode::NotLeaderOrFollower)?;
    let partition = topic.partition(piece.partition)?;
    let may_write = cx.authorize(Operation::Write, Resource::Topic(partition.topic()));
    may_write.then_some(partition).ok_or(ErrorCode::TopicAuthorizationFailed)
}
