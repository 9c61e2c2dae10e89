//! Builds the security of a node from its configuration and its stored metadata.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use uuid::Uuid;

use super::key_stores::{KeyStores, TlsSettings};
use super::security_view::{self, SecurityView};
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
use crate::security::sasl::mechanism::ClientMechanism;
use crate::security::sasl::{self, OtherListeners, SaslServer};
use crate::security::tls::{TlsContext, TlsUsage};
use crate::security::token::TokenKey;
use crate::security::{ListenerConfig, ListenerSecurity, NodeSecurity, SecurityConfigError};
use crate::types::NodeId;

/// What a node enforces, and how it connects to other nodes.
pub(super) struct Secured {
    pub(super) security: Arc<NodeSecurity>,
    /// For pools of connections to the inter-broker listener.
    pub(super) to_brokers: Env,
    /// For pools of connections to the controller listener.
    pub(super) to_controllers: Env,
    pub(super) catch_up: SecurityCatchUp,
}

/// Reads key stores and JAAS files, and subscribes to the metadata. Any setting that cannot be honoured fails the start.
pub(super) async fn start(env: &Env, setup: &Setup, publisher: &Publisher) -> Result<Secured, NodeError> {
    let config = &setup.config;
    let (stored, tls) = load_stored(env, setup).await?;
    let mut builder = Builder { env, setup, layers: Arc::new(setup.layers.clone()), tls, credentials: None };
    let Listeners { listeners, to_brokers, to_controllers, controller_login } =
        load_listeners(&mut builder).await?;

    let Builder { layers, tls, credentials, .. } = builder;
    let audit = AuditLog::from_config(env, &layers).map_err(|e| invalid("the audit log", &e))?;
    let authorizer =
        Authorizer::from_config(&layers, audit.clone()).map_err(|e| invalid("the authorizer", &e))?;
    let (quotas, token_key) = (ClientQuotas::new(env, &layers), TokenKey::from_config(&layers));
    let disk = Some(Arc::clone(&env.disk));
    let security = Arc::new(NodeSecurity {
        disk,
        authorizer,
        audit,
        quotas,
        token_key,
        listeners,
        rejections: Default::default(),
    });

    // Every client of a PLAINTEXT controller listener has the principal of the nodes, so waiting would protect nothing there. It
    // would keep a quorum whose nodes are not super users from ever electing a leader.
    let is_plaintext = |name: &String| protocol_of(setup, name) == SecurityProtocol::Plaintext;
    if config.controller_listener_names.iter().all(is_plaintext) {
        set_acls_loaded(&security);
    }
    let view =
        SecurityView::new(config.node_id, Arc::clone(&security), credentials.unwrap_or_default(), stored);
    let registration_hint =
        config.controller_listener_names.first().and_then(|name| tls.registration_hint(name));
    let key_stores = KeyStores::follow(env, setup, &security, tls, view.settings());
    view.follow(&env.tasks, publisher);
    let catch_up = SecurityCatchUp {
        security: Arc::clone(&security),
        view,
        key_stores,
        controller_login,
        registration_hint,
    };
    Ok(Secured { security, to_brokers, to_controllers, catch_up })
}

/// Returns the errors with which [`start`] would fail. It does not open the audit log, so it writes nothing.
pub async fn check(env: &Env, setup: &Setup) -> Vec<NodeError> {
    let tls = TlsSettings::of(&setup.layers);
    let mut builder = Builder { env, setup, layers: Arc::new(setup.layers.clone()), tls, credentials: None };
    let listeners = load_listeners(&mut builder).await.err();
    let authorizer = Authorizer::from_config(&setup.layers, AuditLog::default()).err();
    let sso = super::monitoring::single_sign_on(env, setup).await.err().filter(|_| listeners.is_none());
    listeners.into_iter().chain(sso).chain(authorizer.map(|e| invalid("Authorizer", &e))).collect()
}

/// The environments in which a node that has stopped connects to controllers and to brokers.
pub(super) async fn connectors(env: &Env, setup: &Setup, stored: Arc<MetadataImage>) -> Option<(Env, Env)> {
    let (disk, file, node_id) = (Arc::clone(&env.disk), setup.layers.clone(), setup.config.node_id);
    let resolve = move || TlsSettings::resolve(&*disk, &file, node_id, stored.configs());
    let tls = env.tasks.run_blocking(resolve).await?;
    // No login is checked, so bootstrap.checkpoint need not be read from a disk that may have failed.
    let credentials = Some(Arc::new(ArcSwap::from_pointee(MetadataImage::default())));
    let mut builder = Builder { env, setup, layers: Arc::new(setup.layers.clone()), tls, credentials };
    let listeners = load_listeners(&mut builder).await.ok()?;
    Some((listeners.to_controllers, listeners.to_brokers))
}

/// The handshakes of each listener, and of the connections to other nodes.
struct Listeners {
    listeners: BTreeMap<Arc<str>, ListenerSecurity>,
    to_brokers: Env,
    to_controllers: Env,
    controller_login: Option<Arc<dyn ClientMechanism>>,
}

