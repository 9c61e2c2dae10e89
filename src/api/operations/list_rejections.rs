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
        let shows_principals = cx.is_allowed(Operation::Describe, Resource::Cluster);
        for it in &mut rejections {
            let resource = resource_of(it);
            // `explain group` needs the clients of a group and of its fetches.
            let is_consumer = resource.kind() == ResourceType::Group || it.request.ends_with("Fetch");
            // The details of a topic quote its settings.
            if resource.kind() == ResourceType::Topic && !cx.is_allowed(Operation::DescribeConfigs, resource)
            {
                it.detail.clear();
            }
            if !shows_principals {
                if !is_consumer && *it.principal != **cx.principal().text() {
                    it.client_id.clear();
                    it.host.clear();
                }
                it.principal.clear();
            }
        }
        cx.listed(ListRejectionsResponse { error_code: 0, is_partial: log.is_partial(), rejections })
    }
}
