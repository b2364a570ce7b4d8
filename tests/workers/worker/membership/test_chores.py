"""The steward starts a chore when the store first has work for it, and misses none."""

import asyncio
import re
import threading
from pathlib import Path

import pytest

from coord.client import ops
from coord.errors import ErrorCode, Refused
from coord.protocol.requests import Txn
from coord.recipes.parts.timer import WallTimer
from coord.testing.local import LocalClient, in_loop, settle
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.keys import Places
from coord.workers.steward import on_demand
from coord.workers.steward.on_demand import OnDemandChore
from coord.workers.worker.membership.chores import (
    import_chores,
    on_demand_chores,
    permanent_chores,
)
from coord.workers.worker.membership.elections import waker_chores
from simulation.jobs.harness.job_world import JobWorld, at_work
from tests.waiting import TIMEOUT_S

WORKERS = Path(__file__).parents[4] / "workers"
NAMES = [chore.name for chore in on_demand_chores(Places(), WallTimer())]


class RecordingClient(LocalClient):
    """Records the ranges that it reads or watches, and its writes."""

    def __init__(self, cluster):
        super().__init__(cluster)
        self.ranges = []
        self.writes = []

    def watch(self, key, *, range_end=None, prefix=False, from_key=False, **options):
        self.ranges.append(ops.key_range(key, range_end, prefix, from_key))
        return super().watch(key, range_end=range_end, prefix=prefix, from_key=from_key, **options)

    def _read(self, op, kind):
        self._record(op)
        return super()._read(op, kind)

    def _write(self, op, kind):
        self.writes.append(op)
        return super()._write(op, kind)

    def _record(self, op):
        if isinstance(op, Txn):
            for part in (*op.compare, *op.success, *op.failure):
                self._record(part)
        else:
            self.ranges.append((op.key, op.range_end))


class Started:
    """A chore that only notes that it runs."""

    name = "started"

    def __init__(self):
        self.event = asyncio.Event()

    async def run(self, tenure):
        self.event.set()
        await asyncio.Future()


def find_chore(world, name):
    return next(each for each in on_demand_chores(world.places, world.timer) if each.name == name)


@pytest.fixture(autouse=True)
def imported_chores():
    import_chores()


@pytest.mark.parametrize("name", NAMES)
@in_loop
async def test_without_keys_under_its_prefixes_a_chore_sees_nothing_and_does_nothing(name):
    """If this fails, add the prefix to the chore's entry, or make the chore permanent."""
    world = JobWorld()
    entry = find_chore(world, name)
    client = RecordingClient(world.cluster)

    class Recorded:
        async def run(self, tenure):
            client.ranges.clear()  # of the election
            client.writes.clear()
            await entry.create().run(tenure)

    async with at_work(world, lambda _: Recorded(), client=client):
        for _ in range(32):
            await world.advance(DAY_MS)

    def is_covered(start, end):
        return any(
            start.startswith(prefix) and (end or start) <= ops.prefix_end(prefix) and end != b"\0"
            for prefix in entry.prefixes
        )

    assert entry.create().name == name
    assert client.ranges
    assert [keys for keys in client.ranges if not is_covered(*keys)] == []
    assert client.writes == []


@pytest.mark.parametrize("is_stored_first", [True, False])
@pytest.mark.parametrize("name", NAMES)
@in_loop
async def test_a_key_under_any_of_its_prefixes_starts_a_chore(name, is_stored_first):
    for prefix in find_chore(JobWorld(), name).prefixes:
        world = JobWorld()
        entry = find_chore(world, name)
        started = Started()
        entry.create = lambda started=started: started
        if is_stored_first:
            await world.client.put(prefix)
        async with at_work(world, lambda _, entry=entry: entry):
            assert started.event.is_set() is is_stored_first
            await world.client.put(prefix + b"work")
            await settle()
            assert started.event.is_set()


def test_every_chore_is_run_by_the_steward_or_the_waker():
    timer = WallTimer()
    chores = [
        *permanent_chores(timer),
        *(chore.create() for chore in on_demand_chores(Places(), timer)),
        *waker_chores(),
    ]
    defined = [
        name
        for path in WORKERS.rglob("*.py")
        for name in re.findall(r"^class (\w+Chore)\b", path.read_text(), re.MULTILINE)
    ]
    assert sorted(defined) == sorted([*(type(chore).__name__ for chore in chores), "OnDemandChore"])
    assert len({chore.name for chore in chores}) == len(chores)


@in_loop
async def test_a_key_that_is_written_between_two_reads_starts_the_chore():
    world = JobWorld()

    class RacedClient(LocalClient):
        async def get(self, key, **options):
            if key == b"second/":
                await self.put(b"first/work")
            return await super().get(key, **options)

    entry = find_chore(world, "events")
    entry.prefixes = (b"first/", b"second/")
    started = Started()
    entry.create = lambda: started
    async with at_work(world, lambda _: entry, client=RacedClient(world.cluster)):
        assert started.event.is_set()


@in_loop
async def test_a_chore_starts_if_the_role_cannot_tell_whether_it_has_work():
    world = JobWorld()

    class RestrictedClient(LocalClient):
        async def get(self, key, **options):
            if key == world.places.quotas:
                raise Refused("permission denied", ErrorCode.PERMISSION_DENIED)
            return await super().get(key, **options)

    entry = find_chore(world, "quotas")
    started = Started()
    entry.create = lambda: started
    async with at_work(world, lambda _: entry, client=RestrictedClient(world.cluster)):
        assert started.event.is_set()


@pytest.mark.parametrize("is_steward", [True, False])
def test_the_loop_continues_while_a_chore_with_work_is_imported(monkeypatch, is_steward):
    monkeypatch.setattr(on_demand, "_imported", set())
    threads = []

    async def check():
        world = JobWorld()
        started = Started()
        entry = OnDemandChore(
            "new", lambda: threads.append(threading.current_thread()) or started, b"new/"
        )
        await entry.import_if_needed(world.client)
        assert not entry.is_imported
        await world.client.put(b"new/work")
        if is_steward:
            async with at_work(world, lambda _: entry):
                await asyncio.wait_for(started.event.wait(), TIMEOUT_S)
        else:
            await entry.import_if_needed(world.client)
        assert entry.is_imported

    asyncio.run(check())
    assert len(threads) == 1
    assert threads != [threading.current_thread()]
