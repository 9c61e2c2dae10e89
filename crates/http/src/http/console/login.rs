//! The login page, the check of its credentials, and the logout.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};

use super::cookies::{is_same_token, new_token};
use super::forms::{self, FormFields, LOGIN_FORM};
use super::gate::Visit;
use super::guards::{Rejection, local_target, wants_page};
use super::sessions::Session;
use super::sso::continue_at;
use super::{HOME, pages};
use crate::http::authenticator::{Credential, LoginError};
use crate::http::login_limit::ATTEMPT_INTERVAL;
use crate::http::login_methods::LoginMethods;
use crate::telemetry::text::shortened;
use crate::types::NodeId;

pub(super) const LOGIN_PATH: &str = "/console/login";
pub(super) const LOGOUT_PATH: &str = "/console/logout";
/// The longest user name that the page repeats. Escaping multiplies its size.
const USER_BYTES_MAX: usize = 512;

const NEEDS_TLS: &str = "This connection is not encrypted, so the console accepts no credentials on it. Set http.security.protocol to \
                         SSL or SASL_SSL, or connect through an SSH tunnel. Behind a proxy that terminates TLS, set \
                         http.console.allow.plaintext.login=true.";
const NO_METHOD: &str = "This cluster is secured, but the console has no way to check who you are. It needs a client listener with \
                         SCRAM, PLAIN or OAUTHBEARER, or a client certificate in your browser, http.security.protocol=SSL and \
                         listener.name.http.ssl.client.auth. With an authorizer, http.security.protocol=SASL_SSL with \
                         listener.name.http.sasl.enabled.mechanisms works too.";
const NO_METHOD_ON_CONTROLLER: &str = "This node is only a controller, and has no client listener whose users could log in. Open \
                                       /console on the HTTP listener of a broker. To log in here, set the trust store and the mapping \
                                       rules, or the SASL mechanisms, with the prefix listener.name.http.";

const NO_SSO: &str = "Single sign-on is configured, but not offered. It needs a client listener with OAUTHBEARER for the provider's \
                      tokens, or an authorizer on a broker, and a client certificate if the listeners require one.";
const PENDING_REFRESH: &str = "Your token has expired, and the single sign-on provider is not available. Your session continues once it \
                               is back.";

/// What the login page shows.
pub(super) struct LoginView {
    pub(super) node_id: NodeId,
    pub(super) csrf: String,
    /// The page to open after the login.
    pub(super) next: String,
    /// The user name of a failed attempt.
    pub(super) user: String,
    pub(super) error: Option<String>,
    pub(super) accepts_password: bool,
    pub(super) accepts_token: bool,
    /// The host of the single sign-on provider, if that is offered.
    pub(super) provider: Option<String>,
    /// The principal of the browser's TLS certificate.
    pub(super) certificate: Option<String>,
    /// Why no method is offered, or why the user is here again.
    pub(super) notice: Option<String>,
}

