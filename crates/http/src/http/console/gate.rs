//! The way of a request to its page: the guards, the login, the limits and the CSRF token, in this order.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Redirect, Response};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use tokio::time::timeout;
use tower_service::Service as _;

use super::context::Permits;
use super::cookies::{is_same_token, new_token};
use super::forms::{self, PAGE_FORM};
use super::guards::{self, Rejection};
use super::login::{LOGIN_PATH, LOGOUT_PATH};
use super::sessions::Session;
use super::sso::CALLBACK_PATH;
use super::{Backend, Console, ConsoleSession, HOME, pages};
use crate::http::access::Client;
use crate::http::dialer::{User, check_reaches_brokers};
use crate::http::login_methods::requires_login;
use crate::monitoring::NodeState;
use crate::security::Principal;

/// For the whole request. A connection stays open for 30 s after its last request has begun.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
/// How long a request waits for others to finish.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Routers {
    assets: Router,
    pages: Router,
}

impl Routers {
    fn new() -> Routers {
        let complete = |router: Router| {
            let not_found = || {
                Rejection::new(
                    StatusCode::NOT_FOUND,
                    "Page not found",
                    "The console has no page at this address.",
                )
                .page()
            };
            router
                .fallback(move || async move { not_found() })
                .method_not_allowed_fallback(async || wrong_method().page())
        };
        Routers { assets: complete(pages::assets()), pages: complete(pages::router()) }
    }
}

fn wrong_method() -> Rejection {
    let detail = "Pages are loaded with GET, and changes are sent with POST from their forms.";
    Rejection::new(StatusCode::METHOD_NOT_ALLOWED, "Method not allowed", detail)
}

async fn route(router: &Router, request: Request) -> Response {
    let Ok(response) = router.clone().call(request).await;
    response
}

/// A request to a running node that has passed the checks of its host and origin.
pub(super) struct Visit<'a> {
    pub(super) console: &'a Arc<Console>,
    pub(super) backend: &'a Arc<Backend>,
    pub(super) client: &'a Client,
    pub(super) head: &'a Parts,
}

impl Console {
    /// Serves a request for a path that the console [owns](Console::owns).
    pub(in crate::http) async fn serve(self: &Arc<Self>, client: &Client, request: Request) -> Response {
        let outcome = timeout(REQUEST_TIMEOUT, self.dispatch(client, request)).await.unwrap_or_else(|_| {
            let detail = format!(
                "The request did not finish within {} s. If it was a change, check whether it took effect before you repeat it.",
                REQUEST_TIMEOUT.as_secs()
            );
            Err(Rejection::new(StatusCode::GATEWAY_TIMEOUT, "The request timed out", detail))
        });
        let mut response = outcome.unwrap_or_else(|rejection| rejection.page());
        guards::add_security_headers(response.headers_mut());
        response
    }

    async fn dispatch(self: &Arc<Self>, client: &Client, request: Request) -> Result<Response, Rejection> {
        let (head, body) = request.into_parts();
        if ![Method::GET, Method::HEAD, Method::POST].contains(&head.method) {
            return Err(wrong_method());
        }
        // The assets are the same in every binary, and the pages that explain a rejection need them.
        if head.uri.path().starts_with("/console/assets/") {
            return Ok(route(&self.routers().assets, Request::from_parts(head, Body::empty())).await);
        }
        guards::check_host(&head.headers, &self.settings.allowed_hosts)?;
        guards::check_origin(&head.method, &head.headers)?;
        let visit = Visit { console: self, backend: self.running_backend()?, client, head: &head };
        let is_logout = head.uri.path() == LOGOUT_PATH && head.method == Method::POST;
        if self.sso.is_none() && !requires_login(&visit.backend.broker, &self.authenticator) {
            visit.check_may_be_anonymous()?;
            if is_logout || head.uri.path() == LOGIN_PATH {
                return Ok(Redirect::to(HOME).into_response());
            }
            return visit.open_page(None, body).await;
        }
        if head.uri.path() == LOGIN_PATH {
            return visit.log_in(body).await;
        }
        if let Some(sso) = self.sso.as_ref().filter(|_| head.uri.path() == CALLBACK_PATH) {
            return visit.complete_sso(sso).await;
        }
        let mut session = visit.session();
        if let Some(found) = session.as_ref().filter(|it| it.sso.is_some() && !is_logout) {
            self.refresh_if_due(found).await;
            // The refresh may have ended the session.
            session = visit.session();
        }
        match session {
            None if !is_logout && visit.is_admitted_without_login() => visit.open_page(None, body).await,
            None => Ok(visit.ask_to_log_in()),
            Some(session) if is_logout => visit.log_out(&session, body).await,
            Some(session) if visit.awaits_refresh(&session) => Ok(visit.report_pending_refresh()),
            Some(session) => visit.open_page(Some(&session), body).await,
        }
    }

