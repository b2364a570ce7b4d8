"""An attempt is a start, blame needs evidence, and checkpoints outlive their worker."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import LeaseRevoke
from coord.recipes.parts.claims import Claimer
from coord.recipes.parts.timer import WallTimer
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers import App, Context, Job, JobId, JobStore, Limit, LimitStore, Snooze, State
from coord.workers.gates.released import Release
from coord.workers.jobs.fleet.functions import wanted_by
from coord.workers.jobs.job import Attempt, decode_job
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.transitions import announce_left, leave, revoke
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.testing.kit_functions import KitFunctions
from coord.workers.worker.children.child_pool import RunTimes
from coord.workers.worker.claiming import losses
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.running import claim_records, isolation
from coord.workers.worker.running.isolation import Suspects
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.worker import Worker
from simulation.jobs.job_rules import JobRules
from simulation.jobs.loss_rules import LossRules


class _Short(RunTimes):
    def is_short(self, name: str) -> bool:
        return True

    def ahead(self, slots: int) -> int:
        return 50


class Shop:
    """Its jobs note their starts, and wait until `go` is set."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.app, self.go, self.cluster = App(), asyncio.Event(), cluster
        self.starts: asyncio.Queue[tuple[str, int, object]] = asyncio.Queue()
        self.store = JobStore(cluster.client())

        @self.app.job(restartable=True)
        async def work(ctx: Context, name: str) -> None:
            self.starts.put_nowait((name, ctx.attempt, ctx.position))
            if name == "export":
                ctx.checkpoint(900)
            if name == "refused" and not ctx.job.snoozes:
                raise Snooze(after=3600, pause="api")
            await self.go.wait()

    async def enqueue(self, name: str, queue: str = "default", **options: Any) -> JobId:
        return await self.store.enqueue(queue, Job("work", {"name": name}, **options))

    async def started(self) -> list[tuple[str, int, object]]:
        await settle(400)
        return [self.starts.get_nowait() for _ in range(self.starts.qsize())]

    def breaches(self, starts: dict[str, int]) -> list[str]:
        jobs, rules = JobRules(self.store.places), LossRules(self.store.places)
        for events in self.cluster.store.events(1, self.cluster.store.revision):
            jobs.feed(events)
            rules.feed(events)
        return rules.verify(jobs.jobs, starts)

    @asynccontextmanager
    async def doomed(
        self, slots: int, *, short: bool = False, **more: Any
    ) -> AsyncIterator[Worker]:
        """Run a worker whose lease ends, without a last word, at the end of the block."""
        crew, timer = PoolSettings("inline:app", slots), WallTimer()
        pool = InlineChildPool(crew, timer, KitFunctions(self.app, timer), None)
        worker = Worker(self.cluster.client(), WorkerSettings("w", crew, **more), timer, crew=pool)
        worker._pace = _Short() if short else worker._pace
        running = asyncio.create_task(worker.run())
        try:
            async with asyncio.timeout(15):
                yield worker
        finally:
            for session in self.cluster.sessions:
                self.cluster.write(LeaseRevoke(session.lease))
            running.cancel()
            with suppress(asyncio.CancelledError):
                await running

    async def lose(self, *, is_old: bool = False, is_left: bool = False) -> None:
        """Claim the first job as a worker that is lost before it starts it."""
        client, places = self.store.client, self.store.places
        async with client.session() as session:
            if not is_old:  # as any worker since 0.5.0
                await losses.mark_recording(client, places)
            at = places.queue("default")
            place = at.parked if is_left else at.ready
            await Claimer(client, session, place, at.held_by("gone")).try_claim()


@in_loop
async def test_only_the_jobs_that_had_begun_are_dead_in_doubt(cluster: LocalCluster) -> None:
    shop = Shop(cluster)
    jobs = [await shop.enqueue(str(number), attempts_max=1) for number in range(20)]
    async with shop.doomed(2, short=True):
        assert len(await shop.started()) == 2
        held = await shop.store.client.get(shop.store.places.queue("default").held, prefix=True)
        assert held.count > 2
    shop.go.set()
    async with shop.doomed(2):
        outcomes = [await shop.store.wait(job) for job in jobs]
    assert [each.state for each in outcomes] == [State.DEAD] * 2 + [State.DONE] * 18
    assert {each.attempt for each in outcomes} == {1}
    assert "may have run" in outcomes[0].cause
    assert len(await shop.started()) == 18


