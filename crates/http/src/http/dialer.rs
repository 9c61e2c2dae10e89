//! Opens connections that have the rights of a user of the console or the REST API, without the user's password.
//!
//! The connection to this node is in-process. Another broker is reached on its inter-broker listener with the node's credentials, and
//! ActAsUser gives those rights up before the connection is used.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::admin::{Address, AdminClient, AdminError, Dialed, Dialer, Target};
use crate::api::stats::{ConnectionStats, RequestStats};
use crate::api::{Broker, ConnectionInfo, Services};
use crate::client::{CallError, Connection, ConnectionSettings, ExpectedNode, MembershipProof};
use crate::config::endpoint::SecurityProtocol;
use crate::env::net::BoxFuture;
use crate::env::{Conn, Env, Net};
use crate::metadata::{Endpoint, MetadataImage};
use crate::schema::messages::act_as_user::ActAsUserRequest;
use crate::security::{NodeSecurity, Principal};
use crate::server::{self, connect_in_process};
use crate::types::{ErrorCode, NodeId};

/// Short enough that a page can report the failure within its own time limit.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(15);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The parts of a node that exist only once its logs are open.
pub struct Backend {
    pub broker: Arc<Broker>,
    pub connections: Arc<server::ConnectionSettings>,
    /// Connects to inter-broker listeners with the node's credentials.
    pub to_brokers: Arc<dyn Net>,
    pub security: Arc<NodeSecurity>,
    pub services: Arc<Services>,
    /// `None` on a node without metrics.
    pub stats: Option<Arc<RequestStats>>,
}

impl Backend {
    /// The context of the schema ids in `topic`, which is empty for the default one.
    #[cfg(feature = "schema-registry")]
    pub(super) fn schema_context(&self, topic: &str) -> String {
        let mut props = self.broker.image().configs().props(&crate::metadata::ConfigResource::topic(topic));
        props.remove(crate::config::schema_validation::CONTEXT).unwrap_or_default()
    }
}

/// The service through which a user has come.
pub(super) struct Entrance {
    pub(super) name: &'static str,
    /// What quotas and the audit log see.
    pub(super) client_id: &'static str,
    /// The label of its connections in the metrics.
    pub(super) listener: &'static str,
}

/// Everything that the rights of a connection depend on.
#[derive(Clone, PartialEq)]
pub(super) struct User {
    pub(super) principal: Principal,
    /// The HTTP client's address.
    pub(super) address: IpAddr,
    pub(super) has_logged_in: bool,
}

pub(super) fn client_of(
    env: &Env,
    backend: &Arc<Backend>,
    entrance: &'static Entrance,
    user: User,
) -> AdminClient {
    let dialer = UserDialer { backend: Arc::clone(backend), entrance, user };
    AdminClient::with_dialer(env, Box::new(dialer), OPERATION_TIMEOUT)
}

/// Explains why this node cannot connect to brokers at all. A node without the broker role has no inter-broker credentials.
pub(super) fn check_reaches_brokers(backend: &Backend) -> Result<(), String> {
    let (config, image) = (&backend.broker.config, backend.broker.image());
    let listener = &config.inter_broker_listener_name;
    let is_plaintext = |endpoint: &Endpoint| endpoint.security_protocol == SecurityProtocol::Plaintext as i16;
    if config.is_broker
        || image.brokers().unfenced().any(|it| it.endpoint(listener).is_some_and(is_plaintext))
    {
        return Ok(());
    }
    let client_listener = client_listener(&image, listener);
    let describe = |id| format!("broker {id} on {}", client_address(&image, id, &client_listener).host);
    let brokers: Vec<String> = image.brokers().unfenced().take(5).map(|it| describe(it.id)).collect();
    Err(match brokers.is_empty() {
        true => format!(
            "Node {} is only a controller, and no broker is online. Start a broker, then reload this page.",
            config.node_id
        ),
        false => format!(
            "Node {} is only a controller, and has no credentials for the brokers: it can connect only if its \
             inter.broker.listener.name ({listener}) is a PLAINTEXT listener of theirs. Open /console on the HTTP listener of a \
             broker instead: {}.",
            config.node_id,
            brokers.join(", ")
        ),
    })
}

/// The listener whose addresses the pages show: a client listener that every online broker has, or else the inter-broker listener.
fn client_listener(image: &MetadataImage, inter_broker: &str) -> Arc<str> {
    let is_common = |name: &&Arc<str>| image.brokers().unfenced().all(|it| it.endpoint(name).is_some());
    let names = image.brokers().unfenced().take(1).flat_map(|it| &it.endpoints).map(|it| &it.listener);
    names
        .filter(|name| ***name != *inter_broker)
        .find(is_common)
        .map_or_else(|| inter_broker.into(), Arc::clone)
}

fn client_address(image: &MetadataImage, broker: NodeId, listener: &str) -> Address {
    let endpoint = image.brokers().get(broker).and_then(|it| it.endpoint(listener).or(it.endpoints.first()));
    let (host, port) = endpoint.map_or(("localhost", 0), |it| (&*it.host, it.port));
    Address { host: host.to_owned(), port }
}