async fn load_listeners(builder: &mut Builder<'_>) -> Result<Listeners, NodeError> {
    let (setup, config) = (builder.setup, &builder.setup.config);
    let controller_listener =
        config.controller_listener_names.first().map(String::as_str).filter(|_| !config.is_alone());
    let broker_listener = config.is_broker.then_some(config.inter_broker_listener_name.as_str());

    let mut listeners = BTreeMap::<Arc<str>, ListenerSecurity>::new();
    for name in config.listeners.iter().map(|endpoint| endpoint.listener.as_str()).chain(controller_listener)
    {
        if !listeners.contains_key(name) {
            let connects = [controller_listener, broker_listener].contains(&Some(name));
            let accepts = config.listeners.iter().any(|endpoint| endpoint.listener == name);
            let listener = builder.listener(name, protocol_of(setup, name), accepts, connects, &[]).await?;
            listeners.insert(Arc::<str>::from(name), listener);
        }
    }
    let mut with_tokens: Vec<&str> = config.broker_listeners.iter().map(|it| it.listener.as_str()).collect();
    with_tokens.sort_by_key(|name| Some(*name) == broker_listener);
    let with_tokens: Vec<Arc<SaslServer>> =
        with_tokens.into_iter().filter_map(|name| listeners[name].sasl.clone()).collect();
    for (name, protocol) in super::monitoring::http_protocols(setup)? {
        listeners.insert(name.into(), builder.listener(name, protocol, true, false, &with_tokens).await?);
    }
    let (to_controllers, controller_login) =
        builder.connector(controller_listener, &listeners, "sasl.mechanism.controller.protocol").await?;
    let (to_brokers, _) =
        builder.connector(broker_listener, &listeners, "sasl.mechanism.inter.broker.protocol").await?;
    Ok(Listeners { listeners, to_brokers, to_controllers, controller_login })
}

struct Builder<'a> {
    env: &'a Env,
    setup: &'a Setup,
    layers: Arc<Layers>,
    tls: TlsSettings,
    /// The image that SASL logins are checked against, once a listener needs it.
    credentials: Option<Arc<ArcSwap<MetadataImage>>>,
}

impl Builder<'_> {
    /// `followed` are the listeners from which this one takes the claims for a token's user and groups.
    async fn listener(
        &mut self,
        name: &str,
        protocol: SecurityProtocol,
        accepts: bool,
        connects: bool,
        followed: &[Arc<SaslServer>],
    ) -> Result<ListenerSecurity, NodeError> {
        let config = ListenerConfig::new(Arc::clone(&self.layers), name);
        let mut listener = ListenerSecurity::default();
        if matches!(protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl) {
            let failed = |error| self.tls.start_error(name, error);
            let (env, config) = (self.env.clone(), self.tls.listener(name).map_err(failed)?);
            let usage = TlsUsage { accepts, connects, has_sasl: has_sasl(protocol) };
            let loaded = self.env.tasks.run_blocking(move || TlsContext::new(&env, &config, usage)).await;
            listener.tls = Some(loaded.ok_or(NodeError::Stopped)?.map_err(failed)?);
        }
        if accepts && has_sasl(protocol) {
            let credentials = match self.credentials.clone() {
                Some(credentials) => credentials,
                None => Arc::new(ArcSwap::from_pointee(bootstrap_credentials(self.env, self.setup)?)),
            };
            self.credentials = Some(Arc::clone(&credentials));
            let others = OtherListeners { followed, have_other_logins: self.has_logins_without_token()? };
            let server = SaslServer::among(self.env, &config, credentials, others).await;
            listener.sasl = Some(server.map_err(|e| invalid(name, &e))?);
        }
        Ok(listener)
    }

    /// True if a listener has a SASL mechanism other than OAUTHBEARER, or uses SSL without SASL.
    fn has_logins_without_token(&self) -> Result<bool, NodeError> {
        let needs_no_token = |name: &str, protocol| {
            let mechanisms =
                ListenerConfig::new(Arc::clone(&self.layers), name).list("sasl.enabled.mechanisms");
            protocol == SecurityProtocol::Ssl
                || (has_sasl(protocol) && mechanisms.iter().any(|it| it != "OAUTHBEARER"))
        };
        Ok(self.setup.config.listeners.iter().any(|it| needs_no_token(&it.listener, it.protocol))
            || super::monitoring::http_protocols(self.setup)?
                .any(|(name, protocol)| needs_no_token(name, protocol)))
    }

    async fn connector(
        &self,
        name: Option<&str>,
        listeners: &BTreeMap<Arc<str>, ListenerSecurity>,
        mechanism_key: &str,
    ) -> Result<(Env, Option<Arc<dyn ClientMechanism>>), NodeError> {
        let Some(name) = name else { return Ok((self.env.clone(), None)) };
        let config = ListenerConfig::new(Arc::clone(&self.layers), name);
        let mut login = None;
        if has_sasl(protocol_of(self.setup, name)) {
            let mechanism_name = config.get(mechanism_key).unwrap_or_default().to_owned();
            let server = listeners.get(name).and_then(|listener| listener.sasl.as_ref());
            if let Some(enabled) =
                server.map(|server| server.mechanisms()).filter(|enabled| !enabled.contains(&mechanism_name))
            {
                let why = format!(
                    "{mechanism_name} is not in sasl.enabled.mechanisms or is not set up; set it to one of [{}]",
                    enabled.join(", ")
                );
                return Err(invalid(name, &config.error(mechanism_key, why)));
            }
            let mechanism =
                sasl::client(self.env, &config, &mechanism_name).await.map_err(|e| invalid(name, &e))?;
            login = Some(SaslLogin { name: mechanism_name, mechanism });
        }
        let tls = listeners.get(name).and_then(|listener| listener.tls.clone());
        let mechanism = login.as_ref().map(|login| Arc::clone(&login.mechanism));
        let net: Arc<dyn Net> = Arc::new(Connector::new(Arc::clone(&self.env.net), name, tls, login));
        Ok((Env { net, ..self.env.clone() }, mechanism))
    }
}

