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
        self.methods().still_allow(&session.login).then_some(session)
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
            return if previous.is_some() {
                Ok(proceed)
            } else {
                self.login_page(&methods, &fields, StatusCode::OK, None)
            };
        }
        let failed = |status, why: &str| self.login_page(&methods, &fields, status, Some(why));
        if methods.is_empty() {
            return failed(StatusCode::FORBIDDEN, "The credentials were not checked.");
        }
        if !console.cookies.login.tokens(headers).any(|token| is_same_token(token, fields.text("csrf"))) {
            return failed(
                StatusCode::FORBIDDEN,
                "The form has expired, or your browser blocks cookies. Try again.",
            );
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
        let id = console.sessions.create(&console.env.seeds, login, console.env.clock.now())?;
        console.cookies.session.set(headers, &mut proceed, Some(&id));
        Ok(proceed)
    }

    /// Serves a POST to [`LOGOUT_PATH`]. It takes no share of the request limits, so that it works while they are used up.
    pub(super) async fn log_out(&self, session: &Session, body: Body) -> Result<Response, Rejection> {
        let fields = forms::read(self.head, body, LOGIN_FORM).await?;
        if !is_same_token(&session.csrf_token, fields.text("csrf")) {
            return Err(Rejection::invalid_token());
        }
        self.console.sessions.end(session);
        self.console.clients.close_all_of(&session.login.principal);
        let mut response = Redirect::to(&format!("{LOGIN_PATH}?logged_out")).into_response();
        self.console.cookies.session.set(&self.head.headers, &mut response, None);
        Ok(response)
    }

    /// True if credentials and session ids may be sent over this connection.
    fn is_confidential(&self) -> bool {
        (self.console.has_tls && !self.client.skips_tls)
            || self.is_local()
            || self.console.settings.allows_plaintext_login
    }

    fn methods(&self) -> LoginMethods {
        match self.is_confidential() {
            true => LoginMethods::of(&self.backend.broker, &self.console.authenticator, self.client),
            false => LoginMethods::default(),
        }
    }

    fn login_page(
        &self,
        methods: &LoginMethods,
        fields: &FormFields,
        status: StatusCode,
        error: Option<&str>,
    ) -> Result<Response, Rejection> {
        let (cookies, headers, config) =
            (&self.console.cookies, &self.head.headers, &self.backend.broker.config);
        let notice = match methods.is_empty() {
            true if !self.is_confidential() => Some(NEEDS_TLS),
            true if config.is_broker => Some(NO_METHOD),
            true => Some(NO_METHOD_ON_CONTROLLER),
            false if fields.get("logged_out").is_some() => Some("You have logged out."),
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
