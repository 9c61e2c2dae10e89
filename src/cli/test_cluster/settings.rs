//! The settings and credentials of a test cluster's nodes, and the description that its client receives.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::TestClusterArgs;
use super::listeners::{LOOPBACK, check_names, per_node};
use super::registry_relay::RegistryPorts;
use crate::cli::local_cluster::layout::{Layout, reject_assigned};
use crate::cli::local_cluster::props;
use crate::cli::local_cluster::secure::{ADMIN, Credentials, MECHANISMS};
use crate::cli::start::StartArgs;
use crate::cli::{CliError, Environment, overrides, read_properties, warnings};
use crate::config::{BrokerConfig, ConfigWarning, Layers, Props};
use crate::env::Env;
use crate::types::{CollectBTree, NodeId};

pub(super) const NO_REGISTRY: &str = "this binary was built without the schema registry";

/// What a test cluster adds to the development defaults of `ottla start`. The reference of the command lists them.
const DEFAULTS: &[(&str, &str)] = &[
    // Each partition costs a directory and its syncs at the start.
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    // Retention would otherwise not run in the first 30 s, whatever its interval is.
    ("log.initial.task.delay.ms", "0"),
    // A member learns of a new assignment only through a heartbeat.
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.consumer.heartbeat.interval.ms", "100"),
    ("group.consumer.min.heartbeat.interval.ms", "1"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.share.heartbeat.interval.ms", "100"),
    ("group.share.min.heartbeat.interval.ms", "1"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.heartbeat.interval.ms", "100"),
    ("group.streams.min.heartbeat.interval.ms", "1"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
];

/// Overriding one of these would make the reported addresses wrong.
const ASSIGNED_SETTINGS: &[&str] = &[
    "http.listener",
    "http.security.protocol",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "rest.listener",
    "rest.security.protocol",
    "schema.registry.listener",
    "schema.registry.security.protocol",
];

pub(super) struct NodeSettings {
    pub(super) args: StartArgs,
    pub(super) log_file: PathBuf,
    /// The hosts and ports of the HTTP listener, the REST API, the schema registry and the extra listeners.
    pub(super) other_addresses: Vec<(String, u16)>,
    pub(super) registry: Option<RegistryPorts>,
}

pub(super) struct ClusterSettings {
    pub(super) layout: Layout,
    nodes: Vec<NodeSettings>,
    /// The settings with which a Java client logs in as the super user.
    pub(super) client: Props,
    /// The first line of the output.
    pub(super) description: Value,
}

impl ClusterSettings {
    pub(super) fn new(env: &Env, args: &TestClusterArgs) -> Result<ClusterSettings, CliError> {
        let mut settings = overrides(&args.overrides)?;
        check(&settings, args).map_err(CliError::Other)?;
        raise_heartbeat_intervals(&mut settings);
        let pairs: Vec<_> = settings.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        let mut layout = Layout::new(args.nodes, &pairs).map_err(CliError::Other)?;
        layout.topology.first_id = args.first_node_id;
        let fixed = per_node("--port", &args.ports, args.nodes).map_err(CliError::Other)?;
        apply_fixed(&mut layout.topology.broker_ports, fixed);
        let mut reserve_or_fix = |option: &str, fixed: &[u16]| {
            let mut ports = layout.reserve_ports(args.nodes).map_err(CliError::Other)?;
            apply_fixed(&mut ports, per_node(option, fixed, args.nodes).map_err(CliError::Other)?);
            Ok::<_, CliError>(ports)
        };
        let mut extra = Vec::new();
        for listener in &args.listeners {
            let ports = reserve_or_fix(&listener.option(), listener.port.as_slice())?;
            extra.push((listener, listener.advertised(&ports).map_err(CliError::Other)?, ports));
        }
        let has_registry = cfg!(feature = "schema-registry");
        let registry_ports =
            has_registry.then(|| reserve_or_fix("--registry-port", &args.registry_ports)).transpose()?;
        let mut reserve = || layout.reserve_ports(args.nodes).map_err(CliError::Other);
        let http_ports = reserve()?;
        let rest_ports = reserve()?;
        let node_registry_ports = has_registry.then(&mut reserve).transpose()?;
        let internal_ports = args.secure.then(reserve).transpose()?;

        let credentials = Credentials::in_dir(layout.data_dir());
        let (mut client, mut security) = (Props::new(), Value::Null);
        if args.secure {
            credentials.create(env, &layout.topology)?;
            let password = credentials.password(env)?;
            let owned = |(key, value): (&str, String)| (key.to_owned(), value);
            client = credentials.java(&layout.topology, &password).map(owned).into();
            security = json!({
                "username": ADMIN,
                "password": password,
                "mechanism": MECHANISMS[0],
                "ca_file": credentials.ca_file(),
                "java": client,
                "librdkafka": Props::from(credentials.librdkafka(&layout.topology, &password).map(owned)),
            });
        }

        let address = |port: u16| format!("{LOOPBACK}:{port}");
        let url = |port: u16| format!("{}://{}", if args.secure { "https" } else { "http" }, address(port));
        let (mut nodes, mut described) = (Vec::new(), Vec::new());
        for (index, id) in layout.topology.node_ids().enumerate() {
            let (http, rest) = (http_ports[index], rest_ports[index]);
            let registry = registry_ports.as_ref().zip(node_registry_ports.as_ref());
            let registry = registry
                .map(|(reported, node)| RegistryPorts { reported: reported[index], node: node[index] });
            let start_args = layout.start_args(id, |topology, settings| {
                settings.extend(props(DEFAULTS));
                settings.extend(props(&[
                    ("http.listener", &address(http)),
                    ("http.listener.fallback", "false"),
                    ("rest.listener", &address(rest)),
                    ("rest.listener.fallback", "false"),
                    ("schema.registry.listener", &registry.map(|it| address(it.node)).unwrap_or_default()),
                    ("schema.registry.listener.fallback", "false"),
                ]));
                if let Some(ports) = &internal_ports {
                    credentials.secure(settings, id, topology, ports[index]);
                }
                for (listener, advertised, ports) in &extra {
                    listener.add_to(settings, ports[index], &advertised[index]);
                }
            });
            let start_args = start_args.map_err(CliError::Other)?;
            if args.secure {
                let mut stated = overrides(&start_args.overrides)?;
                stated.insert("log.dirs".to_owned(), layout.node_dir(id).to_string_lossy().into_owned());
                let environment: Environment = super::nodes::environment()
                    .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)))
                    .collect_btree();
                let layers = Layers::new(read_properties(env, None, stated, &environment)?);
                credentials.format_node(env, &BrokerConfig::new(&layers)?, &layout.cluster_id)?;
            }
            let log_file = layout.node_dir(id).with_extension("log");
            let listeners: Props = extra
                .iter()
                .map(|(it, advertised, _)| (it.name.clone(), advertised[index].clone()))
                .collect_btree();
            described.push(json!({
                "id": id,
                "address": layout.topology.address(id),
                "listeners": listeners,
                "schema_registry_url": registry.map(|it| url(it.reported)),
                "rest_url": url(rest),
                "http_url": url(http),
                "log_file": log_file.to_string_lossy(),
            }));
            let own = registry.map(|it| it.node).into_iter().chain([http, rest]).map(|port| (LOOPBACK, port));
            let all = own.chain(extra.iter().map(|(it, _, ports)| (it.local_host(), ports[index])));
            let other_addresses = all.map(|(host, port)| (host.to_owned(), port)).collect();
            nodes.push(NodeSettings { args: start_args, log_file, other_addresses, registry });
        }
        let listeners: Props =
            extra.iter().map(|(it, advertised, _)| (it.name.clone(), advertised.join(","))).collect_btree();
        let description = json!({
            "bootstrap_servers": layout.topology.bootstrap_servers(),
            "listeners": listeners,
            "schema_registry_url": described[0]["schema_registry_url"],
            "schema_registry_urls": registry_ports.map(|ports| Vec::from_iter(ports.into_iter().map(url)).join(",")),
            "rest_url": described[0]["rest_url"],
            "cluster_id": layout.cluster_id,
            "data_dir": layout.data_dir().to_string_lossy(),
            "nodes": described,
            "security": security,
        });
        Ok(ClusterSettings { layout, nodes, client, description })
    }

    /// The node must exist.
    pub(super) fn node(&self, id: NodeId) -> &NodeSettings {
        &self.nodes[self.layout.topology.index(id)]
    }
}

