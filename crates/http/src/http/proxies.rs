//! Recognises requests that came through a reverse proxy, and finds their client if the proxy is trusted.

use std::net::{IpAddr, SocketAddr};

use axum::http::HeaderMap;

use crate::config::Layers;
use crate::config::property::{one_line, split_list};
use crate::security::SecurityConfigError;
use crate::security::acl::{HostRange, address_key};

const TRUSTED_KEY: &str = "http.trusted.proxies";
/// The beginnings of the header names that proxies add.
const PROXY_HEADERS: [&str; 9] = [
    "cf-connecting-ip",
    "forwarded",
    "true-client-ip",
    "via",
    "x-client-ip",
    "x-envoy-",
    "x-forwarded",
    "x-original-",
    "x-real-ip",
];

/// Any client can send these headers, so the result may only take rights away.
pub(super) fn is_proxied(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| PROXY_HEADERS.iter().any(|prefix| name.as_str().starts_with(prefix)))
}

/// The addresses whose `X-Forwarded-For` header counts.
pub struct TrustedProxies(Vec<HostRange>);

impl TrustedProxies {
    pub fn from_config(layers: &Layers) -> Result<TrustedProxies, SecurityConfigError> {
        TrustedProxies::parse(layers.file_value(TRUSTED_KEY).unwrap_or_default())
    }

    fn parse(list: &str) -> Result<TrustedProxies, SecurityConfigError> {
        let ranges = split_list(list).into_iter().filter(|it| !it.is_empty()).map(|text| {
            HostRange::parse(&text).filter(|_| text != "*").ok_or_else(|| {
                let why = format!("{} is neither an IP address nor a CIDR range", one_line(&text));
                SecurityConfigError::new(TRUSTED_KEY, why)
            })
        });
        ranges.collect::<Result<_, _>>().map(TrustedProxies)
    }

    /// Each proxy appends the address of its peer. The client may have written whatever precedes the last untrusted address.
    pub(super) fn client_of(&self, mut peer: SocketAddr, headers: &HeaderMap) -> SocketAddr {
        let lines = headers.get_all("x-forwarded-for").into_iter().rev();
        let mut hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        while self.0.iter().any(|range| range.contains(&address_key(peer.ip())))
            && let Some(address) = hops.next().and_then(parse_hop)
        {
            peer = SocketAddr::new(address, 0);
        }
        peer
    }
}

/// Some proxies include the port.
fn parse_hop(bytes: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(bytes).ok()?.trim();
    text.parse().or_else(|_| text.parse::<SocketAddr>().map(|it| it.ip())).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_entries_of_trusted_proxies_count() {
        let proxies = TrustedProxies::parse("10.0.0.0/24, ::1").unwrap();
        for (peer, lines, client) in [
            ("10.0.1.1:1", &["192.0.2.1"][..], "10.0.1.1"),
            ("10.0.0.1:1", &[], "10.0.0.1"),
            ("10.0.0.1:1", &["192.0.2.9, 192.0.2.1"], "192.0.2.1"),
            ("[::1]:1", &["192.0.2.9", "192.0.2.1:80, 10.0.0.2"], "192.0.2.1"),
            ("10.0.0.1:1", &["192.0.2.9, unknown"], "10.0.0.1"),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append("x-forwarded-for", line.parse().unwrap());
            }
            assert_eq!(proxies.client_of(peer.parse().unwrap(), &headers).ip().to_string(), client);
        }
        assert!(
            ["*", "proxy.example.com", "10.0.0.0/33"].iter().all(|it| TrustedProxies::parse(it).is_err())
        );
    }
}