impl Visit<'_> {
    /// The valid session that the request's cookie names.
    pub(super) fn session(&self) -> Option<Arc<Session>> {
        let (console, now) = (self.console, self.console.env.clock.now());
        let mut ids = console.cookies.session.tokens(&self.head.headers).filter(|_| self.is_confidential());
        let session = ids.find_map(|id| console.sessions.find(id, now))?;
        let is_allowed = match &session.sso {
            Some(sso) => sso.is_still_allowed(&console.authenticator, &self.methods()),
            None => self.methods().still_allow(&session.login()),
        };
        is_allowed.then_some(session)
    }

    /// True if the session's token has expired, and has not been refreshed yet.
    pub(super) fn awaits_refresh(&self, session: &Session) -> bool {
        session.sso.is_some() && !session.login().is_valid(self.console.env.clock.now())
    }

    /// A browser gets the login page, so that its user can log in another way.
    pub(super) fn report_pending_refresh(&self) -> Response {
        if wants_page(&self.head.headers) && self.head.method != Method::POST {
            return self.ask_to_log_in();
        }
        let detail = format!("{PENDING_REFRESH} Nothing was changed.");
        Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "The session cannot be refreshed", detail).page()
    }

    /// The response to a request without a session.
    pub(super) fn ask_to_log_in(&self) -> Response {
        if !wants_page(&self.head.headers) {
            return Rejection::new(StatusCode::UNAUTHORIZED, "Login required", "Reload the page to log in.")
                .page();
        }
        // The target of a POST is not a page.
        let wanted = self.head.uri.path_and_query().filter(|_| self.head.method != Method::POST);
        let next: String =
            form_urlencoded::byte_serialize(local_target(wanted.map_or(HOME, |it| it.as_str())).as_bytes())
                .collect();
        Redirect::to(&format!("{LOGIN_PATH}?next={next}")).into_response()
    }

    /// Serves [`LOGIN_PATH`].
    pub(super) async fn log_in(&self, body: Body) -> Result<Response, Rejection> {
        let (console, headers) = (self.console, &self.head.headers);
        let fields = forms::read(self.head, body, LOGIN_FORM).await?;
        let (methods, previous) = (self.methods(), self.session());
        let mut proceed = Redirect::to(local_target(fields.text("next"))).into_response();
        if self.head.method != Method::POST {
            if let Some(session) = &previous {
                console.refresh_if_due(session).await;
            }
            return if self.session().is_some_and(|it| !self.awaits_refresh(&it)) {
                Ok(proceed)
            } else {
                self.login_page(&methods, &fields, StatusCode::OK, None)
            };
        }
        let failed = |status, why: &str| self.login_page(&methods, &fields, status, Some(why));
        if methods.is_empty() && !self.offers_sso(&methods) {
            return failed(StatusCode::FORBIDDEN, "The credentials were not checked.");
        }
        if !console.cookies.login.tokens(headers).any(|token| is_same_token(token, fields.text("csrf"))) {
            return failed(
                StatusCode::FORBIDDEN,
                "The form has expired, or your browser blocks cookies. Try again. A proxy must send all requests of a browser to the same node.",
            );
        }
        if let Some(sso) =
            console.sso.as_ref().filter(|_| fields.text("method") == "sso" && self.offers_sso(&methods))
        {
            return self.begin_sso(sso, &methods, &fields).await;
        }
        let credential = credential_of(&methods, &fields);
        let result =
            console.authenticator.log_in(self.client.peer, "console", &methods.servers, credential).await;
        if matches!(result, Err(LoginError::Limited)) {
            let seconds = ATTEMPT_INTERVAL.as_secs();
            let why =
                format!("Too many logins from your address have failed. Try again in {seconds} seconds.");
            let mut response = failed(StatusCode::TOO_MANY_REQUESTS, &why)?;
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
            return Ok(response);
        }
        let Ok(login) = result else {
            let why = match fields.text("method") {
                "token" => "Authentication failed: the token is invalid or has expired.",
                "certificate" => {
                    "Authentication failed: your browser has sent no certificate that this listener accepts as a login."
                }
                _ => "Authentication failed: the user name or the password is wrong.",
            };
            return failed(StatusCode::UNAUTHORIZED, why);
        };
        previous.iter().for_each(|session| console.sessions.end(session));
        let id = console.sessions.create(&console.env.seeds, login, None, console.env.clock.now())?;
        console.cookies.session.set(headers, &mut proceed, Some(&id));
        Ok(proceed)
    }

    /// Serves a POST to [`LOGOUT_PATH`]. It takes no share of the request limits, so that it works while they are used up.
    pub(super) async fn log_out(&self, session: &Arc<Session>, body: Body) -> Result<Response, Rejection> {
        let fields = forms::read(self.head, body, LOGIN_FORM).await?;
        if !is_same_token(&session.csrf_token, fields.text("csrf")) {
            return Err(Rejection::invalid_token());
        }
        self.console.sessions.end(session);
        self.console.clients.close_all_of(&session.login().principal);
        let return_uri = self.callback_url(self.is_form_on_https());
        let mut response =
            match session.sso.as_ref().and_then(|sso| sso.log_out(self.console, session, &return_uri)) {
                Some(url) => continue_at("Logging out", &url)?,
                None => Redirect::to(&format!("{LOGIN_PATH}?logged_out")).into_response(),
            };
        self.console.cookies.session.set(&self.head.headers, &mut response, None);
        Ok(response)
    }

    /// True if credentials and session ids may be sent over this connection.
    fn is_confidential(&self) -> bool {
        (self.console.has_tls && !self.client.skips_tls)
            || self.is_local()
            || self.console.settings.allows_plaintext_login
    }

    pub(super) fn offers_sso(&self, methods: &LoginMethods) -> bool {
        let accepts_token =
            methods.accepts_token() || methods.client_servers.iter().any(|it| it.accepts_token());
        self.console.sso.is_some() && (accepts_token || methods.accepts_id_token)
    }

    pub(super) fn methods(&self) -> LoginMethods {
        match self.is_confidential() {
            true => LoginMethods::of(&self.backend.broker, &self.console.authenticator, self.client),
            false => LoginMethods::default(),
        }
    }

    pub(super) fn login_page(
        &self,
        methods: &LoginMethods,
        fields: &FormFields,
        status: StatusCode,
        error: Option<&str>,
    ) -> Result<Response, Rejection> {
        let (cookies, headers, config) =
            (&self.console.cookies, &self.head.headers, &self.backend.broker.config);
        let provider = self.console.sso.as_ref().filter(|_| self.offers_sso(methods));
        let notice = match methods.is_empty() && provider.is_none() {
            true if !self.is_confidential() => Some(NEEDS_TLS),
            true if config.is_broker => Some(NO_METHOD),
            true => Some(NO_METHOD_ON_CONTROLLER),
            false if fields.get("logged_out").is_some() => Some("You have logged out."),
            false if self.session().is_some_and(|it| self.awaits_refresh(&it)) => Some(PENDING_REFRESH),
            false if self.console.sso.is_some() && provider.is_none() => Some(NO_SSO),
            false => cookies.session.tokens(headers).next().map(|_| "Your session has ended. Log in again."),
        };
        // An existing token is kept, so that the forms in other tabs stay valid.
        let csrf = match cookies.login.tokens(headers).next() {
            Some(token) => token.to_owned(),
            None => new_token(&self.console.env.seeds)?,
        };
        let view = LoginView {
            node_id: config.node_id,
            csrf,
            next: local_target(fields.text("next")).to_owned(),
            user: shortened(error.map_or("", |_| fields.text("user")), USER_BYTES_MAX).into_owned(),
            error: error.map(str::to_owned),
            accepts_password: methods.accepts_password(),
            accepts_token: methods.accepts_token(),
            provider: provider.map(|sso| sso.name().to_owned()),
            certificate: methods.certificate.as_ref().map(ToString::to_string),
            notice: notice.map(str::to_owned),
        };
        let mut response = (status, pages::login_page(&view)).into_response();
        cookies.login.set(headers, &mut response, Some(&view.csrf));
        Ok(response)
    }
}

fn credential_of<'a>(methods: &'a LoginMethods, fields: &'a FormFields) -> Credential<'a> {
    match (fields.text("method"), &methods.certificate) {
        ("password", _) => {
            Credential::Password { user: fields.text("user"), password: fields.text("password") }
        }
        ("token", _) => Credential::Token(fields.text("token").trim()),
        ("certificate", Some(principal)) => Credential::Certificate(principal),
        _ => Credential::Unusable("the login method is not enabled"),
    }
}
