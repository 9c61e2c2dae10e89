//! Requests to an OAuth provider.
//!
//! Redirects are not followed, so a request reaches only the URL that it names, directly or through the operator's proxy.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONNECTION, CONTENT_TYPE, USER_AGENT};
use hyper::http::request::Builder;
use hyper::{Request, StatusCode, Uri};

use super::endpoint::{CONTENT_BYTES_MAX, FetchError};
use super::non_negative;
use crate::config::{Layers, Props};
use crate::env::Env;
use crate::env::http_client::{HttpClient, HttpClientOptions, WithErrorBody, tls_error};
use crate::security::sasl::mechanism::JaasOptions;
use crate::security::tls::{self, TlsContext, TlsUsage};
use crate::security::{ListenerConfig, SecurityConfigError};

pub(super) const JSON: &str = "application/json";
/// Kubernetes responds with status 406 unless a request accepts the second type.
pub(super) const KEY_SET_TYPES: &str = "application/json, application/jwk-set+json";
/// Applies where `sasl.login.connect.timeout.ms` or `sasl.login.read.timeout.ms` is not set.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The JVM's default trust store, which Kafka uses if the JAAS options name none.
const JVM_TRUSTSTORE: [(&str, &str); 3] = [
    ("javax.net.ssl.trustStore", "ssl.truststore.location"),
    ("javax.net.ssl.trustStorePassword", "ssl.truststore.password"),
    ("javax.net.ssl.trustStoreType", "ssl.truststore.type"),
];

pub(super) struct HttpEndpoint {
    client: Arc<dyn HttpClient>,
    url: Uri,
}

impl HttpEndpoint {
    /// `url` is the value of the setting `key`.
    pub(super) async fn new(
        env: &Env,
        config: &ListenerConfig,
        key: &str,
        url: &str,
        options: &JaasOptions,
    ) -> Result<HttpEndpoint, SecurityConfigError> {
        let invalid =
            || config.error(key, "the value must be an https:, http: or file: URL without a user name");
        let url: Uri = url.parse().map_err(|_| invalid())?;
        let authority =
            url.authority().filter(|authority| !authority.as_str().contains('@')).ok_or_else(invalid)?;
        if authority.as_str() != authority.host() && authority.port().is_none() {
            return Err(invalid());
        }
        let is_https = match url.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(invalid()),
        };
        let client = new_client(env, config, is_https.then_some(options), "sasl.jaas.config").await?;
        Ok(HttpEndpoint { client, url })
    }

    pub(super) fn at(client: &Arc<dyn HttpClient>, url: &Uri) -> HttpEndpoint {
        HttpEndpoint { client: Arc::clone(client), url: url.clone() }
    }

    pub(super) async fn get(&self, accept: &str, authorization: Option<&str>) -> Result<Bytes, FetchError> {
        let request = Request::builder().method("GET").header(ACCEPT, accept);
        let (status, body) = self.send(request, authorization, String::new()).await?;
        check_status(status).map(|()| body)
    }

    pub(super) async fn post_form(
        &self,
        form: String,
        authorization: Option<&str>,
    ) -> Result<Bytes, FetchError> {
        let (status, body) = self.send(form_request(), authorization, form).await?;
        check_status(status).map(|()| body)
    }

    /// [`HttpEndpoint::post_form`] for a caller that needs the body of an error response.
    pub(super) async fn post_form_with_status(
        &self,
        form: String,
        authorization: Option<&str>,
    ) -> Result<(StatusCode, Bytes), FetchError> {
        self.send(form_request().extension(WithErrorBody), authorization, form).await
    }

    async fn send(
        &self,
        mut request: Builder,
        authorization: Option<&str>,
        body: String,
    ) -> Result<(StatusCode, Bytes), FetchError> {
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request
            .uri(self.url.clone())
            .header(USER_AGENT, concat!("ottla/", env!("CARGO_PKG_VERSION")))
            .header(CACHE_CONTROL, "no-cache")
            .header(CONNECTION, "close")
            .body(body)
            .map_err(|error| FetchError::Permanent(format!("cannot build the request: {error}")))?;
        self.client.send(request).await.map_err(|error| match tls_error(&error) {
            Some(cause) => FetchError::Transient(tls::explain(cause)),
            None if error.kind() == io::ErrorKind::FileTooLarge => FetchError::Permanent(error.to_string()),
            None => FetchError::Transient(error.to_string()),
        })
    }
}

