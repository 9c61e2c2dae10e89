//! The addresses of a node in a container: the listener that commands in the same container use, and where the console is.
//!
//! The node records its listeners in a file, because `docker exec` does not see the variables that a start script has exported.

use std::net::IpAddr;
use std::path::Path;

use super::Environment;
use super::docker_start::IMAGE_HTTP_LISTENER;
use super::docker_variables::non_blank;
use crate::admin::Address;
use crate::config::endpoint::SecurityProtocol;
use crate::config::{BrokerConfig, Endpoint, Props, file};
use crate::env::Disk;
use crate::env::disk::replace_file;

/// The file maps security protocols to bootstrap addresses. The second path is for a read-only root file system.
const LISTENER_FILES: [&str; 2] = ["/run/ottla/listeners.properties", "/dev/shm/ottla-listeners.properties"];
const DEFAULT_PORT: u16 = 9092;

fn is_in_image(environment: &Environment) -> bool {
    environment.contains_key(IMAGE_HTTP_LISTENER)
}

/// Records the listeners for [`set_default_server`]. Does nothing outside the image.
pub(super) fn record_listeners(disk: &dyn Disk, environment: &Environment, config: &BrokerConfig) {
    if !is_in_image(environment) {
        return;
    }
    let text =
        file::write(&bootstrap_servers(config), "The default servers of commands in this container", "");
    if !LISTENER_FILES.into_iter().any(|path| replace_file(disk, Path::new(path), text.as_bytes()).is_ok()) {
        let paths = LISTENER_FILES.join(" or ");
        tracing::warn!("Cannot write {paths}, so commands in this container need --bootstrap-server");
    }
}

/// Points client properties that name no server at the container's own node.
pub(super) fn set_default_server(disk: &dyn Disk, environment: &Environment, client: &mut Props) {
    if !is_in_image(environment) || client.contains_key("bootstrap.servers") {
        return;
    }
    let recorded = LISTENER_FILES.into_iter().find_map(|path| file::read(disk, Path::new(path)).ok());
    let wanted = client.get("security.protocol").map(|name| name.trim().to_ascii_uppercase());
    // PLAINTEXT sorts first. If the node has only secured listeners, setting the protocol makes the error name the missing credentials.
    let mut servers = recorded.unwrap_or_default().into_iter();
    if let Some((protocol, server)) = servers.find(|(name, _)| wanted.as_ref().is_none_or(|it| it == name)) {
        client.insert("security.protocol".to_owned(), protocol);
        client.insert("bootstrap.servers".to_owned(), server);
    }
}

/// The best listener of each security protocol. A client continues at the addresses that all brokers advertise for that listener, and
/// those that are meant for the host do not work in a container.
fn bootstrap_servers(config: &BrokerConfig) -> Props {
    let inter_broker =
        config.advertised_listeners.iter().find(|it| it.listener == config.inter_broker_listener_name);
    let mut candidates = Vec::new();
    for bound in config.broker_listeners.iter().filter(|it| it.port != 0) {
        let Some(advertised) = config.advertised_listeners.iter().find(|it| it.listener == bound.listener)
        else {
            continue;
        };
        let host = advertised.host.as_deref().unwrap_or("localhost");
        let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let is_mapped = advertised.port != bound.port;
        let is_internal = !is_mapped && inter_broker.is_some_and(|it| it.host == advertised.host);
        // The inter-broker listener may not accept a client's credentials.
        let is_for_credentials = bound.protocol != SecurityProtocol::Plaintext
            && bound.port == DEFAULT_PORT
            && (!is_loopback || (config.is_alone() && !is_mapped));
        let preference =
            [is_for_credentials, is_internal, !is_mapped, !is_loopback, bound.port == DEFAULT_PORT];
        candidates.push((preference, bound.protocol.name(), local_address(bound, advertised).to_string()));
    }
    candidates.sort();
    let mut servers = Props::new();
    for (_, protocol, server) in candidates {
        servers.insert(protocol.to_owned(), server);
    }
    servers
}

fn local_address(bound: &Endpoint, advertised: &Endpoint) -> Address {
    // A certificate is issued for the advertised name.
    let has_tls = matches!(bound.protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl);
    let endpoint = if has_tls { advertised } else { bound };
    let host = endpoint.host.as_deref().filter(|host| !matches!(*host, "0.0.0.0" | "::"));
    Address { host: host.unwrap_or("localhost").to_owned(), port: endpoint.port }
}

/// From where a browser reaches the console.
#[derive(Default)]
pub(super) enum ConsoleLocation {
    /// The node does not run in the image.
    #[default]
    Host,
    /// A container cannot find out whether or where its port is published.
    Container,
    /// The address in `OTTLA_CONSOLE_URL`.
    Published(String),
}

impl ConsoleLocation {
    pub(super) fn new(environment: &Environment) -> ConsoleLocation {
        match non_blank(environment, "OTTLA_CONSOLE_URL") {
            Some(url) => ConsoleLocation::Published(url.to_owned()),
            None if is_in_image(environment) => ConsoleLocation::Container,
            None => ConsoleLocation::Host,
        }
    }

    /// The text to log for a console whose listener is at `url`.
    pub(super) fn describe(&self, url: &str) -> String {
        match self {
            ConsoleLocation::Host => url.to_owned(),
            ConsoleLocation::Container => format!(
                "{url} inside the container. From the host, it needs that port published on 127.0.0.1 and, if the cluster has no \
                 authentication, KAFKA_HTTP_CONSOLE_ALLOW_REMOTE=true"
            ),
            ConsoleLocation::Published(published) => published.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Layers;
    use crate::config::test_props::props;

    #[test]
    fn commands_use_a_listener_that_works_inside_the_container() {
        for (protocol, external, expected) in [
            ("PLAINTEXT", "localhost:9092", "localhost:19092"),
            ("PLAINTEXT", "public.example:9092", "localhost:19092"),
            ("PLAINTEXT", "node-1:30092", "localhost:19092"),
            ("PLAINTEXT", "node-1:9092", "localhost:9092"),
            ("SSL", "localhost:9092", "node-1:19092"),
            ("SSL", "public.example:9092", "public.example:9092"),
        ] {
            let advertised = format!("IN://node-1:19092,OUT://{external}");
            let map = format!("IN:{protocol},OUT:{protocol},CONTROLLER:PLAINTEXT");
            let layers = Layers::new(props(&[
                ("process.roles", "broker"),
                ("node.id", "1"),
                ("controller.quorum.voters", "2@node-2:9093"),
                ("controller.listener.names", "CONTROLLER"),
                ("inter.broker.listener.name", "IN"),
                ("listeners", "IN://0.0.0.0:19092,OUT://:9092"),
                ("advertised.listeners", advertised.as_str()),
                ("listener.security.protocol.map", map.as_str()),
            ]));
            let config = BrokerConfig::new(&layers).expect("a configuration");
            assert_eq!(bootstrap_servers(&config), props(&[(protocol, expected)]), "{advertised}");
        }
    }
}
