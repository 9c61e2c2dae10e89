"""Where things lie. Everything the tests make is under target/compat of the package."""
import functools
import os
import pathlib
import shutil
import subprocess

from .process import DIES_WITH_US

PACKAGE = pathlib.Path(__file__).resolve().parents[2]
TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", PACKAGE / "target")).resolve()
COMPAT = TARGET / "compat"
RUN = pathlib.Path(os.environ.get("OTTLA_COMPAT_RUN_DIR", COMPAT / "run"))
OTTLA = pathlib.Path(os.environ.get("OTTLA_BIN", TARGET / "release" / "ottla"))
# Another release, that nodes change to and back (faults.change_release).
OTHER_RELEASE = os.environ.get("OTTLA_OTHER_BIN")

JAVA_CLASSPATH = COMPAT / "java.classpath"
JAVA_CLASSES = COMPAT / "java-classes"
OLDEST_KAFKA_CLASSPATH = COMPAT / "kafka-2.8.classpath"
GO_CLIENT = COMPAT / "go-client"
NODE_MODULES = COMPAT / "node" / "node_modules"
AXE = NODE_MODULES / "axe-core" / "axe.min.js"
PROMETHEUS = COMPAT / "prometheus" / "usr" / "bin"
AZURITE = COMPAT / "azurite" / "node_modules" / ".bin" / "azurite-blob"
OIDC_MODULES = COMPAT / "oidc" / "node_modules"
MINIO = COMPAT / "minio" / "bin" / "minio"


def java():
    home = os.environ.get("JAVA_HOME")
    return f"{home}/bin/java" if home and os.access(f"{home}/bin/java", os.X_OK) else shutil.which("java")


def java_program(main, heap, *options):
    """The words that start a program of ours, java/`main`.java, with Kafka's classes."""
    return [*DIES_WITH_US, java(), heap, "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", *options,
            "-cp", f"{JAVA_CLASSES}{os.pathsep}{java_classpath()}", main]


def java_classpath():
    return os.environ.get("OTTLA_JAVA_CLASSPATH") or (JAVA_CLASSPATH.read_text().strip() if JAVA_CLASSPATH.exists() else None)


@functools.cache
def missing(what):
    """Why tests of `what` cannot run here, or None."""
    if what == "java" and not (java() and java_classpath() and JAVA_CLASSES.exists()):
        return "no JDK or no Maven: the Java tools are not installed"
    if what == "kcat" and not shutil.which("kcat"):
        return "kcat is not installed (apt-get install kcat)"
    if what == "curl" and not all(map(shutil.which, ("curl", "jq"))):
        return "curl or jq is not installed (apt-get install curl jq)"
    if what == "kerberos" and not all(map(shutil.which, ("krb5kdc", "kadmin.local", "kinit"))):
        return "MIT Kerberos is not installed (apt-get install krb5-kdc krb5-admin-server krb5-user libsasl2-modules-gssapi-mit)"
    if what == "prometheus" and not (PROMETHEUS / "promtool").exists():
        return "Debian's Prometheus is not installed"
    if what == "minio" and not MINIO.exists():
        return "MinIO is not installed (`cargo dev test --full` installs it from conda-forge if micromamba is on the PATH)"
    if what == "azurite" and not (shutil.which("node") and AZURITE.exists()):
        return "Azurite is not installed (`cargo dev test --full` installs it with npm)"
    if what == "oidc" and not (shutil.which("node") and OIDC_MODULES.exists()):
        return "oidc-provider is not installed (`cargo dev test --full` installs it with npm)"
    if what == "browser" and not shutil.which("chromium"):
        return "Chromium is not installed (apt-get install chromium)"
    if what == "go" and not GO_CLIENT.exists():
        return "no Go: the Go client is not built"
    if what in ("network", "disks"):
        if os.geteuid() != 0:
            return "only root makes namespaces and mounts file systems"
        programs = {"network": ("ip", "nsenter"), "disks": ("mkfs.ext4", "mount", "umount")}[what]
        lacking = [p for p in programs if not shutil.which(p)] + [p for p in {"network": ["/dev/net/tun"], "disks": ["/dev/loop-control"]}[what] if not os.path.exists(p)]
        return f"{', '.join(lacking)} missing (apt-get install iproute2 util-linux mount e2fsprogs)" if lacking else None
    if what == "image":
        if os.geteuid() != 0:
            return "only root can create the namespaces of a container"
        lacking = [p for p in ("busybox", "bash-static", "ip", "nsenter", "unshare", "chroot") if not shutil.which(p)]
        if lacking:
            return f"{', '.join(lacking)} missing (apt-get install busybox-static bash-static iproute2 util-linux)"
        probe = subprocess.run(["unshare", "--net", "--mount", "--pid", "--fork", "ip", "link", "add", "name", "probe", "type", "bridge"], capture_output=True)
        return f"cannot create namespaces with a bridge: {probe.stderr.decode().strip()}" if probe.returncode else None
    if what == "node" and not (shutil.which("node") and NODE_MODULES.exists()):
        return "no Node: kafkajs is not installed"
    return None
