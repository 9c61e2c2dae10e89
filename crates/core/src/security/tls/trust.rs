//! Decides whether a trust store accepts a peer's certificate chain, as Java's PKIX trust manager does.
//!
//! AWS-LC validates the path. This module selects the trust anchors, adds the rules that Java has beyond RFC 5280 (trusted end-entity
//! certificates, key usage, constraints on the common name), rejects weak algorithms, and names the cause of a rejection.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DistinguishedName, OtherError};

use super::certificate::{Certificate, Purpose, date};
use super::host_name::Host;
use super::path::{self, PathError, PathErrorKind};
use crate::types::CollectBTree;

/// The longest chain that is sent or accepted, as Java's `jdk.tls.maxCertificateChainLength`.
pub(super) const CHAIN_MAX: usize = 10;

/// The certificates of a trust store.
#[derive(Debug)]
pub(super) struct Trust {
    /// Each with the hash of its subject.
    certificates: Vec<(u32, CertificateDer<'static>)>,
    /// Sent to clients, which choose their certificate by them.
    pub(super) subjects: Vec<DistinguishedName>,
}

impl Trust {
    pub(super) fn new(trusted: Vec<CertificateDer<'static>>) -> Result<Trust, String> {
        let (mut certificates, mut subjects) = (Vec::new(), Vec::new());
        for der in trusted {
            subjects.push(DistinguishedName::from(Certificate::parse(&der)?.subject_der().to_vec()));
            // An entry that AWS-LC cannot decode is the anchor of no path, and must not make the other entries unusable.
            certificates.push((path::name_hashes(&der).map_or(0, |names| names.subject), der));
        }
        Ok(Trust { certificates, subjects: bounded(subjects) })
    }

    pub(super) fn certificates(&self) -> Vec<&[u8]> {
        self.certificates.iter().map(|(_, der)| &der[..]).collect()
    }

    /// Checks a peer's chain, and that it is valid for `host` if there is one.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        host: Option<&ServerName<'_>>,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        if intermediates.len() >= CHAIN_MAX {
            let length = intermediates.len() + 1;
            return Err(rejection(format!(
                "its chain has {length} certificates, more than the limit of {CHAIN_MAX}"
            )));
        }
        let parsed = parse(leaf)?;
        parsed.check_validity(now)?;
        reject_if(parsed.handshake_key_defect())?;
        if !self.certificates.iter().any(|(_, trusted)| trusted == leaf) {
            let mut chain: Vec<&[u8]> = vec![leaf];
            chain.extend(intermediates.iter().map(|der| &der[..]));
            self.verify_chain(&chain, host, now)?;
            reject_if(parsed.usage_defect(purpose))?;
        }
        match host {
            Some(host) if !Host::of_server(host).is_named_by(&parsed) => {
                let presented = parsed
                    .alternative_names()
                    .into_iter()
                    .chain(parsed.common_name().map(|name| format!("CN={name}")));
                Err(CertificateError::NotValidForNameContext {
                    expected: host.to_owned(),
                    presented: presented.collect(),
                })
            }
            _ => Ok(()),
        }
    }

    /// Tries each anchor that the chain names. AWS-LC would try only one of several with the same name, as a CA has while its key is
    /// replaced. It verifies signatures from the anchor down, so it never computes with a key that no trusted CA has signed.
    fn verify_chain(
        &self,
        chain: &[&[u8]],
        host: Option<&ServerName<'_>>,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let issuers: Option<Vec<u32>> =
            chain.iter().map(|der| Some(path::name_hashes(der)?.issuer)).collect();
        let issuers = issuers.ok_or(CertificateError::BadEncoding)?;
        let mut cause = CertificateError::UnknownIssuer;
        for (_, anchor) in self.certificates.iter().filter(|(subject, _)| issuers.contains(subject)) {
            let mut encoded = [chain, &[&anchor[..]]].concat();
            loop {
                let certificates = encoded.iter().copied().map(parse).collect::<Result<Vec<_>, _>>()?;
                let (dead_end, result) = match path::validate(&encoded, now) {
                    Ok(path) => (
                        None,
                        check_path(&path.iter().map(|&at| &certificates[at]).collect::<Vec<_>>(), host),
                    ),
                    Err(error) => (error.index, Err(explain(error, &certificates, now))),
                };
                match result {
                    Ok(()) => return Ok(()),
                    Err(CertificateError::UnknownIssuer) => {}
                    Err(error) => cause = error,
                }
                // AWS-LC follows only the first certificate of a cross-signed CA. Without the dead end, it finds the next one.
                let intermediates = 1..encoded.len() - 1;
                let subjects: BTreeSet<_> =
                    certificates[intermediates.clone()].iter().map(Certificate::subject_der).collect_btree();
                match dead_end {
                    Some(at) if intermediates.contains(&at) && subjects.len() < intermediates.len() => {
                        encoded.remove(at)
                    }
                    _ => break,
                };
            }
        }
        Err(cause)
    }
}

