"""One authenticated round trip with each client library: it produces a record and fetches the first record of partition 0.

Every function returns the size of that record, or raises `Rejected` with what the library reports.
"""
import asyncio
import contextlib
import dataclasses
import json
import logging
import ssl
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import aiokafka
import aiokafka.abc
import confluent_kafka
import kafka
import kafka.errors
from kafka.net.sasl.oauth import AbstractTokenProvider

from . import places
from .java import Tools
from .wait import until

JAVA_SECURITY = "org.apache.kafka.common.security"
TIMEOUT_SECONDS = 60


class Rejected(Exception):
    pass


@dataclasses.dataclass(frozen=True)
class Login:
    bootstrap: str
    mechanism: str | None = None
    user: str = ""
    password: str = ""
    is_delegation_token: bool = False
    jwt: Path | None = None
    # The trusted CA. Without one the connection has no TLS.
    ca: Path | None = None
    # A PEM file with the client's key and certificate.
    identity: Path | None = None

    @property
    def protocol(self) -> str:
        return ("SASL_" if self.mechanism else "") + ("SSL" if self.ca else "PLAINTEXT")

    def token(self) -> str:
        return self.jwt.read_text() if self.jwt else ""


@contextlib.contextmanager
def java_properties(login: Login) -> Iterator[str]:
    """The path of a client configuration for Kafka's tools."""
    settings: dict[str, object] = {"security.protocol": login.protocol, "linger.ms": 0, "fetch.max.wait.ms": 20}
    if login.ca:
        settings |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": login.ca}
    if login.identity:
        settings |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": login.identity}
    if login.jwt:
        settings |= {"sasl.mechanism": login.mechanism, "sasl.oauthbearer.token.endpoint.url": login.jwt.as_uri(),
                     "sasl.jaas.config": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginModule required;",
                     "sasl.login.callback.handler.class": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginCallbackHandler"}
    elif login.mechanism:
        module = "plain.PlainLoginModule" if login.mechanism == "PLAIN" else "scram.ScramLoginModule"
        options = f'username="{login.user}" password="{login.password}"' + (" tokenauth=true" if login.is_delegation_token else "")
        settings |= {"sasl.mechanism": login.mechanism, "sasl.jaas.config": f"{JAVA_SECURITY}.{module} required {options};"}
    with tempfile.NamedTemporaryFile("w", suffix=".properties") as file:
        file.write("".join(f"{key}={value}\n" for key, value in settings.items()))
        file.flush()
        yield file.name


def java(tools: Tools, login: Login, topic: str) -> int:
    with java_properties(login) as properties:
        common = ("--bootstrap-server", login.bootstrap, "--command-config", properties, "--topic", topic)
        produced = tools.run("kafka-console-producer", *common, "--sync", stdin=b"java\n")
        if produced.code != 0:
            raise Rejected(produced.err)
        return len(tools.ok("kafka-console-consumer", *common, "--partition", 0, "--offset", 0, "--max-messages", 1).strip())


def franz_go(login: Login, topic: str) -> int:
    settings = {"Mechanism": login.mechanism, "User": login.user, "Password": login.password, "IsToken": login.is_delegation_token,
                "JWT": login.token(), "CA": str(login.ca or ""), "Identity": str(login.identity or "")}
    done = subprocess.run([places.GO_CLIENT, login.bootstrap, topic, "franz-login"], input=json.dumps(settings), capture_output=True,
                          text=True, timeout=240)
    if done.returncode != 0:
        raise Rejected(done.stderr)
    return int(done.stdout)


def librdkafka_settings(login: Login) -> dict[str, Any]:
    settings: dict[str, Any] = {"bootstrap.servers": login.bootstrap, "security.protocol": login.protocol, "log_level": 0}
    if login.ca:
        settings["ssl.ca.location"] = str(login.ca)
    if login.identity:
        settings |= {"ssl.certificate.location": str(login.identity), "ssl.key.location": str(login.identity)}
    if login.jwt:
        # The stated expiry is always in the future, so that an expired token reaches the broker.
        settings |= {"sasl.mechanism": login.mechanism, "oauth_cb": lambda _: (login.token(), time.time() + 3600)}
    elif login.mechanism:
        settings |= {"sasl.mechanism": login.mechanism, "sasl.username": login.user, "sasl.password": login.password}
    return settings


def librdkafka(login: Login, topic: str) -> int:
    # The delivery report, which is None for success, or a connection error.
    outcomes: list[Any] = []
    producer = confluent_kafka.Producer({**librdkafka_settings(login), "error_cb": outcomes.append})
    producer.produce(topic, b"librdkafka", on_delivery=lambda error, _: outcomes.append(error))
    until("librdkafka reports an outcome", lambda: producer.poll(0.02) is not None and outcomes)
    producer.purge()
    producer.flush(TIMEOUT_SECONDS)
    if outcomes[0] is not None:
        raise Rejected(str(outcomes))
    with contextlib.closing(confluent_kafka.Consumer({**librdkafka_settings(login), "group.id": topic, "fetch.wait.max.ms": 20})) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
        return len(until("librdkafka fetches a record", lambda: consumer.poll(0.02)).value())


def _python_settings(login: Login, token_provider: object) -> dict[str, Any]:
    settings: dict[str, Any] = {"bootstrap_servers": login.bootstrap, "security_protocol": login.protocol}
    if login.ca:
        settings["ssl_context"] = ssl.create_default_context(cafile=login.ca)
    if login.identity:
        settings["ssl_context"].load_cert_chain(login.identity)
    if login.mechanism:
        settings |= {"sasl_mechanism": login.mechanism, "sasl_plain_username": login.user, "sasl_plain_password": login.password,
                     "sasl_oauth_token_provider": token_provider}
    return settings


@contextlib.contextmanager
def _rejected_with_log(logger_name: str) -> Iterator[list[str]]:
    """Both Python libraries report a failed bootstrap as such, and only log its cause."""
    lines: list[str] = []

    class Collector(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            causes = [repr(arg.__cause__) for arg in record.args or () if isinstance(arg, Exception) and arg.__cause__]
            lines.append(" ".join([self.format(record), *causes]))

    logger, collector = logging.getLogger(logger_name), Collector(logging.WARNING)
    logger.addHandler(collector)
    try:
        yield lines
    except Exception as error:
        raise Rejected("\n".join([repr(error), *lines])) from error
    finally:
        logger.removeHandler(collector)


def kafka_python(login: Login, topic: str) -> int:
    class Provider(AbstractTokenProvider):
        def token(self) -> str:
            return login.token()

    settings = _python_settings(login, Provider())

    def bootstrap(log: list[str], timeout_ms: int = 500) -> Any:
        """The library retries a rejected login until its timeout, so the timeout starts short and grows while nothing is rejected."""
        try:
            return kafka.KafkaProducer(**settings, bootstrap_timeout_ms=timeout_ms)
        except kafka.errors.KafkaError:
            if timeout_ms > TIMEOUT_SECONDS * 1000 or any("SaslAuthenticationFailedError" in line or "[SSL" in line for line in log):
                raise
            return bootstrap(log, 2 * timeout_ms)

    with _rejected_with_log("kafka") as log:
        with contextlib.closing(bootstrap(log)) as producer:
            producer.send(topic, b"kafka-python").get(TIMEOUT_SECONDS)
        with contextlib.closing(kafka.KafkaConsumer(**settings, auto_offset_reset="earliest", consumer_timeout_ms=TIMEOUT_SECONDS * 1000)) as consumer:
            consumer.assign([kafka.TopicPartition(topic, 0)])
            return len(next(consumer).value)


def aio_kafka(login: Login, topic: str) -> int:
    class Provider(aiokafka.abc.AbstractTokenProvider):
        async def token(self) -> str:
            return login.token()

    async def round_trip() -> int:
        settings = _python_settings(login, Provider())
        producer = aiokafka.AIOKafkaProducer(**settings)
        try:
            await producer.start()
            await producer.send_and_wait(topic, b"aiokafka")
        finally:
            await producer.stop()
        async with aiokafka.AIOKafkaConsumer(topic, **settings, auto_offset_reset="earliest", fetch_max_wait_ms=20) as consumer:
            return len((await consumer.getone()).value)

    with _rejected_with_log("aiokafka"):
        return asyncio.run(asyncio.wait_for(round_trip(), TIMEOUT_SECONDS))
