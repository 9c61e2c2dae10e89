//! The tarball.

use std::path::{Path, PathBuf};

use super::architecture::architecture_of;
use super::staging::Staging;
use super::{FILES, Fallible, VERSION};
use crate::install::command;
use crate::process::{quietly, root};

pub(super) fn build(binary: &Path, notices: &str, out: &Path) -> Fallible<PathBuf> {
    let name = format!("ottla-{VERSION}-{}-linux", architecture_of(binary)?.linux);
    let staging = Staging::new(out.join(&name))?;
    staging.copy(binary, "bin/ottla", 0o755)?;
    staging.write_manuals("share")?;
    staging.write("THIRD-PARTY-NOTICES", notices.as_bytes(), 0o644)?;
    for (from, to, _) in FILES {
        staging.copy(&root().join(from), to, 0o644)?;
    }
    let archive = out.join(format!("{name}.tar.gz"));
    let mut tar = command("tar", &["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "-czf"]);
    tar.arg(&archive).arg("-C").arg(out).arg(name);
    quietly(tar)?;
    Ok(archive)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dist::fixtures::{assert_listed, executable};

    #[test]
    fn the_tarball_has_the_binary_and_a_configuration() {
        let dir = tempfile::tempdir().unwrap();
        let archive = build(&executable(dir.path(), 1), "notices", dir.path()).unwrap();
        let listing = quietly(command("tar", &["-tvzf", &archive.to_string_lossy()])).unwrap();
        assert_listed(&listing, "-rwxr-xr-x 0/0", &format!(" ottla-{VERSION}-aarch64-linux/bin/ottla"));
        assert_listed(&listing, "-rw-r--r-- 0/0", "/config/server.properties");
        assert_listed(&listing, "-rw-r--r-- 0/0", "/THIRD-PARTY-NOTICES");
        for manual in ["man/man1/ottla.1", "man/man1/ottla-topics-create.1", "zsh/vendor-completions/_ottla"]
        {
            assert_listed(&listing, "-rw-r--r-- 0/0", &format!("/share/{manual}"));
        }
    }
}
