"""Every API at every version, sent by principals with different ACLs: error codes and filtering agree with Apache Kafka's.

fixtures/authorization.txt holds Kafka's outcomes. `--against kafka` checks that file itself, for the versions that the rig's Kafka has.
To record it again after a change to rig/authorization, give the classpath of the Kafka release that ottla follows:

    UPDATE_EXPECT=1 OTTLA_JAVA_CLASSPATH=... pytest compat-tests/test_authorization.py --against kafka
"""
import os
import pathlib
import re

import pytest
from rig import messages, places
from rig.authorization import outcomes
from rig.authorization.cases import DELETABLE, all_cases, deletions
from rig.authorization.principals import PRINCIPALS, SUPER_USER
from rig.authorization.state import PASSWORD, State, secured_broker
from rig.broker import against

pytestmark = pytest.mark.skipif(not messages.schema_jar(), reason="no JDK or no Maven: Kafka's message schemas are not installed")

FIXTURE = pathlib.Path(__file__).parent / "fixtures" / "authorization.txt"
ON_CONTROLLER = " on the controller"
# Concurrent requests of these APIs would compete for a session, an epoch or the verification of a producer.
ONE_AT_A_TIME = ("ShareFetch", "ShareAcknowledge", "AlterShareGroupOffsets", "DeleteShareGroupOffsets", "TxnOffsetCommit")

# Requests that ottla does not serve; docs/reference/apis.md gives the reasons.
NOT_SERVED = {f"{api}{ON_CONTROLLER}" for api in ("Vote", "BeginQuorumEpoch", "EndQuorumEpoch")} | {"GetTelemetrySubscriptions", "PushTelemetry"}


class Listener:
    """One connection per principal."""

    def __init__(self, broker, port, suffix):
        self.connections = {user: messages.Connection(broker.host, port, user, PASSWORD) for user in PRINCIPALS}
        self.served = self.connections["none"].served()
        self.suffix = suffix

    def title(self, case):
        return case.api + (f" ({case.name})" if case.name else "") + self.suffix

    def versions(self, case):
        return [version for version in self.served.get(case.api, ()) if messages.covers(case.versions, version)]

    def send(self, state, case, version, users):
        """Returns each user's outcome."""
        before = case.before and messages.encode_request(case.before[0], version, case.before[1])
        request = messages.encode_request(case.api, version, case.body)
        topic_names = {topic_id: name for name, topic_id in state.topic_ids.items()}
        connections = [self.connections[user] for user in users]
        if case.api in ONE_AT_A_TIME:
            frames = [[connection.exchange(one) for one in (before, request) if one][-1] for connection in connections]
        else:
            for connection in connections:
                connection.send(request)
            frames = [connection.receive() for connection in connections]
        results = {frame: outcomes.outcome(messages.decode_response(case.api, version, frame), topic_names, case.denials_only) if frame else "closed"
                   for frame in set(frames)}
        return {user: results[frame] for user, frame in zip(users, frames, strict=True)}


def observe_deletions(state, listener, observed):
    for name in DELETABLE:
        state.create_topic(name)
    for index, case in enumerate(deletions(state)):
        for version in listener.versions(case):
            for user in PRINCIPALS:
                result = listener.send(state, list(deletions(state))[index], version, [user])
                observed.setdefault(listener.title(case), {}).setdefault(version, {}).update(result)
                for deleted in re.findall(r"(\w+-deletable)#?(?: |$)", result[user]):
                    state.create_topic(deleted)


