//! The Python wheel. `packaging/python/hatch_build.py` reads the variables that are set here.

use std::fs;
use std::path::{Path, PathBuf};

use super::Fallible;
use super::architecture::architecture_of;
use super::staging::Staging;
use crate::install::command;
use crate::process::{quietly, root};

pub(super) fn build(binary: &Path, notices: &str, out: &Path) -> Fallible<PathBuf> {
    let staging = Staging::new(out.join("wheel"))?;
    staging.write("THIRD-PARTY-NOTICES", notices.as_bytes(), 0o644)?;
    // The wheel's name has a normalised version and platform tags, so it is read from an otherwise empty directory.
    let wheels = staging.0.join("wheels");
    let mut pip = command("python3", &["-m", "pip", "wheel", "--no-deps", "--wheel-dir"]);
    pip.arg(&wheels).arg(root());
    pip.env("OTTLA_WHEEL_BIN", binary).env("OTTLA_WHEEL_STATIC", architecture_of(binary)?.linux);
    pip.env("OTTLA_WHEEL_NOTICES", staging.0.join("THIRD-PARTY-NOTICES"));
    quietly(pip)?;
    let built = fs::read_dir(wheels)?.next().ok_or("pip built no wheel")??;
    let wheel = out.join(built.file_name());
    fs::rename(built.path(), &wheel)?;
    Ok(wheel)
}
