//! `ottla dev-cluster`: a cluster of several nodes on this machine, each a process of its own, for trying and testing.
//!
//! Every node has a `server.properties` of its own in the cluster's directory, written once and then left as it is; so a
//! single node can be killed, and started again by `ottla start --config`, while the others run.

use std::path::{Path, PathBuf};
use std::process::{ExitCode, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::Child;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::local_cluster::process::{send_signal, start_command};
use super::local_cluster::secure::Credentials;
use super::local_cluster::{NODES_MAX, Topology, props};
use super::start::{CHANGE_LISTENERS, CONSOLE_LINE, REGISTRY_LINE, REST_LINE, first_in_use};
use super::{CliError, Environment, overrides, read_config, say};
use crate::schema::message_text;
use crate::config::{Props, file, rest, schema_registry};
use crate::config::directories::{DirectoryError, MetaProperties};
use crate::config::property::split_list;
use crate::env::Env;
use crate::env::disk::replace_secret_file;
use crate::node::READY_LINE;
use crate::types::uuid_to_base64;

/// The most controllers, which is what Kafka's users run at most.
const CONTROLLERS_MAX: u16 = 5;
/// The setting that says how many nodes a cluster was made with, and at which ports.
const VOTERS: &str = "controller.quorum.voters";
/// The HTTP port of the first node.
const HTTP_PORT: u16 = 9404;
/// The start of the last line of a node that cannot bind a port or set up a listener, each with its words in this command's error.
const START_FAILURES: [(&str, &str); 2] = [
    ("ottla: cannot listen on ", "cannot listen on"),
    ("ottla: invalid configuration of ", "has an invalid configuration of"),
];
/// Lines of the nodes that wait to be printed.
const LINES_MAX: usize = 256;

/// What may be said to `ottla dev-cluster`.
#[derive(Args, Clone, Debug)]
pub(super) struct DevClusterArgs {
    /// The number of nodes
    #[arg(short, long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    nodes: u16,
    /// The client port of the first node; the other nodes and the controllers use the following ports
    #[arg(short, long, default_value_t = 9092)]
    port: u16,
    /// The directory for the configuration and the data of all nodes
    #[arg(short, long, value_name = "DIR", default_value = "ottla-cluster")]
    data_dir: PathBuf,
    /// A setting for every node that has no configuration file yet
    #[arg(short, long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// Use TLS, SCRAM and ACLs: create a CA, certificates and an admin user, and print the client settings
    #[arg(long)]
    secure: bool,
    /// Write the configuration files without starting the nodes
    #[arg(long)]
    prepare: bool,
    /// The log filter, such as debug or info,ottla::storage=trace; also $OTTLA_LOG
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
}

/// One node of the cluster.
#[derive(Clone, Debug)]
struct Member {
    id: u16,
    port: u16,
    config: PathBuf,
    data: PathBuf,
}

/// Writes what is missing and runs the nodes until all have ended or this process is told to stop.
pub(super) fn run(env: &Env, args: &DevClusterArgs) -> Result<ExitCode, CliError> {
    let members = prepare(env, args)?;
    if args.prepare {
        members.iter().for_each(|member| println!("{}", member.config.display()));
        if args.secure {
            // Scripts read the paths from stdout.
            eprintln!("{}", Credentials::in_dir(&args.data_dir).instructions(&topology(args)));
        }
        return Ok(ExitCode::SUCCESS);
    }
    let cluster_id = cluster_id(env, &members)?;
    runtime()?.block_on(supervise(&members, &cluster_id, args))
}

fn runtime() -> Result<Runtime, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|e| CliError::Other(format!("cannot start: {e}")))
}

/// Runs before a new cluster's files record its ports, so that another `--port` is all that the user needs.
fn check_ports(env: &Env, args: &DevClusterArgs) -> Result<(), CliError> {
    let Topology { broker_ports, controller_ports, .. } = topology(args);
    match runtime()?.block_on(first_in_use(env, "127.0.0.1", &[broker_ports, controller_ports].concat())) {
        Some(port) => Err(CliError::Other(format!(
            "Port {port} is in use. Stop the process that uses it, or pass another --port"
        ))),
        None => Ok(()),
    }
}

