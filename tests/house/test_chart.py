"""The Helm chart: what it renders, and what it refuses. `make test-chart` installs it."""

import json
import re
import shutil
import subprocess
import tomllib
from pathlib import Path
from typing import Any

import click
import pytest
import yaml  # type: ignore[import-untyped]

from coord.cli.main import main

ROOT = Path(__file__).parents[2]
CHART = ROOT / "deploy/kubernetes/chart"
ON = {"enabled": True}
MAIL = {"app": "shop:app", "queues": ["mail", "mail.bulk"]}
SCALED = {"workers": {"mail": MAIL | {"autoscaling": ON}}}
PROMETHEUS = {"monitoring": ON | {"prometheusUrl": "http://prometheus:9090"}}
SECRETS = {"peerSecret": "a", "serverSecret": "b", "clientSecret": "c"}
VALUES = {
    "default": {},
    "alone": {"members": {"replicas": 1, "initial": 1}, "console": {"enabled": False}},
    "secured": {"tls": ON, "users": ON, "gateway": ON, **SCALED, **PROMETHEUS},
    "own secrets": {"tls": ON | SECRETS, "users": ON | {"secret": "d"}, "workers": {"mail": MAIL}},
    "grown": {"members": {"replicas": 5, "tolerations": [{"operator": "Exists"}]}, **SCALED},
}
needs_helm = pytest.mark.skipif(not shutil.which("helm"), reason="needs helm")


def helm(words, values):
    command = ["helm", *words.split(), str(CHART), "--namespace=coord", "--values=-"]
    return subprocess.run(
        command, input=json.dumps(values), capture_output=True, text=True, check=False
    )


def rendered(values):
    ran = helm("template coord", values)
    assert ran.returncode == 0, ran.stderr
    return [each for each in yaml.safe_load_all(ran.stdout) if each]


def containers(objects):
    for each in objects:
        pod = each.get("spec", {}).get("template", each).get("spec", {})
        yield from (*pod.get("initContainers", ()), *pod.get("containers", ()))


def unchangeable(objects):
    """Return the fields that Kubernetes does not let an upgrade change."""
    fields = ("selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates", "clusterIP")
    return {
        "{kind}/{metadata[name]}".format_map(each): {
            name: each["spec"][name] for name in fields if name in each["spec"]
        }
        for each in objects
        if each["kind"] in ("StatefulSet", "Deployment", "Service")
    }


def test_the_chart_has_the_version_and_the_alerts_of_the_package():
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == version
    alerts = (ROOT / "deploy/prometheus/coord-alerts.yml").read_text()
    assert (CHART / "files/coord-alerts.yml").read_text() == alerts, "run `make manifests`"


@needs_helm
def test_the_plain_manifests_are_those_of_the_chart():
    plain = yaml.safe_load_all(CHART.with_name("manifests.yaml").read_text())
    fresh = yaml.safe_load_all(helm("template coord --skip-tests", {}).stdout)
    assert list(filter(None, plain)) == list(filter(None, fresh)), "run `make manifests`"


@needs_helm
def test_an_upgrade_changes_no_field_that_is_fixed():
    released = json.loads((ROOT / "tests/golden/chart.json").read_text())
    assert released.items() <= unchangeable(rendered(VALUES["secured"])).items()


@needs_helm
def test_workers_for_a_pattern_are_scaled_by_all_its_queues():
    def trigger(**more):
        workers = {"mail": MAIL | {"queues": ["mail.*"], "autoscaling": ON}}
        [scaled] = [
            o for o in rendered({"workers": workers, **more}) if o["kind"] == "ScaledObject"
        ]
        return scaled["spec"]["triggers"][0]["metadata"]

    assert trigger()["url"].endswith("/api/demand?queue=mail.*")
    assert 'queue=~"mail[.].*"' in trigger(**PROMETHEUS)["query"]


@needs_helm
def test_growing_restarts_no_pod():
    before, after = rendered({}), rendered({"members": {"replicas": 5}})
    assert list(containers(before)) == list(containers(after))


@needs_helm
@pytest.mark.parametrize("name", VALUES)
def test_containers_use_commands_and_options_that_exist(name):
    assert helm("lint --strict", VALUES[name]).returncode == 0
    for container in containers(rendered(VALUES[name])):
        command: Any = main
        words = [*container["command"][1:], *container.get("args", ())]
        while isinstance(command, click.Group):
            command = command.get_command(click.Context(command), words.pop(0))
        used = {word.partition("=")[0] for word in words if word.startswith("--")}
        for variable in container["env"]:
            if found := re.fullmatch("COORD_SERVE_(.*)", variable["name"]):
                used.add("--" + found[1].lower().replace("_", "-"))
        assert used <= {option for each in command.params for option in each.opts}
        assert container["securityContext"]["readOnlyRootFilesystem"]


@needs_helm
@pytest.mark.parametrize("version", ["1.31", "1.37"])
def test_the_objects_fit_the_schemas_of_kubernetes(version):
    schemas = pytest.importorskip("kubernetes_validate")
    objects = {json.dumps(each): each for values in VALUES.values() for each in rendered(values)}
    for each in objects.values():
        if each["kind"] not in ("ScaledObject", "PodMonitor", "PrometheusRule"):
            schemas.validate(each, version, strict=True)


@needs_helm
@pytest.mark.parametrize(
    ("values", "cause"),
    [
        ({"members": {"replica": 5}}, "replica"),
        ({"members": {"replicas": 2}}, "would never start"),
        ({"members": {"initial": 1}}, "cannot grow"),
        ({"workers": {"mail": {"queues": ["mail"]}}}, "app"),
        ({"users": ON, **SCALED}, "needs monitoring.prometheusUrl"),
        ({"steward": {"enabled": False}, **SCALED}, "nothing would move delayed jobs"),
        ({"tls": ON | {"serverSecret": "a"}}, "they share an authority"),
    ],
)
def test_values_that_cannot_work_are_refused(values, cause):
    ran = helm("template coord", values)
    assert ran.returncode == 1
    assert cause in ran.stderr
