"""What `soak.py --features` does at each step of a run: it drives the extra workloads and samples resources."""
import pathlib
import time
from functools import partial

from . import soak_resources
from .admin import create_topics
from .broker import Broker
from .cluster import Cluster
from .remote_storage import TIERING
from .soak_workloads import Compaction, Tiering, Transactions
from .wait import until

SAMPLE_SECONDS = 5


class Features:
    def __init__(self, server: Broker | Cluster, main_topic: str, work: pathlib.Path, seed: int) -> None:
        """Configures the nodes, which must not have started yet. The object store is in `work`, where no fault reaches it."""
        self.server, self.main_topic, self.work, self.store = server, main_topic, work, work.resolve() / "remote-store"
        self.nodes = server.nodes if isinstance(server, Cluster) else [server]
        self.workloads = [kind(self.nodes, seed) for kind in (Transactions, Compaction, Tiering)]
        self.samples: list[soak_resources.Sample] = []
        self.store.mkdir(parents=True)
        for node in self.nodes:
            # With the default delays, a node would often be killed before its first cleaner pass or retention check.
            node.properties |= TIERING | {"remote.storage.url": f"file://{self.store}", "remote.log.manager.task.interval.ms": 1000,
                                          "log.initial.task.delay.ms": 1000, "log.retention.check.interval.ms": 1000, "log.cleaner.backoff.ms": 1000}
            node.write_config()

    def start(self) -> None:
        for workload in self.workloads:
            create_topics(self.server, workload.topic, partitions=workload.partitions, replicas=min(3, len(self.nodes)), config=workload.config)
            workload.thread.start()

    def until_progress(self, when: str, seconds: float) -> None:
        for workload, mark in [(workload, workload.progress) for workload in self.workloads]:
            until(f"{when}: the producer of {workload.topic} makes progress", partial(workload.has_passed, mark), seconds, every=0.1)

    def until_in_sync(self) -> None:
        """A fault waits only for the main topic. The next one must not destroy a replica while another topic is still short of one."""
        if isinstance(self.server, Cluster):
            self.server.until_in_sync(*self.server.metadata().topics)

    def sample(self, began: float) -> None:
        """Samples resources unless that was done recently. `began` is the monotonic time of the run's start."""
        seconds = time.monotonic() - began
        if not self.samples or seconds >= self.samples[-1].seconds + SAMPLE_SECONDS:
            self.samples += soak_resources.sample(seconds, self.nodes, self.main_topic, self.store)

    def check_resources(self, began: float) -> list[str]:
        lines, wrong = soak_resources.judge(self.samples, time.monotonic() - began)
        print("\n".join(f"  {line}" for line in lines), flush=True)
        return wrong

    def stop(self) -> None:
        for workload in self.workloads:
            workload.stopping.set()
        for workload in self.workloads:
            workload.thread.join(180)
            assert not workload.thread.is_alive(), f"the producer of {workload.topic} does not stop"

    def check(self, when: str) -> list[str]:
        self.until_in_sync()
        return [f"{when}: {workload.topic}: {line}" for workload in self.workloads for line in workload.failures[:3] + workload.check()]

    def end(self) -> None:
        """Writes the histories and the samples beside the journals of the other clients, whatever state the run is in."""
        for workload in self.workloads:
            workload.stopping.set()
            (self.work / f"{workload.topic}.history").write_text("".join(f"{line}\n" for line in workload.history()))
        (self.work / "resources.history").write_text("".join(f"{sample}\n" for sample in self.samples))
