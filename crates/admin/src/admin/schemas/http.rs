//! Reaches a registry through HTTP or HTTPS, with the client properties of Confluent's serializers. No error contains a credential.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use hyper::Request;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use url::Url;

use super::transport::{RESPONSE_BYTES_MAX, Transport, interpret};
use crate::admin::{AdminError, ClientSettings};
use crate::config::Layers;
use crate::env::Env;
use crate::env::http_client::{HttpClient, HttpClientOptions, WithErrorBody, tls_error};
use crate::security::ListenerConfig;
use crate::security::tls::{self, TlsContext, TlsUsage};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// The registry's properties without their prefix. The `ssl.*` keys of the Kafka connection are not among them.
pub fn registry_settings(settings: &ClientSettings) -> ClientSettings {
    let mut registry = settings.clone();
    registry.props.retain(|key, _| {
        ["basic.auth.", "bearer.auth.", "default.api."].iter().any(|it| key.starts_with(it))
    });
    for (key, value) in &settings.props {
        registry
            .props
            .extend(key.strip_prefix("schema.registry.").map(|key| (key.to_owned(), value.clone())));
    }
    registry
}

struct Endpoint {
    /// Without credentials and without a slash at the end.
    base: String,
    headers: Vec<(&'static str, String)>,
    secrets: Vec<String>,
}

impl Endpoint {
    fn new(text: &str, settings: &ClientSettings) -> Result<Endpoint, String> {
        // A password with an unencoded delimiter ends up in the path, the query or the fragment.
        let is_valid = |url: &Url| {
            matches!(url.scheme(), "http" | "https")
                && url.query().or(url.fragment()).is_none()
                && !url.path().contains('@')
        };
        let url = Url::parse(text).ok().filter(is_valid).ok_or(
            "Invalid schema registry URL: use http://HOST:PORT or https://HOST:PORT, and percent-encode a password in it",
        )?;
        let decoded = |text| percent_decode_str(text).decode_utf8_lossy();
        let in_url = (!url.username().is_empty())
            .then(|| format!("{}:{}", decoded(url.username()), decoded(url.password().unwrap_or(""))));
        let source = |key| settings.get(key).unwrap_or("").to_ascii_uppercase();
        let user_info = match source("basic.auth.credentials.source").as_str() {
            "" | "URL" => in_url.as_deref().or(settings.get("basic.auth.user.info")),
            "USER_INFO" => settings.get("basic.auth.user.info").or(Some("")),
            _ => return Err("Unsupported basic.auth.credentials.source: use USER_INFO or URL".to_owned()),
        };
        if !matches!(source("bearer.auth.credentials.source").as_str(), "" | "STATIC_TOKEN") {
            return Err("Unsupported bearer.auth.credentials.source: use STATIC_TOKEN and bearer.auth.token"
                .to_owned());
        }
        let (mut headers, mut secrets) = (Vec::new(), Vec::new());
        match (user_info, settings.get("bearer.auth.token")) {
            (Some(_), Some(_)) => {
                return Err("Set either Basic credentials or bearer.auth.token, not both".to_owned());
            }
            (Some(user_info), None) => {
                let (_, password) =
                    user_info.split_once(':').ok_or("Set basic.auth.user.info to USER:PASSWORD")?;
                secrets = vec![STANDARD.encode(user_info), password.to_owned()];
                headers.push(("authorization", format!("Basic {}", secrets[0])));
            }
            (None, Some(token)) => {
                secrets.push(token.to_owned());
                headers.push(("authorization", format!("Bearer {token}")));
            }
            (None, None) => {}
        }
        secrets.retain(|it| !it.is_empty());
        for (key, header) in [
            ("bearer.auth.logical.cluster", "target-sr-cluster"),
            ("bearer.auth.identity.pool.id", "confluent-identity-pool-id"),
        ] {
            headers.extend(settings.get(key).map(|value| (header, value.to_owned())));
        }
        let base = url.origin().ascii_serialization() + url.path().trim_end_matches('/');
        Ok(Endpoint { base, headers, secrets })
    }
}

pub struct HttpTransport {
    client: Arc<dyn HttpClient>,
    endpoints: Vec<Endpoint>,
    /// The index of the endpoint in use. It moves on after a failure.
    current: AtomicUsize,
}

impl HttpTransport {
    /// `settings` come from [`registry_settings`]. It blocks to read certificates, and sends nothing.
    pub fn new(env: &Env, settings: &ClientSettings) -> Result<HttpTransport, AdminError> {
        let mut endpoints = Vec::new();
        for url in settings.get("url").unwrap_or("").trim_end_matches(',').split(',') {
            endpoints.push(Endpoint::new(url, settings).map_err(AdminError::Usage)?);
        }
        let config = ListenerConfig::new(Arc::new(Layers::new(settings.with_truststore())), "client");
        let tls = TlsContext::new(env, &config, TlsUsage { accepts: false, connects: true, has_sasl: false })
            .map_err(|error| AdminError::Usage(format!("Invalid schema.registry.ssl settings: {error}")))?;
        let options = HttpClientOptions {
            tls: tls.client_config(),
            connect_timeout: settings.timeout()?.min(CONNECT_TIMEOUT),
            read_timeout: settings.timeout()?,
            body_bytes_max: RESPONSE_BYTES_MAX,
        };
        let client = env
            .net
            .http_client(options)
            .map_err(|error| AdminError::Other(format!("Cannot create an HTTP client: {error}")))?;
        Ok(HttpTransport { client, endpoints, current: AtomicUsize::new(0) })
    }

    async fn send_once(&self, method: &str, path: &str, body: &str) -> Result<Value, AdminError> {
        let Endpoint { base, headers, secrets } = &self.endpoints[self.current.load(Relaxed)];
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{base}{path}"))
            .extension(WithErrorBody)
            .header("user-agent", concat!("ottla/", env!("CARGO_PKG_VERSION")))
            .header("accept", MEDIA_TYPE)
            .header("content-type", MEDIA_TYPE);
        for (name, value) in headers {
            request = request.header(*name, value);
        }
        let failed = |why: &dyn std::fmt::Display| {
            format!("The request to the schema registry at {base} failed: {why}")
        };
        let request = request.body(body.to_owned()).map_err(|error| AdminError::Usage(failed(&error)))?;
        let (status, body) = self.client.send(request).await.map_err(|error| match tls_error(&error) {
            Some(cause) => AdminError::Other(
                failed(&tls::explain(cause)) + ". The registry's TLS keys start with schema.registry.ssl",
            ),
            None if error.kind() == io::ErrorKind::FileTooLarge => AdminError::Other(failed(&error)),
            None => AdminError::Disconnected(failed(&error)),
        })?;
        interpret(status.as_u16(), &body, secrets)
    }
}

impl Transport for HttpTransport {
    fn send<'a>(
        &'a self,
        method: &'a str,
        path: &'a str,
        body: &'a str,
    ) -> BoxFuture<'a, Result<Value, AdminError>> {
        Box::pin(async move {
            let mut attempts_left = if method == "DELETE" { 1 } else { self.endpoints.len() };
            loop {
                let result = self.send_once(method, path, body).await;
                attempts_left -= 1;
                if attempts_left == 0 || !result.as_ref().is_err_and(AdminError::is_retriable) {
                    return result;
                }
                self.current.store((self.current.load(Relaxed) + 1) % self.endpoints.len(), Relaxed);
            }
        })
    }
}
