//! The listener's side of the exchange.
//!
//! An invalid token is not rejected at once: RFC 7628 has the server send a JSON challenge, and fail after the client's acknowledgement.

use std::sync::Arc;

use bytes::Bytes;

use super::key_cache::{KeyCache, KeyOptions};
use super::message::FirstMessage;
use super::strimzi::{self, Strimzi};
use super::token::Jwt;
use super::validator::{ClaimRules, Identity};
use super::{LOGIN_HANDLER, SERVER_HANDLER, VALIDATOR, built_in_class, require_key_set};
use crate::config::property::one_line;
use crate::env::net::BoxFuture;
use crate::env::{Clock, Env};
use crate::security::sasl::OtherListeners;
use crate::security::sasl::mechanism::{
    AuthenticationError, JaasOptions, ServerExchange, ServerMechanism, ServerStep,
};
use crate::security::{ListenerConfig, SecurityConfigError};

/// The challenge and the error message for every invalid token, as in Kafka. The reason goes only to the log.
const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

pub(super) struct OAuthServer(Arc<TokenValidator>);

struct TokenValidator {
    clock: Arc<dyn Clock>,
    keys: KeyCache,
    rules: ClaimRules,
}

impl OAuthServer {
    pub(super) async fn new(
        env: &Env,
        config: &ListenerConfig,
        options: &JaasOptions,
        others: OtherListeners<'_>,
    ) -> Result<OAuthServer, SecurityConfigError> {
        let strimzi = Strimzi::of(config, options, SERVER_HANDLER, strimzi::VALIDATOR_HANDLER);
        let has_handler = strimzi.is_some()
            || built_in_class(config, SERVER_HANDLER, &["OAuthBearerValidatorCallbackHandler"])?.is_some();
        built_in_class(config, VALIDATOR, &["DefaultJwtValidator", "BrokerJwtValidator"])?;
        // Kafka logs in on every listener, so configurations name a login handler also where no node connects.
        let logins = [
            "OAuthBearerLoginCallbackHandler",
            "internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler",
        ];
        if config.text(LOGIN_HANDLER) != Some(strimzi::LOGIN_HANDLER) {
            built_in_class(config, LOGIN_HANDLER, &logins)?;
        }
        let (config, options) = &match &strimzi {
            Some(strimzi) => (strimzi.listener_config()?, strimzi.jaas_options()),
            None => (config.clone(), options.clone()),
        };
        require_key_set(config)?;
        let unsecured = options.keys().find(|option| option.starts_with("unsecuredValidator"));
        if let (false, Some(option)) = (has_handler, unsecured) {
            let why = format!(
                "the option {} configures unsigned tokens, which are not supported",
                one_line(option)
            );
            return Err(config.error("sasl.jaas.config", why));
        }
        let mut rules = ClaimRules::new(config)?;
        let mut keys = KeyOptions::new(env, config, !others.have_other_logins)?;
        let followed: Vec<&ClaimRules> = others.followed.iter().filter_map(|it| it.claim_rules()).collect();
        rules.follow(config, &followed);
        if let Some(strimzi) = &strimzi {
            strimzi.adjust_rules(&mut rules)?;
            strimzi.adjust_keys(env, &mut keys)?;
        }
        let keys = KeyCache::start(env, config, options, keys).await?;
        Ok(OAuthServer(Arc::new(TokenValidator { clock: Arc::clone(&env.clock), keys, rules })))
    }
}

impl ServerMechanism for OAuthServer {
    fn begin(&self) -> Box<dyn ServerExchange> {
        Box::new(Exchange { validator: Arc::clone(&self.0), rejection: None })
    }

    fn claim_rules(&self) -> Option<&ClaimRules> {
        Some(&self.0.rules)
    }

    fn lacks_key_of(&self, token: &str) -> bool {
        Jwt::parse(token).is_ok_and(|token| self.0.keys.lacks_key_of(&token))
    }
}

impl TokenValidator {
    async fn validate(&self, token: &str) -> Result<Identity, String> {
        let token = Jwt::parse(token)?;
        self.keys.verify(&token).await.map_err(|error| error.to_string())?;
        self.rules.check(&token.unverified_claims()?, self.clock.now())
    }
}

struct Exchange {
    validator: Arc<TokenValidator>,
    /// Why the token is invalid, once the challenge has been sent.
    rejection: Option<String>,
}

impl ServerExchange for Exchange {
    fn step<'a>(&'a mut self, message: &'a [u8]) -> BoxFuture<'a, Result<ServerStep, AuthenticationError>> {
        Box::pin(async move {
            // Any second message fails, so that a connection cannot try token after token without the failure delay.
            if let Some(why) = &self.rejection {
                let detail = format!("Could not validate the access token: {why}");
                return Err(AuthenticationError { message: INVALID_TOKEN.to_owned(), detail });
            }
            let first = FirstMessage::parse(message).map_err(|why| {
                let message = format!("Invalid OAUTHBEARER client first message: {why}");
                AuthenticationError { detail: message.clone(), message }
            })?;
            let identity = match self.validator.validate(first.token).await {
                Ok(identity) => identity,
                Err(why) => {
                    // Some clients disconnect instead of acknowledging, and the failure is never reported then.
                    tracing::debug!("Could not validate the access token: {why}");
                    self.rejection = Some(why);
                    return Ok(ServerStep::Challenge(Bytes::from_static(INVALID_TOKEN.as_bytes())));
                }
            };
            if let Some(requested) = first.authorization_id.filter(|id| id != identity.principal.name()) {
                let message = format!(
                    "Authentication failed: Client requested an authorization id ({}) that is different from the token's \
                     principal name ({})",
                    one_line(&requested),
                    one_line(identity.principal.name())
                );
                return Err(AuthenticationError { detail: message.clone(), message });
            }
            Ok(ServerStep::Authenticated {
                response: Bytes::new(),
                principal: identity.principal,
                expires_at: Some(identity.expires_at),
            })
        })
    }
}

#[cfg(test)]
#[path = "server_test.rs"]
mod tests;
