//! The SASL session of a connection: which requests it admits before, during and after authentication (KIP-43, KIP-368).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::access::{SaslAuthenticate, SaslHandshake};
use super::cluster::ApiVersions;
use super::{Broker, ConnectionInfo, Served};
use crate::config::property::one_line;
use crate::security::Principal;
use crate::security::audit::AuthenticationEvent;
use crate::security::sasl::SaslServer;
use crate::security::sasl::mechanism::{AuthenticationError, ServerExchange, ServerStep};
use crate::types::{ErrorCode, Ms};
use crate::wire::guard;

/// How many requests one authentication may take, ApiVersions included.
const LOGIN_REQUESTS_MAX: u32 = 16;
/// Unknown tagged fields in a request before the login. Each takes two bytes to send and far more memory once it is decoded.
const LOGIN_TAGGED_FIELDS_MAX: u32 = 16;
/// A client may begin a re-authentication this often, as in Kafka.
const REAUTHENTICATION_INTERVAL_MIN: Duration = Duration::from_secs(1);

pub(crate) struct Session {
    server: Arc<SaslServer>,
    state: Mutex<State>,
}

struct State {
    phase: Phase,
    /// The mechanism of the latest accepted handshake.
    mechanism: String,
    login_requests: u32,
    reauthentication_began: Option<Instant>,
}

enum Phase {
    Handshaking,
    Authenticating {
        exchange: Result<Box<dyn ServerExchange>, AuthenticationError>,
        /// After SaslHandshake v0 the messages have a length prefix and no Kafka header.
        is_raw: bool,
    },
    Authenticated {
        expires_at: Option<Instant>,
    },
    /// A re-authentication has brought other groups. A connection's principal never changes, so the client must reconnect.
    Outdated,
    /// A step of the exchange is running, or the authentication has failed.
    Closed,
}

/// A successful step of an authentication.
pub(super) struct Progress {
    /// `None` if the mechanism has nothing to send, not even an empty message.
    pub(super) response: Option<Bytes>,
    /// 0 if the session has no limit, or has not begun.
    pub(super) session_lifetime_ms: Ms,
}

impl Session {
    pub(super) fn new(server: Arc<SaslServer>) -> Session {
        let state = State {
            phase: Phase::Handshaking,
            mechanism: String::new(),
            login_requests: 0,
            reauthentication_began: None,
        };
        Session { server, state: Mutex::new(state) }
    }

    /// The session of a connection that takes the place of this session's connection. It expires at the same time.
    pub(super) fn inherited(&self) -> Session {
        let (own, session) = (self.state.lock(), Session::new(Arc::clone(&self.server)));
        session.state.lock().phase = match own.phase {
            Phase::Authenticated { expires_at } => Phase::Authenticated { expires_at },
            _ => Phase::Closed,
        };
        session
    }

    pub(crate) fn server(&self) -> &SaslServer {
        &self.server
    }

    pub(super) fn expects_raw_message(&self) -> bool {
        matches!(self.state.lock().phase, Phase::Authenticating { is_raw: true, .. })
    }

    pub(super) fn is_authenticating(&self) -> bool {
        matches!(self.state.lock().phase, Phase::Authenticating { .. })
    }

    /// Returns why the connection must be closed instead of serving a request of this API.
    pub(super) fn admit(&self, api_key: i16, api_name: &str) -> Result<(), String> {
        let mut state = self.state.lock();
        let is_expected = match state.phase {
            Phase::Authenticated { expires_at: None } => return Ok(()),
            Phase::Authenticated { expires_at: Some(at) } => {
                // A handshake counts only if it begins a re-authentication, so an expired session cannot be kept open with them.
                let may_renew = api_key == SaslHandshake::KEY && state.may_reauthenticate();
                return if may_renew || Instant::now() < at {
                    Ok(())
                } else {
                    Err("the SASL session has expired and the client did not re-authenticate".to_owned())
                };
            }
            Phase::Outdated => {
                return Err(
                    "the client's new token has other groups, which apply once it has reconnected".to_owned()
                );
            }
            Phase::Handshaking => api_key == ApiVersions::KEY || api_key == SaslHandshake::KEY,
            // As in Kafka, these two get ILLEGAL_SASL_STATE before the connection is closed.
            Phase::Authenticating { .. } if api_key == ApiVersions::KEY || api_key == SaslHandshake::KEY => {
                state.phase = Phase::Closed;
                true
            }
            Phase::Authenticating { .. } => api_key == SaslAuthenticate::KEY,
            Phase::Closed => false,
        };
        state.login_requests += 1;
        if !is_expected {
            return Err(format!(
                "Unexpected Kafka request of type {api_name} during SASL handshake. Check the client's security.protocol"
            ));
        }
        if state.login_requests > LOGIN_REQUESTS_MAX {
            return Err(format!("no authentication after {LOGIN_REQUESTS_MAX} requests"));
        }
        Ok(())
    }

    /// Begins an authentication or a re-authentication.
    pub(super) fn begin(&self, mechanism: &str, is_raw: bool) -> Result<(), ErrorCode> {
        let mut state = self.state.lock();
        let is_first = matches!(state.phase, Phase::Handshaking);
        if !is_first && !state.may_reauthenticate() {
            return Err(ErrorCode::IllegalSaslState);
        }
        state.phase = Phase::Closed;
        let exchange = self.server.begin(mechanism).ok_or(ErrorCode::UnsupportedSaslMechanism)?;
        let exchange = if is_first || mechanism == state.mechanism {
            mechanism.clone_into(&mut state.mechanism);
            Ok(exchange)
        } else {
            let before = &state.mechanism;
            Err(failure(format!(
                "SASL mechanism '{mechanism}' requested by client is not supported for re-authentication of mechanism '{before}'"
            )))
        };
        if !is_first {
            (state.reauthentication_began, state.login_requests) = (Some(Instant::now()), 0);
        }
        state.phase = Phase::Authenticating { exchange, is_raw };
        Ok(())
    }

