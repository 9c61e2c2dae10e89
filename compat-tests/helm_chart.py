"""The Helm chart against a real kube-apiserver, with its pods in the container rig. Only `cargo dev test --all` installs the tools and runs this file."""
import base64
import copy
import json
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from rig import places
from rig.container import SUBNET, Container, Image, Network
from rig.identities import CertificateAuthority
from rig.kube_api import API_SERVER, CHART, ETCD, HELM, ControlPlane, Json
from rig.kube_release import Pod, Release
from rig.wait import until

pytestmark = [
    pytest.mark.image,
    pytest.mark.skipif(not all(it.exists() for it in (HELM, API_SERVER, ETCD)), reason="Helm, kube-apiserver or etcd is missing; run `cargo dev test --all`"),
]

BROKERS = [f"kafka-broker-{ordinal}" for ordinal in range(3)]
SECURED: Json = {
    "controllers": {"dedicated": True},
    "racks": {"enabled": True},
    "schemaRegistry": {"enabled": True},
    "rest": {"enabled": True},
    "external": {"enabled": True, "type": "LoadBalancer", "host": "kafka-external-{id}.secured.svc.cluster.local", "annotations": {"broker": "b{id}"}},
    "config": {"delegation.token.secret.key": "from-the-secret"},
    "tls": {"secretName": "tls"},
    "sasl": {"secretName": "sasl", "superUsers": ["admin", "next-admin"]},
    "tieredStorage": {"url": "file:///remote", "secretName": "store"},
    "extraVolumes": [{"name": "remote", "persistentVolumeClaim": {"claimName": "remote"}}],
    "extraVolumeMounts": [{"name": "remote", "mountPath": "/remote"}],
    "networkPolicy": {"enabled": True, "clients": [{"podSelector": {}}]},
    "apply": {"secretName": "users", "prune": True, "resources": {
        "scope": {"topics": ["orders"], "users": ["alice"]},
        "topics": [{"name": "orders", "partitions": 3, "config": {"remote.storage.enable": True, "retention.ms": 604800000}}],
        "users": [{"name": "alice", "passwordEnv": "ALICE_PASSWORD"}],
        "acls": [{"principal": "User:alice", "topic": "orders", "operations": ["Read", "Write"]}],
    }},
}


@pytest.fixture(scope="module")
def directory(request: pytest.FixtureRequest) -> Iterator[Path]:
    places.RUN.mkdir(parents=True, exist_ok=True)
    path = Path(tempfile.mkdtemp(prefix="helm-", dir=places.RUN))
    yield path
    if not request.session.testsfailed:
        shutil.rmtree(path)


@pytest.fixture(scope="module")
def offline(directory: Path) -> Iterator[ControlPlane]:
    created = ControlPlane(directory)
    yield created
    created.close()


@pytest.fixture(scope="module")
def api(offline: ControlPlane) -> ControlPlane:
    offline.start()
    return offline


@pytest.fixture(scope="module")
def image(directory: Path) -> Image:
    created = Image(directory / "image")
    # The pods do not run as root, so this has the effect of readOnlyRootFilesystem.
    subprocess.run(["chmod", "-R", "a-w", created.root], check=True)
    return created


@pytest.fixture
def network(image: Image, directory: Path) -> Iterator[Network]:
    created = Network(image, Path(tempfile.mkdtemp(dir=directory)))
    yield created
    created.close()


def render(offline: ControlPlane, values: Json | str, namespace: str = "one", status: int = 0) -> str:
    assert offline.helm("template", "kafka", "--namespace", namespace, values=values).wait(60) == status, offline.log(HELM)
    return offline.log(HELM)


def objects_of(text: str) -> dict[tuple[str, str], Json]:
    return {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all(text) if it}


def settings_of(objects: dict[tuple[str, str], Json]) -> tuple[str, str]:
    """Returns the brokers' public settings, and the name of the Secret with the others."""
    pod = objects["StatefulSet", "kafka-broker"]["spec"]["template"]
    secrets = [it["secret"]["secretName"] for it in pod["spec"]["volumes"] if it["name"] == "ottla-secret-config"]
    return pod["metadata"]["annotations"]["ottla/server.properties"], "".join(secrets)


def tls_secret(authority: CertificateAuthority, name: str, hosts: str) -> dict[str, str]:
    key, certificate = re.split("(?=-----BEGIN CERTIFICATE)", authority.issue(f"{name}.pem", name, hosts).read_text())
    return {"tls.key": key.strip(), "tls.crt": certificate, "ca.crt": authority.certificate.read_text()}


def start_client(release: Release, name: str, script: str) -> Pod:
    """Runs a script in a pod that has the brokers' client profile."""
    template = copy.deepcopy(release.pods[BROKERS[0]].template)
    template["metadata"]["labels"] = {}
    template["spec"]["volumes"][-1] = {"name": "data", "emptyDir": {}}
    template["spec"]["containers"][0]["command"] = ["bash", "-c", f"{(CHART / 'scripts/profile.sh').read_text()}\necho started\n{script}"]
    pod = release.run(name, template)
    pod.container.wait_for_log("started")
    return pod


def ottla(container: Container, command: str, stdin: str = "") -> str:
    return container.output("ottla", *command.split(), stdin=stdin)


