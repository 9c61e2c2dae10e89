"""An application that produces through the REST API."""
import http.client
import itertools
import random
import ssl

from ..rest import Rest, error_code
from ..schema_registry import basic
from .checkers import Ack, check_http_failures, word
from .workloads import PARTITIONS, REQUEST_TIMEOUT_MS, Connection, NumberProducer


class HttpProducer(NumberProducer):
    """Changes the broker after a failure. It never repeats a record, so the brokers' own retries must not duplicate one."""

    def __init__(self, topic: str, port: int, path: str, rng: random.Random) -> None:
        super().__init__(topic, {}, rng)
        self.port, self.path = port, path
        self.error_codes: list[int] = []

    def _run(self) -> None:
        login, hosts = self.connection.librdkafka, self.rng.sample(self.connection.hosts, len(self.connection.hosts))
        tls, headers = ssl.create_default_context(cafile=login["ssl.ca.location"]), basic(login["sasl.username"], login["sasl.password"])
        brokers = itertools.cycle(Rest(f"https://{it}:{self.port}", headers, tls, host=it, timeout=REQUEST_TIMEOUT_MS / 1000) for it in hosts)
        broker = next(brokers)
        while not self._stopping.wait(self.rng.uniform(0, 0.4)):
            number, self.sent = self.sent, self.sent + 1
            if not self._send(broker, number):
                broker = next(brokers)

    def _send(self, broker: Rest, number: int) -> bool:
        try:
            response = broker.post(self.path, word(number).encode(), key=number, partition=number % PARTITIONS)
        except ssl.SSLCertVerificationError:
            # A wrong certificate is not an outage.
            raise
        except (OSError, http.client.HTTPException) as error:
            self.errors.append(repr(error))
            return False
        if response.status // 100 == 2:
            self.acknowledged[number] = Ack(response.json()["partition"], response.json()["offset"])
        else:
            self.errors.append(response.text)
            self.error_codes.append(error_code(response))
        return number in self.acknowledged

    def check(self, connection: Connection) -> list[str]:
        return super().check(connection) + check_http_failures(self.error_codes)
