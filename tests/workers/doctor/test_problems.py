"""Doctor, overview and metrics name the same problems, until these are mended or acknowledged."""

import asyncio
from datetime import timedelta
from pathlib import Path
from typing import Any

import msgspec
import pytest

from coord.doctor.finding import Subject, warning
from coord.errors import Misuse
from coord.testing.local import LocalCluster
from coord.workers import (
    AnyOf,
    App,
    AsyncKit,
    Gate,
    GateStore,
    Job,
    ProblemStore,
    QueueSize,
    Schedule,
    Signal,
    Waited,
)
from coord.workers.doctor.acknowledgements import Acknowledgement
from coord.workers.doctor.facts import quick_facts
from coord.workers.doctor.findings import Severity, findings
from coord.workers.jobs.fields.headers import SCHEDULE_RULE
from coord.workers.jobs.fleet.format_level import announcing
from coord.workers.jobs.job import JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.expiries import Expired, Expiries
from coord.workers.jobs.run_info import RunInfo, run_headers
from coord.workers.limits.pauses import pause_limit
from coord.workers.monitoring.job_counts import count_jobs
from coord.workers.monitoring.metrics import OF_ALL_JOBS
from coord.workers.overview.reader import read_overview
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Cron
from coord.workers.schedules.scheduler.misses import record_miss_ops
from coord.workers.statistics.counts import LastSuccess
from coord.workers.statistics.writer import StatisticsWriter
from coord.workers.testing.hand_timer import HandTimer
from coord.workers.timetable.intervals import Cause, Interval
from simulation.jobs.harness.samples import entry, in_office, on_the_roll

pytest.importorskip("starlette")
GOLDEN = Path(__file__).parents[2] / "golden" / "problems-1.jsonl"
HOUR_MS = 3_600_000
(METRIC,) = (each for each in OF_ALL_JOBS if each.name == "coord_problems")


class Shop:
    """An application whose pushes are due at 09:00; its time begins at 08:00."""

    def __init__(self, kit, sent):
        self.kit, self.sent, self.store = kit, sent, kit.store
        self.problems = ProblemStore(kit.store)
        self.gates = GateStore(kit.store.client, kit.store.places, kit.store.job_space.timer)

    async def plan(self, **settings):
        rule = Cron("0 9 * * *")
        await self.kit.schedules.set(Schedule("morning", Job("push"), rule, "push", **settings))

    async def miss(self):
        """Let two hours pass in which nothing runs."""
        self.store.job_space.timer.advance(2 * HOUR_MS)
        await self.kit.advance(minutes=1)

    async def found(self):
        """Return the open findings, after checking that overview and metrics have the same."""
        from coord.workers.console.console import Console
        from coord.workers.console.needs import find_needs

        await in_office(self.store.client)
        overview = await read_overview(self.store)
        every = findings(await quick_facts(self.store, overview))
        found = [each for each in every if each.severity is not Severity.NOTE]
        named = {(each.about, each.problem) for each in found}
        needs = await find_needs(Console.of(self.store), overview)
        shown = [each for each in needs if each.severity in ("error", "warning")]
        assert {(seen.about, seen.problem) for each in shown for seen in each.problems} == named
        series: Any = METRIC.read(await count_jobs(self.store))
        assert {(f"{kind} {name}", word) for kind, name, word, _ in series} == named
        self.offers = {offer.label: offer for each in shown for offer in each.offers}
        return found

    async def words(self):
        return sorted(each.problem for each in await self.found())


def in_shop(test):
    async def within():
        app, sent = App(), []

        @app.job(queue="push", max_attempts=1)
        def push(is_broken: bool = False) -> None:
            sent.append(1 / (not is_broken))

        async with AsyncKit(app, start="2026-01-07T08:00") as kit:
            shop = Shop(kit, sent)
            await on_the_roll(shop.store.client, entry("w", "push"))
            await shop.store.client.txn(success=announcing(shop.store.places, "w", 0))
            await test(shop)

    return lambda: asyncio.run(within())


@in_shop
async def test_a_missed_run_is_a_problem_until_it_is_caught_up(shop):
    await shop.plan(catch_up_ms=60_000)
    await shop.kit.advance(days=1)
    await shop.miss()
    assert await shop.words() == ["missed"]
    await shop.kit.schedules.run(
        "morning", due="2026-01-07", again=True
    )  # another day mends nothing
    await shop.kit.run()
    assert await shop.words() == ["missed"]
    await shop.kit.schedules.run("morning", due=shop.offers["Send now"].body["due"])
    await shop.kit.run()
    assert (await shop.words(), len(shop.sent)) == ([], 3)
    await shop.kit.schedules.run("morning", due="2026-01-07", again=True)
    await shop.kit.run()
    await shop.kit.schedules.pause("morning")
    await shop.kit.advance(days=2)
    await shop.kit.schedules.resume("morning")
    assert await shop.words() == []  # a pause misses nothing


@in_shop
async def test_a_push_that_expired_unsent_is_a_problem_until_it_is_caught_up(shop):
    await shop.plan(expires_ms=60_000)
    for _ in range(2):  # an acknowledgement does not cover the next day
        await shop.store.pause("push")
        await shop.kit.advance(days=1)
        await shop.store.resume("push")
        await shop.kit.run()
        assert (await shop.words(), shop.sent) == (["expired"], [])
        await shop.problems.acknowledge(await shop.found(), "the sale is over", by="ann")
        assert await shop.words() == []
    (known,) = await shop.problems.list()
    assert (known.acknowledged_by, known.detail) == ("ann", "the sale is over")
    await shop.problems.withdraw([known])
    assert await shop.words() == ["expired"]
    await shop.kit.advance(days=1)
    assert (await shop.words(), len(shop.sent)) == (["expired"], 1)
    for left, sent in ((["expired"], 2), ([], 3)):  # both days
        await shop.kit.schedules.run("morning", due=shop.offers["Send now"].body["due"])
        await shop.kit.run()
        assert (await shop.words(), len(shop.sent)) == (left, sent)


