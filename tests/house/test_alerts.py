"""Each outage raises its alerts and no others, as promtool evaluates the rules."""

import json
import re
import shutil
import subprocess

import pytest
import yaml  # type: ignore[import-untyped]

from tests.house.test_chart import CHART, ON, ROOT, needs_helm, only, rendered

pytestmark = pytest.mark.skipif(not shutil.which("promtool"), reason="needs promtool")
DAY_S = 86_400
MEMBER = {
    "up": 1,
    "coord_has_leader": 1,
    "coord_memory_alarm": 0,
    "coord_memory_data_bytes": 70,
    "coord_memory_data_limit_bytes": 100,
    "coord_memory_used_bytes": 200,
    "coord_memory_limit_bytes": 300,
    "coord_certificate_expiry_timestamp_seconds": 15 * DAY_S,
}
STEWARD = {
    "up": 1,
    "coord_workers": 1,
    "coord_schedule_deadlines_missed_total": 3,
}
BACKUP = {
    "coord_backup_timestamp_seconds": 0,
    "kube_cronjob_status_last_successful_time": 0,
    "kube_cronjob_created": -9 * DAY_S,
}
CRITICAL = {
    "Down",
    "NoLeader",
    "JobsUncounted",
    "MemoryFull",
    "CertificateExpiresNow",
    "DeadlineMissed",
    "OutboxRelayDown",
}


def member(**changes):
    return {"member": MEMBER | changes}


def steward(**changes):
    return {"steward": STEWARD | changes}


def problem(kind, word, values="1x20"):
    return {"problems": [(f'kind="{kind}",name="mail",problem="{word}"', values)]}


OUTAGES = {
    "none": ({}, ""),
    "all members down": ({"member": {"up": 0}}, "Down MemberDown"),
    "no leader": (member(coord_has_leader=0), "NoLeader MemberCutOff"),
    "an election": (member(coord_has_leader="1x19 0"), ""),
    "no steward": ({"steward": {"up": 1, "coord_worker_slots": 4}}, "JobsUncounted"),
    "steward down, no worker": ({"steward": {"up": 0}}, "JobsUncounted"),
    "data near their limit": (member(coord_memory_data_bytes=85), "MemoryNearlyFull"),
    "process near its limit": (member(coord_memory_used_bytes=280), "MemoryNearlyFull"),
    "memory alarm that flaps": (member(coord_memory_alarm="0x18 1 0"), "MemoryFull"),
    "certificate expires": (
        member(coord_certificate_expiry_timestamp_seconds=9 * DAY_S),
        "CertificateExpires",
    ),
    "certificate has expired": (
        member(coord_certificate_expiry_timestamp_seconds=0),
        "CertificateExpires CertificateExpiresNow",
    ),
    "backup too old": ({"backup": dict.fromkeys(BACKUP, -2 * DAY_S)}, "BackupTooOld"),
    "backup damaged": (member(coord_backup_check_faults=2), "BackupDamaged"),
    "follower stopped": ({"followed": -60}, "BackupTooOld"),
    "follower catches up": ({"followed": "0x11 720+60x8"}, ""),
    "jobs wait": (problem("queue", "waiting"), "JobsWaitLong"),
    "no worker": (problem("queue", "unserved"), "JobsWaitLong"),
    "jobs suspended": (problem("queue", "suspended"), "JobsSuspended"),
    "suspended during a deploy": (problem("queue", "suspended", "_x17 1x2"), ""),
    "schedule late": (problem("schedule", "late"), "SchedulesLate"),
    "due time missed": (problem("schedule", "missed"), "RunsLost"),
    "run expired": (problem("schedule", "expired"), "RunsLost"),
    "schedule skips": (problem("schedule", "skipping"), "ScheduleSkips"),
    "counts lag": (problem("queue", "waiting", "_x20 1"), ""),
    "tasks of celery wait": (problem("celery", "waiting"), "JobsWaitLong"),
    "jobs expired": (problem("queue", "expired"), "RunsLost"),
    "run overdue": (problem("schedule", "overdue"), "DeadlineMissed"),
    "run was late": (steward(coord_schedule_deadlines_missed_total="3x15 4x5"), "DeadlineMissed"),
    "pipeline failed": (problem("pipeline", "failed"), "PipelineFailed"),
    "pipeline stalled": (problem("pipeline", "stalled"), "PipelineStalled"),
    "a job dies": (problem("queue", "dead", "_x15 1x5"), "JobsDie"),
    "dead jobs mended or acknowledged": (problem("queue", "dead", "1x15 stale"), ""),
    "relay down": (problem("outbox", "relay_down"), "OutboxRelayDown"),
    "database restarts": (problem("outbox", "relay_down", "_x18 1 1"), ""),
    "row stuck": (problem("outbox", "waiting"), "OutboxStuck"),
    "quota nearly full": (problem("quota", "nearly_full"), "QuotaNearlyFull"),
    "full quota that flaps": (problem("quota", "full", "_x18 1 stale"), "QuotaFull"),
    "gate held open": (problem("gate", "held_open"), "Problem"),
    "gate stalled": (problem("gate", "stalled"), "Problem"),
    "edit in conflict": (problem("quota", "conflict"), "Problem"),
}
# Only the chart's rules know what should exist.
ABSENCES = {
    "no pods": ({"member": {}, "steward": {}}, "Down JobsUncounted"),
    "follower never ran": ({"followed": "_x20"}, "BackupTooOld"),
    "never a backup": ({"backup": {"kube_cronjob_created": -2 * DAY_S}}, "BackupTooOld"),
    "first backup not yet due": ({"backup": {"kube_cronjob_created": 0}}, ""),
    "backups not scraped": ({"backup": {}}, "BackupTooOld"),
}


