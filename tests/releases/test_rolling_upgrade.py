"""A cluster of the previous release, with users and waiting work, is upgraded while it runs.

It can also go back, if it has kept the levels of that release.
"""

import json
import shutil

import pytest

import coord
from coord.errors import CoordError
from coord.testing.local_cluster import wait_for
from coord.workers.jobs.fields.stored_fields import OLDEST_LEVEL
from coord.workers.jobs.keys import Places
from simulation.chaos.node_fleet import NodeFleet
from tests.releases.record_data import SMALL
from tests.releases.shop_site import PATIENCE_S, PREVIOUS, ROOT, ShopSite
from tests.violations import guaranteed

pytestmark = [pytest.mark.integration, pytest.mark.timeout(900)]
KEPT_LEVELS = {"member": ("--feature-level", "9"), "worker": ("--format-level", str(OLDEST_LEVEL))}
PLANTED = (
    'raise NameError("recipt")',
    'raise ConnectionError("planted")',
    "raise NoRetry(",
    'raise Retry("busy"',
)
NAMES = ("n1", "n2", "n3")
USERS = ("root", "viewer", "enqueuer", "signaller", "operator", "worker")


@pytest.fixture
def fleet(tmp_path, previous_release):
    short_log = ("--log-bytes-in-memory", str(2**20), "--election-ticks", "150")
    fleet = NodeFleet(tmp_path, (*SMALL, *short_log))
    try:
        for name in NAMES:
            fleet.run_code(name, previous_release)
        fleet.found(*NAMES)
        fleet.await_voters(*NAMES, timeout_s=PATIENCE_S)
        yield fleet
    finally:
        fleet.end()


@pytest.fixture
def site(fleet, tmp_path, previous_release, monkeypatch):
    """Give the application's folder, once the previous release has made its roles and users."""
    site = ShopSite(tmp_path, fleet.endpoints())
    (passwords := tmp_path / "passwords").mkdir()
    for name in USERS:
        (passwords / name).write_text(f"pw-{name}")
    (tmp_path / "web").write_text("pw-web")
    site.set_passwords(previous_release, "auth", "set-up", "passwords")
    shutil.move(passwords, tmp_path / "users")
    site.coord(previous_release, "role", "add", "web", "--like=enqueuer", "--queue=mail")
    site.set_passwords(
        previous_release, "user", "add", "web", "--role=web", "--new-password-file=web"
    )
    monkeypatch.setenv("COORD_USER", "root")
    monkeypatch.setenv("COORD_PASSWORD", "pw-root")
    return site


def await_equal_members(fleet, keys):
    with coord.connect(fleet.endpoints(), timeout=PATIENCE_S) as client:

        def agree():
            try:
                return len({client.hash_state(fleet.client(name)).digest for name in NAMES}) == 1
            except CoordError:
                return False

        wait_for(agree, PATIENCE_S, lambda: "the members have different hashes")
        assert [int(kv.value) for kv in client.get("k/", prefix=True).kvs] == list(range(keys))


def test_nothing_is_lost_repeated_or_refused(fleet, site, previous_release):
    old, new = previous_release, ROOT

    def restart(name, code, keys):
        """Leave the member so far behind that it needs the leader's snapshot."""
        fleet.stop(name)
        site.shop(code, "fill")
        fleet.run_code(name, None if code is new else code)
        fleet.start(name)
        fleet.await_voters(*NAMES, timeout_s=PATIENCE_S)
        await_equal_members(fleet, keys)

    with site.worker(old, "old"):
        site.shop(old, "begin")
        restart("n1", new, 3000)  # a new member follows old ones
        site.shop(new, "users")
        restart("n2", new, 6000)
        restart("n3", old, 9000)  # an old member follows new ones
        restart("n3", new, 12000)
        with site.worker(new, "beside"):
            site.shop(old, "users")
            site.shop(new, "users")
    with site.worker(new, "new"):
        site.shop(old, "users")
        outcome = {"results": site.shop(new, "finish"), "effects": site.effects()}
    assert outcome == json.loads((PREVIOUS / "outcome.json").read_text())
    await_equal_members(fleet, 12000)
    for log in site.folder.glob("*.log"):
        text = log.read_text()
        assert "pw-" not in text, text
        assert "permission denied" not in text, text
        planted = sum(map(text.count, PLANTED))
        assert text.count("Traceback") == planted, text


@guaranteed()
def test_the_previous_release_finishes_what_this_one_has_begun(tmp_path, previous_release):
    old, new = previous_release, ROOT
    fleet = NodeFleet(tmp_path, (*SMALL, *KEPT_LEVELS["member"]))
    try:
        fleet.found("n1")
        fleet.await_voters("n1", timeout_s=PATIENCE_S)
        site = ShopSite(tmp_path, fleet.endpoints())
        with site.worker(new, "new", *KEPT_LEVELS["worker"]):
            # Only a live worker keeps the format level of its space down.
            with coord.connect(fleet.endpoints(), timeout=PATIENCE_S) as client:
                wait_for(
                    lambda: client.get(Places().workers, prefix=True).count > 0,
                    PATIENCE_S,
                    lambda: "the worker has not registered",
                )
            site.shop(new, "begin")
            site.shop(new, "fill")
        fleet.stop("n1")
        fleet.run_code("n1", old)
        fleet.start("n1")
        with site.worker(old, "old"):
            outcome = {"results": site.shop(old, "finish"), "effects": site.effects()}
    finally:
        fleet.end()
    assert outcome == json.loads((PREVIOUS / "outcome.json").read_text())
