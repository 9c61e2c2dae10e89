//! Java's rules for host names in certificates: which host a certificate names, and when a common name counts as a host name.

use std::net::IpAddr;

use rustls::pki_types::ServerName;
use x509_parser::prelude::{GeneralName, GeneralSubtree};

use super::certificate::Certificate;

/// A DNS name without a final dot, or the bytes of an IP address.
pub(super) enum Host {
    Name(String),
    Address(Vec<u8>),
}

impl Host {
    fn parse(text: &str) -> Host {
        match text.parse() {
            Ok(IpAddr::V4(address)) => Host::Address(address.octets().into()),
            Ok(IpAddr::V6(address)) => Host::Address(address.octets().into()),
            Err(_) => Host::Name(normalized(text)),
        }
    }

    pub(super) fn of_server(name: &ServerName<'_>) -> Host {
        Host::parse(&name.to_str())
    }

    /// The common name, if it has the syntax of a host and there is no alternative name of the same type. Name constraints apply to it.
    pub(super) fn of_common_name(certificate: &Certificate<'_>) -> Option<Host> {
        let text = certificate.common_name()?;
        let is_label = |label: &str| {
            label.starts_with(|c: char| c.is_ascii_alphanumeric())
                && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
        };
        let host = Host::parse(&text);
        let is_host = matches!(host, Host::Address(_)) || text.split('.').all(is_label);
        let names = certificate.general_names().unwrap_or_default();
        (is_host && !names.iter().any(|name| host.has_type_of(name))).then_some(host)
    }

    /// The common name is used only for a DNS name, and only if the certificate has no other.
    pub(super) fn is_named_by(&self, certificate: &Certificate<'_>) -> bool {
        let Some(names) = certificate.general_names() else { return false };
        if let Host::Name(host) = self
            && !names.iter().any(|name| matches!(name, GeneralName::DNSName(_) | GeneralName::Invalid(..)))
        {
            return certificate.common_name().is_some_and(|name| matches_pattern(&name, host));
        }
        names.iter().any(|name| match (self, name) {
            (Host::Name(host), GeneralName::DNSName(pattern)) => matches_pattern(pattern, host),
            (Host::Address(host), GeneralName::IPAddress(address)) => host == address,
            _ => false,
        })
    }

    /// False if the name constraints of `issuer` forbid this host, or cannot be read.
    pub(super) fn is_permitted_by(&self, issuer: &Certificate<'_>) -> bool {
        let Some([permitted, excluded]) = issuer.name_constraints() else { return false };
        let contains = |subtree: &GeneralSubtree<'_>| self.is_within(&subtree.base);
        let is_limited = permitted.iter().any(|subtree| self.has_type_of(&subtree.base));
        (!is_limited || permitted.iter().any(contains)) && !excluded.iter().any(contains)
    }

    fn has_type_of(&self, name: &GeneralName<'_>) -> bool {
        matches!(
            (self, name),
            (Host::Name(_), GeneralName::DNSName(_)) | (Host::Address(_), GeneralName::IPAddress(_))
        )
    }

    fn is_within(&self, base: &GeneralName<'_>) -> bool {
        match (self, base) {
            (Host::Name(host), GeneralName::DNSName(domain)) => {
                host.strip_suffix(&normalized(domain)).is_some_and(|labels| {
                    labels.is_empty() || labels.ends_with('.') || domain.is_empty() || domain.starts_with('.')
                })
            }
            (Host::Address(host), GeneralName::IPAddress(range)) if range.len() == 2 * host.len() => {
                let (network, mask) = range.split_at(host.len());
                host.iter()
                    .zip(network)
                    .zip(mask)
                    .all(|((host, network), mask)| host & mask == network & mask)
            }
            _ => false,
        }
    }
}

fn normalized(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// A wildcard stands for all or part of the first label, below at least one other. `host` is normalized.
fn matches_pattern(pattern: &str, host: &str) -> bool {
    let pattern = normalized(pattern);
    if let Some((first, domain)) = pattern.split_once('.')
        && let Some((prefix, suffix)) = first.split_once('*')
        && let Some((label, host_domain)) = host.split_once('.')
    {
        return domain == host_domain
            && label.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix));
    }
    pattern == host
}

#[cfg(test)]
mod tests {
    use super::{matches_pattern, normalized};

    #[test]
    fn a_wildcard_stays_within_the_first_label() {
        for (pattern, host, expected) in [
            ("*.Kafka.test", "Node-1.kafka.Test.", true),
            ("*.kafka", "node-1.kafka", true),
            ("node-*.kafka.test", "node-1.kafka.test", true),
            ("node-*.kafka.test", "web-1.kafka.test", false),
            ("*.kafka.test", "a.b.kafka.test", false),
            ("*.kafka.test", "kafka.test", false),
            ("a.*.test", "a.kafka.test", false),
            ("*", "kafka", false),
            ("*.", "kafka.", false),
        ] {
            assert_eq!(matches_pattern(pattern, &normalized(host)), expected, "{pattern} for {host}");
        }
    }
}
