//! SASL on listeners and between nodes.
#![allow(unused_variables)] // SKELETON

pub(crate) mod mechanism;

use std::sync::Arc;

use arc_swap::ArcSwap;

use self::mechanism::{ClientMechanism, ServerExchange};
use super::{ListenerConfig, SecurityConfigError};
use crate::env::Env;
use crate::metadata::MetadataImage;

/// The enabled mechanisms of one listener.
pub(crate) struct SaslServer {}

impl SaslServer {
    /// SCRAM credentials and delegation tokens are read from `image` at each login.
    pub(crate) async fn new(
        env: &Env,
        config: &ListenerConfig,
        image: Arc<ArcSwap<MetadataImage>>,
    ) -> Result<Arc<SaslServer>, SecurityConfigError> {
        Err(config.error("sasl.enabled.mechanisms", "SKELETON"))
    }

    pub(crate) fn mechanisms(&self) -> Vec<String> {
        Vec::new()
    }

    /// `None` if the mechanism is not enabled.
    pub(crate) fn begin(&self, mechanism: &str) -> Option<Box<dyn ServerExchange>> {
        None
    }

    /// `connections.max.reauth.ms` of a mechanism, if it is positive.
    pub(crate) fn max_reauth_ms(&self, mechanism: &str) -> Option<i64> {
        None
    }

    /// `sasl.server.max.receive.size`.
    pub(crate) fn receive_bytes_max(&self) -> usize {
        0
    }
}

/// The login with which this node connects to other nodes through the listener of `config`.
pub(crate) async fn client(
    env: &Env,
    config: &ListenerConfig,
    mechanism: &str,
) -> Result<Arc<dyn ClientMechanism>, SecurityConfigError> {
    Err(config.error("sasl.jaas.config", "SKELETON"))
}
