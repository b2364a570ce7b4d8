"""Each value of a build's arguments has its own versions, servers, rollback and deletion."""

import enum
import json
import os
import re
import threading
from datetime import date, timedelta
from pathlib import Path
from uuid import UUID

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from coord.errors import Misuse
from coord.recipes import Contended, StorageUnavailable
from coord.workers import App, BadArguments, Context, Flow, JobFailed, Kit, NoRetry, Skip
from coord.workers.builds import actions as build_actions
from coord.workers.builds.names import BuildName
from coord.workers.builds.reports import build_findings, read_builds
from coord.workers.functions.catalog import Catalog
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.timeout(90)
GOLDEN = Path(__file__).parents[2] / "golden" / "build-arguments-1.json"


class Plan(enum.Enum):
    FREE = "free"


class Site:
    """A build for each customer. A computation first calls what is in `during`."""

    def __init__(self, root):
        self.app = App()
        self.computed = []
        self.during = []
        self.padding = b""
        self.into = root / "indexes"
        self.blobs = root / "blobs"
        self.blobs.mkdir()
        (self.blobs / "coord-values").touch()

        @self.app.build(blobs=self.blobs)
        def index(ctx: Context, folder: Path, customer: str, language: str = "en") -> Path:
            self.computed.append(customer)
            text = f"{customer} {self.computed.count(customer)}"
            (folder / "file").write_bytes(text.encode() + self.padding)
            if self.during:
                self.during.pop(0)()
            return folder

        @self.app.job(queue="sync", tags="{customer}")
        def sync(flow: Flow, customer: str) -> None:
            index.enqueue(customer).result()

        index._test_blobs = index._blobs
        self.index = index
        self.sync = sync

    def call(self, request):
        return self.app.wait(request(self.app.wait(self.app.store())))

    def publish(self, *customers):
        return [self.index.enqueue(customer).result() for customer in customers]

    def follow(self, customer, load=lambda path: (path / "file").read_text().rstrip("\0")):
        return self.index.follow(customer, into=self.into, load=load)

    def versions(self):
        return {build.name: build.status.version for build in self.call(read_builds).reports}

    def keys(self):
        kvs = self.call(lambda jobs: jobs.client.get("coord/build/", prefix=True)).kvs
        return {kv.key.decode().removeprefix("coord/build/"): kv.value for kv in kvs}

    def find(self, name):
        return self.call(lambda jobs: build_actions.find_build(jobs, name))

    def until(self, holds):
        """Wait for background work, which the kit's loop does only during calls."""
        until(lambda: self.call(read_builds) and holds())

    def findings(self):
        return list(build_findings(self.call(read_builds), self.app.timer.now_unix_ms()))


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    with Kit(site.app, start="2026-03-02T12:00:00Z") as site.kit:
        yield site


def give_up():
    raise NoRetry("there is no input")


def test_requests_for_one_value_share_a_build(site):
    site.index.enqueue("ann")
    site.index.enqueue(customer="ann", language="en")
    site.index.enqueue("ann", "de")
    site.index.enqueue("bob")
    site.kit.run()
    assert sorted(site.computed) == ["ann", "ann", "bob"]
    names = ("index:customer=ann", "index:customer=ann,language=de", "index:customer=bob")
    assert site.versions() == dict.fromkeys(names, 1)


def test_the_builder_of_one_value_does_not_delay_another(site):
    running = site.index.options(unique=None, queue="other").enqueue("ann")
    lease = site.call(lambda jobs: jobs.client.grant(ttl=3600)).lease
    queue = site.app.places.queue("other")
    site.call(lambda jobs: jobs.client.claim(queue.ready, queue.held_by("w"), lease=lease))
    claim = site.app.jobs.find(running.id).kv
    builder = json.dumps({"job": running.id, "claim_token": claim.create_revision})
    site.call(lambda jobs: jobs.client.put("coord/build/index:customer=ann/builder", builder))
    for customer in ("ann", "bob"):
        site.index.options(unique=None).enqueue(customer)
    site.kit.advance(seconds=5)
    assert site.computed == ["bob"]