/// The subjects to send if a certificate from any of `stores` is accepted.
pub(super) fn joint_subjects<'a>(stores: impl Iterator<Item = &'a Arc<Trust>>) -> Vec<DistinguishedName> {
    let lists: Option<Vec<&[DistinguishedName]>> =
        stores.map(|it| (!it.subjects.is_empty()).then_some(&it.subjects[..])).collect();
    bounded(lists.unwrap_or_default().concat())
}

/// Java rejects handshake messages above 32 KiB. An empty list lets a client send any certificate.
fn bounded(subjects: Vec<DistinguishedName>) -> Vec<DistinguishedName> {
    let bytes: usize = subjects.iter().map(|subject| 2 + subject.as_ref().len()).sum();
    if bytes > 8 << 10 { Vec::new() } else { subjects }
}

/// The checks that AWS-LC leaves to its caller. `path` leads from the peer's certificate to the anchor.
fn check_path(path: &[&Certificate<'_>], host: Option<&ServerName<'_>>) -> Result<(), CertificateError> {
    let outside = |what: String, issuer: &Certificate<'_>| {
        format!("{what} is outside the name constraints of {}", issuer.label())
    };
    let anchor = path.len() - 1;
    for at in 0..anchor {
        let (certificate, issuer) = (path[at], path[at + 1]);
        reject_if(issuer.issuer_defect().or_else(|| certificate.signature_defect()))?;
        if (at == 0 || !certificate.is_self_issued())
            && let Some(name) = Host::of_common_name(certificate)
            && let Some(issuer) = path[at + 1..anchor].iter().find(|issuer| !name.is_permitted_by(issuer))
        {
            return Err(rejection(outside(format!("the common name of {}", certificate.label()), issuer)));
        }
        // A wildcard or a common name may match a host for which the CA must not issue.
        let forbidden = host.filter(|host| !Host::of_server(host).is_permitted_by(issuer));
        reject_if(forbidden.map(|host| outside(format!("the host {}", host.to_str()), issuer)))?;
    }
    Ok(())
}

fn explain(error: PathError, certificates: &[Certificate<'_>], now: UnixTime) -> CertificateError {
    let index = error.index.unwrap_or(0);
    let certificate = &certificates[index];
    let why = match error.kind {
        // AWS-LC does not tell an unusable issuer or algorithm from a missing issuer or a wrong signature.
        PathErrorKind::Untrusted => {
            // An entry with the name of a self-signed certificate is usually its predecessor, not its issuer.
            let mut issuers = certificates[1..].iter().filter(|it| {
                it.subject_der() == certificate.issuer_der()
                    && (it.may_issue() || !certificate.is_self_issued())
            });
            let defect =
                issuers.find_map(Certificate::issuer_defect).or_else(|| certificate.signature_defect());
            return defect.map_or(CertificateError::UnknownIssuer, rejection);
        }
        _ if index > 0
            && let Some(why) = certificate.issuer_defect() =>
        {
            return rejection(why);
        }
        PathErrorKind::Malformed => "has a malformed or duplicated extension".to_owned(),
        PathErrorKind::NameConstraints => {
            "has a name outside the name constraints of a CA in its chain".to_owned()
        }
        PathErrorKind::Validity => match certificate.check_validity(now) {
            Err(CertificateError::NotValidYetContext { not_before, .. }) => {
                format!("is not valid before {}", date(not_before.as_secs()))
            }
            _ => format!("expired on {}", date(certificate.expiry().try_into().unwrap_or(0))),
        },
        PathErrorKind::Other(why) => format!("fails path validation: {why}"),
    };
    rejection(certificate.describe(&why))
}

pub(super) fn parse(der: &[u8]) -> Result<Certificate<'_>, CertificateError> {
    Certificate::parse(der).map_err(|_| CertificateError::BadEncoding)
}

fn reject_if(defect: Option<String>) -> Result<(), CertificateError> {
    defect.map_or(Ok(()), |why| Err(rejection(why)))
}

fn rejection(why: String) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(std::io::Error::other(why))))
}

#[cfg(test)]
#[path = "trust_test.rs"]
mod tests;