@pytest.mark.parametrize("is_parked", [False, True])
@pytest.mark.parametrize(
    ("is_old", "attempts_max", "state"),
    [(False, 1, State.DONE), (True, 1, State.DEAD), (False, 5, State.DONE), (True, 5, State.DONE)],
)
@in_loop
async def test_a_lost_claim_is_free_unless_a_single_attempt_may_have_begun_without_a_record(
    cluster: LocalCluster, is_old: bool, attempts_max: int, state: State, is_parked: bool
) -> None:
    shop = Shop(cluster)
    job = await shop.enqueue("a", attempts_max=attempts_max)
    client, places = shop.store.client, shop.store.places
    await shop.lose(is_old=is_old)
    if is_parked:
        (kv,) = (await client.get(places.queue("default").ready, prefix=True)).kvs
        stored = decode_job(kv.value)
        assert stored
        move = revoke(places, job, kv, stored, ("db",))
        await client.txn(move.compare, move.ops)
    shop.go.set()
    async with shop.doomed(1):
        outcome = await shop.store.wait(job)
    assert (outcome.state, outcome.attempt) == (state, 1)
    assert len(await shop.started()) == (state is State.DONE)


@pytest.mark.parametrize("attempts_max", [1, 5])
@in_loop
async def test_a_job_that_is_lost_before_its_start_and_then_parked_still_passes_its_gate(
    cluster: LocalCluster, attempts_max: int
) -> None:
    shop = Shop(cluster)
    job = await shop.enqueue("a", attempts_max=attempts_max)
    client, places = shop.store.client, shop.store.places

    async def waiting(place: bytes) -> tuple[KeyValue, Job]:
        (kv,) = (await client.get(place, prefix=True)).kvs
        return kv, decode_job(kv.value) or Job("")

    at, release = places.queue("default"), Release(returned=True)
    assert not release.covers(*await waiting(at.ready))
    await shop.lose()
    move = revoke(places, job, *await waiting(at.ready), ("db",))
    await client.txn(move.compare, move.ops)
    assert release.covers(*await waiting(at.parked))


@pytest.mark.parametrize("times", [1, 2])
@in_loop
async def test_a_job_that_was_left_to_other_workers_loses_no_attempt_before_its_start(
    cluster: LocalCluster, times: int
) -> None:
    shop = Shop(cluster)
    job = await shop.enqueue("a", attempts_max=1)
    client, places = shop.store.client, shop.store.places
    at, item = places.queue("default"), job.item.encode()
    async with client.session() as session:
        await client.txn(
            success=[ops.claim(at.ready + item, at.held_by("old") + item, session.lease)]
        )
        (kv,) = (await client.get(at.held, prefix=True)).kvs
        stored = decode_job(kv.value)
        assert stored
        wanted = wanted_by(stored, (), "")
        move = leave(places, job, stored, "old", kv.create_revision, 1, wanted.kind, 0)
        await client.txn(move.compare, [*move.ops, *announce_left(places, [("default", wanted)])])
    for _ in range(times):
        await shop.lose(is_left=True)
    shop.go.set()
    async with shop.doomed(1):
        outcome = await shop.store.wait(job)
    assert (outcome.state, outcome.attempt) == (State.DONE, 1)


@pytest.mark.parametrize("is_recorded", [True, False])
@in_loop
async def test_the_rules_notice_a_single_attempt_that_runs_again(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch, is_recorded: bool
) -> None:
    if not is_recorded:
        monkeypatch.setattr(claim_records, "_encode_claim", lambda held, job: held.kv.value)
    shop = Shop(cluster)
    job = await shop.enqueue("a", attempts_max=1)
    async with shop.doomed(1):
        starts = await shop.started()
    shop.go.set()
    async with shop.doomed(1):
        await shop.store.wait(job)
    wrong = shop.breaches({job: len(starts + await shop.started())})
    assert any("ran again" in each for each in wrong) is not is_recorded


