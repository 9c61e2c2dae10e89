//! TLS on listeners and between nodes.
//!
//! [`TlsContext`] turns a listener's `ssl.*` settings into rustls configurations and replaces them on a reload. A handshake wraps a
//! [`Conn`] in another one, so the layers above do not know whether a connection is encrypted.

mod ber;
mod certificate;
mod client_certificate;
mod configs;
mod distinguished_name;
mod expiry;
mod failure;
#[doc(hidden)]
pub mod fuzzing;
mod handshake;
mod host_name;
mod identity;
mod object_store;
mod path;
mod principal_rules;
mod settings;
mod source;
mod store;
mod stream;
mod trust;
mod verifier;

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::Semaphore;

pub use self::client_certificate::ClientCertificate;
use self::configs::{Configs, Inputs};
pub use self::expiry::ExpiringCertificate;
pub use self::failure::explain;
pub use self::object_store::{explain_store_certificate, secure_bucket};
pub use self::source::stores_as_pem;
pub(crate) use self::store::decode_private_key;
pub use self::stream::PLAINTEXT_OFFSET;
use self::stream::ScratchPool;
use super::{ListenerConfig, Principal, SecurityConfigError};
use crate::env::{Conn, Env};

/// What a node does with the TLS settings of a listener.
#[derive(Clone, Copy, Debug)]
pub struct TlsUsage {
    /// The node accepts connections on it. A broker without the controller role only connects to the controller listener.
    pub accepts: bool,
    /// The node connects to other nodes through it.
    pub connects: bool,
    /// SASL authenticates the clients, so only a listener-prefixed `ssl.client.auth` applies (KIP-684).
    pub has_sasl: bool,
}

/// The certificates and TLS settings of one listener.
pub struct TlsContext {
    env: Env,
    usage: TlsUsage,
    configs: ArcSwap<Configs>,
    scratch: Arc<ScratchPool>,
    stalled_bytes: Semaphore,
}

impl TlsContext {
    /// Reads the key stores. Blocks.
    pub fn new(
        env: &Env,
        config: &ListenerConfig,
        usage: TlsUsage,
    ) -> Result<Arc<TlsContext>, SecurityConfigError> {
        let configs = first_configs(env, config, usage, Inputs::read(env, config, usage)?)?;
        Ok(Arc::new(TlsContext {
            env: env.clone(),
            usage,
            configs: ArcSwap::from_pointee(configs),
            scratch: Arc::default(),
            stalled_bytes: Semaphore::new(handshake::STALLED_BYTES_MAX),
        }))
    }

    /// Runs the server's handshake. Returns the principal of the client's certificate, if it sent one.
    ///
    /// The error is `UnexpectedEof` if the client closed the connection, as a health check does, and `InvalidData` if it was rejected.
    pub async fn accept(&self, conn: Box<dyn Conn>) -> io::Result<(Box<dyn Conn>, Option<Principal>)> {
        let configs = self.configs.load_full();
        let (conn, certificate) =
            handshake::accept(Arc::clone(&configs.server), conn, &self.scratch, &self.stalled_bytes).await?;
        let principal = certificate.map(|it| it.principal(&configs, self.usage.has_sasl)).transpose();
        Ok((conn, principal.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?))
    }

    /// True if `ssl.client.auth=required` is in effect.
    pub fn requires_certificate(&self) -> bool {
        self.configs.load().requires_certificate()
    }

    /// The settings of [`TlsContext::connect`], for a library that opens its own connections.
    pub fn client_config(&self) -> rustls::ClientConfig {
        rustls::ClientConfig::clone(&self.configs.load().client)
    }

    /// Runs the client's handshake with the node at `host`.
    pub(crate) async fn connect(&self, conn: Box<dyn Conn>, host: &str) -> io::Result<Box<dyn Conn>> {
        let config = Arc::clone(&self.configs.load().client);
        handshake::connect(config, conn, host, &self.scratch).await
    }

    /// When the certificates in use expire, by subject, as Unix times in seconds.
    pub fn certificate_expiries(&self) -> std::collections::BTreeMap<String, i64> {
        self.configs.load().identities.expiries()
    }

    /// The certificates in use that are not valid yet or expire within 14 days of `now`, a Unix time in seconds.
    pub fn expiring_certificates(&self, now: i64) -> Vec<ExpiringCertificate> {
        let configs = self.configs.load();
        expiry::expiring(&configs.identities.chains(), &configs.trust.certificates(), now)
    }

    /// Checks a dynamic change to `config`, and changes nothing. Blocks.
    pub fn validate(&self, config: &ListenerConfig) -> Result<(), SecurityConfigError> {
        // Unlike replaced files, a dynamic setting cannot be undone by a broker that it has locked out.
        self.replacement(config)?.map_or(Ok(()), |new| self.check_trusts_controllers(config, &new))
    }

