//! The REST API: produce, read and work a queue over HTTP. `docs/reference/rest-api.md` describes it.
//!
//! It has no rights and no state of its own. Each request passes the guards against [`web_pages`] and the login, and then sends ordinary
//! Kafka requests in the name of its user ([`call`]), so the brokers apply their ACLs, quotas, validation and audit log. What a client
//! needs for its next request is in the response: an offset, an event id or a receipt.

mod call;
mod drafts;
mod error;
mod formats;
mod json;
mod limits;
mod log_reader;
mod memberships;
mod metadata;
mod produce;
mod produce_v3;
mod receipts;
mod receive;
mod records;
mod render;
mod routes;
#[cfg(feature = "schema-registry")]
mod schemas;
#[cfg(not(feature = "schema-registry"))]
#[path = "no_schemas.rs"]
mod schemas;
mod stream;
mod watchers;
mod web_pages;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, header};
use axum::response::Response;
use tokio::sync::Semaphore;

use self::call::Call;
use self::error::RestError;
use self::limits::{Throttles, WaitingRequests};
use self::memberships::Memberships;
use self::routes::{Input, Matched, Route};
use self::schemas::SchemaCache;
use self::watchers::Watchers;
use super::access::Client;
use super::api_login::ApiLogin;
use super::client_pool::ClientPool;
use super::dialer::{Entrance, User};
use super::first_head::HeadCharge;
use super::listener::HttpService;
use super::optional_security::OptionalSecurity;
use super::shared_bytes::SharedBytes;
use super::{Authenticator, Backend, Drain, request_body};
use crate::admin::proxy::{ProducerIds, ProxyClient};
use crate::config::memory::Budget;
use crate::config::rest::{LISTENER_NAME, OPTIONAL_KEY, RestSettings};
use crate::env::{Env, Signal};
use crate::monitoring::RestStats;
use crate::schema::sessionless_share::REST_CLIENT_ID;

const ENTRANCE: Entrance = Entrance { name: "REST API", client_id: REST_CLIENT_ID, listener: LISTENER_NAME };
/// The connections that remain for other requests when the most requests are waiting.
const OTHER_CONNECTIONS_MAX: usize = 4096;
const IDLE_CLIENTS_MAX: usize = 256;
const BUDGET_BYTES_MAX: usize = 64 << 20;
/// A fetch brings about this much into memory before it is counted.
const FETCH_BYTES: usize = 1 << 20;
/// The large bodies that are parsed or written at once. Each may have a decompressed batch.
const COMPUTATIONS_MAX: usize = 4;
const LOGIN_REUSE_TIME: Duration = Duration::from_secs(60);

struct RestServer {
    env: Env,
    backend: Arc<Backend>,
    settings: RestSettings,
    login: ApiLogin,
    has_started: Signal,
    drain: Drain,
    stats: Arc<RestStats>,
    clients: Arc<ClientPool<ProxyClient>>,
    producer_ids: ProducerIds,
    /// Rotates among the partitions for records without a key, and among the leaders of a queue.
    rotation: AtomicUsize,
    request_bytes: Arc<SharedBytes>,
    response_bytes: Arc<SharedBytes>,
    fetch_turns: Semaphore,
    computations: Arc<Semaphore>,
    waiting: WaitingRequests,
    throttles: Throttles,
    watchers: Watchers,
    memberships: Memberships,
    schemas: SchemaCache,
}

