"""The grouped help, and what users of kcat and rpk type: `consume -f`, options before the command, `--brokers`, `ls` and `cluster info`."""
import base64
import json
import pty
import re
import subprocess

import pytest
from rig import places
from rig.broker import free_port

LEAP_DAY = 1709211845006  # 2024-02-29T13:04:05.006Z
RECORDS = [
    {"key": "k", "value": "é1", "headers": [{"key": "a", "value": "1"}, {"key": "b", "value": None}, {"key": "c", "value": ""}]},
    {"key": None, "value": None},
    {"key": "", "value": {"base64": base64.b64encode(b"\0\xff\n").decode()}},
]


def ottla(*args, stdin=b"", status=0, stdout=subprocess.PIPE):
    done = subprocess.run([places.OTTLA, *map(str, args)], input=stdin, stdout=stdout, stderr=subprocess.PIPE, timeout=90, check=False)
    assert done.returncode == status, done
    return done


def produce(broker, topic, records):
    lines = "".join(json.dumps(it | {"timestamp": LEAP_DAY}) + "\n" for it in records)
    ottla("-b", broker.bootstrap, "--json", "produce", topic, "-p", 1, stdin=lines.encode())


@pytest.fixture
def filled(broker, topic):
    name = topic(partitions=2)
    produce(broker, name, RECORDS)
    return name


def consume(broker, topic, *args, **more):
    return ottla("-b", broker.bootstrap, "consume", topic, "-e", *args, **more).stdout


def test_the_help_has_groups_and_begins_with_the_everyday_commands():
    text = ottla("--help").stdout.decode()
    groups = re.findall(r"^([A-Z][a-z ]+):\n((?:  [a-z].*\n)+)", text, re.MULTILINE)
    assert groups[0][0] == "Everyday commands" and len(groups) > 4
    assert re.findall(r"^  (\S+)", groups[0][1], re.MULTILINE) == ["start", "produce", "consume", "topics", "groups", "cluster"]
    assert "docker-configure" not in text and "--bootstrap-server" in text and "\x1b" not in text
    assert text == ottla("help").stdout.decode() == ottla(status=2).stderr.decode()
    assert ottla("help", "consume").stdout == ottla("consume", "--help").stdout
    assert b"--bootstrap-server" not in ottla("start", "--help").stdout


def test_every_list_is_also_ls():
    """The completion script has a case `PARENT,NAME)` for each name of each subcommand."""
    script = ottla("completions", "bash").stdout.decode()
    lists, aliases = ({it for it in re.findall(rf"(\w+),{name}\)", script) if "help" not in it} for name in ("list", "ls"))
    assert lists == aliases and len(lists) >= 13
    assert ottla("cluster", "features", "ls", "--help").stdout == ottla("cluster", "features", "list", "--help").stdout


def test_ls_info_and_brokers(broker, topic):
    name = topic()
    assert name.encode() in ottla("topics", "ls", "--brokers", broker.bootstrap).stdout
    assert broker.bootstrap.encode() in ottla("--brokers", broker.bootstrap, "cluster", "info").stdout


def test_connection_options_may_precede_the_command(broker, topic, tmp_path, monkeypatch):
    name, server, closed = topic(), broker.bootstrap, f"127.0.0.1:{free_port()}"
    file = tmp_path / "ottla" / "topics.properties"
    file.parent.mkdir()
    file.write_text(f"bootstrap.servers={server}\n")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    for line in [
        f"-b {server} --json topics list",
        f"--json -b{server} topic ls --json",
        f"--bootstrap-server={server} --api-timeout-ms 1m topics --json list",
        f"--command-config {file} topics list --json",
        "--profile topics topics list --json",
        f"-X bootstrap.servers={server} topics -X client.id=a list -X client.id=b --json",
        f"-b {closed} topics -b {closed} list -b {server} --json",
    ]:
        assert name in [it["name"] for it in json.loads(ottla(*line.split()).stdout)["topics"]], line
    assert b"cannot be used with" in ottla("--profile", "topics", "topics", "list", "--command-config", file, status=2).stderr
    assert ottla("-b", server, "help", "topics").stdout == ottla("topics", "--help").stdout