    /// Uses `config` for new connections if a setting or a file has changed, and returns whether one has. After an error the
    /// previous certificates stay in use. Blocks.
    pub fn reload(&self, config: &ListenerConfig) -> Result<bool, SecurityConfigError> {
        let Some(configs) = self.replacement(config)? else { return Ok(false) };
        // The files of both stores may be renewed at once, on all nodes.
        self.check_trusts_controllers(config, &configs)
            .or_else(|error| configs.check_connects_to(&configs).map_err(|_| error))?;
        log_warnings(config, &configs);
        self.configs.store(Arc::new(configs));
        Ok(true)
    }

    /// Uses `config` for new connections with the checks of a start, whatever was in use before. Blocks.
    pub fn reset(&self, config: &ListenerConfig) -> Result<(), SecurityConfigError> {
        let inputs = Inputs::read(&self.env, config, self.usage)?;
        if !inputs.are_those_of(&self.configs.load()) {
            self.configs.store(Arc::new(first_configs(&self.env, config, self.usage, inputs)?));
            tracing::info!("Loaded the current key store and trust store of listener {}", config.listener());
        }
        Ok(())
    }

    /// `None` if nothing has changed.
    fn replacement(&self, config: &ListenerConfig) -> Result<Option<Configs>, SecurityConfigError> {
        let old = self.configs.load_full();
        let inputs = Inputs::read(&self.env, config, self.usage)?;
        if inputs.are_those_of(&old) {
            return Ok(None);
        }
        let new = inputs.build(&self.env)?;
        let allows = |key| config.parse::<bool>(key).map(Option::unwrap_or_default);
        new.identities
            .check_replaces(
                &old.identities,
                allows("ssl.allow.dn.changes")?,
                allows("ssl.allow.san.changes")?,
            )
            .map_err(|why| config.error(new.keystore_key, why))?;
        if old.has_truststore() && !new.has_truststore() {
            let why = "Cannot remove the SSL truststore from an existing listener: it would trust every CA of the system";
            return Err(config.error(source::TRUSTSTORE_LOCATION, why));
        }
        // Nodes are updated one at a time, so old and new settings must work together. If the old ones no longer work, as after the
        // certificate has expired, that must not prevent the repair.
        if self.usage.accepts && self.usage.connects && old.check_connects_to(&old).is_ok() {
            for (client, server) in [(&*old, &new), (&new, &*old), (&new, &new)] {
                client.check_connects_to(server).map_err(|why| {
                    config.error(
                        new.keystore_key,
                        format!("nodes could not connect to each other after this change: {why}"),
                    )
                })?;
            }
        }
        Ok(Some(new))
    }

    /// A broker does not have the controllers' certificates, so its own current one stands in for them.
    fn check_trusts_controllers(
        &self,
        config: &ListenerConfig,
        new: &Configs,
    ) -> Result<(), SecurityConfigError> {
        let old = self.configs.load_full();
        if self.usage.accepts || old.check_connects_to(&old).is_err() {
            return Ok(());
        }
        new.check_connects_to(&old).map_err(|why| {
            let why = format!(
                "this node could not connect to a node with its current certificate after this change: {why}"
            );
            config.error(source::TRUSTSTORE_LOCATION, why)
        })
    }
}

/// Builds configurations that replace none, so they only have to work with themselves.
fn first_configs(
    env: &Env,
    config: &ListenerConfig,
    usage: TlsUsage,
    inputs: Inputs<'_>,
) -> Result<Configs, SecurityConfigError> {
    let mut configs = inputs.build(env)?;
    if usage.accepts
        && usage.connects
        && let Err(why) = configs.check_connects_to(&configs)
    {
        let why = format!(
            "a node with these TLS settings cannot connect to another node with the same settings: {why}"
        );
        // Kafka checks only the inter-broker listener. A single controller never connects to another one.
        let controller_listeners = config.list("controller.listener.names");
        if !controller_listeners.iter().any(|name| name.eq_ignore_ascii_case(config.listener())) {
            return Err(config.error(configs.keystore_key, why));
        }
        configs.warnings.push(why);
    }
    log_warnings(config, &configs);
    Ok(configs)
}

fn log_warnings(config: &ListenerConfig, configs: &Configs) {
    for warning in &configs.warnings {
        tracing::warn!("TLS on listener {}: {warning}", config.listener());
    }
}

#[cfg(test)]
mod context_test;
#[cfg(any(test, feature = "sim"))]
#[allow(clippy::unwrap_used)] // Only tests use it.
pub mod peers_test;
#[cfg(test)]
mod stream_test;
