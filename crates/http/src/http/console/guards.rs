//! The checks that keep other web sites away from the console, and the headers that confine its pages.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use axum::http::header::{self, HeaderName};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};

use super::{Console, HOME, pages};
use crate::http::proxies::is_proxied;

const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                                       connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'";
const NEXT_BYTES_MAX: usize = 4096;

/// Why a request is not served.
#[derive(Debug)]
pub(in crate::http) struct Rejection {
    pub(super) status: StatusCode,
    title: &'static str,
    detail: String,
}

impl Rejection {
    pub(super) fn new(status: StatusCode, title: &'static str, detail: impl Into<String>) -> Rejection {
        Rejection { status, title, detail: detail.into() }
    }

    pub(super) fn page(&self) -> Response {
        (self.status, pages::rejection_page(self.status, self.title, &self.detail)).into_response()
    }

    pub(super) fn invalid_token() -> Rejection {
        let detail = "Its CSRF token is missing, or belongs to an earlier session. Nothing was changed. Reload the page and try again.";
        Rejection::new(StatusCode::FORBIDDEN, "The form has expired", detail)
    }
}

impl From<std::io::Error> for Rejection {
    fn from(error: std::io::Error) -> Rejection {
        Rejection::new(StatusCode::INTERNAL_SERVER_ERROR, "The request failed", error.to_string())
    }
}

