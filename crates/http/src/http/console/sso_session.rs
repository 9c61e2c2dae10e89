//! Keeps a session that began with single sign-on in step with the provider.
//!
//! A request refreshes the session's tokens when that is due, and the user then has the groups of the new token. No timer runs, so an
//! idle session does not keep its login at the provider alive.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Console;
use super::sessions::Session;
use crate::http::Authenticator;
use crate::http::login_methods::LoginMethods;
use crate::security::oauth::oidc::{Grant, OidcError, RelyingParty};
use crate::security::sasl::{Login, SaslServer};

/// How long a request waits for a refresh, with a token that is still valid and with one that has expired.
const WAIT_IF_VALID: Duration = Duration::from_secs(2);
const WAIT_IF_EXPIRED: Duration = Duration::from_secs(10);
/// The time between a failed refresh and the next.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Which token names the user.
pub(super) enum Identification {
    /// The access token, which one of these listeners must accept.
    AccessToken(Vec<Arc<SaslServer>>),
    IdToken,
}

impl Identification {
    /// The ID token counts only if no listener takes tokens of `issuers`. A user could otherwise have another name or other groups here.
    pub(super) fn choose(
        authenticator: &Authenticator,
        methods: &LoginMethods,
        issuers: [String; 2],
    ) -> Result<Identification, OidcError> {
        let knows = |server: &Arc<SaslServer>| issuers.iter().any(|issuer| server.accepts_tokens_of(issuer));
        let mut listeners = authenticator.client_listeners.all.iter().filter_map(|it| it.sasl.as_ref());
        let usable = [authenticator.token_servers(&methods.servers), methods.client_servers.clone()];
        match usable.into_iter().find(|servers| servers.iter().any(knows)) {
            Some(servers) => Ok(Identification::AccessToken(servers.into_iter().filter(knows).collect())),
            None if methods.accepts_id_token && !listeners.any(knows) => Ok(Identification::IdToken),
            None => Err(OidcError::Invalid(
                "no listener that this client may use accepts tokens of the provider".to_owned(),
            )),
        }
    }

    pub(super) async fn login(&self, party: &RelyingParty, grant: &Grant) -> Result<Login, OidcError> {
        let Identification::AccessToken(servers) = self else {
            let (principal, expires_at) = party.principal_of_id_token(grant)?;
            return Ok(Login::of_single_sign_on(principal, Some(expires_at)));
        };
        // After a key rotation, a listener fetches the new key within seconds. That must not end a session.
        let lacks_key = servers.iter().any(|server| server.lacks_key_of(grant.access_token()));
        let mut failure = String::new();
        for server in servers {
            match server.check_token(grant.access_token()).await {
                Ok(login) => {
                    return Ok(Login::of_single_sign_on(login.principal.clone(), login.expires_at()));
                }
                Err(error) => failure = error.detail,
            }
        }
        Err(if lacks_key { OidcError::Unavailable(failure) } else { OidcError::Invalid(failure) })
    }
}

pub(super) struct SsoSession {
    party: Arc<RelyingParty>,
    identification: Identification,
    interval: Duration,
    state: Mutex<State>,
}

struct State {
    grant: Grant,
    refreshed_at: Instant,
    /// When the last refresh failed, or a request stopped waiting for it.
    failed_at: Option<Instant>,
    has_logged_failure: bool,
    /// Closes when the refresh in progress ends. There is one at a time, because a refresh token may work only once.
    running: Option<watch::Receiver<()>>,
}

impl SsoSession {
    pub(super) fn new(
        party: &Arc<RelyingParty>,
        grant: Grant,
        identification: Identification,
        interval: Duration,
    ) -> SsoSession {
        let state = State {
            grant,
            refreshed_at: Instant::now(),
            failed_at: None,
            has_logged_failure: false,
            running: None,
        };
        SsoSession { party: Arc::clone(party), identification, interval, state: Mutex::new(state) }
    }

    pub(super) fn can_refresh(&self) -> bool {
        self.state.lock().grant.can_refresh()
    }

