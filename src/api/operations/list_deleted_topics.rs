//! ListDeletedTopics: a private RPC.

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::list_deleted_topics::{ListDeletedTopicsRequest, ListDeletedTopicsResponse};
use crate::types::ErrorCode;

/// Key 10024.
pub(crate) struct ListDeletedTopics;

impl Api for ListDeletedTopics {
    type Request = ListDeletedTopicsRequest;
    type Response = ListDeletedTopicsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(_cx: &RequestContext, _request: ListDeletedTopicsRequest) -> ListDeletedTopicsResponse {
        ListDeletedTopicsResponse { error_code: ErrorCode::UnsupportedVersion.code() }
    }
}
