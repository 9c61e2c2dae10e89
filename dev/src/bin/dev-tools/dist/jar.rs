//! The jar with the binary of one architecture. The release workflow runs the same script with both binaries.

use std::path::{Path, PathBuf};

use super::Fallible;
use super::architecture::architecture_of;
use super::staging::Staging;
use crate::install::command;
use crate::process::quietly;

pub(super) fn build(binary: &Path, notices: &str, out: &Path) -> Fallible<PathBuf> {
    let staging = Staging::new(out.join("jar"))?;
    staging.write("THIRD-PARTY-NOTICES", notices.as_bytes(), 0o644)?;
    let mut pack = command("sh", &["packaging/java/pack.sh"]);
    pack.arg(out).arg("--notices").arg(staging.0.join("THIRD-PARTY-NOTICES"));
    pack.arg(format!("{}={}", architecture_of(binary)?.linux, binary.display()));
    Ok(PathBuf::from(quietly(pack)?.trim_end()))
}
