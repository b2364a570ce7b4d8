"""A job computes the versions of a build: one builder at a time, fenced by its claim."""

import json
import os
import re
import tempfile
from datetime import timedelta
from pathlib import Path

import pytest

from coord.errors import Misuse, Refused
from coord.workers import App, JobFailed, Kit, NoRetry, State
from coord.workers.builds import actions as build_actions
from coord.workers.builds.names import BuildName
from coord.workers.builds.reports import build_findings, read_builds
from coord.workers.builds.scratch import scratch_folder
from tests.waiting import until

pytestmark = pytest.mark.timeout(90)
GOLDEN = Path(__file__).parents[2] / "golden" / "build-job-1.json"


class Site:
    """A build whose computations write their number, and first call what is in `during`."""

    def __init__(self, root):
        self.root = root
        self.app = App()
        self.computed = 0
        self.during = []
        self.padding = b""
        (root / "coord-values").touch()

        @self.app.build(blobs=root)
        def index(ctx, folder):
            self.computed += 1
            (folder / "file").write_bytes(b"%d" % self.computed + self.padding)
            if self.during:
                self.during.pop(0)(ctx)
            return folder / "file"

        self.index = index

    def call(self, request):
        return self.app.wait(request(self.app.wait(self.app.store())))

    def publish(self, count=1):
        return [self.index.enqueue().result() for _ in range(count)]

    def newest(self):
        (kv,) = self.call(lambda jobs: jobs.client.get("coord/build/index/result")).kvs
        return kv.version, kv.value

    def follow(self, load=Path.read_bytes, name=""):
        return self.index.follow(into=self.root / f"into{name}", load=load, name=name)

    def findings(self):
        found = build_findings(self.call(read_builds), self.app.timer.now_unix_ms())
        return " ".join(finding.text for finding in found)


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    with Kit(site.app, start="2026-03-02T12:00:00Z") as site.kit:
        yield site


def fail(_):
    raise LookupError


def test_requests_share_a_computation_that_begins_after_them(site):
    site.during.append(lambda _: [site.index.enqueue() for _ in range(5)])
    for _ in range(5):
        site.index.enqueue()
    site.kit.run()
    with site.follow() as view:
        assert (view.wait().version, view.wait().loaded) == (2, b"2")


def test_an_attempt_that_lost_its_claim_publishes_nothing(site):
    def lose_claim(ctx):
        claim = site.app.jobs.find(ctx.id).kv
        site.call(lambda jobs: jobs.client.give_back(claim.key, claim.create_revision))

    site.during.append(lose_claim)
    site.index.enqueue()
    site.kit.advance(minutes=1)
    assert site.newest() == (1, b"2")


def test_a_job_waits_while_another_attempt_is_the_builder(site):
    other = site.index.options(unique=None, queue="other").enqueue()
    lease = site.call(lambda jobs: jobs.client.grant(ttl=3600)).lease
    queue = site.app.places.queue("other")
    site.call(lambda jobs: jobs.client.claim(queue.ready, queue.held_by("w"), lease=lease))
    claim = site.app.jobs.find(other.id).kv
    builder = json.dumps({"job": other.id, "claim_token": claim.create_revision})
    site.call(lambda jobs: jobs.client.put("coord/build/index/builder", builder))
    site.index.enqueue()
    site.kit.advance(seconds=5)
    assert site.computed == 0
    site.call(lambda jobs: jobs.client.delete(claim.key))
    site.kit.advance(seconds=5)
    assert site.newest() == (1, b"1")


@pytest.mark.parametrize("state", ["waiting", "delayed", "retrying", "running"])
def test_a_rollback_cancels_earlier_rebuilds(site, state):
    site.publish(3)
    site.index.options(delay=timedelta(seconds=30 * (state == "delayed"))).enqueue()
    if state in ("retrying", "running"):
        site.during.append(fail if state == "retrying" else lambda _: site.index.roll_back(to=1))
        site.kit.run()
    assert site.index.roll_back(to=1) == 4
    site.kit.advance(minutes=1)
    assert site.newest() == (4, b"1")
    assert site.publish() == [5]


def test_a_request_after_a_rollback_is_not_lost_in_an_earlier_job(site):
    site.publish(2)
    earlier = site.index.enqueue()
    site.index.roll_back(to=1)
    assert site.index.enqueue().id == earlier.id
    assert earlier.result() == 4


def test_a_schedule_rebuilds_also_after_a_rollback(site):
    site.app.schedule("hourly", "30 * * * *", site.index.call())
    site.kit.advance(hours=2)
    site.index.roll_back(to=1)
    site.kit.advance(hours=1)
    assert site.newest() == (4, b"3")


