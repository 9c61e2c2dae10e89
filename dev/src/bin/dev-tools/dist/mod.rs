//! `cargo dev dist`: a tarball, a Debian package, a wheel and a jar of one statically linked binary, in `target/dist`.

mod architecture;
mod debian;
#[cfg(test)]
mod fixtures;
mod jar;
mod staging;
mod tarball;
mod wheel;

use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use self::staging::Staging;
use crate::install::{command, need};
use crate::musl;
use crate::process::{quietly, target};

type Fallible<T> = Result<T, Box<dyn Error>>;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CONFIG: &str = "etc/ottla/server.properties";

/// The files beside the binary: the path in the checkout, in the tarball, and in the Debian package.
const FILES: [(&str, &str, &str); 4] = [
    ("LICENSE", "LICENSE", "usr/share/doc/ottla/copyright"),
    ("README.md", "README.md", "usr/share/doc/ottla/README.md"),
    ("packaging/server.properties", "config/server.properties", CONFIG),
    ("packaging/ottla.service", "systemd/ottla.service", "usr/lib/systemd/system/ottla.service"),
];

/// Options of `cargo dev dist`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Packages this statically linked binary instead of building one
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Returns true if every archive was written.
pub(crate) fn run(args: &Args) -> bool {
    match write_archives(args) {
        Ok(archives) => {
            for archive in archives {
                println!("{}", archive.display());
            }
            true
        }
        Err(why) => {
            println!("{why}");
            false
        }
    }
}

fn write_archives(args: &Args) -> Fallible<Vec<PathBuf>> {
    need(&["dpkg-deb", "musl-gcc"], &["dpkg", "musl-tools"])?;
    need(&["python3", "pip3"], &["python3-pip"])?;
    need(&["javac", "mvn"], &["default-jdk-headless", "maven"])?;
    let notices = quietly(command("sh", &["packaging/third-party-notices.sh"]))?;
    // The packing tools run in other directories.
    let binary = std::path::absolute(args.binary.clone().map_or_else(musl::build, Ok)?)?;
    let out = target().join("dist");
    let mut archives =
        vec![tarball::build(&binary, &notices, &out)?, debian::build(&binary, &notices, &out)?];
    // A server needs its symbols for backtraces and profiles. The packages for tests are downloaded often, so they omit them.
    let staging = Staging::new(out.join("stripped"))?;
    let stripped = strip(&binary, &staging.0)?;
    archives.extend([wheel::build(&stripped, &notices, &out)?, jar::build(&stripped, &notices, &out)?]);
    write_checksums(&archives, &out)?;
    Ok(archives)
}

fn strip(binary: &Path, directory: &Path) -> Fallible<PathBuf> {
    fs::create_dir_all(directory)?;
    let stripped = directory.join("ottla");
    let mut strip = command("strip", &["-o"]);
    strip.arg(&stripped).arg(binary);
    quietly(strip)?;
    Ok(stripped)
}

/// Writes `SHA256SUMS` beside the archives, in the format of `sha256sum --check`.
fn write_checksums(archives: &[PathBuf], out: &Path) -> Fallible<()> {
    let mut sums = String::new();
    for archive in archives {
        for byte in Sha256::digest(fs::read(archive)?) {
            write!(sums, "{byte:02x}")?;
        }
        writeln!(sums, "  {}", archive.strip_prefix(out)?.display())?;
    }
    Ok(fs::write(out.join("SHA256SUMS"), sums)?)
}

#[cfg(test)]
mod tests {
    use super::fixtures::executable;
    use super::*;

    #[test]
    fn sha256sum_accepts_the_checksums() {
        let dir = tempfile::tempdir().unwrap();
        write_checksums(&[executable(dir.path(), 1)], dir.path()).unwrap();
        let checked = command("sha256sum", &["-c", "SHA256SUMS"]).current_dir(&dir).output().unwrap();
        assert!(checked.status.success(), "{checked:?}");
    }
}
