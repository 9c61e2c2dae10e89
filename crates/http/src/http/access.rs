//! Authenticates HTTP requests with the listener's certificates and SASL mechanisms, and authorizes them with the node's ACLs.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};

use super::LISTENER_NAME;
use super::authenticator::{Authenticator, BASIC_CHALLENGE, LoginError};
use super::client_listeners::CertificateIdentity;
use super::connection_state::ConnectionState;
use super::login_limit::ATTEMPT_INTERVAL;
use crate::security::acl::{Operation, Resource};
use crate::security::authorizer::{AuthorizationContext, Purpose};
use crate::security::{NodeSecurity, Principal};

/// The sender of a request: the other end of its connection, or the client that a trusted proxy names.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) peer: SocketAddr,
    /// Evaluated for each request, so that the removal of a CA also applies to open connections.
    pub(super) certificate: Option<CertificateIdentity>,
    /// See [`Handshake::skips_tls`](super::authenticator::Handshake::skips_tls).
    pub(super) skips_tls: bool,
    pub(super) connection: Arc<ConnectionState>,
}

impl Client {
    /// The principal where no login is required. `None` if the client has a certificate that is rejected: it must not become anonymous,
    /// because `User:ANONYMOUS` may have rights.
    pub(super) fn principal_without_login(&self) -> Option<Principal> {
        self.certificate
            .as_ref()
            .map_or_else(|| Some(Principal::user("ANONYMOUS")), |it| it.principal.clone().ok())
    }
}

/// Fails if the certificate is rejected, or if the listener uses SASL and the credentials are missing or wrong.
async fn authenticate(
    authenticator: &Authenticator,
    client: &Client,
    authorization: Option<&HeaderValue>,
) -> Result<Principal, LoginError> {
    let Some(sasl) = authenticator.listener().and_then(|it| it.sasl.clone()) else {
        return client.principal_without_login().ok_or(LoginError::Rejected);
    };
    Ok(authenticator.log_in_with_header(client.peer, &[sasl], authorization).await?.principal)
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
    State(authenticator): State<Arc<Authenticator>>,
    request: Request,
    next: Next,
) -> Response {
    let Some(client) = request.extensions().get::<Client>().cloned() else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let authorization = request.headers().get(header::AUTHORIZATION).cloned();
    let login = authenticate(&authenticator, &client, authorization.as_ref()).await;
    match login.or_else(|error| authenticator.admit_without_login(client.peer).ok_or(error)) {
        Err(LoginError::Limited) => {
            let retry_after = [(header::RETRY_AFTER, HeaderValue::from(ATTEMPT_INTERVAL.as_secs()))];
            let why = "Too many logins from this address have failed. Passwords are not checked for now\n";
            (StatusCode::TOO_MANY_REQUESTS, retry_after, why).into_response()
        }
        Err(LoginError::Rejected) => {
            let challenge = [(header::WWW_AUTHENTICATE, BASIC_CHALLENGE)];
            (
                StatusCode::UNAUTHORIZED,
                challenge,
                "Authentication failed: send a user and password, a bearer token, or a certificate that a client listener accepts\n",
            )
                .into_response()
        }
        Ok(principal)
            if !may_describe_cluster(
                &authenticator.security,
                &principal,
                client.peer.ip(),
                Purpose::Enforce,
            ) =>
        {
            let why = "CLUSTER_AUTHORIZATION_FAILED: this route needs Describe on the cluster. Add an ACL for the principal. \
                       This route checks a password or a token only if http.security.protocol is SASL_SSL or SASL_PLAINTEXT\n";
            (StatusCode::FORBIDDEN, why).into_response()
        }
        Ok(_) => next.run(request).await,
    }
}