@in_shop
async def test_acknowledged_dead_jobs_stay_quiet_until_another_dies(shop):
    async def die():
        job = await shop.store.enqueue("push", Job("push", {"is_broken": True}, attempts_max=1))
        await shop.kit.advance(seconds=1)
        return job

    first = await die()
    seen = await shop.found()
    await die()
    await shop.problems.acknowledge(seen)
    assert await shop.words() == ["dead"]  # the second was not seen
    await shop.problems.acknowledge(await shop.found())
    await shop.store.delete(first)
    await shop.kit.advance(days=2)
    assert await shop.words() == []
    await die()  # as many as were acknowledged
    assert await shop.words() == ["dead"]


@in_shop
async def test_the_acknowledgement_of_an_ongoing_problem_expires(shop):
    await shop.store.pause("push")
    await shop.store.enqueue("push", Job("push"))
    for duration, hours in ((None, 24), (timedelta(hours=2), 2)):
        await shop.problems.acknowledge(await shop.found(), duration=duration)
        await shop.kit.advance(hours=hours - 1)
        assert await shop.words() == []
        await shop.kit.advance(hours=1)
        assert await shop.words() == ["waiting"]
    for problems, options in (
        ([warning(Subject("member", "n1"), "is slow")], {}),
        (await shop.found(), {"duration": 0}),
        (await shop.found(), {"reason": "x" * 501}),
    ):
        with pytest.raises(Misuse):
            await shop.problems.acknowledge(problems, **options)


@in_shop
async def test_a_gate_is_healthy_while_it_fills_but_not_when_it_stalls_or_is_held_open(shop):
    filling = AnyOf((QueueSize("push", 100), Waited("push", duration=timedelta(days=3))))
    await shop.gates.set(Gate("batch", filling, "push", "empty"))
    await shop.store.enqueue("push", Job("push", created_unix_ms=shop.kit.now_unix_ms))
    await shop.kit.advance(days=2)
    assert await shop.words() == []
    await shop.gates.set(Gate("batch", Signal("go"), "push", "empty"))
    await shop.kit.advance(hours=23)
    assert await shop.words() == []
    await shop.kit.advance(hours=2)
    assert await shop.words() == ["stalled"]
    await shop.gates.open("batch")
    assert await shop.words() == ["held_open"]  # its job has not waited for a worker
    await shop.gates.shut("batch")
    assert await shop.words() == []


def test_the_stored_records_stay_readable():
    records = (Acknowledgement("ann", 9, (2, 7), "known"), Interval(7, Cause.DUE))
    lines = GOLDEN.read_bytes().splitlines()
    assert [msgspec.json.encode(each) for each in records] == lines


def test_concurrent_writes_count_an_expired_job_once():
    """A stopping worker writes its statistics while the periodic write may be under way."""

    async def write_twice():
        client = LocalCluster().client()
        places = Places()
        expiries = Expiries()
        expiries.add("mail", Job("push"), 7)

        async def commit(txns):
            await asyncio.sleep(0)
            return [(await client.txn(txn.compare, txn.ops)).succeeded for txn in txns]

        async def commit_with_late_reply(txns):
            successes = await commit(txns)
            for _ in range(50):
                await asyncio.sleep(0)
            return successes

        await asyncio.gather(
            expiries.write(client, places, commit_with_late_reply),
            expiries.write(client, places, commit),
        )
        (stored,) = (await client.get(places.last_expiries + b"mail")).kvs
        return Expired.decode(stored.value)

    assert asyncio.run(write_twice()).count == 1


def test_the_marks_of_successes_and_losses_stay_readable():
    at, run = Places(), RunInfo(7, 3, schedule="morning", cause="due")
    pushed = Job("push", headers={SCHEDULE_RULE: "{}", **run_headers(run)})
    marks = {at.last_done + b"push": msgspec.json.encode(LastSuccess(9, 2))}
    expiries = Expiries()

    async def make(moves):
        marks.update((op.key, op.value) for move in moves for op in move.ops)
        return [True] * len(moves)

    async def pause_and_snooze():
        client, timer = LocalCluster().client(), HandTimer()
        await pause_limit(client, at, "post", 60_000)
        (pause,) = (await client.get(at.pauses("post"), prefix=True)).kvs
        marks[at.pauses("post")] = pause.value
        writer = StatisticsWriter(client, timer, lambda: entry("w", "push"))
        writer.snoozed(JobId("mail", "5" + "0" * 20), Job("push", snoozes=9, started_unix_ms=1))
        await writer.write(at)
        marks.update(
            (kv.key, kv.value) for kv in (await client.get(at.statistics, prefix=True)).kvs
        )

    for job in (Job("push"), Job("push"), pushed):
        expiries.add("mail", job, 9)
    asyncio.run(expiries.write(LocalCluster().client(), at, make))
    keys, morning = SchedulePlaces(at), Schedule("morning", Job("push"), Cron("0 9 * * *"))
    missed: Any = record_miss_ops(keys, morning, 0, 48 * HOUR_MS)[-1]
    marks |= {missed.key: missed.value, keys.miss_requested("morning", 9 * HOUR_MS): b""}
    asyncio.run(pause_and_snooze())
    stored = GOLDEN.with_name("marks-level-3.txt").read_bytes().splitlines()
    assert [(b"%s %s" % each).strip() for each in marks.items()] == stored
