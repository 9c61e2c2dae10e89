//! RestoreTopic: a private RPC.

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::restore_topic::{RestoreTopicRequest, RestoreTopicResponse};
use crate::types::ErrorCode;

/// Key 10025.
pub(crate) struct RestoreTopic;

impl Api for RestoreTopic {
    type Request = RestoreTopicRequest;
    type Response = RestoreTopicResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Both;

    async fn handle(_cx: &RequestContext, _request: RestoreTopicRequest) -> RestoreTopicResponse {
        RestoreTopicResponse { error_code: ErrorCode::UnsupportedVersion.code() }
    }
}
