//! Checks every credential that reaches an HTTP listener, so that all routes share one limit and write the same audit events.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderValue;
use base64::Engine as _;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::LISTENER_NAME;
use super::login_limit::{LoginLimit, LoginSource};
use crate::env::{Conn, Seeds};
use crate::security::audit::AuthenticationEvent;
use crate::security::sasl::{Login, SaslServer};
use crate::security::{ListenerSecurity, NodeSecurity, Principal};

/// The checks in progress at once. With the delay, this bounds both the guesses of all clients and the CPU time of SCRAM.
const CHECKS_MAX: usize = 4;
const FAILURE_DELAY: Duration = Duration::from_millis(100);
pub(super) const BASIC_CHALLENGE: &str = r#"Basic realm="ottla", charset="UTF-8""#;

/// What a client presents. It has no `Debug`, because it holds secrets.
#[derive(Clone, Copy)]
pub(super) enum Credential<'a> {
    Password {
        user: &'a str,
        password: &'a str,
    },
    Token(&'a str),
    /// The principal of a certificate that the TLS handshake has verified.
    Certificate(&'a Principal),
    /// Why the request has nothing that can be checked.
    Unusable(&'static str),
}

impl<'a> Credential<'a> {
    /// What failures count against. The subject of an unverified token could name any user, so each token counts by itself.
    fn account(self) -> &'a str {
        match self {
            Credential::Password { user, .. } => user,
            Credential::Token(token) => token,
            Credential::Certificate(principal) => principal.text(),
            Credential::Unusable(_) => "",
        }
    }
}

pub(super) enum LoginError {
    Rejected,
    /// Too many logins have failed. Only a token is still checked then.
    Limited,
}

#[derive(Clone)]
pub struct Authenticator {
    pub(super) security: Arc<NodeSecurity>,
    pub(super) listener_name: &'static str,
    seeds: Seeds,
    checks: Arc<Semaphore>,
    limit: Arc<Mutex<LoginLimit>>,
}

impl Authenticator {
    pub fn new(security: Arc<NodeSecurity>, seeds: Seeds) -> Arc<Authenticator> {
        let (checks, limit) = (Arc::new(Semaphore::new(CHECKS_MAX)), Arc::new(Mutex::new(LoginLimit::new())));
        Arc::new(Authenticator { security, listener_name: LISTENER_NAME, seeds, checks, limit })
    }

    /// The authenticator of another listener. It shares the limits, so that a second port allows no additional guesses.
    #[cfg(feature = "schema-registry")]
    pub(super) fn for_listener(&self, listener_name: &'static str) -> Arc<Authenticator> {
        Arc::new(Authenticator { listener_name, ..self.clone() })
    }

    pub(super) fn listener(&self) -> Option<&ListenerSecurity> {
        self.security.listeners.get(self.listener_name)
    }

    /// Checks the Basic or Bearer credentials of an `Authorization` header.
    pub(super) async fn log_in_with_header(
        &self,
        peer: SocketAddr,
        servers: &[Arc<SaslServer>],
        authorization: Option<&HeaderValue>,
    ) -> Result<Principal, LoginError> {
        let header = authorization.ok_or(LoginError::Rejected)?.to_str().unwrap_or_default();
        let (scheme, value) = header.split_once(' ').unwrap_or_default();
        let decoded = base64::engine::general_purpose::STANDARD.decode(value.trim()).unwrap_or_default();
        let (entrance, credential) = match str::from_utf8(&decoded).ok().and_then(|it| it.split_once(':')) {
            _ if scheme.eq_ignore_ascii_case("Bearer") => ("Bearer", Credential::Token(value.trim())),
            Some((user, password)) if scheme.eq_ignore_ascii_case("Basic") => {
                ("Basic", Credential::Password { user, password })
            }
            _ => (
                "HTTP",
                Credential::Unusable("the Authorization header has neither Basic nor Bearer credentials"),
            ),
        };
        Ok(self.log_in(peer, entrance, servers, credential).await?.principal)
    }

    /// Runs the TLS handshake if the listener has TLS, and returns the principal of the client's certificate.
    pub(super) async fn accept(&self, conn: Box<dyn Conn>) -> io::Result<(Box<dyn Conn>, Option<Principal>)> {
        let listener = self.listener();
        let Some(tls) = listener.and_then(|it| it.tls.as_ref()) else { return Ok((conn, None)) };
        let peer = conn.peer_addr()?;
        let accepted = tls.accept(conn).await;
        match &accepted {
            Ok((_, Some(principal))) if listener.is_some_and(|it| it.sasl.is_none()) => {
                self.audit(peer, "SSL", Ok(principal));
            }
            // Health checks open the port only to see whether it listens.
            Err(error)
                if !matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) =>
            {
                self.audit(peer, "SSL", Err(&error.to_string()));
            }
            _ => {}
        }
        accepted
    }

    /// Checks a credential with each of `servers` in turn. The audit log shows `entrance` as the mechanism of a failure.
    pub(super) async fn log_in(
        &self,
        peer: SocketAddr,
        entrance: &str,
        servers: &[Arc<SaslServer>],
        credential: Credential<'_>,
    ) -> Result<Login, LoginError> {
        // Requests that wait here hold no attempt, so many valid ones at once do not reach the limit.
        let turn = self.checks.acquire().await.map_err(|_| LoginError::Limited)?;
        let source = LoginSource::new(peer.ip(), credential.account());
        let attempt = self.limit.lock().take_attempt(source);
        let Some(attempt) = attempt else {
            // A signature cannot be guessed, and a refreshed token is new to the limit although its user has logged in before.
            let checked = match credential {
                Credential::Token(_) => self.check(servers, credential).await,
                _ => Err("not checked, because too many logins have failed".to_owned()),
            };
            drop(turn);
            match checked {
                Ok(login) => {
                    self.audit(peer, login.mechanism, Ok(&login.principal));
                    return Ok(login);
                }
                Err(why) => self.audit(peer, entrance, Err(&why)),
            }
            sleep(FAILURE_DELAY).await;
            return Err(LoginError::Limited);
        };
        match self.check(servers, credential).await {
            Ok(login) => {
                self.limit.lock().refund(&attempt);
                self.audit(peer, login.mechanism, Ok(&login.principal));
                Ok(login)
            }
            Err(why) => {
                self.audit(peer, entrance, Err(&why));
                tracing::info!(listener = %self.listener_name, "Failed authentication with {peer} ({entrance}: {why})");
                sleep(FAILURE_DELAY).await;
                Err(LoginError::Rejected)
            }
        }
    }

    async fn check(&self, servers: &[Arc<SaslServer>], credential: Credential<'_>) -> Result<Login, String> {
        let mut failure = match credential {
            Credential::Certificate(principal) => return Ok(Login::of_certificate(principal.clone())),
            Credential::Unusable(why) => why,
            Credential::Password { .. } => "neither PLAIN nor SCRAM is enabled",
            Credential::Token(_) => "OAUTHBEARER is not enabled",
        }
        .to_owned();
        for server in servers {
            let result = match credential {
                Credential::Token(token) if server.accepts_token() => server.check_token(token).await,
                Credential::Password { user, password } if server.accepts_password() => {
                    server.check_password(&self.seeds, user, password).await
                }
                _ => continue,
            };
            match result {
                Ok(login) => return Ok(login),
                Err(error) => failure = error.detail,
            }
        }
        Err(failure)
    }

    fn audit(&self, peer: SocketAddr, mechanism: &str, outcome: Result<&Principal, &str>) {
        let event =
            AuthenticationEvent { listener: self.listener_name, address: peer.ip(), mechanism, outcome };
        self.security.audit.authentication(&event);
    }
}
