//! Finds the key store and the trust store of a listener: in a file, or inline in the configuration.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha2::{Digest as _, Sha256};

use super::identity::Identities;
use super::store::{self, Passwords, STORE_BYTES_MAX, WorkBudget};
use crate::config::Props;
use crate::config::property::one_line;
use crate::env::Env;
use crate::env::disk::read_file;
use crate::security::{ListenerConfig, SecurityConfigError};

pub(super) const KEYSTORE_LOCATION: &str = "ssl.keystore.location";
pub(super) const TRUSTSTORE_LOCATION: &str = "ssl.truststore.location";
const KEYSTORE_KEY: &str = "ssl.keystore.key";
const KEYSTORE_CHAIN: &str = "ssl.keystore.certificate.chain";
const TRUSTSTORE_CERTIFICATES: &str = "ssl.truststore.certificates";

/// The stores of `config` as inline settings, which need no file and no password. Blocks.
pub fn stores_as_pem(env: &Env, config: &ListenerConfig) -> Result<Props, SecurityConfigError> {
    let block = |label: &str, der: &[u8]| {
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der))
    };
    let certificates =
        |all: &[CertificateDer<'_>]| -> String { all.iter().map(|der| block("CERTIFICATE", der)).collect() };
    let mut props = Props::new();
    if let Some(source) = Source::truststore(env, config)? {
        props.insert(TRUSTSTORE_CERTIFICATES.to_owned(), certificates(&source.trusted()?));
    }
    if let Some(source) = Source::keystore(env, config)? {
        let entries = store::read_keys(&source.content, source.passwords, &mut WorkBudget::default());
        let entries = entries.map_err(|why| source.error(&why))?;
        let [entry] = &entries[..] else {
            return Err(source
                .error("it has several private keys. Export one with keytool -importkeystore -srcalias"));
        };
        let label = match entry.key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        props.insert(KEYSTORE_KEY.to_owned(), block(label, entry.key.secret_der()));
        props.insert(KEYSTORE_CHAIN.to_owned(), certificates(&entry.certificates));
    }
    Ok(props)
}

/// The undecoded content of a store. Reading it is cheap, so a reload can tell whether anything has changed before it derives keys.
pub(super) struct Source<'a> {
    config: &'a ListenerConfig,
    /// The setting that errors name.
    pub(super) key: &'static str,
    path: Option<&'a str>,
    content: Vec<u8>,
    passwords: Passwords<'a>,
}

impl<'a> Source<'a> {
    pub(super) fn keystore(
        env: &Env,
        config: &'a ListenerConfig,
    ) -> Result<Option<Source<'a>>, SecurityConfigError> {
        let inline = match (config.text(KEYSTORE_KEY), config.text(KEYSTORE_CHAIN)) {
            (Some(key), Some(chain)) => Some(format!("{key}\n{chain}")),
            (Some(_), None) => {
                return Err(config.error(KEYSTORE_KEY, format!("{KEYSTORE_CHAIN} must be set too")));
            }
            (None, Some(_)) => {
                return Err(config.error(KEYSTORE_CHAIN, format!("{KEYSTORE_KEY} must be set too")));
            }
            (None, None) => None,
        };
        let passwords =
            Passwords { store: config.text("ssl.keystore.password"), key: config.text("ssl.key.password") };
        Source::read(env, config, KEYSTORE_LOCATION, KEYSTORE_KEY, inline, passwords)
    }

    pub(super) fn truststore(
        env: &Env,
        config: &'a ListenerConfig,
    ) -> Result<Option<Source<'a>>, SecurityConfigError> {
        let inline = config.text(TRUSTSTORE_CERTIFICATES).map(str::to_owned);
        let passwords = Passwords { store: config.text("ssl.truststore.password"), key: None };
        Source::read(env, config, TRUSTSTORE_LOCATION, TRUSTSTORE_CERTIFICATES, inline, passwords)
    }

    fn read(
        env: &Env,
        config: &'a ListenerConfig,
        location_key: &'static str,
        inline_key: &'static str,
        inline: Option<String>,
        passwords: Passwords<'a>,
    ) -> Result<Option<Source<'a>>, SecurityConfigError> {
        let path = config.text(location_key);
        let (key, content) = match (path, inline) {
            (None, None) => return Ok(None),
            (Some(_), Some(_)) => {
                return Err(
                    config.error(inline_key, format!("{location_key} is set too; set only one of them"))
                );
            }
            (None, Some(text)) => (inline_key, text.into_bytes()),
            (Some(path), None) => {
                let failed = |e| config.error(location_key, format!("cannot read {}: {e}", one_line(path)));
                (location_key, read_file(&*env.disk, Path::new(path), STORE_BYTES_MAX).map_err(failed)?)
            }
        };
        Ok(Some(Source { config, key, path, content, passwords }))
    }

    /// Changes with the content and the passwords.
    pub(super) fn fingerprint(&self) -> [u8; 32] {
        let Passwords { store, key } = self.passwords;
        let parts = [&self.content, store.unwrap_or_default().as_bytes(), key.unwrap_or_default().as_bytes()];
        parts
            .iter()
            .fold(Sha256::new(), |hash, part| hash.chain_update(Sha256::digest(part)))
            .finalize()
            .into()
    }

    pub(super) fn identities(&self) -> Result<Identities, SecurityConfigError> {
        let entries = store::read_keys(&self.content, self.passwords, &mut WorkBudget::default());
        entries.and_then(Identities::new).map_err(|why| self.error(&why))
    }

    pub(super) fn trusted(&self) -> Result<Vec<CertificateDer<'static>>, SecurityConfigError> {
        store::read_trusted(&self.content, self.passwords.store, &mut WorkBudget::default())
            .map_err(|why| self.error(&why))
    }

    pub(super) fn error(&self, why: &str) -> SecurityConfigError {
        let what = self.path.map_or_else(|| "the PEM value".to_owned(), one_line);
        self.config.error(self.key, format!("failed to load {what}: {why}"))
    }
}
