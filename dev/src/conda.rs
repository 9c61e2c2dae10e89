//! Installs pinned packages from conda-forge under `target/compat`.

use std::fs;
use std::path::{Path, PathBuf};

use crate::install::{command, compat};
use crate::process::{found, quietly};

/// Returns the directory of one version of a package.
pub(crate) fn prefix(package: &str, version: &str) -> PathBuf {
    compat().join(format!("{package}-{version}"))
}

/// Installs a package with micromamba, unless it is already installed. Returns its [`prefix`].
pub(crate) fn install(package: &str, version: &str, options: &[&str]) -> Result<PathBuf, String> {
    let dir = prefix(package, version);
    let stamp = dir.join("installed.stamp");
    if !stamp.exists() {
        create(&dir, &format!("{package}=={version}"), options)?;
        fs::write(&stamp, "").map_err(|e| format!("{}: {e}", stamp.display()))?;
    }
    Ok(dir)
}

/// Replaces `dir` with an environment that holds the package `spec`.
pub(crate) fn create(dir: &Path, spec: &str, options: &[&str]) -> Result<(), String> {
    if !found("micromamba") {
        return Err(format!("install micromamba, which fetches {spec} from conda-forge"));
    }
    // micromamba rejects a directory that an interrupted installation left behind.
    let _ = fs::remove_dir_all(dir);
    let mut create = command("micromamba", &["create", "--yes", "--quiet", "--override-channels"]);
    create.args(options).args(["--channel", "conda-forge", "--prefix"]).arg(dir).arg(spec);
    quietly(create).map(drop)
}
