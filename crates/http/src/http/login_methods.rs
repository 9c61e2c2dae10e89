//! Decides whether the console or the schema registry requires a login, and which credentials it accepts.

use std::sync::Arc;

use super::Authenticator;
use super::access::Client;
use crate::api::Broker;
use crate::api::operations::act_as_user::{is_secured, requires_authentication};
use crate::config::BrokerConfig;
use crate::config::endpoint::SecurityProtocol;
use crate::security::sasl::SaslServer;
use crate::security::tls::TlsContext;
use crate::security::{ListenerSecurity, NodeSecurity, Principal};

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

/// Leaves out a listener that only brokers use. Its users must not be able to log in from wherever the console is reachable.
fn client_listeners<'a>(
    config: &'a BrokerConfig,
    security: &'a NodeSecurity,
) -> impl Iterator<Item = &'a ListenerSecurity> {
    let is_for_clients =
        |name: &&str| config.broker_listeners.len() == 1 || *name != config.inter_broker_listener_name;
    let names = config.broker_listeners.iter().map(|it| it.listener.as_str()).filter(is_for_clients);
    names.filter_map(|name| security.listeners.get(name))
}

/// A controller has no client listeners, so it goes by those of the brokers.
fn clients_use_sasl(broker: &Broker, security: &NodeSecurity) -> bool {
    if broker.config.is_broker {
        return client_listeners(&broker.config, security).any(|it| it.sasl.is_some());
    }
    let (image, with_sasl) =
        (broker.image(), [SecurityProtocol::SaslPlaintext as i16, SecurityProtocol::SaslSsl as i16]);
    image.brokers().iter().flat_map(|it| &it.endpoints).any(|it| with_sasl.contains(&it.security_protocol))
}

fn has_own_setting(broker: &Broker, listener: &str, key: &str) -> bool {
    broker.layers.load().lookup(&format!("listener.name.{listener}.{key}")).is_some()
}

fn certificate_check(listener: &ListenerSecurity) -> Option<&TlsContext> {
    listener.tls.as_deref().filter(|tls| tls.requires_certificate())
}

/// The credentials with which one client can log in.
#[derive(Default)]
pub(super) struct LoginMethods {
    /// In the order in which they are tried.
    pub(super) servers: Vec<Arc<SaslServer>>,
    pub(super) certificate: Option<Principal>,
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
        let listeners = || client_listeners(&broker.config, security);
        let sets_client_auth = has_own_setting(broker, name, "ssl.client.auth");
        let accepts_password_alone = sets_client_auth
            || has_own_setting(broker, name, "sasl.enabled.mechanisms")
            || !listeners().any(|it| it.sasl.is_some() && certificate_check(it).is_some());
        if let Some(server) = http.sasl.clone().filter(|_| accepts_http_users && accepts_password_alone) {
            return LoginMethods { servers: vec![server], certificate: None };
        }
        let has_certificate_for = |check: &TlsContext| {
            client.certificate.is_some() && http.tls.as_ref().is_some_and(|tls| check.has_truststore_of(tls))
        };
        let servers = listeners()
            .filter(|it| certificate_check(it).is_none_or(has_certificate_for))
            .filter_map(|it| it.sasl.clone())
            .collect();
        let mut certificate_checks = listeners().filter(|it| it.sasl.is_none()).filter_map(certificate_check);
        let accepts_certificate = certificate_checks.any(has_certificate_for)
            || (accepts_http_users && (sets_client_auth || !clients_use_sasl(broker, security)));
        let has_certificate_login = http.sasl.is_none() && accepts_certificate;
        LoginMethods { servers, certificate: client.certificate.clone().filter(|_| has_certificate_login) }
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
