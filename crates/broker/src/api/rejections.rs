//! Records and logs what this node rejects or throttles. A request that succeeds pays only for comparing its error code.

use std::net::SocketAddr;
use std::time::Duration;

use super::completion::CompletedRequest;
use super::{ConnectionInfo, RequestContext};
use crate::admin::DEFAULT_CLIENT_ID;
use crate::admin::health::CLIENT_ID as TRIAL_CLIENT_ID;
use crate::admin::source_config::{BACKUP_CLIENT_ID, MIRROR_CLIENT_ID};
use crate::schema::messages::list_rejections::ListedRejection;
use crate::security::NodeSecurity;
use crate::security::acl::{Operation, Resource, ResourceType};
use crate::security::rejections::target_text;
use crate::telemetry::text::{escaped, shortened};
use crate::types::{ErrorCode, PartitionIndex};
use crate::wire::versions;

const TEXT_BYTES_MAX: usize = 300;

impl RequestContext {
    /// The client id, if it is that of a mirror or a backup. They learn the log start offset from `OFFSET_OUT_OF_RANGE`, and report the
    /// records that they have missed themselves.
    pub(super) fn copier_id(&self) -> Option<&'static str> {
        [MIRROR_CLIENT_ID, BACKUP_CLIENT_ID].into_iter().find(|it| **it == *self.client_id)
    }

    /// Records the outcome of a request for `resource`, unless it is a success or routine.
    #[inline]
    pub(super) fn record_outcome(&self, resource: Resource<'_>, error: ErrorCode) {
        if error.is_err() {
            self.record_rejection(resource, None, error, &String::new);
        }
    }

    /// Records a request once, however many of its partitions have failed.
    pub(super) fn record_first_error(&self, resource: Resource<'_>, codes: impl Iterator<Item = i16>) {
        if let Some(error) =
            codes.filter(|code| *code != 0).map(ErrorCode::from_answer).find(|it| !is_routine(*it))
        {
            self.record_outcome(resource, error);
        }
    }

    /// Records a failed request, unless the error is routine. `detail` must not name another resource.
    #[cold]
    pub(super) fn record_rejection(
        &self,
        resource: Resource<'_>,
        partition: Option<PartitionIndex>,
        error: ErrorCode,
        detail: &dyn Fn() -> String,
    ) {
        // `record_denial` has recorded a denial under the resource that was denied.
        if is_routine(error) || error.is_denial() {
            return;
        }
        if error == ErrorCode::OffsetOutOfRange && self.copier_id().is_some() {
            return;
        }
        let rejection = ListedRejection {
            partition: partition.unwrap_or(-1),
            detail: bounded(&detail()),
            ..describe(&self.connection, self.api_key, &self.client_id, resource, error.name())
        };
        // The coordinator logs a fenced producer itself, because it also rejects one on behalf of other brokers.
        let has_line = error == ErrorCode::ProducerFenced && resource.kind() == ResourceType::TransactionalId;
        if let Some(due) = self.security().rejections.record(rejection, !has_line) {
            let separator = if due.detail.is_empty() { "" } else { ": " };
            let request = request_text(&due, self.connection.peer);
            tracing::warn!("{request} failed with {error}{separator}{}", escaped(&due.detail));
        }
    }

    /// Records a denial, which the authorizer has logged. Tools routinely try to describe more than their user may, so that is skipped.
    #[cold]
    pub(super) fn record_denial(&self, operation: Operation, resource: Resource<'_>) {
        let api = versions::api(self.api_key);
        if api.is_none_or(|api| api.name.contains("Describe") || api.name.starts_with("List")) {
            return;
        }
        // ottla's commands try out what their user may do, and report a denial themselves.
        if [DEFAULT_CLIENT_ID, TRIAL_CLIENT_ID, BACKUP_CLIENT_ID].contains(&&*self.client_id) {
            return;
        }
        let rejection = ListedRejection {
            detail: format!("the operation {operation:?} is denied"),
            ..describe(&self.connection, self.api_key, &self.client_id, resource, "AUTHORIZATION_FAILED")
        };
        self.security().rejections.record(rejection, false);
    }
}

