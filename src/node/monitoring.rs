//! Opens the HTTP listener of a node before anything slow starts, so that liveness probes pass during recovery.

use std::io;
use std::sync::Arc;

use super::NodeError;
use crate::config::Setup;
use crate::config::http::HttpSettings;
use crate::env::Env;
use crate::http::{Authenticator, Console, HttpListener, TrustedProxies};
use crate::monitoring::{Monitor, NodeState};
use crate::security::NodeSecurity;

/// The console, metrics and health checks of a node. It does nothing on a node without an HTTP listener.
#[derive(Default)]
pub(super) struct Monitoring {
    pub(super) monitor: Option<Arc<Monitor>>,
    pub(super) console: Option<Arc<Console>>,
}

impl Monitoring {
    pub(super) async fn start(
        env: &Env,
        setup: &Setup,
        security: &Arc<NodeSecurity>,
    ) -> Result<Monitoring, NodeError> {
        let Some(settings) = settings(setup)? else { return Ok(Monitoring::default()) };
        let HttpSettings { host, port, may_move, .. } = &settings;
        let proxies = TrustedProxies::from_config(&setup.layers).map_err(|error| NodeError::Listen {
            endpoint: "http.listener".to_owned(),
            source: io::Error::new(io::ErrorKind::InvalidInput, error),
        })?;
        let listener = HttpListener::bind(env, host, *port, *may_move).await;
        let listener = listener.map_err(|source| NodeError::Listen {
            endpoint: format!("{host}:{port} (http.listener)"),
            source,
        })?;
        let moved = if [0, listener.address.port()].contains(port) {
            String::new()
        } else {
            format!(" (port {port} is in use)")
        };
        tracing::info!(
            "Serving metrics and health checks on {}://{}{moved}",
            settings.scheme(),
            listener.address
        );
        let monitor = Monitor::new(env, Arc::clone(security));
        let authenticator = Authenticator::new(Arc::clone(security), env.seeds.clone());
        let console = Console::new(env, &setup.config, &settings, listener.address, &monitor, &authenticator);
        listener.start(env, &monitor, authenticator, proxies, console.clone());
        Ok(Monitoring { monitor: Some(monitor), console })
    }

    pub(super) fn set_state(&self, state: NodeState) {
        self.monitor.iter().for_each(|monitor| monitor.set_state(state));
    }
}

pub(super) fn settings(setup: &Setup) -> Result<Option<HttpSettings>, NodeError> {
    HttpSettings::read(&setup.layers).map_err(|error| NodeError::Listen {
        endpoint: "http.listener".to_owned(),
        source: std::io::Error::new(std::io::ErrorKind::InvalidInput, error.to_string()),
    })
}
