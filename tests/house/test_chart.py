"""The Helm chart: what it renders, and what it refuses. `make test-chart` installs it."""

import base64
import json
import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path
from typing import Any

import click
import pytest
import yaml  # type: ignore[import-untyped]
from cryptography import x509

from coord.cli.main import main

ROOT = Path(__file__).parents[2]
CHART = ROOT / "deploy/kubernetes/chart"
ON = {"enabled": True}
MAIL = {"app": "shop:app", "queues": ["mail", "mail.bulk"]}
SCALED = {"workers": {"mail": MAIL | {"autoscaling": ON}}}
PROMETHEUS = {"monitoring": ON | {"prometheusUrl": "http://prometheus:9090"}}
SECRETS = {"peerSecret": "a", "serverSecret": "b", "clientSecret": "c"}
USERS = ON | {"generateOffline": True}
FOREIGN = {"name": "foreign", "image": "foreign"}
ADDED = {
    "podLabels": {"tier": "1"},
    "sidecars": [FOREIGN],
    "initContainers": [FOREIGN | {"name": "first"}],
    "volumes": [{"name": "added", "emptyDir": {}}],
    "volumeMounts": [{"name": "added", "mountPath": "/added"}],
    "extraEnv": [{"name": "ADDED", "value": "1"}],
}
VALUES = {
    "platform": {
        "openshift": True,
        "commonLabels": {"team": "shop"},
        "tls": ON | {"certManager": True, "peers": "optional", "allowPlain": True},
        "users": USERS,
        "networkPolicy": {"clients": [{"podSelector": {}}]},
        "members": ADDED,
        "steward": ADDED,
        "console": ADDED | {"tlsSecret": "e", "ingress": {"host": "jobs.test", "tlsSecret": "f"}},
        "workers": {"mail": MAIL | ADDED | {"disruptionBudget": {"maxUnavailable": 1}}},
        "monitoring": {"dashboard": True},
        "backup": {"schedule": "@daily", "upload": FOREIGN},
        "restore": {"from": "a.snap", "download": FOREIGN},
    },
    "continuous": {
        "users": USERS,
        "backup": {"claim": "a", "continuous": ON | {"keySecret": "b"}},
        "restore": {"from": "continuous", "until": "2026-03-01T14:02:59Z"},
    },
    "default": {},
    "alone": {"members": {"replicas": 1, "initial": 1}, "console": {"enabled": False}},
    "secured": {"tls": ON, "users": USERS, "gateway": ON, **SCALED, **PROMETHEUS},
    "own secrets": {"tls": ON | SECRETS, "users": ON | {"secret": "d"}, "workers": {"mail": MAIL}},
    "grown": {"members": {"replicas": 5, "tolerations": [{"operator": "Exists"}]}, **SCALED},
}
needs_helm = pytest.mark.skipif(not shutil.which("helm"), reason="needs helm")


def helm(words, values, chart=CHART):
    command = ["helm", *words.split(), str(chart), "--namespace=coord", "--values=-"]
    return subprocess.run(
        command,
        input=json.dumps({"allowOpen": True} | values),
        capture_output=True,
        text=True,
        check=False,
    )


def rendered(values, release="coord", chart=CHART):
    ran = helm(f"template {release}", values, chart)
    assert ran.returncode == 0, ran.stderr
    return [each for each in yaml.safe_load_all(ran.stdout) if each]


def only(kind, objects):
    (found,) = (each for each in objects if each["kind"] == kind)
    return found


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

    assert trigger()["url"].endswith("/api/v1/demand?queue=mail.*")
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
        if container["image"] == FOREIGN["image"]:
            continue
        command: Any = main
        (line,) = re.findall(r"\bcoord (.*)", " ".join(container["command"]))
        words = [*line.split(), *container.get("args", ())]
        while isinstance(command, click.Group):
            command = command.get_command(click.Context(command), words.pop(0))
        used = {word.partition("=")[0] for word in words if word.startswith("--")}
        for variable in container["env"]:
            if found := re.fullmatch("COORD_SERVE_(.*)", variable["name"]):
                used.add("--" + found[1].lower().replace("_", "-"))
        assert used <= {option for each in command.params for option in each.opts}
        assert container["securityContext"]["readOnlyRootFilesystem"]


