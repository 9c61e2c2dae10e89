"""The requests. Each is sent at every version by every principal, so none may change what a later one finds.

An authorized request therefore validates only, repeats what is already stored, or fails on the next check after authorization.
"""
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import crc32c

from ..messages import Message, encode_request, layout
from ..wire import values_batch
from .principals import LITERAL, acl
from .state import HOUR_MS, MEMBERSHIPS, TOPICS, UNKNOWN_ID, State, topology

NAMES = [*TOPICS, "app-missing", "other-missing"]
# These are recreated after every request that deletes them.
DELETABLE = ["app-deletable", "other-deletable"]
WRONG_CLUSTER = "AQIDBAUGBwgJCgsMDQ4PEA"
WRONG_PRODUCER = {"ProducerId": 999_999, "ProducerEpoch": 0}
TOPIC, BROKER, LOGGER, CLIENT_METRICS, GROUP = 2, 4, 8, 16, 32


@dataclass
class Case:
    api: str
    name: str
    body: Message
    versions: str = "0+"
    # Compares only authorization errors, where the outcome of an authorized request depends on timing or on the implementation.
    denials_only: bool = False
    # An API and a request that is sent first, at the same version.
    before: tuple[str, Message] | None = None


def case(api: str, name: str = "", versions: str = "0+", denials_only: bool = False, before: tuple[str, Message] | None = None, **body: Any) -> Case:
    return Case(api, name, body, versions, denials_only, before)


def named(field: str = "Name", names: list[str] = NAMES, **rest: Any) -> list[Message]:
    return [{field: name, **rest} for name in names]


def identified(state: State, field: str | None = "Name", **rest: Any) -> list[Message]:
    """Topics for APIs that use ids, at least in their later versions. Missing topics have unknown ids."""
    ids = {**state.topic_ids, "app-missing": UNKNOWN_ID, "other-missing": UNKNOWN_ID[::-1]}
    return [{**({field: name} if field else {}), "TopicId": ids[name], **rest} for name in NAMES]


def transactional_batch() -> bytes:
    batch = bytearray(values_batch([b"x"], producer=(WRONG_PRODUCER["ProducerId"], 0, 0)))
    batch[22] |= 0x10
    batch[17:21] = struct.pack(">I", crc32c.crc32c(bytes(batch[21:])))
    return bytes(batch)


def data(state: State) -> Iterator[Case]:
    plain = identified(state, PartitionData=[{"Records": values_batch([b"x"])}])
    transactional = identified(state, PartitionData=[{"Records": transactional_batch()}])
    yield case("Produce", Acks=1, TimeoutMs=30_000, TopicData=plain)
    yield case("Produce", "unused transactional id", "12+", TransactionalId="other-txn", Acks=1, TimeoutMs=30_000, TopicData=plain)
    yield case("Produce", "transactional", denials_only=True, TransactionalId="app-txn", Acks=1, TimeoutMs=30_000, TopicData=transactional)
    yield case("Produce", "null transactional id", TransactionalId=None, Acks=1, TimeoutMs=30_000, TopicData=transactional)
    fetched = identified(state, "Topic", Partitions=[{"PartitionMaxBytes": 100}])
    yield case("Fetch", "consumer", Topics=fetched)
    yield case("Fetch", "follower", denials_only=True, ReplicaId=7, ReplicaState={"ReplicaId": 7}, Topics=fetched)
    yield case("Fetch", "debugging consumer", "4-14", ReplicaId=-2, Topics=fetched)
    yield case("ListOffsets", ReplicaId=-1, Topics=named(Partitions=[{"Timestamp": -2}]), TimeoutMs=30_000)
    yield case("OffsetForLeaderEpoch", ReplicaId=-1, Topics=named("Topic", Partitions=[{}]))
    yield case("DeleteRecords", Topics=named(Partitions=[{"Offset": 0}]), TimeoutMs=30_000)
    yield case("DescribeProducers", Topics=named(names=[*NAMES, "other-in valid"], PartitionIndexes=[0]))


