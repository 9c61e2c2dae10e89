//! The node's own keys and certificate chains.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::UnixTime;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::certificate::Certificate;
use super::store::KeyEntry;
use super::trust::CHAIN_MAX;
use crate::config::property::one_line;

/// The entries of a key store. It is empty on a node that only connects and has no client certificate.
#[derive(Debug, Default)]
pub(super) struct Identities(Vec<Identity>);

#[derive(Debug)]
struct Identity {
    key: Arc<CertifiedKey>,
    subject: String,
    alternative_names: BTreeSet<String>,
    /// The subject and all issuers, in DER.
    chain_names: Vec<Vec<u8>>,
}

impl Identities {
    pub(super) fn new(entries: Vec<KeyEntry>) -> Result<Identities, String> {
        let mut identities = entries.into_iter().map(Identity::new).collect::<Result<Vec<_>, _>>()?;
        // Java rewrites a store in any order, and a reload compares the entries by position.
        identities.sort_by_key(|identity| identity.subject.to_lowercase());
        Ok(Identities(identities))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The certificates of each entry, with the leaf first.
    pub(super) fn chains(&self) -> Vec<Vec<&[u8]>> {
        self.0.iter().map(|identity| identity.key.cert.iter().map(|der| &der[..]).collect()).collect()
    }

    /// The earliest expiry of each subject in the certificate chains.
    pub(super) fn expiries(&self) -> std::collections::BTreeMap<String, i64> {
        let certificates = self
            .0
            .iter()
            .flat_map(|identity| &identity.key.cert)
            .filter_map(|der| Certificate::parse(der).ok());
        let mut expiries = std::collections::BTreeMap::new();
        for certificate in certificates {
            let earliest = expiries.entry(certificate.subject().unwrap_or_default()).or_insert(i64::MAX);
            *earliest = certificate.expiry().min(*earliest);
        }
        expiries
    }

    /// Why peers may reject these certificates. They are served anyway, because Java and OpenSSL accept more than ottla does.
    pub(super) fn warnings(&self, now: UnixTime) -> Vec<String> {
        let warning = |identity: &Identity| {
            let leaf = Certificate::parse(identity.key.cert.first()?).ok()?;
            if leaf.check_validity(now).is_err() {
                return Some(format!("the certificate {} has expired or is not valid yet", leaf.label()));
            }
            leaf.signature_defect().filter(|_| !leaf.is_self_issued())
        };
        self.0.iter().filter_map(warning).collect()
    }

    /// Kafka's rule for a reload: the subject is the node's principal, and clients rely on every host name.
    pub(super) fn check_replaces(
        &self,
        old: &Identities,
        allows_dn: bool,
        allows_san: bool,
    ) -> Result<(), String> {
        if self.is_empty() && !old.is_empty() {
            return Err("Cannot remove the SSL keystore from an existing listener".to_owned());
        }
        if !(old.is_empty() || allows_dn && allows_san) && self.0.len() != old.0.len() {
            return Err(format!(
                "Keystore entries do not match: it had {} keys and now has {}",
                old.0.len(),
                self.0.len()
            ));
        }
        for (new, old) in self.0.iter().zip(&old.0) {
            if !allows_dn && new.subject.to_lowercase() != old.subject.to_lowercase() {
                return Err(format!(
                    "Keystore DistinguishedName does not match: existing={}, new={}. Restart the node, or start it with \
                     ssl.allow.dn.changes=true",
                    one_line(&old.subject),
                    one_line(&new.subject)
                ));
            }
            if !allows_san && let Some(lost) = old.alternative_names.difference(&new.alternative_names).next()
            {
                return Err(format!(
                    "Keystore SubjectAltNames do not match: the new certificate lacks {}. Restart the node, or start it with \
                     ssl.allow.san.changes=true",
                    one_line(lost)
                ));
            }
        }
        Ok(())
    }

    fn usable_with(&self, schemes: &[SignatureScheme]) -> impl Iterator<Item = &Identity> {
        self.0.iter().filter(move |identity| identity.key.key.choose_scheme(schemes).is_some())
    }
}

impl Identity {
    fn new(KeyEntry { key, certificates }: KeyEntry) -> Result<Identity, String> {
        let parsed = certificates.iter().map(|der| Certificate::parse(der)).collect::<Result<Vec<_>, _>>()?;
        let first = parsed.first().ok_or("it contains no certificate for the private key")?;
        let key = any_supported_type(&key).map_err(|_| {
            first.handshake_key_defect().unwrap_or_else(|| {
                "the private key is corrupt or of an unsupported type. Use RSA with 2048 to 8192 bits, EC on P-256, P-384 or P-521, \
                 or Ed25519"
                    .to_owned()
            })
        })?;
        let public_key = key.public_key();
        let leaf = parsed.iter().position(|it| public_key.as_deref() == Some(it.public_key_der()));
        let leaf =
            leaf.ok_or_else(|| format!("the private key does not match the certificate {}", first.label()))?;
        let (mut chain, mut last) = (vec![leaf], &parsed[leaf]);
        // A certificate may have the subject of its CA, so an intermediate CA with another key may follow a self-issued one.
        let continues = |last: &Certificate<'_>, next: &Certificate<'_>| {
            next.subject_der() == last.issuer_der()
                && (!last.is_self_issued()
                    || (next.may_issue()
                        && !next.is_self_issued()
                        && next.public_key_der() != last.public_key_der()))
        };
        while chain.len() < CHAIN_MAX
            && let Some(issuer) =
                (0..parsed.len()).find(|at| !chain.contains(at) && continues(last, &parsed[*at]))
        {
            chain.push(issuer);
            last = &parsed[issuer];
        }
        let issuers = chain.iter().map(|&at| parsed[at].issuer_der());
        Ok(Identity {
            subject: parsed[leaf].subject()?,
            alternative_names: parsed[leaf].alternative_names(),
            chain_names: issuers.chain([parsed[leaf].subject_der()]).map(<[u8]>::to_vec).collect(),
            key: Arc::new(CertifiedKey::new(chain.iter().map(|&at| certificates[at].clone()).collect(), key)),
        })
    }
}

impl ResolvesServerCert for Identities {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // Without a usable key, rustls reports the mismatch better than a missing certificate would.
        let identity = self.usable_with(hello.signature_schemes()).next().or(self.0.first());
        identity.map(|identity| Arc::clone(&identity.key))
    }
}

impl ResolvesClientCert for Identities {
    /// Like Java, sends no certificate if the server lists the CAs that it trusts and none of them is in the chain.
    fn resolve(&self, trusted: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let is_trusted = |it: &&Identity| {
            trusted.is_empty() || it.chain_names.iter().any(|name| trusted.contains(&name.as_slice()))
        };
        self.usable_with(schemes).find(is_trusted).map(|identity| Arc::clone(&identity.key))
    }

    fn has_certs(&self) -> bool {
        !self.is_empty()
    }
}
