//! What ottla reads from an X.509 certificate. Chains and signatures are verified by rustls.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::prelude::{ASN1Time, FromDer as _, GeneralName, X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;

use super::distinguished_name;
use crate::config::property::one_line;

/// MD2, MD5 and SHA-1 with RSA, and SHA-1 with ECDSA and DSA.
const BROKEN_SIGNATURES: [&str; 5] = [
    "1.2.840.113549.1.1.2",
    "1.2.840.113549.1.1.4",
    "1.2.840.113549.1.1.5",
    "1.2.840.10045.4.1",
    "1.2.840.10040.4.3",
];
const RSA_BITS_MIN: usize = 2048;

pub(super) struct Certificate<'a>(X509Certificate<'a>);

impl<'a> Certificate<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Result<Certificate<'a>, String> {
        let parsed = X509Certificate::from_der(der).map(|(_, certificate)| Certificate(certificate));
        parsed.map_err(|_| "a certificate is not valid X.509".to_owned())
    }

    /// The subject in Java's RFC 2253 form.
    pub(super) fn subject(&self) -> Result<String, String> {
        distinguished_name::format(self.subject_der())
    }

    /// The subject, safe to log.
    pub(super) fn label(&self) -> String {
        one_line(&self.subject().unwrap_or_default())
    }

    pub(super) fn subject_der(&self) -> &[u8] {
        self.0.subject().as_raw()
    }

    pub(super) fn issuer_der(&self) -> &[u8] {
        self.0.issuer().as_raw()
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.subject_der() == self.issuer_der()
    }

    pub(super) fn public_key_der(&self) -> &[u8] {
        self.0.public_key().raw
    }

    /// Java's rule for a trust anchor: it has the CA flag, or is a self-issued certificate from before that flag existed.
    pub(super) fn may_issue(&self) -> bool {
        self.0.is_ca() || (self.0.version() == X509Version::V1 && self.is_self_issued())
    }

    pub(super) fn has_name_constraints(&self) -> bool {
        !matches!(self.0.name_constraints(), Ok(None))
    }

    /// The subject alternative names, such as `DNS:localhost`.
    pub(super) fn alternative_names(&self) -> BTreeSet<String> {
        let extension = self.0.subject_alternative_name().ok().flatten();
        let names = extension.iter().flat_map(|extension| &extension.value.general_names);
        let text = |name: &GeneralName<'_>| match name {
            GeneralName::DNSName(name) => format!("DNS:{}", name.to_ascii_lowercase()),
            GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(*bytes)
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
                .map_or_else(|_| name.to_string(), |address| format!("IP:{address}")),
            other => other.to_string(),
        };
        names.map(text).collect()
    }

    /// The most specific common name, if there is no DNS name that takes precedence. Java matches host names against it.
    pub(super) fn fallback_host_name(&self) -> Option<&str> {
        let extension = self.0.subject_alternative_name().ok()?;
        let mut names = extension.iter().flat_map(|extension| &extension.value.general_names);
        if names.any(|name| matches!(name, GeneralName::DNSName(_) | GeneralName::Invalid(..))) {
            return None;
        }
        self.0.subject().iter_common_name().last()?.as_str().ok()
    }

    /// The end of the validity, as a Unix time in seconds.
    pub(super) fn expiry(&self) -> i64 {
        self.0.validity().not_after.timestamp()
    }

    pub(super) fn check_validity(&self, time: UnixTime) -> Result<(), CertificateError> {
        let unix = |time: ASN1Time| {
            UnixTime::since_unix_epoch(std::time::Duration::from_secs(
                time.timestamp().try_into().unwrap_or(0),
            ))
        };
        let (not_before, not_after) = (unix(self.0.validity().not_before), unix(self.0.validity().not_after));
        if time < not_before {
            return Err(CertificateError::NotValidYetContext { time, not_before });
        }
        if time > not_after {
            return Err(CertificateError::ExpiredContext { time, not_after });
        }
        Ok(())
    }

    /// Why rustls cannot use the certificate's key, and how to replace it.
    pub(super) fn key_defect(&self) -> Option<String> {
        let why = match self.0.public_key().parsed() {
            Ok(PublicKey::RSA(key)) => {
                let modulus = key.modulus.strip_prefix(&[0]).unwrap_or(key.modulus);
                let bits = 8 * modulus.len();
                (bits < RSA_BITS_MIN).then(|| format!("has a {bits}-bit RSA key"))?
            }
            Ok(PublicKey::DSA(_)) => "has a DSA key".to_owned(),
            _ => return None,
        };
        Some(format!(
            "the certificate {} {why}. Reissue it for an EC key or an RSA key of at least {RSA_BITS_MIN} bits (keytool -genkeypair \
             -keyalg RSA -keysize {RSA_BITS_MIN})",
            self.label()
        ))
    }

    /// Why rustls cannot accept the certificate from a peer, and how to reissue it.
    pub(super) fn defect(&self, role: Role) -> Option<String> {
        let why = if self.0.version() != X509Version::V3 {
            "is X.509 version 1. Reissue it with an extension, which makes it version 3 (openssl x509 -req -extfile with \
             subjectAltName=DNS:<host> or basicConstraints=CA:FALSE)"
        } else if role != Role::Pinned
            && BROKEN_SIGNATURES.contains(&self.0.signature_algorithm.algorithm.to_id_string().as_str())
        {
            "is signed with SHA-1 or MD5. Reissue it with SHA-256 (openssl x509 -req -sha256, or keytool -sigalg SHA256withRSA)"
        } else if role == Role::Leaf && self.0.is_ca() {
            "has the CA flag and is not itself in the trust store. Reissue it with basicConstraints=CA:FALSE"
        } else {
            return self.key_defect();
        };
        Some(format!("the certificate {} {why}", self.label()))
    }
}

/// The place of a certificate in a peer's chain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The peer's own certificate, trusted through its issuer.
    Leaf,
    /// The peer's own certificate, which is itself in the trust store.
    Pinned,
    Intermediate,
}

/// Formats seconds since the Unix epoch.
pub(super) fn date(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| ASN1Time::from_timestamp(seconds).ok());
    time.map_or_else(|| seconds.to_string(), |time| time.to_string())
}
