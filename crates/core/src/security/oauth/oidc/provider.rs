//! An OpenID Connect provider as one of its clients sees it: discovery, the token endpoint and revocation (RFC 7009).

use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::config::property::one_line;
use crate::env::Env;
use crate::env::http_client::HttpClient;
use crate::security::oauth::http::{HttpEndpoint, JSON, KEY_SET_TYPES, check_status, new_client};
use crate::security::oauth::key_set::KeySet;
use crate::security::oauth::retriever::{form, form_encode};
use crate::security::oauth::token::{TOKEN_BYTES_MAX, decode_text, encode_base64};
use crate::security::sasl::mechanism::JaasOptions;
use crate::security::{ListenerConfig, SecurityConfigError};

const URL_BYTES_MAX: usize = 2048;
/// The parameters that the flows set themselves.
const RESERVED_PARAMETERS: [&str; 10] = [
    "client_id",
    "client_secret",
    "code_challenge",
    "code_challenge_method",
    "nonce",
    "redirect_uri",
    "response_mode",
    "response_type",
    "scope",
    "state",
];

/// Why a step of a login has failed. The text contains no token and no secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum OidcError {
    /// The provider did not respond as a provider does, so another attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The provider returned an error code of OAuth.
    #[error("the provider returned the error {code}{detail}")]
    Denied { code: String, detail: String },
    /// A response failed a check.
    #[error("{0}")]
    Invalid(String),
}

pub struct Provider {
    http: Arc<dyn HttpClient>,
    pub(super) issuer: String,
    discovery_url: Uri,
    pub(super) client_id: String,
    client_secret: Option<String>,
    /// `None` leaves the choice to the flow.
    scope: Option<String>,
    parameters: Vec<(String, String)>,
}

/// What the provider publishes about itself (OpenID Connect Discovery, section 3).
pub(super) struct Metadata {
    pub(super) authorization: Option<Uri>,
    pub(super) device_authorization: Option<Uri>,
    pub(super) end_session: Option<Uri>,
    pub(super) token: Uri,
    revocation: Option<Uri>,
    key_set: Uri,
    /// True if every authorization response names the issuer (RFC 9207).
    pub(super) names_issuer: bool,
    pub(super) has_offline_access: bool,
    wants_secret_in_form: bool,
}

/// A response of the token endpoint. It has no `Debug`, because it holds secrets.
pub(super) struct Tokens {
    pub(super) access: String,
    pub(super) refresh: Option<String>,
    pub(super) id: Option<String>,
}

impl Provider {
    /// Reads the settings that start with `prefix`, and contacts no server. Returns `None` if they name no provider.
    pub async fn from_config(
        env: &Env,
        config: &ListenerConfig,
        prefix: &str,
    ) -> Result<Option<Provider>, SecurityConfigError> {
        let key = |name: &str| format!("{prefix}{name}");
        let text = |name: &str| config.text(&key(name)).map(str::to_owned);
        let required = |name: &str, other: &str| {
            config.error(&key(name), format!("a value is required with {}", key(other)))
        };
        let (issuer, client_id) = match (text("issuer"), text("client.id")) {
            (Some(issuer), Some(client_id)) => (issuer, client_id),
            (Some(_), None) => return Err(required("client.id", "issuer")),
            (None, Some(_)) => return Err(required("issuer", "client.id")),
            (None, None) => return Ok(None),
        };
        let discovery_url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let discovery_url =
            secure_url(&discovery_url, true).filter(|url| url.query().is_none()).ok_or_else(|| {
                config.error(
                    &key("issuer"),
                    "the value must be an https: URL without a query. Only a loopback host may use http:",
                )
            })?;
        let parameter =
            |entry: &String| match entry.split_once('=').map(|(name, value)| (name.trim(), value.trim())) {
                Some((name, value)) if !RESERVED_PARAMETERS.contains(&name) => {
                    Ok((name.to_owned(), value.to_owned()))
                }
                _ => Err(config.error(
                    &key("parameters"),
                    format!("use NAME=VALUE, with other names than {}", RESERVED_PARAMETERS.join(", ")),
                )),
            };
        let parameters = config.list(&key("parameters")).iter().map(parameter).collect::<Result<_, _>>()?;
        let mut tls = JaasOptions::new();
        if let Some(path) = text("ssl.truststore.location") {
            tls.extend([
                ("ssl.truststore.location".to_owned(), path),
                ("ssl.truststore.type".to_owned(), "PEM".to_owned()),
            ]);
        }
        let tls = (discovery_url.scheme_str() == Some("https")).then_some(&tls);
        let http = new_client(env, config, tls, &key("ssl.truststore.location")).await?;
        let (client_secret, scope) = (text("client.secret"), text("scope"));
        Ok(Some(Provider { http, issuer, discovery_url, client_id, client_secret, scope, parameters }))
    }

