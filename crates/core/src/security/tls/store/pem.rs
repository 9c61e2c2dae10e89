//! PEM, from a file or from a property, where line breaks have become spaces or have been removed.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::check_counts;
use super::encryption::{self, WorkBudget};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// PEM is ASCII, so dropping all other bytes undoes byte order marks, UTF-16 and UTF-32.
fn ascii(content: &[u8]) -> String {
    content.iter().filter(|byte| matches!(byte, 1..0x80)).copied().map(char::from).collect()
}

pub(super) fn is_pem(content: &[u8]) -> bool {
    ascii(content).contains(BEGIN)
}

/// The label and the body of each block.
fn blocks(text: &str) -> Result<Vec<(&str, &str)>, String> {
    let mut blocks = Vec::new();
    for block in text.split(BEGIN).skip(1) {
        let parts = block.split_once(DASHES).and_then(|(label, rest)| Some((label, rest.split_once(END)?.0)));
        blocks.push(parts.ok_or(
            "a PEM block has no END line. In a properties file, end each line of the value with a backslash",
        )?);
        check_counts(blocks.len(), 0)?;
    }
    Ok(blocks)
}

fn decode(body: &str) -> Result<Vec<u8>, String> {
    // Environment variables often carry line breaks as the two characters `\n`.
    let mut base64 = body.replace("\\n", "").replace("\\r", "");
    base64.retain(|c| !c.is_ascii_whitespace() && c != '\\');
    STANDARD.decode(base64).map_err(|_| "a PEM block is not valid Base64".to_owned())
}

pub(super) fn certificates(content: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = ascii(content);
    let blocks =
        blocks(&text)?.into_iter().filter(|(label, _)| matches!(*label, "CERTIFICATE" | "X509 CERTIFICATE"));
    blocks.map(|(_, body)| Ok(decode(body)?.into())).collect()
}

pub(super) fn private_key(
    content: &[u8],
    password: Option<&str>,
    budget: &mut WorkBudget,
) -> Result<PrivateKeyDer<'static>, String> {
    let text = ascii(content);
    let mut keys = blocks(&text)?.into_iter().filter(|(label, _)| label.ends_with("PRIVATE KEY"));
    let (label, body) = keys.next().ok_or("it contains no PEM private key")?;
    if keys.next().is_some() {
        return Err("it contains more than one private key".to_owned());
    }
    if body.contains("Proc-Type:") {
        return Err(format!(
            "the key has OpenSSL's traditional encryption, which is not supported. {}",
            encryption::CONVERT
        ));
    }
    let der = decode(body)?;
    match label {
        "PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs8(der.into())),
        "RSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs1(der.into())),
        "EC PRIVATE KEY" => Ok(PrivateKeyDer::Sec1(der.into())),
        "ENCRYPTED PRIVATE KEY" => encryption::decrypt_key(
            &der,
            password.ok_or("the private key is encrypted, and no key password is set")?,
            budget,
        ),
        _ => Err("the private key is not PKCS8, RSA or EC".to_owned()),
    }
}