def test_a_rollback_affects_only_its_value(site):
    assert site.publish("ann", "ann", "bob") == [1, 2, 1]
    site.index.enqueue("ann")
    site.index.enqueue("bob")
    assert site.index.roll_back("ann", to=1) == 3
    site.kit.run()
    with site.follow("ann") as ann, site.follow("bob") as bob:
        assert (ann.wait().loaded, bob.wait().loaded) == ("ann 1", "bob 2")


@pytest.mark.parametrize(
    "customer", ["../../up", "", "a,language=de", "%41/servers/x\n", "検" * 200]
)
def test_any_text_stays_inside_its_key_and_its_folder(site, customer):
    site.publish(customer)
    (name,) = site.versions()
    report = site.find(name)
    site.call(lambda jobs: build_actions.rebuild(jobs, report, Catalog(site.app)))
    site.kit.run()
    assert site.versions() == {name: 2}
    with site.follow(customer) as view:
        assert (view.wait().loaded, view.wait().path.parent) == (f"{customer} 2", site.into)


@given(st.text(max_size=30), st.text(max_size=30))
@example("Ann", "ann")
def test_different_texts_have_different_safe_names(first, second):
    names = [BuildName("index", (("customer", text),)) for text in (first, second)]
    assert BuildName.parse(str(names[0])) == names[0]
    assert re.fullmatch(r"index:customer=[\w.~@%-]*", str(names[0]), re.ASCII)
    assert re.fullmatch(r"index-[\w.~@%=-]{1,120}", names[0].file_name, re.ASCII)
    assert (names[0].file_name.lower() == names[1].file_name.lower()) == (first == second)


def test_typed_arguments_arrive_also_from_a_name(tmp_path):
    app = App()
    calls = []

    @app.build(blobs=tmp_path)
    def typed(ctx, folder, number: int, /, name: str, day: date, id: UUID, *, plan: Plan, on: bool):
        calls.append((number, name, day, id, plan, on))
        return folder

    async def rebuild():
        jobs = await app.store()
        (report,) = (await read_builds(jobs)).reports
        await build_actions.rebuild(jobs, report, Catalog(app))

    values = (7, "17", date(2026, 3, 2), UUID(int=1))
    with Kit(app) as kit:
        typed.enqueue(*values, plan=Plan.FREE, on=False).result()
        app.wait(rebuild())
        kit.run()
        with typed.follow(*values, plan=Plan.FREE, on=False, into=tmp_path / "into") as view:
            assert view.wait().version == 2
    assert calls == [(*values, Plan.FREE, False)] * 2


def test_arguments_that_cannot_select_a_build_are_refused(site, tmp_path):
    with pytest.raises(BadArguments, match="missing a required argument: 'customer'"):
        site.index.follow(into=site.into)
    with pytest.raises(BadArguments, match="missing a required argument: 'customer'"):
        site.index.delete()
    with pytest.raises(BadArguments, match="pass an ID instead"):
        site.index.enqueue("x" * 2000)
    with pytest.raises(BadArguments, match="not valid Unicode"):
        site.index.enqueue("\ud800")
    with pytest.raises(JobFailed, match="pass an ID instead"):
        site.index.options(priority=9).enqueue("x" * 2000).result()
    app = App()
    untyped = app.build(blobs=tmp_path, name="untyped")(lambda ctx, folder, value: folder)
    for value in ("17", 1.5, [1], None):
        with pytest.raises(BadArguments, match="give the parameter one type"):
            untyped.call(value)
    with pytest.raises(Misuse, match="rename the parameter 'name'"):
        app.build(blobs=tmp_path, name="clash")(lambda ctx, folder, name="all": folder)


def test_lost_data_is_rebuilt_with_its_arguments(site):
    site.padding = bytes(2**20)
    site.publish("ann")
    next(site.blobs.glob("build-*")).unlink()
    with site.follow("ann") as view:
        view.until(lambda: "is lost" in str(view.error))
        site.kit.run()
        assert view.wait().loaded == "ann 2"


