//! The ports that a test fixes, and the listeners that it adds.

use std::str::FromStr;

use super::TestClusterArgs;
use crate::config::{Props, SecurityProtocol};
use crate::env::Env;
use crate::env::net::Listener;

pub(super) const LOOPBACK: &str = "127.0.0.1";
const EVERY_ADDRESS: &str = "0.0.0.0";

/// A port for each node, of which 0 is a free one. A single port is that of the first node, and the other nodes count up from it.
pub(super) fn per_node(option: &str, ports: &[u16], nodes: u8) -> Result<Vec<u16>, String> {
    match *ports {
        [] | [0] => Ok(vec![0; nodes.into()]),
        [first] => match first.checked_add(u16::from(nodes) - 1) {
            Some(last) => Ok((first..=last).collect()),
            None => Err(format!("{option}: {nodes} ports from {first} exceed 65535")),
        },
        _ if ports.len() == usize::from(nodes) => Ok(ports.to_vec()),
        _ => Err(format!("{option} has {} ports, but the number of nodes is {nodes}", ports.len())),
    }
}

/// Listens on every fixed port. This fails the start at once if another server has one, before any request can reach that server, and
/// keeps the kernel from choosing one as a free port.
pub(super) async fn claim_fixed_ports(
    env: &Env,
    args: &TestClusterArgs,
) -> Result<Vec<Box<dyn Listener>>, String> {
    let mut options = vec![
        ("--port".to_owned(), LOOPBACK, args.ports.as_slice()),
        ("--registry-port".to_owned(), LOOPBACK, args.registry_ports.as_slice()),
    ];
    options.extend(args.listeners.iter().map(|it| (it.option(), it.host.as_str(), it.port.as_slice())));
    let mut claims = Vec::new();
    for (option, host, ports) in options {
        for port in per_node(&option, ports, args.nodes)?.into_iter().filter(|port| *port != 0) {
            let claim = env.net.listen_at_once(host, port).await;
            claims.push(claim.map_err(|e| format!("{option}: cannot listen on {host}:{port}: {e}"))?);
        }
    }
    Ok(claims)
}

/// A listener for Kafka clients besides the cluster's own.
#[derive(Clone)]
pub(super) struct ExtraListener {
    pub(super) name: String,
    protocol: SecurityProtocol,
    host: String,
    pub(super) port: Option<u16>,
    advertised_host: Option<String>,
    advertised_port: Option<u16>,
}

impl FromStr for ExtraListener {
    type Err = String;

    /// Parses `NAME[,KEY=VALUE]...`.
    fn from_str(text: &str) -> Result<ExtraListener, String> {
        let mut parts = text.split(',').map(str::trim);
        let name = word(parts.next().unwrap_or_default(), "_-", "a listener name")?.to_ascii_uppercase();
        let mut listener = ExtraListener {
            protocol: SecurityProtocol::from_name(&name).unwrap_or(SecurityProtocol::Plaintext),
            name,
            host: LOOPBACK.to_owned(),
            port: None,
            advertised_host: None,
            advertised_port: None,
        };
        let parse_host = |text| word(text, "_-.", "a host name or an IPv4 address");
        let parse_port = |text: &str| text.parse::<u16>().map_err(|_| format!("{text:?} is not a port"));
        for part in parts {
            match part.split_once('=') {
                Some(("protocol", name)) => {
                    listener.protocol = SecurityProtocol::from_name(name)
                        .ok_or("the protocol must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")?;
                }
                Some(("host", host)) => listener.host = parse_host(host)?,
                Some(("port", port)) => listener.port = Some(parse_port(port)?),
                Some(("advertise", address)) => {
                    let (host, port) =
                        address.split_once(':').map_or((address, None), |it| (it.0, Some(it.1)));
                    listener.advertised_host = Some(parse_host(host)?);
                    listener.advertised_port = port.map(parse_port).transpose()?;
                }
                _ => return Err(format!("{part:?} is not protocol=, host=, port= or advertise=")),
            }
        }
        Ok(listener)
    }
}

fn word(text: &str, punctuation: &str, what: &str) -> Result<String, String> {
    let is_valid =
        !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || punctuation.contains(it));
    if is_valid { Ok(text.to_owned()) } else { Err(format!("{text:?} is not {what}")) }
}

impl ExtraListener {
    /// The option, for an error message.
    pub(super) fn option(&self) -> String {
        format!("--listener {}", self.name)
    }

    /// The host at which this machine reaches the listener.
    pub(super) fn local_host(&self) -> &str {
        if self.host == EVERY_ADDRESS { LOOPBACK } else { &self.host }
    }

    /// The address that each node advertises, given the port on which each listens.
    pub(super) fn advertised(&self, ports: &[u16]) -> Result<Vec<String>, String> {
        let host = self.advertised_host.as_deref().unwrap_or_else(|| self.local_host());
        let stated = per_node(&self.option(), self.advertised_port.as_slice(), ports.len() as u8)?;
        let address =
            |(stated, port): (u16, &u16)| format!("{host}:{}", if stated == 0 { *port } else { stated });
        Ok(stated.into_iter().zip(ports).map(address).collect())
    }

    /// Adds the listener to the settings of a node.
    pub(super) fn add_to(&self, settings: &mut Props, port: u16, advertised: &str) {
        let name = &self.name;
        let map = "listener.security.protocol.map";
        settings
            .entry(map.to_owned())
            .or_insert_with(|| "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned());
        for (key, item) in [
            ("listeners", format!(",{name}://{}:{port}", self.host)),
            ("advertised.listeners", format!(",{name}://{advertised}")),
            (map, format!(",{name}:{}", self.protocol.name())),
        ] {
            settings.entry(key.to_owned()).or_default().push_str(&item);
        }
        // The users of a secure cluster can log in here too.
        let own_key = |rest| format!("listener.name.{}.{rest}", name.to_ascii_lowercase());
        let logins = settings.iter().filter_map(|(key, value)| {
            Some((own_key(key.strip_prefix("listener.name.sasl_ssl.")?), value.clone()))
        });
        let logins: Vec<_> = logins.collect();
        settings.extend(logins);
    }
}

/// Rejects a name that two listeners would have.
pub(super) fn check_names(args: &TestClusterArgs) -> Result<(), String> {
    let mut names = if args.secure {
        vec!["CONTROLLER", "SASL_SSL", "INTERNAL"]
    } else {
        vec!["CONTROLLER", "PLAINTEXT"]
    };
    for listener in &args.listeners {
        if names.contains(&listener.name.as_str()) {
            return Err(format!("{}: the cluster already has a listener of that name", listener.option()));
        }
        names.push(&listener.name);
    }
    Ok(())
}