class Traffic:
    """One acks=all producer that writes consecutive numbers to `orders`, and exits with an error if a write fails."""

    def __init__(self, release: Release) -> None:
        self.release = release
        self.producer = start_client(release, "producer", "n=0; until [[ -e /tmp/stop ]]; do for _ in {1..6}; do echo $((++n)):$n; done; sleep 0.05; done"
                                                          " | tee /tmp/sent | ottla produce orders -K :")

    def check_isr(self, pod: str) -> None:
        """Checks that a broker that has just become ready is in all of its ISRs."""
        if "broker" in pod:
            described = self.release.pods[pod].container.output(
                "bash", "-c", "kafka-topics --bootstrap-server $POD_NAME.$POD_DOMAIN:9094 --command-config /tmp/ottla/default.properties --describe")
            isrs = [isr for replicas, isr in re.findall(r"Replicas: (\S+)\s+Isr: (\S+)", described) if pod[-1] in replicas]
            assert isrs and all(pod[-1] in isr for isr in isrs), described

    def stop(self) -> None:
        (self.producer.mounts["/tmp"] / "stop").touch()
        assert self.producer.container.wait() == 0, self.producer.container.log()

    def check_records(self) -> None:
        sent = len((self.producer.mounts["/tmp"] / "sent").read_text().split())
        stored = ottla(self.release.pods[BROKERS[0]].container, "consume orders --until-end").split()
        assert sent and sorted(map(int, stored)) == list(range(1, sent + 1))


def test_rendering_depends_only_on_the_values_and_the_names(offline: ControlPlane) -> None:
    values = SECURED | {"monitoring": {"serviceMonitor": {"enabled": True, "secretName": "scraper", "labels": {"release": "prometheus"}}},
                        "config": {"log.retention.ms": 604800000, "ssl.principal.mapping.rules": "RULE:^CN=(\\w+)$/$1/,\nDEFAULT"}}
    text = render(offline, values)
    assert text == render(offline, values)
    assert "log.retention.ms=604800000\n" in text and r"=RULE:^CN=(\\w+)$/$1/,\nDEFAULT" in text
    assert len(set(re.findall("CLUSTER_ID.*", text + render(offline, values, "two")))) == 2
    objects = objects_of(text)
    monitor, service = objects["ServiceMonitor", "kafka"], objects["Service", "kafka-headless"]
    assert monitor["spec"]["selector"]["matchLabels"].items() <= service["metadata"]["labels"].items()
    assert (monitor["metadata"]["labels"]["release"], monitor["spec"]["endpoints"][0]["scheme"]) == ("prometheus", "https")
    assert objects["Service", "kafka-external-2"]["metadata"]["annotations"] == {"broker": "b2"}
    for name in ("kafka-broker", "kafka-controller"):
        assert objects["PodDisruptionBudget", name]["spec"] == {"maxUnavailable": 1, "selector": objects["StatefulSet", name]["spec"]["selector"]}
    assert f'\nversion = "{service["metadata"]["labels"]["app.kubernetes.io/version"]}"\n' in (places.PACKAGE / "Cargo.toml").read_text()
    assert offline.helm("lint", "--strict", values=values).wait(60) == 0, offline.log(HELM)


def test_secret_settings_are_only_in_a_secret_and_a_change_restarts_the_pods(offline: ControlPlane) -> None:
    passwords = re.findall(r'"([\w.]+)", Password,', "".join(it.read_text() for it in (places.PACKAGE / "crates/core/src/config/broker").glob("*.rs")))
    assert "ssl.keystore.password" in passwords
    keys = [*passwords, "listener.name.client.plain.sasl.jaas.config", "rsm.config.storage.azure.sas.token", "remote.storage.option.aws_session_token"]
    public = {"num.partitions": 6, "ssl.keystore.location": "/store", "listener.name.client.ssl.key.password": "${env:SECRET_KEY}"}
    names = set()
    for secret in ("marked ${env:SECRET_A}", "marked again"):
        text = render(offline, {"config": dict.fromkeys(keys, secret) | public})
        objects = objects_of(text)
        settings, name = settings_of(objects)
        assert "marked" not in text
        assert base64.b64decode(objects["Secret", name]["data"]["server.properties"]).decode().splitlines() == [f"{key}={secret}" for key in sorted(keys)]
        assert {f"{key}={value}" for key, value in public.items()} <= set(settings.splitlines())
        assert "Prune=false" in objects["Secret", name]["metadata"]["annotations"]["argocd.argoproj.io/sync-options"]
        names.add(name)
    assert len(names) == 2 and "kind: Secret" not in render(offline, {"config": public})


@pytest.mark.parametrize("url", ["az://container/a?sv=1&sig=marked", "s3://id:a/marked@bucket"])
def test_a_url_with_credentials_is_only_in_a_secret(offline: ControlPlane, url: str) -> None:
    text = render(offline, {"config": {"remote.storage.url": url}})
    assert "marked" not in text
    objects = objects_of(text)
    assert base64.b64decode(objects["Secret", settings_of(objects)[1]]["data"]["server.properties"]).decode() == f"remote.storage.url={url}"


