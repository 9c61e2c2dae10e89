//! Explains rustls's errors to an operator.

use std::io;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};

use super::certificate::date;
use crate::config::property::one_line;

/// The kind is always `InvalidData`.
pub(super) fn to_io_error(error: &Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, explain(error))
}

pub fn explain(error: &Error) -> String {
    match error {
        Error::InvalidMessage(InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion) => {
            "the peer sent plaintext instead of TLS; check that both sides use SSL or SASL_SSL on this port".into()
        }
        Error::NoCertificatesPresented => {
            "the client sent no certificate from a trusted CA, and ssl.client.auth is required. A client also withholds a \
             certificate whose key type is not supported, such as DSA, Ed448 or RSASSA-PSS".into()
        }
        Error::InvalidCertificate(error) => explain_certificate(error),
        Error::AlertReceived(alert) => {
            let meaning = match alert {
                AlertDescription::UnknownCA => "the peer does not trust the CA of this node's certificate",
                AlertDescription::CertificateExpired => "the peer considers this node's certificate expired",
                AlertDescription::CertificateRequired => "the peer requires a client certificate from a CA that it trusts",
                AlertDescription::BadCertificate
                | AlertDescription::CertificateUnknown
                | AlertDescription::UnsupportedCertificate => {
                    "the peer rejected this node's certificate; check the peer's trust store and the host names in the certificate"
                }
                AlertDescription::ProtocolVersion => "the peer supports none of ssl.enabled.protocols",
                _ => "the peer aborted the TLS connection",
            };
            format!("{meaning} (received fatal alert {alert:?})")
        }
        Error::PeerIncompatible(PeerIncompatible::NoCipherSuitesInCommon) => {
            "no cipher suite in common with the peer; check ssl.cipher.suites. CBC and RSA key exchange are not supported".into()
        }
        Error::PeerIncompatible(why) => {
            format!("no TLS version or algorithm in common with the peer ({why:?}); check ssl.enabled.protocols")
        }
        other => format!("TLS error: {}", one_line(&other.to_string())),
    }
}

fn explain_certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("the peer's certificate expired on {}", date(not_after.as_secs()))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("the peer's certificate is not valid before {}; check the clocks", date(not_before.as_secs()))
        }
        CertificateError::BadSignature => "the peer's handshake signature does not match the key of its certificate".into(),
        CertificateError::BadEncoding => "a certificate in the peer's chain is not valid X.509".into(),
        CertificateError::UnknownIssuer => {
            "the peer's certificate is not trusted: no CA in the trust store issued it, or its chain lacks an intermediate CA".into()
        }
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "the peer's certificate is not valid for the host name {}; it names [{}]. Reissue it with this host as a subject \
             alternative name",
            expected.to_str(),
            one_line(&presented.join(", "))
        ),
        CertificateError::Other(other) => format!("the peer's certificate is not accepted: {other}"),
        other => format!("the peer's certificate is not accepted: {}", one_line(&other.to_string())),
    }
}
