"""Children on demand start only when jobs wait for them, and end when they are idle."""

import os
import sys
from types import SimpleNamespace
from unittest.mock import Mock

import click
import pytest
import structlog

from coord.cli.jobs.workers.worker_start import start
from coord.testing.local import in_loop
from coord.workers import Job, Limit, PoolSettings, State
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import attempts
from coord.workers.limits.store import LimitStore
from coord.workers.limits.token_log import units_in
from coord.workers.testing.running_worker import ended, result, shows, working
from coord.workers.worker.children import demand
from coord.workers.worker.children.child_group import ChildGroup
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.running.claim_records import ClaimRecords
from coord.workers.worker_registry import send_slots
from tests.waiting import until_async
from tests.workers.worker.test_neighbours import APP

AUTO = {"processes": "auto", "preload": True}
CHILD_BYTES = 50 << 20


class Fleet:
    """A group whose children are ready as soon as they are wanted."""

    def __init__(self, slots=8, processes="auto"):
        self.children = []
        self.group = ChildGroup(self.children, concurrent=False, size=1)
        self.demand = demand.Demand(self.group, PoolSettings("app", slots, processes=processes))
        self.now_s = 0.0

    def observe(self, seconds, *, waiting, is_busy=True, starts=True, starting=0):
        while starts and len(self.children) < self.group.size:
            application = SimpleNamespace(rss_bytes=CHILD_BYTES, inherited_bytes=0)
            self.children.append(
                SimpleNamespace(concurrent=False, index=0, is_ready=True, application=application)
            )
            self.group.on_ready()
        for child in self.children:
            child.assigned = is_busy
        for _ in range(round(10 * seconds)):
            self.now_s += 0.1
            self.demand.observe(waiting, self.now_s, starting)
        return self.group.size


@pytest.fixture(autouse=True)
def much_memory(monkeypatch):
    monkeypatch.setattr(demand, "available_bytes", lambda: 1 << 40)


def test_the_children_double_up_to_the_slots():
    fleet = Fleet(slots=6)
    assert [fleet.observe(5, waiting=100) for _ in range(4)] == [2, 4, 6, 6]


def test_no_more_children_start_than_jobs_are_waiting():
    fleet = Fleet()
    assert fleet.observe(60, waiting=0) == 1
    assert [fleet.observe(1, waiting=1) for _ in range(3)] == [2, 3, 4]


def test_short_bursts_start_nothing():
    fleet = Fleet()
    for _ in range(20):
        fleet.observe(0.2, waiting=100)
        assert fleet.observe(0.1, waiting=0, is_busy=False) == 1


def test_a_child_that_waits_for_the_start_record_of_its_job_counts_as_busy():
    fleet = Fleet()
    assert fleet.observe(5, waiting=1, is_busy=False, starting=1) == 1
    assert fleet.observe(5, waiting=100, is_busy=False, starting=1) == 2
    assert fleet.observe(5, waiting=100, is_busy=False, starting=1) == 2


def test_nothing_more_starts_while_a_child_is_not_ready():
    fleet = Fleet()
    assert fleet.observe(1, waiting=100) == 2
    assert fleet.observe(600, waiting=100, starts=False) == 2


def test_a_child_that_is_being_replaced_counts_as_busy():
    fleet = Fleet()
    fleet.observe(0.2, waiting=100)
    fleet.children.clear()
    assert fleet.observe(0.3, waiting=100, starts=False) == 2


def test_children_start_only_while_memory_is_left(monkeypatch):
    fleet = Fleet()
    monkeypatch.setattr(demand, "available_bytes", lambda: (6 - fleet.group.size) * CHILD_BYTES)
    with structlog.testing.capture_logs() as lines:
        assert [fleet.observe(1, waiting=100) for _ in range(5)] == [2, 4, 5, 5, 5]
    assert ["too little memory" in line["event"] for line in lines] == [True]


