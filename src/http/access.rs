//! Authenticates HTTP requests with the listener's certificates and SASL mechanisms, and authorizes them with the node's ACLs.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use tokio::sync::Semaphore;

use super::LISTENER_NAME;
use crate::env::Seeds;
use crate::security::acl::{Operation, Resource};
use crate::security::authorizer::{AuthorizationContext, Purpose};
use crate::security::sasl::SaslServer;
use crate::security::{NodeSecurity, Principal};

/// The logins in progress at once. With the delay, this bounds both password guesses and the CPU time of SCRAM.
pub(super) const LOGINS_MAX: usize = 4;
pub(super) const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// The other end of a connection.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) peer: SocketAddr,
    /// The principal of its TLS certificate.
    pub(super) certificate: Option<Principal>,
}

pub(super) struct Access {
    security: Arc<NodeSecurity>,
    seeds: Seeds,
    logins: Semaphore,
}

impl Access {
    pub(super) fn new(security: Arc<NodeSecurity>, seeds: Seeds) -> Arc<Access> {
        Arc::new(Access { security, seeds, logins: Semaphore::new(LOGINS_MAX) })
    }

    /// Returns `None` if the listener uses SASL and the credentials are missing or wrong.
    async fn authenticate(&self, client: &Client, authorization: Option<&HeaderValue>) -> Option<Principal> {
        let Some(sasl) =
            self.security.listeners.get(LISTENER_NAME).and_then(|listener| listener.sasl.as_ref())
        else {
            return Some(client.certificate.clone().unwrap_or_else(|| Principal::user("ANONYMOUS")));
        };
        let (authorization, _permit) = (authorization?, self.logins.acquire().await.ok()?);
        let result = self.log_in(sasl, authorization).await;
        if let Err(why) = &result {
            tracing::info!(listener = %LISTENER_NAME, "Failed authentication with {} ({why})", client.peer);
            tokio::time::sleep(FAILURE_DELAY).await;
        }
        result.ok()
    }

    async fn log_in(&self, sasl: &SaslServer, authorization: &HeaderValue) -> Result<Principal, String> {
        let malformed = || "the Authorization header has neither Basic nor Bearer credentials".to_owned();
        let (scheme, credentials) =
            authorization.to_str().ok().and_then(|it| it.split_once(' ')).ok_or_else(malformed)?;
        let result = if scheme.eq_ignore_ascii_case("Bearer") {
            sasl.check_token(credentials.trim()).await
        } else if scheme.eq_ignore_ascii_case("Basic") {
            let decoded = base64::engine::general_purpose::STANDARD.decode(credentials.trim()).ok();
            let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(malformed)?;
            let (user, password) = decoded.split_once(':').ok_or_else(malformed)?;
            sasl.check_password(&self.seeds, user, password).await
        } else {
            return Err(malformed());
        };
        result.map(|login| login.principal).map_err(|error| error.to_string())
    }
}

/// Asks the node's authorizer, if it has one.
pub(super) fn may_describe_cluster(
    security: &NodeSecurity,
    principal: &Principal,
    address: IpAddr,
    purpose: Purpose,
) -> bool {
    let context =
        AuthorizationContext { principal, address, api_key: -1, listener: LISTENER_NAME, client_id: "" };
    security
        .authorizer
        .as_ref()
        .is_none_or(|it| it.authorize(context, Operation::Describe, Resource::Cluster, purpose))
}

/// Guards the routes that reveal the names of topics, groups and clients.
pub(super) async fn require_describe_cluster(
    State(access): State<Arc<Access>>,
    request: Request,
    next: Next,
) -> Response {
    let Some(client) = request.extensions().get::<Client>().cloned() else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let authorization = request.headers().get(header::AUTHORIZATION).cloned();
    match access.authenticate(&client, authorization.as_ref()).await {
        None => {
            let challenge = [(header::WWW_AUTHENTICATE, r#"Basic realm="ottla", charset="UTF-8""#)];
            (
                StatusCode::UNAUTHORIZED,
                challenge,
                "Authentication failed: send a user and password, or a bearer token\n",
            )
                .into_response()
        }
        Some(principal)
            if !may_describe_cluster(&access.security, &principal, client.peer.ip(), Purpose::Enforce) =>
        {
            let why = "CLUSTER_AUTHORIZATION_FAILED: this route needs Describe on the cluster. Set http.security.protocol so that \
                       clients can authenticate, and add an ACL for the principal\n";
            (StatusCode::FORBIDDEN, why).into_response()
        }
        Some(_) => next.run(request).await,
    }
}