    /// Takes the client's next message. A failure is logged and delayed, and returns the text for the client.
    pub(super) async fn step(
        &self,
        broker: &Broker,
        connection: &ConnectionInfo,
        message: &[u8],
    ) -> Result<Progress, String> {
        match self.try_step(broker, connection, message).await {
            Ok(progress) => Ok(progress),
            Err(error) => {
                let mechanism = self.state.lock().mechanism.clone();
                fail_authentication(broker, connection, &mechanism, &error.detail).await;
                Err(error.message)
            }
        }
    }

    async fn try_step(
        &self,
        broker: &Broker,
        connection: &ConnectionInfo,
        message: &[u8],
    ) -> Result<Progress, AuthenticationError> {
        let phase = std::mem::replace(&mut self.state.lock().phase, Phase::Closed);
        let Phase::Authenticating { exchange, is_raw } = phase else {
            return Err(failure("No SASL authentication is in progress".to_owned()));
        };
        if message.len() > self.server.receive_bytes_max() {
            return Err(failure("The SASL message is larger than sasl.server.max.receive.size".to_owned()));
        }
        let mut exchange = exchange?;
        let step = exchange.step(message).await?;
        let mut state = self.state.lock();
        let (response, principal, credential_expires_at) = match step {
            ServerStep::Challenge(response) => {
                state.phase = Phase::Authenticating { exchange: Ok(exchange), is_raw };
                return Ok(Progress { response: Some(response), session_lifetime_ms: 0 });
            }
            ServerStep::Authenticated { response, principal, expires_at } => {
                (response, principal, expires_at)
            }
        };
        let first = connection.authenticated.get_or_init(|| principal.clone());
        if first.text() != principal.text()
            || first.is_token_authenticated != principal.is_token_authenticated
        {
            let (from, to) = (one_line(first.text()), one_line(principal.text()));
            return Err(failure(format!(
                "Cannot change principals during re-authentication from {from}: {to}"
            )));
        }
        let credential_lifetime_ms =
            credential_expires_at.map(|at| at.saturating_sub(broker.clock.now()).max(0));
        let lifetime_ms =
            self.server.max_reauth_ms(&state.mechanism).into_iter().chain(credential_lifetime_ms).min();
        let expires_at =
            lifetime_ms.and_then(|ms| Instant::now().checked_add(Duration::from_millis(ms.unsigned_abs())));
        state.phase = if *first == principal { Phase::Authenticated { expires_at } } else { Phase::Outdated };
        record_authentication(connection, &state.mechanism, Ok(&principal));
        let response = exchange.confirms_success().then_some(response);
        Ok(Progress { response, session_lifetime_ms: lifetime_ms.unwrap_or(0) })
    }
}

impl State {
    fn may_reauthenticate(&self) -> bool {
        matches!(self.phase, Phase::Authenticated { expires_at: Some(_) })
            && self.reauthentication_began.is_none_or(|at| at.elapsed() >= REAUTHENTICATION_INTERVAL_MIN)
    }
}

/// What a request of this connection may cost when it is decoded.
#[inline]
pub(super) fn request_limits(connection: &ConnectionInfo) -> guard::Limits {
    let mut limits = guard::Limits::default();
    if connection.session.is_some() && connection.authenticated.get().is_none() {
        limits.tagged_fields = LOGIN_TAGGED_FIELDS_MAX;
    }
    limits
}

/// True if the connection must be closed after the response to the current request.
pub(super) fn has_failed(connection: &ConnectionInfo) -> bool {
    // No step is running between requests, so a closed session is a failed one.
    connection.session.as_ref().is_some_and(|session| matches!(session.state.lock().phase, Phase::Closed))
}

fn failure(message: String) -> AuthenticationError {
    AuthenticationError { detail: message.clone(), message }
}

/// Writes the outcome of a TLS or SASL authentication to the audit log.
pub(crate) fn record_authentication(
    connection: &ConnectionInfo,
    mechanism: &str,
    outcome: Result<&Principal, &str>,
) {
    let (listener, address) = (&*connection.listener.name, connection.peer.ip().to_canonical());
    connection.security.audit.authentication(&AuthenticationEvent { listener, address, mechanism, outcome });
}

/// Logs a failed authentication, and waits for `connection.failed.authentication.delay.ms` to slow down guessing.
pub(crate) async fn fail_authentication(
    broker: &Broker,
    connection: &ConnectionInfo,
    mechanism: &str,
    why: &str,
) {
    record_authentication(connection, mechanism, Err(why));
    super::rejections::record_connection(
        &connection.security,
        connection.peer,
        "AUTHENTICATION_FAILED",
        mechanism,
    );
    if broker.refusals.allow() {
        tracing::info!(listener = %connection.listener.name, "Failed authentication with {} ({why})", connection.peer);
    }
    let delay_ms = broker.layers.load().number("connection.failed.authentication.delay.ms");
    tokio::time::sleep(Duration::from_millis(delay_ms.unsigned_abs())).await;
}
