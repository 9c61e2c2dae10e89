"""Builds the wheel, installs it outside the checkout, and runs the tests of python-package/ and the guide's examples with it."""
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tarfile
import zipfile
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

import pytest
from rig import places
from rig.broker import free_port
from rig.process import DIES_WITH_US
from rig.wait import until

USER_TESTS = Path(__file__).parent / "python-package"
# No environment is activated, and nothing tells the package where its binary is.
ENVIRONMENT = {key: value for key, value in os.environ.items() if not key.startswith(("OTTLA_", "PYTEST_", "PYTHONPATH"))} | {"PATH": os.defpath}
FIND_BINARY = "import ottla, sys; assert 'pytest' not in sys.modules; print(ottla.find_binary())"


def run(*command: object, cwd: Path | None = None, status: int = 0, **variables: object) -> str:
    environment = ENVIRONMENT | {key: str(value) for key, value in variables.items()}
    done = subprocess.run([*DIES_WITH_US, *map(str, command)], cwd=cwd, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert done.returncode == status, done.stdout
    return done.stdout.strip()


def pack(binary: Path, out: Path, **variables: object) -> Path:
    run(sys.executable, "-m", "pip", "wheel", "--no-deps", "--wheel-dir", out, places.PACKAGE, cwd=out, status=0, OTTLA_WHEEL_BIN=binary, **variables)
    [wheel] = out.glob("*.whl")
    return wheel


def script(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


@pytest.fixture(scope="module")
def venv(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A new environment with the clients and a wheel of the binary under test."""
    home = tmp_path_factory.mktemp("user").resolve()
    run(sys.executable, "-m", "venv", home / "venv")
    pins = places.PACKAGE / "compat-tests/requirements.txt"
    run(home / "venv/bin/pip", "install", "--no-compile", "-c", pins, "-r", USER_TESTS / "requirements.txt", pack(places.OTTLA, home))
    return home / "venv"


class Project:
    """A user's project, with its own temporary directory."""

    def __init__(self, venv: Path, home: Path) -> None:
        self.binary, self.home, self.tmp = venv / "bin/ottla", home, home / "tmp"
        shutil.copytree(USER_TESTS, home)
        self.tmp.mkdir()
        self.variables = {"TMPDIR": str(self.tmp), "SOCKETS_FILE": str(home / "sockets"), "FREE_PORTS_FROM": str(free_port(4))}
        self.command = [str(venv / "bin/pytest"), "--strict-markers", "--basetemp=pytest-tmp", "-W", "error::pytest.PytestWarning"]

    def pytest(self, *arguments: str, status: int = 0) -> str:
        output = run(*self.command, *arguments, cwd=self.home, status=status, **self.variables)
        assert self.leftovers() == []
        return output

    def sockets(self) -> set[str]:
        """The inodes of the brokers' listeners. A port number would not do, because another process may have it by now."""
        return set((self.home / "sockets").read_text().split())

    def leftovers(self) -> list[str]:
        found = [f"file {path}" for path in self.tmp.iterdir()]
        for executable in Path("/proc").glob("[0-9]*/exe"):
            with contextlib.suppress(OSError):
                if executable.readlink() == self.binary:
                    found.append(f"process {executable.parent.name}")
        inodes = {line.split()[9] for line in Path("/proc/net/tcp").read_text().splitlines()[1:]}
        return found + [f"socket {inode}" for inode in inodes & self.sockets()]


@pytest.fixture
def project(venv: Path, tmp_path: Path) -> Project:
    return Project(venv, tmp_path / "project")


def test_three_clients_pass_in_parallel(project: Project) -> None:
    assert " 15 passed" in project.pytest("-n", "4", "test_clients.py")


def test_the_api(project: Project) -> None:
    assert " 20 passed" in project.pytest("-W", "error::ResourceWarning", "test_api.py")


def test_the_fixtures_of_a_wider_scope(project: Project) -> None:
    assert " 6 passed, 1 skipped" in project.pytest("test_scopes.py", "test_scopes_next.py")


def test_the_examples_of_the_guide_pass(project: Project) -> None:
    guide = (places.PACKAGE / "docs/guides/test-brokers.md").read_text()
    examples = re.findall(r"^```python\n(.*?)^```$", guide, re.MULTILINE | re.DOTALL)
    tests = [example for example in examples if "import pytest" in example]
    for number, example in enumerate(tests):
        (project.home / f"test_example_{number}.py").write_text(example)
    count = "".join(tests).count("def test_")
    assert count >= 3
    assert f" {count} passed" in project.pytest(*(f"test_example_{number}.py" for number in range(len(tests))))


@pytest.mark.parametrize("workers", ["0", "2"])
def test_a_failure_shows_the_logs(project: Project, workers: str) -> None:
    output = project.pytest("-n", workers, "--junitxml=report.xml", "test_failing.py", "-k", "not TestOuter", status=1)
    assert len(ElementTree.parse(project.home / "report.xml").findall(".//testcase/*[@message]")) == 8, output
    parts = re.split(r"^_+ (?:ERROR at setup of )?test_(\w+) _+$", output, flags=re.MULTILINE)
    reports = dict(zip(parts[1::2], parts[2::2], strict=True))
    for name in ("call", "setup", "module", "block", "timeout"):
        assert f"INFO Created topic {name} " in reports[name]
    assert "Timeout" in reports["timeout"]
    assert "Unexpected argument 'topic'" in reports["marker"]
    assert "override the fixture session_kafka_options" in reports["scope"]
    assert re.search("ClusterError: .*num.partitions", reports["start"], re.DOTALL)


def test_a_nested_class_cannot_configure_the_cluster_of_its_outer_class(project: Project) -> None:
    output = project.pytest("test_failing.py::TestOuter", status=1)
    assert "put the marker on the class TestOuter" in output and "1 passed, 1 error" in output


def test_500_tests_leave_nothing(project: Project) -> None:
    assert "500 passed" in project.pytest("-q", "test_many.py")
    assert len(project.sockets()) >= 1000


@contextlib.contextmanager
def waiting_runner(project: Project) -> Iterator[subprocess.Popen[bytes]]:
    command = [*DIES_WITH_US, *project.command, "-s", "test_interrupted.py"]
    with subprocess.Popen(command, cwd=project.home, env=ENVIRONMENT | project.variables, stdin=subprocess.PIPE, start_new_session=True) as runner:
        try:
            until("the test waits", (project.home / "waiting").exists)
            assert {leftover.split()[0] for leftover in project.leftovers()} == {"file", "process", "socket"}
            yield runner
        finally:
            runner.kill()


@pytest.mark.parametrize("whole_group", [False, True])
def test_a_killed_runner_leaves_nothing(project: Project, whole_group: bool) -> None:
    with waiting_runner(project) as runner:
        (os.killpg if whole_group else os.kill)(runner.pid, signal.SIGKILL)
        assert runner.wait() == -signal.SIGKILL
        until("nothing is left", lambda: not project.leftovers())


def test_ctrl_c_leaves_nothing(project: Project) -> None:
    with waiting_runner(project) as runner:
        os.killpg(runner.pid, signal.SIGINT)
        assert runner.wait() == pytest.ExitCode.INTERRUPTED
        assert project.leftovers() == []


def test_a_cluster_that_is_not_closed_ends_with_the_interpreter(venv: Path, tmp_path: Path) -> None:
    code = "import gc, os, ottla; data = ottla.Cluster().data_dir; gc.collect(); print(os.path.dirname(data), os.path.exists(data))"
    assert run(venv / "bin/python", "-W", "error", "-c", code, TMPDIR=tmp_path) == f"{tmp_path} True"
    assert list(tmp_path.iterdir()) == []


@pytest.fixture(scope="module")
def static_wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A wheel as `cargo dev dist` packs it, with a script in place of the binary."""
    home = tmp_path_factory.mktemp("static")
    (home / "notices").write_text("The notices.")
    return pack(script(home / "binary", "echo packed"), home, OTTLA_WHEEL_STATIC=os.uname().machine, OTTLA_WHEEL_NOTICES=home / "notices")


def test_the_content_of_the_wheel(static_wheel: Path) -> None:
    version, machine = run(places.OTTLA, "--version").split()[1].replace("-", "").replace("rc.", "rc"), os.uname().machine
    assert static_wheel.name == f"ottla-{version}-py3-none-manylinux2014_{machine}.manylinux_2_17_{machine}.musllinux_1_1_{machine}.whl"
    with zipfile.ZipFile(static_wheel) as wheel:
        info = f"ottla-{version}.dist-info"
        assert {"ottla/py.typed", f"ottla-{version}.data/scripts/ottla", f"{info}/licenses/LICENSE"} <= set(wheel.namelist())
        assert wheel.read(f"{info}/extra_metadata/THIRD-PARTY-NOTICES") == b"The notices."
        assert b"Requires-Dist" not in wheel.read(f"{info}/METADATA")


@pytest.mark.parametrize("how", ["pip --user", "pip --target", "pip --prefix", "uv", "uv --target"])
def test_each_kind_of_installation_finds_its_binary(venv: Path, static_wheel: Path, tmp_path: Path, how: str) -> None:
    # pip allows --user only in an environment that sees the system's packages.
    run(sys.executable, "-m", "venv", "--without-pip", "--system-site-packages", tmp_path / "venv")
    python, home = tmp_path / "venv/bin/python", tmp_path / ("venv" if how == "uv" else "elsewhere")
    tool, *option = how.split()
    installer = [venv / "bin/uv", "pip", "install", "--no-cache", "--python", python] if tool == "uv" else [venv / "bin/pip", "--python", python, "install"]
    run(*installer, "--no-index", static_wheel, *option, *([home] if option and option != ["--user"] else []), PYTHONUSERBASE=home)
    [package] = home.rglob("ottla/__init__.py")
    assert run(python, "-c", FIND_BINARY, PYTHONPATH=package.parents[1]) == str(home.resolve() / "bin/ottla")
    assert run(home / "bin/ottla") == "packed"
    (home / "bin/ottla").unlink()
    assert "has no binary for linux-" in run(python, "-c", FIND_BINARY, status=1, PYTHONPATH=package.parents[1])


@pytest.fixture(scope="module")
def source(venv: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The unpacked source distribution."""
    home = tmp_path_factory.mktemp("source")
    run(venv / "bin/python", "-m", "build", "--sdist", "--outdir", home, places.PACKAGE)
    with tarfile.open(next(home.glob("*.tar.gz"))) as archive:
        archive.extractall(home, filter="data")
    return next(home.glob("*/pyproject.toml")).parent


def test_the_source_distribution_has_the_workspace_and_no_build_output(source: Path) -> None:
    assert not [path for path in source.rglob("target") if path.is_dir()]
    assert (source / "docs/runbooks/disk-full.md").is_file()
    members = run("cargo", "metadata", "--no-deps", "--locked", "--offline", "--format-version=1", cwd=source, PATH=os.environ["PATH"])
    assert "ottla" in [package["name"] for package in json.loads(members)["packages"]]


@pytest.mark.parametrize("from_git", [False, True])
def test_an_installation_from_source_runs_cargo(venv: Path, source: Path, tmp_path: Path, from_git: bool) -> None:
    built = script(tmp_path / "cargo-target/release/ottla", "echo built")
    script(tmp_path / "tools/cargo", f"""test -f Cargo.lock && echo "$@" > {tmp_path}/arguments
        echo '{{"reason": "compiler-artifact", "target": {{"name": "ottla"}}, "executable": null}}'
        echo '{{"reason": "compiler-artifact", "target": {{"name": "ottla"}}, "executable": "'$CARGO_TARGET_DIR'/release/ottla"}}'""")
    requirement = str(places.PACKAGE)
    if from_git:
        repository = shutil.copytree(source, tmp_path / "repository", symlinks=True, ignore=shutil.ignore_patterns("PKG-INFO"))
        for arguments in (["init"], ["add", "."], ["-c", "user.name=test", "-c", "user.email=test@example.invalid", "commit", "-m", "Test"]):
            run("git", *arguments, cwd=repository)
        requirement = f"git+file://{repository}"
    install = [venv / "bin/pip", "install", "--target", tmp_path / "installed", requirement]
    run(*install, PATH=f"{tmp_path}/tools:{os.defpath}", CARGO_TARGET_DIR=built.parents[1])
    assert (tmp_path / "arguments").read_text().startswith("build --release --locked --bin ottla ")
    assert run(tmp_path / "installed/bin/ottla") == "built"


@pytest.mark.parametrize("cargo, cause", [(None, "cargo is not on the PATH"), ("exit 101", "exited with status 101")])
def test_a_failed_build_gives_the_cause(venv: Path, tmp_path: Path, cargo: str | None, cause: str) -> None:
    if cargo:
        script(tmp_path / "cargo", cargo)
    assert cause in run("env", f"PATH={tmp_path}", venv / "bin/pip", "wheel", "--wheel-dir", tmp_path, places.PACKAGE, status=1)
