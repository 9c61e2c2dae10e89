//! `ottla docker-start`: a node as Kafka's container image starts one, from `KAFKA_…` variables.
//!
//! The same as `/etc/kafka/docker/run` in Kafka's image, and done when the program is called by that name. Settings come from,
//! the later wins: `/mnt/shared/config/server.properties` if it is mounted; the environment, where `KAFKA_NODE_ID` means
//! `node.id` (`__` stands for `_` and `___` for `-`); `KEY=VALUE` arguments, which are variables too. If none of them says which node of
//! which cluster this is, the rest is as in the image's own single node on localhost:9092. Directories are formatted at the first start,
//! for `CLUSTER_ID`.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;

use super::{CliError, Environment, docker_secrets, read_properties, start};
use crate::config::{Props, Setup};
use crate::env::Env;

/// What the image is asked for by name.
pub(super) const CALLED: &str = "/etc/kafka/docker/run";
/// Where a configuration may be mounted.
const MOUNTED: &str = "/mnt/shared/config/server.properties";
/// The cluster that a node belongs to if nothing is said, as in Kafka's image.
const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
/// Beginnings of variables that state settings; the first that fits counts. The longer one is that of another known image.
const PREFIXES: [&str; 2] = ["KAFKA_CFG_", "KAFKA_"];
/// Variables that are for the image's scripts and for Java.
const NO_SETTINGS: [&str; 12] = [
    "KAFKA_VERSION",
    "KAFKA_HEAP_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_KRAFT_CLUSTER_ID",
];
/// Settings of a node that somebody has configured: one of them at least.
const WHOSE_NODE: [&str; 6] = [
    "process.roles",
    "node.id",
    "broker.id",
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
    "zookeeper.connect",
];
/// What the image does if nothing is stated. In Kafka's image none of it counts beside anything that is, and a container that is
/// only told its advertised.listeners does not start.
const DEFAULTS: [(&str, &str); 16] = [
    ("process.roles", "broker,controller"),
    ("node.id", "1"),
    ("controller.quorum.voters", "1@localhost:9093"),
    ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
    ("advertised.listeners", "PLAINTEXT://localhost:9092"),
    ("inter.broker.listener.name", "PLAINTEXT"),
    ("controller.listener.names", "CONTROLLER"),
    // `log.dirs` would win over a `log.dir` that somebody states.
    ("log.dir", "/tmp/kraft-combined-logs"),
    ("num.partitions", "1"),
    ("num.recovery.threads.per.data.dir", "2"),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("log.retention.hours", "168"),
];

/// What may be said to `ottla docker-start`.
#[derive(Args, Clone, Debug, Default)]
pub struct DockerStartArgs {
    /// Variables that win over the environment, as KAFKA_NODE_ID=2
    #[arg(value_name = "KEY=VALUE")]
    pub variables: Vec<String>,
}

/// Runs a node until it is told to stop.
pub(super) fn run(
    env: &Env,
    args: &DockerStartArgs,
    environment: &Environment,
) -> Result<ExitCode, CliError> {
    let environment = with_arguments(args, environment)?;
    super::logging::init(None, &environment, Arc::clone(&env.clock)).map_err(CliError::Other)?;
    start::run_node(env, &prepare(env, &environment, Path::new(MOUNTED))?)
}

fn with_arguments(args: &DockerStartArgs, environment: &Environment) -> Result<Environment, CliError> {
    let mut environment = environment.clone();
    for text in &args.variables {
        let (key, value) = text.split_once('=').ok_or_else(|| {
            CliError::Other(format!("Invalid argument {}: it is KEY=VALUE", super::without_value(text)))
        })?;
        environment.insert(key.to_owned(), value.to_owned());
    }
    Ok(environment)
}

