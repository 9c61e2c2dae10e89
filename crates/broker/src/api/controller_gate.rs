//! The way to the active controller, and back to a metadata image that shows what it did.
//!
//! A client that was told "created" asks for the topic next, often on the same connection; so an answer leaves only
//! when this broker's image has it.

use std::time::Duration;

use tokio::time::Instant;

use super::RequestContext;
use super::forwarding::is_forwardable;
use crate::controller::ControllerError;
use crate::controller::command::{ApiError, Command, Reply};
use crate::security::acl::{Operation, Resource};
use crate::types::ErrorCode;

/// How long a request waits that names no time of its own: Kafka's `request.timeout.ms` of brokers.
pub(super) const DEFAULT_WAIT: Duration = Duration::from_secs(30);

/// The wait that a request's `timeout_ms` asks for. Who names none, as librdkafka before 1.5.3, wants it done all the same: without time
/// nothing would reach the controller of another node.
pub(super) fn wait_of(timeout_ms: i32) -> Duration {
    match u64::try_from(timeout_ms) {
        Ok(0) | Err(_) => DEFAULT_WAIT,
        Ok(named) => Duration::from_millis(named),
    }
}

/// How long a call between nodes waits here. Whoever sent it has given up by then, as a rule.
const NODE_WAIT: Duration = Duration::from_secs(10);

/// When the handler stops waiting: after `wait`, or earlier if the broker that forwarded the request gives up earlier.
pub(super) fn deadline_of(cx: &RequestContext, wait: Duration) -> Instant {
    let deadline = Instant::now() + wait;
    cx.connection.forwarded_deadline.map_or(deadline, |forwarded| forwarded.min(deadline))
}

/// Fails with `CLUSTER_AUTHORIZATION_FAILED` unless the client may perform `operation` on the cluster.
pub(super) fn require_cluster(cx: &RequestContext, operation: Operation) -> Result<(), ApiError> {
    if cx.authorize(operation, Resource::Cluster) {
        Ok(())
    } else {
        Err(ErrorCode::ClusterAuthorizationFailed.into())
    }
}

/// Has the active controller carry out `command` and waits until this broker's image shows it. The commands of a forwardable API and
/// those from a controller listener go only to this node's controller: `forwarding` or the client finds the active one. Any other command,
/// such as the creation of a missing topic, is sent there as the client's principal.
///
/// # Errors
///
/// `REQUEST_TIMED_OUT` if that takes longer than `wait`; the command may still be carried out. Otherwise what the
/// controller answers, `NOT_CONTROLLER` if there is none here now.
pub(super) async fn submit(cx: &RequestContext, command: Command, wait: Duration) -> Result<Reply, ApiError> {
    let (controller, deadline) = (&cx.broker.controller, deadline_of(cx, wait));
    if !cx.connection.listener.is_controller && !is_forwardable(cx.api_key) {
        let answer = controller.submit_as(&cx.asker(), command, deadline).await;
        return answer.map_err(|error| error.to_api_error());
    }
    let answer = controller.submit_here(command, deadline).await;
    answer.map_err(|error| submit_error(cx, &error))
}

/// The error for a command that this node's controller did not commit. It also tells the connection if that controller is not the active one.
pub(super) fn submit_error(cx: &RequestContext, error: &ControllerError) -> ApiError {
    if matches!(error, ControllerError::NotController(_)) {
        cx.connection.meets_no_controller();
    }
    error.to_api_error()
}

/// Has the controller of this node carry out what another node asks for itself.
///
/// # Errors
///
/// `NOT_CONTROLLER` if it is not the active one; the other node looks elsewhere then.
pub(super) async fn submit_for_node(cx: &RequestContext, command: Command) -> Result<Reply, ApiError> {
    submit(cx, command, NODE_WAIT).await
}

/// The answer to a reply that does not belong to its command.
pub(super) fn unexpected(reply: &Reply) -> ApiError {
    debug_assert!(false, "the controller answered another command: {reply:?}");
    tracing::error!(?reply, "Unexpected reply from the controller");
    ErrorCode::UnknownServerError.into()
}