@needs_helm
def test_coord_is_not_process_1_which_misses_an_early_term():
    sets = [each for each in rendered({}) if each["kind"] in ("StatefulSet", "Deployment")]
    assert {each["spec"]["template"]["spec"]["shareProcessNamespace"] for each in sets} == {True}


@needs_helm
@pytest.mark.parametrize("version", ["1.31", "1.37"])
def test_the_objects_fit_the_schemas_of_kubernetes(version):
    schemas = pytest.importorskip("kubernetes_validate")
    objects = {json.dumps(each): each for values in VALUES.values() for each in rendered(values)}
    for each in objects.values():
        if each["kind"] not in (
            "ScaledObject",
            "PodMonitor",
            "PrometheusRule",
            "Issuer",
            "Certificate",
        ):
            schemas.validate(each, version, strict=True)


@needs_helm
@pytest.mark.parametrize(
    ("values", "cause"),
    [
        ({"members": {"replica": 5}}, "replica"),
        ({"members": {"replicas": 2}}, "would never start"),
        ({"members": {"initial": 1}}, "cannot grow"),
        ({"workers": {"mail": {"queues": ["mail"]}}}, "app"),
        ({"tls": ON | {"clientCertificates": False}}, "anyone could connect"),
        ({"steward": {"enabled": False}, **SCALED}, "nothing would move delayed jobs"),
        ({"tls": ON | {"serverSecret": "a"}}, "they share a certificate authority"),
        ({"users": ON}, "name your own users.secret"),
        ({"backup": {"schedule": "@daily"}}, "a place for the files"),
        ({"backup": {"continuous": ON}}, "needs a place"),
        ({"backup": {"continuous": {"url": "s3://a"}}}, "set backup.continuous.enabled"),
        ({"restore": {"from": "survivor", "revision": "5"}}, "need restore.from=continuous"),
        ({"restore": {"from": "a.snap"}}, "needs backup.claim or restore.download"),
        ({"console": {"ingress": {"host": "jobs.test"}}}, "every visitor"),
        ({"networkPolicy": {"clients": [{"podSelector": {"matchLabel": {}}}]}}, "matchLabel"),
        ({"members": {"resources": {"limit": {"memory": "4Gi"}}}}, "limit"),
        ({"users": {"secret": "a"}}, "set users.enabled"),
        ({"tls": SECRETS}, "set tls.enabled"),
        ({"backup": {"upload": FOREIGN}}, "makes no backups"),
        ({"console": {"ingress": {"className": "a"}}}, "console.ingress.host"),
        ({"tls": {"certManager": True}}, "does not enable TLS"),
        ({"workerDefaults": {"autoscaling": {"minReplicas": 11}}, **SCALED}, "above maxReplicas"),
    ],
)
def test_values_that_cannot_work_are_refused(values, cause):
    ran = helm("template coord", values)
    assert ran.returncode == 1
    assert cause in ran.stderr


@needs_helm
def test_the_values_of_platforms_reach_every_workload():
    objects = rendered(VALUES["platform"])
    assert {each["metadata"]["namespace"] for each in objects} == {"coord"}
    assert {each["metadata"]["labels"]["team"] for each in objects} == {"shop"}
    assert not re.search(r"runAsUser|runAsGroup|fsGroup\b|0\.0\.0\.0", str(objects))
    pods = [o["spec"]["template"] for o in objects if o["kind"] in ("StatefulSet", "Deployment")]
    assert len(pods) == 4
    for pod in pods:
        spec, (own, sidecar) = pod["spec"], pod["spec"]["containers"]
        assert pod["metadata"]["labels"].items() >= {("tier", "1"), ("team", "shop")}
        assert (sidecar, spec["initContainers"][0]["name"]) == (FOREIGN, "first")
        assert not spec["shareProcessNamespace"]
        assert (own["env"][-1]["name"], own["volumeMounts"][-1]["name"]) == ("ADDED", "added")
        volumes = {"data", *(each["name"] for each in spec["volumes"])}
        assert {each["name"] for each in own["volumeMounts"]} <= volumes
    issued = {o["spec"]["secretName"]: o["spec"] for o in objects if o["kind"] == "Certificate"}
    assert "server auth" not in issued["coord-client"]["usages"]  # it could be a member
    assert only("Secret", objects)["metadata"]["name"] == "coord-users"


