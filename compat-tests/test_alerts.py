"""Each shipped alert fires on the series that its failure leaves, none fires in ordinary use, and every finding reaches a rule."""
import math
import re
from pathlib import Path

import pytest
from rig import places
from rig.alerts import DAY, HOUR, MINUTE, RULES, Scenario, Target, Value, alert_names, during, run_rule_tests, switch

CODES = (places.PACKAGE / "crates/core/src/health/codes.rs").read_text()
FINDINGS = {code: (severity.lower(), runbook) for code, severity, runbook in re.findall(r'= "([A-Z0-9_]+)",\s+(\w+),\s+"([\w-]+)",', CODES)}

ACTIVE = "kafka_controller_kafkacontroller_activecontrollercount"
OFFLINE = "kafka_controller_kafkacontroller_offlinepartitionscount"
UNCLEAN = "kafka_controller_controllerstats_uncleanleaderelections_total"
UNDER_MIN_ISR = "kafka_server_replicamanager_underminisrpartitioncount"
UNDER_REPLICATED = "kafka_server_replicamanager_underreplicatedpartitions"
OFFLINE_DIRECTORIES = "kafka_log_logmanager_offlinelogdirectorycount"
CPU = "process_cpu_seconds_total"
EXPIRY = 'ottla_certificate_expiry_timestamp_seconds{listener="SSL",subject="CN=node"}'
QUEUE_AGE = 'ottla_share_group_oldest_unsettled_age_seconds{group="workers",topic="jobs",partition="0"}'
SYNC_ERRORS = 'ottla_mirror_sync_errors{mirror="dr"}'
# The time at which the failures of nodes begin.
ONSET = 3 * MINUTE
WEEK = 7 * DAY


def onset(value: Value, before: Value = 0) -> Value:
    return switch(before, ONSET, value)


def finding(code: str) -> str:
    severity, runbook = FINDINGS[code]
    return f'ottla_health_findings{{code="{code}",severity="{severity}",runbook="{runbook}"}}'


def found(*codes: str) -> dict[str, Value]:
    return {finding(code): onset(1) for code in codes}


def node(series: dict[str, Value] | None = None, up: Value = 1) -> Target:
    """A healthy standby controller and broker, with `series` replaced."""
    zero = (ACTIVE, OFFLINE, UNCLEAN, UNDER_MIN_ISR, UNDER_REPLICATED, OFFLINE_DIRECTORIES, finding("NO_ACTIVE_CONTROLLER"))
    return Target("ottla", dict.fromkeys(zero, 0) | {CPU: lambda time: 1000 + time / 10, EXPIRY: 365 * DAY} | (series or {}), up)


def alone(series: dict[str, Value] | None = None, up: Value = 1) -> dict[str, Target]:
    return {"a": node({ACTIVE: 1} | (series or {}), up)}


def restarted(at: int) -> dict[str, Value]:
    return {CPU: switch(lambda time: 1000 + time / 10, at, lambda time: (time - at) / 10)}


def fsyncs(slow_share: float) -> dict[str, Value]:
    shares = {"0.262144": 1 - slow_share, "0.524288": 1 - slow_share, "1.048576": 1, "+Inf": 1}
    return {f'ottla_fsync_duration_seconds_bucket{{directory="/data",le="{bound}"}}': lambda time, it=share: it * time for bound, share in shares.items()}


def lag(records: Value, seconds: Value) -> dict[str, Value]:
    labels = '{consumergroup="billing",topic="orders",partition="0"}'
    return {f"kafka_consumergroup_lag{labels}": records, f"ottla_consumergroup_lag_seconds{labels}": seconds}


def mirror(state: str = "MIRRORING", **series: Value) -> dict[str, Value]:
    """A mirrored topic that enters `state` at the onset."""
    labels = 'mirror="dr",topic="orders"'
    states = {"MIRRORING": onset(None, 1)} | {state: 1 if state == "MIRRORING" else onset(1, None)}
    series = {"retrying_partitions": 0, "lag_seconds": 0, "contact_age_seconds": 0.5} | series
    return ({f'ottla_mirror_topic_state{{{labels},state="{name}"}}': value for name, value in states.items()}
            | {f"ottla_mirror_{name}{{{labels}}}": value for name, value in series.items()} | {SYNC_ERRORS: 0})


