//! RestoreTopic: restores or purges a deleted topic. Brokers forward it to the active controller.

use std::time::Duration;

use crate::api::controller_gate::{deadline_of, submit_error, wait_of};
use crate::api::errors::invalid_request;
use crate::api::forwarding::Forwardable;
use crate::api::internal_topics::is_internal;
use crate::api::mutation_quota::{charge_restore, refund_restore};
use crate::api::{Api, On, RequestContext};
use crate::controller::decide::deletion::{self, DeletedTopicRef};
use crate::controller::decide::restore::{self, Restore, Restored};
use crate::controller::decide::topics::invalid_name;
use crate::controller::{ApiError, BoundCommand};
use crate::schema::messages::restore_topic::{
    RETENTION_UNCHANGED, RestoreTopicRequest, RestoreTopicResponse,
};
use crate::security::acl::{Operation, Resource};
use crate::telemetry::text::shortened;
use crate::types::{ErrorCode, TopicId};

/// The longest error message. It may quote a name of any length.
const MESSAGE_BYTES_MAX: usize = 1000;

/// Key 10025.
pub(crate) struct RestoreTopic;

impl Api for RestoreTopic {
    type Request = RestoreTopicRequest;
    type Response = RestoreTopicResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: RestoreTopicRequest) -> RestoreTopicResponse {
        match run(cx, &request).await {
            Ok(Restored { deleted, retention_ms }) => RestoreTopicResponse {
                topic_id: deleted.id.0,
                partition_count: deleted.partition_count,
                retention_ms,
                ..RestoreTopicResponse::default()
            },
            Err(error) => request.error_response(cx.version, &error),
        }
    }
}

impl Forwardable for RestoreTopicRequest {
    fn timeout(&self) -> Duration {
        wait_of(self.timeout_ms)
    }

    fn is_idempotent(&self) -> bool {
        self.validate_only
    }

    fn error_response(self, _version: i16, error: &ApiError) -> RestoreTopicResponse {
        let message = shortened(error.message.as_deref().unwrap_or_default(), MESSAGE_BYTES_MAX);
        RestoreTopicResponse {
            error_code: error.code.code(),
            error_message: message.into_owned(),
            ..RestoreTopicResponse::default()
        }
    }
}

async fn run(cx: &RequestContext, request: &RestoreTopicRequest) -> Result<Restored, ApiError> {
    let new_name = Some(&request.new_name).filter(|name| !name.is_empty() && **name != request.name);
    authorize(cx, request, new_name)?;
    if let Some(why) = std::iter::once(&request.name).chain(new_name).find_map(|name| invalid_name(name)) {
        return Err(ApiError::new(ErrorCode::InvalidTopicException, why));
    }
    if let Some(name) = new_name.filter(|name| is_internal(name)) {
        return Err(invalid_request(format!("A topic cannot be restored as the internal topic {name}.")));
    }
    let id = Some(TopicId(request.topic_id)).filter(|id| !id.is_nil());
    let wanted = Restore {
        topic: DeletedTopicRef { name: request.name.clone(), id },
        new_name: new_name.cloned(),
        retention_ms: Some(request.retention_ms).filter(|ms| *ms != RETENTION_UNCHANGED),
    };
    let (purge, validate_only) = (request.purge, request.validate_only);
    if purge && (wanted.new_name.is_some() || wanted.retention_ms.is_some()) {
        return Err(invalid_request("A purge takes neither a new name nor a retention."));
    }
    let kept = wanted.topic.find(&cx.broker.image()).ok().filter(|_| !purge && !validate_only);
    let partitions = kept.map_or(0, |it| it.partition_count);
    charge_restore(cx, partitions)?;
    let (command, reply) = BoundCommand::new(move |facts, now| {
        let (records, reply) = if purge {
            let (records, deleted) = deletion::purge(facts, &wanted.topic)?;
            (records, Restored { deleted, retention_ms: -1 })
        } else {
            restore::restore(facts, &wanted, now)?
        };
        Ok((if validate_only { Vec::new() } else { records }, reply))
    });
    let deadline = deadline_of(cx, request.timeout());
    if let Err(error) = cx.broker.controller.submit_bound(command, deadline).await {
        let error = submit_error(cx, &error);
        // After a timeout the command may still be applied.
        if error.code != ErrorCode::RequestTimedOut {
            refund_restore(cx, partitions);
        }
        return Err(error);
    }
    let reply = reply.await.map_err(|_| ErrorCode::UnknownServerError)?;
    if !validate_only {
        let (verb, name, id) = (if purge { "purge" } else { "restore" }, &request.name, reply.deleted.id);
        let renamed = new_name.map(|name| format!(" as {name}")).unwrap_or_default();
        let retention = match request.retention_ms {
            RETENTION_UNCHANGED => String::new(),
            ms => format!(" with retention.ms={ms}"),
        };
        cx.audit_changes([format!("{verb} {name} ({id}){renamed}{retention}")]);
    }
    Ok(reply)
}

/// Goes by the names in the request alone, so that a denial does not reveal which deleted topics exist.
fn authorize(
    cx: &RequestContext,
    request: &RestoreTopicRequest,
    new_name: Option<&String>,
) -> Result<(), ApiError> {
    let may = |operation: Operation| cx.authorize(operation, Resource::Topic(&request.name));
    let require = |is_allowed: bool, what: &str| match is_allowed {
        true => Ok(()),
        false => Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, what)),
    };
    if request.purge {
        return require(may(Operation::Delete), "A purge needs Delete on the topic.");
    }
    let may_create = cx.is_allowed(Operation::Create, Resource::Cluster)
        || cx.authorize(Operation::Create, Resource::Topic(new_name.unwrap_or(&request.name)));
    require(may_create, "A restore needs Create on the topic or on the cluster.")?;
    if let Some(new_name) = new_name {
        // The records leave the ACLs of the old name for those of the new one, as if the client copied and then deleted them.
        require(may(Operation::Read), "A restore under another name needs Read on the deleted topic.")?;
        require(may(Operation::Delete), "A restore under another name needs Delete on the deleted topic.")?;
        let may_write = cx.authorize(Operation::Write, Resource::Topic(new_name));
        require(may_write, "A restore under another name needs Write on the new name.")?;
    }
    let may_configure = request.retention_ms == RETENTION_UNCHANGED || may(Operation::AlterConfigs);
    require(may_configure, "A restore with another retention needs AlterConfigs on the deleted topic.")
}
