"""Each row of the table of crashes, with a real worker whose lease ends at a chosen write."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from random import Random
from typing import Any, TypeVar
from unittest.mock import AsyncMock, patch

import pytest

from coord.errors import ErrorCode, MaybeDone
from coord.protocol.requests import LeaseRevoke, Put, Txn, WriteOp
from coord.recipes.mirror import Mirror
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle
from coord.workers import AsyncFlow, Job, JobStore, NoRetry, State
from coord.workers.flows.records import Status, decode_record
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.operations import bulk_enqueue
from coord.workers.testing.hand_timer import HandTimer
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.testing.kit_functions import KitFunctions
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker
from tests.violations import guaranteed
from tests.waiting import TIMEOUT_S
from tests.workers.flows.both import Shop, do

R = TypeVar("R")
Hook = Callable[[Callable[[], Any]], Any]


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    for pause in ("worker.children.child_pool.RESTART_S", "worker.worker.RETRY_S"):
        monkeypatch.setattr(f"coord.workers.{pause}", 0.001)


def puts(op: object) -> Iterator[bytes]:
    """Yield the keys that are written, except for the records of steps that have only begun."""
    if isinstance(op, Put):
        record = decode_record(op.value)
        if record is None or record.status is not Status.RUNNING:
            yield op.key
    elif isinstance(op, Txn):
        for each in op.success:
            yield from puts(each)


class World(LocalClient):
    """The client of a worker; a hook decides what becomes of the next write of a key."""

    def __init__(self, shop: Shop) -> None:
        super().__init__(LocalCluster())
        self.shop, self.timer = shop, HandTimer()
        self.store = JobStore(self.cluster.client(), timer=self.timer)
        self.hooks: list[tuple[bytes, Hook]] = []
        self.crashes = 0

    def _write(self, op: WriteOp, kind: type[R]) -> R:
        write = super()._write
        if self.hooks and any(self.hooks[0][0] in key for key in puts(op)):
            return self.hooks.pop(0)[1](lambda: write(op, kind))  # type: ignore[no-any-return]
        return write(op, kind)

    def end_lease(self) -> None:
        for session in self.cluster.sessions:
            self.cluster.write(LeaseRevoke(session.lease))

    def crash(self) -> Any:
        self.crashes += 1
        self.end_lease()
        self.cluster.notice_lost_sessions()
        raise MaybeDone("crashed", ErrorCode.LOST_ANSWER)

    def crash_before(self, key: bytes) -> None:
        self.hooks.append((key, lambda write: self.crash()))

    def crash_after(self, key: bytes) -> None:
        self.hooks.append((key, lambda write: write() and self.crash()))

    @asynccontextmanager
    async def working(self, name: str = "w") -> AsyncIterator[None]:
        crew = PoolSettings("inline:app", slots=8)
        pool = InlineChildPool(crew, self.timer, KitFunctions(self.shop.app, self.timer), None)
        # The end of its lease stands for its death, so it regains no job.
        settings = WorkerSettings(name, crew)
        worker = Worker(self, settings, self.timer, crew=pool, draw=lambda: 0.0)
        running = asyncio.create_task(worker.run())
        self.worker, self.running, self.pool = worker, running, pool
        try:
            async with asyncio.timeout(TIMEOUT_S):
                with patch("coord.workers.worker.session.reclaim", AsyncMock(return_value={})):
                    yield
        finally:
            worker.shutdown.request(Urgency.NOW)
            await running

    async def start(self, body: Any, **options: Any) -> JobId:
        new = self.shop.durable(body, **options).call().new_job(self.timer.now_unix_ms())
        return await self.store.enqueue(new.queue, new.job)

    async def run(self, body: Any) -> JobOutcome:
        job_id = await self.start(body)
        async with self.working():
            outcome = await self.store.wait(job_id)
        assert not self.hooks
        return outcome

    async def asleep(self, job_id: JobId) -> Job:
        key = self.store.places.queue(job_id.queue).later + job_id.item.encode()
        async with Mirror(self.store.client, key) as later:
            while not later.keys:
                await later.change()
        found = await self.store.find(job_id)
        assert found is not None
        assert found.job is not None
        return found.job


def three_steps(shop: Shop, keys: list[str] | None = None) -> Any:
    def work(flow: Any, name: str) -> str:
        shop.note(name)
        (keys if keys is not None else []).append(flow.key)
        return name

    async def order(flow: Any) -> str:
        return "".join([await do(flow.step(work, flow, name)) for name in "abc"])

    return order


@in_loop
async def test_a_job_that_was_enqueued_runs_although_its_first_worker_is_lost(shop: Shop) -> None:
    world = World(shop)
    job_id = await world.start(three_steps(shop))
    at, lost = world.store.places.queue("default"), await world.session()
    await world.claim(at.ready, at.held_by("lost"), lost.lease)
    await lost.close()
    async with world.working():
        assert (await world.store.wait(job_id)).state is State.DONE
    assert shop.effects == list("abc")


@in_loop
async def test_a_step_without_its_record_runs_again_with_the_same_key(shop: Shop) -> None:
    world, keys = World(shop), list[str]()
    world.crash_before(b"/work#2")
    assert bytes((await world.run(three_steps(shop, keys))).result) == b'"abc"'
    assert shop.effects == list("abbc")
    assert keys[1] == keys[2]
    assert len(set(keys)) == 3


@in_loop
async def test_a_record_whose_answer_is_lost_is_not_repeated(shop: Shop) -> None:
    world = World(shop)

    def lose_answer(write: Any) -> None:
        write()
        raise MaybeDone("lost", ErrorCode.LOST_ANSWER)

    world.hooks.append((b"/work#2", lose_answer))
    assert (await world.run(three_steps(shop))).history == ()
    assert shop.effects == list("abc")


@in_loop
async def test_recorded_steps_are_not_repeated_and_lost_attempts_do_not_add_up(shop: Shop) -> None:
    world = World(shop)

    async def order(flow: Any) -> None:
        for number in range(8):
            await do(flow.step(shop.note, number))

    for number in range(1, 8):
        world.crash_after(b"/note#%d" % number)
    assert (await world.run(order)).state is State.DONE
    assert (shop.effects, world.crashes) == (list(range(8)), 7)


@in_loop
async def test_a_frozen_worker_writes_nothing_and_starts_no_further_step(shop: Shop) -> None:
    world, frozen = World(shop), asyncio.Event()

    def freeze(write: Any) -> Any:
        world.end_lease()  # which the worker does not notice
        frozen.set()
        return write()

    world.hooks.append((b"/work#2", freeze))
    job_id = await world.start(three_steps(shop))
    async with world.working():
        await frozen.wait()
        records = await world.get(world.store.places.flows, prefix=True)
        stored = filter(None, (decode_record(kv.value) for kv in records.kvs))
        assert [each.status for each in stored] == [Status.DONE, Status.RUNNING]
        await settle()
        world.cluster.notice_lost_sessions()
        await world.store.wait(job_id)
    assert shop.effects == list("abbc")


async def nap(flow: Any) -> None:
    await do(flow.sleep(seconds=10))


@in_loop
async def test_a_sleep_that_was_not_written_is_counted_from_the_repetition(shop: Shop) -> None:
    world = World(shop)
    start_unix_ms = world.timer.now_unix_ms()

    def crash_later(write: Any) -> None:
        world.timer.advance(3_000)
        world.crash()

    world.hooks.append((b"@sleep#1", crash_later))
    job_id = await world.start(nap)
    async with world.working():
        assert (await world.asleep(job_id)).due_unix_ms == start_unix_ms + 13_000


@pytest.mark.parametrize("crash", ["crash_before", "crash_after"])
@in_loop
async def test_a_sleeper_wakes_on_time_and_once_whoever_is_lost(shop: Shop, crash: str) -> None:
    world = World(shop)

    async def order(flow: Any) -> None:
        await nap(flow)
        await do(flow.step(shop.note, world.timer.now_unix_ms()))

    job_id = await world.start(order)
    async with world.working("first"):
        due_unix_ms = (await world.asleep(job_id)).due_unix_ms
    getattr(world, crash)(b"/ready/")
    async with world.working("second"):
        world.timer.advance(10_000)
        await world.store.wait(job_id)
    assert (shop.effects, world.crashes) == ([due_unix_ms], 1)


@pytest.mark.parametrize("crash", ["crash_before", "crash_after"])
@in_loop
async def test_a_signal_that_is_taken_is_in_its_record(shop: Shop, crash: str) -> None:
    world = World(shop)

    async def listen(flow: Any) -> Any:
        return [await do(flow.step(shop.note, await do(flow.wait("word")))) for _ in range(2)]

    job_id = await world.start(listen)
    await world.store.signal(job_id, "word", 1)
    await world.store.signal(job_id, "word", 2)
    getattr(world, crash)(b"@wait.word#1")
    async with world.working():
        await world.store.wait(job_id)
    assert (shop.effects, world.crashes) == ([1, 2], 1)


@pytest.mark.parametrize("what", ["signal", "cancel"])
@in_loop
async def test_a_signal_or_cancel_that_races_the_start_of_a_wait_is_not_missed(
    shop: Shop, what: str
) -> None:
    world = World(shop)

    async def listen(flow: Any) -> Any:
        return await do(flow.wait("word"))

    def come_first(write: Any) -> Any:
        coming = getattr(world.store, what)(job_id, "word")
        with pytest.raises(StopIteration):
            coming.send(None)  # the local store answers at once
        return write()

    job_id = await world.start(listen)
    world.hooks.append((b"/later/", come_first))
    async with world.working():
        outcome = await world.store.wait(job_id)
    assert outcome.state is (State.DONE if what == "signal" else State.CANCELLED)
    assert not world.hooks


@in_loop
async def test_a_crash_during_enqueue_many_enqueues_each_child_once(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bulk_enqueue, "TXN_OPS_MAX", 30)
    world = World(shop)

    @shop.app.job
    async def child(number: int) -> int:
        return number

    async def parent(flow: Any) -> Any:
        handles = await shop.enqueue_many(child.call(number) for number in range(40))
        return [each.result() for each in await shop.results(handles)] == list(range(40))

    world.crash_after(b"@enqueue.child#1/15/")
    assert bytes((await world.run(parent)).result) == b"true"
    assert (await world.store.counts("default"))[State.DONE] == 41


@in_loop
async def test_a_function_whose_ending_was_not_written_is_replayed(shop: Shop) -> None:
    world = World(shop)
    world.crash_before(b"/done/")
    assert bytes((await world.run(three_steps(shop))).result) == b'"abc"'
    assert "".join(shop.effects) in ("abc", "abcc")


@in_loop
async def test_undos_continue_after_a_crash(shop: Shop) -> None:
    world = World(shop)

    def refuse() -> None:
        raise NoRetry

    async def trip(flow: Any) -> None:
        for name in "abc":
            flow.undo(shop.note, name)
        await do(flow.step(refuse))

    world.hooks.append((b"@undoing", lambda write: write()))
    world.crash_after(b"@undo.note#3")
    world.crash_before(b"@undo.note#2")
    assert (await world.run(trip)).state is State.DEAD
    assert shop.effects == list("cbba")


@in_loop
async def test_a_function_that_loses_its_last_worker_can_be_undone(shop: Shop) -> None:
    world = World(shop)

    async def trip(flow: Any) -> None:
        for name in "abc":
            flow.undo(shop.note, f"undo {name}")
            await do(flow.step(shop.note, name))

    world.crash_before(b"/note#2")
    job_id = await world.start(trip, max_attempts=1)
    async with world.working():
        outcome = await world.store.wait(job_id)
        assert (outcome.state, shop.effects) == (State.DEAD, ["a", "b"])
        assert f"coord job retry --undo {job_id}" in outcome.log
        await world.store.replay(job_id, undo=True)
        assert (await world.store.wait(job_id)).state is State.CANCELLED
    assert shop.effects == ["a", "b", "undo b", "undo a"]


@in_loop
async def test_the_journal_of_a_job_that_an_older_program_has_ended_is_deleted(shop: Shop) -> None:
    world = World(shop)
    ended, waiting = await world.start(nap), await world.start(nap, name="other")
    async with world.working("first"):
        await world.asleep(ended), await world.asleep(waiting)
    await world.delete(world.store.places.queue("default").later + ended.item.encode())
    async with world.working("second"), Mirror(world, world.store.places.flows) as flows:
        while len(flows.keys) > 1:
            await flows.change()
        assert [waiting.encode() in key for key in flows.keys] == [True]


async def tasks_killed_at_random(seed: int) -> None:
    """Check that tasks keep their steps apart, and that no recorded step runs again."""
    luck, shop = Random(seed), Shop(is_async=True)
    world = World(shop)

    async def work(flow: AsyncFlow, name: str) -> str:
        records = (await world.store.client.get(world.store.places.flows, prefix=True)).kvs
        shop.note((name, any(f"<{name}>".encode() in kv.value for kv in records)))
        await settle(luck.randrange(8))
        return f"<{name}>"

    async def chain(flow: AsyncFlow, name: str) -> str:
        await settle(luck.randrange(8))
        return "".join([await flow.step(work, flow, f"{name}{n}") for n in range(2)])

    @shop.app.job(max_attempts=100)
    async def tasks(flow: AsyncFlow) -> list[str]:
        found = list(await asyncio.gather(chain(flow, "a"), chain(flow, "b")))
        async with asyncio.timeout(TIMEOUT_S), asyncio.TaskGroup() as group:
            started = [group.create_task(chain(flow, name)) for name in "cd"]
        started += [asyncio.create_task(chain(flow, name)) for name in "ef"]
        first, _ = await asyncio.wait(started[2:], return_when=asyncio.FIRST_COMPLETED)
        winner = min(task.result() for task in first)[1]
        assert await flow.step(work, flow, f"won {winner}") == f"<won {winner}>"
        return [*found, *await asyncio.gather(*started)]

    for _ in range(30):
        hook = luck.choice((lambda write: world.crash(), lambda write: write() and world.crash()))
        world.hooks.append((b"/record/", hook if luck.random() < 0.25 else lambda write: write()))
    job_id = await world.store.enqueue("default", tasks.call().new_job(0).job)
    async with world.working():
        outcome = await world.store.wait(job_id)
    expected = ",".join(f'"<{name}0><{name}1>"' for name in "abcdef")
    assert bytes(outcome.result).decode() == f"[{expected}]", (seed, outcome.cause)
    assert not any(was_recorded for _, was_recorded in shop.effects), seed
    assert len({name for name, _ in shop.effects}) == 13, (seed, Counter(shop.effects))


_MANY_SEEDS = [pytest.param(range(n, 1_000, 20), marks=pytest.mark.campaign) for n in range(20)]


@pytest.mark.parametrize("seeds", [range(5), *_MANY_SEEDS])
@guaranteed()
def test_tasks_that_are_killed_at_random_repeat_no_recorded_step(seeds: range) -> None:
    for seed in seeds:
        asyncio.run(tasks_killed_at_random(seed))


@in_loop
async def test_a_worker_that_stops_hands_over_between_steps(shop: Shop) -> None:
    world = World(shop)

    def work(flow: Any, name: str) -> None:
        shop.note(name)
        if name == "a":
            loop.call_soon_threadsafe(world.worker.shutdown.request, Urgency.STOP)
            assert flow.stopping.wait(TIMEOUT_S)

    async def order(flow: Any) -> None:
        for name in "ab":
            await do(flow.step(work, flow, name))

    loop, job_id = asyncio.get_running_loop(), await world.start(order)
    async with world.working("first"):
        await world.running
    assert shop.effects == ["a"]
    async with world.working("second"):
        assert (await world.store.wait(job_id)).attempt == 1
    assert shop.effects == ["a", "b"]


async def last_children_end_together() -> None:
    """Check that a parent wakes whose last two children end in one transaction."""
    shop, go, both = Shop(is_async=True), asyncio.Event(), asyncio.Barrier(2)
    world = World(shop)

    @shop.app.job
    async def child(number: int) -> int:
        await go.wait()
        await both.wait()
        return number

    @shop.app.job
    async def parent(flow: AsyncFlow) -> int:
        handles = await shop.app.enqueue_many_async([child.call(1), child.call(2)])
        return sum([each.result() async for each in shop.app.results_async(handles)])

    job_id = await world.store.enqueue("default", parent.call().new_job(0).job)
    done = world.store.places.queue("default").done
    async with world.working(), world.store.client.watch(done, prefix=True) as watch:
        await world.asleep(job_id)
        go.set()
        first, second = (await anext(aiter(watch))).events[:2]
        assert first.kv.mod_revision == second.kv.mod_revision
        assert bytes((await world.store.wait(job_id)).result) == b"3"


@pytest.mark.parametrize(
    "times", [3, *(pytest.param(20, marks=pytest.mark.campaign) for _ in range(50))]
)
def test_a_parent_wakes_whose_last_children_end_in_one_transaction(times: int) -> None:
    for _ in range(times):
        asyncio.run(last_children_end_together())
