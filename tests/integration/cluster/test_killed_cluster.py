"""Waiting work of every kind, and a lock, outlast the death of the only member."""

import json

import pytest

import coord
from coord.recipes import blocking
from simulation.chaos.node_fleet import started_fleet
from tests.releases.shop_site import PATIENCE_S, PREVIOUS, ROOT, ShopSite

pytestmark = [pytest.mark.integration, pytest.mark.timeout(600)]


def test_waiting_work_ends_as_if_the_cluster_had_not_been_killed(tmp_path):
    with started_fleet(tmp_path, "n1") as fleet:
        site = ShopSite(tmp_path, fleet.client("n1"))
        with site.worker(ROOT, "worker"):
            site.shop(ROOT, "begin")
            fleet.kill("n1")
            fleet.start_again("n1")
            outcome = {"results": site.shop(ROOT, "finish"), "effects": site.effects()}
    assert outcome == json.loads((PREVIOUS / "outcome.json").read_text())


def test_a_lock_is_still_held_after_an_outage_that_is_shorter_than_its_lease(tmp_path):
    with (
        started_fleet(tmp_path, "n1") as fleet,
        coord.connect(fleet.client("n1"), timeout=PATIENCE_S) as client,
        client.session(ttl=600) as mine,
        client.session(ttl=600) as other,
    ):
        lock = blocking.Lock(client, "door")
        hold = lock.acquire(mine)
        fleet.kill("n1")
        fleet.start_again("n1")
        assert lock.try_acquire(other) is None
        assert client.txn([hold.guard()]).succeeded
        hold.release()
        assert lock.acquire(other).token > hold.token
