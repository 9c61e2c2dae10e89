//! Decides whether variables override a `server.properties` that is mounted where `bitnami/kafka` expects it.
//!
//! That image uses such a file alone, but release 0.2.0 applies the variables. A node that may depend on them keeps them all: without
//! one for retention, for example, it would delete records. A marker in the log directories identifies the nodes that use the file alone.

use std::path::Path;

use super::docker_variables::{self, non_blank};
use super::docker_volumes::may_have_data;
use super::{Environment, docker_bitnami, docker_volumes};
use crate::config::broker::security_check::has_authorizer;
use crate::config::{Props, Setup, file};
use crate::env::Disk;
use crate::env::disk::{read_file, replace_file};

/// Lists the variables that were given as arguments, separated by spaces. They override every file.
pub(super) const ARGUMENT_NAMES: &str = "OTTLA_ARGUMENT_NAMES";
/// The comment with which `docker-configure` passes its decision on to `docker-start`.
pub(super) const FILE_ONLY_COMMENT: &str = "Generated from a mounted file that variables do not override";
const MARKER: &str = ".ottla-file-only";
/// A file describes a node if it has a property of each group.
const REQUIRED: [&[&str]; 5] = [
    &["process.roles"],
    &["node.id", "broker.id"],
    &["listeners"],
    &["controller.listener.names"],
    &["controller.quorum.voters", "controller.quorum.bootstrap.servers"],
];

/// True if the file was picked up from one of Bitnami's directories.
pub(super) fn is_bitnami_file(environment: &Environment, path: &Path) -> bool {
    non_blank(environment, "OTTLA_CONFIG_FILE").is_none()
        && docker_bitnami::CONFIG_DIRS.iter().any(|dir| path.starts_with(dir))
}

/// A configuration file, which need not exist.
pub(super) struct MountedFile<'a> {
    pub(super) path: &'a Path,
    /// `None` if the file is missing, unreadable or malformed.
    pub(super) props: Option<Props>,
    /// True if `docker-configure` generated the file without the variables.
    pub(super) is_file_only_copy: bool,
}

impl<'a> MountedFile<'a> {
    pub(super) fn read(disk: &dyn Disk, path: &'a Path) -> MountedFile<'a> {
        let content = read_file(disk, path, file::FILE_BYTES_MAX).ok();
        let props = content.as_ref().and_then(|bytes| file::parse(bytes).ok());
        let is_file_only_copy =
            content.is_some_and(|bytes| String::from_utf8_lossy(&bytes).contains(FILE_ONLY_COMMENT));
        MountedFile { path, props, is_file_only_copy }
    }
}

/// True if the node has started with the file alone before. A configuration is `None` if it is invalid.
pub(super) fn stays_file_only(disk: &dyn Disk, merged: Option<&Props>, alone: Option<&Props>) -> bool {
    // On a shared volume, the marker in the file's directories may be that of another node.
    let has_unmarked_data = merged.is_some_and(|props| may_have_data(disk, props) && !is_marked(disk, props));
    !has_unmarked_data && alone.is_some_and(|props| is_marked(disk, props))
}

/// Why the variables in `replaced` override the file, if they do. `alone` is `None` if the file is invalid without them.
pub(super) fn reason_to_override(
    disk: &dyn Disk,
    replaced: &Environment,
    in_file: &Props,
    merged: &Props,
    alone: Option<&Props>,
    may_join_cluster: bool,
) -> Option<&'static str> {
    let variables = docker_variables::properties(replaced, &mut Vec::new()).unwrap_or_default();
    let is_same = alone == Some(merged);
    let alone = alone.unwrap_or(in_file);
    if complete_the_file(&variables, in_file) {
        Some("the file alone does not describe a node")
    } else if !is_same && may_have_data(disk, merged) {
        Some("the existing data may depend on them")
    } else if changes_security(disk, merged, alone) {
        Some("they configure TLS, SASL or the authorizer")
    } else if may_join_cluster && !may_have_data(disk, alone) && changes_durability(merged, alone) {
        Some("the data of the cluster that this node joins may depend on them")
    } else {
        None
    }
}

/// Splits the environment into the variables that the file replaces, and the rest. Bitnami's image has no HTTP listener, so the
/// variables for it are among the rest.
pub(super) fn split(environment: &Environment) -> (Environment, Environment) {
    let arguments = non_blank(environment, ARGUMENT_NAMES).unwrap_or_default();
    environment.clone().into_iter().partition(|(name, _)| {
        let setting = name.trim_start_matches("KAFKA_").trim_start_matches("CFG_");
        docker_variables::is_property(name)
            && !setting.trim_start_matches("LISTENER_NAME_").starts_with("HTTP_")
            && !arguments.split(' ').any(|argument| argument == name.as_str())
    })
}

/// True if `variables` set something that a node needs and that `in_file` lacks.
fn complete_the_file(variables: &Props, in_file: &Props) -> bool {
    let has = |props: &Props, keys: &[&str]| keys.iter().any(|key| props.contains_key(*key));
    REQUIRED.into_iter().any(|keys| has(variables, keys) && !has(in_file, keys))
}

/// True if `merged` uses TLS, SASL or an authorizer, and configures it differently from `alone`.
fn changes_security(disk: &dyn Disk, merged: &Props, alone: &Props) -> bool {
    let changes = |parts: &[&str]| changes_any(merged, alone, parts);
    let environment = Environment::new();
    let inputs = docker_bitnami::Inputs { disk, environment: &environment, props: merged };
    (inputs.has_secured_listener() && changes(&["listener", "ssl.", "sasl.", "security.", "reauth"]))
        || (has_authorizer(merged)
            && changes(&["authorizer.", "super.users", "allow.everyone.", "principal."]))
}

/// True if `merged` differs from `alone` in the node's identity, or in where and how long it keeps records. A node on a replaced volume
/// becomes a leader again, and its followers then delete what its retention deletes.
fn changes_durability(merged: &Props, alone: &Props) -> bool {
    let parts = [
        "node.id",
        "broker.id",
        "process.roles",
        "quorum.voters",
        "quorum.bootstrap.",
        "log.dir",
        "retention.",
        "log.clean",
        "remote.log.",
        "min.insync.",
        "min.isr",
        "unclean.",
        "replication.factor",
        "durability",
        "log.flush.",
        "topic.deletion.",
        "delete.topic.",
        "timestamp.type",
    ];
    changes_any(merged, alone, &parts)
}

/// True if `merged` changes a key that contains one of `parts`. Advertised addresses affect neither security nor data.
fn changes_any(merged: &Props, alone: &Props, parts: &[&str]) -> bool {
    merged.iter().any(|(key, value)| {
        key != "advertised.listeners"
            && alone.get(key) != Some(value)
            && parts.iter().any(|part| key.contains(*part))
    })
}

/// True if the node in the directories of `props` has started with the file alone.
fn is_marked(disk: &dyn Disk, props: &Props) -> bool {
    docker_volumes::directories(props).iter().any(|dir| disk.exists(&dir.join(MARKER)))
}

/// Records that the node uses the file alone. A full disk must not stop the start, so a failure is a warning.
pub(super) fn mark(disk: &dyn Disk, setup: &mut Setup) {
    for dir in setup.log_directories.iter().chain([&setup.metadata_directory]) {
        let path = dir.path.join(MARKER);
        if !disk.exists(&path)
            && let Err(error) =
                replace_file(disk, &path, b"Variables do not override the mounted server.properties.\n")
        {
            setup.warnings.push(format!(
                "Cannot write {}: {error}. Variables may override the mounted server.properties at the next start.",
                path.display()
            ));
        }
    }
}