pub(super) fn invalid(listener: &str, error: &SecurityConfigError) -> NodeError {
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

/// True if the node authenticates or authorizes anything, and so needs its stored metadata before the first connection.
fn is_secured(setup: &Setup) -> Result<bool, NodeError> {
    let config = &setup.config;
    let own = config.listeners.iter().map(|endpoint| endpoint.protocol);
    let of_controllers = config.controller_listener_names.iter().map(|name| protocol_of(setup, name));
    let http = super::monitoring::http_protocols(setup)?.map(|(_, protocol)| protocol);
    Ok(own.chain(of_controllers).chain(http).any(|protocol| protocol != SecurityProtocol::Plaintext)
        || setup.layers.has_authorizer())
}

/// The newest metadata on the disk, and the TLS settings that follow from them.
async fn load_stored(env: &Env, setup: &Setup) -> Result<(Arc<MetadataImage>, TlsSettings), NodeError> {
    if !is_secured(setup)? {
        return Ok((Arc::default(), TlsSettings::of(&setup.layers)));
    }
    let (disk, dir) = (Arc::clone(&env.disk), setup.metadata_directory.path.clone());
    let (file, node_id) = (setup.layers.clone(), setup.config.node_id);
    let load = move || {
        let image = security_view::read_stored(&disk, &dir)?;
        let tls = TlsSettings::resolve(&*disk, &file, node_id, image.configs());
        Ok((Arc::new(image), tls))
    };
    env.tasks.run_blocking(load).await.ok_or(NodeError::Stopped)?
}

/// Lets ACLs decide. Before this, only super users are allowed anything, because a DENY may still be missing.
fn set_acls_loaded(security: &NodeSecurity) {
    if let Some(authorizer) = &security.authorizer {
        authorizer.set_loaded();
    }
}

/// Moves the security of a starting node from what its disk knows to what the cluster knows.
#[derive(Clone)]
pub(super) struct SecurityCatchUp {
    security: Arc<NodeSecurity>,
    view: Arc<SecurityView>,
    key_stores: Option<Arc<KeyStores>>,
    controller_login: Option<Arc<dyn ClientMechanism>>,
    registration_hint: Option<String>,
}

impl SecurityCatchUp {
    /// Call this when the broker gives up on its registration.
    pub(super) fn on_registration_failed(&self) {
        if let Some(hint) = &self.registration_hint {
            tracing::warn!("{hint}");
        }
    }

    /// Call this when the image shows the registration of this process.
    pub(super) async fn complete(&self) -> Result<(), NodeError> {
        self.view.discard_stored();
        set_acls_loaded(&self.security);
        match &self.key_stores {
            Some(key_stores) => key_stores.catch_up().await,
            None => Ok(()),
        }
    }

    /// Call this when the active controller has accepted the registration of this node's controller.
    pub(super) fn on_controller_registered(&self, incarnation: Uuid) {
        if let Some(credential) = self.controller_login.as_ref().and_then(|login| login.scram_credential()) {
            self.view.accept_node_login(incarnation, credential.into());
        }
    }

    /// Completes in the background once the image shows the registration of this node's controller.
    pub(super) fn complete_on_controller(
        &self,
        env: &Env,
        publisher: &Publisher,
        node_id: NodeId,
        incarnation: Uuid,
    ) {
        if self.security.authorizer.is_none() && self.key_stores.is_none() {
            return;
        }
        let has_caught_up = move |image: &MetadataImage| {
            let is_registered =
                image.controllers().get(node_id).is_some_and(|it| it.incarnation == incarnation);
            let cannot_register =
                !image.brokers().is_empty() && image.features().metadata_version() < CONTROLLER_REGISTRATION;
            is_registered || cannot_register
        };
        let (catch_up, publisher) = (self.clone(), publisher.clone());
        env.tasks.spawn("security catch-up", async move {
            let mut image = publisher.image();
            // An old part of the log can have a metadata.version without registrations.
            while !has_caught_up(&image) || catch_up.view.is_ahead_of(&image) {
                image = publisher.wait_for(image.offset() + 1).await;
            }
            if let Err(e) = catch_up.complete().await {
                tracing::error!("Controller {node_id} keeps the certificates that it started with: {e}");
            }
        });
    }
}
