//! The HTTP routes. They are part of the product's interface: a route or a JSON field may be added, but not removed.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::get;
use bytes::Bytes;
use serde::Serialize;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tower_service::Service as _;

use super::access::require_describe_cluster;
use super::listener::HttpService;
use super::unsent::Unsent;
use super::{Authenticator, Console, console};
use crate::admin::explain::{Finding, FindingJson, Severity};
use crate::admin::health::{Code, Diagnosis};
use crate::monitoring::health::Verdict;
use crate::monitoring::{Encoding, Monitor};
use crate::telemetry::text::{json_line, json_value};

const INDEX: &str =
    "/metrics\n/health/live\n/health/ready\n/health/in-sync\n/health/cluster\n/health/safe-to-stop\n";
/// The bytes of scrape responses that may wait for slow clients. One larger response may wait alone.
const UNSENT_BYTES_MAX: usize = 64 << 20;
const CONNECTIONS_MAX: usize = 256;
const SCRAPE_WAIT: Duration = Duration::from_secs(20);

#[derive(Clone)]
struct Shared {
    monitor: Arc<Monitor>,
    unsent_bytes: Arc<Semaphore>,
    /// Held from the start of a scrape until its response is within the budget.
    scrape_turn: Arc<Semaphore>,
}

/// The console, the metrics and the health checks.
pub fn monitoring_service(
    authenticator: &Arc<Authenticator>,
    monitor: &Arc<Monitor>,
    console: Option<Arc<Console>>,
) -> HttpService {
    let router = router(authenticator, monitor, console.is_some());
    HttpService {
        authenticator: Arc::clone(authenticator),
        respond: Box::new(move |client, mut request: Request| {
            if let Some(console) = console.clone().filter(|_| Console::owns(request.uri().path())) {
                return Box::pin(async move { console.serve(&client, request).await });
            }
            request.extensions_mut().insert(client);
            let routed = router.clone().call(request);
            Box::pin(async move { routed.await.into_response() })
        }),
        connections_max: CONNECTIONS_MAX,
        eviction_age_min: Duration::ZERO,
        serves_probes: true,
        persistent_until: None,
    }
}

fn router(authenticator: &Arc<Authenticator>, monitor: &Arc<Monitor>, has_console: bool) -> Router {
    let (unsent_bytes, scrape_turn) =
        (Arc::new(Semaphore::new(UNSENT_BYTES_MAX)), Arc::new(Semaphore::new(1)));
    Router::new()
        .route("/metrics", get(metrics))
        .route(
            "/health/cluster",
            get(async |State(it): State<Shared>| cluster_health(it.monitor.cluster_health().await.as_ref())),
        )
        .route(
            "/health/safe-to-stop",
            get(async |State(it): State<Shared>| health(&it.monitor.safe_to_stop().await)),
        )
        .route_layer(from_fn_with_state(Arc::clone(authenticator), require_describe_cluster))
        // Probes carry no credentials, and these routes reveal only the state of the process.
        .route("/health/live", get(async || health(&Verdict::default())))
        .route("/health/ready", get(async |State(it): State<Shared>| health(&it.monitor.readiness())))
        .route(
            "/health/in-sync",
            get(async |State(it): State<Shared>| health(&it.monitor.check_in_sync().await)),
        )
        .route("/", get(move |headers: HeaderMap| async move { index(&headers, has_console) }))
        .fallback(async || (StatusCode::NOT_FOUND, format!("Not found. The routes are:\n{INDEX}")))
        .layer(map_response(add_common_headers))
        .with_state(Shared { monitor: Arc::clone(monitor), unsent_bytes, scrape_turn })
}

fn index(headers: &HeaderMap, has_console: bool) -> Response {
    if has_console && console::wants_page(headers) {
        Redirect::to(console::HOME).into_response()
    } else {
        INDEX.into_response()
    }
}

async fn add_common_headers(mut response: Response) -> Response {
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[derive(Serialize)]
struct HealthReason<'a> {
    code: &'a str,
    message: &'a str,
}

/// The body of the `/health` routes.
#[derive(Serialize)]
struct HealthResponse<'a> {
    ok: bool,
    reasons: Vec<HealthReason<'a>>,
    warnings: Vec<HealthReason<'a>>,
}

fn health(verdict: &Verdict) -> Response {
    let [reasons, warnings] = [&verdict.reasons, &verdict.warnings].map(|reasons| {
        reasons.iter().map(|it| HealthReason { code: it.code, message: &it.message }).collect::<Vec<_>>()
    });
    let is_ok = verdict.reasons.is_empty();
    health_response(is_ok, &json_value(&HealthResponse { ok: is_ok, reasons, warnings }))
}

/// The body of `/health/cluster`.
#[derive(Serialize)]
struct ClusterHealthResponse<'a> {
    #[serde(flatten)]
    health: HealthResponse<'a>,
    status: &'a str,
    findings: Vec<FindingJson<'a>>,
}

fn cluster_health(diagnosis: &Diagnosis) -> Response {
    let [mut reasons, mut warnings] = [Severity::Problem, Severity::Warning].map(|it| diagnosis.codes(it));
    // A node that is down is also a lagging voter 5 s later, which must not change the reasons of its alert.
    if reasons.len() > 1 && diagnosis.has(Code::ControllersLagging) {
        reasons.retain(|code| *code != Code::ControllersLagging);
        warnings.push(Code::ControllersLagging);
    }
    let texts = [reasons, warnings].map(|codes| {
        codes.into_iter().map(|it| (it.reason_code(), diagnosis.message(it))).collect::<Vec<_>>()
    });
    let [reasons, warnings] = texts
        .each_ref()
        .map(|texts| texts.iter().map(|(code, message)| HealthReason { code, message }).collect::<Vec<_>>());
    let (is_ok, findings) = (reasons.is_empty(), diagnosis.findings());
    let body = ClusterHealthResponse {
        health: HealthResponse { ok: is_ok, reasons, warnings },
        status: diagnosis.status().name(),
        findings: findings.iter().map(Finding::json).collect(),
    };
    health_response(is_ok, &json_value(&body))
}

fn health_response(is_ok: bool, body: &serde_json::Value) -> Response {
    let status = if is_ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, [(header::CONTENT_TYPE, "application/json")], json_line(body) + "\n").into_response()
}

async fn metrics(State(shared): State<Shared>, headers: HeaderMap) -> Response {
    let accepted = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    let is_gzip =
        accepted.flat_map(|list| list.split(',')).any(|name| name.trim().eq_ignore_ascii_case("gzip"));
    let scrape = async {
        let _turn = shared.scrape_turn.acquire().await.ok()?;
        let body = shared.monitor.scrape(if is_gzip { Encoding::Gzip } else { Encoding::Identity }).await?;
        let bytes = body.len().min(UNSENT_BYTES_MAX) as u32;
        Some(Unsent { _budget: Arc::clone(&shared.unsent_bytes).acquire_many_owned(bytes).await.ok()?, body })
    };
    match timeout(SCRAPE_WAIT, scrape).await {
        Ok(Some(body)) => {
            let content_type = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
            (content_type, is_gzip.then_some([(header::CONTENT_ENCODING, "gzip")]), Bytes::from_owner(body))
                .into_response()
        }
        Ok(None) => (StatusCode::SERVICE_UNAVAILABLE, "The node is starting or stopping\n").into_response(),
        Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "Other scrapes are still in progress\n").into_response(),
    }
}
