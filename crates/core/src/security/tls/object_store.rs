//! What the connections to an object store and to its credential providers trust. They use the verifier of every other connection.

use std::io;
use std::path::Path;

use rustls::pki_types::CertificateDer;

use super::configs::{system_roots, verifying_client};
use super::store::{self, STORE_BYTES_MAX, WorkBudget};
use super::trust::Trust;
use crate::config::property::one_line;
use crate::env::Env;
use crate::env::disk::read_file;
use crate::env::http_client::tls_error;
use crate::env::object_store::{Bucket, CA_BUNDLE};

const CA_BUNDLE_SETTINGS: &str = "remote.storage.option.ca_bundle or AWS_CA_BUNDLE";

/// Gives `bucket` its TLS configuration. A CA bundle replaces the system's CAs, as a trust store does. Blocks.
pub fn secure_bucket(env: &Env, bucket: &mut Bucket) -> Result<(), String> {
    let mut roots = match bucket.option(CA_BUNDLE) {
        Some(path) => read_file(&*env.disk, Path::new(path), STORE_BYTES_MAX)
            .map_err(|error| error.to_string())
            .and_then(|content| certificates(&content))
            .map_err(|why| format!("cannot load {} ({CA_BUNDLE_SETTINGS}): {why}", one_line(path)))?,
        None if bucket.is_on("disable_system_certificates") => Vec::new(),
        None => system_roots(),
    };
    if let Some(pem) = bucket.option("proxy_url").and(bucket.option("proxy_ca_certificate")) {
        let proxy = certificates(pem.as_bytes());
        roots.extend(proxy.map_err(|why| format!("cannot load proxy_ca_certificate: {why}"))?);
    }
    let needs_no_roots = ["allow_http", "use_emulator", "allow_invalid_certificates"];
    if roots.is_empty() && !needs_no_roots.iter().any(|name| bucket.is_on(name)) {
        return Err(
            "the system has no root certificates. Install ca-certificates or set SSL_CERT_FILE to a plain PEM file. For a private CA, set remote.storage.option.ca_bundle".into()
        );
    }
    let trust = Trust::new(roots).map_err(|why| format!("a trusted certificate is invalid: {why}"))?;
    bucket.set_tls(verifying_client(env, trust).map_err(|error| super::explain(&error))?);
    Ok(())
}

fn certificates(content: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    store::read_trusted(content, None, &mut WorkBudget::default())
}

/// If a request to a store has failed because the server's certificate was rejected: the reason, and what the operator should check.
pub fn explain_store_certificate(error: &io::Error) -> Option<(String, String)> {
    let cause = tls_error(error).filter(|cause| matches!(cause, rustls::Error::InvalidCertificate(_)))?;
    let advice =
        format!("the server's certificate. To trust a private CA, set {CA_BUNDLE_SETTINGS} to its PEM file");
    Some((super::explain(cause), advice))
}

#[cfg(test)]
#[path = "object_store_test.rs"]
mod tests;
