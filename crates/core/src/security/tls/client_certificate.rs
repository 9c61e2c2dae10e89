//! Turns a client's certificate into a principal. Every listener does that here, also for a certificate that arrived on another one.

use std::io;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;

use super::certificate::Certificate;
use super::configs::Configs;
use super::settings::ClientAuth;
use super::{TlsContext, failure, handshake};
use crate::config::property::one_line;
use crate::env::Conn;
use crate::security::Principal;

/// The chain of a client that has proved in a handshake that it holds the private key.
pub struct ClientCertificate {
    leaf: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
}

impl ClientCertificate {
    pub(super) fn of_chain(chain: &[CertificateDer<'static>]) -> Option<ClientCertificate> {
        let (leaf, intermediates) = chain.split_first()?;
        Some(ClientCertificate { leaf: leaf.clone(), intermediates: intermediates.to_vec() })
    }

    pub(super) fn principal(&self, configs: &Configs, has_sasl: bool) -> Result<Principal, String> {
        let subject = Certificate::parse(&self.leaf).and_then(|it| it.subject())?;
        // SASL replaces this principal, so a subject that no rule matches must not fail the connection.
        let name = configs.principal_rules.apply(&subject).or_else(|| has_sasl.then(|| subject.clone()));
        let name = name.ok_or_else(|| {
            format!("no rule of ssl.principal.mapping.rules applies to {}", one_line(&subject))
        })?;
        Ok(Principal::user(&name))
    }
}

impl TlsContext {
    /// Runs the server's handshake, which also passes with a certificate that only one of `others` trusts.
    ///
    /// The result says nothing about who trusts the certificate: the caller must [verify](TlsContext::verify) it.
    pub async fn accept_for(
        &self,
        conn: Box<dyn Conn>,
        others: &[&TlsContext],
    ) -> io::Result<(Box<dyn Conn>, Option<ClientCertificate>)> {
        let others: Vec<Arc<Configs>> = others.iter().map(|it| it.configs.load_full()).collect();
        let server = self
            .configs
            .load_full()
            .server_trusting(&others)
            .map_err(|error| failure::to_io_error(&error))?;
        handshake::accept(server, conn, &self.scratch, &self.stalled_bytes).await
    }

    /// Checks a certificate against the current trust store and time, as a new handshake would.
    pub fn verify(&self, certificate: &ClientCertificate) -> Result<(), String> {
        let verified = self.configs.load().verify_client(&certificate.leaf, &certificate.intermediates);
        verified.map_err(|error| failure::explain(&error))
    }

    /// Applies `ssl.principal.mapping.rules`. It does not verify the certificate.
    pub fn principal_of(&self, certificate: &ClientCertificate) -> Result<Principal, String> {
        certificate.principal(&self.configs.load(), self.usage.has_sasl)
    }

    /// True if `ssl.client.auth` is `requested` or `required`.
    pub fn checks_certificates(&self) -> bool {
        self.configs.load().settings.client_auth != ClientAuth::None
    }

    /// True if the trust store is set with the listener's prefix.
    pub fn has_own_truststore(&self) -> bool {
        self.configs.load().settings.has_own_truststore
    }

    /// True if `ssl.principal.mapping.rules` is set with the listener's prefix.
    pub fn has_own_principal_rules(&self) -> bool {
        self.configs.load().settings.has_own_principal_rules
    }
}