/// A node would not start with the short default interval if the test sets a higher minimum.
fn raise_heartbeat_intervals(settings: &mut Props) {
    for (key, default) in DEFAULTS {
        let Some(kind) = key.strip_suffix(".heartbeat.interval.ms") else { continue };
        let minimum = settings.get(&format!("{kind}.min.heartbeat.interval.ms"));
        let minimum = minimum.and_then(|it| it.trim().parse::<i32>().ok());
        if let Some(minimum) = minimum.filter(|it| default.parse().is_ok_and(|default| *it > default)) {
            settings.entry((*key).to_owned()).or_insert(minimum.to_string());
        }
    }
}

/// A fixed port of 0 leaves the free one.
fn apply_fixed(ports: &mut [u16], fixed: Vec<u16>) {
    ports.iter_mut().zip(fixed).filter(|(_, fixed)| *fixed != 0).for_each(|(port, fixed)| *port = fixed);
}

/// Rejects the settings that a node would accept, but with which the cluster is never ready or the test is not what it seems.
fn check(settings: &Props, args: &TestClusterArgs) -> Result<(), String> {
    reject_assigned(settings, ASSIGNED_SETTINGS)?;
    check_names(args)?;
    if !args.registry_ports.is_empty() && !cfg!(feature = "schema-registry") {
        return Err(format!("--registry-port: {NO_REGISTRY}"));
    }
    if args.secure {
        // The nodes themselves are super users.
        reject_assigned(settings, &["super.users"])?;
    }
    // A node only logs a warning, and a test that passes does not show its log.
    for warning in warnings(settings) {
        if let ConfigWarning::Unknown { key, intended } = warning
            && !args.allow_unknown_settings
        {
            let hint = intended.map(|it| format!(" Did you mean {it}?")).unwrap_or_default();
            return Err(format!("Unknown configuration {key}.{hint}"));
        }
    }
    for key in ["offsets.topic.replication.factor", "transaction.state.log.replication.factor"] {
        let replicas = settings.get(key).and_then(|value| value.trim().parse::<i64>().ok());
        if let Some(replicas) = replicas.filter(|replicas| *replicas > args.nodes.into()) {
            return Err(format!("{key}={replicas} exceeds the number of nodes, which is {}", args.nodes));
        }
    }
    Ok(())
}
