"""Runs the code blocks of the README, the getting-started guide and the HTTP guide, in order, as a reader would.

An HTML comment on the line before a block changes how it is treated:

- `<!-- output -->`: each line of the block must appear in the output of the block before it.
- `<!-- not run: REASON -->`: the block cannot run here. Any other block must be shell or Python, and must succeed.

The examples run with three substitutions: free ports replace 8082 and 9092 to 9094, the binary under test replaces `cargo run --all-features --`,
and the process id of a cluster's node 1 replaces `PID`. A block that starts a server first stops the previous ones, as the pages tell the reader
to do, unless it restarts a node of the cluster with `--config`.
"""

import os
import re
import shlex
import signal
import subprocess
import sys
from dataclasses import dataclass, field

import pytest
from rig import places
from rig.broker import READY, free_port, kafka_command
from rig.java import MAINS
from rig.process import DIES_WITH_US
from rig.wait import until

BLOCK = re.compile(r"^(?:<!-- ([^\n]*) -->\n)?```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
SERVER = re.compile(r"ottla (start|dev-cluster)\b")
READY_LINES = {"start": READY, "dev-cluster": "The cluster serves"}


@dataclass
class Example:
    language: str
    code: str
    expected: list[str] = field(default_factory=list)


def examples(page):
    """Returns the runnable blocks of a page, each with its expected output."""
    found = []
    for marker, language, code in BLOCK.findall(page):
        if marker == "output":
            found[-1].expected += code.splitlines()
        elif not re.fullmatch(r"not run: \S.*", marker):
            assert language in ("sh", "python"), f"Mark this block as output or as not run:\n{code}"
            found.append(Example(language, code))
    hidden = re.search(r"^(    |\t| +```).*", BLOCK.sub("", page), re.MULTILINE)
    assert not hidden, f"An indented code block would not be run: {hidden[0]}"
    return found


class Reader:
    """A user's terminals: an empty home directory, the tools on the PATH, and the servers that run in them."""

    def __init__(self, home):
        self.home, self.servers = home, []
        self.port = free_port(6)  # Three brokers and three controllers.
        self.rest_port = free_port()
        tools = home / "bin"
        tools.mkdir()
        (tools / "ottla").symlink_to(places.OTTLA.resolve())
        (tools / "python").write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} "$@"\n')
        (tools / "python").chmod(0o755)
        if not places.missing("java"):
            for name, main in MAINS.items():
                script = tools / f"{name}.sh"
                script.write_text(f'#!/bin/sh\nexec {shlex.join(kafka_command("-Xmx256M", main))} "$@"\n')
                script.chmod(0o755)
        self.env = {"HOME": str(home), "PATH": f"{tools}{os.pathsep}{os.environ['PATH']}"}
        self.env["OTTLA_BOOTSTRAP_SERVER"] = f"localhost:{self.port}"  # The default, with the substituted port.

    def follow(self, example):
        code = re.sub(r"\b909([234])\b", lambda port: str(self.port + int(port[1]) - 2), example.code)
        code = code.replace("cargo run --all-features --", "ottla").replace("localhost:8082", f"localhost:{self.rest_port}")
        if code.startswith("ottla start --config"):
            output = self.start(shlex.split(code), READY)
        elif server := SERVER.match(code):
            self.stop()
            rest = ["-o", f"rest.listener=127.0.0.1:{self.rest_port}", "-o", "rest.listener.fallback=false"] if server[1] == "start" else []
            output = self.start([*shlex.split(code, comments=True), *rest, "--port", str(self.port)], READY_LINES[server[1]])
        elif re.search(r"\bPID\b", code):
            _, log = self.servers[0]
            output = self.run(example.language, code.replace("PID", re.search(r"Process ids: node 1 is (\d+)", log.read_text())[1]))
            until("node 1 has exited", lambda: "node 1 exited" in log.read_text())
        else:
            output = self.run(example.language, code)
        for line in example.expected:
            assert line in output, f"{code}\ndid not print {line!r}:\n{output}"
        return output

    def run(self, language, code):
        interpreter = ["python"] if language == "python" else ["bash", "-e", "-o", "pipefail"]
        # `timeout` signals the whole pipeline, so a client that hangs is not left behind.
        command = ["timeout", "180", *interpreter, "-c", code]
        done = subprocess.run(
            command, cwd=self.home, env=self.env, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, f"{code}\nexited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def start(self, command, ready):
        log = self.home / f"server-{len(self.servers)}.log"
        with log.open("w") as out:
            server = subprocess.Popen(
                [*DIES_WITH_US, *command],
                cwd=self.home,
                env=self.env,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                start_new_session=True,
            )
        self.servers.append((server, log))
        until(f"{command} is ready", lambda: ready in log.read_text() or server.poll() is not None, 120)
        assert server.poll() is None, log.read_text()
        return log.read_text()

    def stop(self):
        """Presses Ctrl-C in each terminal, which must shut the servers down cleanly."""
        for server, _ in self.servers:
            os.killpg(server.pid, signal.SIGINT)
        for server, log in self.servers:
            assert server.wait(120) == 0, log.read_text()
        self.servers.clear()

    def close(self):
        for server, _ in self.servers:
            if server.poll() is None:
                os.killpg(server.pid, signal.SIGKILL)
                server.wait()


@pytest.fixture
def reader(tmp_path):
    reader = Reader(tmp_path)
    yield reader
    reader.close()


def follow(reader, page):
    """Runs a page's examples, and returns all that they printed."""
    output = "".join(reader.follow(example) for example in examples((places.PACKAGE / page).read_text()))
    reader.stop()
    return output


@pytest.mark.kcat
@pytest.mark.curl
@pytest.mark.ottla_only("the examples start ottla")
def test_the_readme_works(reader):
    output = follow(reader, "README.md")
    assert READY in output
    assert re.search(r'\nhello\n\{"topic":"greetings","partition":0,"offset":1,"timestamp":\d+\}\n?\Z', output), output


@pytest.mark.ottla_only("the examples start ottla")
def test_the_getting_started_guide_works(reader):
    output = follow(reader, "docs/guides/getting-started.md")
    assert READY_LINES["dev-cluster"] in output and output.count("replicated\nstill writable\n") == 2, output


@pytest.mark.curl
@pytest.mark.ottla_only("the examples start ottla")
def test_the_http_guide_works(reader):
    assert follow(reader, "docs/guides/http.md").count("packed ") == 3


@pytest.mark.ottla_only("this is ottla's command line")
def test_bash_completes_commands_and_options(reader):
    complete = 'source <(ottla completions bash); COMP_WORDS=({0}); COMP_CWORD={1}; _ottla ottla "${{COMP_WORDS[-1]}}" x; echo "${{COMPREPLY[@]}}"'
    assert reader.run("sh", complete.format("ottla top", 1)) == "topics\n"
    assert reader.run("sh", complete.format("ottla topics create --parti", 3)) == "--partitions\n"
    assert reader.run("sh", complete.format("ottla -b kafka-1 topics l", 4)) == "list ls\n"


@pytest.mark.parametrize(
    ("page", "error"),
    [
        ("```sh\nfalse | cat\necho done\n```", "exited with 1"),
        ("```python\nraise SystemExit(3)\n```", "exited with 3"),
        ("```sh\necho one\n```\n\n<!-- output -->\n```text\ntwo\n```", "did not print 'two'"),
        ("```go\nmain()\n```", "Mark this block"),
        ("Run:\n\n    ottla start\n", "indented code block"),
    ],
    ids=["shell", "python", "output", "language", "indented"],
)
def test_a_broken_example_fails(reader, page, error):
    with pytest.raises(AssertionError, match=error):
        for example in examples(page):
            reader.follow(example)