def test_the_backup_runs_only_on_request_and_is_scraped_as_its_own_job(offline: ControlPlane) -> None:
    # An upgrade with --reuse-values has no such section.
    sections: list[Json | None] = [{}, None]
    for section in sections:
        assert "kafka-backup" not in render(offline, {"backup": section})
    backup = {"url": "s3://bucket/prod", "region": "eu-west-1", "secretName": "store", "topics": ["a.*", "b{1,2}"]}
    objects = objects_of(render(offline, SECURED | {"backup": backup, "monitoring": {"serviceMonitor": {"enabled": True, "secretName": "scraper"}}}))
    pod, service, monitor = (objects[kind, "kafka-backup"] for kind in ("Deployment", "Service", "ServiceMonitor"))
    [container] = pod["spec"]["template"]["spec"]["containers"]
    assert container["args"] == ["--every=1m", "--metrics=:9404", "--keep=30d", "--topics=a.*", "--topics=b{1,2}",
                                 "--store-option=remote.storage.region=eu-west-1", "--", "s3://bucket/prod"]
    assert container["envFrom"] == [{"secretRef": {"name": "store"}}]
    assert service["spec"]["selector"].items() <= pod["spec"]["template"]["metadata"]["labels"].items()
    assert monitor["spec"]["selector"]["matchLabels"].items() <= service["metadata"]["labels"].items()
    assert monitor["spec"]["endpoints"][0]["relabelings"] == [{"targetLabel": "job", "replacement": "ottla-backup"}]


@pytest.mark.parametrize(("value", "prefix", "port"), [("schemaRegistry", "schema.registry", 8081), ("rest", "rest", 8082)])
def test_an_http_api_has_a_port_only_on_request(offline: ControlPlane, value: str, prefix: str, port: int) -> None:
    # An upgrade with --reuse-values has no such section.
    sections: list[dict[str, bool] | None] = [{}, None]
    for section in sections:
        assert not re.search(rf"\b{port}\b", render(offline, SECURED | {value: section}))
    objects = objects_of(render(offline, SECURED))
    assert f"{prefix}.listener=:{port}\n{prefix}.security.protocol=SASL_SSL\n" in settings_of(objects)[0]
    having = {name for name, it in objects.items() if re.search(rf'ort": {port}\b', json.dumps(it))}
    assert having == {("NetworkPolicy", "kafka"), ("Service", "kafka"), ("StatefulSet", "kafka-broker")}


@pytest.mark.parametrize(("values", "message"), [
    ({"image": {}}, "Set image.repository"),
    ({"image": {"repository": "ottla:1"}}, "Move it to image.tag"),
    ({"fullnameOverride": "a.b"}, "must start with a letter"),
    ({"backup": {"secretName": "store"}}, "Set backup.url"),
    ({"backup": {"url": "s3://id:key@bucket"}}, "Use backup.secretName"),
    ({"backup": {"url": "/backup"}}, "needs backup.extraVolumes"),
    ({"brokers": {"replica": 4}}, "'replica' not allowed"),
    ({"brokers": {"replicas": 2}}, "less than replicationFactor (3)"),
    ({"controllers": {"replicas": 5}}, "less than controllers.replicas (5)"),
    ({"commonLabels": {"app.kubernetes.io/component": "kafka"}}, "Remove app.kubernetes.io/component"),
    ({"serviceAccount": {"create": False, "annotations": {"role": "a"}}}, "no effect on an existing account"),
    ({"external": {"enabled": True, "addresses": ["a.test", "b.test"]}}, "each of the 3 brokers"),
    ({"external": {"enabled": True, "type": "ClusterIP", "addresses": ["a.test", "b.test", "a.test:9095"]}}, "the same address"),
    ({"external": {"enabled": True, "addresses": ["a.test", "b.test", "c.test:65536"]}}, "above 65535"),
    ({"external": {"enabled": True, "tls": {"clientCaSecretName": "ca"}}}, "needs TLS"),
    ({"tls": {"clientAuth": "required"}}, "needs TLS"),
    ({"tls": {"secretName": "tls", "superUsers": ["CN=kafka"]}}, "the nodes must log in"),
    ({"external": {"enabled": True, "type": "LoadBalancer", "host": "kafka.test"}}, "the same address"),
    ({"config": {"advertised.listeners": "CLIENT://kafka:9092"}}, "Remove advertised.listeners"),
    ({"tieredStorage": {"region": "north"}}, "Set tieredStorage.url"),
    ({"tieredStorage": {"url": "s3://id:key@bucket"}}, "Use tieredStorage.secretName"),
    ({"tieredStorage": {"url": "s3://id:k/ey@bucket"}}, "Use tieredStorage.secretName"),
    ({"tieredStorage": {"url": "az://container", "endpoint": "https://store.test/?sv=1&sig=a"}}, "Use tieredStorage.secretName"),
    ({"sasl": {"secretName": "sasl"}, "monitoring": {"serviceMonitor": {"enabled": True}}}, "needs a login"),
    ({"apply": {"resources": {"users": [{"name": "alice", "password": "secret"}]}}}, "Use passwordEnv"),
])
def test_unsafe_values_are_rejected(offline: ControlPlane, values: Json, message: str) -> None:
    assert message in render(offline, values, status=1)


