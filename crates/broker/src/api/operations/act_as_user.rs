//! ActAsUser: turns a connection between nodes into a client connection of a user of the console or the REST API. A private RPC.
//!
//! Dispatch has checked ClusterAction. The switch cannot be undone, because the new connection is not served any inter-broker RPC.

use std::net::IpAddr;
use std::sync::Arc;

use crate::api::{Api, ConnectionInfo, On, RequestContext};
use crate::config::{BrokerConfig, rest};
use crate::schema::messages::act_as_user::{ActAsUserRequest, ActAsUserResponse};
use crate::security::{ListenerSecurity, NodeSecurity, Principal};
use crate::types::ErrorCode;

/// Lets the console serve users without a login while the node [has an open listener](has_open_listener).
pub const HTTP_OPTIONAL_KEY: &str = "http.security.optional";

/// Key 10026.
pub(crate) struct ActAsUser;

impl Api for ActAsUser {
    type Request = ActAsUserRequest;
    type Response = ActAsUserResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::InterBroker;

    async fn handle(cx: &RequestContext, request: ActAsUserRequest) -> ActAsUserResponse {
        ActAsUserResponse { error_code: switch(cx, &request).err().unwrap_or(ErrorCode::None).code() }
    }
}

fn switch(cx: &RequestContext, request: &ActAsUserRequest) -> Result<(), ErrorCode> {
    let (own, config) = (&cx.connection, &cx.broker.config);
    // While a cluster is being secured, the console of a node that is still open must not get around this broker's authentication.
    let is_optional = || {
        [HTTP_OPTIONAL_KEY, rest::OPTIONAL_KEY].iter().any(|key| cx.broker.layers.load().boolean(key))
            && has_open_listener(config, cx.security())
    };
    if !request.has_logged_in && is_secured(config, cx.security()) && !is_optional() {
        return Err(ErrorCode::SaslAuthenticationFailed);
    }
    if !request.principal.contains(':') {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    let address: IpAddr = request.address.parse().map_err(|_| ErrorCode::InvalidRequest)?;
    let is_known = config.broker_listeners.iter().any(|it| it.listener == request.listener);
    let listener = if is_known { request.listener.as_str() } else { &own.listener.name };
    let principal = Principal::new(request.principal.as_str())
        .with_claimed_groups(request.claimed_groups.iter().map(String::as_str))
        .map_err(|_| ErrorCode::InvalidRequest)?;
    let (security, services) = (Arc::clone(&own.security), Arc::clone(&own.services));
    let mut user = ConnectionInfo::of_console_user(security, services, listener, principal, address);
    user.session = own.session.as_ref().map(|session| Box::new(session.inherited()));
    user.stats.clone_from(&own.stats);
    own.successor.set(Arc::new(user)).map_err(|_| ErrorCode::InvalidRequest)?;
    cx.audit_changes([format!("connection acts as {} from {address}", request.principal)]);
    Ok(())
}

/// True if the node has an authorizer, or a broker listener that requires authentication.
pub fn is_secured(config: &BrokerConfig, security: &NodeSecurity) -> bool {
    let mut listeners =
        config.broker_listeners.iter().filter_map(|it| security.listeners.get(it.listener.as_str()));
    security.authorizer.is_some() || listeners.any(requires_authentication)
}

/// True if a client without credentials may do everything: the node has no authorizer, and a listener that requires no authentication.
/// The controller listeners count only on a node that has no others.
pub fn has_open_listener(config: &BrokerConfig, security: &NodeSecurity) -> bool {
    let endpoints = if config.is_broker { &config.broker_listeners } else { &config.listeners };
    let mut listeners = endpoints.iter().filter_map(|it| security.listeners.get(it.listener.as_str()));
    security.authorizer.is_none() && listeners.any(|it| !requires_authentication(it))
}

pub fn requires_authentication(listener: &ListenerSecurity) -> bool {
    listener.sasl.is_some() || listener.tls.as_ref().is_some_and(|tls| tls.requires_certificate())
}
