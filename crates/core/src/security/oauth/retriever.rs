//! How a node obtains its own token from the provider's token endpoint.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::assertion::Assertion;
use super::endpoint::FetchError;
use super::http::HttpEndpoint;
use super::message::is_token;
use super::token::{Jwt, time_claim};
use crate::env::Env;
use crate::security::sasl::mechanism::JaasOptions;
use crate::security::{ListenerConfig, SecurityConfigError};
use crate::types::Ms;

const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";

/// A token of this node. It has no `Debug`, because the text is a secret.
#[derive(Clone)]
pub(super) struct AccessToken {
    pub(super) text: String,
    pub(super) issued_at: Option<Ms>,
    pub(super) expires_at: Ms,
}

impl AccessToken {
    /// Checks the form of the token; the other node checks its signature. The error repeats nothing of `text`.
    pub(super) fn parse(text: &str) -> Result<AccessToken, String> {
        if !is_token(text) {
            return Err("the token is empty or has characters that a JWT cannot have".to_owned());
        }
        let claims = Jwt::parse(text)?.unverified_claims()?;
        let expires_at = time_claim(&claims, "exp")?.ok_or("the token has no exp claim")?;
        Ok(AccessToken { text: text.to_owned(), issued_at: time_claim(&claims, "iat")?, expires_at })
    }
}

/// The OAuth grant type.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Grant {
    /// RFC 6749, section 4.4. The node authenticates with a secret or with an assertion.
    ClientCredentials,
    /// RFC 7523, section 2.1.
    JwtBearer,
}

pub(super) struct Retriever {
    pub(super) endpoint: HttpEndpoint,
    /// The form's fields that never change.
    fields: Vec<(&'static str, String)>,
    credential: Credential,
}

enum Credential {
    /// The value of the `Authorization` header.
    Secret(String),
    /// The name of the form's field, and its source.
    Assertion(&'static str, Box<Assertion>),
}

impl Retriever {
    pub(super) fn new(
        env: &Env,
        config: &ListenerConfig,
        options: &JaasOptions,
        endpoint: HttpEndpoint,
        grant: Grant,
    ) -> Result<Retriever, SecurityConfigError> {
        // The JAAS options are the older form of these settings.
        let setting = |key: &str, option: &str| {
            config
                .text(key)
                .or_else(|| options.get(option).map(|value| value.trim()))
                .filter(|value| !value.is_empty())
        };
        let mut fields = Vec::new();
        let credential = if grant == Grant::JwtBearer {
            fields.push(("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer".to_owned()));
            Credential::Assertion("assertion", Box::new(Assertion::new(env, config)?))
        } else if Assertion::is_configured(config) {
            fields.push(("grant_type", "client_credentials".to_owned()));
            let kind = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
            fields.push(("client_assertion_type", kind.to_owned()));
            fields.extend(setting(CLIENT_ID, "clientId").map(|id| ("client_id", id.to_owned())));
            Credential::Assertion("client_assertion", Box::new(Assertion::new(env, config)?))
        } else {
            fields.push(("grant_type", "client_credentials".to_owned()));
            let is_encoded = config.parse("sasl.oauthbearer.header.urlencode")?.unwrap_or(false);
            let required = |key: &str, option: &str| match setting(key, option) {
                Some(value) if is_encoded => Ok(form_encode(value)),
                Some(value) => Ok(value.to_owned()),
                None => {
                    Err(config.error(key, format!("this setting or the JAAS option {option} is required")))
                }
            };
            let pair =
                format!("{}:{}", required(CLIENT_ID, "clientId")?, required(CLIENT_SECRET, "clientSecret")?);
            Credential::Secret(format!("Basic {}", STANDARD.encode(pair)))
        };
        fields.extend(setting("sasl.oauthbearer.scope", "scope").map(|scope| ("scope", scope.to_owned())));
        Ok(Retriever { endpoint, fields, credential })
    }

    pub(super) async fn retrieve(&self) -> Result<AccessToken, FetchError> {
        let mut fields = self.fields.clone();
        let authorization = match &self.credential {
            Credential::Secret(header) => Some(header.as_str()),
            Credential::Assertion(name, assertion) => {
                fields.push((name, assertion.create().await?));
                None
            }
        };
        let response = self
            .endpoint
            .post_form(form(fields.iter().map(|(name, value)| (*name, value.as_str()))), authorization)
            .await?;
        let response: Value = serde_json::from_slice(&response).unwrap_or_default();
        let token = ["access_token", "id_token"]
            .into_iter()
            .find_map(|name| response[name].as_str().map(str::trim).filter(|token| !token.is_empty()))
            .ok_or_else(|| {
                FetchError::Permanent("the response is not JSON with an access_token".to_owned())
            })?;
        AccessToken::parse(token).map_err(FetchError::Permanent)
    }
}

/// Encodes a form or a query.
pub(super) fn form<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let fields =
        fields.into_iter().map(|(name, value)| format!("{}={}", form_encode(name), form_encode(value)));
    fields.collect::<Vec<_>>().join("&")
}

/// Encodes a value of `application/x-www-form-urlencoded`.
pub(super) fn form_encode(value: &str) -> String {
    let encode = |byte: u8| match byte {
        b' ' => "+".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b"-._*".contains(&byte) => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    value.bytes().map(encode).collect()
}