/// Records that the quota with the key `quota` has delayed a request.
#[cold]
pub(super) fn record_throttle(
    request: &CompletedRequest<'_>,
    resource: Resource<'_>,
    quota: &str,
    time: Duration,
) {
    let (connection, throttle_ms) = (request.connection, time.as_millis().max(1) as i64);
    let rejection = ListedRejection {
        throttle_ms,
        ..describe(connection, request.api_key, request.client_id, resource, quota)
    };
    if let Some(due) = connection.security.rejections.record(rejection, true) {
        let (request, principal) = (request_text(&due, connection.peer), escaped(&due.principal));
        tracing::info!(
            "{request} ({principal}) is throttled for {throttle_ms} ms: it exceeds the quota {quota}"
        );
    }
}

/// Records a result of schema validation that the produce's error code does not show.
#[cfg(feature = "schema-registry")]
pub(super) fn record_validation(
    connection: &ConnectionInfo,
    client_id: &str,
    partition: &crate::types::TopicPartition,
    reason: &str,
    count: u64,
    detail: &str,
) {
    let api_key = <super::data::Produce as super::Served>::KEY;
    let rejection = ListedRejection {
        count: count as i64,
        partition: partition.partition,
        detail: bounded(detail),
        ..describe(connection, api_key, client_id, Resource::Topic(&partition.topic), reason)
    };
    if let Some(due) = connection.security.rejections.record(rejection, true) {
        let outcome = if due.is_report_only() { "is accepted in report mode despite" } else { "failed with" };
        tracing::warn!(
            "{} {outcome} {reason}: {}",
            request_text(&due, connection.peer),
            escaped(&due.detail)
        );
    }
}

/// Records a connection that the node closes. The caller logs it.
pub(crate) fn record_connection(security: &NodeSecurity, peer: SocketAddr, reason: &str, detail: &str) {
    let rejection = ListedRejection {
        resource_type: ResourceType::Cluster as i8,
        reason: reason.to_owned(),
        host: peer.ip().to_canonical().to_string(),
        detail: bounded(detail),
        ..ListedRejection::default()
    };
    security.rejections.record(rejection, false);
}

/// True for the errors with which the protocol steers a healthy client through elections, rebalances and new sessions.
fn is_routine(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::None
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::ReplicaNotAvailable
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::MemberIdRequired
            | ErrorCode::RebalanceInProgress
            | ErrorCode::UnknownMemberId
            | ErrorCode::IllegalGeneration
            | ErrorCode::StaleMemberEpoch
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::ConcurrentTransactions
            | ErrorCode::DuplicateSequenceNumber
            | ErrorCode::OperationNotAttempted
            | ErrorCode::ShareSessionNotFound
            | ErrorCode::InvalidShareSessionEpoch
    )
}

fn bounded(foreign: &str) -> String {
    shortened(foreign, TEXT_BYTES_MAX).into_owned()
}

fn describe(
    connection: &ConnectionInfo,
    api_key: i16,
    client_id: &str,
    resource: Resource<'_>,
    reason: &str,
) -> ListedRejection {
    // A shortened name could match other ACLs than the whole name, so such an entry belongs to the cluster.
    let (kind, name) = match resource {
        Resource::Topic(name) | Resource::Group(name) | Resource::TransactionalId(name)
            if name.len() <= TEXT_BYTES_MAX =>
        {
            (resource.kind(), name)
        }
        _ => (ResourceType::Cluster, ""),
    };
    ListedRejection {
        resource_type: kind as i8,
        resource_name: name.to_owned(),
        request: versions::known(api_key).map_or("Unknown", |api| api.name).to_owned(),
        reason: reason.to_owned(),
        principal: bounded(connection.principal().text()),
        client_id: bounded(client_id),
        host: connection.peer.ip().to_canonical().to_string(),
        ..ListedRejection::default()
    }
}

/// Such as `Produce to orders-0 from client "shop" at 10.0.0.7:51234`.
fn request_text(it: &ListedRejection, peer: SocketAddr) -> String {
    let client =
        if it.client_id.is_empty() { String::new() } else { format!("client {:?} at ", it.client_id) };
    format!(
        "{}{} from {client}{peer}",
        it.request,
        escaped(&target_text(it, (it.partition >= 0).then_some(it.partition)))
    )
}