@pytest.mark.parametrize(("place", "text"), [
    *(("apply: {resources: {topics: [{name: %s}]}}", text) for text in ("0123", "2024.10", "no", "1e3", "0x1F", "1_000")),
    ("apply: {resources: {scope: {topics: [%s]}}}", "0123"),
    ("apply: {resources: {scope: {exclude: {topics: %s}}}}", "2024.10"),
    ("apply: {resources: {users: [{name: %s, passwordEnv: PASSWORD}]}}", "007"),
    ("apply: {resources: {acls: [{principal: 'User:a', group: %s, operations: [Read]}]}}", "on"),
    ("apply: {resources: {acls: [{principal: 'User:a', group: {exact: %s}, operations: [{exact: Write}]}]}}", "0123"),
    ("apply: {resources: {quotas: [{clientId: %s, config: {producer_byte_rate: 1}}]}}", "1.10"),
    ("apply: {resources: {topics: [{name: a, config: {max.compaction.lag.ms: %s}}]}}", "9223372036854775807"),
    ("config: {log.flush.interval.messages: %s}", "9223372036854775807"),
    ("config: {log.retention.bytes: %s}", "9007199254740993"),
    ("config: {sasl.oauthbearer.expected.audience: %s}", "0123"),
    ("config: {cluster.balance.mode: %s}", "off"),
    ("commonLabels: {release: %s}", "2024.10"),
])
def test_a_value_that_yaml_would_change_is_rejected_unless_it_is_quoted(offline: ControlPlane, place: str, text: str) -> None:
    assert re.search("want .*string|Quote the value", render(offline, place % text, status=1))
    assert re.search(f'"{text}"|={text}\n', render(offline, place % f'"{text}"'))


def test_values_that_yaml_keeps_need_no_quotes(offline: ControlPlane) -> None:
    settings = re.findall(r"^\| `([\w.]+)` \| (boolean|short|int|long|double) ", (places.PACKAGE / "docs/reference/configuration.md").read_text(), re.M)
    assert len(settings) > 200
    render(offline, {"config": {key: True if kind == "boolean" else 1 for key, kind in settings if key not in ("node.id", "broker.id")}})
    text = render(offline, "config: {log.retention.bytes: 9007199254740991}\napply: {resources: {topics: [{name: 2024-01-31, partitions: 3}]}}")
    assert "log.retention.bytes=9007199254740991\n" in text and '"name": "2024-01-31"' in text
    assert offline.helm("template", "kafka", "--set", r"config.log\.retention\.bytes=9223372036854775807", values={}).wait(60) == 0
    assert "log.retention.bytes=9223372036854775807\n" in offline.log(HELM)


@pytest.mark.parametrize(("version", "seconds"), [("1.27.0", 30), ("1.33.4", 5), ("1.35.0", 0)])
def test_the_pause_of_a_rollout_does_not_depend_on_the_statefulset_controller(offline: ControlPlane, version: str, seconds: int) -> None:
    values = {"controllers": {"dedicated": True}, "rollout": {"minReadySeconds": seconds}}
    assert offline.helm("template", "kafka", "--kube-version", version, values=values).wait(60) == 0
    objects = objects_of(offline.log(HELM))
    broker, controller = (objects["StatefulSet", name]["spec"]["template"]["spec"]["containers"][0] for name in ("kafka-broker", "kafka-controller"))
    probe = controller["readinessProbe"]
    assert seconds <= (probe["successThreshold"] - 1) * probe["periodSeconds"] < seconds + probe["periodSeconds"]
    assert {"name": "PAUSE_SECONDS", "value": str(seconds)} in broker["env"] and broker["startupProbe"]["timeoutSeconds"] > 2 * seconds


