//! ExplainAccess: a private RPC.

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::explain_access::{ExplainAccessRequest, ExplainAccessResponse};
use crate::types::ErrorCode;

/// Key 10023.
pub(crate) struct ExplainAccess;

impl Api for ExplainAccess {
    type Request = ExplainAccessRequest;
    type Response = ExplainAccessResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(_cx: &RequestContext, _request: ExplainAccessRequest) -> ExplainAccessResponse {
        ExplainAccessResponse { error_code: ErrorCode::UnsupportedVersion.code() }
    }
}
