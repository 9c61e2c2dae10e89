//! Checks every credential that reaches an HTTP listener, so that all routes share one limit and write the same audit events.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderValue;
use base64::Engine as _;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::LISTENER_NAME;
use super::client_listeners::{CertificateIdentity, ClientListeners};
use super::login_limit::{Fingerprint, LoginLimit, LoginSource};
use super::optional_security::OptionalSecurity;
use super::optional_tls;
use crate::api::operations::act_as_user::HTTP_OPTIONAL_KEY;
use crate::config::Setup;
use crate::env::{Conn, Seeds};
use crate::security::audit::AuthenticationEvent;
use crate::security::sasl::{Login, SaslServer};
use crate::security::tls::{ClientCertificate, TlsContext};
use crate::security::{ListenerSecurity, NodeSecurity, Principal};

/// The checks of passwords in progress at once. With the delay, this bounds both the guesses of all clients and the CPU time of SCRAM.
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
    /// The principal of a verified certificate.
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

    /// `None` unless it is a password.
    fn fingerprint(self, servers: &[Arc<SaslServer>]) -> Option<Fingerprint> {
        let Credential::Password { user, password } = self else { return None };
        let mut digest = Sha256::new();
        for server in servers {
            digest.update(server.password_fingerprint(user, password));
        }
        Some(digest.finalize().into())
    }
}

pub(super) enum LoginError {
    Rejected,
    /// Too many logins have failed.
    Limited,
}

/// What the handshake of a connection has established.
#[derive(Default)]
pub(super) struct Handshake {
    pub(super) certificate: Option<ClientCertificate>,
    /// True if the listener has TLS, but it is optional and the client speaks plain HTTP.
    pub(super) skips_tls: bool,
}

#[derive(Clone)]
pub struct Authenticator {
    pub(super) security: Arc<NodeSecurity>,
    pub(super) listener_name: &'static str,
    pub(super) client_listeners: Arc<ClientListeners>,
    pub(super) optional: Option<Arc<OptionalSecurity>>,
    seeds: Seeds,
    checks: Arc<Semaphore>,
    limit: Arc<Mutex<LoginLimit>>,
    /// Invalid tokens are no guesses of passwords, and must not use up the attempts of their address.
    token_limit: Arc<Mutex<LoginLimit>>,
}

impl Authenticator {
    pub fn new(setup: &Setup, security: Arc<NodeSecurity>, seeds: Seeds) -> Arc<Authenticator> {
        let optional = OptionalSecurity::of(HTTP_OPTIONAL_KEY, &setup.layers, &setup.config, &security);
        Authenticator::with_listeners(
            ClientListeners::new(&setup.config, &setup.layers, &security),
            optional,
            security,
            seeds,
        )
    }

    fn with_listeners(
        client_listeners: ClientListeners,
        optional: Option<OptionalSecurity>,
        security: Arc<NodeSecurity>,
        seeds: Seeds,
    ) -> Arc<Authenticator> {
        let [limit, token_limit] = [(); 2].map(|()| Arc::new(Mutex::new(LoginLimit::new())));
        Arc::new(Authenticator {
            client_listeners: Arc::new(client_listeners),
            security,
            listener_name: LISTENER_NAME,
            optional: optional.map(Arc::new),
            seeds,
            checks: Arc::new(Semaphore::new(CHECKS_MAX)),
            limit,
            token_limit,
        })
    }

    /// The authenticator of another listener. It shares the limits, so that a second port allows no additional guesses.
    pub(super) fn for_listener(
        &self,
        listener_name: &'static str,
        optional: Option<OptionalSecurity>,
    ) -> Arc<Authenticator> {
        Arc::new(Authenticator { listener_name, optional: optional.map(Arc::new), ..self.clone() })
    }

    pub(super) fn listener(&self) -> Option<&ListenerSecurity> {
        self.security.listeners.get(self.listener_name)
    }

    /// The principal of a client that has not logged in, if the listener's security is optional.
    pub(super) fn admit_without_login(&self, peer: SocketAddr) -> Option<Principal> {
        self.optional.as_ref()?.report(peer.ip(), "a login");
        Some(Principal::user("ANONYMOUS"))
    }

