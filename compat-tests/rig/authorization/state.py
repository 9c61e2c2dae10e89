"""A secured broker with topics, groups of every type, transactions, tokens, users and quotas for the requests to find."""
from collections.abc import Callable, Iterator
from typing import Any

from ..broker import Broker
from ..messages import Connection, Message
from ..wait import until
from ..wire import values_batch
from .principals import PRINCIPALS, SUPER_USER

PASSWORD = "secret"
HOUR_MS = 3_600_000
UNKNOWN_ID = bytes(range(1, 17))
TOPICS = ["app-topic", "other-topic"]
# The last group of each type uses a topic that most principals may not describe.
MEMBERSHIPS = {"app-{}": ["app-topic"], "other-{}": ["app-topic"], "app-{}-mixed": TOPICS}


def secured_broker() -> Broker:
    broker = Broker("authorization")
    users = " ".join(f'"user_{user}"="{PASSWORD}"' for user in PRINCIPALS)
    jaas = f'org.apache.kafka.common.security.plain.PlainLoginModule required username="{SUPER_USER}" password="{PASSWORD}" {users};'
    broker.properties.update({
        "listeners": f"CLIENT://{broker.bootstrap},CONTROLLER://{broker.host}:{broker.controller_port}",
        "advertised.listeners": f"CLIENT://{broker.bootstrap}",
        "listener.security.protocol.map": "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "inter.broker.listener.name": "CLIENT",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "listener.name.client.plain.sasl.jaas.config": jaas,
        "listener.name.controller.plain.sasl.jaas.config": jaas,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": f"User:{SUPER_USER}",
        "delegation.token.secret.key": "only for this test",
        # Automatic creation passes authorization and then fails, so it changes nothing for later requests.
        "default.replication.factor": 2,
        "offsets.topic.num.partitions": 1,
        "transaction.state.log.num.partitions": 1,
        "share.coordinator.state.topic.num.partitions": 1,
        "transaction.max.timeout.ms": HOUR_MS,
        # Members stay without heartbeats.
        **{f"group.{kind}.{limit}session.timeout.ms": HOUR_MS for kind in ("consumer", "share", "streams") for limit in ("", "max.")},
        "group.streams.initial.rebalance.delay.ms": 0,
    })
    broker.write_config()
    return broker


def error_codes(value: Any) -> Iterator[int]:
    """All error codes other than 0, at any depth."""
    if isinstance(value, list):
        for item in value:
            yield from error_codes(item)
    elif isinstance(value, dict):
        for name, item in value.items():
            yield from [item] if name.endswith("ErrorCode") and item else error_codes(item)


def topology(sources: list[str], changelogs: list[str]) -> Message:
    """The fields with which a member joins a streams group."""
    subtopology = {"SubtopologyId": "0", "SourceTopics": sources, "StateChangelogTopics": [{"Name": name} for name in changelogs]}
    return {"RebalanceTimeoutMs": HOUR_MS, "Topology": {"Subtopologies": [subtopology]}, "ProcessId": "process",
            "ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": []}