def topics(state: State) -> Iterator[Case]:
    operations: Message = {"IncludeClusterAuthorizedOperations": True, "IncludeTopicAuthorizedOperations": True}
    yield case("Metadata", "named", "4+", Topics=named(), AllowAutoTopicCreation=False, **operations)
    yield case("Metadata", "automatic creation", denials_only=True, Topics=named(), AllowAutoTopicCreation=True)
    yield case("Metadata", "by id", "12+", Topics=identified(state, None, Name=None), AllowAutoTopicCreation=False, **operations)
    yield case("Metadata", "all", "1+", Topics=None)
    yield case("Metadata", "all", "0", Topics=[])
    yield case("DescribeTopicPartitions", "named", Topics=named())
    yield case("DescribeTopicPartitions", "all", Topics=[])
    created = named(names=[*NAMES, "other-twice", "other-twice", "__cluster_metadata"], NumPartitions=1, ReplicationFactor=1)
    yield case("CreateTopics", Topics=created, timeoutMs=30_000, validateOnly=True)
    missing = ["app-missing", "other-missing"]
    yield case("DeleteTopics", "missing", TopicNames=missing, Topics=[*named(names=missing), {"Name": None, "TopicId": UNKNOWN_ID}], TimeoutMs=30_000)
    yield case("CreatePartitions", Topics=named(Count=2, Assignments=None), TimeoutMs=30_000, ValidateOnly=True)
    yield case("ElectLeaders", TopicPartitions=named("Topic", Partitions=[0]))
    yield case("AlterPartitionReassignments", Topics=named(Partitions=[{"Replicas": None}]))
    yield case("ListPartitionReassignments", Topics=None)


def deletions(state: State) -> Iterator[Case]:
    """The only requests with an effect. They have to be built again after it."""
    yield case("DeleteTopics", "by name", "5+", TopicNames=DELETABLE, Topics=named(names=DELETABLE), TimeoutMs=30_000)
    yield case("DeleteTopics", "by id", "6+", Topics=[{"Name": None, "TopicId": state.topic_ids[name]} for name in DELETABLE], TimeoutMs=30_000)


def configs() -> Iterator[Case]:
    def resources(kind: int, names: list[str], key: str, value: str) -> list[Message]:
        return named("ResourceName", names, ResourceType=kind, Configs=[{"Name": key, "Value": value}])

    kinds = {
        "topics": resources(TOPIC, NAMES, "retention.ms", "86400000"),
        "groups": resources(GROUP, ["app-offsets", "other-offsets"], "share.auto.offset.reset", "earliest"),
        "broker": resources(BROKER, ["1"], "log.cleaner.backoff.ms", "15000"),
        "client metrics": resources(CLIENT_METRICS, ["app-metrics"], "interval.ms", "60000"),
        "loggers": resources(LOGGER, ["1"], "root", "INFO"),
    }
    for name, altered in kinds.items():
        # The servers have different loggers.
        is_logger = name == "loggers"
        described = [{"ResourceType": one["ResourceType"], "ResourceName": one["ResourceName"], "ConfigurationKeys": [one["Configs"][0]["Name"]]}
                     for one in altered]
        yield case("DescribeConfigs", name, denials_only=is_logger, Resources=described)
        yield case("AlterConfigs", name, Resources=altered, ValidateOnly=True)
        yield case("IncrementalAlterConfigs", name, denials_only=is_logger, Resources=altered, ValidateOnly=True)
    yield case("ListConfigResources", denials_only=True)


