//! Serves the schema registry over HTTP: the guards against web pages, the login and the memory limits, in this order.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{self, HeaderName};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use tokio::time::timeout;

use super::access::Client;
use super::api_login::ApiLogin;
use super::authenticator::{Authenticator, BASIC_CHALLENGE};
use super::console::guards::{check_host, check_origin};
use super::first_head::HeadCharge;
use super::listener::HttpService;
use super::login_limit::ATTEMPT_INTERVAL;
use super::optional_security::OptionalSecurity;
use super::request_body::{self, BodyError, BodyLimits, SMALL_BODY_BYTES};
use super::shared_bytes::{Owner, SharedBytes};
use super::unsent::Unsent;
use crate::api::{Broker, Services};
use crate::config::schema_registry::{LISTENER_NAME, RegistryListenerSettings};
use crate::schema_registry::rest::{self, Caller, RestResponse};
use crate::schema_registry::state::RegistryError;

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const OPTIONAL_KEY: &str = "schema.registry.security.optional";
const CONNECTIONS_MAX: usize = 4096;
/// When more serializers start at once, the later ones wait instead of closing the connections of the earlier ones.
const EVICTION_AGE_MIN: Duration = Duration::from_secs(5);
/// For all request bodies that are not small, and again for all such responses.
const BUDGET_BYTES: usize = 64 << 20;
/// What one user may hold of each budget. Its oldest request may exceed that.
const SHARE_BYTES: usize = BUDGET_BYTES / 4;
/// A connection stays open for 30 s after its last request has begun.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);

const BODY_LIMITS: BodyLimits =
    BodyLimits { bytes_max: rest::BODY_BYTES_MAX, allows_slow_senders: false, memory_wait: REQUEST_TIMEOUT };

struct RegistryServer {
    services: Arc<Services>,
    login: ApiLogin,
    settings: RegistryListenerSettings,
    request_bytes: Arc<SharedBytes>,
    unsent_bytes: Arc<SharedBytes>,
}

/// The registry shares the login limits of `authenticator`.
pub fn registry_service(
    broker: &Arc<Broker>,
    services: &Arc<Services>,
    authenticator: &Authenticator,
    settings: RegistryListenerSettings,
) -> HttpService {
    let optional =
        OptionalSecurity::of(OPTIONAL_KEY, &broker.layers.load(), &broker.config, &authenticator.security);
    let server = Arc::new(RegistryServer {
        services: Arc::clone(services),
        login: ApiLogin {
            broker: Arc::clone(broker),
            authenticator: authenticator.for_listener(LISTENER_NAME, optional),
            names: ("the registry", "schema.registry"),
            accepts_remote_login: settings.accepts_remote_login,
            reuse_time: Duration::ZERO,
        },
        settings,
        request_bytes: SharedBytes::new(BUDGET_BYTES, SHARE_BYTES),
        unsent_bytes: SharedBytes::new(BUDGET_BYTES, SHARE_BYTES),
    });
    HttpService {
        authenticator: Arc::clone(&server.login.authenticator),
        respond: Box::new(move |client, request| Box::pin(Arc::clone(&server).serve(client, request))),
        connections_max: CONNECTIONS_MAX,
        eviction_age_min: EVICTION_AGE_MIN,
        serves_probes: false,
        persistent_until: None,
    }
}

