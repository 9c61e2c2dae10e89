//! AlterMirror: changes a mirror or its topics. Brokers forward it to the active controller.

use std::time::Duration;

use crate::admin::source_config;
use crate::api::controller_gate::{deadline_of, require_cluster, submit_error, wait_of};
use crate::api::errors::invalid_request;
use crate::api::forwarding::Forwardable;
use crate::api::{Api, On, RequestContext};
use crate::controller::decide::{Facts, mirrors};
use crate::controller::{ApiError, BoundCommand};
use crate::schema::messages::mirror::{AlterMirrorRequest, MirrorResponse};
use crate::schema::metadata::MetadataRecord;
use crate::schema::mirror::{MirrorChange, MirrorCommand, MirrorCommandResult, TopicAction};
use crate::security::acl::{Operation, Resource};
use crate::types::{ErrorCode, Ms, Rng};

/// Key 10040.
pub(crate) struct AlterMirror;

impl Api for AlterMirror {
    type Request = AlterMirrorRequest;
    type Response = MirrorResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: AlterMirrorRequest) -> MirrorResponse {
        run(cx, &request).await.map_or_else(|error| failed(&error), |result| MirrorResponse::ok(&result))
    }
}

impl Forwardable for AlterMirrorRequest {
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

pub(super) fn failed(error: &ApiError) -> MirrorResponse {
    MirrorResponse::error(error.code, error.message.as_deref().unwrap_or_default())
}

/// Runs `decide` on the active controller, and returns its result once its records are applied.
pub(super) async fn decide<T: Send + 'static>(
    cx: &RequestContext,
    wait: Duration,
    decide: impl FnOnce(&Facts<'_>, Ms, &mut Rng) -> Result<(Vec<MetadataRecord>, T), ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let (command, reply) = BoundCommand::with_rng(decide);
    if let Err(error) = cx.broker.controller.submit_bound(command, deadline_of(cx, wait)).await {
        return Err(submit_error(cx, &error));
    }
    reply.await.map_err(|_| ErrorCode::UnknownServerError.into())
}

async fn run(cx: &RequestContext, request: &AlterMirrorRequest) -> Result<MirrorCommandResult, ApiError> {
    let command = authorized_command(cx, request)?;
    if let MirrorChange::Create { source, .. } | MirrorChange::Update { source: Some(source), .. } =
        &command.change
    {
        source_config::validate(&source.config)
            .map_err(|why| ApiError::new(ErrorCode::InvalidConfig, why))?;
    }
    let event = audit_event(&command);
    let (result, has_changed) = decide(cx, request.timeout(), move |facts, now, rng| {
        let (records, result) = mirrors::alter(facts, &command, now, rng)?;
        let has_changed = !records.is_empty();
        Ok((records, (result, has_changed)))
    })
    .await?;
    match event.filter(|_| has_changed) {
        Some(event) if result.changed.is_empty() => cx.audit_changes([event]),
        Some(event) => cx.audit_changes(result.changed.iter().map(|name| format!("{event} {name}"))),
        None => {}
    }
    Ok(result)
}

/// The JSON of a client that has neither right on the cluster is not parsed.
fn authorized_command(cx: &RequestContext, request: &AlterMirrorRequest) -> Result<MirrorCommand, ApiError> {
    let is_node = cx.is_allowed(Operation::ClusterAction, Resource::Cluster);
    if !is_node {
        require_cluster(cx, Operation::Alter)?;
    }
    let command: MirrorCommand = request.body().map_err(invalid_request)?;
    match command.change {
        MirrorChange::Broker(_) => require_cluster(cx, Operation::ClusterAction)?,
        _ if is_node => require_cluster(cx, Operation::Alter)?,
        _ => {}
    }
    if let MirrorChange::Create { options, .. } | MirrorChange::Update { options: Some(options), .. } =
        &command.change
    {
        options.check_filter_size().map_err(invalid_request)?;
    }
    if let MirrorChange::Truncate(topics) = &command.change {
        let image = cx.broker.image();
        for (version, _) in topics {
            let topic = image.topics().get_by_id(version.id).ok_or(ErrorCode::UnknownTopicId)?;
            if !cx.authorize(Operation::Delete, Resource::Topic(&topic.name)) {
                let message = "A failback needs Delete on each topic that it truncates.";
                return Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, message));
            }
        }
    }
    Ok(command)
}

fn audit_event(command: &MirrorCommand) -> Option<String> {
    let action = match &command.change {
        MirrorChange::Create { source, .. } => &format!("create with source {}", source.bootstrap_servers),
        MirrorChange::Update { source: Some(source), .. } => {
            &format!("update with source {}", source.bootstrap_servers)
        }
        MirrorChange::Update { .. } => "update",
        MirrorChange::Delete => "delete",
        MirrorChange::Purge => return Some("mirroring state: purge".to_owned()),
        MirrorChange::Topics { action, .. } => match action {
            TopicAction::Pause => "pause",
            TopicAction::Resume { accept_gap: false } => "resume",
            TopicAction::Resume { accept_gap: true } => "accept a gap and resume",
            TopicAction::Forward { enabled: true } => "start forwarding",
            TopicAction::Forward { enabled: false } => "stop forwarding",
            TopicAction::Promote { .. } => "promote",
            TopicAction::Failover => "fail over",
        },
        MirrorChange::Fence(_) => "fence",
        MirrorChange::Unfence(_) => "unfence",
        MirrorChange::Truncate(_) => "truncate",
        MirrorChange::Broker(change) => change.audit_action()?,
    };
    Some(format!("mirror {}: {action}", command.mirror))
}
