//! SASL on listeners and between nodes.
//!
//! This module turns a listener's settings into mechanisms. The mechanisms exchange opaque messages: SaslHandshake, SaslAuthenticate,
//! re-authentication and the failure delay belong to the connection.

mod credentials;
#[doc(hidden)]
pub mod fuzz;
#[cfg(feature = "gssapi")]
mod gssapi;
pub(crate) mod jaas;
pub(crate) mod mechanism;
mod plain;
mod scram;
mod secret;
mod settings;

use std::sync::Arc;

use arc_swap::ArcSwap;

pub(crate) use self::credentials::Login;
use self::jaas::{LoginContext, ModuleKind};
use self::mechanism::{ClientMechanism, ServerExchange, ServerMechanism};
use self::plain::{PlainClient, PlainServer};
use self::scram::{ScramClient, ScramServer};
use self::settings::Mechanism;
use super::token::TokenKey;
use super::{ListenerConfig, SecurityConfigError, oauth};
use crate::env::Env;
use crate::metadata::MetadataImage;

/// The enabled mechanisms of one listener.
pub(crate) struct SaslServer {
    /// In the order of `sasl.enabled.mechanisms`.
    enabled: Vec<EnabledMechanism>,
    receive_bytes_max: usize,
    /// Holds the SCRAM credentials.
    image: Arc<ArcSwap<MetadataImage>>,
}

struct EnabledMechanism {
    name: &'static str,
    server: Arc<dyn ServerMechanism>,
    max_reauth_ms: Option<i64>,
}

impl SaslServer {
    /// SCRAM credentials and delegation tokens are read from `image` at each login.
    pub(crate) async fn new(
        env: &Env,
        config: &ListenerConfig,
        image: Arc<ArcSwap<MetadataImage>>,
    ) -> Result<Arc<SaslServer>, SecurityConfigError> {
        let mut enabled = Vec::new();
        let mechanisms = settings::enabled_mechanisms(config)?;
        for &mechanism in &mechanisms {
            let config = config.of_mechanism(mechanism.name());
            settings::check_classes(&config, mechanism)?;
            let login = LoginContext::load(env, &config, mechanism.name()).await?;
            let server: Arc<dyn ServerMechanism> = match mechanism {
                Mechanism::Plain => Arc::new(PlainServer::new(&login.options(ModuleKind::Plain)?)),
                // The credentials are in the metadata log, so no login module is needed.
                Mechanism::Scram(hash) => {
                    let token_key = TokenKey::from_config(config.layers());
                    let server = ScramServer::new(env, hash, Arc::clone(&image), token_key);
                    Arc::new(server.map_err(|e| config.error("sasl.enabled.mechanisms", e.to_string()))?)
                }
                Mechanism::OAuthBearer => {
                    let options = login.options(ModuleKind::OAuthBearer)?;
                    // Test setups enable every mechanism. The others still work, and no unsigned token is ever accepted.
                    if mechanisms.len() > 1 && oauth::is_unsecured(&config, &options) {
                        tracing::warn!(
                            "Listener {} does not offer OAUTHBEARER: it is configured for unsigned tokens, which are never accepted. \
                             Set sasl.oauthbearer.jwks.endpoint.url",
                            config.listener()
                        );
                        continue;
                    }
                    oauth::server(env, &config, &options).await?
                }
                #[cfg(feature = "gssapi")]
                Mechanism::Gssapi => gssapi::server(env, &config, &login).await?,
            };
            let max_reauth_ms = config.parse("connections.max.reauth.ms")?.filter(|ms: &i64| *ms > 0);
            enabled.push(EnabledMechanism { name: mechanism.name(), server, max_reauth_ms });
        }
        Ok(Arc::new(SaslServer { enabled, receive_bytes_max: settings::receive_bytes_max(config)?, image }))
    }

    pub(crate) fn mechanisms(&self) -> Vec<String> {
        self.enabled.iter().map(|mechanism| mechanism.name.to_owned()).collect()
    }

    /// `None` if the mechanism is not enabled.
    pub(crate) fn begin(&self, mechanism: &str) -> Option<Box<dyn ServerExchange>> {
        Some(self.find(mechanism)?.server.begin())
    }

    /// `connections.max.reauth.ms` of a mechanism, if it is positive.
    pub(crate) fn max_reauth_ms(&self, mechanism: &str) -> Option<i64> {
        self.find(mechanism)?.max_reauth_ms
    }

    /// `sasl.server.max.receive.size`.
    pub(crate) fn receive_bytes_max(&self) -> usize {
        self.receive_bytes_max
    }

    fn find(&self, name: &str) -> Option<&EnabledMechanism> {
        self.enabled.iter().find(|mechanism| mechanism.name == name)
    }
}

/// The login with which this node connects to other nodes through the listener of `config`.
pub(crate) async fn client(
    env: &Env,
    config: &ListenerConfig,
    mechanism: &str,
) -> Result<Arc<dyn ClientMechanism>, SecurityConfigError> {
    let mechanism = settings::client_mechanism(config, mechanism)?;
    let config = config.of_mechanism(mechanism.name());
    settings::check_classes(&config, mechanism)?;
    let login = LoginContext::load(env, &config, mechanism.name()).await?;
    Ok(match mechanism {
        Mechanism::Plain => Arc::new(PlainClient::new(&login.credentials(ModuleKind::Plain)?)),
        Mechanism::Scram(hash) => {
            Arc::new(ScramClient::new(env.seeds.clone(), hash, login.credentials(ModuleKind::Scram)?))
        }
        Mechanism::OAuthBearer => {
            oauth::client(env, &config, &login.options(ModuleKind::OAuthBearer)?).await?
        }
        #[cfg(feature = "gssapi")]
        Mechanism::Gssapi => gssapi::client(env, &config, &login).await?,
    })
}

#[cfg(test)]
mod sasl_test;
