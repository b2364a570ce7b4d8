"""What the chart renders or refuses, depending on what the cluster already has."""

import base64
import functools
import json
import re
import shutil

import pytest

from coord.client.config.url import read_connection
from coord.server_setup.layout import USERS
from tests.house.test_chart import (
    CHART,
    MAIL,
    ON,
    ROOT,
    containers,
    helm,
    needs_helm,
    only,
    rendered,
)

pytestmark = needs_helm
NEXT = {"image": {"tag": "next"}}
SURVIVOR = {"restore": {"from": "survivor", "member": 1}}
KINDS = ("StatefulSet", "Pod", "Secret", "Job", "PersistentVolumeClaim", "NetworkPolicy", "Service")
NAMES = (
    *("a", "coord", "other", "other-0", "data-other-0", "coord-members", "other-members"),
    *(
        f"{name}-{kind}"
        for name in ("coord", "other")
        for kind in ("peer", "server", "client", "users")
    ),
    *(f"{start}coord-{number}" for start in ("", "data-") for number in range(5)),
)


@pytest.fixture
def chart_seeing(tmp_path):
    """Makes a copy of the chart in which `lookup` finds the given objects."""

    def make(*objects):
        found: dict[str, object] = {}
        for kind in KINDS:
            named = {each["metadata"]["name"]: each for each in objects if each["kind"] == kind}
            listed = {"": {"items": list(named.values())}}
            found[kind] = {"coord": {name: {} for name in NAMES} | named | listed}
        table = f"index (fromJson {json.dumps(json.dumps(found))})"
        shutil.copytree(CHART, tmp_path, dirs_exist_ok=True)
        for file in tmp_path.glob("templates/*.*"):
            file.write_text(re.sub(r'lookup "\S+"', lambda _: table, file.read_text()))
        return tmp_path

    return make


def an(kind, name, **fields):
    return {"kind": kind, "metadata": {"name": name}, **fields}


@functools.cache
def members(replicas):
    return only("StatefulSet", rendered({"members": {"replicas": replicas}}))


def release(pods):
    """Return members without TLS; each pod is + if it is ready, else -."""
    ready = {"conditions": [{"type": "Ready", "status": "True"}]}
    running = [an("Pod", f"coord-{n}", status=ready) for n, pod in enumerate(pods) if pod == "+"]
    return members(len(pods)), *running


@pytest.mark.parametrize(
    ("pods", "values", "cause"),
    [
        ("-++", NEXT, "not ready: coord-0"),
        ("+--++", NEXT | {"members": {"replicas": 5}}, "not ready: coord-1, coord-2"),
        ("-++++", NEXT | {"members": {"replicas": 5}}, ""),
        ("++-", NEXT, ""),
        ("---", NEXT, ""),
        ("-++", {"workers": {"mail": {"app": "shop:app"}}}, ""),
        ("-++", NEXT | {"members": {"upgradeWhileDown": True}}, ""),
        ("+++", {"members": {"replicas": 1}}, "coord-1 is still a member"),
        ("+++-", {}, ""),
        ("+++", {"members": {"replicas": 0}}, ""),
        ("+++", {"members": {"replicas": 5, "initial": 5}}, "cannot change"),
        ("+++", {"fullnameOverride": "other"}, "new, empty cluster"),
        ("+++", {"tls": ON}, "tls.peers=optional first"),
        ("+++", SURVIVOR, "no claim data-coord-1"),
    ],
)
def test_only_harmful_upgrades_are_refused(chart_seeing, pods, values, cause):
    ran = helm("template coord", values, chart_seeing(*release(pods)))
    assert ran.returncode == bool(cause), ran.stderr
    assert cause in ran.stderr


def test_a_new_release_has_tls_between_members_and_keeps_it(chart_seeing):
    first = rendered({"users": ON}, chart=chart_seeing())
    assert "PEER_TRUSTED_CA_FILE" in str(only("StatefulSet", first))
    assert rendered({"users": ON}, chart=chart_seeing(*first)) == first


def preloading(chart):
    workers = {"a": MAIL, "b": MAIL | {"preload": True}, "c": MAIL | {"preload": False}}
    found = containers(rendered({"workers": workers}, chart=chart))
    return ["--preload" in each["args"] for each in found if each["name"] == "worker"]


def test_the_workers_of_a_new_release_preload_also_if_they_come_later(chart_seeing):
    assert preloading(chart_seeing()) == [True, True, False]
    second = rendered({}, chart=chart_seeing(*rendered({}, chart=chart_seeing())))
    recreated = [each for each in second if each["kind"] != "StatefulSet"]
    assert preloading(chart_seeing(*recreated)) == [True, True, False]
    never = {"workerDefaults": {"preload": False}, "workers": {"a": MAIL}}
    assert "--preload" not in str(rendered(never, chart=chart_seeing()))


def test_workers_of_existing_releases_preload_only_on_request(chart_seeing):
    assert preloading(CHART) == [False, True, False]  # which does not see the cluster
    for old in (rendered({}), [an("PersistentVolumeClaim", "data-coord-0")]):
        assert preloading(chart_seeing(*old)) == [False, True, False]