/// Writes the files of the nodes that have none.
fn prepare(env: &Env, args: &DevClusterArgs) -> Result<Vec<Member>, CliError> {
    let ports = args.nodes * if args.secure { 3 } else { 2 };
    let last = args.port.checked_add(ports - 1);
    if args.port == 0 || last.is_none() {
        let why = format!(
            "Invalid value {} for option --port: the cluster needs {ports} consecutive ports",
            args.port
        );
        return Err(CliError::Other(why));
    }
    let dir = &args.data_dir;
    let members: Vec<Member> = (1..=args.nodes)
        .map(|id| Member {
            id,
            port: args.port + id - 1,
            config: dir.join(format!("node-{id}.properties")),
            data: dir.join(format!("node-{id}")),
        })
        .collect();
    let is_new = !members.iter().any(|member| env.disk.exists(&member.config));
    let absolute = std::path::absolute(dir).unwrap_or_else(|_| dir.clone());
    // log.dirs is a list, so a comma would split the path into two directories.
    if is_new && absolute.to_str().is_none_or(|path| path.contains(',')) {
        return Err(CliError::Other(format!(
            "Invalid value {} for option --data-dir: use a UTF-8 path without commas",
            absolute.display()
        )));
    }
    if is_new && !args.prepare && !overrides(&args.overrides)?.contains_key("listeners") {
        check_ports(env, args)?;
    }
    env.disk.create_dir_all(dir).map_err(|e| DirectoryError::io("Cannot create", dir, e))?;
    let credentials = Credentials::in_dir(dir);
    let is_secure = credentials.exist(env);
    if is_secure != args.secure && !is_new {
        let with = if is_secure { "with" } else { "without" };
        let why = format!(
            "The cluster in {} was created {with} --secure: run it {with} --secure, or use another --data-dir",
            dir.display()
        );
        return Err(CliError::Other(why));
    }
    if args.secure && !is_secure {
        credentials.create(env, &topology(args))?;
    }
    for member in &members {
        let mut props = properties(args, member);
        if args.secure {
            credentials.secure(&mut props, member.id.into(), &topology(args), member.port + 2 * args.nodes);
        }
        if env.disk.metadata(&member.config).is_ok() {
            let there =
                file::read(&*env.disk, &member.config).map_err(|error| CliError::Other(error.to_string()))?;
            if there.get(VOTERS) != props.get(VOTERS) {
                let why = format!(
                    "The cluster in {} was created with another --nodes or --port: pass the same values, or use another --data-dir",
                    dir.display()
                );
                return Err(CliError::Other(why));
            }
            check_not_moved(env, member, &there)?;
            for (key, value) in overrides(&args.overrides)? {
                if there.get(&key).map(|stored| stored.trim()) != Some(value.trim()) {
                    // The value may be a password.
                    eprintln!(
                        "ottla: Ignoring --override {}: {} already exists. Change the setting in that file",
                        crate::telemetry::text::escaped(&key),
                        member.config.display()
                    );
                }
            }
            continue;
        }
        props.extend(overrides(&args.overrides)?);
        let text = file::write(&props, "", &super::format::java_date(env.clock.now()));
        // An override may be a password.
        replace_secret_file(&*env.disk, &member.config, text.as_bytes())
            .map_err(|e| DirectoryError::io("Cannot write", &member.config, e))?;
    }
    if args.secure {
        let cluster_id = cluster_id(env, &members)?;
        for member in &members {
            let (config, _) = read_config(env, &member.config, &Environment::new())?;
            credentials.format_node(env, &config, &cluster_id)?;
        }
    }
    Ok(members)
}

