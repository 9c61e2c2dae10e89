//! ListGroupSummaries: a private RPC.

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::list_group_summaries::{ListGroupSummariesRequest, ListGroupSummariesResponse};
use crate::types::ErrorCode;

/// Key 10028.
pub(crate) struct ListGroupSummaries;

impl Api for ListGroupSummaries {
    type Request = ListGroupSummariesRequest;
    type Response = ListGroupSummariesResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(_cx: &RequestContext, _request: ListGroupSummariesRequest) -> ListGroupSummariesResponse {
        ListGroupSummariesResponse { error_code: ErrorCode::UnsupportedVersion.code() }
    }
}