/// The API shares the login limits of `authenticator`. It responds with 503 until the signal is given.
pub fn rest_service(
    env: &Env,
    backend: Backend,
    authenticator: &Authenticator,
    settings: RestSettings,
    stats: Arc<RestStats>,
    (has_started, drain): (Signal, Drain),
) -> HttpService {
    let (broker, layers) = (Arc::clone(&backend.broker), backend.broker.layers.load_full());
    let optional = OptionalSecurity::of(OPTIONAL_KEY, &layers, &broker.config, &authenticator.security);
    // A body is copied several times on its way to a leader.
    let budget = (layers.memory_budgets().bytes(Budget::Requests) / 8).min(BUDGET_BYTES_MAX);
    let server = Arc::new(RestServer {
        env: env.clone(),
        backend: Arc::new(backend),
        login: ApiLogin {
            broker,
            authenticator: authenticator.for_listener(LISTENER_NAME, optional),
            names: ("the REST API", "rest"),
            accepts_remote_login: settings.accepts_remote_login,
            reuse_time: LOGIN_REUSE_TIME,
        },
        has_started,
        drain,
        clients: ClientPool::new(IDLE_CLIENTS_MAX),
        producer_ids: ProducerIds::default(),
        rotation: AtomicUsize::new(env.seeds.rng().below(1 << 16) as usize),
        request_bytes: SharedBytes::new(budget, budget / 4),
        response_bytes: SharedBytes::new(budget, budget / 4),
        fetch_turns: Semaphore::new((budget / FETCH_BYTES).max(8)),
        computations: Arc::new(Semaphore::new(COMPUTATIONS_MAX)),
        waiting: WaitingRequests::new(settings.waiting_requests_max, Arc::clone(&stats)),
        throttles: Throttles::default(),
        watchers: Watchers::default(),
        memberships: Memberships::default(),
        schemas: SchemaCache::default(),
        stats,
        settings,
    });
    HttpService {
        authenticator: Arc::clone(&server.login.authenticator),
        connections_max: server.settings.waiting_requests_max + OTHER_CONNECTIONS_MAX,
        eviction_age_min: Duration::from_secs(1),
        serves_probes: false,
        persistent_until: Some(server.drain.clone()),
        respond: Box::new(move |client, request| Box::pin(Arc::clone(&server).serve(client, request))),
    }
}

impl RestServer {
    async fn serve(self: Arc<Self>, client: Client, request: Request) -> Response {
        let (mut head, mut body) = request.into_parts();
        let (matched, mut is_admitted) = (routes::find(&head.method, head.uri.path()), false);
        let label = matched.as_ref().map_or("other", |it| it.template);
        let is_stream = matched.as_ref().is_ok_and(|it| it.route == Route::Stream);
        let result = self.dispatch(&client, matched, &mut head, &mut body, &mut is_admitted).await;
        let status = result.as_ref().map_or_else(RestError::status, |it| it.status().as_u16());
        let mut response = match result {
            Ok(response) => response,
            Err(error) if is_stream && stream::retries_only_after_success(&head.headers, &error) => {
                stream::failed(&error)
            }
            Err(error) => {
                // A client that waits for 100 Continue has sent nothing that could reset the connection.
                if error.status() != 408 && !head.headers.contains_key(header::EXPECT) {
                    request_body::discard(body, self.settings.request_bytes_max).await;
                }
                error.response()
            }
        };
        formats::set_response_type(&head.headers, response.headers_mut());
        web_pages::add_headers(&self.settings, &head.headers, response.headers_mut());
        if !is_admitted {
            // Only the first head of a connection counts against the memory of clients that have not logged in.
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        *self.stats.requests.lock().entry((label, status)).or_default() += 1;
        response
    }

    /// Sets `is_admitted` once the client has passed the login.
    async fn dispatch(
        self: &Arc<Self>,
        client: &Client,
        matched: Result<Matched, RestError>,
        head: &mut Parts,
        body: &mut Body,
        is_admitted: &mut bool,
    ) -> Result<Response, RestError> {
        let is_allowed_page = web_pages::check_origin(&self.settings, client, head)?;
        if is_allowed_page && head.method == Method::OPTIONS {
            return Ok(web_pages::preflight(&head.headers));
        }
        // Until it has started, the broker may not know the current users and ACLs.
        if !self.has_started.is_given() {
            return Err(RestError::unavailable("The broker is starting"));
        }
        if matched.as_ref().is_ok_and(|it| it.route == Route::Ready) {
            return metadata::ready(self);
        }
        let (principal, login) =
            self.login.authenticate(client, &head.headers).await.map_err(RestError::of_login)?;
        if login.is_none() && !is_allowed_page {
            web_pages::check_host(&self.settings, &head.headers)?;
        }
        head.extensions.remove::<Arc<HeadCharge>>();
        *is_admitted = true;
        let user =
            User { principal, address: client.peer.ip().to_canonical(), has_logged_in: login.is_some() };
        let call = Call::new(Arc::clone(self), user, login, client.connection.begin_use());
        let matched = matched?;
        if matches!(matched.route, Route::Records | Route::Stream) {
            let (server, owner) = (Arc::clone(self), call.owner.clone());
            *client.connection.may_stall.lock() = Some(Box::new(move || {
                server.response_bytes.has_room(&owner, FETCH_BYTES) && !server.waiting.is_full(&owner)
            }));
        }
        routes::handle(matched.route, call, &Input::new(matched, head)?, body).await
    }
}
