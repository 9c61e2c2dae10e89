//! What the compatibility tests run with, installed under target/compat: Python packages, Java tools, a Go and a Node
//! client; kcat and missing language tools from the system's packages where we may.
//!
//! Each step is skipped when what it was made from has not changed, and none is fatal: what could not be installed is
//! named, and the tests that need it are skipped.

use std::path::{Path, PathBuf};
use std::process::Command;

use parking_lot::ReentrantMutex;

use crate::process::{found, quietly, root, target};

/// Something that could not be installed, and why.
pub(crate) struct Missing {
    /// What tests are skipped for it.
    pub(crate) what: &'static str,
    /// In one line.
    pub(crate) why: String,
}

/// Where everything goes.
pub(crate) fn compat() -> PathBuf {
    target().join("compat")
}

/// The interpreter that has the packages.
pub fn python() -> PathBuf {
    compat().join("venv/bin/python")
}

/// The interpreter that has only the packages of the smoke tests.
pub(crate) fn smoke_python() -> PathBuf {
    compat().join("smoke-venv/bin/python")
}

const SMOKE_REQUIREMENTS: &str = "compat-tests/requirements-smoke.txt";

/// Installs one thing, or says why not.
type Step = fn() -> Result<(), String>;

/// What the fuzz targets are linked with.
pub(crate) const FUZZER: &str = "C++ compiler for the fuzzer";

/// Held while apt runs or its results are checked: a second apt would fail, and a program exists before it is configured.
static APT: ReentrantMutex<()> = ReentrantMutex::new(());