/// Fails if the node's file does not name the data directory beside it. The paths in the file are absolute, so a copied cluster
/// would change the data of the original, and a moved one would start empty.
fn check_not_moved(env: &Env, member: &Member, stored: &Props) -> Result<(), CliError> {
    let (Ok(data), Some(dirs)) = (env.disk.canonicalize(&member.data), stored.get("log.dirs")) else {
        return Ok(());
    };
    let is_in_data =
        |dir: &String| env.disk.canonicalize(Path::new(dir)).is_ok_and(|dir| dir.starts_with(&data));
    // A directory with another name is the user's own choice, not the former location of this one.
    let name = member.data.file_name();
    let list = split_list(dirs);
    if list.iter().any(is_in_data) || list.iter().all(|dir| Path::new(dir).file_name() != name) {
        return Ok(());
    }
    Err(CliError::Other(format!(
        "{} has log.dirs={dirs}, not {}. If the cluster was copied or moved, correct the paths in each node's file. Otherwise move the unused directory away",
        member.config.display(),
        data.display()
    )))
}

/// The first nodes are controllers as well, an odd number of them: an even one survives no more losses.
fn controllers(nodes: u16) -> u16 {
    let most = nodes.min(CONTROLLERS_MAX);
    if most.is_multiple_of(2) { most - 1 } else { most }
}

fn topology(args: &DevClusterArgs) -> Topology {
    Topology {
        host: "localhost",
        first_id: 1,
        broker_ports: (0..args.nodes).map(|index| args.port + index).collect(),
        controller_ports: (0..controllers(args.nodes)).map(|index| args.port + args.nodes + index).collect(),
    }
}

