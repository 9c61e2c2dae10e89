//! The sockets of a node: bound before anything else starts, so that a port that is taken is known at once.

use std::sync::Arc;
use std::time::Duration;

use super::NodeError;
use crate::api::{Broker, ListenerInfo, Services};
use crate::config::memory::{Budget, MemoryBudgets};
use crate::config::{BrokerConfig, Endpoint};
use crate::env::{Env, Signal};
use crate::metadata::MetadataImage;
use crate::quorum::PROPOSAL_BYTES_MAX;
use crate::security::NodeSecurity;
use crate::server::{
    ConnectionLimits, ConnectionSettings, ListenerSettings, NodeContext, RequestMemory, Server,
};
use crate::types::NodeId;

/// Listeners that are bound and take nothing in yet.
pub(super) struct Bound {
    /// Where controllers and brokers reach the controller of this node.
    pub(super) controller: Vec<Server>,
    /// Where clients and brokers reach the broker of this node.
    pub(super) broker: Vec<Server>,
    /// What clients are told of the latter, with the ports that were really bound.
    pub(super) advertised: Vec<Endpoint>,
}

/// Binds every listener.
pub(super) async fn bind(env: &Env, config: &BrokerConfig) -> Result<Bound, NodeError> {
    let mut bound = Bound { controller: Vec::new(), broker: Vec::new(), advertised: Vec::new() };
    for endpoint in &config.listeners {
        let is_controller = config.controller_listener_names.contains(&endpoint.listener);
        let principal = config.listener_principals.get(&endpoint.listener);
        let info = Arc::new(ListenerInfo {
            name: endpoint.listener.as_str().into(),
            security_protocol: endpoint.protocol as i16,
            is_controller,
            principal: principal
                .map_or_else(|| "User:ANONYMOUS".into(), |p| format!("{}:{}", p.kind, p.name).into()),
        });
        let settings = ListenerSettings {
            info,
            host: host_to_bind(config, endpoint),
            port: endpoint.port,
            send_buffer_bytes: config.socket_send_buffer_bytes,
        };
        let failed = |source| NodeError::Listen { endpoint: endpoint.to_string(), source };
        let its = if is_controller { env.vital() } else { env.clone() };
        let bind = {
            let its = its.clone();
            async move { Server::bind(&its, &settings).await }
        };
        let bound_to = its.tasks.run("bind", bind).await.ok_or(NodeError::Stopped)?;
        let server = bound_to.map_err(failed)?;
        if is_controller {
            bound.controller.push(server);
            continue;
        }
        let port = server.local_addr().map_err(failed)?.port();
        bound.broker.push(server);
        let advertised = config.advertised_listeners.iter().find(|a| a.listener == endpoint.listener);
        if let Some(advertised) = advertised {
            let port = if advertised.port == 0 { port } else { advertised.port };
            bound.advertised.push(Endpoint { port, ..advertised.clone() });
        }
    }
    Ok(bound)
}

/// A listener on 127.0.0.1 that is advertised as `localhost` binds that name, which includes ::1.
fn host_to_bind(config: &BrokerConfig, endpoint: &Endpoint) -> String {
    let is_localhost = |advertised: &Endpoint| {
        advertised.listener == endpoint.listener
            && advertised.host.as_ref().is_some_and(|host| host.eq_ignore_ascii_case("localhost"))
    };
    match endpoint.host.as_deref() {
        Some("127.0.0.1") if config.advertised_listeners.iter().any(is_localhost) => "localhost".to_owned(),
        host => host.unwrap_or_default().to_owned(),
    }
}

/// What is wrong where another broker says that it is in the same place as `me`: `localhost`, in two containers. Each fetches
/// from itself then what the other leads.
pub(super) fn shared_place(image: &MetadataImage, me: NodeId) -> Option<String> {
    let own = image.brokers().get(me)?;
    image.brokers().iter().filter(|other| other.id != me).find_map(|other| {
        let mut theirs = other.endpoints.iter();
        let shared = theirs.find(|e| own.endpoints.iter().any(|o| (&o.host, o.port) == (&e.host, e.port)))?;
        Some(format!(
            "Broker {} advertises the same address as this broker, {}:{}. Give each broker its own address in advertised.listeners, or unregister the other broker if it no longer exists.",
            other.id, shared.host, shared.port
        ))
    })
}

fn request_memory(budgets: &MemoryBudgets) -> Arc<RequestMemory> {
    RequestMemory::with_budgets(budgets.bytes(Budget::Requests), budgets.bytes(Budget::FetchResponses))
}