def cluster() -> Iterator[Case]:
    yield case("ApiVersions", ClientSoftwareName="test", ClientSoftwareVersion="1")
    yield case("SaslHandshake", Mechanism="PLAIN")
    yield case("SaslAuthenticate")
    yield case("DescribeCluster", "brokers", IncludeClusterAuthorizedOperations=True)
    yield case("DescribeCluster", "controllers", "1+", IncludeClusterAuthorizedOperations=True, EndpointType=2)
    yield case("DescribeLogDirs", Topics=named("Topic", Partitions=[0]))
    yield case("AlterReplicaLogDirs", Dirs=[{"Path": "/no/such/directory", "Topics": named(names=TOPICS, Partitions=[0])}])
    quorum = [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]
    yield case("DescribeQuorum", Topics=quorum)
    yield case("UpdateFeatures", denials_only=True, FeatureUpdates=[{"Feature": "no.such.feature", "MaxVersionLevel": 1}])
    yield case("UnregisterBroker", BrokerId=99)
    yield case("UnregisterController", ControllerId=99)
    for api in ("AddRaftVoter", "RemoveRaftVoter", "UpdateRaftVoter"):
        yield case(api, denials_only=True, ClusterId=WRONG_CLUSTER, VoterId=99, VoterDirectoryId=UNKNOWN_ID)
    for api in ("Vote", "BeginQuorumEpoch", "EndQuorumEpoch", "FetchSnapshot"):
        yield case(api, denials_only=True, ClusterId=WRONG_CLUSTER)
    for api in ("AlterPartition", "BrokerHeartbeat", "AllocateProducerIds", "AssignReplicasToDirs"):
        yield case(api, denials_only=True, BrokerId=99, BrokerEpoch=99)
    yield case("BrokerRegistration", denials_only=True, BrokerId=99, ClusterId=WRONG_CLUSTER)
    # Kafka registers any controller, so this one is an authorized change. It is not visible in an outcome.
    listeners = [{"Name": "CONTROLLER", "Host": "127.0.0.1", "Port": 1, "SecurityProtocol": 2}]
    features = [{"Name": "metadata.version", "MinSupportedVersion": 1, "MaxSupportedVersion": 999}]
    yield case("ControllerRegistration", denials_only=True, ControllerId=98, IncarnationId=UNKNOWN_ID, Listeners=listeners, Features=features)
    principal = b"\0\0" + layout("DefaultPrincipalData", 0).encode({"Type": "User", "Name": "none"})
    yield case("Envelope", RequestData=encode_request("DescribeQuorum", 0, {"Topics": quorum}), RequestPrincipal=principal,
               ClientHostAddress=bytes([127, 0, 0, 1]))
    yield case("GetTelemetrySubscriptions", denials_only=True)
    yield case("PushTelemetry", denials_only=True)


