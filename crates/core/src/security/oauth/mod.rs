//! The OAUTHBEARER mechanism (RFC 7628, KIP-255), with JSON Web Tokens from an OAuth 2 provider (KIP-768, KIP-1139).
//!
//! A listener checks each token's signature against the provider's key set, and then its claims; there is no mode that skips the
//! signature. A node that logs in at other nodes retrieves a token of its own and refreshes it. Errors never contain a token, a secret or
//! anything that was fetched.

mod assertion;
mod claim_path;
mod client;
mod endpoint;
mod http;
mod key_cache;
mod key_set;
mod message;
mod naming;
pub mod oidc;
mod retriever;
mod server;
mod strimzi;
#[cfg(test)]
mod test_provider;
mod token;
mod validator;

use std::sync::Arc;

pub(crate) use self::validator::ClaimRules;
use super::sasl::OtherListeners;
use super::sasl::mechanism::{ClientMechanism, JaasOptions, ServerMechanism};
use super::{ListenerConfig, SecurityConfigError};
use crate::config::property::one_line;
use crate::env::Env;

/// The package of Kafka's OAuth classes.
const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.";
const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";
const SERVER_HANDLER: &str = "sasl.server.callback.handler.class";
const VALIDATOR: &str = "sasl.oauthbearer.jwt.validator.class";

/// `config` has the mechanism's prefix, and `options` are those of its `OAuthBearerLoginModule`.
pub(super) async fn server(
    env: &Env,
    config: &ListenerConfig,
    options: &JaasOptions,
    others: OtherListeners<'_>,
) -> Result<Arc<dyn ServerMechanism>, SecurityConfigError> {
    Ok(Arc::new(server::OAuthServer::new(env, config, options, others).await?))
}

/// Fails for Kafka's default setup, in which a listener has no key set and accepts unsigned tokens.
pub(super) fn require_key_set(config: &ListenerConfig) -> Result<(), SecurityConfigError> {
    if config.text(key_cache::JWKS_URL).is_some() {
        return Ok(());
    }
    let why = format!(
        "OAUTHBEARER on listener {} needs the URL of the provider's key set. Without one Kafka accepts unsigned tokens, \
         with which a client can log in as any user; ottla always checks the signature",
        config.listener()
    );
    Err(config.error(key_cache::JWKS_URL, why))
}

/// True if a Java plug-in is meant to validate the tokens.
pub(super) fn has_custom_validator(config: &ListenerConfig) -> bool {
    let mut classes = [SERVER_HANDLER, VALIDATOR].into_iter().filter_map(|key| config.text(key));
    classes.any(|class| !class.starts_with("org.apache.kafka."))
}

/// The login of this node. `config` and `options` are those of [`server`].
pub(super) async fn client(
    env: &Env,
    config: &ListenerConfig,
    options: &JaasOptions,
) -> Result<Arc<dyn ClientMechanism>, SecurityConfigError> {
    Ok(Arc::new(client::OAuthClient::new(env, config, options).await?))
}

/// Which of Kafka's `classes` the setting `key` names, without the package. `None` if it is not set.
fn built_in_class(
    config: &ListenerConfig,
    key: &str,
    classes: &[&'static str],
) -> Result<Option<&'static str>, SecurityConfigError> {
    let Some(class) = config.text(key) else { return Ok(None) };
    // Kafka 3 had the handlers in a package of their own.
    let name = class.strip_prefix(PACKAGE).map(|name| name.strip_prefix("secured.").unwrap_or(name));
    let found = classes.iter().copied().find(|known| Some(*known) == name);
    found.map(Some).ok_or_else(|| {
        let known: Vec<String> = classes.iter().map(|name| format!("{PACKAGE}{name}")).collect();
        config.error(key, format!("class {} is not supported; use {}", one_line(class), known.join(" or ")))
    })
}

/// A setting that is a number and not negative. `None` if it is null.
fn non_negative(config: &ListenerConfig, key: &str) -> Result<Option<i64>, SecurityConfigError> {
    match config.parse::<i64>(key)? {
        Some(..0) => Err(config.error(key, "the value must be at least 0")),
        number => Ok(number),
    }
}

/// The entry point of the fuzz target: takes `data` for a client's first message, a token, its claims and a key set.
#[doc(hidden)]
pub fn fuzz(data: &[u8]) {
    if let Ok(first) = message::FirstMessage::parse(data) {
        assert!(message::is_token(first.token), "the framing passed a malformed token");
    }
    let _ = key_set::KeySet::parse(data);
    if let Ok(claims) = serde_json::from_slice(data) {
        let _ = validator::ClaimRules::for_fuzzing().check(&claims, 1_700_000_000_000);
    }
    let Some(token) = std::str::from_utf8(data).ok().and_then(|text| token::Jwt::parse(text).ok()) else {
        return;
    };
    let _ = token.unverified_claims();
    // The generator of P-256, and an RSA modulus whose factors nobody knows.
    let modulus = format!("w{}w", "fuzz".repeat(85));
    let keys = serde_json::json!({ "keys": [
        { "kty": "EC", "crv": "P-256", "x": "axfR8uEsQkf4vOblY6RA8ncDfYEt6zOg9KE5RdiYwpY", "y": "T-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU" },
        { "kty": "RSA", "kid": "rsa", "n": modulus, "e": "AQAB" },
    ]});
    let keys = key_set::KeySet::parse(keys.to_string().as_bytes()).expect("the key set is valid");
    assert!(keys.verify(&token).is_err(), "a token without a valid signature was accepted");
}
