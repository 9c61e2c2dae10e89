//! Verifies a peer's certificate.
//!
//! rustls verifies chains and signatures. Two rules of Java are added, because Kafka clusters depend on them: a certificate that is itself
//! in the trust store needs no issuer, and the common name stands in for missing DNS names.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};

use super::certificate::{Certificate, Role};

/// The certificates of a trust store.
#[derive(Debug)]
pub(super) struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    /// Only the CAs. Otherwise a client whose own certificate is trusted could issue itself any name.
    roots: Arc<RootCertStore>,
    /// `None` without a CA.
    client_chains: Option<Arc<dyn ClientCertVerifier>>,
    /// Sent to clients, which choose their certificate by them.
    subjects: Vec<DistinguishedName>,
    /// The subjects of the CAs that have name constraints.
    constrained: Vec<Vec<u8>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    pub(super) fn new(
        certificates: Vec<CertificateDer<'static>>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Trust, String> {
        let (mut roots, mut subjects, mut constrained) = (RootCertStore::empty(), Vec::new(), Vec::new());
        for der in &certificates {
            let certificate = Certificate::parse(der)?;
            if certificate.may_issue() {
                roots
                    .add(der.clone())
                    .map_err(|e| format!("the CA {} cannot be used: {e}", certificate.label()))?;
            }
            if certificate.has_name_constraints() {
                constrained.push(certificate.subject_der().to_vec());
            }
            subjects.push(DistinguishedName::from(certificate.subject_der().to_vec()));
        }
        // Java rejects handshake messages above 32 KiB. An empty list lets a client send any certificate.
        if subjects.iter().map(|subject| 2 + subject.as_ref().len()).sum::<usize>() > 8 << 10 {
            subjects.clear();
        }
        let roots = Arc::new(roots);
        let client_chains =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider))
                .build()
                .ok();
        let algorithms = provider.signature_verification_algorithms;
        Ok(Trust { certificates, roots, client_chains, subjects, constrained, algorithms })
    }

    /// Accepts a certificate that is in the trust store, or else one that `verify_chain` accepts.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        verify_chain: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let parsed = Certificate::parse(leaf).map_err(|_| CertificateError::BadEncoding)?;
        if self.certificates.iter().any(|trusted| trusted == leaf) {
            parsed.check_validity(now)?;
            return parsed.defect(Role::Pinned).map_or(Ok(()), |why| Err(rejection(why)));
        }
        if let Some(why) = parsed.key_defect() {
            return Err(rejection(why));
        }
        verify_chain().map_err(|error| {
            let Error::InvalidCertificate(cause) = &error else { return error };
            if matches!(cause, CertificateError::ExpiredContext { .. } | CertificateError::UnknownIssuer) {
                return error;
            }
            if parsed.is_self_issued() {
                return CertificateError::UnknownIssuer.into();
            }
            let issuers = intermediates.iter().filter_map(|der| Certificate::parse(der).ok());
            let mut defects = issuers.filter_map(|it| {
                if it.is_self_issued() { it.key_defect() } else { it.defect(Role::Intermediate) }
            });
            parsed.defect(Role::Leaf).or_else(|| defects.next()).map_or(error, rejection)
        })
    }

    /// rustls applies name constraints only to alternative names, so under a constrained CA the common name proves nothing.
    fn is_common_name_of(
        &self,
        host: &str,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> bool {
        let is_unconstrained = |der: &CertificateDer<'_>| {
            Certificate::parse(der).is_ok_and(|it| {
                !it.has_name_constraints() && !self.constrained.iter().any(|name| name == it.issuer_der())
            })
        };
        intermediates.iter().chain([leaf]).all(is_unconstrained)
            && Certificate::parse(leaf)
                .is_ok_and(|leaf| leaf.fallback_host_name().is_some_and(|name| matches_host(name, host)))
    }
}

fn rejection(why: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(std::io::Error::other(why)))).into()
}

/// A wildcard stands for the first label, below at least two others.
fn matches_host(name: &str, host: &str) -> bool {
    let host = host.trim_end_matches('.');
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.contains('.') && domain.eq_ignore_ascii_case(rest),
        _ => name.eq_ignore_ascii_case(host),
    }
}

/// The methods that rustls's two verifier traits have in common.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature, &self.trust.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.trust.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.trust.algorithms.supported_schemes()
        }
    };
}

#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) trust: Arc<Trust>,
    pub(super) checks_host_name: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let trust = &self.trust;
        trust.verify(leaf, intermediates, now, || {
            let leaf = ParsedCertificate::try_from(leaf)?;
            verify_server_cert_signed_by_trust_anchor(
                &leaf,
                &trust.roots,
                intermediates,
                now,
                trust.algorithms.all,
            )
        })?;
        if self.checks_host_name
            && let Err(error) = verify_server_name(&ParsedCertificate::try_from(leaf)?, host)
            && !matches!(host, ServerName::DnsName(host) if trust.is_common_name_of(host.as_ref(), leaf, intermediates))
        {
            return Err(error);
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) trust: Arc<Trust>,
    pub(super) is_required: bool,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.verify(leaf, intermediates, now, || {
            let chains = self.trust.client_chains.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            chains.verify_client_cert(leaf, intermediates, now).map(drop)
        })?;
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}

#[cfg(test)]
mod tests {
    use super::matches_host;

    #[test]
    fn a_wildcard_in_a_common_name_covers_one_label() {
        assert!(matches_host("*.kafka.test", "Node-1.Kafka.test."));
        assert!(!matches_host("*.kafka.test", "a.b.kafka.test"));
        assert!(!matches_host("*.kafka.test", "kafka.test"));
        assert!(!matches_host("*.test", "kafka.test"));
    }
}