def test_a_deletion_removes_the_data_of_one_value_everywhere(site):
    site.padding = bytes(2**20)
    site.publish("ann", "ann", "anna")
    with site.follow("ann") as view:
        view.wait()
        site.index.delete("ann")
        view.until(lambda: view.current is None)
        assert "the build was deleted" in str(view.error)
        site.until(lambda: not os.listdir(site.into))
        assert len(list(site.blobs.glob("build-*"))) == 1
        assert not site.findings()
        assert site.publish("ann") == [1]
        assert view.change().loaded == "ann 3"
    site.index.delete("ann")
    assert site.versions() == {"index:customer=anna": 1}


@pytest.mark.parametrize("state", ["waiting", "delayed", "retrying", "running"])
def test_a_deletion_cancels_earlier_requests(site, state):
    site.padding = bytes(2**20)
    site.index.options(delay=timedelta(seconds=30 * (state == "delayed"))).enqueue("ann")
    if state in ("retrying", "running"):
        site.during.append([].pop if state == "retrying" else lambda: site.index.delete("ann"))
        site.kit.run()
    if state != "running":
        site.index.delete("ann")
    site.kit.advance(minutes=1)
    assert list(site.keys()) == ["index:customer=ann/result/deleted"]
    assert (site.versions(), os.listdir(site.blobs)) == ({}, ["coord-values"])


@pytest.mark.parametrize("caller", ["cancelled function", "schedule", "second run"])
def test_a_deleted_build_does_not_return_through_an_earlier_caller(site, caller):
    site.app.jobs.pause("default")
    if caller == "schedule":
        site.app.schedule("nightly", "1 12 * * *", site.index.call("ann"))
        site.kit.advance(minutes=2)
    if caller == "cancelled function":
        site.sync.enqueue("ann")
        site.sync.options(tags=[]).enqueue("ann")
        site.kit.run()
        site.app.jobs.cancel_tagged("ann")
    if caller == "second run":
        site.index.enqueue("ann")
        site.during.append(lambda: (site.index.enqueue("ann"), site.index.delete("ann")))
    else:
        site.index.delete("ann")
    site.kit.run()
    site.app.jobs.resume("default")
    site.kit.advance(minutes=1)
    assert list(site.keys()) == ["index:customer=ann/result/deleted"]


def test_a_deleted_build_is_not_listed_again_if_its_function_skips_a_later_request(site):
    def skip():
        raise Skip("there is no such customer")

    site.publish("ann")
    site.index.delete("ann")
    site.during.append(skip)
    assert site.publish("ann") == [None]
    assert (list(site.keys()), site.findings()) == (["index:customer=ann/result/deleted"], [])


def test_a_request_handler_need_not_wait_for_a_deleted_build(site):
    site.publish("ann")
    site.index.delete("ann")
    with site.follow("ann") as view:
        view.until(lambda: "was deleted" in str(view.error))
        with pytest.raises(TimeoutError, match="has no version: the build was deleted"):
            view.wait(timeout=0)
        site.publish("ann")
        assert view.wait(timeout=TIMEOUT_S).loaded == "ann 2"


def test_a_request_after_a_deletion_is_not_lost_in_an_earlier_job(site):
    earlier = site.index.enqueue("ann")
    site.index.delete("ann")
    assert (site.index.enqueue("ann").id, earlier.result()) == (earlier.id, 1)


def test_a_rollback_does_not_undo_a_concurrent_deletion(site):
    site.publish("ann", "ann")
    versions = site.index._versions(
        site.app.wait(site.app.store()), site.index._select(["ann"], {})
    )
    read_history = versions.history

    async def delete_after_reading():
        history = await read_history()
        await site.index.delete_async("ann")
        return history

    versions.history = delete_after_reading
    with pytest.raises(Contended):
        site.app.wait(versions.roll_back(1))
    assert list(site.keys()) == ["index:customer=ann/result/deleted"]


