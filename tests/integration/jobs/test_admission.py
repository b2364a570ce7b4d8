"""Real processes that must not take part: a member without approval, a worker of another space."""

import os
import subprocess
import sys

import pytest
from click.testing import CliRunner

import coord
from coord.cli.main import main
from simulation.chaos.node_fleet import READY_S, started_fleet
from simulation.cluster.actors.users import ROOT_PASSWORD, users_on
from tests.waiting import until

pytestmark = pytest.mark.integration
SECRET = b"the card of ann"


@pytest.fixture
def fleet(tmp_path):
    with started_fleet(tmp_path, "n1") as started:
        yield started


def test_a_new_member_gets_no_data_until_root_approves(fleet):
    def has_data() -> bool:
        files = fleet.machines["guest"].folder.rglob("*")
        return any(SECRET in file.read_bytes() for file in files if file.is_file())

    at = fleet.client("n1")
    with coord.connect(at, user="root", password=ROOT_PASSWORD) as root:
        request = users_on(0)
        assert root.txn(request.compare, request.success).succeeded
        root.put("card", SECRET)
        fleet.start("guest", "--log-level", "info", "--initial-cluster", f"n1={fleet.peer('n1')}")
        approval = f"member add guest {fleet.peer('guest')}"
        until(lambda: approval in fleet.log("guest"), lambda: fleet.log("guest"))
        assert [each.name for each in root.members().members] == ["n1"]
        assert not has_data()
        env = {"COORD_ENDPOINTS": at, "COORD_USER": "root", "COORD_PASSWORD": ROOT_PASSWORD}
        assert CliRunner().invoke(main, approval.split(), env=env).exit_code == 0
    guest = fleet.client("guest")
    with coord.connect(guest, user="root", password=ROOT_PASSWORD, timeout=READY_S) as root:
        root.get("card", endpoint=guest)
    fleet.stop("guest")
    assert has_data()


def test_a_worker_starts_only_in_the_expected_space(fleet):
    def start(space: str) -> subprocess.CompletedProcess[str]:
        words = "-m coord.cli worker start -A coord.workers.app.empty:app -c 1 --until-empty"
        env = os.environ | {"COORD_ENDPOINTS": fleet.endpoints(), "COORD_EXPECT_SPACE": space}
        command = [sys.executable, *words.split()]
        return subprocess.run(
            command, env=env, capture_output=True, text=True, timeout=60, check=False
        )

    refused = start("shop/")
    assert (refused.returncode, start("coord/").returncode) == (2, 0)
    assert "the worker's space is 'coord/'" in refused.stderr