class State:
    """Creates the state as the super user, and remembers the ids that the server chose."""

    def __init__(self, broker: Broker) -> None:
        self.admin = Connection(broker.host, broker.port, SUPER_USER, PASSWORD)
        self.topic_ids: dict[str, bytes] = {}
        for topic in TOPICS:
            self.create_topic(topic)
            self.succeed("Produce", 9, Acks=-1, TimeoutMs=30_000, TopicData=[{"Name": topic, "PartitionData": [{"Records": values_batch([b"x"])}]}])
        for key_type, key in enumerate(["group", "txn", "group:AQIDBAUGBwgJCgsMDQ4PEA:0"]):
            self.succeed("FindCoordinator", 6, KeyType=key_type, CoordinatorKeys=[key])
        for prefix in ("app", "other"):
            self._commit_offsets(f"{prefix}-offsets")
            self._begin_transaction(f"{prefix}-txn")
            self._create_user(f"{prefix}-user")
        for group, topics in MEMBERSHIPS.items():
            self._join_groups(group, topics)
        self.token_hmac = self._create_token("app-owner", ["renewer"])
        self._create_token("other-owner", [])
        self._create_acls()

    def succeed(self, api: str, version: int, is_done: Callable[[Message], object] = bool, **body: Any) -> Message:
        """Repeats a request until it returns no error and `is_done` accepts the response."""
        responses = []

        def attempt() -> bool:
            responses.append(self.admin.call(api, version, **body))
            return not any(error_codes(responses[-1])) and bool(is_done(responses[-1]))

        try:
            until(f"{api} succeeds", attempt)
        except AssertionError as error:
            raise AssertionError(f"{error}: {responses[-1:]}") from error
        return responses[-1]

    def create_topic(self, name: str) -> None:
        topic = {"Name": name, "NumPartitions": 1, "ReplicationFactor": 1}
        self.topic_ids[name] = created = self.succeed("CreateTopics", 7, Topics=[topic], timeoutMs=30_000)["Topics"][0]["TopicId"]
        self.succeed("Metadata", 12, Topics=[{"TopicId": created, "Name": None}], AllowAutoTopicCreation=False)

    def _commit_offsets(self, group: str) -> None:
        self.succeed("OffsetCommit", 8, GroupId=group, Topics=[{"Name": topic, "Partitions": [{"CommittedOffset": 1}]} for topic in TOPICS])

    def _begin_transaction(self, name: str) -> None:
        producer = self.succeed("InitProducerId", 4, TransactionalId=name, TransactionTimeoutMs=HOUR_MS)
        self.succeed("AddPartitionsToTxn", 3, V3AndBelowTransactionalId=name, V3AndBelowProducerId=producer["ProducerId"],
                     V3AndBelowProducerEpoch=producer["ProducerEpoch"], V3AndBelowTopics=[{"Name": topic, "Partitions": [0]} for topic in TOPICS])

    def _create_user(self, name: str) -> None:
        credential = {"Name": name, "Mechanism": 1, "Iterations": 4096, "Salt": b"salt", "SaltedPassword": bytes(32)}
        self.succeed("AlterUserScramCredentials", 0, Upsertions=[credential])
        entity = [{"EntityType": "user", "EntityName": name}]
        self.succeed("AlterClientQuotas", 1, Entries=[{"Entity": entity, "Ops": [{"Key": "producer_byte_rate", "Value": 1e9}]}])

    def _join_groups(self, group: str, topics: list[str]) -> None:
        def is_assigned(response: Message) -> bool:
            return len((response["Assignment"] or {}).get("TopicPartitions", [])) == len(topics)

        self.succeed("ConsumerGroupHeartbeat", 1, is_assigned, GroupId=group.format("consumer"), MemberId="member", RebalanceTimeoutMs=HOUR_MS,
                     SubscribedTopicNames=topics, TopicPartitions=[])
        self.succeed("ShareGroupHeartbeat", 1, is_assigned, GroupId=group.format("share"), MemberId="member", SubscribedTopicNames=topics)
        self.succeed("StreamsGroupHeartbeat", 0, GroupId=group.format("streams"), MemberId="member", **topology(topics, []))

    def _create_token(self, owner: str, renewers: list[str]) -> bytes:
        token = self.succeed("CreateDelegationToken", 3, OwnerPrincipalType="User", OwnerPrincipalName=owner, MaxLifetimeMs=-1,
                             Renewers=[{"PrincipalType": "User", "PrincipalName": name} for name in renewers])
        return bytes(token["Hmac"])

    def _create_acls(self) -> None:
        acls = [{**acl, "Principal": f"User:{user}"} for user, own in PRINCIPALS.items() for acl in own]
        self.succeed("CreateAcls", 3, Creations=acls)
        everything = {"ResourceTypeFilter": 1, "PatternTypeFilter": 1, "Operation": 1, "PermissionType": 1,
                      "ResourceNameFilter": None, "PrincipalFilter": None, "HostFilter": None}
        self.succeed("DescribeAcls", 3, lambda response: sum(len(one["Acls"]) for one in response["Resources"]) == len(acls), **everything)
