//! Builds the requests that read a cluster, which may be Apache Kafka, and interprets their responses.
//!
//! The mirror, `mirror verify`, the backup and the commands all use these. Nothing here sends or retries, because each of them reaches
//! its cluster and schedules its work in its own way. docs/architecture/admin-client.md shows how the parts fit together.

pub mod end_gap;
mod groups;
mod metadata;
mod partitions;
mod share_groups;

use std::time::Duration;

pub use self::groups::{CommittedOffset, GroupOffsets, ListedGroup, OffsetFetch, listed_groups};
pub use self::metadata::{ListedTopic, Listing, OPERATIONS_NOT_REPORTED, is_topic_name, lacks, metadata};
pub use self::partitions::{
    FetchLimits, Fetched, ListedOffsets, OffsetQuery, RequestedPartition, by_topic, fetch, list_offsets,
};
pub use self::share_groups::{ShareOffsets, ShareTopic, share_settings};
use super::AdminError;
use super::configs::ConfigKind;
use crate::schema::api::describe_configs_request::DescribeConfigsResource;
use crate::schema::api::{DescribeAclsResponse, DescribeConfigsRequest};
use crate::schema::mirror::SourceAcl;
use crate::schema::text;

/// Limits the time of a call to `peer`. A timeout closes the connection, so the next call to any broker avoids a frozen one.
pub async fn in_time<T>(
    limit: Duration,
    peer: &str,
    call: impl Future<Output = Result<T, AdminError>>,
) -> Result<T, AdminError> {
    let timed_out =
        |_| AdminError::Disconnected(format!("{peer} did not respond within {} s", limit.as_secs()));
    tokio::time::timeout(limit, call).await.map_err(timed_out)?
}

/// Asks for `keys`, or for all of them.
pub fn describe_configs(
    kind: ConfigKind,
    names: impl IntoIterator<Item = impl AsRef<str>>,
    keys: Option<&[&str]>,
) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind as i8)
        .with_configuration_keys(keys.map(|keys| keys.iter().map(|it| text(it)).collect()));
    let resources = names.into_iter().map(|name| resource.clone().with_resource_name(text(name.as_ref())));
    DescribeConfigsRequest::default().with_resources(resources.collect())
}

/// The ACLs of a response with their protocol codes, which may be those of a newer Kafka.
pub fn source_acls(response: &DescribeAclsResponse) -> impl Iterator<Item = SourceAcl> {
    response.resources.iter().flat_map(|resource| {
        resource.acls.iter().map(|it| SourceAcl {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.to_string(),
            pattern_type: resource.pattern_type,
            principal: it.principal.to_string(),
            host: it.host.to_string(),
            operation: it.operation,
            permission_type: it.permission_type,
        })
    })
}