struct UserDialer {
    backend: Arc<Backend>,
    entrance: &'static Entrance,
    user: User,
}

impl Dialer for UserDialer {
    fn dial(&self, target: Target) -> BoxFuture<'_, Result<Dialed, AdminError>> {
        Box::pin(async move {
            let (config, image) = (&self.backend.broker.config, self.backend.broker.image());
            let listener = client_listener(&image, &config.inter_broker_listener_name);
            let candidates = match target {
                Target::Broker(id) => vec![id],
                Target::Any if config.is_broker => vec![config.node_id],
                Target::Any => image.brokers().unfenced().map(|it| it.id).collect(),
            };
            let mut failure = AdminError::Unreachable("No broker is online".to_owned());
            for id in candidates {
                let connected = match config.is_broker && id == config.node_id {
                    true => Ok((self.connect_here(&listener), None)),
                    false => self.connect_to(&image, id, &listener).await,
                };
                match connected {
                    Ok((connection, session_lifetime)) => {
                        return Ok(Dialed {
                            connection,
                            address: client_address(&image, id, &listener),
                            session_lifetime,
                        });
                    }
                    Err(error) => failure = error,
                }
            }
            Err(failure)
        })
    }
}

impl UserDialer {
    fn connection(&self, conn: Box<dyn Conn>) -> Connection {
        let settings =
            ConnectionSettings { client_id: self.entrance.client_id.into(), ..ConnectionSettings::default() };
        Connection::new(conn, &self.backend.broker.tasks, settings)
    }

    fn connect_here(&self, listener: &str) -> Connection {
        let (security, user) = (Arc::clone(&self.backend.security), &self.user);
        let services = Arc::clone(&self.backend.services);
        let mut info = ConnectionInfo::of_console_user(
            security,
            services,
            listener,
            user.principal.clone(),
            user.address,
        );
        info.stats = self
            .backend
            .stats
            .as_ref()
            .map(|it| Arc::new(ConnectionStats::new(it, &self.entrance.listener.into())));
        self.connection(connect_in_process(&self.backend.broker, &self.backend.connections, info))
    }

    /// Returns the connection and the lifetime of the node's SASL session on it.
    async fn connect_to(
        &self,
        image: &MetadataImage,
        id: NodeId,
        listener: &str,
    ) -> Result<(Connection, Option<Duration>), AdminError> {
        let config = &self.backend.broker.config;
        let unreachable = |why: &dyn std::fmt::Display| {
            AdminError::Unreachable(format!("Node {} cannot connect to broker {id}: {why}", config.node_id))
        };
        let endpoint = image.brokers().get(id).and_then(|it| it.endpoint(&config.inter_broker_listener_name));
        let endpoint =
            endpoint.ok_or_else(|| unreachable(&"it is not registered with the inter-broker listener"))?;
        let net = &self.backend.to_brokers;
        let connect =
            async { net.secure(net.connect(&endpoint.host, endpoint.port).await?, &endpoint.host).await };
        let secured =
            timeout(CONNECT_TIMEOUT, connect).await.map_err(|_| unreachable(&"the connection timed out"))?;
        let secured = secured.map_err(|error| unreachable(&error))?;
        let connection = self.connection(secured.conn);
        let broker = &self.backend.broker;
        let expected = ExpectedNode {
            cluster_id: &broker.cluster_id,
            node_id: Some(id),
            host: &endpoint.host,
            port: endpoint.port,
            proof: MembershipProof::new(image, id, &endpoint.listener),
        };
        let verified = expected.verify(&connection, &broker.repeats, Instant::now() + CONNECT_TIMEOUT).await;
        verified.map_err(|error| unreachable(&error))?;
        let request = ActAsUserRequest {
            principal: self.user.principal.text().to_string(),
            address: self.user.address.to_string(),
            listener: listener.to_owned(),
            has_logged_in: self.user.has_logged_in,
            claimed_groups: self.user.principal.claimed_group_names().map(str::to_owned).collect(),
        };
        let response = connection.call(0, &request, Instant::now() + CONNECT_TIMEOUT).await;
        let (name, node) = (self.entrance.name, config.node_id);
        let unserved = |why: &str| format!("Broker {id} does not serve the {name} of node {node}: {why}");
        let why = match response.map(|response| ErrorCode::from_answer(response.error_code)) {
            Ok(ErrorCode::None) => return Ok((connection, secured.session_lifetime)),
            Ok(ErrorCode::ClusterAuthorizationFailed) => {
                format!(
                    "this node's principal lacks ClusterAction on the cluster. Add it to super.users, or open the {name} of a broker"
                )
            }
            Ok(ErrorCode::SaslAuthenticationFailed) => {
                format!("it requires a login, and this node does not. Open the {name} of that broker")
            }
            Ok(other) => other.name().to_owned(),
            // A broker that stops does the same, so this is retriable.
            Err(CallError::Lost(_)) => {
                return Err(AdminError::Unreachable(unserved(
                    "it closed the connection, as an older release does if it has no console or another inter.broker.listener.name. \
                     Finish the upgrade",
                )));
            }
            Err(error) => return Err(unreachable(&error)),
        };
        Err(AdminError::Other(unserved(&why)))
    }
}