@needs_helm
def test_as_a_subchart_with_extra_objects(tmp_path):
    shutil.copytree(CHART, tmp_path / "charts/coord")
    needed = {"name": "coord", "version": "*", "condition": "coord.enabled"}
    shop = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [needed]}
    (tmp_path / "Chart.yaml").write_text(json.dumps(shop))
    extra = {"kind": "ServiceAccount", "metadata": {"name": "{{ .Release.Name }}"}}
    objects = rendered(
        {"coord": ON | {"extraObjects": [extra], "allowOpen": True}}, "shop", tmp_path
    )
    assert only("ServiceAccount", objects)["metadata"]["name"] == "shop"


@needs_helm
def test_unused_secrets_are_accepted_in_an_upgrade_or_on_purpose():
    assert helm("template coord --is-upgrade", {"users": {"secret": "a"}}).returncode == 0
    off = {"enabled": False}
    assert rendered({"users": off | {"secret": "a"}, "tls": off | SECRETS}) == rendered({})


def worker_containers(values):
    return [each for each in containers(rendered(values)) if each["name"] == "worker"]


@needs_helm
def test_the_lists_of_a_worker_add_to_the_defaults():
    key, old, new = ({"name": name, "value": value} for name, value in ("K1", "L1", "L2"))
    first, second = ({"secretRef": {"name": name}} for name in "ab")
    own = MAIL | {"extraEnv": [new], "envFrom": [second]}
    workers = {"a": own, "b": own | {"mergeLists": False}, "c": MAIL | {"extraEnv": []}, "d": MAIL}
    defaults = {"extraEnv": [key, old], "envFrom": [first]}
    found = worker_containers({"workerDefaults": defaults, "workers": workers})
    assert [worker["env"][1:] for worker in found] == [[key, new], [new], [], [key, old]]
    assert [each["envFrom"] for each in found] == [[first, second], [second], [first], [first]]


@needs_helm
@pytest.mark.parametrize(("space", "checked"), [("coord/", "b"), ("shop/", "ab")])
def test_workers_check_the_space_where_it_matters(space, checked):
    workers = {"a": MAIL, "b": MAIL | {"autoscaling": ON}, "c": MAIL | {"checkSpace": False}}
    expected = {"name": "COORD_EXPECT_SPACE", "value": space}
    found = worker_containers({"space": space, "workers": workers})
    assert [expected in each["env"] for each in found] == [name in checked for name in workers]


@needs_helm
@pytest.mark.parametrize("values", [{}, {"users": USERS}])
def test_only_members_reach_the_peer_port(values):
    objects = rendered(values)
    members = only("StatefulSet", objects)["spec"]["selector"]
    policy = only("NetworkPolicy", objects)["spec"]
    sources = [rule["from"] for rule in policy["ingress"] if {"port": 7411} in rule["ports"]]
    assert (policy["podSelector"], sources) == (members, [[{"podSelector": members}]])


@needs_helm
def test_generated_certificates_have_the_full_names_and_no_sync_replaces_them():
    objects = rendered({"tls": ON | {"peerSecret": "a"}, "clusterDomain": "k.test"})
    (secret,) = (each for each in objects if each["metadata"]["name"] == "coord-server")
    certificate = x509.load_pem_x509_certificate(base64.b64decode(secret["data"]["tls.crt"]))
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    wanted = {"coord.coord", "coord.coord.svc.k.test", "*.coord-members.coord.svc.k.test"}
    assert wanted <= {name.value for name in names}
    assert secret["immutable"]