    /// True if the client could still log in this way. A session must not outlive the CA of a certificate that it needed.
    pub(super) fn is_still_allowed(&self, authenticator: &Authenticator, methods: &LoginMethods) -> bool {
        let Identification::AccessToken(servers) = &self.identification else {
            return methods.accepts_id_token;
        };
        let usable = [authenticator.token_servers(&methods.servers), methods.client_servers.clone()].concat();
        servers.iter().all(|server| usable.iter().any(|it| Arc::ptr_eq(it, server)))
    }

    /// Revokes the refresh token in the background. Returns the provider's logout page, which sends the browser on to `return_uri`.
    pub(super) fn log_out(
        &self,
        console: &Console,
        session: &Arc<Session>,
        return_uri: &str,
    ) -> Option<String> {
        let (session, running) = (Arc::clone(session), self.state.lock().running.clone());
        console.env.tasks.spawn("console token revocation", async move {
            if let Some(mut running) = running {
                let _ = running.changed().await;
            }
            let Some(sso) = &session.sso else { return };
            let grant = sso.state.lock().grant.clone();
            if let Err(error) = sso.party.revoke(&grant).await {
                tracing::info!(
                    "Failed to revoke the refresh token of {:?} at the logout: {error}",
                    session.login().principal.text()
                );
            }
        });
        self.party.logout_url(&self.state.lock().grant, return_uri)
    }
}

impl Console {
    /// Refreshes the tokens of `session` if that is due. Afterwards its login may still be expired, or the session may have ended.
    pub(super) async fn refresh_if_due(self: &Arc<Self>, session: &Arc<Session>) {
        let Some(sso) = &session.sso else { return };
        let is_valid = session.login().is_valid(self.env.clock.now());
        let mut running = {
            let mut state = sso.state.lock();
            let is_due = state.grant.can_refresh()
                && (!is_valid || state.refreshed_at.elapsed() >= sso.interval)
                && state.failed_at.is_none_or(|at| at.elapsed() >= RETRY_PAUSE);
            if is_due && state.running.is_none() {
                // A task of its own stores a rotated refresh token also if the browser stops waiting.
                let (console, session, (done, running)) =
                    (Arc::clone(self), Arc::clone(session), watch::channel(()));
                state.running = Some(running);
                self.env.tasks.spawn("console token refresh", async move {
                    console.refresh(&session).await;
                    drop(done);
                });
            }
            // While the provider is known to be down, a valid token waits for nothing.
            let Some(running) = state.running.clone().filter(|_| !is_valid || state.failed_at.is_none())
            else {
                return;
            };
            running
        };
        if timeout(if is_valid { WAIT_IF_VALID } else { WAIT_IF_EXPIRED }, running.changed()).await.is_err() {
            sso.state.lock().failed_at = Some(Instant::now());
        }
    }

    async fn refresh(&self, session: &Session) {
        let Some(sso) = &session.sso else { return };
        let (user, mut grant) =
            (Arc::clone(session.login().principal.text()), sso.state.lock().grant.clone());
        let refresh = async {
            sso.party.refresh(&mut grant).await?;
            match sso.identification.login(&sso.party, &grant).await? {
                login if *login.principal.text() != user => {
                    Err(OidcError::Invalid(format!("the new token names {:?}", login.principal.text())))
                }
                login if !login.is_valid(self.env.clock.now()) => {
                    Err(OidcError::Invalid("the provider returned no token that is still valid".to_owned()))
                }
                login => Ok(login),
            }
        };
        let (result, now) = (refresh.await, Instant::now());
        let failed_at = result.is_err().then_some(now);
        match result {
            Ok(login) => session.replace_login(login),
            Err(OidcError::Unavailable(why)) if !sso.state.lock().has_logged_failure => {
                tracing::warn!(
                    "Failed to refresh the console session of {user:?}: {why}. It pauses when its token expires"
                );
            }
            Err(OidcError::Unavailable(why)) => {
                tracing::debug!("Failed to refresh the console session of {user:?}: {why}")
            }
            Err(error) => {
                tracing::info!("Ending the console session of {user:?}: {error}");
                self.sessions.end(session);
            }
        }
        let mut state = sso.state.lock();
        let refreshed_at = if failed_at.is_none() { now } else { state.refreshed_at };
        *state =
            State { grant, refreshed_at, failed_at, has_logged_failure: failed_at.is_some(), running: None };
    }
}
