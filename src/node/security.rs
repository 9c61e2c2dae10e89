//! Builds the security of a node from its configuration, and keeps it current with the metadata and the key store files.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use uuid::Uuid;

use super::{NodeError, quorum_part};
use crate::client::connector::{Connector, SaslLogin};
use crate::config::endpoint::SecurityProtocol;
use crate::config::{Layers, Setup};
use crate::env::{Env, Net};
use crate::metadata::versions::CONTROLLER_REGISTRATION;
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::quorum::Publisher;
use crate::schema::metadata::MetadataRecord;
use crate::security::audit::AuditLog;
use crate::security::authorizer::Authorizer;
use crate::security::quota::ClientQuotas;
use crate::security::sasl::{self, SaslServer};
use crate::security::tls::{TlsContext, TlsUsage};
use crate::security::token::TokenKey;
use crate::security::{ListenerConfig, ListenerSecurity, NodeSecurity, SecurityConfigError};
use crate::types::NodeId;

/// How often key and trust store files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// What a node enforces, and how it connects to other nodes.
pub(super) struct Secured {
    pub(super) security: Arc<NodeSecurity>,
    /// For pools of connections to the inter-broker listener.
    pub(super) to_brokers: Env,
    /// For pools of connections to the controller listener.
    pub(super) to_controllers: Env,
}

/// Reads key stores and JAAS files, and subscribes to the metadata. Any setting that cannot be honoured fails the start.
pub(super) async fn start(env: &Env, setup: &Setup, publisher: &Publisher) -> Result<Secured, NodeError> {
    let config = &setup.config;
    let mut builder = Builder { env, setup, layers: Arc::new(setup.layers.clone()), credentials: None };
    let Listeners { listeners, to_brokers, to_controllers } = load_listeners(&mut builder).await?;

    let Builder { layers, credentials, .. } = builder;
    let every_listener = || config.listeners.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let audit = AuditLog::from_config(env, &layers).map_err(|e| invalid(&every_listener(), &e))?;
    let authorizer =
        Authorizer::from_config(&layers, audit.clone()).map_err(|e| invalid(&every_listener(), &e))?;
    let (quotas, token_key) = (ClientQuotas::new(env, &layers), TokenKey::from_config(&layers));
    let disk = Some(Arc::clone(&env.disk));
    let security = Arc::new(NodeSecurity { disk, authorizer, audit, quotas, token_key, listeners });

    // Every client of a PLAINTEXT controller listener has the principal of the nodes, so waiting would protect nothing there. It
    // would keep a quorum whose nodes are not super users from ever electing a leader.
    let is_plaintext = |name: &String| protocol_of(setup, name) == SecurityProtocol::Plaintext;
    if config.controller_listener_names.iter().all(is_plaintext) {
        set_acls_loaded(&security);
    }
    subscribe(publisher, Arc::clone(&security), credentials);
    Ok(Secured { security, to_brokers, to_controllers })
}

/// Returns the errors with which [`start`] would fail. It does not open the audit log, so it writes nothing.
pub(crate) async fn check(env: &Env, setup: &Setup) -> Vec<NodeError> {
    let mut builder = Builder { env, setup, layers: Arc::new(setup.layers.clone()), credentials: None };
    let listeners = load_listeners(&mut builder).await.err();
    let authorizer = Authorizer::from_config(&setup.layers, AuditLog::default()).err();
    listeners.into_iter().chain(authorizer.map(|e| invalid("Authorizer", &e))).collect()
}

/// The handshakes of each listener, and of the connections to other nodes.
struct Listeners {
    listeners: BTreeMap<Arc<str>, ListenerSecurity>,
    to_brokers: Env,
    to_controllers: Env,
}