fn properties(args: &DevClusterArgs, member: &Member) -> Props {
    let nodes = args.nodes;
    let absolute = std::path::absolute(&member.data).unwrap_or_else(|_| member.data.clone());
    let data = absolute.to_string_lossy().into_owned();
    // An HTTP listener must not take a port that another node is about to bind.
    let http_port = |first: u16| {
        let overlaps = args.port < first + nodes && first.saturating_sub(args.port) < 3 * nodes;
        if overlaps { 0 } else { first + member.id - 1 }
    };
    let http = format!("127.0.0.1:{}", http_port(HTTP_PORT));
    let mut settings = topology(args).settings(member.id.into());
    settings.extend(props(&[
        ("http.listener", &http),
        ("http.listener.fallback", "true"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"),
        ("log.dirs", &data),
    ]));
    schema_registry::listen_on_loopback(&mut settings, http_port(schema_registry::DEFAULT_PORT));
    // The registry has one port for each node, so the REST API's default port is free only with a single node.
    rest::listen_on_loopback(&mut settings, http_port(schema_registry::DEFAULT_PORT + nodes));
    settings
}

/// The cluster that a node with data belongs to, or a fresh one.
fn cluster_id(env: &Env, members: &[Member]) -> Result<String, CliError> {
    for member in members {
        if let Some(meta) = MetaProperties::read(&*env.disk, &member.data)? {
            return Ok(meta.cluster_id);
        }
    }
    Ok(uuid_to_base64(env.seeds.rng().kafka_uuid()))
}

fn start(member: &Member, cluster_id: &str, args: &DevClusterArgs) -> Result<Child, CliError> {
    let failed = |e: std::io::Error| CliError::Other(format!("cannot start node {}: {e}", member.id));
    let mut command = start_command(cluster_id, Signal::TERM).map_err(failed)?;
    command.arg("--config").arg(&member.config);
    if let Some(filter) = &args.log {
        command.args(["--log", filter]);
    }
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(failed)
}

async fn supervise(
    members: &[Member],
    cluster_id: &str,
    args: &DevClusterArgs,
) -> Result<ExitCode, CliError> {
    let signals = |kind| signal(kind).map_err(|e| CliError::Other(format!("cannot wait for signals: {e}")));
    let mut terminate = signals(SignalKind::terminate())?;
    let mut interrupt = signals(SignalKind::interrupt())?;
    let version = env!("CARGO_PKG_VERSION");
    say(&format!("ottla {version}, a cluster of {} nodes, id {cluster_id}", members.len()));
    let (lines, mut printed) = mpsc::channel::<(u16, Arc<str>)>(LINES_MAX);
    let mut nodes = JoinSet::new();
    let stops = watch::Sender::new(());
    let has_failed = Arc::new(AtomicBool::new(false));
    let mut pids = Vec::new();
    for member in members {
        let mut child = start(member, cluster_id, args)?;
        let pid = child.id().unwrap_or_default();
        say(&format!("  node {}  pid {pid}  {}", member.id, place(member)));
        pids.push(format!("node {} is {pid}", member.id));
        if let Some(out) = child.stdout.take() {
            nodes.spawn(forward(member.id, out, lines.clone()));
        }
        if let Some(err) = child.stderr.take() {
            nodes.spawn(forward(member.id, err, lines.clone()));
        }
        let (id, lines, mut stop) = (member.id, lines.clone(), stops.subscribe());
        let has_failed = Arc::clone(&has_failed);
        nodes.spawn(async move {
            let ended = loop {
                tokio::select! {
                    biased;
                    ended = child.wait() => break ended,
                    Ok(()) = stop.changed() => send_signal(&child, Signal::TERM),
                }
            };
            if !ended.as_ref().is_ok_and(ExitStatus::success) {
                has_failed.store(true, Ordering::Relaxed);
            }
            let ended = match ended {
                Ok(status) => format!("node {id} exited: {status}"),
                Err(e) => format!("cannot wait for node {id}: {e}"),
            };
            drop(lines.send((id, ended.into())).await);
        });
    }
    drop(lines);
    let (mut serving, mut addresses) = (0, Vec::new());
    let mut is_stopping = false;
    let mut start_failure: Option<String> = None;
    loop {
        tokio::select! {
            biased;
            _ = terminate.recv() => {
                is_stopping = true;
                stops.send_replace(());
            }
            // From a terminal it goes to the nodes as well.
            _ = interrupt.recv() => {
                is_stopping = true;
                stops.send_replace(());
            }
            line = printed.recv() => {
                let Some((id, line)) = line else { break };
                say(&format!("[{id}] {line}"));
                let failure = START_FAILURES.iter().find_map(|(start, words)| Some((words, line.strip_prefix(start)?)));
                if let Some((words, cause)) = failure.filter(|_| start_failure.is_none()) {
                    let cause = cause.replace(CHANGE_LISTENERS, "create a cluster with another --port and --data-dir");
                    start_failure = Some(format!("Node {id} {words} {cause}"));
                    // The cluster would never be complete.
                    stops.send_replace(());
                }
                for start in [REGISTRY_LINE, REST_LINE, CONSOLE_LINE] {
                    if let Some(rest) = message_text::after(&line, start).filter(|_| id == 1) {
                        // The name of the logger follows the address, or a quote in the JSON log format.
                        addresses.extend(rest.split([' ', '"']).next().map(|url| format!("{start}{url}")));
                    }
                }
                let is_ready = message_text::after(&line, READY_LINE).is_some();
                serving += usize::from(is_ready);
                if serving == members.len() && is_ready {
                    if args.secure {
                        say(&Credentials::in_dir(&args.data_dir).instructions(&topology(args)));
                    }
                    addresses.iter().for_each(|line| say(line));
                    // The nodes' logs have scrolled the first lines off the screen.
                    say(&format!("Process ids: {}", pids.join(", ")));
                    say(&format!("The cluster serves: --bootstrap-server {}", topology(args).bootstrap_servers()));
                }
            }
        }
    }
    if let Some(why) = start_failure {
        return Err(CliError::Other(why));
    }
    if has_failed.load(Ordering::Relaxed) && !is_stopping {
        let why = "No node is running any more. The last lines of each node have the cause";
        return Err(CliError::Other(why.to_owned()));
    }
    Ok(ExitCode::SUCCESS)
}

fn place(member: &Member) -> String {
    format!("localhost:{}  ottla start --config {}", member.port, shown(&member.config))
}

fn shown(path: &Path) -> String {
    path.display().to_string()
}

/// Hands lines on. A line that is not UTF-8 ends it, as does a node that closes its end.
async fn forward(id: u16, from: impl AsyncRead + Unpin, lines: mpsc::Sender<(u16, Arc<str>)>) {
    let mut from = BufReader::new(from).lines();
    while let Ok(Some(line)) = from.next_line().await {
        if lines.send((id, line.into())).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controllers_are_an_odd_number_of_the_nodes() {
        let of: Vec<u16> = (1..=NODES_MAX.into()).map(controllers).collect();
        assert_eq!(of, [1, 1, 3, 3, 5, 5, 5, 5, 5]);
    }

    #[test]
    fn every_node_gets_a_file_that_a_node_accepts_and_keeps_it() {
        let dir = tempfile::tempdir().unwrap();
        let args = DevClusterArgs {
            nodes: 4,
            port: 19092,
            data_dir: dir.path().join("c"),
            overrides: vec!["num.partitions=7".to_owned()],
            secure: false,
            prepare: true,
            log: None,
        };
        let env = Env::os();
        let members = prepare(&env, &args).unwrap();
        let mut roles = Vec::new();
        for member in &members {
            let (config, _) = read_config(&env, &member.config, &Environment::new()).unwrap();
            roles.push((config.node_id, config.is_controller, config.num_partitions));
            assert_eq!(config.controller_quorum_voters.len(), 3);
            assert_eq!((config.default_replication_factor, config.min_insync_replicas), (3, 2));
        }
        assert_eq!(roles, [(1, true, 7), (2, true, 7), (3, true, 7), (4, false, 7)]);
        for other in
            [DevClusterArgs { nodes: 3, ..args.clone() }, DevClusterArgs { port: 29092, ..args.clone() }]
        {
            let refused = prepare(&env, &other).expect_err("another cluster").to_string();
            assert!(refused.contains("another --nodes or --port"), "{refused}");
        }
        let again = DevClusterArgs { overrides: vec!["num.partitions=8".to_owned()], ..args };
        prepare(&env, &again).unwrap();
        let (config, _) = read_config(&env, &members[0].config, &Environment::new()).unwrap();
        assert_eq!(config.num_partitions, 7);
    }

    #[test]
    fn the_rest_ports_follow_those_of_the_registry_and_avoid_the_kafka_ports() {
        let rest_ports = |nodes: u16, port: u16| {
            let args = DevClusterArgs {
                nodes,
                port,
                data_dir: PathBuf::new(),
                overrides: Vec::new(),
                secure: false,
                prepare: true,
                log: None,
            };
            let rest_port = |id| {
                let member = Member { id, port: port + id - 1, config: PathBuf::new(), data: "data".into() };
                properties(&args, &member)[rest::LISTENER_KEY].strip_prefix("127.0.0.1:").unwrap().parse().unwrap()
            };
            (1..=nodes).map(rest_port).collect::<Vec<u16>>()
        };
        assert_eq!(rest_ports(1, 9092), [rest::DEFAULT_PORT]);
        assert_eq!(rest_ports(3, 9092), [8084, 8085, 8086]);
        assert_eq!(rest_ports(3, 8086), [0, 0, 0]);
        assert_eq!(rest_ports(3, 8087), [8084, 8085, 8086]);
    }

    /// CVE-2023-24619: the password is in no output, and only the owner can read the files with secrets.
    #[test]
    fn a_secure_cluster_keeps_its_secrets_private_and_unchanged() {
        use std::os::unix::fs::PermissionsExt as _;

        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().join("c");
        let args = DevClusterArgs {
            nodes: 2,
            port: 19092,
            data_dir,
            overrides: Vec::new(),
            secure: true,
            prepare: true,
            log: None,
        };
        let env = Env::os();
        prepare(&env, &args).unwrap();
        let secrets = [
            "admin.password",
            "admin.properties",
            "admin-librdkafka.properties",
            "ca.key",
            "node-1.pem",
            "node-2.pem",
        ];
        let read = |name| std::fs::read_to_string(args.data_dir.join(name)).unwrap();
        for name in secrets {
            assert_eq!(
                args.data_dir.join(name).metadata().unwrap().permissions().mode() & 0o777,
                0o600,
                "{name}"
            );
        }
        let before = secrets.map(read);
        assert!(!Credentials::in_dir(&args.data_dir).instructions(&topology(&args)).contains(&before[0]));
        assert!(!read("node-2.properties").contains("PLAINTEXT"));
        prepare(&env, &args).unwrap();
        assert_eq!(secrets.map(read), before);
        let error =
            prepare(&env, &DevClusterArgs { secure: false, ..args.clone() }).expect_err("it would be open");
        assert!(error.to_string().contains("run it with --secure"), "{error}");
    }
}
