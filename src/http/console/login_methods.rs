//! Decides whether the console requires a login, and which credentials it accepts.

use std::sync::Arc;

use crate::api::Broker;
use crate::api::operations::act_as_user::{is_secured, requires_authentication};
use crate::config::BrokerConfig;
use crate::config::endpoint::SecurityProtocol;
use crate::http::LISTENER_NAME;
use crate::http::access::Client;
use crate::security::sasl::SaslServer;
use crate::security::{ListenerSecurity, NodeSecurity, Principal};

pub(super) fn requires_login(broker: &Broker, security: &NodeSecurity) -> bool {
    // A controller has no client listeners, so it goes by those of the brokers. It cannot tell whether an SSL listener requires
    // certificates.
    let brokers_are_secured = || {
        let image = broker.image();
        let mut endpoints = image.brokers().iter().flat_map(|it| &it.endpoints);
        endpoints.any(|it| it.security_protocol != SecurityProtocol::Plaintext as i16)
    };
    is_secured(&broker.config, security)
        || security.listeners.get(LISTENER_NAME).is_some_and(requires_authentication)
        || (!broker.config.is_broker && brokers_are_secured())
}

/// The credentials with which one browser can log in.
#[derive(Default)]
pub(super) struct LoginMethods {
    /// In the order in which they are tried.
    pub(super) servers: Vec<Arc<SaslServer>>,
    pub(super) certificate: Option<Principal>,
}

impl LoginMethods {
    pub(super) fn of(config: &BrokerConfig, security: &NodeSecurity, client: &Client) -> LoginMethods {
        // As on a Kafka listener with SASL, a certificate alone is not enough.
        if let Some(server) = security.listeners.get(LISTENER_NAME).and_then(|it| it.sasl.clone()) {
            return LoginMethods { servers: vec![server], certificate: None };
        }
        // The users of a listener that only brokers use must not be able to log in from wherever the console is reachable.
        let is_for_clients =
            |name: &&str| config.broker_listeners.len() == 1 || *name != config.inter_broker_listener_name;
        // A password alone must not replace a password and a certificate.
        let sasl_alone = |listener: &ListenerSecurity| {
            listener
                .sasl
                .clone()
                .filter(|_| !listener.tls.as_ref().is_some_and(|tls| tls.requires_certificate()))
        };
        let names = config.broker_listeners.iter().map(|it| it.listener.as_str()).filter(is_for_clients);
        let servers = names.filter_map(|name| sasl_alone(security.listeners.get(name)?)).collect();
        LoginMethods { servers, certificate: client.certificate.clone() }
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