@pytest.mark.parametrize(
    ("processes", "has_shared_child", "size"),
    [(0, True, 1), (0, False, 8), (4, True, 4), ("auto", False, 1)],
)
def test_by_default_children_start_on_demand_if_there_is_a_shared_child(
    processes, has_shared_child, size
):
    fleet = Fleet(8, processes)
    fleet.demand.follow_application(has_shared_child=has_shared_child)
    assert fleet.group.size == size


@pytest.mark.parametrize(("typed", "value"), [("auto", "auto"), (" Auto", "auto"), ("3", 3)])
def test_the_option_takes_a_number_or_auto(typed, value):
    assert start.make_context("start", ["--processes", typed]).params["processes"] == value


@pytest.mark.parametrize("typed", ["0", "1025", "automatic", "1.5", ""])
def test_other_values_are_refused(typed):
    with pytest.raises(click.BadParameter, match="1 to 1024 nor auto"):
        start.make_context("start", ["--processes", typed])


@pytest.mark.integration
@pytest.mark.usefixtures("app")
@in_loop
async def test_waiting_jobs_get_processes_without_losing_attempts_or_tokens(store, tmp_path):
    await LimitStore(store.client).set("quota", Limit(rate=1, period_ms=86_400_000, burst=100))
    args = {"log": str(tmp_path / "log"), "until": str(tmp_path / "end")}
    async with working(store.client, APP, slots=40, crew=AUTO) as worker:
        assert (await ended(store, Job("pid"))).result != os.getpid()
        assert len(worker.pids) == 2  # one of them is the shared child
        job = Job("beat", args, attempts_max=1, limits=("quota",))
        job_ids = [await store.enqueue("default", job) for _ in range(5)]
        await shows(store, "beating", times=5)
        assert len(worker.pids) == 6
        (tmp_path / "end").touch()
        assert {(await store.wait(job_id)).state for job_id in job_ids} == {State.DONE}

        async def count_tokens():
            ledger = await store.client.get(Places().spent("quota"), prefix=True)
            return sum(units_in(kv.value) for kv in ledger.kvs)

        assert await count_tokens() <= 5
        await send_slots(store.client, store.places, "w", 2)
        await until_async(lambda: len(worker.pids) == 3)


SHOP = """
import os, pathlib, subprocess, sys, threading, time
from concurrent.futures import ThreadPoolExecutor
from coord.workers import App
app = App()
pool = ThreadPoolExecutor()

def wait_for(path):
    while not os.path.exists(path):
        time.sleep(0.01)

def finish_later():
    wait_for("finish")
    pathlib.Path("finished").touch()

@app.job
async def ping() -> None: ...

@app.job
def hold() -> None:
    wait_for("release")

@app.job
def mail() -> None:
    time.sleep(0.02)

@app.job
def leave(kind: str) -> int:
    if kind == "pool":
        pool.submit(finish_later)
    elif kind == "program":
        script = "until test -e finish; do sleep 0.01; done; touch finished"
        pool.program = subprocess.Popen(["sh", "-c", script])
    else:
        threading.Thread(target=finish_later, daemon=kind == "daemon").start()
    return os.getpid()

@app.job
def thumbnail(size: int) -> int:
    return size
"""


