//! `cargo dev dist`: a tarball and a Debian package of a statically linked binary, in `target/dist`.

use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use clap_complete::Shell;
use sha2::{Digest as _, Sha256};

use crate::install::{command, need};
use crate::musl;
use crate::process::{quietly, root, target};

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

/// Returns true if both archives were written.
pub(crate) fn run(args: &Args) -> bool {
    let written = || -> Fallible<[PathBuf; 2]> {
        need(&["dpkg-deb", "musl-gcc"], &["dpkg", "musl-tools"])?;
        let notices = quietly(command("sh", &["packaging/third-party-notices.sh"]))?;
        let binary = args.binary.clone().map_or_else(musl::build, Ok)?;
        let out = target().join("dist");
        let archives = [tarball(&binary, &notices, &out)?, debian_package(&binary, &notices, &out)?];
        write_checksums(&archives, &out)?;
        Ok(archives)
    };
    match written() {
        Ok([tarball, package]) => println!("{}\n{}", tarball.display(), package.display()),
        Err(why) => {
            println!("{why}");
            return false;
        }
    }
    true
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

/// A CPU architecture, as Linux and Debian name it.
#[derive(Debug, PartialEq, Eq)]
struct Architecture {
    linux: &'static str,
    debian: &'static str,
}

/// Reads the architecture of a binary. Rejects a dynamically linked one, because the package declares no libraries.
fn architecture_of(binary: &Path) -> Fallible<Architecture> {
    const PT_INTERP: u64 = 3;
    let rejected = |why: &str| format!("{}: {why}", binary.display());
    let elf = fs::read(binary).map_err(|e| rejected(&e.to_string()))?;
    let field = |at: u64, len: usize| {
        let bytes = usize::try_from(at).ok().and_then(|at| elf.get(at..)?.get(..len));
        let bytes = bytes.filter(|_| elf.starts_with(b"\x7fELF\x02\x01"));
        let bytes = bytes.ok_or_else(|| rejected("not a 64-bit little-endian ELF file"))?;
        Ok::<u64, String>(bytes.iter().rev().fold(0, |value, byte| (value << 8) | u64::from(*byte)))
    };
    let (machine, headers, header_bytes, count) =
        (field(18, 2)?, field(32, 8)?, field(54, 2)?, field(56, 2)?);
    for header in 0..count {
        if field(headers.saturating_add(header * header_bytes), 4)? == PT_INTERP {
            return Err(rejected("dynamically linked; a static binary is needed").into());
        }
    }
    match machine {
        62 => Ok(Architecture { linux: "x86_64", debian: "amd64" }),
        183 => Ok(Architecture { linux: "aarch64", debian: "arm64" }),
        _ => Err(rejected("built for neither x86-64 nor AArch64").into()),
    }
}

/// A directory whose content goes into an archive, with modes that do not depend on the umask.
struct Staging(PathBuf);

impl Staging {
    fn new(dir: PathBuf) -> Fallible<Staging> {
        if dir.exists() {
            fs::remove_dir_all(&dir)?;
        }
        Ok(Staging(dir))
    }

    fn write(&self, name: &str, content: &[u8], mode: u32) -> Fallible<()> {
        let path = self.0.join(name);
        for dir in path.ancestors().skip(1).take_while(|dir| dir.starts_with(&self.0)) {
            fs::create_dir_all(dir)?;
            fs::set_permissions(dir, fs::Permissions::from_mode(0o755))?;
        }
        fs::write(&path, content)?;
        Ok(fs::set_permissions(path, fs::Permissions::from_mode(mode))?)
    }

    fn copy(&self, from: &Path, name: &str, mode: u32) -> Fallible<()> {
        self.write(name, &fs::read(from).map_err(|e| format!("{}: {e}", from.display()))?, mode)
    }

    /// Writes the man pages and the shell completions under `share`, where `man` and the shells find them.
    fn write_manuals(&self, share: &str) -> Fallible<()> {
        let mut ottla = ottla::cli::definition();
        ottla.build();
        let mut commands = vec![&ottla];
        while let Some(command) = commands.pop() {
            commands.extend(
                command
                    .get_subcommands()
                    .filter(|command| !command.is_hide_set() && command.get_name() != "help"),
            );
            let (page, mut text) = (clap_mangen::Man::new(command.clone()), Vec::new());
            page.render(&mut text)?;
            self.write(&format!("{share}/man/man1/{}", page.get_filename()), &text, 0o644)?;
        }
        for (shell, path) in [
            (Shell::Bash, "bash-completion/completions/ottla"),
            (Shell::Zsh, "zsh/vendor-completions/_ottla"),
            (Shell::Fish, "fish/vendor_completions.d/ottla.fish"),
        ] {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut ottla, "ottla", &mut script);
            self.write(&format!("{share}/{path}"), &script, 0o644)?;
        }
        Ok(())
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn tarball(binary: &Path, notices: &str, out: &Path) -> Fallible<PathBuf> {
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

/// Returns the description of the `ottla` package.
fn description() -> Fallible<String> {
    let manifest = fs::read_to_string(root().join("Cargo.toml"))?;
    let quoted = manifest.lines().find_map(|line| line.strip_prefix("description = "));
    Ok(quoted.ok_or("Cargo.toml has no description")?.trim_matches('"').to_owned())
}

fn debian_package(binary: &Path, notices: &str, out: &Path) -> Fallible<PathBuf> {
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

    /// Writes the header of an AArch64 executable with one segment of the given type.
    fn executable(dir: &Path, segment_type: u8) -> PathBuf {
        let mut elf = [0; 120];
        elf[..6].copy_from_slice(b"\x7fELF\x02\x01");
        (elf[18], elf[32], elf[54], elf[56], elf[64]) = (183, 64, 56, 1, segment_type);
        fs::write(dir.join("binary"), elf).unwrap();
        dir.join("binary")
    }

    /// Asserts that an archive listing has an entry with this mode, owner and path.
    fn assert_listed(listing: &str, mode_and_owner: &str, path: &str) {
        let is_entry = |line: &str| line.starts_with(mode_and_owner) && line.ends_with(path);
        assert!(listing.lines().any(is_entry), "{path}:\n{listing}");
    }

    #[test]
    fn only_static_linux_binaries_are_packaged() {
        let dir = tempfile::tempdir().unwrap();
        let error = |binary: &Path| architecture_of(binary).unwrap_err().to_string();
        assert_eq!(architecture_of(&executable(dir.path(), 1)).unwrap().debian, "arm64");
        assert!(error(&executable(dir.path(), 3)).contains("dynamically linked"));
        assert!(error(&root().join("LICENSE")).contains("not a 64-bit"));
    }

    #[test]
    fn sha256sum_accepts_the_checksums() {
        let dir = tempfile::tempdir().unwrap();
        write_checksums(&[executable(dir.path(), 1)], dir.path()).unwrap();
        let checked = command("sha256sum", &["-c", "SHA256SUMS"]).current_dir(&dir).output().unwrap();
        assert!(checked.status.success(), "{checked:?}");
    }

    #[test]
    fn the_tarball_has_the_binary_and_a_configuration() {
        let dir = tempfile::tempdir().unwrap();
        let archive = tarball(&executable(dir.path(), 1), "notices", dir.path()).unwrap();
        let listing = quietly(command("tar", &["-tvzf", &archive.to_string_lossy()])).unwrap();
        assert_listed(&listing, "-rwxr-xr-x 0/0", &format!(" ottla-{VERSION}-aarch64-linux/bin/ottla"));
        assert_listed(&listing, "-rw-r--r-- 0/0", "/config/server.properties");
        assert_listed(&listing, "-rw-r--r-- 0/0", "/THIRD-PARTY-NOTICES");
        for manual in ["man/man1/ottla.1", "man/man1/ottla-topics-create.1", "zsh/vendor-completions/_ottla"]
        {
            assert_listed(&listing, "-rw-r--r-- 0/0", &format!("/share/{manual}"));
        }
    }

    #[test]
    #[ignore = "needs dpkg-deb; `cargo dev test --full` runs this test where it is installed"]
    fn the_debian_package_has_what_its_unit_starts() {
        let dir = tempfile::tempdir().unwrap();
        let archive = debian_package(&executable(dir.path(), 1), "notices", dir.path()).unwrap();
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