@pytest.mark.parametrize(("line", "error"), [
    ("-b host:1 start --port 0", "'-b' does not apply to 'ottla start', which does not connect to a cluster"),
    ("-Xsasl.password=secret version", "'-X' does not apply to 'ottla version'"),
    ("--json --brokers=host:1 log dump file", "'--brokers' does not apply to 'ottla log dump'"),
    ("--json random-uuid", "'--json' does not apply to 'ottla random-uuid', which has no JSON output"),
    ("--port 0 start", "unexpected argument '--port'"),
    ("-b host:1 topicz", "unrecognized subcommand 'topicz'"),
    ("-b host:1", "requires a subcommand"),
    ("-b", "a value is required"),
])
def test_an_option_that_does_not_apply_is_named(line, error):
    stderr = ottla(*line.split(), status=2).stderr.decode()
    assert error in stderr and "secret" not in stderr


@pytest.mark.kcat
def test_a_format_prints_what_kcat_prints(broker, filled):
    for template in [r"%t [%p] at %o, %T:\t%k (%K) %s (%S) %h 100%%\r\n", "%R%s", r"-- {\"k\":\"%k\",\"n\":%o}\x2c\\\033[0m\n"]:
        kcat = subprocess.run(["kcat", "-C", "-b", broker.bootstrap, "-t", filled, "-e", "-f", template], capture_output=True, timeout=90, check=True)
        assert consume(broker, filled, "-f", template) == kcat.stdout != b""


def test_the_tokens_and_modifiers_of_rpk(broker, filled):
    for template, expected in [
        (r"%i %k=%v %V %H %d\n", f"1 k=é1 3 3 {LEAP_DAY}\n2 = 0 0 {LEAP_DAY}\n3 =".encode() + b"\0\xff\n 3 0 %d\n" % LEAP_DAY),
        ("%v{hex} %k{base64} %k{base64raw};", b"c3a931 aw== aw;  ;00ff0a  ;"),
        ("%K{big32}%V{little16}%p{byte}", b"\0\0\0\1\3\0\1" b"\0\0\0\0\0\0\1" b"\0\0\0\0\3\0\1"),
        ("%o{hex16} %o{bool} %d{hex4};", b"0000 false e;0001 true e;0002 true e;"),
        ("%{%h{{%k:%v{hex}:%V}}%}", b"{{a:31:1}{b::0}{c::0}}{}{}"),
        ("%d{strftime## [%F %T %z] ##}", b" [2024-02-29 13:04:05 +0000] " * 3),
        ("%d{go[2006-01-02T15:04:05.000Z07:00]}", b"2024-02-29T13:04:05.006Z" * 3),
    ]:
        assert consume(broker, filled, "--format", template) == expected, template
    assert consume(broker, filled, "-f", "json") == consume(broker, filled, "--json")


def test_a_terminal_gets_escapes_for_the_record_but_not_for_the_format(broker, topic):
    name = topic(partitions=2)
    produce(broker, name, [{"key": "\x1b", "value": "\x9b" + "x" * 25, "headers": [{"key": "\x1b", "value": "\x1b"}]}])
    screen, terminal = pty.openpty()
    with open(screen, "rb") as shown, open(terminal, "wb"):
        consume(broker, name, "-f", r"\x1b[1m%k %s %h %h{%k%v} %V{byte}\n", stdout=terminal)
        assert shown.readline() == b"\x1b[1m" + rb"\u{1b} \u{9b}" + b"x" * 25 + rb" \u{1b}=\u{1b} \u{1b}\u{1b} \u{1b}" + b"\r\n"


@pytest.mark.parametrize(("args", "error"), [
    (["%z"], "unknown token %z"),
    (["%é"], "unknown token %é"),
    (["%e"], "rpk's token %e is not supported"),
    (["100%"], "Write %%"),
    ([r"%s\q"], r"unknown escape \q"),
    ([r"\x+1"], "two hexadecimal digits"),
    (["%s\\"], "ends with a backslash"),
    (["%v{unpack[>I]}"], "unsupported modifier in %v{unpack[>I]}"),
    (["%o{big24}"], "unsupported modifier in %o{big24}"),
    (["%v{hex"], "no closing brace"),
    (["%h{%k"], "no closing brace"),
    (["%h{%h}"], "inside %h"),
    (["%d{strftime[%A]}"], "unsupported time layout at '%A'"),
    (["%d{go[Jan 2]}"], "unsupported time layout at 'Jan 2'"),
    (["%d{go[2006}"], "in brackets"),
    (["yaml"], "use json, or a format"),
    ([""], "use json, or a format"),
    (["-e"], "use json, or a format"),
    (["%s", "--json"], "cannot be used with"),
    (["%s", "--print", "key"], "cannot be used with"),
])
def test_a_wrong_format_is_rejected_before_connecting(args, error):
    assert error in ottla("-b", f"127.0.0.1:{free_port()}", "consume", "orders", "-f", *args, status=2).stderr.decode()
