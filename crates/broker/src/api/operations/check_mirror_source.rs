//! CheckMirrorSource: connects to a source from this broker and checks the rights there.

use super::alter_mirror::failed;
use crate::admin::source_config;
use crate::api::controller_gate::{require_cluster, wait_of};
use crate::api::errors::invalid_request;
use crate::api::{Api, On, RequestContext};
use crate::controller::ApiError;
use crate::schema::messages::mirror::{CheckMirrorSourceRequest, MirrorResponse};
use crate::schema::mirror::{SourceCheck, SourceCheckResult};
use crate::security::acl::Operation;
use crate::types::ErrorCode;

/// Key 10042.
pub(crate) struct CheckMirrorSource;

impl Api for CheckMirrorSource {
    type Request = CheckMirrorSourceRequest;
    type Response = MirrorResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: CheckMirrorSourceRequest) -> MirrorResponse {
        run(cx, &request).await.map_or_else(|error| failed(&error), |result| MirrorResponse::ok(&result))
    }
}

async fn run(cx: &RequestContext, request: &CheckMirrorSourceRequest) -> Result<SourceCheckResult, ApiError> {
    // The client chooses an address that this broker connects to, as it does when it creates a mirror.
    require_cluster(cx, Operation::Alter)?;
    let check: SourceCheck = request.body().map_err(invalid_request)?;
    check.options.check_filter_size().map_err(invalid_request)?;
    if let Some(source) = &check.source {
        source_config::validate(&source.config)
            .map_err(|why| ApiError::new(ErrorCode::InvalidConfig, why))?;
        cx.audit_changes([format!("check source {}", source.bootstrap_servers)]);
    }
    let mirroring = cx.services().mirroring().ok_or(ErrorCode::BrokerNotAvailable)?;
    let wait = wait_of(request.timeout_ms);
    let checked = tokio::time::timeout(wait, Box::pin(mirroring.check_source(check))).await;
    let timed_out = |_| Err(format!("The source did not respond within {} ms.", wait.as_millis()));
    checked.unwrap_or_else(timed_out).map_err(invalid_request)
}
