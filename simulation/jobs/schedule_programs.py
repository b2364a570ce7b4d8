"""Schedules in simulated clusters: stewards, consoles and workers under faults.

Stewards are killed, or stopped past their lease and continued. Their clocks differ, nodes crash and
networks are partitioned. The log must be consistent afterwards: see `check_schedules`.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

import msgspec

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.errors import CoordError
from coord.recipes.parts.timer import RECHECK_S
from coord.workers.errors import (
    BackfillInProgress,
    DuplicateJob,
    NothingToUndo,
    ScheduleChanged,
    UnknownSchedule,
)
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import (
    CATCH_UP_MS,
    CatchUp,
    Cron,
    Every,
    Overlap,
    Rule,
    Schedule,
)
from coord.workers.schedules.scheduler.chore import ScheduleChore
from coord.workers.schedules.store import ScheduleStore
from coord.workers.steward.steward import Steward
from simulation.jobs.schedule_rules import check_books
from simulation.recipes.actor import Actor
from simulation.recipes.workloads import Part

SPACE = b"scheduling/"
START_UNIX_MS = 1_700_000_000_000
NAMES = ("s1", "s2")
JOB = Job("f", result_ttl_ms=1_000)
RULES: tuple[Rule, ...] = (
    Every(interval_ms=100), Every(interval_ms=300), Every(interval_ms=1_000, anchor_unix_ms=500),
    Cron("* * * * * *"), Cron("*/2 * * * * *"),
)  # fmt: skip
_REFUSALS = (UnknownSchedule, NothingToUndo, DuplicateJob, ScheduleChanged, BackfillInProgress)


class LoopTimer:
    """The clock of a simulated process."""

    def now_unix_ms(self) -> int:
        """Return the current time."""
        return START_UNIX_MS + int(asyncio.get_running_loop().time() * 1000)

    async def until(self, unix_ms: int) -> None:
        """Return when the time is at least `unix_ms`."""
        while (left_ms := unix_ms - self.now_unix_ms()) > 0:  # noqa: ASYNC110 - this is the clock
            await asyncio.sleep(min(left_ms / 1000, RECHECK_S))


async def steward(actor: Actor) -> None:
    """Be a candidate for steward and fire scheduled times, until the consoles are done."""
    over = asyncio.ensure_future(actor.until(lambda: _is_over(actor)))
    timer = LoopTimer()
    while not over.done():
        try:
            async with actor.client.session(ttl=actor.ttl_ms / 1000) as session:
                chores = [ScheduleChore(timer)]
                places = Places(SPACE)
                candidate = Steward(actor.client, session, places, timer, chores, actor.name)
                await first_of(candidate.run(), asyncio.wait((over,)))
        except CoordError as error:
            actor.failed(error)
            await actor.think()


async def console(actor: Actor) -> None:
    """Create, edit, pause, remove, undo, run and backfill schedules at random."""
    store = ScheduleStore(actor.client, Places(SPACE), LoopTimer())
    with actor.at_work("console"):
        while not actor.is_over():
            name = actor.rng.choice(NAMES)
            try:
                await _act(actor, store, name)
            except _REFUSALS as refusal:
                actor.count(f"schedules: told {type(refusal).__name__}")
            except CoordError as error:
                actor.failed(error)
            await actor.think(10.0)


async def worker(actor: Actor) -> None:
    """Delete ready jobs in order, as if they had ended."""
    at = Places(SPACE).queue("default")
    while not _is_over(actor):
        await actor.think(5.0)
        try:
            kvs = (await actor.client.get(at.ready, prefix=True, limit=1)).kvs
            for kv in kvs:
                name = b"default:" + kv.key.rpartition(b"/")[2]
                places = SchedulePlaces(Places(SPACE))
                unique = [
                    ops.delete(places.schedule_unique(schedule_name) + name)
                    for schedule_name in NAMES
                ]
                await actor.client.txn([ops.exists(kv.key)], [ops.delete(kv.key), *unique])
        except CoordError as error:
            actor.failed(error)


async def _act(actor: Actor, store: ScheduleStore, name: str) -> None:
    rng = actor.rng
    listed = await store.get(name)
    way = rng.random()
    if listed is None and way < 0.8:
        await store.set(_drawn(actor, name), by=actor.name)
    elif listed is not None and way < 0.4:
        changed = _changed(actor, listed.schedule)
        revision = rng.choice((None, listed.revision))
        await store.set(changed, by=actor.name, revision=revision)
    elif way < 0.9:
        acts: list[Callable[[str], Awaitable[object]]] = [
            store.pause, store.resume, store.resume, store.undo, store.remove, store.run,
        ]  # fmt: skip
        await rng.choice(acts)(name)
    else:
        until = store.timer.now_unix_ms()
        await store.backfill(name, until - rng.randrange(1, 3_000), until, again=True)
        actor.count("schedules: backfills asked for")


def _drawn(actor: Actor, name: str) -> Schedule:
    rng = actor.rng
    schedule = Schedule(name, JOB, rng.choice(RULES), overlap=rng.choice(list(Overlap)))
    return _changed(actor, schedule)


def _changed(actor: Actor, schedule: Schedule) -> Schedule:
    rng = actor.rng
    every: Mapping[str, tuple[object, ...]] = {
        "rule": RULES,
        "overlap": tuple(Overlap),
        "catch_up": tuple(CatchUp),
        "catch_up_ms": (1_000, 3_600_000),
        "jitter_ms": (0, 70),
        "priority": (4, 5),
    }
    changes = {field: rng.choice(every[field]) for field in rng.sample(sorted(every), 2)}
    if changes.get("overlap", schedule.overlap) is Overlap.MERGE:  # it refuses other values
        changes |= {"catch_up": CatchUp.ALL, "catch_up_ms": CATCH_UP_MS}
    return msgspec.structs.replace(schedule, **changes)


def _is_over(actor: Actor) -> bool:
    return actor.is_over() and not actor.journal.at_work["console"]


SCHEDULES = Part(
    "schedules",
    (("steward", steward, 1, 1), ("console", console, 0, 1), ("worker", worker, 0, 1)),
    lambda observations: check_books(observations.events, SPACE),
)
