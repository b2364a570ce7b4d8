"""`coord auth set-up` upgrades an older installation, and keeps an administrator's changes."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

import coord
from coord.auth.records import RoleRecipe
from coord.cli.main import main
from coord.cli.security.ready_made_roles import add_ready_made
from coord.client.passwords import generate_password
from coord.server_setup.layout import USERS
from coord.testing.local_cluster import started_cluster, stop
from tests.waiting import until

pytestmark = pytest.mark.integration
PASSWORD = generate_password()
SHOP = """
from coord.workers import App, Hooks

class NeedsGpu(Hooks):
    def around_process(self):
        raise RuntimeError("no GPU")

app = App(hooks=[NeedsGpu()])

@app.periodic("1000d")
@app.job
def sweep() -> None: ...
"""


@pytest.fixture
def root(tmp_path, monkeypatch):
    """A client of a cluster with the users that version 0.8.0 created."""
    with started_cluster(tmp_path, nodes=1) as cluster:
        with coord.connect(cluster.endpoints) as client:
            add_ready_made(client, "worker", RoleRecipe("worker", b"coord/"))
            for name in ("root", "worker"):
                client.auth.add_user(name, PASSWORD, [name])
        monkeypatch.setenv("COORD_ENDPOINTS", cluster.endpoints)
        monkeypatch.setenv("COORD_USER", "root")
        monkeypatch.setenv("COORD_PASSWORD", PASSWORD)
        with coord.connect() as client:
            client.auth.enable()
            yield client


def set_up(tmp_path, *users):
    folder = tmp_path / "passwords"
    folder.mkdir(exist_ok=True)
    for name in ("root", "worker", *users):
        (folder / name).write_text(PASSWORD)
    result = CliRunner().invoke(main, ["auth", "set-up", str(folder)])
    assert result.exit_code == 0, result.output
    return result.output


def test_the_users_are_those_of_a_server_and_a_revoked_role_stays_revoked(root, tmp_path):
    assert "granted the role operator to the user worker" in set_up(tmp_path, *USERS)
    for name, roles in USERS.items():
        assert set(root.auth.user(name).roles) == set(roles)
    root.auth.revoke_role("worker", "operator")
    set_up(tmp_path, "worker-2")
    for name in ("worker", "worker-2"):
        assert set(root.auth.user(name).roles) == {"worker", "programs"}


@pytest.mark.parametrize(
    "commands",
    [
        ["role revoke worker --prefix coord/"],
        ["role add worker --like viewer --replace"],
        ["user revoke-role worker worker"],
        ["role add programs", "role grant programs read --prefix payroll/"],
    ],
)
def test_a_restricted_worker_gains_nothing(root, tmp_path, commands):
    for command in commands:
        assert CliRunner().invoke(main, command.split()).exit_code == 0
    before = root.auth.user("worker")
    assert "did not grant" in set_up(tmp_path)
    assert root.auth.user("worker") == before


def test_a_new_user_with_a_restricted_role_is_reported(root, tmp_path):
    add_ready_made(root, "operator", RoleRecipe("operator", b"coord/", schedules=("push",)))
    output = set_up(tmp_path, "app", "backup", "coord-alerts")
    (warning,) = (line for line in output.splitlines() if "lacks" in line)
    assert "role operator" in warning
    assert "grant-role app" in warning


def test_the_stored_markers_match_the_golden_file(root, tmp_path):
    golden = json.loads((Path(__file__).parents[2] / "golden/managed-users-1.json").read_text())
    for key, value in golden.items():
        root.put(key, value)
    set_up(tmp_path)
    assert set(root.auth.user("worker").roles) == {"worker"}
    root.delete("coord-setup/", prefix=True)
    set_up(tmp_path)
    stored = root.get("coord-setup/", prefix=True).kvs
    assert {kv.key.decode(): kv.value.decode() for kv in stored} == golden


def test_an_unrelated_user_of_a_standard_name_keeps_its_password(root, tmp_path):
    own_password = generate_password()
    root.auth.add_user("app", own_password, ["worker"])
    for _ in range(2):
        assert "skipped the user app" in set_up(tmp_path, "app")
    with coord.connect(user="app", password=own_password) as client:
        client.get("coord/key")


@pytest.mark.parametrize("options", [[], ["--preload"]])
def test_the_doctor_reports_unstored_declarations_until_the_upgrade(root, tmp_path, options):
    def is_reported():
        return "are not all stored" in CliRunner().invoke(main, ["doctor"]).output

    (tmp_path / "shop.py").write_text(SHOP)
    command = [sys.executable, "-m", "coord.cli", "worker", "start", "--only-steward", "-A", "shop"]
    environment = os.environ | {"COORD_USER": "worker"}
    standby = subprocess.Popen([*command, *options], cwd=tmp_path, env=environment)
    try:
        until(lambda: root.get("coord/worker/", prefix=True).kvs)
        until(is_reported)
        set_up(tmp_path)
        until(lambda: "sweep" in CliRunner().invoke(main, ["schedule", "list"]).output)
        until(lambda: not is_reported())
    finally:
        stop(standby)


def test_a_second_folder_of_users_is_refused(tmp_path):
    words = ["auth", "set-up", str(tmp_path)]
    result = CliRunner().invoke(main, words, env={"COORD_USERS_FOLDER": str(tmp_path)})
    assert result.exit_code == 2
    assert "COORD_USERS_FOLDER was removed" in result.output