fn form_request() -> Builder {
    Request::builder()
        .method("POST")
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .header(ACCEPT, JSON)
}

/// `tls_options` are the `ssl.*` options for an `https:` provider, and `tls_key` is the setting that has them.
pub(super) async fn new_client(
    env: &Env,
    config: &ListenerConfig,
    tls_options: Option<&JaasOptions>,
    tls_key: &str,
) -> Result<Arc<dyn HttpClient>, SecurityConfigError> {
    // With `http:`, only a proxy can need TLS.
    let tls_settings = tls_options.map(|options| tls_settings(config, options)).unwrap_or_default();
    let limit = |key: &str| -> Result<Duration, SecurityConfigError> {
        let ms = non_negative(config, key)?.filter(|ms| *ms > 0);
        Ok(ms.map_or(DEFAULT_TIMEOUT, |ms| Duration::from_millis(ms.unsigned_abs())))
    };
    let tls = tls_context(env, config, tls_settings).await.map_err(|why| config.error(tls_key, why))?;
    let options = HttpClientOptions {
        tls: tls.client_config(),
        connect_timeout: limit("sasl.login.connect.timeout.ms")?,
        read_timeout: limit("sasl.login.read.timeout.ms")?,
        body_bytes_max: CONTENT_BYTES_MAX,
    };
    env.net
        .http_client(options)
        .map_err(|error| config.error(tls_key, format!("cannot create an HTTP client: {error}")))
}

/// Leaves the query out, which may hold a secret.
impl fmt::Display for HttpEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let authority = self.url.authority().map_or("", |authority| authority.as_str());
        write!(f, "{}://{authority}{}", self.url.scheme_str().unwrap_or_default(), self.url.path())
    }
}

/// As in Kafka, the `ssl.*` options of the login module apply, not those of the listener.
fn tls_settings(config: &ListenerConfig, options: &JaasOptions) -> Props {
    let mut settings: Props = options.clone();
    settings.retain(|key, _| key.starts_with("ssl."));
    if !settings.contains_key("ssl.truststore.location")
        && !settings.contains_key("ssl.truststore.certificates")
    {
        for (property, key) in JVM_TRUSTSTORE {
            settings.extend(
                config.layers().system_property(property).map(|value| (key.to_owned(), value.to_owned())),
            );
        }
    }
    settings
}

async fn tls_context(env: &Env, config: &ListenerConfig, settings: Props) -> Result<Arc<TlsContext>, String> {
    let settings = ListenerConfig::new(Arc::new(Layers::new(settings)), config.listener());
    let usage = TlsUsage { accepts: false, connects: true, has_sasl: false };
    let for_task = env.clone();
    match env.tasks.run_blocking(move || TlsContext::new(&for_task, &settings, usage)).await {
        Some(Ok(context)) => Ok(context),
        Some(Err(error)) => {
            Err(format!("option {} for HTTPS to the OAuth provider: {}", error.key, error.why))
        }
        None => Err("the node is shutting down".to_owned()),
    }
}

pub(super) fn check_status(status: StatusCode) -> Result<(), FetchError> {
    let why = format!("the response has HTTP status {status}");
    match status.as_u16() {
        200 | 201 => Ok(()),
        300..=399 => Err(FetchError::Permanent(format!("{why}, and redirects are not followed"))),
        408 | 429 | 500.. => Err(FetchError::Transient(why)),
        _ => Err(FetchError::Permanent(why)),
    }
}
