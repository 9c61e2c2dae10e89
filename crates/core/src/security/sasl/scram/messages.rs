//! Parsers for the four SCRAM messages. Each returns `None` for a malformed message.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The server keeps the first message until the final one arrives, so this bounds what a stalled client costs.
pub(super) const MESSAGE_BYTES_MAX: usize = 4096;
const NONCE_BYTES_MAX: usize = 1024;
/// The Base64 form of the GS2 header `n,,`.
pub(super) const NO_CHANNEL_BINDING: &str = "biws";

pub(super) struct ClientFirst<'a> {
    pub(super) gs2_header: &'a str,
    /// The message without the GS2 header, which is what both sides sign.
    pub(super) bare: &'a str,
    pub(super) authorization_id: Option<String>,
    pub(super) user: String,
    pub(super) nonce: &'a str,
    pub(super) is_token: bool,
}

impl ClientFirst<'_> {
    pub(super) fn parse(message: &[u8]) -> Option<ClientFirst<'_>> {
        let message = text(message)?;
        // `y` is a client that supports channel binding and has seen that this server does not.
        let (authorization_id, bare) =
            message.strip_prefix("n,").or_else(|| message.strip_prefix("y,"))?.split_once(',')?;
        let authorization_id = match authorization_id {
            "" => None,
            field => Some(unescape_name(field.strip_prefix("a=")?)?),
        };
        let mut fields = bare.split(',');
        let user = unescape_name(fields.next()?.strip_prefix("n=")?)?;
        let nonce = nonce(fields.next()?)?;
        let mut is_token = false;
        for field in fields {
            if let ("tokenauth", value) = extension(field)? {
                is_token = value.eq_ignore_ascii_case("true");
            }
        }
        let gs2_header = &message[..message.len() - bare.len()];
        Some(ClientFirst { gs2_header, bare, authorization_id, user, nonce, is_token })
    }
}

pub(super) struct ServerFirst<'a> {
    pub(super) text: &'a str,
    pub(super) nonce: &'a str,
    pub(super) salt: Vec<u8>,
    pub(super) iterations: u32,
}

impl ServerFirst<'_> {
    pub(super) fn parse(message: &[u8]) -> Option<ServerFirst<'_>> {
        let text = text(message)?;
        let mut fields = text.split(',');
        let nonce = nonce(fields.next()?)?;
        let salt = STANDARD.decode(fields.next()?.strip_prefix("s=")?).ok()?;
        let iterations = fields.next()?.strip_prefix("i=")?.parse().ok()?;
        fields.all(|field| extension(field).is_some()).then_some(ServerFirst {
            text,
            nonce,
            salt,
            iterations,
        })
    }
}

pub(super) struct ClientFinal<'a> {
    pub(super) without_proof: &'a str,
    /// In Base64.
    pub(super) channel_binding: &'a str,
    pub(super) nonce: &'a str,
    pub(super) proof: Vec<u8>,
}

impl ClientFinal<'_> {
    pub(super) fn parse(message: &[u8]) -> Option<ClientFinal<'_>> {
        let (without_proof, proof) = text(message)?.rsplit_once(',')?;
        let proof = STANDARD.decode(proof.strip_prefix("p=")?).ok()?;
        let mut fields = without_proof.split(',');
        let channel_binding = fields.next()?.strip_prefix("c=")?;
        let nonce = fields.next()?.strip_prefix("r=")?;
        let parsed = ClientFinal { without_proof, channel_binding, nonce, proof };
        fields.all(|field| extension(field).is_some()).then_some(parsed)
    }
}

pub(super) enum ServerFinal<'a> {
    Signature(Vec<u8>),
    Error(&'a str),
}

impl ServerFinal<'_> {
    pub(super) fn parse(message: &[u8]) -> Option<ServerFinal<'_>> {
        match extension(text(message)?.split(',').next()?)? {
            ("v", signature) => STANDARD.decode(signature).ok().map(ServerFinal::Signature),
            ("e", error) => Some(ServerFinal::Error(error)),
            _ => None,
        }
    }
}

pub(super) fn escape_name(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// Decodes in one pass: `=3D2C` is `=2C`, not a comma.
fn unescape_name(escaped: &str) -> Option<String> {
    let mut parts = escaped.split('=');
    let mut name = parts.next()?.to_owned();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        name.push(match code {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        name.push_str(rest);
    }
    Some(name).filter(|name| !name.is_empty())
}

fn text(message: &[u8]) -> Option<&str> {
    if message.len() > MESSAGE_BYTES_MAX || message.contains(&0) {
        return None;
    }
    std::str::from_utf8(message).ok()
}

fn nonce(field: &str) -> Option<&str> {
    let nonce = field.strip_prefix("r=")?;
    let is_valid =
        (1..=NONCE_BYTES_MAX).contains(&nonce.len()) && nonce.bytes().all(|b| b.is_ascii_graphic());
    is_valid.then_some(nonce)
}

fn extension(field: &str) -> Option<(&str, &str)> {
    let (key, value) = field.split_once('=')?;
    (!key.is_empty() && !value.is_empty() && key.bytes().all(|b| b.is_ascii_alphabetic()))
        .then_some((key, value))
}