/// Installs everything. -> what is missing
pub(crate) fn all() -> Vec<Missing> {
    let steps: [(&'static str, Step); _] = [
        (FUZZER, || need(&["c++"], &["g++"])),
        ("Python clients", venv),
        ("kcat", kcat),
        ("curl and jq", || need(&["curl", "jq"], &["curl", "jq"])),
        ("Kerberos", kerberos),
        ("libfaketime", || need(&["faketime"], &["faketime"])),
        ("Prometheus", prometheus),
        ("MinIO", minio),
        ("Azurite", || npm_package("azurite", "azurite")),
        ("Chromium", || need(&["chromium"], &["chromium"])),
        ("Java clients and tools", java),
        ("Go clients", go),
        ("Node client", || npm_package("node", "kafkajs")),
        ("OpenID Connect provider", || npm_package("oidc", "oidc-provider")),
        ("networks and disks", networks_and_disks),
        ("container image", || {
            need(&["busybox", "bash-static"], &["busybox-static", "bash-static", "ca-certificates"])
        }),
    ];
    run_steps(&steps)
}

/// Installs what the smoke tests need. Returns what is missing.
pub(crate) fn smoke() -> Vec<Missing> {
    let clients = || python_environment("smoke-venv", &[SMOKE_REQUIREMENTS]);
    run_steps(&[("Python clients", clients), ("kcat", kcat)])
}

fn run_steps(steps: &[(&'static str, Step)]) -> Vec<Missing> {
    println!("--- installing what real clients need, under {}", compat().display());
    let mut missing = Vec::new();
    let _ = std::fs::create_dir_all(compat());
    // The steps mostly wait for different registries, so they run concurrently.
    let running: Vec<_> = steps.iter().map(|(_, step)| std::thread::spawn(*step)).collect();
    let results: Vec<_> =
        running.into_iter().map(|thread| thread.join().expect("it does not panic")).collect();
    for (&(what, step), result) in steps.iter().zip(results) {
        // What comes from afar may fail to come now and then.
        match result.or_else(|_| step()) {
            Ok(()) => println!("{what}: ready"),
            Err(why) => {
                println!("{what}: missing: {why}");
                missing.push(Missing { what, why });
            }
        }
    }
    missing
}

/// Runs `make` unless the stamp says it was made from the same inputs.
fn once(
    name: &str,
    inputs: &[PathBuf],
    result: &Path,
    make: impl FnOnce() -> Result<(), String>,
) -> Result<(), String> {
    let mut made_from = String::new();
    for input in inputs {
        made_from +=
            &std::fs::read_to_string(root().join(input)).map_err(|e| format!("{}: {e}", input.display()))?;
    }
    let stamp = compat().join(format!("{name}.stamp"));
    if result.exists() && std::fs::read_to_string(&stamp).is_ok_and(|s| s == made_from) {
        return Ok(());
    }
    let _ = std::fs::remove_file(&stamp);
    make()?;
    std::fs::write(&stamp, made_from).map_err(|e| format!("{}: {e}", stamp.display()))
}

pub fn command(program: impl AsRef<std::ffi::OsStr>, args: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(args);
    command
}

/// Installs packages of the system, which only root may.
fn system_packages(packages: &[&str]) -> Result<(), String> {
    let root = quietly(command("id", &["-u"])).is_ok_and(|id| id.trim() == "0");
    if !root || !found("apt-get") {
        return Err(format!(
            "run `sudo apt install {}`, or the equivalent on this system",
            packages.join(" ")
        ));
    }
    let _apt = APT.lock();
    let apt = |args: &[&str]| {
        let mut apt = command("apt-get", args);
        apt.env("DEBIAN_FRONTEND", "noninteractive");
        quietly(apt)
    };
    apt(&["update", "-qq"])?;
    apt(&[&["install", "-y", "-qq", "--no-install-recommends"], packages].concat()).map(|_| ())
}

/// Installs the system `packages` unless all `programs` are there.
pub fn need(programs: &[&str], packages: &[&str]) -> Result<(), String> {
    let _apt = APT.lock();
    if programs.iter().all(|p| found(p)) { Ok(()) } else { system_packages(packages) }
}

pub fn venv() -> Result<(), String> {
    python_environment("venv", &["compat-tests/requirements.txt", SMOKE_REQUIREMENTS])
}

/// Creates the virtual environment `name` with the packages of the requirements files, unless it is up to date.
pub(crate) fn python_environment(name: &str, requirements: &[&str]) -> Result<(), String> {
    let dir = compat().join(name);
    let python = dir.join("bin/python");
    let inputs: Vec<PathBuf> = requirements.iter().map(PathBuf::from).collect();
    once(name, &inputs, &python, || {
        need(&["python3"], &["python3", "python3-venv"])?;
        let make = || quietly(command("python3", &["-m", "venv", "--clear", &dir.to_string_lossy()]));
        if make().is_err() {
            system_packages(&["python3-venv"])?; // Debian keeps a part of the standard library apart.
            make()?;
        }
        let mut pip = command(&python, &["-m", "pip", "install", "-q", "--disable-pip-version-check"]);
        pip.args(requirements.iter().flat_map(|file| ["-r", file]));
        quietly(pip).map(|_| ())
    })
    // A failed installation leaves an interpreter without the packages, which the tests would take for a complete one.
    .inspect_err(|_| drop(std::fs::remove_dir_all(&dir)))
}

/// What makes namespaces and file systems, where we are root and such tests run.
fn networks_and_disks() -> Result<(), String> {
    need(
        &["ip", "nsenter", "mount", "mkfs.ext4", "mkfs.xfs"],
        &["iproute2", "util-linux", "mount", "e2fsprogs", "xfsprogs"],
    )
}

fn kcat() -> Result<(), String> {
    need(&["kcat"], &["kcat"])
}

/// MIT's KDC and tools, and the plug-in with which kcat logs in over GSSAPI.
fn kerberos() -> Result<(), String> {
    let packages = ["krb5-kdc", "krb5-admin-server", "krb5-user", "libsasl2-modules-gssapi-mit"];
    need(&["krb5kdc", "kadmin.local", "kinit"], &packages)
}

/// Unpacks Debian's package instead of installing it, which would start a service that listens on every address.
fn prometheus() -> Result<(), String> {
    let dir = compat().join("prometheus");
    once("prometheus", &[], &dir.join("usr/bin/promtool"), || {
        std::fs::create_dir_all(&dir).map_err(|e| e.to_string())?;
        let _apt = APT.lock();
        let script = "{ apt-get download -qq prometheus || { apt-get update -qq && apt-get download -qq prometheus; }; } \
                      && dpkg-deb -x prometheus_*.deb . && rm prometheus_*.deb";
        let dir = dir.to_string_lossy();
        quietly(command("sh", &["-c", &format!("cd \"$0\" && {script}"), &dir])).map(|_| ())
    })
}

/// The S3 server of the tiered storage tests. Debian has no package of it.
fn minio() -> Result<(), String> {
    let dir = compat().join("minio");
    once("minio", &[], &dir.join("bin/minio"), || crate::conda::create(&dir, "minio-server", &[]))
}

/// Apache Kafka, through Maven. -> its class path
pub fn kafka_class_path() -> Result<String, String> {
    maven_class_path("java")
}

/// Installs the dependencies in `compat-tests/NAME/pom.xml`, and returns their class path, which is also stored in `NAME.classpath`.
pub(crate) fn maven_class_path(name: &str) -> Result<String, String> {
    need(&["java", "javac", "mvn"], &["default-jdk-headless", "maven"])?;
    std::fs::create_dir_all(compat()).map_err(|e| e.to_string())?;
    let (pom, classpath) =
        (format!("compat-tests/{name}/pom.xml"), compat().join(format!("{name}.classpath")));
    once(&format!("{name}-classpath"), &[PathBuf::from(&pom)], &classpath, || {
        let out = format!("-Dmdep.outputFile={}", classpath.display());
        quietly(command("mvn", &["-q", "-B", "-f", &pom, "dependency:build-classpath", &out])).map(|_| ())
    })?;
    let jars = std::fs::read_to_string(&classpath).map_err(|e| e.to_string())?;
    Ok(jars.trim().to_owned())
}

/// Installs the connectors in `compat-tests/connect/pom.xml` under `connect/plugins`.
pub(crate) fn connect_plugins() -> Result<(), String> {
    need(&["java", "mvn"], &["default-jdk-headless", "maven"])?;
    let (pom, dir) = ("compat-tests/connect/pom.xml", compat().join("connect"));
    once("connect", &[PathBuf::from(pom)], &dir.join("plugins"), || {
        // Maven would leave the jars of other versions beside the new ones.
        let _ = std::fs::remove_dir_all(&dir);
        let out = format!("-Dconnect.directory={}", dir.display());
        quietly(command("mvn", &["-q", "-B", "-f", pom, "package", &out])).map(drop)
    })
}

fn java() -> Result<(), String> {
    let (jars, classes) = (kafka_class_path()?, compat().join("java-classes"));
    build_java_messages()?;
    build_java_apart("java-serializers", &["ConfluentApi.java", "Serializers.java"])?;
    build_java_apart("java-dead-letters", &["FailingApps.java"])?;
    let programs = ["Tools", "ShareClient", "StreamsApp", "GroupConsumers", "SequenceProducer"]
        .map(|name| format!("compat-tests/java/{name}.java"));
    let made_from: Vec<PathBuf> =
        programs.iter().map(PathBuf::from).chain([PathBuf::from("compat-tests/java/pom.xml")]).collect();
    once("java-classes", &made_from, &classes, || {
        std::fs::create_dir_all(&classes).map_err(|e| e.to_string())?;
        let mut compile = command("javac", &["-nowarn", "-d", &classes.to_string_lossy(), "-cp", &jars]);
        compile.args(&programs);
        quietly(compile).map(|_| ())
    })
}

/// Compiles a program in `compat-tests/NAME` whose libraries conflict with Kafka's, so that it has its own class path.
fn build_java_apart(name: &str, sources: &[&str]) -> Result<(), String> {
    let (jars, classes) = (maven_class_path(name)?, compat().join(format!("{name}-classes")));
    let files = ["pom.xml"].iter().chain(sources);
    let inputs: Vec<PathBuf> = files.map(|file| Path::new("compat-tests").join(name).join(file)).collect();
    once(&format!("{name}-classes"), &inputs, &classes, || {
        std::fs::create_dir_all(&classes).map_err(|e| e.to_string())?;
        let mut compile = command("javac", &["-nowarn", "-d", &classes.to_string_lossy(), "-cp", &jars]);
        compile.args(&inputs[1..]);
        quietly(compile).map(|_| ())
    })
}

/// The class path of the program that reads messages with Kafka's own classes, once it is built.
pub(crate) fn java_messages() -> Option<String> {
    let jars = std::fs::read_to_string(compat().join("java-messages.classpath")).ok()?;
    let classes = root().join("compat-tests/java-messages/target/classes");
    classes.exists().then(|| format!("{}:{}", classes.display(), jars.trim()))
}

fn build_java_messages() -> Result<(), String> {
    let dir = PathBuf::from("compat-tests/java-messages");
    let mut inputs = vec![dir.join("pom.xml")];
    let mut open = vec![dir.join("src")];
    while let Some(dir) = open.pop() {
        for entry in std::fs::read_dir(root().join(&dir)).into_iter().flatten().flatten() {
            let path = dir.join(entry.file_name());
            if entry.path().is_dir() { open.push(path) } else { inputs.push(path) }
        }
    }
    inputs.sort();
    let classpath = compat().join("java-messages.classpath");
    once("java-messages", &inputs, &classpath, || {
        let out = format!("-Dmdep.outputFile={}", classpath.display());
        let args =
            ["-q", "-B", "-f", "compat-tests/java-messages", "package", "dependency:build-classpath", &out];
        quietly(command("mvn", &args)).map(|_| ())
    })
}

/// The Go that is fetched where there is none, or one that is too old for the clients.
const GO_VERSION: &str = "1.27.5";
/// From this release on, Go fetches by itself what a module asks for: 1 and this.
const GO_SWITCHES_FROM: u32 = 21;

fn go() -> Result<(), String> {
    let client = compat().join("go-client");
    let inputs =
        ["go.mod", "go.sum", "main.go", "schemas.go", "share.go"].map(|f| PathBuf::from("compat-tests/go").join(f));
    once("go", &inputs, &client, || {
        let build = ["build", "-C", "compat-tests/go", "-o", &client.to_string_lossy(), "."];
        quietly(command(go_program()?, &build)).map(|_| ())
    })
}

/// A Go that can build the client.
pub(crate) fn go_program() -> Result<PathBuf, String> {
    need(&["go"], &["golang-go"])?;
    let version = quietly(command("go", &["version"]))?;
    let minor = version.split("go1.").nth(1).and_then(|rest| rest.split(['.', ' ']).next()?.parse().ok());
    if minor.is_some_and(|minor: u32| minor >= GO_SWITCHES_FROM) {
        return Ok("go".into());
    }
    // Debian's is older. Newer ones are modules as well, and any Go fetches modules, with their checksums.
    let cache = compat().join("go-modules");
    let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let module = format!("golang.org/toolchain@v0.0.1-go{GO_VERSION}.linux-{arch}");
    let mut fetch = command("go", &["mod", "download", "-modcacherw", &module]);
    fetch.env("GOMODCACHE", &cache);
    quietly(fetch)?;
    let home = cache.join(&module);
    // Modules hold no programs, as Go sees it, so it left them without the permission to run.
    quietly(command(
        "chmod",
        &["-R", "a+x", &home.join("bin").to_string_lossy(), &home.join("pkg/tool").to_string_lossy()],
    ))?;
    Ok(home.join("bin/go"))
}

/// Installs the dependencies in `compat-tests/NAME/package.json`, of which `package` is one.
fn npm_package(name: &str, package: &str) -> Result<(), String> {
    need(&["node", "npm"], &["nodejs", "npm"])?;
    let (dir, manifest) = (compat().join(name), format!("compat-tests/{name}/package.json"));
    once(name, &[PathBuf::from(&manifest)], &dir.join("node_modules").join(package), || {
        std::fs::create_dir_all(&dir).map_err(|e| e.to_string())?;
        std::fs::copy(root().join(&manifest), dir.join("package.json")).map_err(|e| e.to_string())?;
        let args = [
            "install",
            "--silent",
            "--no-audit",
            "--no-fund",
            "--ignore-scripts",
            "--no-package-lock",
            "--prefix",
            &dir.to_string_lossy(),
        ];
        quietly(command("npm", &args)).map(|_| ())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_python_installation_leaves_no_interpreter() {
        let name = format!("failed-venv-{}", std::process::id());
        let interpreter = compat().join(&name).join("bin/python");
        std::fs::create_dir_all(interpreter.parent().unwrap()).unwrap();
        std::fs::write(&interpreter, "").unwrap();
        assert!(python_environment(&name, &["no-such-requirements.txt"]).is_err());
        assert!(!interpreter.exists());
    }
}