    /// Checks the Basic or Bearer credentials of an `Authorization` header.
    pub(super) async fn log_in_with_header(
        &self,
        peer: SocketAddr,
        servers: &[Arc<SaslServer>],
        authorization: Option<&HeaderValue>,
    ) -> Result<Login, LoginError> {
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
        self.log_in(peer, entrance, servers, credential).await
    }

    /// Runs the TLS handshake if the listener has TLS.
    pub(super) async fn accept(&self, mut conn: Box<dyn Conn>) -> io::Result<(Box<dyn Conn>, Handshake)> {
        let Some(tls) = self.listener().and_then(|it| it.tls.as_deref()) else {
            return Ok((conn, Handshake::default()));
        };
        if let Some(optional) = &self.optional {
            let is_tls;
            (conn, is_tls) = optional_tls::detect(conn).await?;
            if !is_tls {
                optional.report(conn.peer_addr()?.ip(), "TLS");
                return Ok((conn, Handshake { certificate: None, skips_tls: true }));
            }
        }
        let (peer, others) = (conn.peer_addr()?, self.client_listeners.trusted_by(tls));
        let accepted = tls.accept_for(conn, &others).await.and_then(|(conn, certificate)| {
            let admitted = certificate.as_ref().map_or(Ok(()), |it| self.admit(peer, tls, it));
            admitted.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
            Ok((conn, Handshake { certificate, skips_tls: false }))
        });
        // Health checks open the port only to see whether it listens.
        accepted.inspect_err(|error| {
            if !matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) {
                self.audit(peer, "SSL", Err(&error.to_string()));
            }
        })
    }

    /// Decides whether the connection stays open. It does if the listener's own settings accept a certificate that identifies no user,
    /// because health checks and logins with a password need no such certificate.
    fn admit(
        &self,
        peer: SocketAddr,
        tls: &TlsContext,
        certificate: &ClientCertificate,
    ) -> Result<(), String> {
        let identity = self.client_listeners.identify(tls, certificate);
        if self.listener().is_some_and(|it| it.sasl.is_some()) {
            let is_revoked = tls.requires_certificate()
                && !tls.has_own_truststore()
                && self.client_listeners.lacks_second_factor(&identity);
            return if is_revoked {
                Err("no client listener trusts the certificate".to_owned())
            } else {
                Ok(())
            };
        }
        if let Err(why) = &identity.principal {
            if !identity.is_accepted.contains(&true) {
                tls.verify(certificate)
                    .and_then(|()| tls.principal_of(certificate))
                    .map_err(|_| why.clone())?;
            }
            tracing::debug!(listener = %self.listener_name, "The certificate of {peer} identifies no user: {why}");
        }
        self.audit(peer, "SSL", identity.principal.as_ref().map_err(String::as_str));
        Ok(())
    }

    /// Evaluates the certificate of a connection that [`Authenticator::accept`] has returned.
    pub(super) fn identify(&self, certificate: &ClientCertificate) -> Option<CertificateIdentity> {
        Some(self.client_listeners.identify(self.listener()?.tls.as_ref()?, certificate))
    }

    /// Checks a credential with each of `servers` in turn. The audit log shows `entrance` as the mechanism of a failure.
    pub(super) async fn log_in(
        &self,
        peer: SocketAddr,
        entrance: &str,
        servers: &[Arc<SaslServer>],
        credential: Credential<'_>,
    ) -> Result<Login, LoginError> {
        let source = LoginSource::new(peer.ip(), credential.account());
        let (checked, is_limited, _turn) = if matches!(credential, Credential::Token(_)) {
            // A token takes no turn, because its check may wait for a key server that hangs. A signature cannot be guessed, so a valid
            // token passes whatever has failed before.
            let checked = self.check(servers, credential).await;
            let is_limited = checked.is_err() && self.token_limit.lock().take_attempt(source).is_none();
            (checked, is_limited, None)
        } else {
            // Requests that wait here hold no attempt, so many valid ones at once do not reach the limit.
            let turn = self.checks.acquire().await.map_err(|_| LoginError::Limited)?;
            let (checked, is_limited, is_new) = self.check_within_limit(source, servers, credential).await;
            // Only a guess keeps its turn during the delay, so that stale clients do not slow down the others.
            (checked, is_limited, is_new.then_some(turn))
        };
        let why = match checked {
            Ok(login) => {
                self.audit(peer, login.mechanism, Ok(&login.principal));
                return Ok(login);
            }
            Err(why) => why,
        };
        self.audit(peer, entrance, Err(&why));
        if !is_limited {
            tracing::info!(listener = %self.listener_name, "Failed authentication with {peer} ({entrance}: {why})");
        }
        sleep(FAILURE_DELAY).await;
        Err(if is_limited { LoginError::Limited } else { LoginError::Rejected })
    }

    /// Returns the outcome, whether the client is limited, and whether the credential was checked.
    async fn check_within_limit(
        &self,
        source: LoginSource,
        servers: &[Arc<SaslServer>],
        credential: Credential<'_>,
    ) -> (Result<Login, String>, bool, bool) {
        let password = credential.fingerprint(servers);
        let attempt = {
            let mut limit = self.limit.lock();
            if password.is_some_and(|it| limit.has_failed(source, it)) {
                return (
                    Err("the same password has failed before".to_owned()),
                    limit.count_repeat(source),
                    false,
                );
            }
            limit.take_attempt(source)
        };
        let Some(attempt) = attempt else {
            return (Err("not checked, because too many logins have failed".to_owned()), true, false);
        };
        let checked = self.check(servers, credential).await;
        if checked.is_ok() {
            self.limit.lock().refund(&attempt);
        } else if let Some(password) = password.filter(|it| credential.fingerprint(servers) == Some(*it)) {
            // If the stored credential has changed meanwhile, it is unknown which one the password has failed against.
            self.limit.lock().record_failure(source, password);
        }
        (checked, false, true)
    }

    async fn check(&self, servers: &[Arc<SaslServer>], credential: Credential<'_>) -> Result<Login, String> {
        let mut failure = match credential {
            Credential::Certificate(principal) => return Ok(Login::of_certificate(principal.clone())),
            Credential::Unusable(why) => why,
            Credential::Password { .. } => "neither PLAIN nor SCRAM is enabled",
            Credential::Token(_) => "OAUTHBEARER is not enabled",
        }
        .to_owned();
        let servers = match credential {
            Credential::Token(_) => self.token_servers(servers),
            _ => servers.to_vec(),
        };
        for server in &servers {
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

    /// The servers that check a token which is presented to `servers`.
    pub(super) fn token_servers(&self, servers: &[Arc<SaslServer>]) -> Vec<Arc<SaslServer>> {
        let is_own = |server: &Arc<SaslServer>| {
            server.accepts_token()
                && self.listener().and_then(|it| it.sasl.as_ref()).is_some_and(|it| Arc::ptr_eq(it, server))
        };
        let inherited =
            servers.iter().any(is_own).then(|| self.client_listeners.token_servers(self.listener_name));
        inherited.filter(|it| !it.is_empty()).unwrap_or_else(|| servers.to_vec())
    }

    /// Records a failed single sign-on as an invalid token is recorded.
    pub(super) async fn report_sso_failure(&self, peer: SocketAddr, why: &str) {
        self.audit(peer, "OIDC", Err(why));
        if self.token_limit.lock().take_attempt(LoginSource::new(peer.ip(), why)).is_some() {
            tracing::info!(listener = %self.listener_name, "Failed authentication with {peer} (OIDC: {why})");
        }
        sleep(FAILURE_DELAY).await;
    }

    pub(super) fn audit(&self, peer: SocketAddr, mechanism: &str, outcome: Result<&Principal, &str>) {
        let event =
            AuthenticationEvent { listener: self.listener_name, address: peer.ip(), mechanism, outcome };
        self.security.audit.authentication(&event);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tokens_use_neither_the_turns_nor_the_attempts_of_passwords() {
        let authenticator =
            Authenticator::with_listeners(ClientListeners::default(), None, Arc::default(), Seeds::os());
        let peer = SocketAddr::from(([127, 0, 0, 1], 1));
        let is_limited = async |credential: Credential<'_>| {
            let login = timeout(2 * FAILURE_DELAY, authenticator.log_in(peer, "test", &[], credential)).await;
            matches!(login.expect("the login waits for a turn"), Err(LoginError::Limited))
        };
        let turns = authenticator.checks.try_acquire_many(CHECKS_MAX as u32).unwrap();
        let mut limited_tokens = 0;
        for number in 0..50 {
            limited_tokens += usize::from(is_limited(Credential::Token(&number.to_string())).await);
        }
        drop(turns);
        assert!(limited_tokens > 0 && !is_limited(Credential::Password { user: "a", password: "b" }).await);
    }
}