impl RegistryServer {
    async fn serve(self: Arc<Self>, client: Client, request: Request) -> Response {
        let (mut head, mut body) = request.into_parts();
        let mut owner = None;
        let result = timeout(REQUEST_TIMEOUT, self.dispatch(&client, &mut head, &mut body, &mut owner))
            .await
            .unwrap_or_else(|_| {
                let why = format!(
                    "The request timed out after {} s. A change may still take effect",
                    REQUEST_TIMEOUT.as_secs()
                );
                Err(RegistryError::new(RegistryError::TIMEOUT, why))
            });
        if result.as_ref().is_err_and(|error| ![408, RegistryError::TIMEOUT].contains(&error.code)) {
            request_body::discard(body, rest::BODY_BYTES_MAX).await;
        }
        let (status, body) =
            self.charge(result.unwrap_or_else(RestResponse::from), owner.as_ref().unwrap_or(&None));
        let mut response = http_response(&head.headers, status, body);
        if owner.is_none() {
            // Only the first head of a connection counts against the memory of clients that have not logged in.
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Sets `owner` once the client has passed the login.
    async fn dispatch(
        &self,
        client: &Client,
        head: &mut Parts,
        body: &mut Body,
        owner: &mut Option<Owner>,
    ) -> Result<RestResponse, RegistryError> {
        self.check_web_page(head)?;
        // Until the registry exists, the broker may not know the current users and ACLs.
        let registry = self
            .services
            .schema_registry()
            .ok_or_else(|| RegistryError::new(503, "The broker is starting"))?;
        let login = self.login.authenticate(client, &head.headers).await;
        let (principal, login) = login.map_err(|(status, why)| RegistryError::new(status.into(), why))?;
        let caller = Caller {
            principal,
            security: Arc::clone(&self.login.authenticator.security),
            address: client.peer.ip().to_canonical(),
            api_key: -1,
            listener: LISTENER_NAME.into(),
            client_id: "".into(),
        };
        head.extensions.remove::<Arc<HeadCharge>>();
        let owner = owner.insert(login.map(|_| Arc::clone(caller.principal.text())));
        let (body, _reservation) = request_body::read(body, &self.request_bytes, owner, BODY_LIMITS)
            .await
            .map_err(|error| match error {
                BodyError::TooLarge => rest::body_too_large(rest::BODY_BYTES_MAX),
                other => RegistryError::new(other.status().into(), other.to_string()),
            })?;
        let target = head.uri.path_and_query().map_or("/", |it| it.as_str());
        Ok(rest::handle(registry, caller, head.method.as_str(), target, body).await)
    }

    /// Browsers send `Origin` with every write. Other clients may use any host name, as they do behind a load balancer.
    fn check_web_page(&self, head: &Parts) -> Result<(), RegistryError> {
        let headers = &head.headers;
        if check_origin(&head.method, headers).is_err() {
            return Err(RegistryError::new(
                403,
                "The registry accepts no requests from the pages of other sites",
            ));
        }
        let is_browser =
            headers.contains_key(header::ORIGIN) || text(headers, header::USER_AGENT).starts_with("Mozilla/");
        if is_browser && check_host(headers, &self.settings.allowed_hosts).is_err() {
            let why = "A browser must use the node's IP address, its advertised host, or a name in schema.registry.allowed.hosts";
            return Err(RegistryError::new(403, why));
        }
        // An HTML form cannot send these types.
        let media_type = text(headers, header::CONTENT_TYPE)
            .split(';')
            .next()
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase();
        let is_json = media_type.ends_with("json") || matches!(&*media_type, "" | "application/octet-stream");
        if !is_json && [Method::POST, Method::PUT].contains(&head.method) {
            return Err(RegistryError::new(
                415,
                format!("Send the body with Content-Type: {CONTENT_TYPE} or application/json"),
            ));
        }
        Ok(())
    }

    /// Counts a response against the budget until it is written. Waiting for the budget would hold the memory anyway.
    fn charge(&self, RestResponse { status, mut body }: RestResponse, owner: &Owner) -> (u16, Bytes) {
        if body.len() <= SMALL_BODY_BYTES {
            return (status, body.into());
        }
        body.shrink_to_fit();
        let mut reservation = self.unsent_bytes.reservation(owner);
        if reservation.try_grow(body.len()) {
            return (status, Bytes::from_owner(Unsent { body, _budget: reservation }));
        }
        let why = "Too many large responses are waiting for slow clients. Try again";
        self.charge(RegistryError::new(503, why).into(), owner)
    }
}

fn text(headers: &HeaderMap, name: HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn http_response(request: &HeaderMap, status: u16, body: Bytes) -> Response {
    let accepted = text(request, header::ACCEPT);
    let content_type = [CONTENT_TYPE, "application/vnd.schemaregistry+json", "application/json"]
        .into_iter()
        .find(|it| accepted.contains(it));
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type.unwrap_or(CONTENT_TYPE)));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    match status {
        401 => headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(BASIC_CHALLENGE)),
        429 => headers.insert(header::RETRY_AFTER, ATTEMPT_INTERVAL.as_secs().into()),
        _ => None,
    };
    response
}