def test_a_version_that_is_deleted_while_it_loads_is_not_used(site):
    is_loading = threading.Event()
    may_return = threading.Event()

    def load(path):
        text = (path / "file").read_text()
        is_loading.set()
        assert may_return.wait(TIMEOUT_S)
        return text

    site.publish("ann")
    with site.follow("ann", load) as view:
        site.until(is_loading.is_set)
        site.index.delete("ann")
        view.until(lambda: "was deleted" in str(view.error))
        may_return.set()
        site.publish("ann")
        assert view.wait().loaded == "ann 2"


def test_a_server_that_missed_a_deletion_does_not_fall_back_on_its_copy(site):
    tried = []

    def load(path):
        tried.append((path / "file").read_text())
        return {"ann 1": "deleted data"}[tried[-1]]

    site.publish("ann")
    with site.follow("ann") as view:
        view.wait()
    site.index.delete("ann")
    site.publish("ann")
    with site.follow("ann", load) as view:
        view.until(lambda: "KeyError" in str(view.error))
        site.kit.advance(seconds=10)
        assert (view.current, set(tried)) == (None, {"ann 2"})


def test_a_deletion_that_cannot_reach_the_blobs_is_finished_by_repeating_it(site):
    def delete():
        report = site.find("index:customer=Ann & Bob")
        site.call(lambda jobs: build_actions.delete(jobs, report))

    site.padding = bytes(2**20)
    site.publish("Ann & Bob")
    moved = site.blobs.rename(site.blobs.with_name("moved"))
    site.blobs.mkdir()  # like a mount point
    for _ in range(2):
        with pytest.raises(StorageUnavailable, match="is deleted, but its large results remain"):
            delete()
    moved.replace(site.blobs)
    delete()
    assert os.listdir(site.blobs) == ["coord-values"]


def test_the_doctor_reports_the_failures_of_one_function_together(site):
    site.during += [give_up] * 7
    for number in range(8):
        site.index.enqueue(f"secret-{number}")
    site.kit.run()
    (finding,) = site.findings()
    assert (finding.about, finding.problem) == ("build index", "failing")
    assert finding.text == "for 7 of its builds, the last job failed; see coord build list index"
    assert len(re.findall(r"index:customer=secret-\d: its last job failed", finding.detail)) == 5


def test_the_number_of_requests_does_not_grow_with_idle_builds(site, monkeypatch):
    site.publish(*"abcdefghij")
    jobs = site.app.wait(site.app.store())
    requests = []
    for method in ("get", "txn"):
        send = getattr(jobs.client, method)

        def counted(*args, send=send, **kwargs):
            requests.append(args)
            return send(*args, **kwargs)

        monkeypatch.setattr(jobs.client, method, counted)
    assert len(site.versions()) == 10
    assert 0 < len(requests) <= 3


def test_the_stored_form_stays(site):
    site.publish("Ann & Bob/ü", "gone")
    site.padding = bytes(2**20)
    site.index.enqueue("gone").result()
    site.index.delete("gone")
    keys = site.keys()
    deletion = json.loads(keys["index:customer=gone/result/deleted"])
    assert deletion["blob_folder"] == str(site.blobs)
    with site.follow("Ann & Bob/ü") as view:
        local_name = view.wait().path.name
    stored = {
        "keys": list(keys),
        "deletion": deletion | {"blob_folder": "FOLDER"},
        "local": local_name,
    }
    assert stored == json.loads(GOLDEN.read_text())


def test_a_path_that_a_single_build_has_filled_is_refused(site):
    """Its files would stay there, so their readers would never see another version."""

    @site.app.build(blobs=site.blobs)
    def single(ctx: Context, folder: Path) -> Path:
        (folder / "file").write_text("old")
        return folder

    single.enqueue().result()
    with single.follow(into=site.into) as view:
        view.wait()
    with pytest.raises(Misuse, match="holds the result of a single build"):
        site.follow("acme")
    assert os.listdir(site.into) == ["file"]
