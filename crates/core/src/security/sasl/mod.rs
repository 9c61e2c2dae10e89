//! SASL on listeners and between nodes.
//!
//! This module turns a listener's settings into mechanisms. The mechanisms exchange opaque messages: SaslHandshake, SaslAuthenticate,
//! re-authentication and the failure delay belong to the connection.

mod credentials;
#[doc(hidden)]
pub mod fuzz;
#[cfg(feature = "gssapi")]
mod gssapi;
pub mod jaas;
pub mod mechanism;
mod plain;
mod scram;
mod secret;
mod settings;

use std::sync::Arc;

use arc_swap::ArcSwap;

pub use self::credentials::Login;
use self::credentials::VerifiedPasswords;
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
pub struct SaslServer {
    /// In the order of `sasl.enabled.mechanisms`.
    enabled: Vec<EnabledMechanism>,
    receive_bytes_max: usize,
    /// Holds the SCRAM credentials.
    image: Arc<ArcSwap<MetadataImage>>,
    verified: VerifiedPasswords,
}

/// What OAUTHBEARER on one listener needs to know about the rest of the node.
#[derive(Clone, Copy, Default)]
pub struct OtherListeners<'a> {
    /// The listeners from which this one takes the claims for the user and the groups.
    pub followed: &'a [Arc<SaslServer>],
    /// True if some clients log in without a token. A provider that is down must not stop the node for them.
    pub have_other_logins: bool,
}

struct EnabledMechanism {
    name: &'static str,
    server: Arc<dyn ServerMechanism>,
    max_reauth_ms: Option<i64>,
}

impl SaslServer {
    /// SCRAM credentials and delegation tokens are read from `image` at each login.
    pub async fn new(
        env: &Env,
        config: &ListenerConfig,
        image: Arc<ArcSwap<MetadataImage>>,
    ) -> Result<Arc<SaslServer>, SecurityConfigError> {
        SaslServer::among(env, config, image, OtherListeners::default()).await
    }

    /// [`SaslServer::new`] for one of a node's listeners.
    pub async fn among(
        env: &Env,
        config: &ListenerConfig,
        image: Arc<ArcSwap<MetadataImage>>,
        others: OtherListeners<'_>,
    ) -> Result<Arc<SaslServer>, SecurityConfigError> {
        let (mut enabled, mut leftovers) = (Vec::new(), Vec::new());
        for mechanism in settings::enabled_mechanisms(config) {
            let mechanism = match mechanism {
                Ok(mechanism) => mechanism,
                Err(error) => {
                    leftovers.push(("an unsupported mechanism", error));
                    continue;
                }
            };
            let config = config.of_mechanism(mechanism.name());
            settings::check_classes(&config, mechanism)?;
            let login = LoginContext::load(env, &config, mechanism.name()).await?;
            if let Err(error) = check_is_set_up(&config, mechanism, &login) {
                leftovers.push((mechanism.name(), error));
                continue;
            }
            let server: Arc<dyn ServerMechanism> = match mechanism {
                Mechanism::Plain => Arc::new(PlainServer::new(&login.options(ModuleKind::Plain)?)),
                // The credentials are in the metadata log, so no login module is needed.
                Mechanism::Scram(hash) => {
                    let token_key = TokenKey::from_config(config.layers());
                    let server = ScramServer::new(env, hash, Arc::clone(&image), token_key);
                    Arc::new(server.map_err(|e| config.error("sasl.enabled.mechanisms", e.to_string()))?)
                }
                Mechanism::OAuthBearer => {
                    oauth::server(env, &config, &login.options(ModuleKind::OAuthBearer)?, others).await?
                }
                #[cfg(feature = "gssapi")]
                Mechanism::Gssapi => gssapi::server(env, &config, &login).await?,
            };
            let max_reauth_ms = config.parse("connections.max.reauth.ms")?.filter(|ms: &i64| *ms > 0);
            enabled.push(EnabledMechanism { name: mechanism.name(), server, max_reauth_ms });
        }
        for (name, error) in leftovers {
            if enabled.is_empty() {
                return Err(error);
            }
            tracing::warn!("Listener {} does not offer {name}. {error}", config.listener());
        }
        Ok(Arc::new(SaslServer {
            enabled,
            receive_bytes_max: settings::receive_bytes_max(config)?,
            image,
            verified: VerifiedPasswords::default(),
        }))
    }

    pub fn mechanisms(&self) -> Vec<String> {
        self.enabled.iter().map(|mechanism| mechanism.name.to_owned()).collect()
    }

    /// `None` if the mechanism is not enabled.
    pub fn begin(&self, mechanism: &str) -> Option<Box<dyn ServerExchange>> {
        Some(self.find(mechanism)?.server.begin())
    }

    /// `connections.max.reauth.ms` of a mechanism, if it is positive.
    pub fn max_reauth_ms(&self, mechanism: &str) -> Option<i64> {
        self.find(mechanism)?.max_reauth_ms
    }

    /// `sasl.server.max.receive.size`.
    pub fn receive_bytes_max(&self) -> usize {
        self.receive_bytes_max
    }

    pub(super) fn claim_rules(&self) -> Option<&oauth::ClaimRules> {
        self.find("OAUTHBEARER")?.server.claim_rules()
    }

    fn find(&self, name: &str) -> Option<&EnabledMechanism> {
        self.enabled.iter().find(|mechanism| mechanism.name == name)
    }
}

/// Fails for a mechanism that is enabled but has nothing to check credentials against. Leaving it out admits no additional client.
///
/// A mechanism that is set up and fails, as with a missing key set file or a Java plug-in, has users. It passes here and stops the start.
fn check_is_set_up(
    config: &ListenerConfig,
    mechanism: Mechanism,
    login: &LoginContext,
) -> Result<(), SecurityConfigError> {
    match mechanism {
        Mechanism::Plain => login.options(ModuleKind::Plain).map(drop),
        Mechanism::Scram(_) => Ok(()),
        Mechanism::OAuthBearer if oauth::has_custom_validator(config) => Ok(()),
        Mechanism::OAuthBearer => {
            login.options(ModuleKind::OAuthBearer).and_then(|_| oauth::require_key_set(config))
        }
        #[cfg(feature = "gssapi")]
        Mechanism::Gssapi => gssapi::options(config, login).map(drop),
    }
}

/// The login with which this node connects to other nodes through the listener of `config`.
pub async fn client(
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