async fn load_listeners(builder: &mut Builder<'_>) -> Result<Listeners, NodeError> {
    let (setup, config) = (builder.setup, &builder.setup.config);
    let controller_listener =
        config.controller_listener_names.first().map(String::as_str).filter(|_| !config.is_alone());
    let broker_listener = Some(config.inter_broker_listener_name.as_str()).filter(|_| config.is_broker);

    let mut listeners = BTreeMap::new();
    for name in config.listeners.iter().map(|endpoint| endpoint.listener.as_str()).chain(controller_listener)
    {
        if !listeners.contains_key(name) {
            let connects = [controller_listener, broker_listener].contains(&Some(name));
            let accepts = config.listeners.iter().any(|endpoint| endpoint.listener == name);
            listeners.insert(
                Arc::<str>::from(name),
                builder.listener(name, protocol_of(setup, name), accepts, connects).await?,
            );
        }
    }
    if let Some(http) = super::monitoring::settings(setup)? {
        let name = crate::http::LISTENER_NAME;
        listeners.insert(name.into(), builder.listener(name, http.protocol, true, false).await?);
    }
    let to_controllers =
        builder.connector(controller_listener, &listeners, "sasl.mechanism.controller.protocol").await?;
    let to_brokers =
        builder.connector(broker_listener, &listeners, "sasl.mechanism.inter.broker.protocol").await?;
    Ok(Listeners { listeners, to_brokers, to_controllers })
}

struct Builder<'a> {
    env: &'a Env,
    setup: &'a Setup,
    layers: Arc<Layers>,
    /// The image that SASL logins are checked against, once a listener needs it.
    credentials: Option<Arc<ArcSwap<MetadataImage>>>,
}

impl Builder<'_> {
    async fn listener(
        &mut self,
        name: &str,
        protocol: SecurityProtocol,
        accepts: bool,
        connects: bool,
    ) -> Result<ListenerSecurity, NodeError> {
        let config = ListenerConfig::new(Arc::clone(&self.layers), name);
        let mut listener = ListenerSecurity::default();
        if matches!(protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl) {
            let (env, config) = (self.env.clone(), config.clone());
            let usage = TlsUsage { accepts, connects, has_sasl: has_sasl(protocol) };
            let loaded = self.env.tasks.run_blocking(move || TlsContext::new(&env, &config, usage)).await;
            listener.tls = Some(loaded.ok_or(NodeError::Stopped)?.map_err(|e| invalid(name, &e))?);
        }
        if accepts && has_sasl(protocol) {
            let credentials = match self.credentials.clone() {
                Some(credentials) => credentials,
                None => Arc::new(ArcSwap::from_pointee(bootstrap_credentials(self.env, self.setup)?)),
            };
            self.credentials = Some(Arc::clone(&credentials));
            listener.sasl =
                Some(SaslServer::new(self.env, &config, credentials).await.map_err(|e| invalid(name, &e))?);
        }
        Ok(listener)
    }

    async fn connector(
        &self,
        name: Option<&str>,
        listeners: &BTreeMap<Arc<str>, ListenerSecurity>,
        mechanism_key: &str,
    ) -> Result<Env, NodeError> {
        let Some(name) = name else { return Ok(self.env.clone()) };
        let config = ListenerConfig::new(Arc::clone(&self.layers), name);
        let mut login = None;
        if has_sasl(protocol_of(self.setup, name)) {
            let mechanism_name = config.get(mechanism_key).unwrap_or_default().to_owned();
            let server = listeners.get(name).and_then(|listener| listener.sasl.as_ref());
            if let Some(enabled) =
                server.map(|server| server.mechanisms()).filter(|enabled| !enabled.contains(&mechanism_name))
            {
                let why = format!(
                    "{mechanism_name} is not in sasl.enabled.mechanisms; set it to one of [{}]",
                    enabled.join(", ")
                );
                return Err(invalid(name, &config.error(mechanism_key, why)));
            }
            let mechanism =
                sasl::client(self.env, &config, &mechanism_name).await.map_err(|e| invalid(name, &e))?;
            login = Some(SaslLogin { name: mechanism_name, mechanism });
        }
        let tls = listeners.get(name).and_then(|listener| listener.tls.clone());
        let net: Arc<dyn Net> = Arc::new(Connector::new(Arc::clone(&self.env.net), name, tls, login));
        Ok(Env { net, ..self.env.clone() })
    }
}

fn invalid(listener: &str, error: &SecurityConfigError) -> NodeError {
    NodeError::Listen {
        endpoint: listener.to_owned(),
        source: io::Error::new(io::ErrorKind::InvalidInput, error.to_string()),
    }
}

