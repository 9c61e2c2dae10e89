//! DescribeNodeActivity: a private RPC.

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::describe_node_activity::{
    DescribeNodeActivityRequest, DescribeNodeActivityResponse,
};
use crate::types::ErrorCode;

/// Key 10027.
pub(crate) struct DescribeNodeActivity;

impl Api for DescribeNodeActivity {
    type Request = DescribeNodeActivityRequest;
    type Response = DescribeNodeActivityResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(
        _cx: &RequestContext,
        _request: DescribeNodeActivityRequest,
    ) -> DescribeNodeActivityResponse {
        DescribeNodeActivityResponse { error_code: ErrorCode::UnsupportedVersion.code() }
    }
}
