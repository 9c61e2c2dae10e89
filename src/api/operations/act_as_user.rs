//! ActAsUser: a private RPC.

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::act_as_user::{ActAsUserRequest, ActAsUserResponse};
use crate::types::ErrorCode;

/// Key 10026.
pub(crate) struct ActAsUser;

impl Api for ActAsUser {
    type Request = ActAsUserRequest;
    type Response = ActAsUserResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::InterBroker;

    async fn handle(_cx: &RequestContext, _request: ActAsUserRequest) -> ActAsUserResponse {
        ActAsUserResponse { error_code: ErrorCode::UnsupportedVersion.code() }
    }
}
