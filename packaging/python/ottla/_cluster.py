"""`Cluster`, and the list of the clusters that are open in this process."""
import atexit
import contextlib
import dataclasses
import os
import shutil
import sys
from collections.abc import Iterable, Mapping, Sequence
from types import TracebackType
from typing import Any

from ._binary import find_binary
from ._process import ClusterError, Process

LOG_LINES = 50


@dataclasses.dataclass(frozen=True)
class Node:
    """A broker. Its addresses do not change when it restarts."""

    id: int
    address: str
    schema_registry_url: str | None
    http_url: str
    log_file: str
    rest_url: str | None = None
    listeners: dict[str, str] = dataclasses.field(default_factory=dict, hash=False)
    """The advertised `host:port` of each extra listener, by name."""


@dataclasses.dataclass(frozen=True)
class Security:
    """The superuser's SASL_SSL credentials. `librdkafka` and `java` have them as the settings of those clients."""

    username: str
    password: str
    mechanism: str
    ca_file: str
    librdkafka: dict[str, str]
    java: dict[str, str]


class Cluster:
    """Brokers on free ports of 127.0.0.1, each in its own process.

    The constructor returns when clients can produce, join groups and begin transactions. `close`, the end of a `with` block or the exit of
    this process ends the brokers and deletes their data. Any thread may call the methods; they run one at a time, and raise `ClusterError`.

    Args:
        nodes: The number of brokers.
        settings: `server.properties` settings for every node.
        topics: The topics to create: their names, or the number of partitions of each.
        secure: Requires TLS and SASL. `security` then has the credentials.
        first_node_id: The ID of the first node, such as 0. The other nodes count up from it.
        port: The Kafka port of the first node, from which the others count up, or that of each node. 0 is a free port.
        registry_port: The port of the schema registry, in the form of `port`.
        listeners: Extra listeners for Kafka clients, each as `NAME[,protocol=PROTOCOL][,host=HOST][,port=PORT][,advertise=HOST[:PORT]]`.
        allow_unknown_settings: Starts with a setting that ottla does not know, as Kafka does.
    """

    bootstrap_servers: str
    """The `host:port` of every node, separated by commas."""
    listeners: dict[str, str]
    """The bootstrap servers of each extra listener, by its name in capitals."""
    cluster_id: str
    data_dir: str
    nodes: dict[int, Node]
    """Every node by its ID, whether it is running or not."""
    security: Security | None

    def __init__(
        self,
        nodes: int = 1,
        *,
        settings: Mapping[str, object] | None = None,
        topics: Iterable[str] | Mapping[str, int | None] = (),
        secure: bool = False,
        first_node_id: int = 1,
        port: int | Sequence[int] = 0,
        registry_port: int | Sequence[int] = 0,
        listeners: Iterable[str] = (),
        allow_unknown_settings: bool = False,
    ) -> None:
        argv = [find_binary(), "test-cluster", f"--nodes={nodes}", *(["--secure"] if secure else [])]
        argv += [f"-o{key}={value}" for key, value in _as_properties(settings).items()]
        argv += [f"--topic={name}" if count is None else f"--topic={name}:{count}" for name, count in partition_counts(topics).items()]
        argv += [f"--listener={listener}" for listener in listeners_by_name(listeners).values()]
        # A default is left out, because an older OTTLA_BIN may lack the option.
        argv += [f"--{option}={value}" for option, value in _as_properties({"port": port or None, "registry-port": registry_port or None}).items()]
        argv += [f"--first-node-id={first_node_id}"] if first_node_id != 1 else []
        argv += ["--allow-unknown-settings"] if allow_unknown_settings else []
        self._process = Process(argv)
        try:
            _open[self] = False
            ready = self._process.first_line()
            self.bootstrap_servers, self.cluster_id, self.data_dir = ready["bootstrap_servers"], ready["cluster_id"], ready["data_dir"]
            self.nodes = {node["id"]: _from_json(Node, node) for node in ready["nodes"]}
            self.listeners = ready.get("listeners", {})
            self.security = _from_json(Security, ready["security"]) if ready["security"] else None
            self._schema_registry_url: str | None = ready["schema_registry_url"]
            self._rest_url: str | None = ready.get("rest_url")
            _open[self] = True
        except BaseException:
            self._process.close()
            _open.pop(self, None)
            raise

    @property
    def schema_registry_url(self) -> str:
        """The schema registry of the first node."""
        if self._schema_registry_url is None:
            raise ClusterError("This ottla binary was built without the schema registry")
        return self._schema_registry_url

    @property
    def schema_registry_urls(self) -> str:
        """The registries of all nodes, separated by commas, for a client that must survive the loss of a node."""
        return ",".join(node.schema_registry_url or self.schema_registry_url for node in self.nodes.values())

    @property
    def rest_url(self) -> str:
        """The REST API of the first node. Each of `nodes` has its own, which serves every partition."""
        if self._rest_url is None:
            raise ClusterError("This ottla binary is older than the REST API")
        return self._rest_url

    def stop(self, node: int) -> None:
        """Shuts a node down gracefully. It keeps its data and its addresses."""
        self._request("stop", node=node)

    def kill(self, node: int) -> None:
        """Ends a node with SIGKILL. It keeps its data and its addresses."""
        self._request("kill", node=node)

    def start(self, node: int) -> None:
        """Restarts a stopped or killed node, and returns when it serves clients, if the controller quorum allows that."""
        self._request("start", node=node)

    def pause(self, node: int) -> None:
        """Freezes a node with SIGSTOP. Its connections stay open."""
        self._request("pause", node=node)

    def resume(self, node: int) -> None:
        """Continues a paused node."""
        self._request("resume", node=node)

    def stop_registry(self, node: int | None = None) -> None:
        """Closes the port and the connections of the schema registry on one node, or on all. The brokers keep running."""
        self._request("stop_registry", node=node)

    def start_registry(self, node: int | None = None) -> None:
        """Serves the schema registry again on one node, or on all, with its schemas and its URL."""
        self._request("start_registry", node=node)

    def leader(self, topic: str, partition: int = 0) -> int:
        """Waits until the partition has a leader that is running and not paused, and returns its ID."""
        return int(self._request("leader", topic=topic, partition=partition)["node"])

    def create_topic(
        self, topic: str, partitions: int | None = None, *, replication_factor: int | None = None, config: Mapping[str, object] | None = None
    ) -> None:
        """Creates a topic, and returns when every running node knows its leaders."""
        self._request("create_topic", topic=topic, partitions=partitions, replication_factor=replication_factor, config=_as_properties(config))

    def logs(self, lines: int = LOG_LINES) -> str:
        """Returns the last lines of each node's log."""
        return str(self._request("logs", lines=lines)["logs"])

    def close(self) -> None:
        """Ends every node and deletes the data. Further calls do nothing."""
        if self not in _open:
            return
        failure = self._process.close()
        _open.pop(self, None)
        if failure:
            shutil.rmtree(self.data_dir, ignore_errors=True)
            raise ClusterError(failure)

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        """If the block failed, prints the end of the logs to standard error before they are deleted."""
        try:
            # pytest's failures do not derive from Exception.
            if error and not isinstance(error, (KeyboardInterrupt, SystemExit, GeneratorExit)) and self in _open:
                print(logs_for_report(self), file=sys.stderr)
        finally:
            self.close()

    def __repr__(self) -> str:
        return f"<ottla.Cluster {getattr(self, 'bootstrap_servers', 'starting')}>"

    def _request(self, command: str, **fields: object) -> dict[str, Any]:
        return self._process.request({"command": command, **{key: value for key, value in fields.items() if value is not None}})