/// Everything a node needs, from the environment and from the file that may be mounted at `mounted`.
pub fn prepare(env: &Env, environment: &Environment, mounted: &Path) -> Result<Setup, CliError> {
    let mut stated = stated(environment)?;
    docker_secrets::expand(&*env.disk, Path::new(docker_secrets::DIRECTORY), &mut stated)?;
    let file = env.disk.metadata(mounted).is_ok().then_some(mounted);
    let is_configured = file.is_some() || WHOSE_NODE.iter().any(|key| stated.contains_key(*key));
    let mut all = match is_configured {
        true => Props::new(),
        false => DEFAULTS.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
    };
    let stated = read_properties(env, file, stated, environment)?;
    all.extend(stated.clone());
    if !is_configured {
        start::advertise_here(&mut all, &stated);
    }
    complete(&mut all);
    let cluster_id = ["CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];
    let cluster_id = cluster_id.iter().filter_map(|name| environment.get(*name)).map(|id| id.trim());
    let cluster_id = cluster_id.into_iter().find(|id| !id.is_empty()).unwrap_or(CLUSTER_ID);
    start::assemble(env, all.clone(), &all, Some(cluster_id), environment)
}

/// The settings that the environment states.
fn stated(environment: &Environment) -> Result<Props, CliError> {
    let mut stated = Props::new();
    // The environment is ordered, and so KAFKA_CFG_X comes before KAFKA_X, which wins.
    let variables = environment.iter().filter(|(name, _)| !NO_SETTINGS.contains(&name.as_str()));
    for (name, value) in variables {
        if let Some(rest) = PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix)) {
            stated.insert(key_of(rest), value.clone());
        }
    }
    // The image takes an empty variable for one that is not set, where it looks at them itself.
    stated.retain(|key, value| !key.ends_with("listeners") || !value.trim().is_empty());
    let is_controller_only = stated.get("process.roles").is_some_and(|roles| roles.trim() == "controller");
    if is_controller_only && stated.contains_key("advertised.listeners") {
        return Err(CliError::Other(
            "KAFKA_ADVERTISED_LISTENERS is not for a node that is a controller only".to_owned(),
        ));
    }
    Ok(stated)
}

/// `NODE_ID` is `node.id`; of underscores two stand for one, and three for a hyphen.
fn key_of(name: &str) -> String {
    let mut key = String::new();
    let mut rest = name;
    while let Some(at) = rest.find('_') {
        key.push_str(&rest[..at]);
        rest = &rest[at..];
        let count = rest.len() - rest.trim_start_matches('_').len();
        let (separator, taken) = match count {
            1 => ('.', 1),
            2 => ('_', 2),
            _ => ('-', 3),
        };
        key.push(separator);
        rest = &rest[taken..];
    }
    key.push_str(rest);
    key.to_lowercase()
}

/// Listeners follow from what is advertised, where only that is stated: on every address.
fn complete(all: &mut Props) {
    let derived = match (all.get("listeners"), all.get("advertised.listeners")) {
        (None, Some(advertised)) => advertised.split(',').map(on_every_address).collect::<Vec<_>>().join(","),
        _ => return,
    };
    all.insert("listeners".to_owned(), derived);
}

