//! A JSON Web Token in compact form (RFC 7519): header, claims and signature, separated by dots.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

use crate::types::Ms;

pub(super) const TOKEN_BYTES_MAX: usize = 128 * 1024;
/// The header is parsed before the signature is checked, so it bounds what a stranger can make the node allocate. A certificate chain in
/// `x5c` fits.
const HEADER_BYTES_MAX: usize = 16 * 1024;

pub(super) type JsonObject = Map<String, Value>;

/// A token whose header is parsed. Nothing in it is verified.
pub(super) struct Jwt<'a> {
    pub(super) algorithm: String,
    pub(super) key_id: Option<String>,
    /// The header and the claims, as the signature covers them.
    pub(super) signed: &'a str,
    pub(super) signature: &'a str,
    claims: &'a str,
}

impl<'a> Jwt<'a> {
    pub(super) fn parse(token: &'a str) -> Result<Jwt<'a>, String> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(format!(
                "the token has {} bytes, more than the limit of {TOKEN_BYTES_MAX}",
                token.len()
            ));
        }
        let parts = token.rsplit_once('.').and_then(|(signed, signature)| {
            let (header, claims) = signed.split_once('.').filter(|(_, claims)| !claims.contains('.'))?;
            Some((signed, header, claims, signature))
        });
        let (signed, header, claims, signature) = parts.ok_or("the token is not a JWT of three sections")?;
        if header.len() > HEADER_BYTES_MAX {
            return Err(format!("the token's header has more than {HEADER_BYTES_MAX} bytes"));
        }
        let header = decode_object(header).ok_or("the token's header is not a JSON object in Base64")?;
        if header.contains_key("crit") {
            return Err(
                "the token's header has critical extensions (crit), which are not supported".to_owned()
            );
        }
        let text = |name| header.get(name).and_then(Value::as_str).map(str::to_owned);
        let algorithm = text("alg").ok_or("the token's header has no alg")?;
        Ok(Jwt { algorithm, key_id: text("kid"), signed, signature, claims })
    }

    pub(super) fn unverified_claims(&self) -> Result<JsonObject, String> {
        decode_object(self.claims)
            .ok_or_else(|| "the token's claims are not a JSON object in Base64".to_owned())
    }
}

/// A claim that is a time in seconds, which may have a fraction. `None` if it is absent.
pub(super) fn time_claim(claims: &JsonObject, name: &str) -> Result<Option<Ms>, String> {
    let time = |value: &Value| match value.as_f64() {
        // The cast saturates.
        Some(seconds) if seconds >= 0.0 => Ok((seconds * 1000.0) as Ms),
        _ => Err(format!("the token's {name} claim is not a time in seconds")),
    };
    claims.get(name).filter(|value| !value.is_null()).map(time).transpose()
}

/// Decodes the URL form of Base64. Some providers pad it, or use the standard alphabet in keys.
pub(super) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=').replace('+', "-").replace('/', "_")).ok()
}

pub(super) fn encode_base64(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn decode_object(section: &str) -> Option<JsonObject> {
    serde_json::from_slice(&decode_base64(section)?).ok()
}

/// The text of a file or response, without a byte order mark.
pub(super) fn decode_text(content: &[u8]) -> String {
    String::from_utf8_lossy(content).trim_start_matches('\u{feff}').to_owned()
}