def groups(state: State) -> Iterator[Case]:
    both = ["app-offsets", "other-offsets"]
    for name, key_type, keys in [("group", 0, both), ("transaction", 1, ["app-txn", "other-txn"]), ("share", 2, [f"app-share:{WRONG_CLUSTER}:0"])]:
        yield case("FindCoordinator", name, KeyType=key_type, Key=keys[0], CoordinatorKeys=keys)
    yield case("OffsetCommit", GroupId="app-offsets", Topics=identified(state, Partitions=[{"CommittedOffset": 1}]))
    yield case("OffsetFetch", "named", GroupId="app-offsets", Topics=named(PartitionIndexes=[0]),
               Groups=named("GroupId", both, Topics=identified(state, PartitionIndexes=[0])))
    yield case("OffsetFetch", "all", "2+", GroupId="app-offsets", Topics=None, Groups=named("GroupId", both, Topics=None))
    yield case("OffsetDelete", GroupId="app-consumer-mixed", Topics=named(Partitions=[{}]))
    for name, group in [("", "app-offsets"), ("empty group id", "")]:
        stranger: Message = {"GroupId": group, "MemberId": "stranger"}
        yield case("JoinGroup", name, SessionTimeoutMs=30_000, ProtocolType="consumer", Protocols=[{"Name": "range"}], **stranger)
        yield case("SyncGroup", name, ProtocolType="consumer", ProtocolName="range", **stranger)
        yield case("Heartbeat", name, **stranger)
        yield case("LeaveGroup", name, Members=[{"MemberId": "stranger"}], **stranger)
    yield case("SyncGroup", "without protocol", "5+", GroupId="app-offsets", MemberId="stranger")
    yield case("DescribeGroups", Groups=[*both, "app-missing", "other-missing"], IncludeAuthorizedOperations=True)
    yield case("ListGroups")
    yield case("DeleteGroups", GroupsNames=["app-consumer", "other-consumer", "app-missing", "other-missing"])
    for kind in ("Consumer", "Share", "Streams"):
        ids = [group.format(kind.lower()) for group in MEMBERSHIPS]
        yield case(f"{kind}GroupDescribe", GroupIds=[*ids, "app-missing", "other-missing"], IncludeAuthorizedOperations=True)
    for name, subscribed in [("granted topics", ["app-topic", "app-missing"]), ("mixed topics", TOPICS)]:
        for kind in ("Consumer", "Share"):
            yield case(f"{kind}GroupHeartbeat", name, GroupId=f"app-{kind.lower()}", MemberId="stranger", MemberEpoch=5, SubscribedTopicNames=subscribed)
    yield case("ConsumerGroupHeartbeat", "regular expression", "1+", GroupId="app-consumer", MemberId="stranger", MemberEpoch=5, SubscribedTopicRegex=".*")
    for name, sources, changelog in [("missing internal topic", ["app-topic"], "app-changelog"), ("mixed topics", TOPICS, "app-changelog"),
                                     ("other internal topic", ["app-topic"], "other-changelog"), ("reserved topic", ["__consumer_offsets"], "app-changelog")]:
        yield case("StreamsGroupHeartbeat", name, GroupId="app-new-" + name.replace(" ", "-"), MemberId="member", **topology(sources, [changelog]))
    yield case("StreamsGroupTopologyDescriptionUpdate", denials_only=True, GroupId="app-streams", MemberId="stranger")


def transactions(state: State) -> Iterator[Case]:
    producer: Message = {"TransactionalId": "app-txn", **WRONG_PRODUCER}
    yield case("InitProducerId", "idempotent", TransactionalId=None)
    yield case("InitProducerId", "transactional", TransactionalId="app-txn", TransactionTimeoutMs=2 * HOUR_MS)
    for name, names in [("granted topic", ["app-topic"]), ("mixed topics", NAMES), ("internal topic", ["app-topic", "__consumer_offsets"])]:
        added = named(names=names, Partitions=[0])
        yield case("AddPartitionsToTxn", name, Transactions=[{**producer, "Topics": added}], V3AndBelowTopics=added,
                   **{f"V3AndBelow{field}": value for field, value in producer.items()})
    yield case("AddOffsetsToTxn", GroupId="app-offsets", **producer)
    yield case("EndTxn", **producer)
    yield case("TxnOffsetCommit", GroupId="app-offsets", Topics=identified(state, Partitions=[{"CommittedOffset": 1}]), **producer)
    yield case("WriteTxnMarkers", Markers=[{**WRONG_PRODUCER, "Topics": named(names=["app-missing"], PartitionIndexes=[0])}])
    yield case("DescribeTransactions", TransactionalIds=["app-txn", "other-txn", "app-missing", "other-missing"])
    yield case("ListTransactions")