def partition_counts(topics: Iterable[str] | Mapping[str, int | None]) -> dict[str, int | None]:
    """A count of None stands for the brokers' `num.partitions`."""
    if isinstance(topics, Mapping):
        return dict(topics)
    return dict.fromkeys([topics] if isinstance(topics, str) else topics)


def listeners_by_name(listeners: Iterable[str]) -> dict[str, str]:
    return {listener.split(",")[0].strip().upper(): listener for listener in ([listeners] if isinstance(listeners, str) else listeners)}


def _as_properties(settings: Mapping[str, object] | None) -> dict[str, str]:
    def text(value: object) -> str:
        if isinstance(value, (list, tuple, range)):
            return ",".join(map(text, value))
        return str(value).lower() if isinstance(value, bool) else str(value)

    return {key: text(value) for key, value in (settings or {}).items() if value is not None}


def _from_json[T: (Node, Security)](kind: type[T], fields: dict[str, Any]) -> T:
    """Ignores the fields that a newer binary adds. A field that an older binary lacks keeps its default."""
    return kind(**{field.name: fields[field.name] for field in dataclasses.fields(kind) if field.name in fields})


def logs_for_report(cluster: Cluster) -> str:
    """Reads the files if the process has died, or still runs the command in which the test timed out. An error would hide the test's failure."""
    if not cluster._process.is_busy:
        with contextlib.suppress(ClusterError):
            return cluster.logs()
    return "\n".join(f"--- node {node.id} ---\n{_tail(node.log_file)}" for node in cluster.nodes.values())


def _tail(path: str) -> str:
    try:
        with open(path, "rb") as file:
            file.seek(max(0, os.fstat(file.fileno()).st_size - (1 << 16)))
            lines = file.read(1 << 16).decode(errors="replace").splitlines()[-LOG_LINES:]
    except OSError as error:
        return str(error)
    return "\n".join(line if line.isprintable() else ascii(line) for line in lines)


# Whether each open cluster has started. The reference also keeps the garbage collector from closing a cluster's pipe.
_open: dict[Cluster, bool] = {}


def running_clusters() -> list[Cluster]:
    return [cluster for cluster, has_started in _open.copy().items() if has_started]


@atexit.register
def _close_all() -> None:
    """The clusters would also end with this process, but only after it has exited."""
    with contextlib.ExitStack() as stack:
        for cluster in running_clusters():
            stack.callback(cluster.close)


def _disown_all() -> None:
    while _open:
        _open.popitem()[0]._process.disown()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disown_all)
