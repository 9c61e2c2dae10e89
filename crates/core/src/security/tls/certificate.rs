//! What ottla reads from an X.509 certificate. Chains and signatures are verified by AWS-LC.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{
    ASN1Time, FromDer as _, GeneralName, GeneralSubtree, ParsedExtension, X509Certificate, X509Version,
};
use x509_parser::public_key::RSAPublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;

use super::distinguished_name;
use crate::config::property::one_line;
use crate::types::CollectBTree;

/// MD2, MD5 and SHA-1 with RSA, and SHA-1 with ECDSA and DSA, and as the digest of RSA-PSS.
const BROKEN_SIGNATURES: [&str; 6] = [
    "1.3.14.3.2.26",
    "1.2.840.113549.1.1.2",
    "1.2.840.113549.1.1.4",
    "1.2.840.113549.1.1.5",
    "1.2.840.10045.4.1",
    "1.2.840.10040.4.3",
];
/// SHA-224 to SHA-512 with RSA, with ECDSA and as the digest of RSA-PSS, Ed25519, and ML-DSA. Each is an OID prefix and its last numbers.
const SIGNATURES: [(&str, &[&str]); 5] = [
    ("1.2.840.113549.1.1.", &["11", "12", "13", "14"]),
    ("1.2.840.10045.4.3.", &["1", "2", "3", "4"]),
    ("2.16.840.1.101.3.4.2.", &["1", "2", "3", "4"]),
    ("1.3.101.", &["112"]),
    ("2.16.840.1.101.3.4.3.", &["17", "18", "19"]),
];
const RSA: &str = "1.2.840.113549.1.1.1";
const RSA_PSS: &str = "1.2.840.113549.1.1.10";
const DSA: &str = "1.2.840.10040.4.1";
const EC: &str = "1.2.840.10045.2.1";
const ED448: &str = "1.3.101.113";
/// P-256, P-384 and P-521.
const CURVES: [&str; 3] = ["1.2.840.10045.3.1.7", "1.3.132.0.34", "1.3.132.0.35"];
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;
const NEW_KEY: &str = "Reissue it for an EC key on P-256 or an RSA key of 2048 to 8192 bits (keytool -genkeypair -keyalg RSA -keysize 2048)";
/// Microsoft's and Netscape's server-gated cryptography, which Java accepts for `serverAuth`.
const SERVER_GATED: [&str; 2] = ["1.3.6.1.4.1.311.10.3.3", "2.16.840.1.113730.4.1"];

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

    /// True if it has the CA flag, or is a self-issued certificate from before that flag existed.
    pub(super) fn may_issue(&self) -> bool {
        self.0.is_ca() || (self.0.version() == X509Version::V1 && self.is_self_issued())
    }

    /// The permitted and the excluded subtrees. `None` if the extension is malformed.
    pub(super) fn name_constraints(&self) -> Option<[&[GeneralSubtree<'_>]; 2]> {
        let Some(extension) = self.0.name_constraints().ok()? else { return Some([&[], &[]]) };
        Some(
            [&extension.value.permitted_subtrees, &extension.value.excluded_subtrees]
                .map(|it| it.as_deref().unwrap_or_default()),
        )
    }

    /// The subject alternative names. `None` if the extension is malformed.
    pub(super) fn general_names(&self) -> Option<&[GeneralName<'_>]> {
        Some(self.0.subject_alternative_name().ok()?.map_or(&[], |extension| &extension.value.general_names))
    }

    /// The subject alternative names, such as `DNS:localhost`.
    pub(super) fn alternative_names(&self) -> BTreeSet<String> {
        let names = self.general_names().unwrap_or_default().iter();
        let text = |name: &GeneralName<'_>| match name {
            GeneralName::DNSName(name) => format!("DNS:{}", name.to_ascii_lowercase()),
            GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(*bytes)
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
                .map_or_else(|_| name.to_string(), |address| format!("IP:{address}")),
            other => other.to_string(),
        };
        names.map(text).collect_btree()
    }

    /// The most specific common name. Every string type is decoded, so that none evades name constraints.
    pub(super) fn common_name(&self) -> Option<String> {
        let value = self.0.subject().iter_common_name().last()?.attr_value();
        let width = match value.tag() {
            Tag::BmpString => 2,
            Tag::UniversalString => 4,
            _ => return Some(String::from_utf8_lossy(value.data).into_owned()),
        };
        let codes = value
            .data
            .chunks(width)
            .map(|bytes| bytes.iter().fold(0, |code, byte| (code << 8) | u32::from(*byte)));
        Some(codes.map(|code| char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER)).collect())
    }

    /// The start of the validity, as a Unix time in seconds.
    pub(super) fn valid_from(&self) -> i64 {
        self.0.validity().not_before.timestamp()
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

    /// A sentence about this certificate.
    pub(super) fn describe(&self, predicate: &str) -> String {
        format!("the certificate {} {predicate}", self.label())
    }

    /// Why the key is too weak or unsupported, and how to replace it.
    fn key_defect(&self) -> Option<String> {
        let key = self.0.public_key();
        let what = match key.algorithm.algorithm.to_id_string().as_str() {
            RSA | RSA_PSS => {
                let modulus =
                    RSAPublicKey::from_der(&key.subject_public_key.data).map(|(_, key)| key.modulus);
                let bits = 8 * modulus.unwrap_or_default().iter().skip_while(|byte| **byte == 0).count();
                (!RSA_BITS.contains(&bits)).then(|| format!("a {bits}-bit RSA key"))?
            }
            EC => {
                let curve = key.algorithm.parameters.as_ref().and_then(|it| it.as_oid().ok());
                if curve.is_some_and(|curve| CURVES.contains(&curve.to_id_string().as_str())) {
                    return None;
                }
                "an EC key that does not name the curve P-256, P-384 or P-521".to_owned()
            }
            DSA => "a DSA key".to_owned(),
            ED448 => "an Ed448 key".to_owned(),
            _ => return None,
        };
        Some(self.describe(&format!("has {what}. {NEW_KEY}")))
    }

    /// Why rustls cannot use the key in a handshake.
    pub(super) fn handshake_key_defect(&self) -> Option<String> {
        if self.0.public_key().algorithm.algorithm.to_id_string() == RSA_PSS {
            return Some(self.describe(&format!("has a key of type RSASSA-PSS. {NEW_KEY}")));
        }
        self.key_defect()
    }

    /// Why the certificate cannot issue others.
    pub(super) fn issuer_defect(&self) -> Option<String> {
        let why = if !self.may_issue() {
            "is not a CA, so it cannot issue others. A CA needs basicConstraints=CA:TRUE"
        } else if !self.0.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign())) {
            "lacks keyCertSign in its key usage, so it cannot issue others"
        } else {
            return self.key_defect();
        };
        Some(self.describe(why))
    }

    /// Why the algorithm of the issuer's signature is not accepted.
    pub(super) fn signature_defect(&self) -> Option<String> {
        let algorithm = &self.0.signature_algorithm;
        let mut oid = algorithm.algorithm.to_id_string();
        if oid == RSA_PSS
            && let Some(Ok(parameters)) = algorithm.parameters.as_ref().map(RsaSsaPssParams::try_from)
        {
            oid = parameters.hash_algorithm_oid().to_id_string();
        }
        if SIGNATURES
            .iter()
            .any(|(prefix, ends)| oid.strip_prefix(prefix).is_some_and(|end| ends.contains(&end)))
        {
            return None;
        }
        let name = match BROKEN_SIGNATURES.contains(&oid.as_str()) {
            true => "SHA-1 or MD5".to_owned(),
            false => format!("the unsupported algorithm {}", one_line(&oid)),
        };
        Some(self.describe(&format!(
            "is signed with {name}. Reissue it with SHA-256 (openssl x509 -req -sha256, or keytool -sigalg SHA256withRSA)"
        )))
    }

    /// Why a peer may not use the certificate for `purpose`. Java applies these rules only to the peer's own certificate.
    pub(super) fn usage_defect(&self, purpose: Purpose) -> Option<String> {
        let (Ok(usage), Ok(extended)) = (self.0.key_usage(), self.0.extended_key_usage()) else {
            return Some(self.describe("has a malformed or duplicated key usage"));
        };
        let is_client = purpose == Purpose::Client;
        let role = if is_client { "client" } else { "server" };
        let has_purpose = extended.map(|it| it.value).is_none_or(|it| {
            let is_gated = it.other.iter().any(|oid| SERVER_GATED.contains(&oid.to_id_string().as_str()));
            it.any || if is_client { it.client_auth } else { it.server_auth || is_gated }
        });
        let has_type = self.0.extensions().iter().all(|extension| match extension.parsed_extension() {
            ParsedExtension::NSCertType(kind) if is_client => kind.ssl_client(),
            ParsedExtension::NSCertType(kind) => kind.ssl_server(),
            _ => true,
        });
        let why = if usage.is_some_and(|it| !it.value.digital_signature()) {
            "has a key usage that does not allow signatures. Reissue it with keyUsage=digitalSignature"
                .to_owned()
        } else if !has_purpose {
            format!(
                "has an extended key usage without {role}Auth. Reissue it with extendedKeyUsage=serverAuth,clientAuth"
            )
        } else if !has_type {
            format!(
                "has a Netscape certificate type that does not allow a TLS {role}. Reissue it without nsCertType"
            )
        } else {
            return None;
        };
        Some(self.describe(&why))
    }
}

/// The side of the handshake that presents a certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Client,
    Server,
}

/// Formats seconds since the Unix epoch.
pub(super) fn date(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| ASN1Time::from_timestamp(seconds).ok());
    time.map_or_else(|| seconds.to_string(), |time| time.to_string())
}
