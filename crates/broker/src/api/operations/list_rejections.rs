//! ListRejections: what this broker has recently rejected or throttled, for the resources that the client may describe.

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::list_rejections::{ListRejectionsRequest, ListRejectionsResponse};
use crate::security::acl::{Operation, Resource, ResourceType};
use crate::security::rejections::resource_of;

/// Key 10031.
pub(crate) struct ListRejections;

impl Api for ListRejections {
    type Request = ListRejectionsRequest;
    type Response = ListRejectionsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    async fn handle(cx: &RequestContext, request: ListRejectionsRequest) -> ListRejectionsResponse {
        let log = &cx.security().rejections;
        let mut rejections = log.recent();
        rejections.retain(|it| {
            let resource = resource_of(it);
            (request.topic.is_empty() || resource == Resource::Topic(&request.topic))
                && cx.is_allowed(Operation::Describe, resource)
        });
        // DescribeNodeActivity needs the same right to list clients. Describe on a group covers only its members, and a rejected
        // client need not be one.
        let shows_clients = cx.is_allowed(Operation::Describe, Resource::Cluster);
        for it in &mut rejections {
            let resource = resource_of(it);
            // The details of a topic quote its settings, and those of a group quote the broker's.
            let shows_detail = match resource.kind() {
                ResourceType::Topic => cx.is_allowed(Operation::DescribeConfigs, resource),
                ResourceType::Group => cx.is_allowed(Operation::DescribeConfigs, Resource::Cluster),
                _ => true,
            };
            if !shows_detail {
                it.detail.clear();
            }
            if !shows_clients {
                if *it.principal != **cx.principal().text() {
                    it.client_id.clear();
                    it.host.clear();
                    // It can quote the request: a fetch offset, a producer id or a group instance id.
                    it.detail.clear();
                }
                it.principal.clear();
            }
        }
        cx.listed(ListRejectionsResponse { error_code: 0, is_partial: log.is_partial(), rejections })
    }
}
