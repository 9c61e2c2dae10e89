//! ControlGroup: a private RPC.

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::control_group::{ControlGroupRequest, ControlGroupResponse};
use crate::types::ErrorCode;

/// Key 10021.
pub(crate) struct ControlGroup;

impl Api for ControlGroup {
    type Request = ControlGroupRequest;
    type Response = ControlGroupResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(_cx: &RequestContext, _request: ControlGroupRequest) -> ControlGroupResponse {
        ControlGroupResponse { error_code: ErrorCode::UnsupportedVersion.code() }
    }
}
