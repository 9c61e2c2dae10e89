//! Builds rustls's configurations from a listener's settings and stores, and checks that nodes can connect with them.

use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::time_provider::TimeProvider;
use rustls::{
    ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection, SupportedProtocolVersion,
};

use super::certificate::{Certificate, Purpose};
use super::identity::Identities;
use super::principal_rules::PrincipalRules;
use super::settings::{ClientAuth, Settings};
use super::source::{KEYSTORE_LOCATION, Source, TRUSTSTORE_LOCATION};
use super::trust::Trust;
use super::verifier::{ClientVerifier, ServerVerifier};
use super::{TlsUsage, failure};
use crate::env::{Clock, Env};
use crate::security::{ListenerConfig, SecurityConfigError};

/// Everything that [`Configs`] is built from.
pub(super) struct Inputs<'a> {
    config: &'a ListenerConfig,
    usage: TlsUsage,
    settings: Settings,
    keystore: Option<Source<'a>>,
    truststore: Option<Source<'a>>,
}

/// What new connections of a listener use until the next reload.
pub(super) struct Configs {
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
    pub(super) principal_rules: PrincipalRules,
    pub(super) identities: Arc<Identities>,
    /// The setting that errors about the certificates name.
    pub(super) keystore_key: &'static str,
    pub(super) warnings: Vec<String>,
    pub(super) settings: Settings,
    pub(super) trust: Arc<Trust>,
    time: Arc<CertificateClock>,
    keystore_fingerprint: Option<[u8; 32]>,
    truststore_fingerprint: Option<[u8; 32]>,
}

impl<'a> Inputs<'a> {
    pub(super) fn read(
        env: &Env,
        config: &'a ListenerConfig,
        usage: TlsUsage,
    ) -> Result<Inputs<'a>, SecurityConfigError> {
        let settings = Settings::read(config, usage)?;
        let keystore = Source::keystore(env, config)?;
        Ok(Inputs { config, usage, settings, keystore, truststore: Source::truststore(env, config)? })
    }

    pub(super) fn are_those_of(&self, configs: &Configs) -> bool {
        self.settings == configs.settings
            && self.keystore.as_ref().map(Source::fingerprint) == configs.keystore_fingerprint
            && self.truststore.as_ref().map(Source::fingerprint) == configs.truststore_fingerprint
    }

    pub(super) fn build(self, env: &Env) -> Result<Configs, SecurityConfigError> {
        let Inputs { config, usage, settings, keystore, truststore } = self;
        let mut warnings = settings.warnings.clone();
        let principal_rules = PrincipalRules::parse(&settings.principal_rules)
.or_else(|why| {
if settings.client_auth != ClientAuth::None { return Err(why); }
warnings.push(format!("ssl.principal.mapping.rules is ignored, because no client certificate is requested: {why}"));
PrincipalRules::parse("DEFAULT")
})
            .map_err(|why| config.error("ssl.principal.mapping.rules", why))?;
        let identities = Arc::new(keystore.as_ref().map(Source::identities).transpose()?.unwrap_or_default());
        if usage.accepts && identities.is_empty() {
            let why = format!("the listener {} uses TLS and has no key store", config.listener());
            return Err(config.error(KEYSTORE_LOCATION, why));
        }
        let time = Arc::new(CertificateClock(Arc::clone(&env.clock)));
        warnings.extend(identities.warnings(time.now()));
        let provider = Arc::new(CryptoProvider {
            cipher_suites: settings.cipher_suites.clone(),
            ..aws_lc_rs::default_provider()
        });
        let checks_clients = settings.client_auth != ClientAuth::None;
        let trust = Arc::new(match &truststore {
            Some(source) => Trust::new(source.trusted()?).map_err(|why| source.error(&why))?,
            None => {
                if checks_clients {
                    warnings.push("no trust store is set, so a client certificate from any CA of the system is accepted".to_owned());
                }
                let roots = if checks_clients || usage.connects { system_roots() } else { Vec::new() };
                Trust::new(roots).map_err(|why| config.error(TRUSTSTORE_LOCATION, why))?
            }
        });
        let unusable = |error: rustls::Error| config.error("ssl.enabled.protocols", error.to_string());

        let server =
            server_config(&provider, &time, &settings, &identities, &trust, Vec::new()).map_err(unusable)?;

        let verifier =
            ServerVerifier { trust: Arc::clone(&trust), checks_host_name: settings.checks_host_name };
        let client = client_config(provider, &time, &settings.client_versions, &identities, verifier)
            .map_err(unusable)?;

        Ok(Configs {
            server: Arc::new(server),
            client: Arc::new(client),
            principal_rules,
            identities,
            keystore_key: keystore.as_ref().map_or(KEYSTORE_LOCATION, |source| source.key),
            warnings,
            settings,
            trust,
            time,
            keystore_fingerprint: keystore.as_ref().map(Source::fingerprint),
            truststore_fingerprint: truststore.as_ref().map(Source::fingerprint),
        })
    }
}

