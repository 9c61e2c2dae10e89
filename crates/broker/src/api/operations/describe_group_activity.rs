//! DescribeGroupActivity: a group's pause, its recent rebalances and its commits.

use crate::api::groups::access::{check_group, check_topic};
use crate::api::groups::partition_of;
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::activity;
use crate::coordinator::group::state::GroupId;
use crate::coordinator::runtime::Refused;
use crate::schema::messages::describe_group_activity::{
    DescribeGroupActivityRequest, DescribeGroupActivityResponse,
};
use crate::security::acl::Operation;
use crate::types::ErrorCode;

/// Key 10020.
pub(crate) struct DescribeGroupActivity;

impl Api for DescribeGroupActivity {
    type Request = DescribeGroupActivityRequest;
    type Response = DescribeGroupActivityResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(
        cx: &RequestContext,
        request: DescribeGroupActivityRequest,
    ) -> DescribeGroupActivityResponse {
        let failed = |error: ErrorCode| DescribeGroupActivityResponse {
            error_code: error.code(),
            ..Default::default()
        };
        describe(cx, request.group_id.into()).await.unwrap_or_else(failed)
    }
}

async fn describe(cx: &RequestContext, id: GroupId) -> Result<DescribeGroupActivityResponse, ErrorCode> {
    check_group(cx, Operation::Describe, &id)?;
    let partition = partition_of(cx, &id).map_err(Refused::error_code)?;
    let described = cx
        .broker
        .groups
        .call(partition, move |hard, soft, cx, _| activity::describe(hard, soft, cx.cluster, &id, cx.now));
    let mut response = described.await.map_err(Refused::error_code)?.ok_or(ErrorCode::GroupIdNotFound)?;
    response.topics.retain(|topic| check_topic(cx, Operation::Describe, &topic.name).is_ok());
    Ok(response)
}
