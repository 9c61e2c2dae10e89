"""Packs the jar, and runs the tests of java-package/ and the guide's examples with it, in a Maven project outside the checkout."""
import contextlib
import os
import re
import shutil
import signal
import subprocess
import tempfile
import uuid
import zipfile
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

import pytest
from rig import places
from rig.broker import free_port
from rig.process import DIES_WITH_US
from rig.wait import until

pytestmark = pytest.mark.java

USER_PROJECT = Path(__file__).parent / "java-package"
SPRING_PROJECT = Path(__file__).parent / "spring-kafka-package"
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


def executables_in(directory: Path) -> list[Path]:
    executables = []
    for link in Path("/proc").glob("[0-9]*/exe"):
        with contextlib.suppress(OSError):
            executables.append(link.readlink())
    return [executable for executable in executables if executable.is_relative_to(directory)]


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
        return executables_in(self.home)

    def leftovers(self) -> list[Path]:
        return self.processes() + list(self.tmp.iterdir())


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    user = User(tmp_path.resolve())
    yield user
    until("no process or data is left", lambda: not user.leftovers())


@pytest.fixture(scope="module")
def dependency(jar: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Follows the guide, with a version of its own so that a jar that the developer has installed is not replaced."""
    home, version = tmp_path_factory.mktemp("install"), f"0-test-{uuid.uuid4().hex}"
    shutil.copy(jar, home / f"ottla-{version}.jar")
    [install], [declaration] = guide_blocks("sh", "install-file"), guide_blocks("xml", "<groupId>ottla<")
    installed = re.search(rf"Installing \S+ to (\S+/{version})/", run("sh", "-c", install.replace("VERSION", version), cwd=home))
    assert installed
    yield declaration.replace("VERSION", version)
    shutil.rmtree(installed[1])


@pytest.fixture(scope="module")
def project(dependency: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    home = tmp_path_factory.mktemp("project")
    shutil.copytree(USER_PROJECT, home, dirs_exist_ok=True)
    pom = home / "pom.xml"
    pom.write_text(pom.read_text().replace("<dependencies>", "<dependencies>" + dependency))
    # An annotation takes only constants.
    (home / "src/test/java/app/Ports.java").write_text(f"package app; interface Ports {{ int KAFKA = {free_port()}, REGISTRY = {free_port()}; }}")
    for example in guide_blocks("java", "import ottla."):
        [name] = re.findall(r"^class (\w+)", example, re.MULTILINE)
        (home / f"src/test/java/app/{name}.java").write_text(f"package app;\n{example}")
    return home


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
    assert len(passed) == 27


def test_the_extension_works_with_junit_5(project: Path, user: User) -> None:
    assert len(maven_test(project, user, "-Djunit-jupiter.version=5.14.5", "-Dtest=ExtensionTest,OrdersTest")) == 8
    assert "junit-jupiter-engine-5.14.5.jar" in (project / "target/surefire-reports/TEST-app.ExtensionTest.xml").read_text()


def spring_project(home: Path, dependency: str, is_first: bool) -> Path:
    """The dependency is the only change. Its place in the POM decides whether the jar precedes spring-kafka-test on the class path."""
    shutil.copytree(SPRING_PROJECT, home)
    shutil.copytree(USER_PROJECT / "src/main", home / "src/main")
    pom, tag = home / "pom.xml", "<dependencies>" if is_first else "</dependencies>"
    pom.write_text(pom.read_text().replace(tag, tag + dependency if is_first else dependency + tag))
    return home


def class_path_of(project: Path) -> str:
    """The class path of the last `maven_test`."""
    report = ElementTree.parse(next((project / "target/surefire-reports").glob("TEST-*.xml")))
    return next(it.attrib["value"] for it in report.iter("property") if it.attrib["name"] == "surefire.test.class.path")


@pytest.mark.parametrize("is_first", [True, False])
def test_embedded_kafka_tests_run_on_ottla_in_either_order_of_the_class_path(dependency: str, user: User, is_first: bool) -> None:
    project = spring_project(user.home / "project", dependency, is_first)
    passed = maven_test(project, user, f"-Dtest.listener.port={free_port()}", f"-Dtest.broker.port={free_port()}")
    assert sorted(passed) == ["BootTest", "ConditionTest", *["ConstructedTest"] * 4, *["ContextTest"] * 3]
    class_path = class_path_of(project)
    assert (class_path.index("/ottla-0-test-") < class_path.index("/spring-kafka-test-")) == is_first


def test_the_zookeeper_broker_of_spring_kafka_3_is_ottla_too(dependency: str, user: User) -> None:
    project = spring_project(user.home / "project", dependency, is_first=False)
    pom = project / "pom.xml"
    text = re.sub(r"(starter-parent</artifactId>\s*<version>)[^<]+", r"\g<1>3.5.16", pom.read_text())
    text = re.sub(r"boot(</groupId>\s*<artifactId>)spring-boot-starter-kafka", r"kafka\1spring-kafka", text)
    starter = "<dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-test</artifactId></dependency>"
    pom.write_text(text.replace("<dependencies>", "<dependencies>" + starter))
    # This test calls methods that Spring Kafka 4 has added.
    (project / "src/test/java/app/ContextTest.java").unlink()
    (project / "src/test/java/app/AddressTest.java").write_text("""package app;
        class AddressTest {
            @org.junit.jupiter.api.Test
            void aFixedPortIsKnownBeforeTheStart() {
                var broker = new org.springframework.kafka.test.EmbeddedKafkaZKBroker(1).kafkaPorts(9492);
                org.junit.jupiter.api.Assertions.assertEquals("127.0.0.1:9492", broker.getBrokerAddress(0).toString());
            }
        }""")
    assert sorted(maven_test(project, user, "-Dtest=AddressTest,BootTest")) == ["AddressTest", "BootTest"]
    assert "/spring-kafka-test-3.3." in class_path_of(project)


def test_springs_other_ways_to_start_a_broker_never_reach_apache_kafka_by_accident(dependency: str, user: User) -> None:
    project = spring_project(user.home / "project", dependency, is_first=False)
    settings = ["global.embedded.enabled=true", "embedded.topics=global", "embedded.partitions=3", f"embedded.ports={free_port()}"]
    assert maven_test(project, user, "-Dtest=GlobalBrokerCase", *(f"-Dspring.kafka.{setting}" for setting in settings)) == ["GlobalBrokerCase"]

    def without_junit(*options: str, preloaded: tuple[str, ...] = ()) -> str:
        command = [places.java(), *JVM_OPTIONS, f"-Djava.io.tmpdir={user.java_tmp}", *options, "-cp", class_path_of(project), "app.WithoutJUnit", *preloaded]
        return subprocess.run([*DIES_WITH_US, *command], env=ENVIRONMENT | user.variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout

    assert "the broker is ottla" in without_junit()
    assert "ottla cannot replace Spring's EmbeddedKafkaKraftBroker" in without_junit(preloaded=("org.springframework.kafka.test.EmbeddedKafkaKraftBroker",))
    assert "the broker is not ottla" in without_junit("-Dottla.embedded.kafka=false")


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
    with hold(class_path, user) as jvm:
        assert first_line(jvm) == "ready\n"
        [binary] = set(user.processes())
        assert binary.parent == user.java_tmp and binary.name.endswith(" (deleted)")
    until("the data is deleted", lambda: not user.leftovers())
    assert [*user.cache.iterdir(), *user.fallback.iterdir()] == []


def test_without_a_writable_directory_the_error_names_each(class_path: str, user: User) -> None:
    user.cache.parent.rmdir()
    user.java_tmp.rmdir()
    for file in (user.cache.parent, user.java_tmp):
        file.touch()
    user.variables["TMPDIR"] = str(user.home / "missing")
    assert re.search("Cannot extract .*/cache.*/java-tmp.*/missing.*Set TMPDIR .* OTTLA_BIN", output_of(class_path, user))


@pytest.mark.parametrize("mode, home", [(0o777, None), (0o2777, "/")], ids=["emptyDir", "fsGroup"])
def test_a_pod_runs_the_binary_that_it_extracted_whatever_happens_to_its_directory(class_path: str, mode: int, home: str | None) -> None:
    """The user has no passwd entry and no home, and the only writable directory belongs to root and lacks the sticky bit."""
    if os.geteuid() != 0:
        pytest.skip("only root can become another user")
    uid, fs_group = 1_000_680_000, 2000
    # pytest's directories are closed to other users.
    with tempfile.TemporaryDirectory() as name:
        pod = Path(name).resolve()
        classes, jar = class_path.split(":")
        shutil.copytree(classes, pod / "classes")
        shutil.copy(jar, pod / "ottla.jar")
        run("chmod", "-R", "a+rX", pod)
        tmp = pod / "tmp"
        tmp.mkdir()
        os.chown(tmp, 0, fs_group)
        tmp.chmod(mode)
        command = [places.java(), *JVM_OPTIONS, f"-Djava.io.tmpdir={tmp}", "-cp", "classes:ottla.jar", "Hold", "2", "1"]
        with subprocess.Popen(command, cwd=pod, env={"HOME": home} if home else {}, user=uid, group=0, extra_groups=[fs_group], text=True,
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as jvm:
            assert first_line(jvm) == "ready\n"
            [binary] = set(executables_in(tmp))
            assert binary.name.endswith(" (deleted)")
            # The nodes are then restarted, and must not run what has taken the binary's name.
            for impostor in (binary, Path(str(binary).removesuffix(" (deleted)"))):
                impostor.write_text("#!/bin/sh\nexit 1\n")
                impostor.chmod(0o755)
            assert (jvm.communicate("restart\n", timeout=300)[0], jvm.returncode) == ("restarted\n", 0)
        assert executables_in(tmp) == [] and not list(tmp.glob("ottla-test-*"))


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
