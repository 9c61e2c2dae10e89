"""Packs the jar, and runs the tests of java-package/ and the guide's examples with it, in a Maven project outside the checkout."""
import contextlib
import os
import re
import shutil
import signal
import subprocess
import uuid
import zipfile
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

import pytest
from rig import places
from rig.process import DIES_WITH_US
from rig.wait import until

pytestmark = pytest.mark.java

USER_PROJECT = Path(__file__).parent / "java-package"
GUIDE = places.PACKAGE / "docs/guides/test-brokers.md"
MACHINE = os.uname().machine
JVM_OPTIONS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
# Nothing tells the jar where its binary is.
ENVIRONMENT = {key: value for key, value in os.environ.items() if not key.startswith(("OTTLA_", "XDG_CACHE_HOME"))}
ENVIRONMENT["MAVEN_OPTS"] = " ".join([*JVM_OPTIONS, os.environ.get("MAVEN_OPTS", "")])


def run(*command: object, cwd: Path | None = None, **variables: str) -> str:
    done = subprocess.run([*DIES_WITH_US, *map(str, command)], cwd=cwd, env=ENVIRONMENT | variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout[-30_000:] + done.stderr[-5_000:]
    return done.stdout.strip()


def guide_blocks(language: str, containing: str) -> list[str]:
    return [block for block in re.findall(rf"^```{language}\n(.*?)^```$", GUIDE.read_text(), re.MULTILINE | re.DOTALL) if containing in block]


@pytest.fixture(scope="module")
def jar(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The jar with the binary under test, and with a stand-in for the other architecture."""
    out = tmp_path_factory.mktemp("jar")
    run("strip", "-o", out / "binary", places.OTTLA)
    (out / "notices").write_text("The notices.")
    (out / "other").write_text("""#!/bin/sh\necho '{"error":"the other architecture"}'\n""")
    other = "aarch64" if MACHINE == "x86_64" else "x86_64"
    pack = places.PACKAGE / "packaging/java/pack.sh"
    return Path(run("sh", pack, out, "--notices", out / "notices", f"{MACHINE}={out}/binary", f"{other}={out}/other"))


class User:
    """A user's cache and temporary directories."""

    def __init__(self, home: Path) -> None:
        self.home, self.cache, self.tmp, self.java_tmp = home, home / "cache/ottla", home / "tmp", home / "java-tmp"
        self.fallback = self.java_tmp / f"ottla-cache-{os.geteuid()}"
        for directory in (self.cache.parent, self.tmp, self.java_tmp):
            directory.mkdir(mode=0o700)
        self.variables = {"XDG_CACHE_HOME": str(self.cache.parent), "TMPDIR": str(self.tmp)}

    def processes(self) -> list[Path]:
        """The executables of the running processes that were extracted for this user."""
        executables = []
        for link in Path("/proc").glob("[0-9]*/exe"):
            with contextlib.suppress(OSError):
                executables.append(link.readlink())
        return [executable for executable in executables if executable.is_relative_to(self.home)]

    def leftovers(self) -> list[Path]:
        return self.processes() + list(self.tmp.iterdir())


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    user = User(tmp_path.resolve())
    yield user
    until("no process or data is left", lambda: not user.leftovers())


@pytest.fixture(scope="module")
def project(jar: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Follows the guide, with a version of its own so that a jar that the developer has installed is not replaced."""
    home, version = tmp_path_factory.mktemp("project"), f"0-test-{uuid.uuid4().hex}"
    shutil.copytree(USER_PROJECT, home, dirs_exist_ok=True)
    shutil.copy(jar, home / f"ottla-{version}.jar")
    [install], [dependency] = guide_blocks("sh", "install-file"), guide_blocks("xml", "<groupId>ottla<")
    installed = re.search(rf"Installing \S+ to (\S+/{version})/", run("sh", "-c", install.replace("VERSION", version), cwd=home))
    assert installed
    pom = home / "pom.xml"
    pom.write_text(pom.read_text().replace("<dependencies>", "<dependencies>" + dependency.replace("VERSION", version)))
    for example in guide_blocks("java", "import ottla."):
        [name] = re.findall(r"^class (\w+)", example, re.MULTILINE)
        (home / f"src/test/java/app/{name}.java").write_text(f"package app;\n{example}")
    yield home
    shutil.rmtree(installed[1])


def maven_test(project: Path, user: User, *options: str) -> list[str]:
    """Returns the class of each test that passed. Every test must pass."""
    reports = project / "target/surefire-reports"
    shutil.rmtree(reports, ignore_errors=True)
    run("mvn", "--batch-mode", "--no-transfer-progress", "test", *options, cwd=project, **user.variables)
    cases = [case for report in reports.glob("TEST-*.xml") for case in ElementTree.parse(report).iter("testcase")]
    assert not [case.attrib for case in cases if case.find("skipped") is not None]
    return [case.attrib["classname"].removeprefix("app.") for case in cases]


def test_clients_streams_spring_and_the_guide_pass_in_parallel(project: Path, user: User) -> None:
    passed = maven_test(project, user)
    assert set(passed) == {"CachedContextTest", "ClientsTest", "ClusterTest", "ExtensionTest", "OrderListenerTest", "OrdersTest"}
    assert len(passed) == 24


def test_the_extension_works_with_junit_5(project: Path, user: User) -> None:
    assert len(maven_test(project, user, "-Djunit-jupiter.version=5.14.5", "-Dtest=ExtensionTest,OrdersTest")) == 7
    assert "junit-jupiter-engine-5.14.5.jar" in (project / "target/surefire-reports/TEST-app.ExtensionTest.xml").read_text()


def test_the_content_of_the_jar(jar: Path) -> None:
    assert jar.name == f"ottla-{run(places.OTTLA, '--version').split()[1]}.jar"
    with zipfile.ZipFile(jar) as archive:
        assert {name.split("/")[0] for name in archive.namelist()} == {"META-INF", "ottla"}
        assert archive.read("META-INF/LICENSE") == (places.PACKAGE / "LICENSE").read_bytes()
        assert archive.read("META-INF/THIRD-PARTY-NOTICES") == b"The notices."
        assert archive.read("ottla/Cluster.class")[6:8] == bytes([0, 69]), "not the class file version of Java 25"


@pytest.fixture(scope="module")
def class_path(jar: Path, tmp_path_factory: pytest.TempPathFactory) -> str:
    """Hold.java and the jar, without JUnit."""
    classes = tmp_path_factory.mktemp("classes")
    run("javac", "-cp", jar, "-d", classes, USER_PROJECT / "Hold.java")
    return f"{classes}:{jar}"


@contextlib.contextmanager
def hold(class_path: str, user: User, *options: str, clusters: int = 1, nodes: int = 1) -> Iterator[subprocess.Popen[str]]:
    command = [*DIES_WITH_US, places.java(), *JVM_OPTIONS, f"-Djava.io.tmpdir={user.java_tmp}", *options, "-cp", class_path, "Hold", str(clusters), str(nodes)]
    with subprocess.Popen(command, env=ENVIRONMENT | user.variables, text=True, start_new_session=True,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as jvm:
        try:
            yield jvm
        finally:
            jvm.kill()


def first_line(jvm: subprocess.Popen[str]) -> str:
    assert jvm.stdout
    return jvm.stdout.readline()


def output_of(class_path: str, user: User, *options: str, closes: bool = False) -> str:
    with hold(class_path, user, *options) as jvm:
        return jvm.communicate("\n" if closes else "", timeout=300)[0]


@pytest.mark.parametrize("whole_group", [False, True])
def test_a_killed_jvm_leaves_nothing(class_path: str, user: User, whole_group: bool) -> None:
    with hold(class_path, user, nodes=3) as jvm:
        assert first_line(jvm) == "ready\n"
        assert len(user.processes()) >= 4 and list(user.tmp.iterdir())
        (os.killpg if whole_group else os.kill)(jvm.pid, signal.SIGKILL)
        assert jvm.wait() == -signal.SIGKILL
        until("nothing is left", lambda: not user.leftovers())
    assert list(user.java_tmp.iterdir()) == []


def test_parallel_jvms_and_threads_share_one_extracted_binary(class_path: str, user: User) -> None:
    with contextlib.ExitStack() as stack:
        jvms = [stack.enter_context(hold(class_path, user, clusters=3)) for _ in range(3)]
        assert [first_line(jvm) for jvm in jvms] == ["ready\n"] * 3
        [binary] = user.cache.iterdir()
        assert set(user.processes()) == {binary}
    inode = binary.stat().st_ino
    assert output_of(class_path, user) == "ready\n"
    assert [file.stat().st_ino for file in user.cache.iterdir()] == [inode]


def test_an_extraction_deletes_only_unused_files(class_path: str, user: User) -> None:
    user.cache.mkdir(mode=0o700)
    for name in ("ottla-recent", "ottla-old", "ottla-old.partial"):
        (user.cache / name).touch()
        if "old" in name:
            os.utime(user.cache / name, (1, 1))
    assert output_of(class_path, user) == "ready\n"
    assert (user.cache / "ottla-recent").exists() and len(list(user.cache.iterdir())) == 2


@pytest.mark.parametrize("flaw", ["writable", "writable parent", "link", "owner"])
def test_a_directory_that_another_user_controls_is_not_used(class_path: str, user: User, flaw: str) -> None:
    if flaw == "owner" and os.geteuid() != 0:
        pytest.skip("only root can give a directory away")
    for directory in (user.cache, user.fallback):
        if flaw == "link":
            directory.symlink_to(user.tmp)
        else:
            directory.mkdir(mode=0o700)
        if flaw == "owner":
            os.chown(directory, 12345, -1)
        elif flaw.startswith("writable"):
            (directory if flaw == "writable" else directory.parent).chmod(0o777)
    assert re.search("another user can modify .*another user can modify .*OTTLA_BIN", output_of(class_path, user))
    assert [*user.cache.iterdir(), *user.fallback.iterdir()] == []


def test_a_user_without_a_home_directory_uses_the_temporary_one(class_path: str, user: User) -> None:
    user.java_tmp.chmod(0o1777)
    del user.variables["XDG_CACHE_HOME"]
    assert output_of(class_path, user, "-Duser.home=?") == "ready\n"
    assert len(list(user.fallback.iterdir())) == 1 and user.fallback.stat().st_mode & 0o777 == 0o700


def test_the_platform_selects_the_binary(class_path: str, user: User) -> None:
    assert "the other architecture" in output_of(class_path, user, f"-Dos.arch={'aarch64' if MACHINE == 'x86_64' else 'amd64'}")
    assert "no ottla binary for linux-s390x. Set OTTLA_BIN" in output_of(class_path, user, "-Dos.arch=s390x")
    user.variables["OTTLA_BIN"] = str(places.OTTLA)
    assert output_of(class_path, user, "-Dos.arch=s390x") == "ready\n"


@pytest.mark.parametrize("script, cause", [
    (None, "No such file or directory"),
    ("echo unrecognized subcommand >&2; exit 2", "exited with status 2\nunrecognized subcommand"),
    ("echo '{\"nodes\": ['; read line", 'expected a JSON object, but read "{'),
    ("exec cat /dev/zero", "a response exceeds"),
    ("""trap 'echo "$error"; exit 1' TERM; error='{"error":"cannot delete"}'; echo {}; while :; do sleep 0.1; done""", "status 1\ncannot delete"),
])
def test_a_failing_binary_gives_the_cause(class_path: str, user: User, script: str | None, cause: str) -> None:
    binary = user.home / "wrong"
    if script:
        binary.write_text(f"#!/bin/sh\n{script}\n")
        binary.chmod(0o700)
    user.variables["OTTLA_BIN"] = str(binary)
    assert cause in output_of(class_path, user, closes=True)
