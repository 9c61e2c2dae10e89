//! The host of an ACL: `*`, an IP address or a CIDR range (KIP-1276).

use core::fmt;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The form of an ACL's host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HostKind {
    /// `*`.
    Any,
    /// Any text without a slash. Kafka also stores host names, which match no client.
    Address,
    /// A range, which requires metadata version 4.4-IV1.
    Cidr,
}

/// Validates the host of a new ACL. The error is the message of an INVALID_REQUEST.
pub fn check_host(host: &str) -> Result<HostKind, String> {
    match host {
        "" => Err("Host pattern cannot be null or empty".to_owned()),
        "*" => Ok(HostKind::Any),
        _ if !host.contains('/') => Ok(HostKind::Address),
        _ => match parse_cidr(host) {
            Ok(_) => Ok(HostKind::Cidr),
            Err(why) => {
                let shown: String = host.chars().take(64).flat_map(char::escape_debug).collect();
                Err(format!("Invalid CIDR notation '{shown}': {why}"))
            }
        },
    }
}

/// A set of client addresses, as a prefix of their [`AddressKey`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HostRange {
    key: AddressKey,
    bits: u8,
}

/// The address family followed by the octets, so that no IPv4 range contains an IPv6 address.
pub(crate) type AddressKey = [u8; 17];

/// An IPv4-mapped IPv6 address counts as the IPv4 address, as it does in Java.
pub fn address_key(address: IpAddr) -> AddressKey {
    let mut key = [0; 17];
    match address.to_canonical() {
        IpAddr::V4(address) => {
            key[0] = 4;
            key[1..5].copy_from_slice(&address.octets());
        }
        IpAddr::V6(address) => {
            key[0] = 6;
            key[1..].copy_from_slice(&address.octets());
        }
    }
    key
}

impl HostRange {
    /// `None` if the host matches no client.
    pub fn parse(host: &str) -> Option<HostRange> {
        if host == "*" {
            return Some(HostRange { key: [0; 17], bits: 0 });
        }
        if host.contains('/') {
            return parse_cidr(host).ok();
        }
        // Java appends the zone to a link-local address. Clients are identified without it here.
        let address = match host.split_once('%') {
            Some((address, _zone)) => IpAddr::V6(address.parse().ok()?),
            None => host.parse().ok()?,
        };
        Some(HostRange::new(address, if address.to_canonical().is_ipv4() { 32 } else { 128 }))
    }

    fn new(address: IpAddr, prefix_length: u8) -> HostRange {
        HostRange { key: address_key(address), bits: 8 + prefix_length }
    }

    /// The leading bytes that all addresses of the range share.
    pub(super) fn whole_bytes(&self) -> &[u8] {
        &self.key[..usize::from(self.bits / 8)]
    }

    pub fn contains(&self, address: &AddressKey) -> bool {
        let (whole, rest) = (usize::from(self.bits / 8), self.bits % 8);
        address.starts_with(self.whole_bytes())
            && (rest == 0 || (address[whole] ^ self.key[whole]) >> (8 - rest) == 0)
    }
}

fn parse_cidr(text: &str) -> Result<HostRange, &'static str> {
    let (address, length) = text.split_once('/').ok_or("the prefix length is missing")?;
    let length = parse_octet(length);
    if !address.contains(':') {
        let address = parse_ipv4(address).ok_or("the part before the slash is not an IP address")?;
        let length = length.filter(|length| *length <= 32).ok_or("the prefix length must be 0 to 32")?;
        return Ok(HostRange::new(address.into(), length));
    }
    let address: Ipv6Addr = address.parse().map_err(|_| "the part before the slash is not an IP address")?;
    if address.to_ipv4_mapped().is_some() {
        return Err("write an IPv4-mapped range as an IPv4 range");
    }
    let length = length.filter(|length| *length <= 128).ok_or("the prefix length must be 0 to 128")?;
    Ok(HostRange::new(address.into(), length))
}