fn has_sasl(protocol: SecurityProtocol) -> bool {
    matches!(protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
}

/// A broker without the controller role has the controller listener only in the protocol map. The configuration has been
/// validated, so a name is missing from the map only where Kafka defaults it to PLAINTEXT.
fn protocol_of(setup: &Setup, name: &str) -> SecurityProtocol {
    let own = setup.config.listeners.iter().find(|endpoint| endpoint.listener == name);
    own.map(|endpoint| endpoint.protocol).unwrap_or_else(|| {
        let map =
            ListenerConfig::new(Arc::new(setup.layers.clone()), name).list("listener.security.protocol.map");
        let mut entries = map.iter().filter_map(|entry| entry.rsplit_once(':'));
        let entry = entries.rfind(|(listener, _)| listener.trim().eq_ignore_ascii_case(name));
        entry
            .and_then(|(_, protocol)| SecurityProtocol::from_name(protocol.trim()))
            .unwrap_or(SecurityProtocol::Plaintext)
    })
}

/// The SCRAM users of `ottla format --add-scram`. Controllers that log in with SCRAM need them to elect the first leader.
fn bootstrap_credentials(env: &Env, setup: &Setup) -> Result<MetadataImage, NodeError> {
    let (mut image, mut delta) = (MetadataImage::empty(), MetadataDelta::default());
    for record in quorum_part::bootstrap_records(env, setup)? {
        if matches!(record, MetadataRecord::UserScramCredential(_)) {
            image.apply(&record, &mut delta).map_err(|e| NodeError::Bootstrap(e.to_string()))?;
        }
    }
    Ok(image)
}

fn subscribe(
    publisher: &Publisher,
    security: Arc<NodeSecurity>,
    credentials: Option<Arc<ArcSwap<MetadataImage>>>,
) {
    publisher.subscribe(Box::new(move |_, image| {
        if let Some(authorizer) = &security.authorizer {
            authorizer.update(image);
        }
        security.quotas.update(image);
        // The first controller writes metadata.version and the bootstrap credentials in one batch.
        if let Some(credentials) = &credentials
            && image.features().iter().any(|(name, _)| &**name == "metadata.version")
        {
            credentials.store(Arc::clone(image));
        }
    }));
}

/// Lets ACLs decide. Before this, only super users are allowed anything, because a DENY may still be missing.
pub(super) fn set_acls_loaded(security: &NodeSecurity) {
    if let Some(authorizer) = &security.authorizer {
        authorizer.set_loaded();
    }
}

/// A controller has caught up once its image shows the registration of this process.
pub(super) async fn load_acls_on_controller(
    security: Arc<NodeSecurity>,
    publisher: Publisher,
    node_id: NodeId,
    incarnation: Uuid,
) {
    let has_caught_up = |image: &MetadataImage| {
        let is_registered = image.controllers().get(node_id).is_some_and(|it| it.incarnation == incarnation);
        let cannot_register =
            !image.brokers().is_empty() && image.features().metadata_version() < CONTROLLER_REGISTRATION;
        is_registered || cannot_register
    };
    let mut image = publisher.image();
    while !has_caught_up(&image) {
        image = publisher.wait_for(image.offset() + 1).await;
    }
    set_acls_loaded(&security);
}

/// Reloads key and trust stores when a file or a dynamic setting changes.
pub(super) fn follow_key_stores(env: &Env, security: &NodeSecurity, layers: &watch::Receiver<Arc<Layers>>) {
    for (name, listener) in &security.listeners {
        let Some(tls) = listener.tls.clone() else { continue };
        let (name, tasks, mut layers) = (Arc::clone(name), env.tasks.clone(), layers.clone());
        env.tasks.spawn("key store reload", async move {
            let mut last_error = None;
            loop {
                let config = ListenerConfig::new(layers.borrow_and_update().clone(), &name);
                let tls = Arc::clone(&tls);
                let Some(reloaded) = tasks.run_blocking(move || tls.reload(&config)).await else { return };
                match &reloaded {
                    Ok(true) => tracing::info!("Reloaded the key store and trust store of listener {name}"),
                    Err(e) if last_error.as_ref() != Some(e) => {
                        tracing::error!("Listener {name} keeps its previous certificates: {e}");
                    }
                    Ok(false) | Err(_) => {}
                }
                last_error = reloaded.err();
                if let Ok(Err(_node_stopped)) = tokio::time::timeout(RELOAD_INTERVAL, layers.changed()).await
                {
                    return;
                }
            }
        });
    }
}