def test_a_cancelled_job_publishes_nothing(site):
    site.publish()
    site.during.append(lambda ctx: site.app.jobs.cancel(ctx.id))
    handle = site.index.enqueue()
    site.kit.advance(minutes=1)
    assert (site.newest(), handle.status().state) == ((1, b"1"), State.CANCELLED)


def test_the_kit_does_not_touch_the_real_storage(site):
    site.padding = bytes(2**20)
    assert (site.publish(), os.listdir(site.root)) == ([1], ["coord-values"])


def test_an_open_view_does_not_slow_down_the_clock_of_the_kit(site):
    site.publish()
    writes = site.app.wait(site.app.store()).client.cluster.applied
    with site.follow():
        until(lambda: site.call(read_builds).reports[0].servers)
        before = len(writes)
        site.kit.advance(hours=1)
        assert len(writes) - before < 100


def test_other_users_can_read_a_blob_and_a_lost_one_is_rebuilt(site):
    site.padding = bytes(2**20)
    site.index._test_blobs = site.index._blobs
    site.publish()
    (blob,) = site.root.glob("build-*")
    assert blob.stat().st_mode & 0o777 == 0o644
    blob.unlink()
    with site.follow() as view:
        view.until(lambda: "is lost" in str(view.error))
        site.kit.run()
        assert view.wait().version == 2


def reporter_of_lost_data(site):
    """Return what one server calls each time that it fails to download the current version."""
    versions = site.index._versions(site.app.wait(site.app.store()), BuildName("index"))
    revision = site.app.wait(versions.newest()).found.revision
    return lambda *_: site.app.wait(versions.report_lost(revision))


def test_lost_data_is_rebuilt_once_although_servers_report_it_during_the_build(site):
    site.publish()
    reporter_of_lost_data(site)()
    site.during.append(reporter_of_lost_data(site))
    site.kit.run()
    assert site.newest() == (2, b"2")


def test_a_failing_rebuild_of_lost_data_is_requested_every_five_minutes(site):
    def give_up(_):
        raise NoRetry("there is no input")

    site.publish()
    site.during += [give_up] * 7
    report = reporter_of_lost_data(site)
    for _ in range(7):
        report()
        site.kit.advance(minutes=1)
    assert site.computed == 1 + 2


def test_the_doctor_names_every_stuck_server_and_a_failed_job(site):
    def load(path):
        return {b"1": "good"}[path.read_bytes()]

    with (
        site.follow(load, "a"),
        site.follow(load, "b"),
        site.follow(load, "c"),
        site.follow(load, "d"),
    ):
        until(lambda: "coord build rebuild index" in site.findings())
        site.publish(2)
        until(lambda: site.findings().count("on version 1 (KeyError)") == 4, site.findings)
        site.index.roll_back(to=1)
        until(lambda: not site.findings(), site.findings)
    site.during.append(fail)
    with pytest.raises(JobFailed):
        site.index.options(max_attempts=1).enqueue().result()
    assert "its last job failed" in site.findings()


def test_the_stored_form_stays(site):
    def read():
        kvs = site.call(lambda jobs: jobs.client.get("coord/build/", prefix=True)).kvs
        found = {kv.key.decode().removeprefix("coord/build/index/"): kv.value for kv in kvs}
        keys = {
            re.sub(r"[0-9a-f]{16}|(?<=-)\d+", "ID", key): json.loads(found[key]) for key in found
        }
        return keys | {"builder": sorted(keys["builder"])}

    site.publish(2)
    site.index.roll_back(to=1)
    with site.follow(name="web"):
        until(lambda: read() == json.loads(GOLDEN.read_text()), read)


def test_mistakes_are_explained(site):
    site.publish(2)
    with pytest.raises(Refused, match="it is not kept; possible versions: 1"):
        site.index.roll_back(to=7)
    site.publish()
    site.index.roll_back(to=1)
    with pytest.raises(Refused, match="version 2: it was withdrawn"):
        site.index.roll_back(to=2)
    with pytest.raises(Refused, match="known builds: index"):
        site.call(lambda jobs: build_actions.find_build(jobs, "indx"))
    app = App()
    with pytest.raises(Misuse, match="ctx: Context, folder: Path"):
        app.build(blobs=site.root, name="few")(lambda folder: folder)
    text = app.build(blobs=site.root, name="text")(lambda ctx, folder: str(folder))
    with Kit(app), pytest.raises(JobFailed, match="returned str; return the Path"):
        text.enqueue().result()


def test_only_the_folders_of_killed_attempts_are_deleted(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    (tmp_path / "coord-build-killed").mkdir()
    (tmp_path / "coord-build-killed/attempt.lock").touch()
    with scratch_folder() as first, scratch_folder() as second:
        assert set(tmp_path.iterdir()) == {first.parent, second.parent}
    assert not os.listdir(tmp_path)