def share(state: State) -> Iterator[Case]:
    session: Message = {"GroupId": "app-share-mixed", "MemberId": "member"}
    fetch: Message = {**session, "MaxBytes": 1000, "MaxRecords": 1, "BatchSize": 1}
    opening = {**fetch, "Topics": identified(state, None, Partitions=[{}])[:2]}
    # Nobody holds this offset.
    acknowledged = identified(state, None, Partitions=[{"AcknowledgementBatches": [{"FirstOffset": 10**9, "LastOffset": 10**9, "AcknowledgeTypes": [1]}]}])[:2]
    yield case("ShareFetch", "new session", denials_only=True, **opening)
    yield case("ShareFetch", "topics of the session", denials_only=True, before=("ShareFetch", opening), ShareSessionEpoch=1, **fetch)
    yield case("ShareFetch", "acknowledgements", denials_only=True, before=("ShareFetch", opening), ShareSessionEpoch=1, Topics=acknowledged, **fetch)
    yield case("ShareAcknowledge", denials_only=True, before=("ShareFetch", opening), ShareSessionEpoch=1, Topics=acknowledged, **session)
    both = ["app-share-mixed", "other-share"]
    yield case("DescribeShareGroupOffsets", "named", Groups=named("GroupId", both, Topics=named("TopicName", Partitions=[0])))
    yield case("DescribeShareGroupOffsets", "all", Groups=named("GroupId", both, Topics=None))
    altered = named("TopicName", Partitions=[{}])
    yield case("AlterShareGroupOffsets", GroupId="app-share-empty", Topics=altered)
    yield case("DeleteShareGroupOffsets", denials_only=True, GroupId="app-share-empty", Topics=named("TopicName"))
    for api in ("InitializeShareGroupState", "ReadShareGroupState", "WriteShareGroupState", "DeleteShareGroupState", "ReadShareGroupStateSummary"):
        yield case(api, denials_only=True, GroupId="app-share", Topics=[{"TopicId": UNKNOWN_ID, "Partitions": [{}]}])


def access(state: State) -> Iterator[Case]:
    def acl_filter(name: str) -> Message:
        return {"ResourceTypeFilter": TOPIC, "ResourceNameFilter": name, "PatternTypeFilter": LITERAL, "PrincipalFilter": None, "HostFilter": None,
                "Operation": 1, "PermissionType": 1}

    yield case("DescribeAcls", **acl_filter("app-topic"))
    yield case("CreateAcls", Creations=[{**acl("topic.all", "app-topic"), "Principal": "User:literal"}])
    yield case("DeleteAcls", Filters=[acl_filter("app-missing")])
    yield case("DescribeClientQuotas")
    entity = [{"EntityType": "user", "EntityName": "app-user"}]
    yield case("AlterClientQuotas", Entries=[{"Entity": entity, "Ops": [{"Key": "producer_byte_rate", "Value": 1e9}]}], ValidateOnly=True)
    # Kafka sends no response if it denies a request whose list is null.
    yield case("DescribeUserScramCredentials", "all", Users=[])
    yield case("DescribeUserScramCredentials", "named", Users=named(names=["app-user", "app-missing"]))
    yield case("AlterUserScramCredentials", Deletions=[{"Name": "app-missing", "Mechanism": 1}])
    # The type of a renewer is checked after authorization.
    renewers = [{"PrincipalType": "Group", "PrincipalName": "renewers"}]
    yield case("CreateDelegationToken", "own", OwnerPrincipalType=None, OwnerPrincipalName=None, Renewers=renewers)
    for owner in ("app-owner", "other-owner"):
        yield case("CreateDelegationToken", f"for {owner}", "3+", OwnerPrincipalType="User", OwnerPrincipalName=owner, Renewers=renewers)
    yield case("RenewDelegationToken", Hmac=state.token_hmac, RenewPeriodMs=HOUR_MS)
    yield case("ExpireDelegationToken", Hmac=state.token_hmac, ExpiryTimePeriodMs=HOUR_MS)
    yield case("DescribeDelegationToken", Owners=None)


def all_cases(state: State) -> list[Case]:
    """In a fixed order: the lists of topics and groups are requested before other cases add to them."""
    return [*data(state), *topics(state), *configs(), *groups(state), *transactions(state), *share(state), *access(state), *cluster()]
