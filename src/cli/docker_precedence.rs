//! Decides whether variables override a `server.properties` that is mounted where `bitnami/kafka` expects it.
//!
//! That image uses such a file alone, but release 0.2.0 applies the variables. A node that may depend on them keeps them all: without
//! one for retention, for example, it would delete records. A marker in the log directories identifies the nodes that use the file alone.

use std::path::Path;

use super::docker_variables::{self, non_blank};
use super::{Environment, docker_bitnami, docker_volumes};
use crate::config::{Props, Setup};
use crate::env::Disk;
use crate::env::disk::replace_file;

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

/// True if `docker-configure` generated the file without the variables.
pub(super) fn is_file_only_copy(disk: &dyn Disk, path: &Path) -> bool {
    docker_bitnami::read_text(disk, path, "the configuration")
        .is_ok_and(|text| text.contains(FILE_ONLY_COMMENT))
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
pub(super) fn complete_the_file(variables: &Props, in_file: &Props) -> bool {
    let has = |props: &Props, keys: &[&str]| keys.iter().any(|key| props.contains_key(*key));
    REQUIRED.into_iter().any(|keys| has(variables, keys) && !has(in_file, keys))
}

/// True if `merged` uses TLS, SASL or an authorizer, and configures it differently from `alone`.
pub(super) fn changes_security(disk: &dyn Disk, merged: &Props, alone: &Props) -> bool {
    let changes = |parts: &[&str]| {
        merged.iter().any(|(key, value)| {
            key != "advertised.listeners"
                && alone.get(key) != Some(value)
                && parts.iter().any(|part| key.contains(*part))
        })
    };
    let environment = Environment::new();
    let inputs = docker_bitnami::Inputs { disk, environment: &environment, props: merged };
    let has_authorizer = merged.get("authorizer.class.name").is_some_and(|name| !name.trim().is_empty());
    (inputs.has_secured_listener() && changes(&["listener", "ssl.", "sasl.", "security.", "reauth"]))
        || (has_authorizer && changes(&["authorizer.", "super.users", "allow.everyone.", "principal."]))
}

/// True if `merged` differs from `alone` in the node's identity, or in where and how long it keeps records. A node on a replaced volume
/// becomes a leader again, and its followers then delete what its retention deletes.
pub(super) fn changes_durability(merged: &Props, alone: &Props) -> bool {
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
    merged
        .iter()
        .any(|(key, value)| alone.get(key) != Some(value) && parts.iter().any(|part| key.contains(*part)))
}

/// True if the node in the directories of `props` has started with the file alone.
pub(super) fn is_marked(disk: &dyn Disk, props: &Props) -> bool {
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
