//! IncrementalAlterConfigs: changes configurations key by key (KIP-339), and levels of loggers (KIP-412).

use super::preprocess::{AlterRequest, Asked, alter_all};
use crate::api::errors::code_and_message;
use crate::api::forwarding::Forwardable;
use crate::api::{Api, On, RequestContext};
use crate::controller::command::{ApiError, Reply};
use crate::controller::remote::configs::incremental_reply;
use crate::schema::api::incremental_alter_configs_request::AlterConfigsResource;
use crate::schema::api::incremental_alter_configs_response::AlterConfigsResourceResponse;
use crate::schema::api::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

/// Key 44.
pub struct IncrementalAlterConfigs;

impl Api for IncrementalAlterConfigs {
    type Request = IncrementalAlterConfigsRequest;
    type Response = IncrementalAlterConfigsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const ON: On = On::Both;

    async fn handle(
        cx: &RequestContext,
        request: IncrementalAlterConfigsRequest,
    ) -> IncrementalAlterConfigsResponse {
        let (outcomes, throttle_time_ms) = alter_all(cx, &request).await;
        response(request, outcomes.iter().map(|outcome| outcome.as_ref().err()))
            .with_throttle_time_ms(throttle_time_ms)
    }
}

/// `errors` has an item for each resource of the request.
fn response<'a>(
    request: IncrementalAlterConfigsRequest,
    errors: impl Iterator<Item = Option<&'a ApiError>>,
) -> IncrementalAlterConfigsResponse {
    let each = request.resources.into_iter().zip(errors).map(|(resource, error)| {
        let (code, message) = code_and_message(error);
        AlterConfigsResourceResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
    });
    IncrementalAlterConfigsResponse::default().with_responses(each.collect())
}

impl Forwardable for IncrementalAlterConfigsRequest {
    fn is_idempotent(&self) -> bool {
        self.validate_only
    }

    fn error_response(self, _version: i16, error: &ApiError) -> IncrementalAlterConfigsResponse {
        response(self, std::iter::repeat(Some(error)))
    }
}

impl AlterRequest for IncrementalAlterConfigsRequest {
    const REPLACES: bool = false;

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

    fn reply(response: IncrementalAlterConfigsResponse) -> (Reply, i32) {
        let throttle_time_ms = response.throttle_time_ms;
        (incremental_reply(response), throttle_time_ms)
    }
}

impl From<AlterConfigsResource> for Asked {
    fn from(resource: AlterConfigsResource) -> Asked {
        let changes = resource.configs.into_iter();
        let changes =
            changes.map(|c| (c.name.to_string(), c.config_operation, c.value.map(|v| v.to_string())));
        Asked { kind: resource.resource_type, name: resource.resource_name, changes: changes.collect() }
    }
}