/// Unlike the standard parser this accepts leading zeros, as Kafka does in ranges. A migrated DENY would otherwise be lost.
fn parse_ipv4(text: &str) -> Option<Ipv4Addr> {
    let mut parts = text.split('.');
    let mut next = || parse_octet(parts.next()?);
    let address = Ipv4Addr::new(next()?, next()?, next()?, next()?);
    parts.next().is_none().then_some(address)
}

fn parse_octet(text: &str) -> Option<u8> {
    (text.len() <= 3 && text.bytes().all(|byte| byte.is_ascii_digit())).then(|| text.parse().ok())?
}

/// Displays an address as Java's `getHostAddress` does, which writes IPv6 addresses in full.
pub(crate) struct JavaAddress(pub(crate) IpAddr);

impl fmt::Display for JavaAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.to_canonical() {
            IpAddr::V4(address) => address.fmt(out),
            IpAddr::V6(address) => {
                let [first, rest @ ..] = address.segments();
                write!(out, "{first:x}")?;
                rest.iter().try_for_each(|segment| write!(out, ":{segment:x}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_match_addresses() {
        for (host, address, expected) in [
            ("*", "10.0.0.1", true),
            ("*", "::1", true),
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.10", false),
            ("10.0.0.1", "::ffff:10.0.0.1", true),
            ("::ffff:10.0.0.1", "10.0.0.1", true),
            ("0:0:0:0:0:0:0:1", "::1", true),
            ("::1", "::1", true),
            ("::1", "::2", false),
            ("fe80:0:0:0:0:0:0:1%2", "fe80::1", true),
            ("localhost", "127.0.0.1", false),
            ("192.168.4.0/22", "192.168.4.0", true),
            ("192.168.4.0/22", "192.168.7.255", true),
            ("192.168.4.0/22", "192.168.8.0", false),
            ("192.168.4.0/22", "192.168.3.255", false),
            ("192.168.5.77/22", "192.168.4.1", true),
            ("010.0.0.0/8", "10.9.9.9", true),
            ("10.0.0.1/32", "10.0.0.1", true),
            ("0.0.0.0/0", "8.8.8.8", true),
            ("0.0.0.0/0", "::1", false),
            ("::/0", "8.8.8.8", false),
            ("2001:db8::/33", "2001:db8:7fff::1", true),
            ("2001:db8::/33", "2001:db8:8000::1", false),
            ("2001:db8::1/128", "2001:db8::1", true),
        ] {
            let key = address_key(address.parse().unwrap());
            let matches = HostRange::parse(host).is_some_and(|range| range.contains(&key));
            assert_eq!(matches, expected, "{host} and {address}");
        }
    }

    #[test]
    fn malformed_ranges_are_rejected() {
        assert_eq!(check_host("*"), Ok(HostKind::Any));
        assert_eq!(check_host("example.com"), Ok(HostKind::Address));
        assert_eq!(check_host("2001:db8::/32"), Ok(HostKind::Cidr));
        assert!(check_host("").is_err());
        for host in [
            "10.0.0.0/33",
            "10.0.0.0/-1",
            "10.0.0.0/+8",
            "10.0.0.0/",
            "10.0.0/8",
            "10.0.0.0.0/8",
            "10.0.0.256/8",
            "10.0.0.0/8/8",
            "2001:db8::/129",
            "::ffff:192.168.1.0/24",
            "example.com/24",
        ] {
            assert!(check_host(host).unwrap_err().starts_with(&format!("Invalid CIDR notation '{host}': ")));
        }
    }

    #[test]
    fn addresses_are_displayed_as_in_java() {
        let shown = |address: &str| JavaAddress(address.parse().unwrap()).to_string();
        assert_eq!(shown("2001:db8::1"), "2001:db8:0:0:0:0:0:1");
        assert_eq!(shown("::ffff:10.0.0.1"), "10.0.0.1");
    }
}
