//! What concerns configurations: saying what they are and where they come from, and changing them.

mod alter_configs;
mod dead_letters;
mod describe_configs;
mod incremental_alter_configs;
mod key_stores;
mod list_config_resources;
mod loggers;
mod preprocess;

pub use alter_configs::AlterConfigs;
pub use describe_configs::DescribeConfigs;
pub use incremental_alter_configs::IncrementalAlterConfigs;
pub use list_config_resources::ListConfigResources;

use super::RequestContext;
use crate::config::Layers;
use crate::controller::command::ApiError;
use crate::metadata::ResourceType;
use crate::security::acl::{Operation, Resource};
use crate::types::ErrorCode;

/// Authorizes DESCRIBE_CONFIGS or ALTER_CONFIGS. Brokers, loggers and client metrics subscriptions belong to the cluster resource.
fn authorize(
    cx: &RequestContext,
    operation: Operation,
    kind: ResourceType,
    name: &str,
) -> Result<(), ApiError> {
    let (resource, denial) = match kind {
        ResourceType::Topic => (Resource::Topic(name), ErrorCode::TopicAuthorizationFailed),
        ResourceType::Group => (Resource::Group(name), ErrorCode::GroupAuthorizationFailed),
        ResourceType::Broker
        | ResourceType::BrokerLogger
        | ResourceType::ClientMetrics
        | ResourceType::Unknown(_) => (Resource::Cluster, ErrorCode::ClusterAuthorizationFailed),
    };
    if cx.authorize(operation, resource) {
        return Ok(());
    }
    Err(ApiError::new(denial, super::errors::message(&denial.into()).to_string()))
}

/// This broker's configuration by layers, as the newest metadata has it.
pub(super) fn current_layers(cx: &RequestContext) -> Layers {
    cx.broker.image().configs().over(&cx.broker.layers.load(), cx.broker.config.node_id)
}