def series(
    label, name, member=MEMBER, steward=STEWARD, backup=BACKUP, problems=(), followed="0+60x20"
):
    targets = {f'job="coord",instance="{name}-{number}"': member for number in range(3)}
    targets |= {'job="coord-workers"': steward, f'cronjob="{name}-coord-backup"': backup}
    targets |= {labels: {"coord_problems": values} for labels, values in problems}
    targets['kind="continuous"'] = {"coord_backup_timestamp_seconds": followed}
    return [
        {
            "series": f'{metric}{{namespace="coord",{label}="{name}",{target}}}',
            "values": value if isinstance(value, str) else f"{value}x20",
        }
        for target, metrics in targets.items()
        for metric, value in metrics.items()
    ]


def query_test(name, inputs, query, samples):
    expected = [{"labels": labels, "value": value} for labels, value in samples.items()]
    check = {"expr": query, "eval_time": "20m", "exp_samples": expected}
    return {"name": name, "interval": "1m", "input_series": inputs, "promql_expr_test": [check]}


def outage_test(label, outages):
    """Each key names a cluster with that outage. They share a test, as each test is slow."""
    query = f'group by (alertname, severity, {label}) (ALERTS{{alertstate="firing"}})'
    inputs, firing = [], {}
    for name, (changes, alerts) in outages.items():
        inputs += series(label, name, **changes)
        for alert in alerts.split():
            severity = "critical" if alert in CRITICAL else "warning"
            firing[f'{{alertname="Coord{alert}",severity="{severity}",{label}="{name}"}}'] = 1
    return query_test("outages", inputs, query, firing)


def promtool(folder, groups, tests, every="1m"):
    (folder / "rules").write_text(json.dumps({"groups": groups}))
    suite = {"rule_files": ["rules"], "evaluation_interval": every, "tests": tests}
    (folder / "tests").write_text(json.dumps(suite))
    command = ["promtool", "test", "rules", str(folder / "tests")]
    ran = subprocess.run(command, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr


def test_outages_of_several_clusters(tmp_path):
    rules = yaml.safe_load((ROOT / "deploy/prometheus/coord-alerts.yml").read_text())
    promtool(tmp_path, rules["groups"], [outage_test("cluster", OUTAGES)])


def test_a_backup_must_be_checked_every_day(tmp_path):
    (rule,) = (
        rule
        for group in yaml.safe_load((ROOT / "deploy/prometheus/coord-alerts.yml").read_text())[
            "groups"
        ]
        for rule in group["rules"]
        if rule["alert"] == "CoordBackupNotVerified"
    )
    checks = {"daily": f"0x24 {DAY_S + 3600}x23 {2 * DAY_S}x10", "once": "0x60"}
    checks["just declared"] = f"_x40 {40 * 3600}x20"
    inputs = [
        {"series": f'coord_backup_{metric}{{kind="continuous",cluster="{name}"}}', "values": values}
        for name, checked in checks.items()
        for metric, values in (
            ("timestamp_seconds", "0+3600x60"),
            ("check_timestamp_seconds", checked),
        )
    ]
    query = 'group by (cluster) (ALERTS{alertstate="firing"})'
    test = query_test("checks", inputs, query, {'{cluster="once"}': 1})
    test["interval"], test["promql_expr_test"][0]["eval_time"] = "1h", "47h"
    promtool(tmp_path, [{"name": "backup", "rules": [rule]}], [test], every="1h")


@needs_helm
def test_outages_of_several_releases(tmp_path):
    values = {"monitoring": ON, "backup": {"schedule": "@daily", "claim": "a", "continuous": ON}}
    rules = json.dumps(only("PrometheusRule", rendered(values, "shop"))["spec"]["groups"])
    outages = OUTAGES | ABSENCES
    groups = [
        group | {"name": release + group["name"]}
        for release in outages
        for group in json.loads(rules.replace("shop", release))
    ]
    promtool(tmp_path, groups, [outage_test("release", outages)], every="5m")


@needs_helm
def test_the_autoscaler_counts_jobs_that_can_run_and_tells_none_from_unknown(tmp_path):
    workers = {"all": {"app": "shop:app", "autoscaling": ON}}
    objects = rendered({"workers": workers, "monitoring": {"prometheusUrl": "http://p"}})
    query = only("ScaledObject", objects)["spec"]["triggers"][0]["metadata"]["query"]
    labels = 'namespace="coord",release="coord",queue="default"'
    idle = series("release", "coord")
    ready = {"series": f'coord_jobs{{{labels},state="ready"}}', "values": "50x20"}
    demand = {"series": f"coord_queue_demand{{{labels}}}", "values": "2x20"}
    tests = [
        query_test("behind a gate", [*idle, ready, demand], query, {"{}": 2}),
        query_test("idle", idle, query, {"{}": 0}),
        query_test("not scraped", [], query, {}),
    ]
    promtool(tmp_path, [], tests)


def test_the_queries_of_the_dashboard_are_valid(tmp_path):
    text = (CHART / "files/dashboard.json").read_text().replace("$__rate_interval", "5m")
    panels = json.loads(re.sub(r"\$\w+", ".*", text))["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", ())]
    rules = [{"record": f"panel{number}", "expr": each} for number, each in enumerate(queries)]
    members = query_test("members", series("cluster", "shop"), "panel0", {"panel0": 3})
    promtool(tmp_path, [{"name": "panels", "rules": rules}], [members])
