//! Single sign-on: the way of a browser to the OpenID Connect provider and back.
//!
//! Each step continues with a page instead of a redirect. The content security policy lets no form lead to another site, and a browser
//! does not send the `SameSite=Strict` session cookie along redirects that another site has started.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::cookies::new_token;
use super::forms::{self, FormFields, LOGIN_FORM};
use super::gate::Visit;
use super::guards::{Rejection, local_target};
use super::login::LOGIN_PATH;
use super::pages;
use super::sso_attempts::Attempts;
use super::sso_session::{Identification, SsoSession};
use crate::env::Seeds;
use crate::http::login_methods::LoginMethods;
use crate::security::oauth::oidc::{Attempt, Grant, OidcError, RelyingParty};
use crate::security::sasl::Login;

/// The one URL that the provider must know. Browsers return to it after a login and after a logout.
pub(super) const CALLBACK_PATH: &str = "/console/login/callback";
/// The logins that wait for the provider at once. Passwords and pages have limits of their own.
const LOGINS_MAX: usize = 8;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(3);
/// Shorter than the time limit of a request, so that the user gets the login page with its other methods.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(15);

const FOREIGN_STATE: &str = "This login has expired, or was not started in this browser and on this node. Try again. If several nodes \
                             share this address, their proxy must send all requests of a browser to the same node.";

/// The provider of a console.
pub struct SingleSignOn {
    pub(super) party: Arc<RelyingParty>,
    attempts: Attempts,
    logins: Semaphore,
    has_warned_of_no_refresh: AtomicBool,
}

impl SingleSignOn {
    pub fn new(party: RelyingParty, seeds: &Seeds) -> io::Result<SingleSignOn> {
        Ok(SingleSignOn {
            party: Arc::new(party),
            attempts: Attempts::new(seeds)?,
            logins: Semaphore::new(LOGINS_MAX),
            has_warned_of_no_refresh: AtomicBool::new(false),
        })
    }

    /// The host of the issuer, by which users know the provider.
    pub(super) fn name(&self) -> &str {
        self.party.issuer().split('/').nth(2).unwrap_or_default()
    }

    async fn turn(&self) -> Result<SemaphorePermit<'_>, OidcError> {
        let turn = timeout(QUEUE_TIMEOUT, self.logins.acquire()).await.ok().and_then(Result::ok);
        turn.ok_or_else(|| {
            OidcError::Unavailable(format!("{LOGINS_MAX} other logins are waiting for the provider"))
        })
    }
}

async fn in_time<T>(call: impl Future<Output = Result<T, OidcError>>) -> Result<T, OidcError> {
    let late = || {
        OidcError::Unavailable(format!(
            "the provider did not respond within {} s",
            PROVIDER_TIMEOUT.as_secs()
        ))
    };
    timeout(PROVIDER_TIMEOUT, call).await.unwrap_or_else(|_| Err(late()))
}

/// A page that sends the browser on to `url` at once.
pub(super) fn continue_at(title: &str, url: &str) -> Result<Response, Rejection> {
    let refresh = HeaderValue::try_from(format!("0; url={url}")).map_err(io::Error::other)?;
    Ok(([(header::REFRESH, refresh)], pages::onward_page(title, url)).into_response())
}