def test_the_values_of_a_platform_team_reach_their_objects_and_change_no_immutable_field(api: ControlPlane) -> None:
    spread = {"maxSkew": 2, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway"}
    values = {
        "commonLabels": {"team": "data"},
        "serviceAccount": {"create": False, "name": "existing"},
        "service": {"annotations": {"a": "client"}, "headlessAnnotations": {"a": "headless"}},
        "brokers": {"resources": {"limits": {"cpu": 2}}, "topologySpreadConstraints": [spread]},
        "jobs": {"resources": {"limits": {"cpu": 2}}},
        "racks": {"enabled": True},
        "external": {"enabled": True, "firstNodePort": 31000, "addresses": ["a.test", "b.test:443", "[::1]"], "annotations": {"dns": "{host}"},
                     "bootstrap": {"enabled": True, "annotations": {"dns": "all.test"}}},
    }
    objects = objects_of(render(api, values))
    assert all(it["metadata"]["labels"]["team"] == "data" and kind != "ServiceAccount" for (kind, _), it in objects.items())
    for pod in (it["spec"]["template"] for (kind, _), it in objects.items() if kind in ("Job", "StatefulSet")):
        assert (pod["metadata"]["labels"]["team"], pod["spec"]["serviceAccountName"]) == ("data", "existing")
        assert pod["spec"]["containers"][0]["resources"]["limits"] == {"cpu": 2}
    assert {name: it["metadata"]["annotations"] for (kind, name), it in objects.items() if kind == "Service"} == {
        "kafka": {"a": "client"}, "kafka-headless": {"a": "headless"}, "kafka-external-bootstrap": {"dns": "all.test"},
        "kafka-external-0": {"dns": "a.test"}, "kafka-external-1": {"dns": "b.test"}, "kafka-external-2": {"dns": "::1"}}
    bootstrap, brokers = objects["Service", "kafka-external-bootstrap"]["spec"], objects["StatefulSet", "kafka-broker"]["spec"]
    assert (bootstrap["selector"], bootstrap["ports"][0]["nodePort"]) == (brokers["selector"]["matchLabels"], 30999)
    own, racks = brokers["template"]["spec"]["topologySpreadConstraints"]
    assert (own, racks["topologyKey"]) == (spread | {"labelSelector": brokers["selector"]}, "topology.kubernetes.io/zone")
    assert {"name": "EXTERNAL_ADDRESSES", "value": "a.test:31000 b.test:443 [::1]:31002"} in brokers["template"]["spec"]["containers"][0]["env"]

    renamed = objects_of(render(api, {"nameOverride": "events", "serviceAccount": {"name": "own"}}))
    assert renamed["StatefulSet", "kafka-events-broker"]["spec"]["selector"]["matchLabels"]["app.kubernetes.io/name"] == "events"
    assert ("ServiceAccount", "own") in renamed

    options = ("kafka", "--namespace", "platform", "--no-hooks")
    assert api.helm("install", *options, "--create-namespace", values={}).wait(120) == 0, api.log(HELM)
    assert api.helm("upgrade", *options, values=values).wait(120) == 0, api.log(HELM)
    assert api.helm("upgrade", *options, values={"nameOverride": "kafka"}).wait(120) == 1 and "fixed at installation" in api.log(HELM)


@pytest.mark.parametrize(("consent", "args"), [({}, None), ({"allowDataLoss": True}, ["--yes"]), ({"prune": True}, ["--prune", "--yes"])])
def test_the_apply_job_deletes_only_with_consent(offline: ControlPlane, consent: Json, args: list[str] | None) -> None:
    text = render(offline, {"apply": {"resources": {"topics": [{"name": "orders"}]}, **consent}})
    (job,) = (it for it in yaml.safe_load_all(text) if it and (it["kind"], it["metadata"]["name"]) == ("Job", "kafka-apply"))
    assert job["spec"]["template"]["spec"]["containers"][0].get("args") == args


def test_balancing_is_on_unless_the_config_overrides_it(offline: ControlPlane) -> None:
    for config, expected in (({}, ["on"]), ({"cluster.balance.mode": "advise"}, ["on", "advise"])):
        assert re.findall(r"^cluster\.balance\.mode=(.*)", settings_of(objects_of(render(offline, {"config": config})))[0], re.M) == expected


@pytest.mark.parametrize(("values", "drain", "first_removable"), [
    ({}, "true", None),
    ({"brokers": {"replicas": 4}}, "true", "3"),
    ({"brokers": {"replicas": 4}, "scaleDownGuard": {"drain": None}}, "true", "3"),
    ({"brokers": {"replicas": 4}, "scaleDownGuard": {"drain": False}}, "false", None),
    ({"brokers": {"replicas": 4}, "scaleDownGuard": {"enabled": False}}, None, None),
    ({"brokers": {"replicas": 6}, "controllers": {"replicas": 5}}, "true", "5"),
    ({"controllers": {"dedicated": True}, "replicationFactor": 2}, "true", "2"),
])
def test_only_a_broker_that_can_have_been_removed_is_uncordoned(offline: ControlPlane, values: Json, drain: str | None, first_removable: str | None) -> None:
    jobs = [it["spec"]["template"]["spec"] for (kind, _), it in objects_of(render(offline, values)).items() if kind == "Job"]
    variables = {it["name"]: it.get("value") for job in jobs for it in job["containers"][0]["env"]}
    assert (variables.get("DRAIN"), variables.get("FIRST_REMOVABLE_ID")) == (drain, first_removable)


def test_rollouts_and_scaling_lose_no_record_and_fail_no_write(api: ControlPlane, network: Network) -> None:
    release = Release(api, network, "plain")
    release.helm("install", values={"scaleDownGuard": {"drain": False}})
    release.roll_out()
    assert list(release.pods) == BROKERS
    assert "POD LOGS: kafka-test" in release.helm("test", "--logs")
    client = start_client(release, "client", "sleep 3600").container
    ottla(client, "topics create orders --partitions 8")
    traffic, addresses = Traffic(release), {pod.address for pod in release.pods.values()}

    release.helm("upgrade", values={"external": {"enabled": True}})
    assert release.roll_out(traffic.check_isr) == BROKERS[::-1]
    assert addresses.isdisjoint(pod.address for pod in release.pods.values())
    address, port = release.pods[BROKERS[1]].address, release.get("services/kafka-external-1")["spec"]["ports"][0]["nodePort"]
    assert f"EXTERNAL://{address}:{port}" in release.pods[BROKERS[1]].container.output("bash", "-c", "cat /proc/*/cmdline")
    release.helm("rollback", "1")
    assert release.roll_out(traffic.check_isr) == BROKERS[::-1]

    assert "fixed at installation" in release.helm("upgrade", values={"controllers": {"replicas": 1}}, succeeds=False)
    release.helm("upgrade", values={"brokers": {"replicas": 4}})
    assert release.roll_out() == []
    ottla(client, "cluster balance --yes")
    release.helm("upgrade", values={"scaleDownGuard": {"drain": False}}, succeeds=False)
    assert "Broker 3 still has replicas" in release.job_logs.pop("kafka-guard")
    release.helm("rollback", "1", succeeds=False)
    assert "Broker 3 still has replicas" in release.job_logs.pop("kafka-guard")
    assert release.get("statefulsets/kafka-broker")["spec"]["replicas"] == 4
    # Helm leaves a rejected rollback pending, which blocks upgrades until a rollback to the deployed revision.
    release.helm("rollback", "4")
    # A deleted topic that can be restored makes the decommission fail.
    ottla(client, "topics create kept --replica-assignment 3 -c deletion.grace.ms=600000")
    ottla(client, "topics delete kept --yes")
    release.helm("upgrade", values={}, succeeds=False)
    assert "kept" in release.job_logs.pop("kafka-guard") and release.get("statefulsets/kafka-broker")["spec"]["replicas"] == 4
    ottla(client, "topics purge kept --yes")
    release.helm("upgrade", values={})
    assert "Decommissioning the brokers [3]" in release.job_logs["kafka-guard"]
    assert release.roll_out() == [] and sorted(release.pods) == BROKERS
    release.helm("test")
    ottla(client, "cluster decommission 3 --yes")

    shutil.rmtree(network.directory / "data-kafka-broker-3")
    release.helm("upgrade", values={"brokers": {"replicas": 4}})
    assert release.roll_out() == []
    assert "Lifted the cordon of broker 3" in release.job_logs["kafka-uncordon"]
    ottla(client, "configs set --broker-defaults cluster.balance.interval.ms=500")
    until("the cluster fills the broker by itself", lambda: "orders" in ottla(client, "cluster log-dirs --broker 3 --topic orders --json"), every=0.5)
    traffic.stop()
    traffic.check_records()

    release.helm("uninstall")
    for name in list(release.pods):
        release.kill(name)
    release.helm("install", values={"brokers": {"replicas": 4}})
    release.roll_out()
    until("the partitions have leaders", lambda: client.exec("ottla", "cluster", "health").returncode == 0)
    traffic.check_records()


@pytest.fixture(scope="module")
def first_chart(directory: Path) -> Path:
    """The chart of 0.5.0, whose pods share one ConfigMap and one Secret of settings."""
    archive = subprocess.run(["git", "archive", "5bbf3cfe", "packaging/helm"], cwd=places.PACKAGE, capture_output=True)
    if archive.returncode:
        pytest.skip("the checkout lacks the history")
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return directory / "packaging/helm/ottla"


@pytest.mark.parametrize("origin", ["first", "current"])
def test_a_bad_upgrade_costs_one_broker_and_the_advice_undoes_it(api: ControlPlane, network: Network, request: pytest.FixtureRequest, origin: str) -> None:
    release, key = Release(api, network, f"bad-after-{origin}"), "delegation.token.secret.key"
    release.helm("install", values={"config": {key: "good"}}, chart=request.getfixturevalue("first_chart") if origin == "first" else CHART)
    release.roll_out()
    # The second attempt must not make the first one the good revision, or delete the Secret that the old pods mount.
    for attempt in ("many", "more"):
        assert "helm rollback kafka 1 " in release.helm("upgrade", values={"config": {key: attempt, "num.io.threads": attempt}})
    release.delete(BROKERS[2])
    release.start_missing_pods()
    assert release.pods[BROKERS[2]].container.wait() != 0 and "num.io.threads" in release.pods[BROKERS[2]].container.log()
    release.restart(BROKERS[0])
    release.wait_until_ready(BROKERS[0])
    assert f"{key}=good" in (release.pods[BROKERS[0]].mounts["/tmp"] / "server.properties").read_text()

    # The guard rejects a rollback while the cluster is down. The default target, revision 2, is a bad one.
    for name in BROKERS:
        release.kill(name)
    release.helm("rollback", succeeds=False)
    [advice] = re.findall(r"helm rollback kafka (.*)", release.job_logs["kafka-guard"])
    release.helm("rollback", *advice.split())
    for name in BROKERS:
        release.kill(name)
    release.start_missing_pods()
    release.roll_out()
    assert "helm rollback kafka 5 " in release.helm("upgrade", values={"config": {key: "good"}})
    assert len(release.roll_out()) == (3 if origin == "first" else 0)


def test_the_guard_passes_the_first_sync_of_argo_cd_but_not_a_cluster_that_is_down(api: ControlPlane, network: Network, first_chart: Path) -> None:
    def pre_sync(release: Release, values: Json) -> bool:
        """Argo CD renders the chart without a cluster, and runs each pre-install and pre-upgrade hook before it creates any other object."""
        objects = objects_of(render(api, values, release.namespace)).values()
        [job] = [it for it in objects if re.search("pre-(install|upgrade)", it["metadata"].get("annotations", {}).get("helm.sh/hook", ""))]
        assert "serviceAccountName" not in job["spec"]["template"]["spec"]
        return release.run_hook("guard", job["spec"]["template"])

    release = Release(api, network, "argo")
    # The Secrets that these values name do not exist either.
    assert pre_sync(release, {}) and pre_sync(release, SECURED), release.job_logs
    # No pod of these releases is started.
    assert api.helm("install", "kafka", "--namespace", release.namespace, values={}).wait(120) == 0, api.log(HELM)
    changes: list[Json] = [{"clusterId": "A" * 22}, {"fullnameOverride": "other"}, {"nameOverride": "kafka"}, {"controllers": {"replicas": 1}}]
    for values in changes:
        assert not pre_sync(release, values) and "fixed at installation" in release.job_logs["guard"]
    assert not pre_sync(release, {}) and "does not respond" in release.job_logs["guard"]
    release = Release(api, network, "argo-first")
    assert api.helm("install", "kafka", "--namespace", release.namespace, values={}, chart=first_chart).wait(120) == 0, api.log(HELM)
    assert not pre_sync(release, {}) and "does not respond" in release.job_logs["guard"]


def test_a_broker_skips_the_pause_only_while_the_bootstrap_service_refuses_connections(api: ControlPlane, network: Network) -> None:
    release, pause = Release(api, network, "pause"), 8
    release.helm("install", values={"brokers": {"replicas": 1}, "controllers": {"replicas": 1}, "replicationFactor": 1, "rollout": {"minReadySeconds": pause}})
    release.roll_out()
    pod = release.pods[BROKERS[0]]
    assert pod.spec["readinessProbe"]["successThreshold"] == 1
    probe = pod.spec["startupProbe"]["exec"]["command"]

    def seconds_of_probe(*variables: str) -> float:
        began = time.monotonic()
        pod.container.output("env", *variables, *probe)
        return time.monotonic() - began

    assert seconds_of_probe() >= pause
    # Nothing listens on the kubelet's host, which is how a Service without ready pods behaves.
    assert seconds_of_probe("BOOTSTRAP_SERVICE=kubelet") < pause
    for unreachable in (f"{SUBNET}.250", "unknown.invalid"):
        assert seconds_of_probe(f"BOOTSTRAP_SERVICE={unreachable}") >= pause
    assert start_client(release, "not-listening", "sleep 3600").container.exec(*probe).returncode == 1


def test_a_pod_is_ready_once_it_has_rejoined_and_then_stays_ready(api: ControlPlane, network: Network) -> None:
    release = Release(api, network, "lagging")
    release.helm("install", values={"controllers": {"dedicated": True, "replicas": 1}, "config": {"replica.lag.time.max.ms": 5000}})
    release.roll_out()
    first = release.pods[BROKERS[0]]
    ottla(first.container, "topics create orders")
    release.delete(BROKERS[2])
    ottla(first.container, "produce orders", stdin="missed\n")

    # The new pod reaches the controller, but not the partition's leader.
    route = f"blackhole {SUBNET}.{len(network.hosts) + 1}"
    for name in BROKERS[:2]:
        network.host(name).ip(f"route add {route}")
    release.start_missing_pods()
    until("the probe names the cause", lambda: "has not rejoined the ISR of 1 partition" in release.probe(BROKERS[2])[1])
    assert [release.probe(name)[0] for name in BROKERS] == [200, 200, 503]
    shell, option, script = first.spec["lifecycle"]["preStop"]["exec"]["command"]
    pre_stop = (shell, option, f"sleep() {{ echo waits; exit; }}\n{script}")
    assert first.container.output(*pre_stop) == "waits\n"
    for name in BROKERS[:2]:
        network.host(name).ip(f"route del {route}")
    release.wait_until_ready(BROKERS[2])
    until("the hook lets the broker stop", lambda: first.container.output(*pre_stop) == "")

    # A broker that drops out of the ISR later stays ready.
    for name in BROKERS[:2]:
        network.host(name).ip(f"route add {route}")
    ottla(first.container, "produce orders", stdin="shrinks the ISR\n")
    assert [release.probe(name)[0] for name in BROKERS] == [200, 200, 200]


def test_a_secured_cluster_with_every_option_serves_a_declared_user(api: ControlPlane, network: Network) -> None:
    release, authority = Release(api, network, "secured"), CertificateAuthority(network.directory, "ca")

    def issue() -> dict[str, str]:
        return tls_secret(authority, "kafka", "DNS:*.kafka-headless.secured.svc.cluster.local,DNS:*.secured.svc.cluster.local")

    release.create_secret("tls", issue())
    release.create_secret("sasl", {"admin": "a \"b\" \\n $c & ';é", "next-admin": "next"})
    release.create_secret("users", {"ALICE_PASSWORD": "alice-secret"})
    release.create_secret("store", {"AWS_ACCESS_KEY_ID": "unused"})
    release.helm("install", values=SECURED)
    release.roll_out()
    first = release.pods[BROKERS[0]]
    assert "delegation.token.secret.key=from-the-secret" in (first.mounts["/tmp"] / "server.properties").read_text()
    cluster = json.loads(ottla(first.container, "cluster describe --json"))
    assert [it["rack"] for it in cluster["brokers"]] == ["zone-0", "zone-1", "zone-2"]
    assert [it["id"] for it in cluster["controllers"]] == [1000, 1001, 1002]
    until("a broker marks the remote store", lambda: any(first.mounts["/remote"].rglob("ottla-cluster-id")))
    controller = release.pods["kafka-controller-0"].container

    for name, content in issue().items():
        if name != "ca.crt":
            (first.mounts["/etc/ottla/tls"] / name).write_text(content)
    first.container.wait_for_log("(?i)reloaded")

    traffic = Traffic(release)
    release.helm("upgrade", values=SECURED | {"sasl": {"secretName": "sasl", "superUsers": ["next-admin", "admin"]}})
    assert len(release.roll_out(traffic.check_isr)) == 6
    assert "The schema registry is at https://" in first.container.log() and "The schema registry is at" not in controller.log()
    assert "REST API: https://" in first.container.log() and "REST API: " not in controller.log()
    assert "Tiered storage cannot run" not in controller.log()
    release.helm("test")
    traffic.stop()
    traffic.check_records()

    client = release.pods[BROKERS[0]].container
    alice = ("--profile default -b kafka-external-1.secured.svc.cluster.local:9095 "
             "-X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=alice -X sasl.password=alice-secret")
    assert ottla(client, f"consume orders --from-beginning -n 1 {alice}")
    assert "kafka-external-2.secured.svc.cluster.local:9095" in ottla(client, f"cluster describe {alice}")
    assert client.exec("ottla", "topics", "create", "other", *alice.split()).returncode == 1


def test_the_backup_of_a_secured_cluster_is_restored_from_its_pod(api: ControlPlane, network: Network) -> None:
    release, authority = Release(api, network, "backup"), CertificateAuthority(network.directory, "ca")
    release.create_secret("tls", tls_secret(authority, "kafka", "DNS:*.kafka-headless.backup.svc.cluster.local,DNS:*.backup.svc.cluster.local"))
    release.create_secret("sasl", {"admin": "secret"})
    volume = {"extraVolumes": [{"name": "store", "persistentVolumeClaim": {"claimName": "store"}}],
              "extraVolumeMounts": [{"name": "store", "mountPath": "/store"}]}
    release.helm("install", values={"brokers": {"replicas": 1}, "controllers": {"replicas": 1}, "replicationFactor": 1, "tls": {"secretName": "tls"},
                                    "sasl": {"secretName": "sasl"}, "backup": {"url": "/store/prod", **volume}})
    release.roll_out()
    broker = release.pods[BROKERS[0]].container
    ottla(broker, "topics create orders")
    ottla(broker, "produce orders", "first\n")
    backup = release.run("kafka-backup-0", release.get("deployments/kafka-backup")["spec"]["template"]).container
    backup.wait_for_log("Created point")
    ottla(backup, "backup restore /store/prod --rename orders=restored --yes")
    assert ottla(broker, "consume restored --until-end").split() == ["first"]
    assert backup.stop() == 0, backup.log()


def test_clients_log_in_with_certificates_and_external_ones_have_their_own_authorities(api: ControlPlane, network: Network) -> None:
    release, domain = Release(api, network, "mutual"), "mutual.svc.cluster.local"
    internal, public, partners = (CertificateAuthority(network.directory, name) for name in ("internal", "public", "partners"))
    release.create_secret("tls", tls_secret(internal, "kafka", f"DNS:*.kafka-headless.{domain},DNS:kafka.{domain}"))
    release.create_secret("public", tls_secret(public, "outside", f"DNS:*.{domain}"))
    release.create_secret("partners", {"ca.crt": partners.certificate.read_text()})
    release.helm("install", values={
        "brokers": {"replicas": 1}, "controllers": {"replicas": 1}, "replicationFactor": 1, "schemaRegistry": {"enabled": True}, "rest": {"enabled": True},
        "tls": {"secretName": "tls", "clientAuth": "required", "superUsers": ["CN=kafka"]},
        "external": {"enabled": True, "type": "ClusterIP", "addresses": [f"kafka-external-0.{domain}"], "bootstrap": {"enabled": True},
                     "tls": {"secretName": "public", "clientCaSecretName": "partners"}},
        "apply": {"resources": {"topics": [{"name": "0123"}], "acls": [{"principal": "User:CN=alice", "topic": "0123", "operations": ["Write"]}]}},
    })
    release.roll_out()
    release.helm("test")
    pod = release.pods[BROKERS[0]]
    for source, name in ((public.certificate, "public.crt"), (partners.issue("alice.pem", "alice", "DNS:alice"), "alice.pem")):
        (pod.mounts["/tmp"] / name).write_text(source.read_text())
        (pod.mounts["/tmp"] / name).chmod(0o644)
    outside = f"-b kafka-external-bootstrap.{domain}:9095 -X security.protocol=SSL -X ssl.truststore.location=/tmp/public.crt"
    alice = f"{outside} -X ssl.keystore.location=/tmp/alice.pem"
    ottla(pod.container, f"produce 0123 {alice}", stdin="from outside\n")
    assert ottla(pod.container, "consume 0123 --until-end") == "from outside\n"
    assert pod.container.exec("ottla", *f"topics create other {alice}".split()).returncode == 1
    anonymous = f"-b kafka.{domain}:9092 -X security.protocol=SSL -X ssl.truststore.location=/etc/ottla/tls/ca.crt"
    for options in (anonymous, outside, f"{outside} -X ssl.keystore.location=/tmp/keystore.pem"):
        assert pod.container.exec("ottla", *f"topics list {options}".split()).returncode == 1, options


def test_the_apply_job_reports_a_rejected_login(api: ControlPlane, network: Network) -> None:
    release = Release(api, network, "login")
    values = {"brokers": {"replicas": 1}, "controllers": {"replicas": 1}, "replicationFactor": 1, "scaleDownGuard": {"enabled": False}}
    for name in ("right", "wrong"):
        release.create_secret(name, {"admin": name})
    release.helm("install", values=values | {"sasl": {"secretName": "right"}})
    release.roll_out()
    release.helm("upgrade", values=values | {"sasl": {"secretName": "wrong"}, "apply": {"resources": {"topics": [{"name": "a"}]}}}, succeeds=False)
    assert "reject the login" in release.job_logs["kafka-apply"] and "are online" not in release.job_logs["kafka-apply"]
