//! The console's cookies, and the random tokens in them.

use std::io;

use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use subtle::ConstantTimeEq as _;

use super::HOME;
use crate::env::Seeds;
use crate::types::NodeId;

const TOKEN_BYTES: usize = 32;
const TOKEN_CHARS: usize = (TOKEN_BYTES * 4).div_ceil(3);

/// 256 bits from the operating system's generator.
pub(super) fn new_token(seeds: &Seeds) -> io::Result<String> {
    let mut bytes = [0; TOKEN_BYTES];
    seeds.fill_secret(&mut bytes)?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

/// Compares in constant time.
pub(super) fn is_same_token(expected: &str, presented: &str) -> bool {
    expected.as_bytes().ct_eq(presented.as_bytes()).into()
}

pub(super) struct Cookies {
    /// Holds the session id.
    pub(super) session: Cookie,
    /// Holds the CSRF token of the login form, which has no session yet.
    pub(super) login: Cookie,
    /// Ties a single sign-on to its browser. It alone is sent when the provider's site leads back to the console.
    pub(super) sso: Cookie,
}

impl Cookies {
    /// Browsers send a host's cookies to all of its ports, so the names include the node and the port.
    pub(super) fn new(node_id: NodeId, port: u16, has_tls: bool) -> Cookies {
        // With this prefix, neither a sibling domain nor a page without TLS can set the cookie.
        let prefix = if has_tls { "__Host-" } else { "" };
        let cookie = |kind, same_site| Cookie {
            name: format!("{prefix}ottla-{kind}-{node_id}-{port}"),
            has_tls,
            same_site,
        };
        Cookies {
            session: cookie("session", "Strict"),
            login: cookie("login", "Strict"),
            sso: cookie("sso", "Lax"),
        }
    }
}

pub(super) struct Cookie {
    name: String,
    has_tls: bool,
    same_site: &'static str,
}

impl Cookie {
    /// The values that have the form of a token. There are several if another application on the host has set the same name.
    pub(super) fn tokens<'a>(&self, headers: &'a HeaderMap) -> impl Iterator<Item = &'a str> {
        // The headers are split as bytes, because the cookies of other applications need not be ASCII.
        let pairs =
            headers.get_all(header::COOKIE).iter().flat_map(|it| it.as_bytes().split(|byte| *byte == b';'));
        let values = pairs
            .filter_map(|pair| str::from_utf8(pair).ok()?.trim().strip_prefix(&self.name)?.strip_prefix('='));
        values.filter(|it| {
            it.len() == TOKEN_CHARS && it.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        })
    }

    /// Sets the cookie until the browser closes, or removes it if `token` is `None`. `request` has the headers of the request.
    pub(super) fn set(&self, request: &HeaderMap, response: &mut Response, token: Option<&str>) {
        // A proxy may have terminated TLS.
        let is_https = request.get(header::ORIGIN).is_some_and(|it| it.as_bytes().starts_with(b"https://"));
        self.set_secure(is_https, response, token);
    }

    /// [`Cookie::set`] for a caller that knows whether the browser uses HTTPS.
    pub(super) fn set_secure(&self, is_https: bool, response: &mut Response, token: Option<&str>) {
        let cookie = format!(
            "{}={}; Path={}; HttpOnly; SameSite={}{}{}",
            self.name,
            token.unwrap_or_default(),
            if self.has_tls { "/" } else { HOME },
            self.same_site,
            if self.has_tls || is_https { "; Secure" } else { "" },
            if token.is_none() { "; Max-Age=0" } else { "" },
        );
        if let Ok(value) = HeaderValue::try_from(cookie) {
            response.headers_mut().append(header::SET_COOKIE, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_finds_its_cookie_among_those_of_other_nodes_and_applications() {
        let (own, other) = (new_token(&Seeds::os()).unwrap(), new_token(&Seeds::os()).unwrap());
        let line = format!(
            "app=caf\u{e9}; ottla-session-1-94040={other}; ottla-session-1-9404=<b>; ottla-session-1-9404={own}"
        );
        let headers =
            HeaderMap::from_iter([(header::COOKIE, HeaderValue::from_bytes(line.as_bytes()).unwrap())]);
        assert_eq!(Cookies::new(1, 9404, false).session.tokens(&headers).collect::<Vec<_>>(), [&own]);
        assert_eq!(Cookies::new(2, 9404, false).session.tokens(&headers).count(), 0);
    }

    #[test]
    fn a_cookie_is_secure_with_tls() {
        let mut response = Response::default();
        Cookies::new(1, 9404, true).session.set(&HeaderMap::new(), &mut response, Some("t"));
        assert_eq!(
            response.headers()[header::SET_COOKIE],
            "__Host-ottla-session-1-9404=t; Path=/; HttpOnly; SameSite=Strict; Secure"
        );
    }
}