/// How connections are taken in, for all listeners of the node alike.
pub struct Reception {
    env: Env,
    broker: Arc<Broker>,
    pub security: Arc<NodeSecurity>,
    services: Arc<Services>,
    /// `None` on a node without metrics.
    pub(super) stats: Option<Arc<crate::api::stats::RequestStats>>,
    settings: ConnectionSettings,
    /// Closes the broker's listeners. The controller's listeners and the console stay open.
    pub(super) stop_clients: Signal,
    pub limits: Arc<ConnectionLimits>,
    /// Those of the controllers' listeners.
    vital_limits: Arc<ConnectionLimits>,
}

impl Reception {
    /// With no listener served yet. The limits of the controllers' come second.
    pub(super) fn new(
        env: &Env,
        broker: &Arc<Broker>,
        security: Arc<NodeSecurity>,
        services: Arc<Services>,
        [limits, vital_limits]: [Arc<ConnectionLimits>; 2],
    ) -> Reception {
        let (config, budgets) = (&broker.config, broker.layers.load().memory_budgets());
        let settings = ConnectionSettings {
            request_bytes_max: budgets.request_bytes_max(),
            idle: (config.connections_max_idle_ms >= 0)
                .then(|| Duration::from_millis(config.connections_max_idle_ms as u64)),
            memory: request_memory(&budgets),
            tasks: env.tasks.clone(),
            stopping: Signal::default(),
        };
        Reception {
            env: env.clone(),
            broker: Arc::clone(broker),
            security,
            services,
            stats: None,
            settings,
            stop_clients: Signal::default(),
            limits,
            vital_limits,
        }
    }

    /// The memory of the requests on the broker's listeners.
    pub(super) fn request_memory(&self) -> &Arc<RequestMemory> {
        &self.settings.memory
    }

    /// Takes in what comes to `servers` from now on, and what has been waiting.
    pub(super) fn open(&self, servers: Vec<Server>) {
        let settings = ConnectionSettings { stopping: self.stop_clients.clone(), ..self.settings.clone() };
        self.open_in(&self.env, &settings, &self.limits, servers);
    }

    /// The same for the listeners of controllers, over which nodes are heard to live. Neither what clients have under way keeps them
    /// from being read, nor how many there are from being let in.
    pub(super) fn open_vital(&self, servers: Vec<Server>) {
        let settings = ConnectionSettings {
            // Controllers send each other the metadata in requests, where Kafka's fetch it. Twice, for what is around each record.
            request_bytes_max: self.settings.request_bytes_max.max(2 * PROPOSAL_BYTES_MAX),
            memory: request_memory(&self.broker.layers.load().memory_budgets()),
            ..self.settings.clone()
        };
        self.open_in(&self.env.vital(), &settings, &self.vital_limits, servers);
    }

    fn open_in(
        &self,
        env: &Env,
        settings: &ConnectionSettings,
        limits: &Arc<ConnectionLimits>,
        servers: Vec<Server>,
    ) {
        for server in servers {
            let (broker, limits) = (Arc::clone(&self.broker), Arc::clone(limits));
            let settings = Arc::new(ConnectionSettings { tasks: env.tasks.clone(), ..settings.clone() });
            let node = NodeContext {
                security: Arc::clone(&self.security),
                services: Arc::clone(&self.services),
                stats: self.stats.clone(),
            };
            server.start_secured(env, broker, settings, limits, node);
        }
    }

    /// What the console and the REST API need to send requests to this node, and through `to_brokers` to the others.
    pub(super) fn http_backend(&self, to_brokers: &Env) -> crate::http::Backend {
        crate::http::Backend {
            broker: Arc::clone(&self.broker),
            connections: Arc::new(self.settings.clone()),
            to_brokers: Arc::clone(&to_brokers.net),
            security: Arc::clone(&self.security),
            services: Arc::clone(&self.services),
            stats: self.stats.clone(),
        }
    }

    /// Takes in no connection and no request any more.
    pub fn close(&self) {
        self.settings.stopping.give();
        self.stop_clients.give();
    }

    /// True if no connection is left.
    pub fn is_empty(&self) -> bool {
        self.limits.connections() + self.vital_limits.connections() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::test_image::image_of;
    use crate::schema::metadata::{BrokerEndpoint, MetadataRecord, RegisterBrokerRecord};

    #[test]
    fn brokers_that_are_told_to_be_in_one_place_are_noticed() {
        let broker = |broker_id, host: &str, port| -> MetadataRecord {
            let endpoint = BrokerEndpoint { name: "B".into(), host: host.into(), port, security_protocol: 0 };
            RegisterBrokerRecord { broker_id, end_points: vec![endpoint], ..Default::default() }.into()
        };
        let image = image_of(&[
            broker(1, "localhost", 9092),
            broker(2, "localhost", 9093),
            broker(3, "node-3", 9092),
            broker(4, "localhost", 9092),
        ]);
        let said = shared_place(&image, 4).unwrap_or_default();
        assert!(said.starts_with("Broker 1 ") && said.contains("localhost:9092"), "{said}");
        assert_eq!([2, 3].map(|me| shared_place(&image, me)), [None, None]);
    }
}