def test_reused_values_of_the_last_release_give_the_defaults_and_no_tls(chart_seeing):
    chart = chart_seeing(*release("+++"))
    shutil.copy(ROOT / "tests/golden/chart-values-0.3.0.yaml", chart / "values.yaml")
    assert rendered({}, chart=chart) == rendered({})


def test_pods_without_their_statefulset_keep_their_tls_setting(chart_seeing):
    orphan = an("Pod", "coord-0", spec=members(3)["spec"]["template"]["spec"])
    assert only("StatefulSet", rendered({}, chart=chart_seeing(orphan))) == members(3)


def test_tls_is_required_only_after_all_members_accept_it(chart_seeing):
    halfway = only("StatefulSet", rendered({"tls": {"peers": "optional", "peerSecret": "a"}}))
    chart = chart_seeing(halfway | {"status": {"currentRevision": "a", "updateRevision": "b"}})
    required = {"tls": {"peers": "required", "peerSecret": "a"}}
    assert "rollout status" in helm("template coord", required, chart).stderr


def test_members_start_after_a_restore_only_if_it_is_complete(chart_seeing):
    restoring = rendered(SURVIVOR)
    stopped, job = only("StatefulSet", restoring), only("Job", restoring)
    done = job | {"status": {"succeeded": 1}}
    kept, old = (an("PersistentVolumeClaim", f"data-coord-{number}") for number in (1, 2))
    assert stopped["spec"]["replicas"] == 0
    assert "has not succeeded" in helm("template coord", {}, chart_seeing(stopped, job)).stderr
    assert (
        "claim data-coord-2" in helm("template coord", {}, chart_seeing(stopped, done, old)).stderr
    )
    assert only("StatefulSet", rendered({}, chart=chart_seeing(stopped, done, kept))) == members(3)


def test_one_certificate_of_an_authority_is_not_renewed_alone(chart_seeing):
    chart = chart_seeing(an("Secret", "coord-server", data={"ca.crt": "YQ=="}))
    assert "delete both" in helm("template coord", {"tls": ON}, chart).stderr


def test_a_closed_namespace_is_not_opened_unasked(chart_seeing):
    chart = chart_seeing(an("NetworkPolicy", "deny", spec={"policyTypes": ["Ingress"]}))
    assert "set networkPolicy.clients" in helm("template coord", {}, chart).stderr


def read_secret(objects, name):
    (secret,) = (manifest for manifest in objects if manifest["metadata"]["name"] == name)
    return {key: base64.b64decode(value).decode() for key, value in secret["data"].items()}


def test_a_new_release_has_the_users_of_a_server_and_one_url(chart_seeing):
    values = {"users": ON, "tls": ON | {"clientCertificates": False}, "alerts": {"secret": "a"}}
    objects = rendered(values, chart=chart_seeing())
    passwords = read_secret(objects, "coord-users")
    assert passwords.keys() >= USERS.keys()
    url = read_connection(read_secret(objects, "coord-app-url")["COORD_ENDPOINTS"])
    authority = read_secret(objects, "coord-client")["ca.crt"]
    assert url.access == {"user": "app", "password": passwords["app"], "cacert": authority}
    assert re.findall(r"SERVE_(\w*)TRUSTED_CA", str(objects)) == ["PEER_"]


def test_a_new_generation_keeps_the_previous_passwords(chart_seeing):
    chosen = "a +/,@b"
    encoded = base64.b64encode(f"{chosen}\n".encode()).decode()
    secret = an("Secret", "coord-users", data={"worker": encoded, "app-2": encoded})
    values = {"users": ON | {"generation": 2}, "workers": {"mail": MAIL}}
    objects = rendered(values, chart=chart_seeing(secret))
    assert read_secret(objects, "coord-users").keys() == {"worker", "worker-2", "app-2", "console"}
    url = read_connection(read_secret(objects, "coord-app-url")["COORD_ENDPOINTS"])
    assert url.access == {"user": "app-2", "password": chosen}
    assert set(re.findall(r"/password/(worker[^']*)", str(objects))) == {"worker-2"}


def users_secret(*names):
    return an("Secret", "coord-users", data=dict.fromkeys(names, base64.b64encode(b"a").decode()))


def test_a_password_added_to_an_own_secret_restarts_the_pod_that_creates_users(chart_seeing):
    def render_steward(*names):
        values = {"users": ON | {"secret": "coord-users"}, "console": {"enabled": False}}
        objects = rendered(values, chart=chart_seeing(users_secret(*names)))
        return only("Deployment", objects)["spec"]["template"]

    assert render_steward("root", "worker") != render_steward("root", "worker", "backup")


def test_an_upgrade_does_not_return_to_retired_users(chart_seeing):
    rotating = chart_seeing(users_secret("root", "worker", "worker-2"))
    assert helm("template coord", {"users": ON}, rotating).returncode == 0
    rotated = chart_seeing(users_secret("root", "worker-2"))
    assert "set users.generation to 2" in helm("template coord", {"users": ON}, rotated).stderr
    assert helm("template coord", {"users": ON | {"generation": 3}}, rotated).returncode == 0