@pytest.fixture(scope="module")
def run(request):
    """The outcomes of all cases, and the APIs that are served without having a case."""
    broker, listeners, observed = secured_broker(), [], {}
    has_failed = True
    try:
        broker.start()
        state = State(broker)
        listeners += [Listener(broker, broker.port, ""), Listener(broker, broker.controller_port, ON_CONTROLLER)]
        cases = all_cases(state)
        for listener in listeners:
            for case in cases:
                versions = listener.versions(case)
                # The broker has already forwarded the older versions of such an API to the controller.
                for version in versions[-1:] if listener.suffix and case.api in listeners[0].served else versions:
                    observed.setdefault(listener.title(case), {})[version] = listener.send(state, case, version, PRINCIPALS)
        observe_deletions(state, listeners[0], observed)
        has_failed = False
        yield observed, {api for listener in listeners for api in listener.served} - {case.api for case in cases}
    finally:
        for listener in listeners:
            for connection in listener.connections.values():
                connection.close()
        broker.end(has_failed or getattr(request.session, "some_failed", False))


def expected_of_ottla(kafka):
    """Kafka's outcomes with ottla's deliberate differences, each with its reason."""
    expected = {request: by_version for request, by_version in kafka.items() if request not in NOT_SERVED}

    def differs(request, outcome_of):
        changed = {version: {user: outcome_of(version, user, result) for user, result in by_user.items()} for version, by_user in expected[request].items()}
        assert changed != expected[request], f"{request} does not differ any more"
        expected[request] = changed

    # Kafka returns the id of a denied topic, which reveals that the topic exists.
    differs("AlterShareGroupOffsets", lambda _version, _user, result: result.replace("#:TOPIC", ":TOPIC"))
    # A denial repeats the requested user names; Kafka leaves them empty.
    differs("DescribeUserScramCredentials (named)",
            lambda _version, _user, result: result.replace(":CLUSTER", ":CLUSTER app-missing:CLUSTER app-user:CLUSTER"))
    # Kafka's controllers advertise these APIs and then fail with UNKNOWN_SERVER_ERROR. ottla's respond as a broker does.
    for request in ("DescribeUserScramCredentials (all)", "DescribeUserScramCredentials (named)", "DescribeDelegationToken"):
        differs(request + ON_CONTROLLER, lambda version, user, _result, on_broker=expected[request]: on_broker[version][user])
    # ottla's controllers send DescribeQuorum to each other, and Kafka's need only CLUSTER_ACTION among themselves.
    quorum = expected["DescribeQuorum" + ON_CONTROLLER]
    differs("DescribeQuorum" + ON_CONTROLLER, lambda version, user, result: quorum[version][SUPER_USER] if user == "cluster.action" else result)
    return expected


def differences(expected, observed):
    """One paragraph for each distinct difference in a request's outcomes."""
    found = {}
    for request, by_version in observed.items():
        for version, by_user in by_version.items():
            for user, result in by_user.items():
                wanted = expected.get(request, {}).get(version, {}).get(user, "(not recorded)")
                if result != wanted:
                    versions, users = found.setdefault((request, wanted, result), ({}, {}))
                    versions[version] = users[user] = None
    return [f"{request} v{list(versions)} as {' '.join(users)}\n  expected {wanted}\n  observed {result}"
            for (request, wanted, result), (versions, users) in found.items()]


def test_every_api_has_a_case(run):
    _, without_case = run
    assert not without_case


def requests_of(results):
    return {f"{request} v{version}" for request, by_version in results.items() for version in by_version}


def test_outcomes_agree_with_kafka(run):
    observed, _ = run
    if against() == "kafka" and os.environ.get("UPDATE_EXPECT"):
        release = re.search(r"kafka-server-(\d[\d.]*)\.jar", places.java_classpath())[1]
        heading = f"Recorded from Apache Kafka {release} by test_authorization.py. rig/authorization/outcomes.py explains the notation."
        outcomes.write(FIXTURE, heading, observed)
    if against() == "kafka":
        found = differences(outcomes.read(FIXTURE), observed)
    else:
        expected = expected_of_ottla(outcomes.read(FIXTURE))
        found = differences(expected, observed) + [f"{request} is not served" for request in sorted(requests_of(expected) - requests_of(observed))]
    if found:
        pytest.fail("\n".join(found), pytrace=False)