@needs_helm
@pytest.mark.parametrize("length", [28, 53])
def test_the_name_of_an_autoscaler_fits(length):
    workers = {"notifications": MAIL | {"autoscaling": ON}}
    scaled = only("ScaledObject", rendered({"workers": workers}, "r" * length))
    assert len(scaled["spec"]["advanced"]["horizontalPodAutoscalerConfig"]["name"]) <= 63


@needs_helm
def test_the_console_is_closed_to_those_who_are_no_clients():
    shop = {"namespaceSelector": {"matchLabels": {"team": "shop"}}}
    objects = rendered({"networkPolicy": {"clients": [shop]}})
    policies = {o["metadata"]["name"]: o["spec"] for o in objects if o["kind"] == "NetworkPolicy"}
    console, clients = policies["coord-console"], policies["coord"]["ingress"][-1]["from"]
    assert console["podSelector"]["matchLabels"]["app.kubernetes.io/component"] == "console"
    assert (console["ingress"], clients[1:]) == ([{"from": clients}], [shop])


@needs_helm
def test_an_application_with_its_own_name_user_and_codecs():
    user = {"name": "COORD_USER", "value": "shop"}
    values = {
        "nameOverride": "jobQueue",
        "users": USERS,
        "workers": {"mail": MAIL | {"queues": ["a, b"], "autoscaling": ON, "extraEnv": [user]}},
        "console": {"app": "shop:app", "image": {"repository": "shop", "tag": "1"}},
        "restore": {"from": "a.snap", "download": FOREIGN},
    }
    objects = rendered(values | PROMETHEUS)
    named = {each["name"]: each for each in containers(objects)}
    assert all(each["metadata"]["name"].islower() for each in objects)
    assert all(each["resources"]["requests"] for each in named.values())
    assert [each for each in named["worker"]["env"] if each["name"] == "COORD_USER"] == [user]
    assert named["console"]["image"] == "shop:1"
    assert "--app=shop:app" in named["console"]["args"]
    assert 'queue=~"a|b"' in str(only("ScaledObject", objects))


@needs_helm
def test_a_restore_opens_the_continuous_backup_as_the_follower_does():
    access = {"url": "s3://a/b", "keySecret": "c", "envFrom": [{"secretRef": {"name": "d"}}]}
    values = {
        "backup": {"continuous": ON | access | {"image": {"tag": "s3"}}},
        "restore": {"from": "continuous", "revision": "1800000000000001"},
        "steward": {"enabled": False},
        "console": {"enabled": False},
    }
    objects = rendered(values)
    assert only("Deployment", objects)["spec"]["replicas"] == 0
    for kind, option in (("Deployment", "--retention=7d"), ("Job", "--revision=1800000000000001")):
        (container,) = only(kind, objects)["spec"]["template"]["spec"]["containers"]
        key = "--encryption-key-file=/etc/coord/backup/key"
        assert container["args"][:3] == ["s3://a/b", key, option]
        assert (container["envFrom"], container["image"][-3:]) == (access["envFrom"], ":s3")
        assert "/etc/coord/backup" in [each["mountPath"] for each in container["volumeMounts"]]


def run_script(name, coord, **variables):
    """Run a script of the chart, with the body of a shell function in place of the command."""
    script = f"coord() {{ {coord}; }}\n" + (CHART / "files" / name).read_text()
    return subprocess.run(["sh", "-ec", script], env=os.environ | variables, check=False).returncode


def test_old_backups_are_deleted_only_after_a_new_one(tmp_path):
    files = [tmp_path / f"{name}.snap" for name in ("0", "20200101T000000Z", "20200102T000000Z")]
    for file in files:
        file.touch()
    assert run_script("backup.sh", "false", BACKUP_DIR=str(tmp_path), KEEP="1") == 1
    assert all(file.exists() for file in files)
    assert run_script("backup.sh", 'touch "$3"', BACKUP_DIR=str(tmp_path), KEEP="2") == 0
    assert [file.exists() for file in files] == [True, False, True]