/// Every outgoing connection gets its configuration from here, so that all of them trust by the same rules.
fn client_config(
    provider: Arc<CryptoProvider>,
    time: &Arc<CertificateClock>,
    versions: &[&'static SupportedProtocolVersion],
    identities: &Arc<Identities>,
    verifier: ServerVerifier,
) -> Result<ClientConfig, rustls::Error> {
    let mut client = ClientConfig::builder_with_details(provider, time.clone())
        .with_protocol_versions(versions)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(identities.clone());
    client.resumption = Resumption::disabled();
    Ok(client)
}

/// The configuration of a client that has no `ssl.*` settings and no certificate of its own.
pub(super) fn verifying_client(env: &Env, trust: Trust) -> Result<ClientConfig, rustls::Error> {
    let (provider, time) = (aws_lc_rs::default_provider(), CertificateClock(Arc::clone(&env.clock)));
    let verifier = ServerVerifier { trust: Arc::new(trust), checks_host_name: true };
    client_config(Arc::new(provider), &Arc::new(time), rustls::DEFAULT_VERSIONS, &Arc::default(), verifier)
}

fn server_config(
    provider: &Arc<CryptoProvider>,
    time: &Arc<CertificateClock>,
    settings: &Settings,
    identities: &Arc<Identities>,
    trust: &Arc<Trust>,
    other_trusts: Vec<Arc<Trust>>,
) -> Result<ServerConfig, rustls::Error> {
    let server = ServerConfig::builder_with_details(Arc::clone(provider), time.clone())
        .with_protocol_versions(&settings.server_versions)?;
    let server = if settings.client_auth == ClientAuth::None {
        server.with_no_client_auth()
    } else {
        let is_required = settings.client_auth == ClientAuth::Required;
        server.with_client_cert_verifier(Arc::new(ClientVerifier::new(
            Arc::clone(trust),
            other_trusts,
            is_required,
        )))
    };
    let mut server = server.with_cert_resolver(identities.clone());
    server.ignore_client_order = true;
    // A resumed session would skip the check of a certificate that has expired since. Kafka's connections are long-lived anyway.
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    Ok(server)
}

/// The system's CAs. One that cannot be used is skipped, because the operator has not chosen it.
pub(super) fn system_roots() -> Vec<rustls::pki_types::CertificateDer<'static>> {
    let loaded = rustls_native_certs::load_native_certs();
    if let Some(error) = loaded.errors.first() {
        tracing::warn!("Failed to load some of the system's CA certificates: {error}");
    }
    let mut roots = loaded.certs;
    roots.retain(|der| Certificate::parse(der).is_ok());
    roots
}

impl Configs {
    pub(super) fn requires_certificate(&self) -> bool {
        self.settings.client_auth == ClientAuth::Required
    }

    /// The server's configuration, extended to the client certificates that `others` trust.
    pub(super) fn server_trusting(
        &self,
        others: &[Arc<Configs>],
    ) -> Result<Arc<ServerConfig>, rustls::Error> {
        let differing = others.iter().filter(|it| it.truststore_fingerprint != self.truststore_fingerprint);
        let trusts: Vec<Arc<Trust>> = differing.map(|it| Arc::clone(&it.trust)).collect();
        if trusts.is_empty() || self.settings.client_auth == ClientAuth::None {
            return Ok(Arc::clone(&self.server));
        }
        let provider = self.server.crypto_provider();
        server_config(provider, &self.time, &self.settings, &self.identities, &self.trust, trusts)
            .map(Arc::new)
    }

    pub(super) fn verify_client(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), rustls::Error> {
        Ok(self.trust.verify(leaf, intermediates, Purpose::Client, None, self.time.now())?)
    }

    pub(super) fn has_truststore(&self) -> bool {
        self.truststore_fingerprint.is_some()
    }

    /// Runs a handshake in memory, as a node with these settings would with a node that has `server`'s. Host names are not checked.
    pub(super) fn check_connects_to(&self, server: &Configs) -> Result<(), String> {
        let mut client = ClientConfig::clone(&self.client);
        let verifier = ServerVerifier { trust: Arc::clone(&self.trust), checks_host_name: false };
        client.dangerous().set_certificate_verifier(Arc::new(verifier));
        let run = || {
            let mut from: Connection =
                ClientConnection::new(Arc::new(client), ServerName::from(Ipv4Addr::LOCALHOST))?.into();
            let mut to: Connection = ServerConnection::new(Arc::clone(&server.server))?.into();
            while from.wants_write() {
                let failed = |e: std::io::Error| rustls::Error::General(e.to_string());
                let mut flight = Vec::new();
                while from.wants_write() {
                    from.write_tls(&mut flight).map_err(failed)?;
                }
                let mut rest = flight.as_slice();
                while !rest.is_empty() && to.read_tls(&mut rest).map_err(failed)? > 0 {
                    to.process_new_packets()?;
                }
                std::mem::swap(&mut from, &mut to);
            }
            if from.is_handshaking() || to.is_handshaking() {
                Err(rustls::Error::HandshakeNotComplete)
            } else {
                Ok(())
            }
        };
        run().map_err(|error| failure::explain(&error))
    }
}

/// The time at which certificates must be valid.
struct CertificateClock(Arc<dyn Clock>);

impl CertificateClock {
    fn now(&self) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_millis(self.0.now().try_into().unwrap_or(0)))
    }
}

impl TimeProvider for CertificateClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(self.now())
    }
}

impl fmt::Debug for CertificateClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CertificateClock")
    }
}