@in_loop
async def test_jobs_that_were_lost_together_twice_run_apart(cluster: LocalCluster) -> None:
    shop = Shop(cluster)
    poison, *healthy = [await shop.enqueue(name, attempts_max=2) for name in "pabc"]
    for _ in range(2):  # the first loss delays nobody
        async with shop.doomed(4):
            assert len(await shop.started()) == 4
    async with shop.doomed(4):
        assert await shop.started() == [("p", 2, None)]
        await shop.enqueue("new")
        assert await shop.started() == [("new", 1, None)]  # those that wait take no slot
    shop.go.set()
    async with shop.doomed(4):
        assert (await shop.store.wait(poison)).state is State.DEAD
        assert {(await shop.store.wait(job)).state for job in healthy} == {State.DONE}


@pytest.mark.parametrize("is_kept_apart", [True, False])
@in_loop
async def test_the_rules_notice_suspects_that_die_together(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch, is_kept_apart: bool
) -> None:
    if not is_kept_apart:
        monkeypatch.setattr(Suspects, "admit", lambda self, held, slots: True)
        monkeypatch.setattr(Suspects, "is_apart", lambda self, held: True)
    shop = Shop(cluster)
    first, _ = [await shop.enqueue(name, attempts_max=2, crashes=1) for name in "ab"]
    for _ in range(2):
        async with shop.doomed(4):
            await shop.started()
    async with shop.doomed(4):
        assert (await shop.store.wait(first)).state is State.DEAD
    assert any("did not run apart" in each for each in shop.breaches({})) is not is_kept_apart


@in_loop
async def test_a_short_job_with_two_attempts_is_dead_after_its_fourth_loss(
    cluster: LocalCluster,
) -> None:
    shop = Shop(cluster)
    job = await shop.enqueue("a", attempts_max=2)
    for attempt in (1, 1, 2, 2):  # its first start has no record, and the third has company
        async with shop.doomed(4, short=True):
            assert await shop.started() == [("a", attempt, None)]
    async with shop.doomed(4):
        outcome = await shop.store.wait(job)
    assert (outcome.state, outcome.attempt) == (State.DEAD, 2)
    assert outcome.cause.startswith("its worker was lost 3 times")
    assert not shop.breaches({job: 4})


@in_loop
async def test_lost_workers_lower_the_attempt_limit_of_a_job_with_retry_for(
    cluster: LocalCluster,
) -> None:
    shop = Shop(cluster)
    job = await shop.enqueue("a", attempts_max=17, retry_for_ms=3_600_000)
    for attempt in (1, 2):
        async with shop.doomed(4):
            assert await shop.started() == [("a", attempt, None)]
    found = await shop.store.find(job)
    assert found
    assert found.job
    assert found.job.attempts_max == 5


@in_loop
async def test_a_last_attempt_that_is_lost_in_company_is_repeated(cluster: LocalCluster) -> None:
    shop = Shop(cluster)
    job = await shop.enqueue("a", attempts_max=3, tries=2)
    for _ in range(3):
        async with shop.doomed(4):
            assert await shop.started() == [("a", 3, None)]
    async with shop.doomed(4):
        outcome = await shop.store.wait(job)
    assert (outcome.state, outcome.attempt) == (State.DEAD, 3)


@in_loop
async def test_lost_jobs_with_attempts_to_spare_all_start_at_once(cluster: LocalCluster) -> None:
    shop = Shop(cluster)
    for name in "abc":
        await shop.enqueue(name)
    for attempt in (1, 2, 3, 4):
        async with shop.doomed(4):
            assert await shop.started() == [(name, attempt, None) for name in "abc"]


@in_loop
async def test_a_suspect_that_has_to_wait_is_not_held_and_keeps_its_attempt(
    cluster: LocalCluster,
) -> None:
    shop = Shop(cluster)
    await shop.enqueue("last", attempts_max=2, crashes=1)
    other = await shop.enqueue("other")
    async with shop.doomed(4):
        await shop.started()
    later = shop.store.places.queue("default").later
    async with shop.store.client.watch(later, prefix=True) as watch, shop.doomed(4):
        await anext(watch)
        assert await shop.started() == [("last", 2, None)]
        shop.go.set()
        assert (await shop.store.wait(other)).attempt == 2


