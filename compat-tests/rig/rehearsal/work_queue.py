"""The worker of the queue of docs/guides/queues.md."""
import contextlib
import random
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any

from confluent_kafka import AcknowledgeType, KafkaException

from ..messages import Message
from ..share_workers import Worker
from ..wait import until
from .checkers import Delivery, check_jobs, check_retries
from .workloads import IMPATIENT, PROGRESS_SECONDS, Client, Connection

TOPIC, GROUP = "shop-jobs", "shop-workers"


def run(job: int, attempt: int) -> AcknowledgeType:
    """Of 20 jobs, one is corrupt, one fails every time, and one succeeds at the third attempt."""
    kind = job % 20
    if kind == 0:
        return AcknowledgeType.REJECT
    return AcknowledgeType.RELEASE if kind == 1 or (kind == 2 and attempt < 3) else AcknowledgeType.ACCEPT


class QueueWorker(Client):
    def __init__(self, settings: Mapping[str, str], query: Callable[[str], Message], rng: random.Random) -> None:
        """`settings` are those of the group, and `query` runs a command in the current cluster."""
        super().__init__(GROUP, rng)
        self.settings, self.query = settings, query
        self.deliveries: list[Delivery] = []
        # The worker holds this lock until it has recorded the jobs that it has acknowledged, so that none seems skipped.
        self._working = threading.Lock()

    def _run(self) -> None:
        with Worker(self.connection.bootstrap, GROUP, TOPIC, IMPATIENT | self.connection.librdkafka) as worker:
            while not self._stopping.wait(self.rng.uniform(0, 0.4)):
                try:
                    if messages := worker.poll():
                        with self._working:
                            self._work(worker.consumer, messages)
                except KafkaException as error:
                    if error.args[0].fatal():
                        raise
                    self.errors.append(str(error))

    def _work(self, consumer: Any, messages: list[Any]) -> None:
        received, jobs = time.monotonic(), [it for it in messages if not it.error()]
        self.errors += [str(it.error()) for it in messages if it.error()]
        outcomes = [run(int(it.key()), it.delivery_count()) for it in jobs]
        confirmed, sent = set(), time.monotonic()
        try:
            for job, outcome in zip(jobs, outcomes, strict=True):
                consumer.acknowledge(job, outcome)
            results = consumer.commit_sync()
            self.errors += [str(it) for it in results.values() if it]
            confirmed = {it.partition for it, error in results.items() if not error}
        finally:
            # The jobs have run, even if their acknowledgement has failed.
            self.deliveries += [Delivery(int(job.key()), job.delivery_count(), outcome.name.lower(), received, sent if job.partition() in confirmed else None)
                                for job, outcome in zip(jobs, outcomes, strict=True)]

    def until_progress(self) -> None:
        count = len(self.deliveries)
        self._until("settles a job", lambda: any(it.acknowledged for it in self.deliveries[count:]))

    def check(self, connection: Connection) -> list[str]:
        """Waits until the jobs that the topic has now are settled."""
        jobs, start_offsets = connection.read(TOPIC), dict[int, int]()

        def is_settled() -> bool:
            [group] = self.query(f"groups describe {GROUP}")["groups"]
            start_offsets.update({it["partition"]: it["offset"] or 0 for it in group["offsets"]})
            return all(it.offset < start_offsets.get(it.partition, 0) for it in jobs)

        # After a timeout, the checker names the unsettled jobs.
        with contextlib.suppress(AssertionError):
            until("the jobs are settled", is_settled, PROGRESS_SECONDS, every=0.25)
        letters = connection.as_user("admin").read(self.settings["errors.deadletterqueue.topic.name"])
        # The deliveries are copied last, so that they include those of every letter.
        with self._working:
            deliveries = self.deliveries.copy()
        limit, backoff_ms = (int(self.settings[it]) for it in ("share.delivery.count.limit", "share.release.backoff.ms"))
        return check_jobs(jobs, deliveries, letters, start_offsets) + check_retries(deliveries, limit, backoff_ms / 1000)
