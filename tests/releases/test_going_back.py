"""A worker or member of the previous release starts on data that this release has written."""

from contextlib import ExitStack

import pytest

import coord
from coord.simulation.chaos.node_fleet import NodeFleet
from coord.testing.local_cluster import started_cluster
from coord.workers.jobs.keys import Places
from tests.releases.shop_site import PATIENCE_S, ROOT, ShopSite
from tests.violations import guaranteed
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.long, pytest.mark.timeout(300)]
APPLICATION = """
from coord.workers import App

app = App()

@app.job(name="upload", %s)
def upload(day: str = "2026-03-01") -> None: ...
"""


def test_an_old_worker_takes_no_jobs_once_partitions_are_in_use(previous_release, tmp_path):
    def worker(code, name):
        return site.running(code, "worker", "start", "-A", name, "-n", name, "-c1")

    def values(prefix):
        return [kv.value for kv in client.get(prefix, prefix=True).kvs]

    places = Places()
    done = places.queue("default").done
    (tmp_path / "old_app.py").write_text(APPLICATION % "")
    (tmp_path / "new_app.py").write_text(APPLICATION % 'partition="{day}"')
    with started_cluster(tmp_path, nodes=1) as cluster, ExitStack() as stack:
        client = stack.enter_context(coord.connect(cluster.endpoints, timeout=PATIENCE_S))
        site = ShopSite(tmp_path, cluster.endpoints)
        with worker(ROOT, "new_app"):
            until(lambda: values(places.workers))
        site.coord(ROOT, "job", "submit", "upload", "--partition", "2026-03-01")
        stack.enter_context(worker(previous_release, "old_app"))
        until(lambda: values(done) or "the space is held" in (tmp_path / "worker.log").read_text())
        released = site.coord(ROOT, "backup", "release", "--force")
        with worker(ROOT, "new_app"):
            until(lambda: values(done))
        with guaranteed():
            assert values(places.partitions + b"default/date/") == [b"succeeded"]
            assert not values(places.workers + b"old_app")
        assert "uses partitions" in released
        client.delete("coord/hold/@level-4")  # as the upgrade notes say
        until(lambda: values(places.workers + b"old_app"))


@pytest.mark.parametrize("is_borrowed", [False, True])
def test_an_old_member_opens_a_folder_with_the_reserve_marker(
    previous_release, tmp_path, is_borrowed
):
    fleet = NodeFleet(tmp_path)
    try:
        fleet.found("n1")
        with coord.connect(fleet.endpoints(), timeout=PATIENCE_S) as client:
            client.put("key", "value")
            fleet.stop("n1")
            (marker,) = tmp_path.rglob("reserve-created")
            if is_borrowed:
                marker.with_name("reserve").unlink()
            fleet.run_code("n1", previous_release)
            fleet.start("n1")
            assert client.get("key").kvs[0].value == b"value"
            assert client.status(fleet.client("n1")).version == "0.7.0"
    finally:
        fleet.end()