@in_loop
async def test_only_a_single_attempt_waits_and_only_for_a_job_that_has_crashed_twice(
    cluster: LocalCluster,
) -> None:
    shop = Shop(cluster)
    await shop.enqueue("once", crashes=1, tries=1)
    await shop.enqueue("first", attempts_max=1)
    later = shop.store.places.queue("default").later
    async with shop.store.client.watch(later, prefix=True) as watch, shop.doomed(5):
        assert await shop.started() == [("once", 2, None), ("first", 1, None)]
        await shop.enqueue("twice", crashes=2, tries=2)
        single = await shop.enqueue("second", attempts_max=1)
        await shop.enqueue("healthy")
        await anext(watch)
        assert await shop.started() == [("healthy", 1, None)]
        shop.go.set()
        assert (await shop.store.wait(single)).attempt == 1
        assert await shop.started() == [("twice", 3, None), ("second", 1, None)]


@in_loop
async def test_a_suspect_and_single_attempts_do_not_wait_for_each_other_for_long(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(isolation, "SEPARATION_S", 0.05)
    shop = Shop(cluster)
    async with shop.doomed(3):
        for name, options in (
            ("long", {"attempts_max": 1}),
            ("twice", {"crashes": 2, "tries": 2}),
            ("next", {"attempts_max": 1}),
        ):
            await shop.enqueue(name, **options)  # type: ignore[arg-type]
            assert (await shop.starts.get())[0] == name


@in_loop
async def test_a_suspect_that_waits_for_a_single_attempt_is_not_shown_as_running(
    cluster: LocalCluster,
) -> None:
    shop = Shop(cluster)
    await shop.enqueue("single", attempts_max=1)
    later = shop.store.places.queue("default").later
    async with shop.store.client.watch(later, prefix=True) as watch, shop.doomed(3):
        assert await shop.started() == [("single", 1, None)]
        suspect = await shop.enqueue("twice", crashes=2, tries=2)
        await anext(watch)
        shop.go.set()
        assert (await shop.store.wait(suspect)).attempt == 3


def test_a_suspect_that_has_gone_elsewhere_keeps_no_single_attempt_out() -> None:
    kv, single = KeyValue(b"k", b"", 1, 1, 1, 1, 1), Job("f", attempts_max=1)
    running, suspect, other = (
        HeldJob(JobId("q", str(number)), kv, job, 1)
        for number, job in enumerate((single, Job("f", crashes=2), single))
    )
    separation = isolation.SuspectSeparation()
    assert separation.admit(running, 0)
    assert not separation.admit(suspect, 1)
    assert not separation.admit(other, 2)
    assert separation.admit(other, 1 + isolation.RETURN_S)
    assert not separation.admit(suspect, isolation.SEPARATION_S)
    assert separation.admit(suspect, 1 + isolation.SEPARATION_S)


@pytest.mark.parametrize(
    ("attempt", "spared", "admitted"), [(4, 0, 40), (5, 0, 8), (5, 1, 1), (5, 9, 1)]
)
def test_a_wide_worker_narrows_its_suspects_with_each_crash_of_a_last_attempt(
    attempt: int, spared: int, admitted: int
) -> None:
    suspects, kv = Suspects(), KeyValue(b"k", b"", 1, 1, 1, 1, 1)
    history = (Attempt(5, attempts.LOST_IN_COMPANY),) * spared
    job = Job("f", crashes=attempt - 1 + spared, history=history)
    suspects.waiting += (HeldJob(JobId("q", "1"), kv, job, attempt) for _ in range(40))
    first, *others = suspects.admit_waiting(64)
    assert (1 + len(others), suspects.is_apart(first)) == (admitted, admitted == 1)
    suspects.forget(first)
    assert len(list(suspects.admit_waiting(64))) == (admitted < 40)


@in_loop
async def test_a_checkpoint_and_the_start_of_a_long_job_outlive_the_worker(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(claim_records, "SCAN_S", 0.01)
    shop = Shop(cluster)
    await shop.enqueue("export")
    held = shop.store.places.queue("default").held
    async with shop.store.client.watch(held, prefix=True) as watch, shop.doomed(1, short=True):
        async for batch in watch:
            if any(b'"position"' in event.kv.value for event in batch.events):
                break
    async with shop.doomed(1):
        assert await shop.started() == [("export", 1, None), ("export", 2, 900)]


@in_loop
async def test_a_queue_takes_only_its_own_slots(cluster: LocalCluster) -> None:
    shop = Shop(cluster)
    jobs = [await shop.enqueue(queue, queue) for queue in ("heavy", "light") for _ in range(5)]
    async with shop.doomed(4, queues=("heavy", "light"), queue_slots={"heavy": 1}):
        assert sorted(name for name, _, _ in await shop.started()) == ["heavy", *["light"] * 3]
        shop.go.set()
        assert {(await shop.store.wait(job)).state for job in jobs} == {State.DONE}


@in_loop
async def test_a_slot_is_kept_for_the_successor_of_an_urgent_job(cluster: LocalCluster) -> None:
    shop = Shop(cluster)
    await LimitStore(shop.store.client).set("one", Limit(concurrency=1))
    bulk = [await shop.enqueue("bulk", "bulk") for _ in range(5)]
    async with shop.doomed(1, queues=("urgent", "bulk")):
        await shop.started()
        for _ in range(4):
            await shop.enqueue("urgent", "urgent", limits=("one",))
        await settle(400)
        shop.go.set()
        await shop.store.wait(bulk[-1])
        assert [name for name, _, _ in await shop.started()] == ["urgent"] * 4 + ["bulk"] * 4


@in_loop
async def test_a_job_pauses_its_limit(cluster: LocalCluster) -> None:
    shop, limits = Shop(cluster), LimitStore(cluster.client())
    await limits.set("api", Limit(concurrency=1))
    for name in ("refused", "next"):
        await shop.enqueue(name, limits=("api",))
    async with shop.doomed(2):
        assert await shop.started() == [("refused", 1, None)]
        assert (await limits.show("api")).is_paused
        cluster.advance(by=3601)
        assert await shop.started() == [("next", 1, None)]


@in_loop
async def test_the_stored_forms_are_those_of_the_golden_file(cluster: LocalCluster) -> None:
    golden = json.loads((Path(__file__).parents[2] / "golden/losses-1.json").read_text())
    job = Job(
        "f", tries=-1, started_claim=2, started_in_company=True, lost_at=(7,), was_lost=True,
        crashes=1, costs={"gpu": 8},
    )  # fmt: skip
    for name, value in (("job", job), ("limit", Limit(concurrency=24, cost="gigabytes"))):
        assert msgspec.json.decode(golden[name], type=type(value)) == value
        assert msgspec.json.encode(value).decode() == golden[name]
    shop = Shop(cluster)
    await shop.lose()
    (mark,) = (await shop.store.client.get(shop.store.places.features, prefix=True)).kvs
    assert mark.key.decode() == golden["recording"]
    await shop.store.client.put(golden["tombstone"] + "1")
    async with shop.doomed(1):
        await shop.started()
        assert not (await shop.store.client.get(golden["tombstone"], prefix=True)).kvs


@pytest.mark.parametrize("was_lost", [False, True])
@in_loop
async def test_an_expired_job_says_whether_a_lost_worker_may_have_begun_it(
    cluster: LocalCluster, was_lost: bool
) -> None:
    shop = Shop(cluster)
    job = await shop.enqueue("push", expires_unix_ms=WallTimer().now_unix_ms() - 1)
    if was_lost:
        await shop.lose()
    async with shop.doomed(1):
        outcome = await shop.store.wait(job)
    assert outcome.state is State.EXPIRED
    assert ("may have begun" in outcome.cause) is was_lost


@in_loop
async def test_a_pool_gives_up_the_jobs_of_all_its_inline_children() -> None:
    app, timer = App(), WallTimer()
    pool = InlineChildPool(PoolSettings("inline:app", 2), timer, KitFunctions(app, timer), None)
    pool._stopping = True  # no child takes the place of one that has ended
    for run in range(2):
        await pool._start_child(concurrent=True)
        pool._children[-1].assigned[run] = Mock()
    async with asyncio.timeout(10):
        assert len(await pool.terminate("the worker was stopped")) == 2
    assert not pool._children
