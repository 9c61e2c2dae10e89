//! DescribePartitionActivity: a private RPC.

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::describe_partition_activity::{
    DescribePartitionActivityRequest, DescribePartitionActivityResponse,
};
use crate::types::ErrorCode;

/// Key 10022.
pub(crate) struct DescribePartitionActivity;

impl Api for DescribePartitionActivity {
    type Request = DescribePartitionActivityRequest;
    type Response = DescribePartitionActivityResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(
        _cx: &RequestContext,
        _request: DescribePartitionActivityRequest,
    ) -> DescribePartitionActivityResponse {
        DescribePartitionActivityResponse { error_code: ErrorCode::UnsupportedVersion.code() }
    }
}
