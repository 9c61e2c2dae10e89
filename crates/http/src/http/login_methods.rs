//! Decides whether the console or an API requires a login, and which credentials it accepts.

use std::sync::Arc;

use super::Authenticator;
use super::access::Client;
use super::client_listeners::requires_certificate;
use crate::api::Broker;
use crate::api::operations::act_as_user::{is_secured, requires_authentication};
use crate::config::endpoint::SecurityProtocol;
use crate::security::sasl::{Login, SaslServer};
use crate::security::{NodeSecurity, Principal};

pub(super) fn requires_login(broker: &Broker, authenticator: &Authenticator) -> bool {
    is_cluster_secured(broker, &authenticator.security)
        || authenticator.listener().is_some_and(requires_authentication)
}

fn is_cluster_secured(broker: &Broker, security: &NodeSecurity) -> bool {
    // A controller has no client listeners, so it goes by those of the brokers. It cannot tell whether an SSL listener requires
    // certificates.
    let brokers_are_secured = || {
        let image = broker.image();
        let mut endpoints = image.brokers().iter().flat_map(|it| &it.endpoints);
        endpoints.any(|it| it.security_protocol != SecurityProtocol::Plaintext as i16)
    };
    is_secured(&broker.config, security) || (!broker.config.is_broker && brokers_are_secured())
}

/// True if the node is only a controller, and a broker has a listener with `protocol`. The controller cannot see that listener's settings.
fn has_remote_listener(broker: &Broker, protocol: SecurityProtocol) -> bool {
    if broker.config.is_broker {
        return false;
    }
    let image = broker.image();
    let mut endpoints = image.brokers().iter().flat_map(|it| &it.endpoints);
    endpoints.any(|it| it.security_protocol == protocol as i16)
}

fn clients_use_sasl(broker: &Broker, authenticator: &Authenticator) -> bool {
    authenticator.client_listeners.all.iter().any(|it| it.sasl.is_some())
        || has_remote_listener(broker, SecurityProtocol::SaslPlaintext)
        || has_remote_listener(broker, SecurityProtocol::SaslSsl)
}

fn has_own_setting(broker: &Broker, listener: &str, key: &str) -> bool {
    broker.layers.load().lookup(&format!("listener.name.{listener}.{key}")).is_some()
}

/// The credentials with which one client can log in.
#[derive(Default)]
pub(super) struct LoginMethods {
    /// In the order in which they are tried.
    pub(super) servers: Vec<Arc<SaslServer>>,
    pub(super) certificate: Option<Principal>,
    /// The client listeners whose TLS handshake this client would pass. They check the access token of a single sign-on.
    pub(super) client_servers: Vec<Arc<SaslServer>>,
    /// Whether single sign-on may admit a user whom no listener knows.
    pub(super) accepts_id_token: bool,
}

impl LoginMethods {
    pub(super) fn of(broker: &Broker, authenticator: &Authenticator, client: &Client) -> LoginMethods {
        let (security, name) = (&*authenticator.security, authenticator.listener_name);
        let http = authenticator.listener().cloned().unwrap_or_default();
        // Without an authorizer every user may do everything. A credential that exists only for scraping metrics must not then open
        // a cluster whose listeners would reject it.
        let accepts_http_users = security.authorizer.is_some() || !is_cluster_secured(broker, security);
        // A password alone must not replace a password and a certificate, nor the other way round. Only the HTTP listener's own
        // settings can allow that: those that it inherits were written for other listeners.
        let listeners = || authenticator.client_listeners.all.iter();
        let sets_client_auth = has_own_setting(broker, name, "ssl.client.auth");
        let may_need_both = listeners().any(|it| it.sasl.is_some() && requires_certificate(it))
            || has_remote_listener(broker, SecurityProtocol::SaslSsl);
        let accepts_password_alone =
            sets_client_auth || has_own_setting(broker, name, "sasl.enabled.mechanisms") || !may_need_both;
        // The client listeners whose TLS handshake this client would pass.
        let is_accepted = |at: usize| client.certificate.as_ref().is_some_and(|it| it.is_accepted[at]);
        let reachable = || {
            listeners()
                .enumerate()
                .filter(|(at, it)| !requires_certificate(it) || is_accepted(*at))
                .map(|(_, it)| it)
        };
        let client_servers: Vec<_> = reachable().filter_map(|it| it.sasl.clone()).collect();
        // A controller cannot see which claims name a user and the groups on the brokers.
        let accepts_id_token = accepts_http_users
            && (accepts_password_alone || !client_servers.is_empty())
            && (broker.config.is_broker || !clients_use_sasl(broker, authenticator));
        if let Some(server) = http.sasl.clone().filter(|_| accepts_http_users && accepts_password_alone) {
            return LoginMethods {
                servers: vec![server],
                certificate: None,
                client_servers,
                accepts_id_token,
            };
        }
        let accepts_certificate = reachable().any(|it| it.sasl.is_none() && requires_certificate(it))
            || (accepts_http_users && (sets_client_auth || !clients_use_sasl(broker, authenticator)));
        // With inherited settings, a controller would skip the mapping rules of the brokers, and trust a CA that they have removed.
        let can_identify = !has_remote_listener(broker, SecurityProtocol::Ssl)
            || http.tls.as_ref().is_some_and(|it| it.has_own_truststore() && it.has_own_principal_rules());
        let identity = client
            .certificate
            .as_ref()
            .filter(|_| http.sasl.is_none() && accepts_certificate && can_identify);
        let certificate = identity.and_then(|it| it.principal.clone().ok());
        LoginMethods { servers: client_servers.clone(), certificate, client_servers, accepts_id_token }
    }

    /// True if the client could still log in as it did for `login`. A session must not outlive the CA of a certificate that it needed.
    pub(super) fn still_allow(&self, login: &Login) -> bool {
        match login.is_by_certificate() {
            true => self.certificate.as_ref() == Some(&login.principal),
            false => self.servers.iter().flat_map(|it| it.mechanisms()).any(|it| it == login.mechanism),
        }
    }

    pub(super) fn accepts_password(&self) -> bool {
        self.servers.iter().any(|server| server.accepts_password())
    }

    pub(super) fn accepts_token(&self) -> bool {
        self.servers.iter().any(|server| server.accepts_token())
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.accepts_password() && !self.accepts_token() && self.certificate.is_none()
    }
}
