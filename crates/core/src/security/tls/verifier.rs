//! Connects a [`Trust`] to rustls, and verifies the peer's handshake signature.
//!
//! rustls is given only the peer's public key, because its certificate parser rejects version 1 and most critical extensions.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved, SignatureScheme,
};
use webpki::RawPublicKeyEntity;

use super::certificate::Purpose;
use super::trust::{self, Trust};

fn algorithms() -> WebPkiSupportedAlgorithms {
    aws_lc_rs::default_provider().signature_verification_algorithms
}

fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    Ok(trust::parse(certificate)?.public_key_der().to_vec().into())
}

/// In TLS 1.2 a scheme does not name the curve, so it stands for several algorithms.
fn verify_tls12_signature_with_raw_key(
    message: &[u8],
    key: &SubjectPublicKeyInfoDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let needs_tls13 = matches!(
        signed.scheme,
        SignatureScheme::ML_DSA_44 | SignatureScheme::ML_DSA_65 | SignatureScheme::ML_DSA_87
    );
    let offered = algorithms().mapping.iter().find(|(scheme, _)| *scheme == signed.scheme && !needs_tls13);
    let (_, candidates) = offered.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    let key = RawPublicKeyEntity::try_from(key).map_err(|_| CertificateError::BadEncoding)?;
    if candidates
        .iter()
        .any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok())
    {
        return Ok(HandshakeSignatureValid::assertion());
    }
    Err(CertificateError::BadSignature.into())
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
            verify_tls12_signature_with_raw_key(message, &public_key(certificate)?, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signature, &algorithms())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            algorithms().supported_schemes()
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
        self.trust.verify(
            leaf,
            intermediates,
            Purpose::Server,
            self.checks_host_name.then_some(host),
            now,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: Arc<Trust>,
    /// The trust stores of other listeners, any of which may accept the certificate instead.
    others: Vec<Arc<Trust>>,
    /// The subjects of all trust stores, if there are several.
    subjects: Option<Vec<DistinguishedName>>,
    is_required: bool,
}

impl ClientVerifier {
    pub(super) fn new(trust: Arc<Trust>, others: Vec<Arc<Trust>>, is_required: bool) -> ClientVerifier {
        let subjects = (!others.is_empty()).then(|| trust::joint_subjects(others.iter().chain([&trust])));
        ClientVerifier { trust, others, subjects, is_required }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.subjects.as_ref().unwrap_or(&self.trust.subjects)
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verify = |trust: &Arc<Trust>| trust.verify(leaf, intermediates, Purpose::Client, None, now);
        verify(&self.trust)
            .or_else(|error| self.others.iter().find_map(|it| verify(it).ok()).ok_or(error))?;
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}