    pub(super) async fn discover(&self) -> Result<Metadata, OidcError> {
        let endpoint = HttpEndpoint::at(&self.http, &self.discovery_url);
        let body = endpoint.get(JSON, None).await.map_err(|error| unavailable(&endpoint, error))?;
        let json: Value = serde_json::from_str(&decode_text(&body)).unwrap_or_default();
        self.metadata(&json).map_err(|why| unavailable(&endpoint, why))
    }

    fn metadata(&self, json: &Value) -> Result<Metadata, String> {
        let issuer = json["issuer"].as_str().ok_or("the response is not a discovery document")?;
        if issuer != self.issuer {
            return Err(format!(
                "the provider's issuer is {:?}, and the configured one must be the same text",
                one_line(issuer)
            ));
        }
        let allows_http = self.discovery_url.scheme_str() == Some("http");
        let optional = |name: &str| {
            let parse =
                |url| secure_url(url, allows_http).ok_or_else(|| format!("its {name} is not an https: URL"));
            json[name].as_str().filter(|url| !url.is_empty()).map(parse).transpose()
        };
        let required = |name: &str| optional(name)?.ok_or_else(|| format!("the document has no {name}"));
        let lists = |name: &str, member: &str| {
            json[name].as_array().is_some_and(|all| all.iter().any(|it| it == member))
        };
        let has_method = |method| lists("token_endpoint_auth_methods_supported", method);
        Ok(Metadata {
            authorization: optional("authorization_endpoint")?,
            device_authorization: optional("device_authorization_endpoint")?,
            end_session: optional("end_session_endpoint")?,
            token: required("token_endpoint")?,
            revocation: optional("revocation_endpoint")?,
            key_set: required("jwks_uri")?,
            names_issuer: json["authorization_response_iss_parameter_supported"] == true,
            has_offline_access: lists("scopes_supported", "offline_access"),
            wants_secret_in_form: has_method("client_secret_post") && !has_method("client_secret_basic"),
        })
    }

    pub(super) async fn keys(&self, metadata: &Metadata) -> Result<KeySet, OidcError> {
        let endpoint = HttpEndpoint::at(&self.http, &metadata.key_set);
        let body = endpoint.get(KEY_SET_TYPES, None).await.map_err(|error| unavailable(&endpoint, error))?;
        KeySet::parse(&body).map_err(|why| unavailable(&endpoint, why))
    }

    /// The fields that start a login in either flow: the scope, the PKCE challenge of `verifier` (RFC 7636) and the operator's own.
    pub(super) fn request_fields(&self, default_scope: &str, verifier: &str) -> Vec<(&str, String)> {
        let scopes = self.scope.as_deref().unwrap_or(default_scope).split_ascii_whitespace();
        let scopes: Vec<&str> =
            ["openid"].into_iter().chain(scopes.filter(|scope| *scope != "openid")).collect();
        let mut fields = vec![
            ("scope", scopes.join(" ")),
            ("code_challenge", encode_base64(Sha256::digest(verifier))),
            ("code_challenge_method", "S256".to_owned()),
        ];
        fields.extend(self.parameters.iter().map(|(name, value)| (name.as_str(), value.clone())));
        fields
    }