fn text(headers: &HeaderMap, name: impl header::AsHeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// True if a browser is loading a page, as opposed to a script or a tool.
pub(in crate::http) fn wants_page(headers: &HeaderMap) -> bool {
    text(headers, header::ACCEPT).is_some_and(|accepted| accepted.contains("text/html"))
}

/// True if the request comes from this machine. A proxy on this machine may have received it from anywhere.
pub(in crate::http) fn is_local(peer: IpAddr, headers: &HeaderMap) -> bool {
    peer.to_canonical().is_loopback() && !is_proxied(headers)
}

/// Prevents DNS rebinding, in which a foreign site points its own name at this node and so becomes the console's origin.
pub(in crate::http) fn check_host(headers: &HeaderMap, allowed: &[String]) -> Result<(), Rejection> {
    let authority = text(headers, header::HOST).unwrap_or_default().to_ascii_lowercase();
    let without_port = authority.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let host = without_port.map_or(authority.as_str(), |(host, _)| host).trim_end_matches('.');
    let bracketed = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    let is_address =
        host.parse::<Ipv4Addr>().is_ok() || bracketed.is_some_and(|it| it.parse::<Ipv6Addr>().is_ok());
    let matches = |pattern: &String| {
        let pattern = pattern.trim_end_matches('.').to_ascii_lowercase();
        pattern.strip_prefix('*').map_or(host == pattern, |domain| host.ends_with(domain))
    };
    if is_address || host == "localhost" || (!host.is_empty() && allowed.iter().any(matches)) {
        return Ok(());
    }
    let detail = "The console does not know the host name in this address. Use the node's IP address or advertised host, or add the \
                  name to http.console.allowed.hosts.";
    Err(Rejection::new(StatusCode::FORBIDDEN, "Unknown host name", detail))
}

/// Rejects what another site has caused, except for following a link. A request without these headers is left to the CSRF token.
pub(in crate::http) fn check_origin(method: &Method, headers: &HeaderMap) -> Result<(), Rejection> {
    let is_own_origin =
        |origin: &str| text(headers, header::HOST).is_some_and(|host| is_origin_of(origin, host));
    let is_link = method == Method::GET
        && text(headers, "sec-fetch-mode") == Some("navigate")
        && text(headers, "sec-fetch-dest").is_none_or(|it| it == "document");
    // Another port of the same host is "same-site".
    let is_own_site =
        text(headers, "sec-fetch-site").is_none_or(|site| site == "same-origin" || site == "none");
    if is_link || (is_own_site && text(headers, header::ORIGIN).is_none_or(is_own_origin)) {
        return Ok(());
    }
    let detail = "The console accepts requests only from its own pages. A proxy in front of it must pass the Host header on unchanged.";
    Err(Rejection::new(StatusCode::FORBIDDEN, "The request came from another site", detail))
}

/// The default port of the origin's scheme may be written or left out on either side (RFC 6454, section 4).
fn is_origin_of(origin: &str, host: &str) -> bool {
    let (authority, default_port) = match origin.split_once("://") {
        Some(("https", authority)) => (authority, ":443"),
        Some(("http", authority)) => (authority, ":80"),
        _ => return false,
    };
    let [theirs, own] = [authority, host].map(|it| it.strip_suffix(default_port).unwrap_or(it));
    theirs.eq_ignore_ascii_case(own)
}

/// Where to go after a login: `wanted` if it is a page of this console, and the first page otherwise.
pub(super) fn local_target(wanted: &str) -> &str {
    let path = wanted.split(['?', '#']).next().unwrap_or_default();
    let is_plain = wanted.len() <= NEXT_BYTES_MAX && wanted.bytes().all(|byte| byte.is_ascii_graphic());
    let goes_up =
        path.split(['/', '\\']).any(|segment| segment.to_ascii_lowercase().replace("%2e", ".") == "..");
    if is_plain && Console::owns(path) && !goes_up { wanted } else { HOME }
}

pub(super) fn add_security_headers(headers: &mut HeaderMap) {
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        // With no-referrer, browsers would send "Origin: null" with the console's own forms.
        (header::REFERRER_POLICY, "same-origin"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_addresses_and_known_names_are_accepted_as_host() {
        let allowed = ["Kafka-1.example.com", "*.svc.local", ""].map(str::to_owned);
        let accepts = |host| check_host(&headers(&[("host", host)]), &allowed).is_ok();
        for host in [
            "localhost",
            "LOCALHOST.:9404",
            "10.1.2.3:80",
            "[::1]",
            "[::1]:9404",
            "kafka-1.example.com:1",
            "a.b.svc.local",
        ] {
            assert!(accepts(host), "{host}");
        }
        for host in [
            "",
            ":9404",
            "example.com",
            "localhost.example.com",
            "127.0.0.1.example.com",
            "svc.local",
            "xsvc.local",
            "localhost:1@a",
            "[a]",
        ] {
            assert!(!accepts(host), "{host}");
        }
        assert!(check_host(&HeaderMap::new(), &allowed).is_err());
    }

    #[test]
    fn another_site_may_only_link_to_the_console() {
        let accepts = |method: Method, pairs: &[(&'static str, &str)]| {
            check_origin(&method, &headers(&[&[("host", "localhost:9404")], pairs].concat())).is_ok()
        };
        assert!(accepts(
            Method::POST,
            &[("origin", "http://localhost:9404"), ("sec-fetch-site", "same-origin")]
        ));
        for origin in
            ["http://localhost:3000", "http://localhost", "null", "http://localhost:9404.example.com"]
        {
            assert!(!accepts(Method::POST, &[("origin", origin)]), "{origin}");
        }
        for site in ["cross-site", "same-site"] {
            let request =
                |mode, dest| [("sec-fetch-site", site), ("sec-fetch-mode", mode), ("sec-fetch-dest", dest)];
            assert!(accepts(Method::GET, &request("navigate", "document")));
            assert!(!accepts(Method::POST, &request("navigate", "document")));
            assert!(!accepts(Method::GET, &request("navigate", "iframe")));
            assert!(!accepts(Method::GET, &request("no-cors", "image")));
        }
    }

    #[test]
    fn a_proxied_request_is_not_local() {
        let is_local = |peer: &str, pairs| is_local(peer.parse().unwrap(), &headers(pairs));
        assert!(is_local("127.0.0.1", &[]) && is_local("::1", &[]) && is_local("::ffff:127.0.0.1", &[]));
        assert!(!is_local("10.0.0.1", &[]) && !is_local("10.0.0.1", &[("x-forwarded-for", "127.0.0.1")]));
        assert!(!is_local("127.0.0.1", &[("x-forwarded-for", "10.0.0.1")]));
    }

    #[test]
    fn any_forwarding_header_marks_a_proxy() {
        for name in ["x-forwarded-proto", "x-forwarded-host", "x-forwarded-client-cert", "forwarded", "via"] {
            assert!(!is_local(Ipv4Addr::LOCALHOST.into(), &headers(&[(name, "")])), "{name}");
        }
    }

    #[test]
    fn only_the_default_port_of_the_scheme_is_optional() {
        for (origin, host) in [("https://a", "a:443"), ("http://[::1]", "[::1]:80"), ("https://a:443", "A")] {
            assert!(is_origin_of(origin, host), "{origin} {host}");
        }
        for (origin, host) in [("http://a", "a:443"), ("https://a", "a:80"), ("https://a", "a:8443")] {
            assert!(!is_origin_of(origin, host), "{origin} {host}");
        }
    }

    #[test]
    fn a_login_leads_only_to_the_console() {
        for wanted in ["/console", "/console?a=b", "/console/groups/a..b?next=../x"] {
            assert_eq!(local_target(wanted), wanted);
        }
        for wanted in [
            "",
            "//example.com",
            "https://example.com/console",
            "/consoles",
            "/console/../x",
            "/console/%2E./x",
            "/console/a\\..\\..",
            "/console/\r\nA: b",
        ] {
            assert_eq!(local_target(wanted), HOME, "{wanted}");
        }
    }
}
