//! Key stores and trust stores: PEM, PKCS12 and JKS.
//!
//! The format is detected from the content, because keytool writes PKCS12 into `.jks` files and Java reads either under both types.
//! Errors never quote the content or a password.

mod encryption;
mod jks;
mod pem;
mod pkcs12;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

pub(super) use self::encryption::WorkBudget;
use super::ber::{self, Reader};

/// The largest store. Java's `cacerts` has 200 KiB.
pub(super) const STORE_BYTES_MAX: u64 = 8 << 20;
/// The most certificates and keys in a store.
const ENTRIES_MAX: usize = 10_000;
/// The most private keys in a key store.
const KEYS_MAX: usize = 32;

const WRONG_STORE_PASSWORD: &str = "the store password is incorrect, or the file is corrupt";

/// A private key and the certificates that may form its chain.
pub(super) struct KeyEntry {
    pub(super) key: PrivateKeyDer<'static>,
    /// The first one for this key is its certificate. Its issuers are among the others, in any order.
    pub(super) certificates: Vec<CertificateDer<'static>>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Passwords<'a> {
    pub(super) store: Option<&'a str>,
    /// The store's password applies without it.
    pub(super) key: Option<&'a str>,
}

enum Format {
    Pem,
    Pkcs12,
    Jks,
    /// One certificate, as `keytool -exportcert` writes it.
    Der,
}

fn detect(content: &[u8]) -> Result<Format, String> {
    if content.starts_with(&jks::MAGIC) {
        return Ok(Format::Jks);
    }
    if content.starts_with(&[0xce; 4]) {
        return Err(
            "JCEKS is not supported. Convert the store with keytool -importkeystore -deststoretype PKCS12"
                .to_owned(),
        );
    }
    match Reader::new(content).enter(ber::SEQUENCE).and_then(|mut outer| outer.any()).map(|first| first.tag) {
        Ok(ber::INTEGER) => Ok(Format::Pkcs12),
        Ok(ber::SEQUENCE) => Ok(Format::Der),
        _ if pem::is_pem(content) => Ok(Format::Pem),
        _ if content.is_empty() => Err("it is empty".to_owned()),
        _ => Err("it is not PEM, PKCS12 or JKS, or it is truncated".to_owned()),
    }
}

/// The private keys of a key store. There is at least one.
pub(super) fn read_keys(
    content: &[u8],
    passwords: Passwords<'_>,
    budget: &mut WorkBudget,
) -> Result<Vec<KeyEntry>, String> {
    let entries = match detect(content)? {
        Format::Pem => {
            let key = pem::private_key(content, passwords.key.or(passwords.store), budget)?;
            vec![KeyEntry { key, certificates: pem::certificates(content)? }]
        }
        Format::Pkcs12 => pkcs12::read_keys(content, passwords, budget)?,
        Format::Jks => jks::read_keys(content, passwords)?,
        Format::Der => Vec::new(),
    };
    if entries.is_empty() {
        return Err("it contains no private key; check that it is not the trust store".to_owned());
    }
    Ok(entries)
}

/// The trusted certificates of a store. There is at least one. As in Java, they include the certificate of a key but not its issuers.
pub(super) fn read_trusted(
    content: &[u8],
    password: Option<&str>,
    budget: &mut WorkBudget,
) -> Result<Vec<CertificateDer<'static>>, String> {
    let certificates = match detect(content)? {
        Format::Pem => pem::certificates(content)?,
        Format::Pkcs12 => pkcs12::read_trusted(content, password, budget)?,
        Format::Jks => jks::read_trusted(content, password)?,
        Format::Der => vec![content.to_vec().into()],
    };
    if certificates.is_empty() {
        return Err("it contains no certificate".to_owned());
    }
    Ok(certificates)
}

/// Decodes the private key in a PEM text: PKCS8, encrypted PKCS8, PKCS1 or SEC1.
pub(crate) fn decode_private_key(
    pem: &str,
    password: Option<&str>,
) -> Result<PrivateKeyDer<'static>, String> {
    pem::private_key(pem.as_bytes(), password, &mut WorkBudget::default())
}

fn check_counts(entries: usize, keys: usize) -> Result<(), String> {
    if entries > ENTRIES_MAX || keys > KEYS_MAX {
        return Err(format!("it has more than {ENTRIES_MAX} entries or {KEYS_MAX} private keys"));
    }
    Ok(())
}

fn utf16_be(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}