/// `PLAINTEXT://broker-1:9092` as `PLAINTEXT://0.0.0.0:9092`.
fn on_every_address(listener: &str) -> String {
    let parts = listener.split_once("://").and_then(|(name, address)| {
        let (_, port) = address.rsplit_once(':')?;
        Some(format!("{}://0.0.0.0:{port}", name.trim()))
    });
    // What cannot be read is left for the check of the configuration to name.
    parts.unwrap_or_else(|| listener.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(pairs: &[(&str, &str)]) -> Environment {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn names_of_variables_are_those_of_settings() {
        for (name, key) in [
            ("NODE_ID", "node.id"),
            ("LISTENER_NAME_TC-0_SSL_KEY__PASSWORD", "listener.name.tc-0.ssl.key_password"),
            ("A___B__C_D", "a-b_c.d"),
            ("PLAIN", "plain"),
        ] {
            assert_eq!(key_of(name), key);
        }
        let stated = stated(&environment(&[
            ("KAFKA_HEAP_OPTS", "-Xmx1G"),
            ("KAFKA_CFG_NODE_ID", "7"),
            ("KAFKA_CFG_NUM_PARTITIONS", "3"),
            ("KAFKA_NODE_ID", "8"),
            ("PATH", "/bin"),
        ]));
        let stated = stated.expect("settings");
        let expected = [("node.id", "8"), ("num.partitions", "3")];
        assert_eq!(stated, expected.map(|(k, v)| (k.to_owned(), v.to_owned())).into());
    }

    #[test]
    fn a_container_is_what_its_environment_says() {
        let (env, dir) = (Env::os(), tempfile::tempdir().expect("a directory"));
        let data = dir.path().join("data").display().to_string();
        let none = dir.path().join("none");
        let pairs = [
            ("KAFKA_NODE_ID", "2"),
            ("KAFKA_PROCESS_ROLES", "broker,controller"),
            ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://broker-2:9092"),
            ("KAFKA_LISTENERS", "PLAINTEXT://:9092,CONTROLLER://:9093"),
            ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
            ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@broker-1:9093,2@broker-2:9093,3@broker-3:9093"),
            ("KAFKA_LOG_DIRS", data.as_str()),
        ];
        let setup = prepare(&env, &environment(&pairs), &none).expect("a node");
        assert_eq!((setup.config.node_id, setup.cluster_id.as_str()), (2, CLUSTER_ID));
        assert!(setup.warnings.is_empty(), "{:?}", setup.warnings);
        assert_eq!(setup.config.offsets_topic_replication_factor, 3, "the image's own settings do not count");
        // Started again, and with a file beside the environment, which wins.
        let mounted = dir.path().join("server.properties");
        let text = b"num.partitions=5\nnode.id=9\n";
        crate::env::disk::replace_file(&*env.disk, &mounted, text).expect("written");
        let again = prepare(&env, &environment(&pairs), &mounted).expect("the same node");
        assert_eq!((again.config.num_partitions, again.config.node_id), (5, 2));
        assert_eq!(again.log_directories, setup.log_directories);

        let mut other = environment(&pairs);
        other.insert("CLUSTER_ID".to_owned(), "AAAAAAAAQACAAAAAAAAAAQ".to_owned());
        let refused = prepare(&env, &other, &none).map(|_| ()).expect_err("another cluster");
        assert!(refused.to_string().contains("cluster.id"), "{refused}");
    }

    #[test]
    fn a_single_node_is_told_no_more_than_what_is_to_be_different() {
        let (env, dir) = (Env::os(), tempfile::tempdir().expect("a directory"));
        let (data, none) = (dir.path().join("data").display().to_string(), dir.path().join("none"));
        let mut pairs = vec![
            ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://my-host:19092"),
            ("KAFKA_LOG_DIRS", data.as_str()),
        ];
        let setup = prepare(&env, &environment(&pairs), &none).expect("a node");
        assert_eq!(setup.config.advertised_listeners[0].to_string(), "PLAINTEXT://my-host:19092");
        assert_eq!((setup.config.node_id, setup.config.offsets_topic_replication_factor), (1, 1));
        let listeners =
            [("KAFKA_LISTENERS", "PLAINTEXT://:19092,CONTROLLER://:9093"), ("KAFKA_LOG_DIRS", data.as_str())];
        let setup = prepare(&env, &environment(&listeners), &none).expect("a node");
        assert_eq!(setup.config.advertised_listeners[0].to_string(), "PLAINTEXT://localhost:19092");
        let other = dir.path().join("other").display().to_string();
        let setup = prepare(&env, &environment(&[("KAFKA_LOG_DIR", other.as_str())]), &none).expect("a node");
        // Not below /tmp, which goes with the container.
        assert_eq!(setup.log_directories[0].path, Path::new(&other));
        // One of several would be a cluster of its own.
        pairs.push(("KAFKA_NODE_ID", "2"));
        let refused = prepare(&env, &environment(&pairs), &none).map(|_| ()).expect_err("half a node");
        assert!(refused.to_string().contains("process.roles"), "{refused}");
    }

    #[test]
    fn variables_may_refer_to_what_stands_elsewhere() {
        let (env, dir) = (Env::os(), tempfile::tempdir().expect("a directory"));
        let data = dir.path().join("data").display().to_string();
        let pairs = [
            ("KAFKA_CONFIG_PROVIDERS", "env"),
            (
                "KAFKA_CONFIG_PROVIDERS_ENV_CLASS",
                "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
            ),
            ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://${env:POD_NAME}:9092"),
            ("KAFKA_LOG_DIRS", data.as_str()),
            ("POD_NAME", "broker-1"),
        ];
        let setup = prepare(&env, &environment(&pairs), &dir.path().join("none")).expect("a node");
        assert_eq!(setup.config.advertised_listeners[0].to_string(), "PLAINTEXT://broker-1:9092");
    }

    /// The nodes of the compose file, each by its environment.
    fn composed() -> Vec<Environment> {
        let (mut common, mut nodes) = (Environment::new(), Vec::<Environment>::new());
        for line in include_str!("../../docker/compose.yaml").lines() {
            let Some((key, value)) = line.trim().split_once(": ") else { continue };
            if key == "KAFKA_NODE_ID" {
                nodes.push(common.clone());
            }
            if key == "CLUSTER_ID" || key.starts_with("KAFKA_") {
                nodes.last_mut().unwrap_or(&mut common).insert(key.to_owned(), value.to_owned());
            }
        }
        nodes
    }

    #[test]
    fn the_nodes_of_the_compose_file_are_a_cluster() {
        let (env, dir) = (Env::os(), tempfile::tempdir().expect("a directory"));
        let mut ids = Vec::new();
        for mut node in composed() {
            let data = dir.path().join(&node["KAFKA_NODE_ID"]).display().to_string();
            let inside = node.insert("KAFKA_LOG_DIRS".to_owned(), data);
            assert!(inside.is_some_and(|path| path.starts_with("/var/lib/ottla/")), "it is on the volume");
            let setup = prepare(&env, &node, &dir.path().join("none")).expect("a node");
            assert!(setup.warnings.is_empty(), "{:?}", setup.warnings);
            assert_eq!(setup.cluster_id, node["CLUSTER_ID"]);
            let config = &setup.config;
            let voter = config.controller_quorum_voters.iter().find(|voter| voter.id == config.node_id);
            let listener = config.controller_listeners.first();
            assert_eq!(voter.map(|voter| voter.port), listener.map(|listener| listener.port));
            assert_eq!((config.default_replication_factor, config.min_insync_replicas), (3, 2));
            ids.push(config.node_id);
        }
        assert_eq!(ids, [1, 2, 3]);
    }

    #[test]
    fn the_image_is_made_once_of_all_that_is_compiled() {
        let composed = include_str!("../../docker/compose.yaml");
        assert_eq!(composed.matches("build:").count(), 1, "two services may not export one image");
        assert!(composed.contains("\nname: ottla\n"), "else it is named after the directory");
        let compiler = concat!("FROM rust:", env!("CARGO_PKG_RUST_VERSION"), "-alpine ");
        assert!(include_str!("../../docker/Dockerfile").contains(compiler), "not {compiler}");
        let let_in: Vec<&str> = include_str!("../../.dockerignore").lines().collect();
        for path in include_str!("../../Cargo.toml").split("path = \"").skip(1) {
            let top = path.split(['/', '"']).next().unwrap_or_default();
            assert!(let_in.contains(&format!("!{top}").as_str()), "{top} is not in .dockerignore");
        }
    }

    #[test]
    fn the_image_has_the_directories_that_volumes_are_mounted_at() {
        // A new volume belongs to whom the image's directory does, or to root where it has none.
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("docker/rootfs");
        for dir in ["var/lib/ottla", "var/lib/kafka/data"] {
            assert!(Env::os().disk.exists(&root.join(dir).join(".keep")), "{dir}");
        }
        // OpenShift runs every container as a user of its own, in group 0. So does `docker run --user 2000`.
        // Any user writes in /tmp, and in a file system that is mounted there: it is root's, and gets the directory's mode.
        for copied in ["--chown=1000:0 --chmod=775 docker/rootfs/ /", "--chmod=1777 docker/for-all/ /"] {
            let is_copied = |line: &str| line.strip_prefix("COPY ") == Some(copied);
            assert!(include_str!("../../docker/Dockerfile").lines().any(is_copied), "{copied}");
        }
        assert!(Env::os().disk.exists(&root.with_file_name("for-all/tmp/.keep")));
    }

    #[test]
    fn listeners_follow_from_what_is_advertised_and_controllers_advertise_nothing() {
        let mut all: Props = [("advertised.listeners".to_owned(), "A://[::1]:1, B://b:2".to_owned())].into();
        complete(&mut all);
        assert_eq!(all["listeners"], "A://0.0.0.0:1,B://0.0.0.0:2");
        let pairs = [("KAFKA_PROCESS_ROLES", "controller"), ("KAFKA_ADVERTISED_LISTENERS", "A://a:1")];
        assert!(stated(&environment(&pairs)).is_err());
        let empty = [("KAFKA_PROCESS_ROLES", "controller"), ("KAFKA_ADVERTISED_LISTENERS", "")];
        assert_eq!(stated(&environment(&empty)).expect("settings").len(), 1);
        let args = DockerStartArgs { variables: vec!["KAFKA_NODE_ID=4".to_owned()] };
        let with = with_arguments(&args, &environment(&[("KAFKA_NODE_ID", "3")])).expect("variables");
        assert_eq!(with["KAFKA_NODE_ID"], "4");
    }
}
