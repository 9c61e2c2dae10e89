//! AlterConfigs: replaces all that is set on a resource (KIP-133). Older than IncrementalAlterConfigs, and still in use.

use super::preprocess::{AlterRequest, Asked, alter_all};
use crate::api::errors::code_and_message;
use crate::api::forwarding::Forwardable;
use crate::api::{Api, On, RequestContext};
use crate::controller::command::{ApiError, ConfigOp, Reply};
use crate::controller::remote::configs::replace_reply;
use crate::schema::api::alter_configs_request::AlterConfigsResource;
use crate::schema::api::alter_configs_response::AlterConfigsResourceResponse;
use crate::schema::api::{AlterConfigsRequest, AlterConfigsResponse};

/// Key 33.
pub struct AlterConfigs;

impl Api for AlterConfigs {
    type Request = AlterConfigsRequest;
    type Response = AlterConfigsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: AlterConfigsRequest) -> AlterConfigsResponse {
        let (outcomes, throttle_time_ms) = alter_all(cx, &request).await;
        response(request, outcomes.iter().map(|outcome| outcome.as_ref().err()))
            .with_throttle_time_ms(throttle_time_ms)
    }
}

/// `errors` has an item for each resource of the request.
fn response<'a>(
    request: AlterConfigsRequest,
    errors: impl Iterator<Item = Option<&'a ApiError>>,
) -> AlterConfigsResponse {
    let each = request.resources.into_iter().zip(errors).map(|(resource, error)| {
        let (code, message) = code_and_message(error);
        AlterConfigsResourceResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
    });
    AlterConfigsResponse::default().with_responses(each.collect())
}

impl Forwardable for AlterConfigsRequest {
    fn is_idempotent(&self) -> bool {
        true
    }

    fn error_response(self, _version: i16, error: &ApiError) -> AlterConfigsResponse {
        response(self, std::iter::repeat(Some(error)))
    }
}

impl AlterRequest for AlterConfigsRequest {
    const REPLACES: bool = true;

    fn validate_only(&self) -> bool {
        self.validate_only
    }

    fn asked(&self) -> Vec<Asked> {
        self.resources.iter().cloned().map(Asked::from).collect()
    }

    fn subset(&self, positions: &[usize]) -> Self {
        let resources = positions.iter().map(|at| self.resources[*at].clone()).collect();
        Self::default().with_resources(resources).with_validate_only(self.validate_only)
    }

    fn reply(response: AlterConfigsResponse) -> (Reply, i32) {
        let throttle_time_ms = response.throttle_time_ms;
        (replace_reply(response), throttle_time_ms)
    }
}

impl From<AlterConfigsResource> for Asked {
    fn from(resource: AlterConfigsResource) -> Asked {
        let set = ConfigOp::Set as i8;
        let changes = resource.configs.into_iter();
        let changes = changes.map(|c| (c.name.to_string(), set, c.value.map(|value| value.to_string())));
        Asked { kind: resource.resource_type, name: resource.resource_name, changes: changes.collect() }
    }
}
