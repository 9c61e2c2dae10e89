//! One HTTP/1.1 request to an OAuth provider, on a connection of its own.
//!
//! Redirects are not followed and proxy variables are ignored, so a request reaches only the host on the allow-list.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONNECTION, CONTENT_TYPE, HOST, USER_AGENT};
use hyper::http::request::Builder;
use hyper::{Request, StatusCode, Uri};
use tokio::time::timeout;

use super::endpoint::{CONTENT_BYTES_MAX, FetchError};
use super::non_negative;
use crate::config::{Layers, Props};
use crate::env::http_io::HttpIo;
use crate::env::{Conn, Env, Net};
use crate::security::sasl::mechanism::JaasOptions;
use crate::security::tls::{TlsContext, TlsUsage};
use crate::security::{ListenerConfig, SecurityConfigError};

/// Applies where `sasl.login.connect.timeout.ms` or `sasl.login.read.timeout.ms` is not set.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// The JVM's default trust store, which Kafka uses if the JAAS options name none.
const JVM_TRUSTSTORE: [(&str, &str); 3] = [
    ("javax.net.ssl.trustStore", "ssl.truststore.location"),
    ("javax.net.ssl.trustStorePassword", "ssl.truststore.password"),
    ("javax.net.ssl.trustStoreType", "ssl.truststore.type"),
];

pub(super) struct HttpEndpoint {
    net: Arc<dyn Net>,
    url: Uri,
    host: String,
    port: u16,
    tls: Option<Arc<TlsContext>>,
    connect_timeout: Duration,
    read_timeout: Duration,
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
        let (tls, default_port) = match url.scheme_str() {
            Some("https") => (Some(tls_context(env, config, options).await?), 443),
            Some("http") => (None, 80),
            _ => return Err(invalid()),
        };
        let port =
            match authority.as_str().strip_prefix(authority.host()).and_then(|rest| rest.strip_prefix(':')) {
                Some(port) => port.parse().map_err(|_| invalid())?,
                None => default_port,
            };
        let limit = |key: &str| -> Result<Duration, SecurityConfigError> {
            let ms = non_negative(config, key)?.filter(|ms| *ms > 0);
            Ok(ms.map_or(DEFAULT_TIMEOUT, |ms| Duration::from_millis(ms.unsigned_abs())))
        };
        Ok(HttpEndpoint {
            net: Arc::clone(&env.net),
            host: authority.host().trim_matches(['[', ']']).to_owned(),
            port,
            tls,
            connect_timeout: limit("sasl.login.connect.timeout.ms")?,
            read_timeout: limit("sasl.login.read.timeout.ms")?,
            url,
        })
    }

    pub(super) async fn get(&self) -> Result<Bytes, FetchError> {
        self.send(Request::builder().method("GET"), String::new()).await
    }

    pub(super) async fn post_form(
        &self,
        form: String,
        authorization: Option<&str>,
    ) -> Result<Bytes, FetchError> {
        let mut request =
            Request::builder().method("POST").header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        self.send(request, form).await
    }

    async fn send(&self, request: Builder, body: String) -> Result<Bytes, FetchError> {
        let query = self.url.query().map(|query| format!("?{query}")).unwrap_or_default();
        let request = request
            .uri(format!("{}{query}", self.url.path()))
            .header(HOST, self.url.authority().map_or("", |authority| authority.as_str()))
            .header(USER_AGENT, concat!("ottla/", env!("CARGO_PKG_VERSION")))
            .header(ACCEPT, "application/json")
            .header(CACHE_CONTROL, "no-cache")
            .header(CONNECTION, "close")
            .body(Full::new(Bytes::from(body)))
            .map_err(|error| FetchError::Permanent(format!("cannot build the request: {error}")))?;
        let timed_out = |what: &str, limit: Duration| {
            FetchError::Transient(format!("{what} timed out after {} ms", limit.as_millis()))
        };
        let conn = timeout(self.connect_timeout, self.connect()).await;
        let conn = conn.map_err(|_| timed_out("connecting", self.connect_timeout))?.map_err(transient)?;
        let response = timeout(self.read_timeout, exchange(conn, request)).await;
        response.map_err(|_| timed_out("the request", self.read_timeout))?
    }

    async fn connect(&self) -> io::Result<Box<dyn Conn>> {
        let conn = self.net.connect(&self.host, self.port).await?;
        match &self.tls {
            Some(tls) => tls.connect(conn, &self.host).await,
            None => Ok(conn),
        }
    }
}

/// Leaves the query out, which may hold a secret.
impl fmt::Display for HttpEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let authority = self.url.authority().map_or("", |authority| authority.as_str());
        write!(f, "{}://{authority}{}", self.url.scheme_str().unwrap_or_default(), self.url.path())
    }
}

/// The TLS client for the provider. As in Kafka its settings are the `ssl.*` options of the login module, not those of the listener.
async fn tls_context(
    env: &Env,
    config: &ListenerConfig,
    options: &JaasOptions,
) -> Result<Arc<TlsContext>, SecurityConfigError> {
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
    let settings = ListenerConfig::new(Arc::new(Layers::new(settings)), config.listener());
    let usage = TlsUsage { accepts: false, connects: true, has_sasl: false };
    let for_task = env.clone();
    let why = match env.tasks.run_blocking(move || TlsContext::new(&for_task, &settings, usage)).await {
        Some(Ok(context)) => return Ok(context),
        Some(Err(error)) => format!("option {} for HTTPS to the OAuth provider: {}", error.key, error.why),
        None => "the node is shutting down".to_owned(),
    };
    Err(config.error("sasl.jaas.config", why))
}

fn transient(error: impl fmt::Display) -> FetchError {
    FetchError::Transient(error.to_string())
}

async fn exchange(conn: Box<dyn Conn>, request: Request<Full<Bytes>>) -> Result<Bytes, FetchError> {
    let mut builder = hyper::client::conn::http1::Builder::new();
    builder.max_buf_size(HEAD_BYTES_MAX).title_case_headers(true);
    let (mut sender, connection) = builder.handshake(HttpIo(conn)).await.map_err(transient)?;
    let response = async {
        let response = sender.send_request(request).await.map_err(transient)?;
        check_status(response.status())?;
        match Limited::new(response.into_body(), CONTENT_BYTES_MAX).collect().await {
            Ok(body) => Ok(body.to_bytes()),
            Err(error) if error.is::<LengthLimitError>() => {
                Err(FetchError::Permanent(format!("the response has more than {CONTENT_BYTES_MAX} bytes")))
            }
            Err(error) => Err(transient(error)),
        }
    };
    // The connection may end before its last bytes have been collected.
    let failure = async {
        match connection.await {
            Ok(()) => std::future::pending().await,
            Err(error) => transient(error),
        }
    };
    tokio::select! {
        biased;
        result = response => result,
        error = failure => Err(error),
    }
}

fn check_status(status: StatusCode) -> Result<(), FetchError> {
    let why = format!("the response has HTTP status {status}");
    match status.as_u16() {
        200 | 201 => Ok(()),
        300..=399 => Err(FetchError::Permanent(format!("{why}, and redirects are not followed"))),
        408 | 429 | 500.. => Err(FetchError::Transient(why)),
        _ => Err(FetchError::Permanent(why)),
    }
}
