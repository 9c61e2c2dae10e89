//! The Debian package.

use std::fs;
use std::path::{Path, PathBuf};

use super::architecture::architecture_of;
use super::staging::Staging;
use super::{CONFIG, FILES, Fallible, VERSION};
use crate::install::command;
use crate::process::{quietly, root};

/// Returns the description of the `ottla` package.
fn description() -> Fallible<String> {
    let manifest = fs::read_to_string(root().join("Cargo.toml"))?;
    let quoted = manifest.lines().find_map(|line| line.strip_prefix("description = "));
    Ok(quoted.ok_or("Cargo.toml has no description")?.trim_matches('"').to_owned())
}

pub(super) fn build(binary: &Path, notices: &str, out: &Path) -> Fallible<PathBuf> {
    // In Debian's ordering a pre-release sorts before the release only with a tilde.
    let (version, architecture) = (VERSION.replace('-', "~"), architecture_of(binary)?.debian);
    let name = format!("ottla_{version}_{architecture}");
    let staging = Staging::new(out.join(&name))?;
    staging.copy(binary, "usr/bin/ottla", 0o755)?;
    staging.write_manuals("usr/share")?;
    staging.write("usr/share/doc/ottla/THIRD-PARTY-NOTICES", notices.as_bytes(), 0o644)?;
    for (from, _, to) in FILES {
        staging.copy(&root().join(from), to, 0o644)?;
    }
    for script in ["postinst", "prerm", "postrm"] {
        staging.copy(&root().join("packaging/debian").join(script), &format!("DEBIAN/{script}"), 0o755)?;
    }
    let control = format!(
        "Package: ottla\nVersion: {version}\nArchitecture: {architecture}\nMaintainer: The ottla project\n\
         Installed-Size: {}\nDepends: passwd\nSection: net\nPriority: optional\nDescription: Kafka server\n {}.\n",
        fs::metadata(binary)?.len().div_ceil(1024),
        description()?,
    );
    staging.write("DEBIAN/control", control.as_bytes(), 0o644)?;
    staging.write("DEBIAN/conffiles", format!("/{CONFIG}\n").as_bytes(), 0o644)?;
    let archive = out.join(format!("{name}.deb"));
    // Ubuntu's default compression, zstd, cannot be read by Debian 11.
    let mut build = command("dpkg-deb", &["--root-owner-group", "-Zxz", "--build"]);
    build.arg(&staging.0).arg(&archive);
    quietly(build)?;
    Ok(archive)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dist::fixtures::{assert_listed, executable};

    #[test]
    #[ignore = "needs dpkg-deb; `cargo dev test --full` runs this test where it is installed"]
    fn the_debian_package_has_what_its_unit_starts() {
        let dir = tempfile::tempdir().unwrap();
        let archive = build(&executable(dir.path(), 1), "notices", dir.path()).unwrap();
        let archive = archive.to_str().unwrap();
        let dpkg = |args: &[&str]| quietly(command("dpkg-deb", args)).unwrap();
        let listing = dpkg(&["--contents", archive]);
        assert_listed(&listing, "-rw-r--r-- root/root", "./usr/lib/systemd/system/ottla.service");
        assert_listed(&listing, "-rw-r--r-- root/root", "./usr/share/doc/ottla/THIRD-PARTY-NOTICES");
        let unit = fs::read_to_string(root().join("packaging/ottla.service")).unwrap();
        let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
        let (binary, config) = start.split_once(" start --config ").unwrap();
        assert_listed(&listing, "-rwxr-xr-x root/root", &format!(" .{binary}"));
        assert_listed(&listing, "-rw-r--r-- root/root", &format!(" .{config}"));
        assert_eq!(dpkg(&["--info", archive, "conffiles"]).trim(), config);
        assert_eq!(dpkg(&["--field", archive, "Architecture"]).trim(), "arm64");
    }
}