    /// Sends a form as this client. Returns the JSON of the response, which is null if it has none.
    pub(super) async fn post(
        &self,
        metadata: &Metadata,
        url: &Uri,
        fields: &[(&str, &str)],
    ) -> Result<Value, OidcError> {
        let (mut fields, mut header) = (fields.to_vec(), None);
        match self.client_secret.as_deref() {
            Some(secret) if !metadata.wants_secret_in_form => {
                let pair = format!("{}:{}", form_encode(&self.client_id), form_encode(secret));
                header = Some(format!("Basic {}", STANDARD.encode(pair)));
            }
            secret => {
                fields.push(("client_id", &self.client_id));
                fields.extend(secret.map(|secret| ("client_secret", secret)));
            }
        }
        let endpoint = HttpEndpoint::at(&self.http, url);
        let response = endpoint.post_form_with_status(form(fields.iter().copied()), header.as_deref()).await;
        let (status, body) = response.map_err(|error| unavailable(&endpoint, error))?;
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let is_temporary = |code: &str| {
            status.is_server_error()
                || ["server_error", "temporarily_unavailable"].contains(&code)
                || (status == 429 && code != "slow_down")
        };
        match json["error"].as_str() {
            Some(code) if is_temporary(code) => Err(unavailable(&endpoint, format!("HTTP status {status}"))),
            Some(code) => {
                // A description may repeat the request.
                let sent = fields
                    .iter()
                    .filter(|(name, _)| ["code", "device_code", "refresh_token", "token"].contains(name));
                let secrets = sent.map(|(_, value)| *value).chain(self.client_secret.as_deref());
                let description = json["error_description"].as_str().unwrap_or_default().to_owned();
                Err(OidcError::denied(
                    code,
                    &secrets.fold(description, |text, it| text.replace(it, "[hidden]")),
                ))
            }
            None if status.is_success() => Ok(json),
            None => check_status(status).map(|()| json).map_err(|error| unavailable(&endpoint, error)),
        }
    }

    pub(super) async fn tokens(
        &self,
        metadata: &Metadata,
        fields: &[(&str, &str)],
    ) -> Result<Tokens, OidcError> {
        let json = self.post(metadata, &metadata.token, fields).await?;
        let token = |name: &str| match json[name].as_str().filter(|token| !token.is_empty()) {
            Some(token) if token.len() > TOKEN_BYTES_MAX => Err(OidcError::Invalid(format!(
                "the provider's {name} has more than {TOKEN_BYTES_MAX} bytes"
            ))),
            token => Ok(token.map(str::to_owned)),
        };
        let missing = || OidcError::Unavailable("the provider's response has no access_token".to_owned());
        let access = token("access_token")?.ok_or_else(missing)?;
        if !json["token_type"].as_str().is_some_and(|kind| kind.eq_ignore_ascii_case("Bearer")) {
            return Err(OidcError::Invalid("the provider's token_type is not Bearer".to_owned()));
        }
        if access.contains('\x01') {
            return Err(OidcError::Invalid("the provider's access_token has a control character".to_owned()));
        }
        Ok(Tokens { access, refresh: token("refresh_token")?, id: token("id_token")? })
    }

    pub(super) async fn refresh(&self, metadata: &Metadata, token: &str) -> Result<Tokens, OidcError> {
        let fields = [("grant_type", "refresh_token"), ("refresh_token", token)];
        match (self.tokens(metadata, &fields).await, &self.scope) {
            // Microsoft Entra ID can require the scope again. It is not sent at once, because other providers reject one that they did not grant.
            (Err(OidcError::Denied { code, .. }), Some(scope)) if code == "invalid_request" => {
                self.tokens(metadata, &[fields[0], fields[1], ("scope", scope)]).await
            }
            (result, _) => result,
        }
    }

    /// Returns false if the provider has no revocation endpoint.
    pub(super) async fn revoke(&self, metadata: &Metadata, refresh_token: &str) -> Result<bool, OidcError> {
        let Some(url) = &metadata.revocation else { return Ok(false) };
        self.post(metadata, url, &[("token", refresh_token), ("token_type_hint", "refresh_token")])
            .await
            .map(|_| true)
    }
}

impl OidcError {
    pub(super) fn denied(code: &str, description: &str) -> OidcError {
        let detail =
            if description.is_empty() { String::new() } else { format!(" ({})", one_line(description)) };
        OidcError::Denied { code: one_line(code), detail }
    }
}

fn unavailable(endpoint: &HttpEndpoint, why: impl std::fmt::Display) -> OidcError {
    OidcError::Unavailable(format!("the request to {endpoint} failed: {why}"))
}

/// Parses a URL to which secrets and users may be sent.
pub(super) fn secure_url(text: &str, allows_loopback_http: bool) -> Option<Uri> {
    if text.len() > URL_BYTES_MAX || text.contains('#') || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return None;
    }
    let url: Uri = text.parse().ok()?;
    let host = url.authority().filter(|authority| !authority.as_str().contains('@'))?.host();
    let is_loopback =
        host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    match url.scheme_str()? {
        "https" => Some(url),
        "http" if allows_loopback_http && is_loopback => Some(url),
        _ => None,
    }
}

/// `url` with further parameters. It keeps its own (RFC 6749, section 3.1).
pub(super) fn with_query<'a>(url: &Uri, fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    format!("{url}{}{}", if url.query().is_some() { '&' } else { '?' }, form(fields))
}
