//! Checks that the configured directories are formatted, belong to this node, and are not in use.

use std::io;
use std::path::{Path, PathBuf};

use super::json::CarriedOver;
use super::report::Report;
use crate::cli::start::check_metadata_log;
use crate::config::BrokerConfig;
use crate::config::directories::{DirectoryError, Ensemble, META_PROPERTIES};
use crate::env::Disk;
use crate::env::disk::OpenMode;
use crate::storage::dir::LOCK_FILE;

const CHECK_PATHS: &str = "Check node.id, log.dirs and metadata.log.dir, and that every disk is mounted.";

pub(super) struct Directories {
    /// Those with a valid `meta.properties`.
    pub(super) formatted: Vec<PathBuf>,
    /// True if a process holds the lock of one of them.
    pub(super) is_in_use: bool,
}

pub(super) fn check(disk: &dyn Disk, config: &BrokerConfig, report: &mut Report) -> Directories {
    let mut ensemble = Ensemble::default();
    for dir in config.all_directories() {
        match ensemble.add(disk, &dir) {
            Ok(()) => {}
            Err(error @ DirectoryError::Io { .. }) => {
                let next_step = "Run the check as the user of the node. Remove a failed disk from log.dirs.";
                report.block("UNREADABLE_DIRECTORY", error.to_string(), next_step);
            }
            Err(error) => report.block("FOREIGN_DIRECTORY", error.to_string(), CHECK_PATHS),
        }
    }
    for dir in &ensemble.empty {
        let problem = if disk.exists(dir) { "has no meta.properties" } else { "does not exist" };
        report.block("UNFORMATTED_DIRECTORY", format!("{} {problem}.", dir.display()), CHECK_PATHS);
    }
    let verified = ensemble.verify(config.node_id, None).map_err(Into::into);
    if let Err(error) = verified.and_then(|()| check_metadata_log(disk, config, &ensemble)) {
        report.block("FOREIGN_DIRECTORY", error.to_string(), CHECK_PATHS);
    }
    let formatted: Vec<PathBuf> = ensemble.formatted.keys().cloned().collect();
    if let Some(cluster_id) = ensemble.cluster_id() {
        report.fact("Cluster id", CarriedOver::ClusterId(cluster_id.to_owned()));
        let paths: Vec<String> = formatted.iter().map(|dir| dir.display().to_string()).collect();
        report.fact("Directories", CarriedOver::Directories(paths));
    }
    // Waiting for a held lock takes seconds, so the first one ends the search.
    let is_in_use = formatted.iter().any(|dir| check_lock(disk, dir, report));
    Directories { formatted, is_in_use }
}

/// Returns true if another process holds the lock of `dir`.
fn check_lock(disk: &dyn Disk, dir: &Path, report: &mut Report) -> bool {
    let lock = dir.join(LOCK_FILE);
    // Taking the lock would create its file. A running node has one, so without the file only the permissions are left to check.
    let opened = if disk.exists(&lock) {
        disk.lock(&lock).map(drop)
    } else {
        disk.open(&dir.join(META_PROPERTIES), OpenMode::Write).map(drop)
    };
    let (Err(error), dir) = (opened, dir.display()) else { return false };
    let is_held = error.kind() == io::ErrorKind::WouldBlock;
    if is_held {
        let message = format!("The node is running: another process holds the lock of {dir}.");
        report.block("NODE_RUNNING", message, "Shut the node down gracefully and run the check again.");
    } else {
        let message =
            format!("Cannot open the files of {dir} for writing, so its lock was not tested: {error}.");
        report.block(
            "READ_ONLY_DIRECTORY",
            message,
            "Run the check as the user of the node, who needs write access.",
        );
    }
    is_held
}
