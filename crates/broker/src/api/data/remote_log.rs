//! RemoteLog and LocalStart: the private RPCs of tiered storage.

use std::sync::Arc;

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::remote_log::{
    LocalStartRequest, LocalStartResponse, RemoteLogRequest, RemoteLogResponse,
};
use crate::types::ErrorCode;

/// Key 10012.
pub(crate) struct RemoteLog;

impl Api for RemoteLog {
    type Request = RemoteLogRequest;
    type Response = RemoteLogResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::InterBroker;

    async fn handle(cx: &RequestContext, request: RemoteLogRequest) -> RemoteLogResponse {
        match cx.broker.replicas.tiering() {
            Some(tiering) => tiering.metadata().serve(request).await,
            None => RemoteLogResponse {
                error_code: ErrorCode::NotCoordinator.code(),
                ..RemoteLogResponse::default()
            },
        }
    }
}

/// Key 10013.
pub(crate) struct LocalStart;

impl Api for LocalStart {
    type Request = LocalStartRequest;
    type Response = LocalStartResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::InterBroker;

    async fn handle(cx: &RequestContext, request: LocalStartRequest) -> LocalStartResponse {
        let replicas = Arc::clone(&cx.broker.replicas);
        let result = cx.broker.tasks.run_blocking(move || replicas.local_start(&request)).await;
        let failed = |error: ErrorCode| LocalStartResponse {
            error_code: error.code(),
            ..LocalStartResponse::default()
        };
        result.unwrap_or(Err(ErrorCode::NotLeaderOrFollower)).unwrap_or_else(failed)
    }
}