def since_onset(time: int) -> int:
    return max(0, time - ONSET)


def backup(every: int, up: Value = 1, stops_at: float = math.inf, **series: Value) -> Target:
    """A process that adds a point when it starts, and then at each interval until `stops_at`."""
    healthy = {
        "interval_seconds": every,
        "last_point_timestamp_seconds": lambda time: 1 + min(time, stops_at) // every * every,
        "points_total": lambda time: 1 + min(time, stops_at) // every,
        "copied_bytes_total": lambda time: 1000 * (1 + min(time, stops_at) // every),
    } | dict.fromkeys(("last_loss_timestamp_seconds", "failures_total", "prune_failures_total", "lost_offsets_total"), 0)
    return Target("ottla-backup", {f"ottla_backup_{name}": value for name, value in (healthy | series).items()}, up)


def of_backup(name: str, target: Target, duration: int = 2 * HOUR, step: int = 2 * MINUTE, **expected) -> Scenario:
    return Scenario(name, {"backup": target}, duration=duration, step=step, **expected)


def first_copy(**series: Value) -> Target:
    """In promtool the time begins at 0, so the timestamp 0 looks old only after 12 minutes."""
    return backup(MINUTE, **{"last_point_timestamp_seconds": 0, "points_total": 0, "copied_bytes_total": lambda time: 1000 * time} | series)


def failing_prunes(every: int) -> Scenario:
    """Three prunes succeed, and all later ones fail."""
    period = max(every, HOUR)
    target = backup(every, prune_failures_total=lambda time: max(0, time // period - 2))
    return of_backup(f"prunes begin to fail with --every {every // MINUTE}m", target, 7 * period, period // 6, fires=["BackupPruneFailing"],
                     steady_from=5 * period)


def failover(name: str, old: str, new: str) -> Scenario:
    """The active controller restarts, and `new` takes over. The order of their scrapes decides whether the sum is 0 or 2 meanwhile."""
    at = 4 * MINUTE + 15
    nodes = {old: node({ACTIVE: switch(1, at, 0)} | restarted(at), during(at, at + 30, 0, 1)), new: node({ACTIVE: switch(0, at, 1)})}
    return Scenario(name, {instance: nodes.get(instance) or node() for instance in "abc"})


ORDINARY_USE = [
    Scenario("a healthy cluster", {
        "a": node({ACTIVE: 1} | dict.fromkeys(map(finding, FINDINGS), 0) | fsyncs(0.001) | lag(10, 1) | mirror()), "b": node(), "backup": backup(MINUTE),
    }, duration=40 * MINUTE, step=2 * MINUTE),
    failover("a failover whose old controller is scraped first", "b", "a"),
    failover("a failover whose new controller is scraped first", "a", "b"),
    Scenario("a restart that one scrape sees", alone({
        UNDER_REPLICATED: during(4 * MINUTE, 5 * MINUTE, 9),
        **{finding(code): during(4 * MINUTE, 5 * MINUTE, 1) for code in ("BROKERS_DOWN", "BROKERS_UNREACHABLE", "UNDER_REPLICATED")},
    }) | {"b": node(restarted(5 * MINUTE), during(4 * MINUTE, 5 * MINUTE, 0, 1))}),
    Scenario("a pod is replaced", alone() | {"old": node(up=onset(None, 1)), "new": node(up=onset(1, None))}),
    Scenario("a busy group commits every few seconds", alone(lag(50_000, 5))),
    Scenario("a read_committed group is behind aborted records", alone(lag(5000, 0))),
    Scenario("a job is retried for eight minutes", alone({QUEUE_AGE: lambda time: time % (8 * MINUTE)}), duration=20 * MINUTE),
    Scenario("a mirror retries briefly", alone(mirror(retrying_partitions=during(4 * MINUTE, 5 * MINUTE, 1)))),
    Scenario("the source of a paused topic is down", alone(mirror("PAUSED", retrying_partitions=onset(1), contact_age_seconds=since_onset))),
    Scenario("warnings are silenced", alone({EXPIRY: 3 * DAY, SYNC_ERRORS: 1, finding("CERTIFICATE_EXPIRING"): 0, finding("MIRROR_SYNC_FAILING"): 0})),
    of_backup("a daily backup", backup(DAY), 4 * DAY, 4 * HOUR),
    of_backup("a weekly backup", backup(WEEK), 3 * WEEK, DAY),
    of_backup("a long first copy", first_copy()),
    of_backup("one attempt fails", backup(DAY, failures_total=onset(1))),
    of_backup("one hourly prune fails", backup(HOUR, prune_failures_total=switch(0, HOUR, 1)), 5 * HOUR, 10 * MINUTE),
    of_backup("one daily prune fails", backup(DAY, prune_failures_total=switch(0, DAY, 1)), 4 * DAY, 4 * HOUR),
    Scenario("the pod of a backup is replaced", {
        "old": backup(MINUTE, switch(1, 42 * MINUTE, None)), "new": backup(MINUTE, switch(None, 38 * MINUTE, 1)),
    }, duration=80 * MINUTE, step=2 * MINUTE),
]

NODE_FAILURES = [
    Scenario("a node dies", alone({UNDER_REPLICATED: onset(9)} | found("BROKERS_DOWN", "UNDER_REPLICATED")) | {"b": node(up=onset(0, 1))},
             fires=["NodeDown", "UnderReplicatedPartitions", "ClusterDegraded"]),
    Scenario("the target of a dead node vanishes", alone(found("BROKERS_DOWN")) | {"b": node(up=onset(None, 1))}, fires=["ClusterDegraded"]),
    Scenario("all nodes die", alone(up=onset(0, 1)), fires=["NodeDown", "NoActiveController"], duration=7 * MINUTE),
    Scenario("all targets vanish", alone(up=onset(None, 1)), fires=["NodeDown"], notifications={
        "NodeDown": ({"job": "ottla", "severity": "critical"}, {"summary": "No node is a scrape target", "description": "Start the node, or check its log."}),
    }),
    Scenario("a node crashes every 3 minutes", alone({CPU: lambda time: time % (3 * MINUTE)}), fires=["NodeRestarting"], duration=20 * MINUTE),
    Scenario("the quorum is lost", {"a": node({ACTIVE: onset(0, 1)} | found("NO_ACTIVE_CONTROLLER")), "b": node(up=onset(0, 1))},
             fires=["NoActiveController", "NodeDown"], duration=8 * MINUTE),
    Scenario("no controller is active, and no finding says so", alone({ACTIVE: onset(0, 1)}), fires=["NoActiveController"]),
    Scenario("two quorums have a leader each", alone() | {"b": node({ACTIVE: onset(1)})}, fires=["NoActiveController"]),
    Scenario("a node cannot reach the active controller", alone() | {"b": node(found("NO_ACTIVE_CONTROLLER"))}, fires=["ClusterDegraded"]),
    Scenario("partitions are offline", alone({OFFLINE: onset(3)} | found("OFFLINE_PARTITIONS")), fires=["OfflinePartitions"], notifications={
        "OfflinePartitions": ({"job": "ottla", "severity": "critical"},
                              {"summary": "3 partitions have no leader", "description": "See docs/runbooks/partition-offline.md."}),
    }),
    Scenario("partitions stay offline when the controller dies", {
        "a": node({ACTIVE: 1, OFFLINE: 3}, onset(0, 1)), "b": node({finding("OFFLINE_PARTITIONS"): 1} | found("NO_ACTIVE_CONTROLLER")),
    }, fires=["OfflinePartitions", "NoActiveController", "NodeDown"], steady_from=9 * MINUTE, duration=12 * MINUTE, notifications={
        "OfflinePartitions": ({"job": "ottla", "severity": "critical"},
                              {"summary": "Some partitions have no leader", "description": "See docs/runbooks/partition-offline.md."}),
    }),
    Scenario("partitions are below the minimum ISR", alone({UNDER_MIN_ISR: onset(2), UNDER_REPLICATED: onset(2)} | found("UNDER_MIN_ISR", "UNDER_REPLICATED")),
             fires=["UnderMinIsrPartitions", "UnderReplicatedPartitions"]),
    Scenario("an ISR lacks a rack", alone({"ottla_under_min_racks_partitions": onset(2)} | found("UNDER_MIN_RACKS")),
             fires=["UnderMinRacksPartitions"]),
    Scenario("a site is lost", alone({"ottla_min_racks_waived_partitions": onset(50)} | found("RACK_OUT_OF_SERVICE")), fires=["RackOutOfService"]),
    Scenario("a disk hangs", alone(found("DISK_HUNG")), fires=["ClusterProblem"], duration=8 * MINUTE),
    Scenario("a disk fails", alone({OFFLINE_DIRECTORIES: onset(1)} | found("LOG_DIRECTORY_FAILED")), fires=["OfflineLogDirectory"]),
    Scenario("a disk fills up", alone(found("DISK_NEARLY_FULL")), fires=["DiskAlmostFull"]),
    Scenario("a disk is slow", alone(fsyncs(0.1)), fires=["SlowFsync"]),
    Scenario("a move stalls", alone(found("BALANCE_STALLED")), fires=["BalanceStalled"]),
    Scenario("a warning and a notice last", alone(found("TOPICS_AT_RISK", "STRAY_LOGS")), fires=["ClusterWarning", "ClusterNotice"],
             duration=40 * MINUTE, step=2 * MINUTE),
    Scenario("the diagnosis does not finish", alone({finding("NO_ACTIVE_CONTROLLER"): onset(None)}), fires=["HealthUnknown"]),
    Scenario("a group stops", alone(lag(lambda time: 100 * time, lambda time: time)), fires=["ConsumerLag", "ConsumerLagSeconds"], duration=18 * MINUTE),
    Scenario("the age of a large lag is unknown", alone(lag(5000, None)), fires=["ConsumerLag"]),
    Scenario("the workers of a queue are gone", alone({QUEUE_AGE: lambda time: time}), fires=["QueueRecordTooOld"], duration=18 * MINUTE),
    Scenario("a dead-letter topic is unavailable", alone(found("DEAD_LETTERS_UNWRITABLE")), fires=["DeadLettersUnwritable"]),
    Scenario("a certificate expires", alone({EXPIRY: 3 * DAY} | found("CERTIFICATE_EXPIRING")), fires=["CertificateExpiresSoon"], notifications={
        "CertificateExpiresSoon": (
            {"job": "ottla", "instance": "a", "listener": "SSL", "subject": "CN=node", "severity": "warning"},
            {"summary": "The certificate CN=node on a expires within 14 days", "description": "See docs/runbooks/certificate-expiring.md."},
        ),
    }),
    Scenario("the CA in a trust store expires", alone(found("CERTIFICATE_EXPIRING")), fires=["CertificateExpiresSoon"]),
]

UNCLEAN_ELECTIONS = [
    Scenario(name, targets, duration=50 * MINUTE, step=2 * MINUTE, resolves=resolves)
    for name, targets, resolves in [
        ("an unclean election", alone({UNCLEAN: switch(0, 20 * MINUTE, 1)}), ["UncleanLeaderElection"]),
        ("an unclean election before the first scrape of a new pod",
         {"old": node({ACTIVE: 1}, onset(None, 1)), "new": node({ACTIVE: 1, UNCLEAN: 1}, onset(1, None))}, ["UncleanLeaderElection"]),
        ("an unclean election at the end of a long outage", alone({UNCLEAN: onset(1)} | restarted(20 * MINUTE), during(ONSET, 20 * MINUTE, 0, 1)),
         ["UncleanLeaderElection", "NodeDown", "NoActiveController"]),
    ]
] + [
    Scenario("a second unclean election restores the count after a restart", alone({UNCLEAN: onset(1)} | restarted(20 * MINUTE)),
             fires=["UncleanLeaderElection"], duration=26 * MINUTE, step=2 * MINUTE),
    Scenario("a failed scrape does not repeat an old unclean election",
             alone() | {"b": node({UNCLEAN: onset(1)}, during(20 * MINUTE, 22 * MINUTE, 0, 1))},
             resolves=["UncleanLeaderElection"], duration=30 * MINUTE, step=2 * MINUTE),
]

MIRROR_FAILURES = [
    Scenario("a mirrored topic fails", alone(mirror("FAILED", retrying_partitions=onset(1)) | found("MIRROR_FAILED")), fires=["MirrorFailed"]),
    Scenario("the source is down", alone(
        mirror(retrying_partitions=onset(1), lag_seconds=since_onset, contact_age_seconds=since_onset)
        | {SYNC_ERRORS: onset(2)} | found("MIRROR_STALLED", "MIRROR_SYNC_FAILING"),
    ), fires=["MirrorStalled", "MirrorSyncFailing", "MirrorLagSeconds"], duration=16 * MINUTE),
    Scenario("a broker restarts while the source is down",
             alone(mirror(retrying_partitions=1, lag_seconds=None, contact_age_seconds=None) | found("MIRROR_STALLED")), fires=["MirrorStalled"]),
    Scenario("requests to the source hang between their errors",
             alone(mirror(retrying_partitions=lambda time: time // MINUTE % 2, contact_age_seconds=since_onset) | found("MIRROR_STALLED")),
             fires=["MirrorStalled"], steady_from=8 * MINUTE),
    Scenario("a promotion hangs", alone(mirror("DRAINING") | found("MIRROR_SWITCH_STUCK")), fires=["MirrorSwitchStuck"]),
    Scenario("a producer stays at the source", alone(mirror("STOPPED", written_after_promotion_records=onset(7, None)) | found("MIRROR_SOURCE_WRITTEN")),
             fires=["MirrorSourceWritten"]),
]

BACKUP_FAILURES = [
    of_backup("a backup hangs", backup(MINUTE, stops_at=ONSET), 30 * MINUTE, fires=["BackupTooOld"]),
    of_backup("a weekly backup hangs", backup(WEEK, stops_at=ONSET), 16 * DAY, DAY, fires=["BackupTooOld"]),
    of_backup("every attempt of a weekly backup fails", backup(WEEK, failures_total=lambda time: time // 30), fires=["BackupFailing"]),
    of_backup("a backup keeps crashing", backup(MINUTE, lambda time: int(time % (6 * MINUTE) == 0), ONSET), HOUR, fires=["BackupTooOld"],
              steady_from=30 * MINUTE),
    of_backup("a first copy hangs", first_copy(copied_bytes_total=1000), 30 * MINUTE, fires=["BackupTooOld"]),
    of_backup("a first copy keeps failing", first_copy(failures_total=lambda time: time // 30), 30 * MINUTE, fires=["BackupTooOld"]),
    of_backup("a first copy keeps crashing", first_copy(copied_bytes_total=lambda time: time % (10 * MINUTE)), 30 * MINUTE, fires=["BackupTooOld"]),
    of_backup("a point is dated in the future", backup(MINUTE, last_point_timestamp_seconds=365 * DAY), 30 * MINUTE, fires=["BackupTooOld"]),
    of_backup("a daily backup dies", backup(DAY, onset(0, 1)), 30 * MINUTE, fires=["BackupAbsent"]),
    of_backup("a backup cannot list its store", backup(DAY, last_point_timestamp_seconds=None), 30 * MINUTE, fires=["BackupAbsent"]),
    of_backup("the target of a backup vanishes", backup(DAY, onset(None, 1)), 3 * DAY, 4 * HOUR, fires=["BackupAbsent"]),
    Scenario("the target of one of two backups vanishes", {"a": backup(DAY), "b": backup(DAY, switch(1, HOUR, None))}, fires=["BackupAbsent"],
             duration=4 * HOUR, step=10 * MINUTE, steady_from=90 * MINUTE),
    of_backup("a copy of three hours records a loss", backup(
        DAY, last_loss_timestamp_seconds=switch(0, 3 * HOUR, 3 * HOUR), lost_offsets_total=switch(0, 3 * HOUR, 99),
    ), 5 * HOUR, 10 * MINUTE, resolves=["BackupLostRecords"]),
    of_backup("a loss precedes the first scrape", backup(DAY, last_loss_timestamp_seconds=1, lost_offsets_total=99), 30 * MINUTE, fires=["BackupLostRecords"]),
    of_backup("a backup dies after a loss", backup(DAY, onset(0, 1), last_loss_timestamp_seconds=1, lost_offsets_total=99), 30 * MINUTE,
              fires=["BackupLostRecords", "BackupAbsent"]),
    of_backup("a backup whose clock is two hours behind records a loss", backup(
        DAY, last_loss_timestamp_seconds=switch(0, 3 * HOUR, HOUR), lost_offsets_total=switch(0, 3 * HOUR, 99),
    ), 5 * HOUR, 10 * MINUTE, resolves=["BackupLostRecords"]),
    *map(failing_prunes, (MINUTE, HOUR, 2 * HOUR, 6 * HOUR, 12 * HOUR, DAY, WEEK)),
    of_backup("a daily prune fails before the first scrape", backup(DAY, prune_failures_total=1), 30 * MINUTE, fires=["BackupPruneFailing"]),
    of_backup("daily prunes succeed again", backup(DAY, prune_failures_total=lambda time: min(time // DAY, 2)), 4 * DAY, 4 * HOUR,
              resolves=["BackupPruneFailing"]),
]

SCENARIOS = ORDINARY_USE + NODE_FAILURES + UNCLEAN_ELECTIONS + MIRROR_FAILURES + BACKUP_FAILURES


@pytest.mark.prometheus
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda it: it.name)
def test_exactly_the_expected_alerts_fire(scenario: Scenario, tmp_path: Path) -> None:
    run_rule_tests(tmp_path, scenario.step, scenario.tests())


def test_every_alert_has_a_scenario_in_which_it_fires() -> None:
    assert {alert for it in SCENARIOS for alert in (*it.fires, *it.resolves)} == alert_names()


@pytest.mark.prometheus
def test_every_finding_alone_fires_one_alert(tmp_path: Path) -> None:
    """Each code is a job of its own, so that one evaluation covers all and no finding can hide another."""
    documented = re.findall(r"(?m)^\| `(\w+)` \| (?:problem|warning|info) \|", (places.PACKAGE / "docs/reference/findings.md").read_text())
    assert documented and set(documented) == FINDINGS.keys()
    # These problems are normal during a rolling restart, or concern one node. Their outages have rules that page.
    lowered = dict.fromkeys(
        ("BROKERS_DOWN", "CONTROLLERS_LAGGING", "CONTROLLERS_UNREACHABLE", "NODE_STARTING", "NO_ACTIVE_CONTROLLER", "UNDER_REPLICATED"), "warning",
    ) | {"TRIAL_SKIPPED": "info"}
    severities = {code: lowered.get(code, severity.replace("problem", "critical")) for code, (severity, _) in FINDINGS.items()}
    run_rule_tests(tmp_path, 2 * MINUTE, [{
        "interval": "2m",
        "input_series": [{"series": finding(code).replace("{", f'{{job="{code}",instance="a",'), "values": "0 1x20"} for code in FINDINGS],
        "promql_expr_test": [{
            "expr": 'count by (job, severity) (ALERTS{alertstate="firing"})',
            "eval_time": "40m",
            "exp_samples": [{"labels": f'{{job="{code}",severity="{severity}"}}', "value": 1} for code, severity in severities.items()],
        }],
    }])


def test_the_rules_name_only_metrics_codes_and_runbooks_that_exist() -> None:
    rules = RULES.read_text()
    of_nodes = re.findall(r"`(\w+)`", (places.PACKAGE / "docs/reference/metrics.md").read_text())
    of_backups = re.findall(r'"(\w+)",', (places.PACKAGE / "src/cli/commands/backup/metrics.rs").read_text())
    used = {it.removesuffix("_bucket") for it in re.findall(r"\b(?:ottla|kafka|process)_\w+", rules)}
    assert used - {*of_nodes, *(f"ottla_backup_{it}" for it in of_backups)} == set()
    patterns = [it for alternatives in re.findall(r'\bcode[=!]~?"([^"]+)"', rules) for it in alternatives.split("|")]
    assert [it for it in patterns if not any(re.fullmatch(it, code) for code in FINDINGS)] == []
    assert [it for it in re.findall(r"docs/runbooks/[\w-]+\.md", rules) if not (places.PACKAGE / it).exists()] == []


def test_the_guide_lists_every_alert() -> None:
    guide = (places.PACKAGE / "docs/guides/monitoring.md").read_text()
    assert [it for it in alert_names() if f"`{it}`" not in guide] == []