impl Visit<'_> {
    /// The callback URL as the browser sees it. The guards have checked the host.
    pub(super) fn callback_url(&self, is_https: bool) -> String {
        let host = self.head.headers.get(header::HOST).and_then(|it| it.to_str().ok()).unwrap_or_default();
        let (scheme, default_port) = if is_https { ("https", ":443") } else { ("http", ":80") };
        let host = host.strip_suffix(default_port).unwrap_or(host).to_ascii_lowercase();
        let host = host.replace(|c: char| !c.is_ascii_alphanumeric() && !"-._:[]".contains(c), "");
        format!("{scheme}://{host}{CALLBACK_PATH}")
    }

    /// True if the form of this request is on an `https:` page. A proxy may have terminated TLS.
    pub(super) fn is_form_on_https(&self) -> bool {
        match self.head.headers.get(header::ORIGIN) {
            Some(origin) => origin.as_bytes().starts_with(b"https://"),
            None => self.console.has_tls && !self.client.skips_tls,
        }
    }

    /// Sends the browser to the provider. The caller has checked the form's CSRF token.
    pub(super) async fn begin_sso(
        &self,
        sso: &SingleSignOn,
        methods: &LoginMethods,
        fields: &FormFields,
    ) -> Result<Response, Rejection> {
        let (cookie, seeds) = (&self.console.cookies.sso, &self.console.env.seeds);
        // An existing token is kept, so that the logins in other tabs stay valid.
        let browser = match cookie.tokens(&self.head.headers).next() {
            Some(token) => token.to_owned(),
            None => new_token(seeds)?,
        };
        let is_https = self.is_form_on_https();
        let attempt = sso.attempts.begin(
            seeds,
            &browser,
            &self.callback_url(is_https),
            local_target(fields.text("next")),
        )?;
        let url = async {
            let _turn = sso.turn().await?;
            in_time(sso.party.authorization_url(&attempt)).await
        };
        match url.await {
            Ok(url) => {
                let mut response = continue_at("Logging in", &url)?;
                cookie.set_secure(is_https, &mut response, Some(&browser));
                Ok(response)
            }
            Err(error) => self.sso_failed(methods, fields, &error).await,
        }
    }

    /// Serves [`CALLBACK_PATH`].
    pub(super) async fn complete_sso(&self, sso: &SingleSignOn) -> Result<Response, Rejection> {
        if self.head.method != Method::GET {
            return Err(Rejection::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "Method not allowed",
                "The provider must return with GET.",
            ));
        }
        let (console, methods) = (self.console, self.methods());
        let response = forms::read(self.head, Body::empty(), LOGIN_FORM).await?;
        if response.iter().next().is_none() {
            return Ok(Redirect::to(&format!("{LOGIN_PATH}?logged_out")).into_response());
        }
        let find = |browser| {
            let at =
                |is_https| sso.attempts.find(response.text("state"), browser, &self.callback_url(is_https));
            at(true).or_else(|| at(false))
        };
        let attempt = console.cookies.sso.tokens(&self.head.headers).find_map(find);
        let attempt = attempt.filter(|_| self.offers_sso(&methods));
        let is_known = attempt.is_some();
        let Some((target, attempt)) = attempt.and_then(|it| Some((sso.attempts.use_once(&it)?, it))) else {
            console
                .authenticator
                .report_sso_failure(self.client.peer, "the state is unknown, expired or used")
                .await;
            // The Back button leads here, without the cookie of a session that may well be valid.
            if is_known {
                let detail = "The provider's response works only once. If you have logged in with it, your session continues.";
                return Err(Rejection::new(StatusCode::FORBIDDEN, "This login has been used", detail));
            }
            return self.login_page(
                &methods,
                &FormFields::default(),
                StatusCode::FORBIDDEN,
                Some(FOREIGN_STATE),
            );
        };
        let redeemed = match sso.turn().await {
            Ok(_turn) => in_time(self.redeem(sso, &methods, &attempt, &response)).await,
            Err(error) => Err(error),
        };
        let (login, grant, identification) = match redeemed {
            Ok(redeemed) => redeemed,
            Err(error) => {
                return self.sso_failed(&methods, &FormFields::single("next", &target), &error).await;
            }
        };
        console.authenticator.audit(self.client.peer, login.mechanism, Ok(&login.principal));
        if !grant.can_refresh() && !sso.has_warned_of_no_refresh.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "The provider issued no refresh token, so a console session keeps its user and groups until its token expires. Add \
                 offline_access to http.console.oidc.scope, and set http.console.oidc.parameters=prompt=consent if the provider needs it"
            );
        }
        let session = SsoSession::new(&sso.party, grant, identification, console.settings.sso_refresh);
        let id =
            console.sessions.create(&console.env.seeds, login, Some(session), console.env.clock.now())?;
        let mut page = continue_at("Logged in", &target)?;
        console.cookies.session.set_secure(attempt.redirect_uri.starts_with("https:"), &mut page, Some(&id));
        Ok(page)
    }

    async fn redeem(
        &self,
        sso: &SingleSignOn,
        methods: &LoginMethods,
        attempt: &Attempt,
        response: &FormFields,
    ) -> Result<(Login, Grant, Identification), OidcError> {
        let grant = sso.party.redeem(attempt, &response.iter().collect::<Vec<_>>()).await?;
        let issuers = [
            sso.party.issuer().to_owned(),
            grant.access_token_issuer().unwrap_or_else(|| sso.party.issuer().to_owned()),
        ];
        let identification = Identification::choose(&self.console.authenticator, methods, issuers)?;
        Ok((identification.login(&sso.party, &grant).await?, grant, identification))
    }

    async fn sso_failed(
        &self,
        methods: &LoginMethods,
        fields: &FormFields,
        error: &OidcError,
    ) -> Result<Response, Rejection> {
        self.console.authenticator.report_sso_failure(self.client.peer, &error.to_string()).await;
        // The log has the details, which name the provider's internal addresses and the node's settings.
        let (status, why) = match error {
            OidcError::Unavailable(_) => {
                (StatusCode::BAD_GATEWAY, "the provider is not available. Try again later".to_owned())
            }
            OidcError::Denied { code, .. } => {
                (StatusCode::UNAUTHORIZED, format!("the provider returned the error {code}"))
            }
            OidcError::Invalid(_) => {
                (StatusCode::UNAUTHORIZED, "this node does not accept the provider's response".to_owned())
            }
        };
        self.login_page(
            methods,
            fields,
            status,
            Some(&format!("Single sign-on failed: {why}. The node's log has the details.")),
        )
    }
}
