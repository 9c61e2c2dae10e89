//! The OAUTHBEARER mechanism.
#![allow(unused_variables)] // SKELETON

use std::sync::Arc;

use super::sasl::mechanism::{ClientMechanism, JaasOptions, ServerMechanism};
use super::{ListenerConfig, SecurityConfigError};
use crate::env::Env;

/// `config` has the mechanism's prefix, and `options` are those of its `OAuthBearerLoginModule`.
pub(super) async fn server(
    env: &Env,
    config: &ListenerConfig,
    options: &JaasOptions,
) -> Result<Arc<dyn ServerMechanism>, SecurityConfigError> {
    Err(config.error("sasl.enabled.mechanisms", "SKELETON"))
}

/// The login of this node. The arguments are those of [`server`].
pub(super) async fn client(
    env: &Env,
    config: &ListenerConfig,
    options: &JaasOptions,
) -> Result<Arc<dyn ClientMechanism>, SecurityConfigError> {
    Err(config.error("sasl.enabled.mechanisms", "SKELETON"))
}
