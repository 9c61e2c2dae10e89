//! The login of the schema registry and the REST API, whose clients send their credentials with every request.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, header};
use subtle::ConstantTimeEq as _;
use tokio::time::Instant;

use super::access::Client;
use super::authenticator::{Authenticator, LoginError};
use super::connection_state::RecentLogin;
use super::console::guards::is_local;
use super::login_methods::{LoginMethods, requires_login};
use crate::api::Broker;
use crate::security::Principal;
use crate::security::sasl::Login;

pub(super) struct ApiLogin {
    pub(super) broker: Arc<Broker>,
    pub(super) authenticator: Arc<Authenticator>,
    /// How messages call the API, and the prefix of its settings.
    pub(super) names: (&'static str, &'static str),
    pub(super) accepts_remote_login: bool,
    /// How long the same credentials on the same connection need no new check, and cause no audit event.
    pub(super) reuse_time: Duration,
}

/// A status, and the message for the client.
pub(super) type LoginFailure = (u16, String);

impl ApiLogin {
    /// Returns the client's principal, and its login unless none is required.
    pub(super) async fn authenticate(
        &self,
        client: &Client,
        headers: &HeaderMap,
    ) -> Result<(Principal, Option<Login>), LoginFailure> {
        if !requires_login(&self.broker, &self.authenticator) {
            return Ok((
                client.principal_without_login().unwrap_or_else(|| Principal::user("ANONYMOUS")),
                None,
            ));
        }
        match Box::pin(self.log_in(client, headers)).await {
            Ok(login) => Ok((login.principal.clone(), Some(login))),
            // An open API ignores credentials, so its clients may have wrong ones.
            Err(error) => Ok((self.authenticator.admit_without_login(client.peer).ok_or(error)?, None)),
        }
    }

    async fn log_in(&self, client: &Client, headers: &HeaderMap) -> Result<Login, LoginFailure> {
        let ((api, prefix), listener) = (self.names, self.authenticator.listener_name);
        if (!self.accepts_remote_login || client.skips_tls) && !is_local(client.peer.ip(), headers) {
            let why = format!(
                "This connection is not encrypted, so {api} accepts no credentials on it. Set {prefix}.security.protocol to SSL or \
                 SASL_SSL. Behind a proxy that terminates TLS, set {prefix}.allow.plaintext.login=true"
            );
            return Err((403, why));
        }
        let methods = LoginMethods::of(&self.broker, &self.authenticator, client);
        if methods.is_empty() {
            let why = match client.certificate.as_ref().and_then(|it| it.principal.as_ref().err()) {
                Some(why) => format!("Authentication failed: {why}"),
                None => format!(
                    "This cluster is secured, but {api} cannot authenticate this client. It needs a client listener with SCRAM, PLAIN \
                     or OAUTHBEARER, or a client certificate, {prefix}.security.protocol=SSL and listener.name.{listener}.ssl.client.auth"
                ),
            };
            return Err((403, why));
        }
        let authorization = headers.get(header::AUTHORIZATION).filter(|_| !methods.servers.is_empty());
        if let (None, Some(principal)) = (authorization, &methods.certificate) {
            return Ok(Login::of_certificate(principal.clone()));
        }
        if let Some(login) =
            authorization.and_then(|it| self.recent_login(client, it)).filter(|it| methods.still_allow(it))
        {
            return Ok(login);
        }
        let login = self.authenticator.log_in_with_header(client.peer, &methods.servers, authorization).await;
        let login = login.map_err(|error| match error {
            LoginError::Rejected => {
                (401, "Authentication failed: send a valid user and password, or a bearer token".to_owned())
            }
            LoginError::Limited => (
                429,
                "Too many logins from this address have failed. Passwords are not checked for now".to_owned(),
            ),
        })?;
        // The header is copied, because it would keep the connection's read buffer alive.
        let kept = authorization
            .filter(|_| !self.reuse_time.is_zero())
            .and_then(|it| HeaderValue::from_bytes(it.as_bytes()).ok());
        *client.connection.last_login.lock() = kept.map(|authorization| RecentLogin {
            authorization,
            address: client.peer.ip(),
            login: login.clone(),
            checked_at: Instant::now(),
        });
        Ok(login)
    }

    fn recent_login(&self, client: &Client, authorization: &HeaderValue) -> Option<Login> {
        let recent = client.connection.last_login.lock();
        let recent = recent
            .as_ref()
            .filter(|it| it.address == client.peer.ip() && it.checked_at.elapsed() < self.reuse_time)?;
        let is_same = bool::from(recent.authorization.as_bytes().ct_eq(authorization.as_bytes()));
        (is_same && recent.login.is_valid(self.broker.clock.now())).then(|| recent.login.clone())
    }
}