    fn routers(&self) -> &Routers {
        self.routers.get_or_init(Routers::new)
    }

    fn running_backend(&self) -> Result<&Arc<Backend>, Rejection> {
        let (title, detail) = match (self.monitor.state(), self.backend.get()) {
            (NodeState::Running | NodeState::PendingControlledShutdown, Some(backend)) => return Ok(backend),
            (NodeState::ShuttingDown, _) => {
                ("The node is shutting down", "Open the console of another node.")
            }
            (NodeState::Recovery, _) => {
                ("The node is starting", "It is recovering its logs. Reload this page in a moment.")
            }
            _ => (
                "The node is starting",
                "It does not accept clients yet. A broker first has to register, which needs a majority of the controllers. Reload this \
                 page in a moment.",
            ),
        };
        Err(Rejection::new(StatusCode::SERVICE_UNAVAILABLE, title, detail))
    }
}

impl Visit<'_> {
    pub(super) fn address(&self) -> IpAddr {
        self.client.peer.ip().to_canonical()
    }

    pub(super) fn is_local(&self) -> bool {
        guards::is_local(self.address(), &self.head.headers)
    }

    fn check_may_be_anonymous(&self) -> Result<(), Rejection> {
        if self.is_local() || self.console.settings.allows_remote {
            return Ok(());
        }
        let detail = "This cluster has no authentication, so its console serves only the machine that the node runs on. Connect through \
                      an SSH tunnel, secure the cluster, or set http.console.allow.remote=true (in a container, \
                      KAFKA_HTTP_CONSOLE_ALLOW_REMOTE=true, with the port published on 127.0.0.1 only). With that setting, \
                      any client of this port can read and change everything.";
        Err(Rejection::new(StatusCode::FORBIDDEN, "The console is local only", detail))
    }

    /// Optional security admits the browsers that the console of an open cluster serves, and no others.
    fn is_admitted_without_login(&self) -> bool {
        self.check_may_be_anonymous().is_ok()
            && self.console.authenticator.admit_without_login(self.client.peer).is_some()
    }

    /// `session` is `None` if the console requires no login.
    async fn open_page(&self, session: Option<&Session>, body: Body) -> Result<Response, Rejection> {
        let (console, head) = (self.console, self.head);
        if head.uri.path().strip_suffix('/') == Some(HOME) {
            return Ok(Redirect::to(HOME).into_response());
        }
        check_reaches_brokers(self.backend).map_err(|why| {
            Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "Open the console of a broker", why)
        })?;
        let (principal, csrf_token) = match session {
            Some(session) => (session.login().principal, session.csrf_token.clone()),
            None => {
                let token = new_token(&console.env.seeds)?;
                (Principal::user("ANONYMOUS"), console.open_csrf_token.get_or_init(|| token).clone())
            }
        };
        let permits = self.wait_for_turn(session).await?;
        let fields = forms::read(head, body, PAGE_FORM).await?;
        if head.method == Method::POST && !is_same_token(&csrf_token, fields.text("csrf")) {
            return Err(Rejection::invalid_token());
        }
        let user = User { principal, address: self.address(), has_logged_in: session.is_some() };
        let context = ConsoleSession::new(console, self.backend, user, csrf_token, Arc::clone(&permits));
        let mut request = Request::from_parts(head.clone(), Body::empty());
        request.extensions_mut().insert(Arc::new(context));
        request.extensions_mut().insert(fields);
        let response = route(&console.routers().pages, request).await;
        Ok(response.map(|body| {
            let hold = move |bytes| Bytes::from_owner(Unsent { bytes, _permits: Arc::clone(&permits) });
            Body::new(body.map_frame(move |frame| frame.map_data(&hold)))
        }))
    }

    async fn wait_for_turn(&self, session: Option<&Session>) -> Result<Permits, Rejection> {
        let limits: Vec<_> = session
            .into_iter()
            .flat_map(|it| &it.requests)
            .chain([&self.console.requests])
            .cloned()
            .collect();
        let acquire = async {
            let mut permits = Vec::new();
            for limit in limits {
                permits.push(limit.acquire_owned().await.ok()?);
            }
            Some(Permits::from(permits))
        };
        timeout(QUEUE_TIMEOUT, acquire).await.ok().flatten().ok_or_else(|| {
            let detail = "Too many requests are in progress, and this one was not started. Close some tabs, or try again in a moment.";
            Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "The console is busy", detail)
        })
    }
}

/// A part of a response. Its request counts against the limits until it is written, so slow readers cannot pile responses up.
struct Unsent {
    bytes: Bytes,
    _permits: Permits,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
