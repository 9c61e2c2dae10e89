//! The client's first message (RFC 7628, section 3.1): `n,[a=authzid],^Aauth=Bearer token^A[key=value^A…]^A`.

use std::collections::BTreeMap;

use bytes::Bytes;

const SEPARATOR: char = '\u{1}';
/// The message with which a client acknowledges an error challenge.
pub(super) const ERROR_ACK: &[u8] = b"\x01";
const AUTH_KEY: &str = "auth";

/// A parsed first message. Its extensions (KIP-342) are checked and dropped, since only Java plug-ins could read them.
pub(super) struct FirstMessage<'a> {
    /// The user that the client wants to act as.
    pub(super) authorization_id: Option<String>,
    pub(super) token: &'a str,
}

impl<'a> FirstMessage<'a> {
    /// The error names the malformed part, and repeats nothing of the message.
    pub(super) fn parse(message: &'a [u8]) -> Result<FirstMessage<'a>, &'static str> {
        let text = std::str::from_utf8(message).map_err(|_| "it is not UTF-8")?;
        let header = text.strip_prefix("n,").and_then(|rest| rest.split_once(",\u{1}"));
        let (identity, pairs) = header.ok_or("invalid GS2 header")?;
        let authorization_id = match identity {
            "" => None,
            _ => Some(identity.strip_prefix("a=").and_then(unescape).ok_or("invalid authorization id")?),
        };
        let pairs = pairs.strip_suffix("\u{1}\u{1}").ok_or("it does not end in two separators")?;
        let mut auth = None;
        for pair in pairs.split(SEPARATOR) {
            match pair.split_once('=') {
                Some((AUTH_KEY, _)) if auth.is_some() => return Err("'auth' is specified twice"),
                Some((AUTH_KEY, value)) => auth = Some(value),
                Some((key, value)) if is_extension(key, value) => {}
                _ => return Err("invalid extension"),
            }
        }
        let (scheme, token) =
            auth.ok_or("'auth' not specified")?.split_once(' ').ok_or("invalid 'auth' format")?;
        if !scheme.eq_ignore_ascii_case("Bearer") {
            return Err("the scheme is not Bearer");
        }
        let token = Some(token.trim_start_matches(' ')).filter(|token| is_token(token));
        Ok(FirstMessage { authorization_id, token: token.ok_or("invalid 'auth' format")? })
    }
}

/// The first message of this node. `token` and `extensions` have passed [`is_token`] and [`is_extension`].
pub(super) fn first_message(token: &str, extensions: &BTreeMap<String, String>) -> Bytes {
    let mut message = format!("n,,{SEPARATOR}{AUTH_KEY}=Bearer {token}{SEPARATOR}");
    for (key, value) in extensions {
        message.push_str(&format!("{key}={value}{SEPARATOR}"));
    }
    message.push(SEPARATOR);
    message.into()
}

/// True for the `b64token` of RFC 6750.
pub(super) fn is_token(token: &str) -> bool {
    let body = token.trim_end_matches('=');
    !body.is_empty() && body.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._~+/".contains(&b))
}

pub(super) fn is_extension(key: &str, value: &str) -> bool {
    let is_key = !key.is_empty() && key != AUTH_KEY && key.bytes().all(|b| b.is_ascii_alphabetic());
    is_key && !value.is_empty() && value.bytes().all(|b| b.is_ascii_graphic() || b" \t\r\n".contains(&b))
}

/// Decodes a `saslname` of RFC 5801.
fn unescape(name: &str) -> Option<String> {
    let is_valid = !name.is_empty()
        && !name.contains([',', '\0'])
        && name.split('=').skip(1).all(|rest| rest.starts_with("2C") || rest.starts_with("3D"));
    is_valid.then(|| name.replace("=2C", ",").replace("=3D", "="))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_found_among_extensions() {
        let message = b"n,a=ou=3Da=2Cb,\x01host=example.com\x01auth=bearer  a.b-c_d==\x01port=143\x01\x01";
        let first = FirstMessage::parse(message).expect("valid");
        assert_eq!((first.authorization_id.as_deref(), first.token), (Some("ou=a,b"), "a.b-c_d=="));
        let extensions = BTreeMap::from([("traceId".to_owned(), "1 2".to_owned())]);
        let own = first_message("t", &extensions);
        assert_eq!(own, "n,,\x01auth=Bearer t\x01traceId=1 2\x01\x01");
        assert_eq!(FirstMessage::parse(&own).expect("valid").token, "t");
    }

    #[test]
    fn malformed_messages_are_rejected() {
        for message in [
            "",
            "\x01",
            "p=tls-unique,,\x01auth=Bearer t\x01\x01",
            "n,a=,\x01auth=Bearer t\x01\x01",
            "n,a=x=y,\x01auth=Bearer t\x01\x01",
            "n,,\x01auth=Bearer t\x01",
            "n,,\x01auth=Basic t\x01\x01",
            "n,,\x01auth=Bearer \x01\x01",
            "n,,\x01auth=Bearer t t\x01\x01",
            "n,,\x01auth=Bearer t\x01auth=Bearer u\x01\x01",
            "n,,\x01auth=Bearer t\x01key1=v\x01\x01",
            "n,,\x01key=v\x01\x01",
        ] {
            assert!(FirstMessage::parse(message.as_bytes()).is_err(), "{message:?}");
        }
    }
}