@pytest.fixture
def shop(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")
    (tmp_path / "shop.py").write_text(SHOP)
    return tmp_path


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux preloads")
@in_loop
async def test_memory_that_forks_share_does_not_keep_them_from_starting(store, shop, monkeypatch):
    (shop / "shop.py").write_text(SHOP + "model = b'x' * (100 << 20)")
    monkeypatch.setattr(demand, "available_bytes", lambda: 150 << 20)
    async with working(store.client, "shop", slots=2, crew={"preload": True}):
        await store.enqueue("default", Job("hold"))
        assert result(await ended(store, Job("thumbnail", {"size": 3}))) == 3


@pytest.mark.integration
@in_loop
async def test_no_start_is_recorded_while_a_job_waits_for_a_process(store, shop, monkeypatch):
    monkeypatch.setattr(demand, "available_bytes", lambda: 0)
    starts = Mock(side_effect=attempts.started)
    monkeypatch.setattr(attempts, "started", starts)
    async with working(store.client, "shop", slots=4):
        with structlog.testing.capture_logs() as lines:
            job = Job("hold", attempts_max=1)
            job_ids = [await store.enqueue("default", job) for _ in range(3)]
            await until_async(lambda: any("too little memory" in line["event"] for line in lines))
        assert starts.call_count == 1
        (shop / "release").touch()
        assert {(await store.wait(job_id)).state for job_id in job_ids} == {State.DONE}


@pytest.mark.integration
@in_loop
async def test_starts_of_short_jobs_are_recorded_by_process_not_by_slot(store, shop, monkeypatch):
    monkeypatch.setattr(demand, "available_bytes", lambda: 0)
    recorded, unstarted_counts = set(), []
    add, give = ClaimRecords.add, ChildPool._assign

    def record(self, held, **options):
        recorded.add(held.id)
        unstarted_counts.append(len(recorded))
        add(self, held, **options)

    def assign(self, held, *arguments):
        recorded.discard(held.id)
        return give(self, held, *arguments)

    monkeypatch.setattr(ClaimRecords, "add", record)
    monkeypatch.setattr(ChildPool, "_assign", assign)
    job_ids = [await store.enqueue("default", Job("mail", attempts_max=1)) for _ in range(20)]
    async with working(store.client, "shop", slots=16):
        assert {(await store.wait(job_id)).state for job_id in job_ids} == {State.DONE}
    assert max(unstarted_counts) == 1


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["thread", "daemon", "pool", "program"])
@in_loop
async def test_an_idle_child_ends_only_after_its_background_work(store, shop, monkeypatch, kind):
    monkeypatch.setattr(demand, "IDLE_S", 0.2)
    monkeypatch.setattr(demand, "IDLE_CHECK_S", 0.05)
    questions = Mock(side_effect=demand.AskIdle)
    monkeypatch.setattr(demand, "AskIdle", questions)
    async with working(store.client, "shop", slots=8) as worker:
        await ended(store, Job("ping"))
        first_pids = worker.pids
        assert len(first_pids) == 2
        await store.enqueue("default", Job("hold"))
        pid = result(await ended(store, Job("leave", {"kind": kind})))
        (shop / "release").touch()
        await until_async(lambda: questions.call_count >= 5)
        assert worker.pids == (*first_pids, pid)
        (shop / "finish").touch()
        await until_async(lambda: worker.pids == first_pids)
        assert (shop / "finished").exists()


@pytest.mark.integration
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("def thumbnail", "def renamed"),
        ("(size: int)", "(size: int, shape: str)"),
        ("(size: int)", "(size: list[str])"),
        ("@app.job\ndef thumbnail(size: int)", "@app.batch\ndef thumbnail(size: list[int])"),
        ("import os,", "import missing, os,"),
    ],
)
@in_loop
async def test_a_late_child_of_other_code_leaves_jobs_to_its_sibling(store, shop, old, new):
    async with working(store.client, "shop", slots=40):
        await ended(store, Job("ping"))
        (shop / "shop.py").write_text(SHOP.replace(old, new))
        await store.enqueue("default", Job("hold"))
        with structlog.testing.capture_logs() as lines:
            job = Job("thumbnail", {"size": 3}, attempts_max=1)
            job_ids = [await store.enqueue("default", job) for _ in range(25)]
            problems = ("the code on disk has changed", "a child exited before it was ready")
            await until_async(lambda: any(line["event"].startswith(problems) for line in lines))
        assert (await ended(store, Job("ping"))).state is State.DONE
        (shop / "release").touch()
        assert [result(await store.wait(job_id)) for job_id in job_ids] == [3] * 25
