//! DescribeGroupActivity: a private RPC.

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::describe_group_activity::{
    DescribeGroupActivityRequest, DescribeGroupActivityResponse,
};
use crate::types::ErrorCode;

/// Key 10020.
pub(crate) struct DescribeGroupActivity;

impl Api for DescribeGroupActivity {
    type Request = DescribeGroupActivityRequest;
    type Response = DescribeGroupActivityResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(
        _cx: &RequestContext,
        _request: DescribeGroupActivityRequest,
    ) -> DescribeGroupActivityResponse {
        DescribeGroupActivityResponse { error_code: ErrorCode::UnsupportedVersion.code() }
    }
}