def test_a_restore_never_deletes_the_old_data(tmp_path):
    (tmp_path / "data/old").mkdir(parents=True)
    assert run_script("restore.sh", "mkdir restored; false", VOLUME=str(tmp_path)) == 1
    assert (tmp_path / "data/old").exists()
    assert run_script("restore.sh", "mkdir restored restored/new", VOLUME=str(tmp_path)) == 0
    assert (tmp_path / "data/new").exists()
    assert list(tmp_path.glob("before-*/old"))


@needs_helm
def test_one_value_turns_on_alerts_with_a_user_of_their_own():
    assert "alerts" not in [container["name"] for container in containers(rendered({}))]
    objects = rendered({"users": USERS, "alerts": {"secret": "receivers"}})
    (alerts,) = (container for container in containers(objects) if container["name"] == "alerts")
    assert alerts["envFrom"] == [{"secretRef": {"name": "receivers"}}]
    assert {"name": "COORD_USER", "value": "coord-alerts"} in alerts["env"]
    assert "coord-alerts" in only("Secret", objects)["data"]


@needs_helm
def test_with_users_the_autoscaler_asks_the_steward():
    (trigger,) = only("ScaledObject", rendered({"users": USERS, **SCALED}))["spec"]["triggers"]
    url = "http://coord-steward.coord.svc:7414/demand?queue=mail&queue=mail.bulk"
    assert trigger["metadata"]["url"] == url


@needs_helm
def test_each_group_that_scales_to_zero_has_a_standby_pod_without_its_gpu():
    gpu = {
        "autoscaling": ON,
        "image": {"tag": "shop"},
        "envFrom": [{"secretRef": {"name": "database"}}],
        "resources": {"limits": {"nvidia.com/gpu": 1}},
        "nodeSelector": {"nvidia.com/gpu.present": "true"},
        "extraArgs": ["--no-steward", "--max-idle", 5, "--format-level", 9, "--name=a"],
    }
    workers = {
        "gpu": gpu,
        "idle": {"autoscaling": ON | {"minReplicas": 2, "options": {"idleReplicaCount": 0}}},
        "never-zero": {"autoscaling": ON | {"minReplicas": 1}},
        "off": {"autoscaling": ON, "standby": {"enabled": False}},
        "stopped": {"replicas": 0},
    }
    objects = rendered({"workerDefaults": MAIL, "workers": workers})
    by_name = {
        manifest["metadata"]["name"].removeprefix("coord-"): manifest for manifest in objects
    }
    assert [name for name in by_name if "standby" in name] == ["standby-gpu", "standby-idle"]
    assert "nvidia" not in str(by_name["standby-gpu"])
    (standby,) = containers([by_name["standby-gpu"]])
    assert (standby["image"], standby["envFrom"]) == ("coord:shop", gpu["envFrom"])
    assert standby["args"][:2] == ["--app=shop:app", "--only-steward"]
    assert standby["args"][-3:] == ["--log-format=json", "--format-level", "9"]


@needs_helm
def test_the_network_policy_admits_the_autoscaler_to_the_steward():
    def read_sources(values):
        policies = [item["spec"] for item in rendered(values) if item["kind"] == "NetworkPolicy"]
        return [
            policy["ingress"][0]["from"][-1]
            for policy in policies
            if "steward" in policy["podSelector"]["matchLabels"].values()
        ]

    keda = {"namespaceSelector": {"matchLabels": {"team": "keda"}}}
    values = {"users": USERS, "networkPolicy": {"clients": [keda]}}
    assert read_sources(values | SCALED) == [keda]
    assert read_sources(values | {"workers": {"mail": MAIL}}) == []


@needs_helm
def test_a_new_release_is_open_only_on_request():
    closed = {"allowOpen": False}
    assert "set users.enabled, or allowOpen" in helm("template coord", closed).stderr
    assert helm("template coord --is-upgrade", closed).returncode == 0
    for protected in ({"users": USERS}, {"tls": ON}):
        assert helm("template coord", closed | protected).returncode == 0
