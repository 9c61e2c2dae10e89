//! Opens the HTTP listener of a node before anything slow starts, so that liveness probes pass during recovery.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use super::NodeError;
use crate::api::Services;
use crate::config::http::{HttpEndpoint, HttpSettings};
use crate::config::rest::{self, RestSettings};
use crate::config::schema_registry::{self, RegistryListenerSettings};
use crate::config::{SecurityProtocol, Setup};
use crate::env::Env;
use crate::http::{
    Authenticator, Console, HttpListener, LISTENER_NAME, SingleSignOn, TrustedProxies, monitoring_service,
};
use crate::monitoring::{Monitor, NodeState};
use crate::security::oauth::oidc::RelyingParty;
use crate::security::{ListenerConfig, NodeSecurity};

/// The console, metrics and health checks of a node. It does nothing on a node without an HTTP listener.
pub(super) struct Monitoring {
    pub(super) monitor: Option<Arc<Monitor>>,
    pub(super) console: Option<Arc<Console>>,
    /// The listeners of the schema registry and the REST API share its login limits.
    pub(super) authenticator: Arc<Authenticator>,
}

impl Monitoring {
    pub(super) async fn start(
        env: &Env,
        setup: &Setup,
        security: &Arc<NodeSecurity>,
        services: &Arc<Services>,
    ) -> Result<Monitoring, NodeError> {
        let authenticator = Authenticator::new(setup, Arc::clone(security), env.seeds.clone());
        let Some(settings) = settings(setup)? else {
            return Ok(Monitoring { monitor: None, console: None, authenticator });
        };
        let sso = single_sign_on(env, setup).await?;
        let (listener, proxies) = bind(env, setup, &settings.endpoint).await?;
        let moved = fallback_note(&settings.endpoint, &listener);
        tracing::info!(
            "Serving metrics and health checks on {}://{}{moved}",
            settings.endpoint.scheme(),
            listener.address
        );
        let monitor = Monitor::new(env, Arc::clone(security), Arc::clone(services));
        let console =
            Console::new(env, &setup.config, &settings, listener.address, &monitor, &authenticator, sso);
        listener.start(env, monitoring_service(&authenticator, &monitor, console.clone()), proxies);
        Ok(Monitoring { monitor: Some(monitor), console, authenticator })
    }

    pub(super) fn set_state(&self, state: NodeState) {
        self.monitor.iter().for_each(|monitor| monitor.set_state(state));
    }
}

pub(super) async fn bind(
    env: &Env,
    setup: &Setup,
    endpoint: &HttpEndpoint,
) -> Result<(HttpListener, TrustedProxies), NodeError> {
    let HttpEndpoint { key, host, port, .. } = endpoint;
    let proxies = TrustedProxies::from_config(&setup.layers).map_err(|error| invalid(key, &error))?;
    let failed = |source| NodeError::Listen { endpoint: format!("{host}:{port} ({key})"), source };
    Ok((HttpListener::bind(env, endpoint).await.map_err(failed)?, proxies))
}

/// What follows the printed address of a listener that did not get its configured port.
pub(super) fn fallback_note(endpoint: &HttpEndpoint, listener: &HttpListener) -> String {
    let port = endpoint.port;
    if [0, listener.address.port()].contains(&port) {
        String::new()
    } else {
        format!(" (port {port} is in use)")
    }
}

/// The name and the security protocol of each HTTP listener.
pub(super) fn http_protocols(
    setup: &Setup,
) -> Result<impl Iterator<Item = (&'static str, SecurityProtocol)>, NodeError> {
    let http = settings(setup)?.map(|it| (LISTENER_NAME, it.endpoint.protocol));
    let registry = registry_settings(setup)?.map(|it| (schema_registry::LISTENER_NAME, it.endpoint.protocol));
    let rest = rest_settings(setup)?.map(|it| (rest::LISTENER_NAME, it.endpoint.protocol));
    Ok(http.into_iter().chain(registry).chain(rest))
}

/// Reads the settings of the console's OpenID Connect provider, without contacting it.
pub(super) async fn single_sign_on(env: &Env, setup: &Setup) -> Result<Option<SingleSignOn>, NodeError> {
    if settings(setup)?.is_none_or(|it| it.console.is_none()) {
        return Ok(None);
    }
    let config = ListenerConfig::new(Arc::new(setup.layers.clone()), LISTENER_NAME);
    let party = RelyingParty::from_config(env, &config)
        .await
        .map_err(|e| super::security::invalid(LISTENER_NAME, &e))?;
    if party.is_some() && config.text("authorizer.class.name").is_none() {
        tracing::warn!(
            "Without authorizer.class.name, ACLs do not limit a user who logs in to the console with single sign-on"
        );
    }
    let sso = party.map(|party| SingleSignOn::new(party, &env.seeds)).transpose();
    sso.map_err(|source| NodeError::Listen { endpoint: LISTENER_NAME.to_owned(), source })
}

fn settings(setup: &Setup) -> Result<Option<HttpSettings>, NodeError> {
    HttpSettings::read(&setup.layers).map_err(|error| invalid("http.listener", &error))
}

pub(super) fn registry_settings(setup: &Setup) -> Result<Option<RegistryListenerSettings>, NodeError> {
    RegistryListenerSettings::read(&setup.layers, &setup.config)
        .map_err(|error| invalid(schema_registry::LISTENER_KEY, &error))
}

pub(super) fn rest_settings(setup: &Setup) -> Result<Option<RestSettings>, NodeError> {
    RestSettings::read(&setup.layers, &setup.config).map_err(|error| invalid(rest::LISTENER_KEY, &error))
}

fn invalid(key: &str, error: &dyn Display) -> NodeError {
    let source = io::Error::new(io::ErrorKind::InvalidInput, error.to_string());
    NodeError::Listen { endpoint: key.to_owned(), source }
}
