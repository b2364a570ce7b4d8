"""Declared gates open and shut by the store's own events, without anybody waiting on them."""

import asyncio
import json
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Literal

import pytest

from coord.client.ops import Text
from coord.errors import Misuse
from coord.protocol.requests import Compact
from coord.recipes.errors import Contended
from coord.testing.local import LocalClient, LocalCluster, LocalWatch, in_loop, settle
from coord.workers import Quota, QuotaStore
from coord.workers.errors import UnknownGate
from coord.workers.gates import chore
from coord.workers.gates.chore import GateChore
from coord.workers.gates.conditions import (
    AllOf,
    AnyOf,
    Condition,
    JobExists,
    QueueSize,
    Signal,
    Time,
)
from coord.workers.gates.evaluation import read_gate
from coord.workers.gates.gate import Gate, GateState, decode
from coord.workers.gates.store import GateStore
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.operations import bulk_enqueue
from coord.workers.jobs.operations.filling import (
    MARK_MS,
    RENEW_MS,
    TURN_WAIT_MS,
    CallKeys,
    CallMarks,
    FillStatus,
    read_filling,
)
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.testing.hand_timer import START_UNIX_MS, HandTimer
from simulation.jobs.harness.hand_worker import HandWorker
from simulation.jobs.harness.steward_term import new_term

GOLDEN = Path(__file__).parents[2] / "golden" / "filling-1.json"


class _World:
    def __init__(self) -> None:
        self.cluster = LocalCluster()
        self.timer = HandTimer()
        self.gates = GateStore(self.cluster.client(), Places(), self.timer)
        self.jobs = JobStore(self.cluster.client(), Places(), self.timer)

    async def worker(self) -> HandWorker:
        session = await self.cluster.client().session(ttl=1000)
        return HandWorker(self.cluster.client(), session.lease)

    async def put(self, queue: str, count: int = 1) -> JobId:
        for _ in range(count):
            made = await self.jobs.enqueue(queue, Job("f"))
        await settle()
        return made

    async def is_open(self, name: str) -> bool:
        await settle()
        return (await self.gates.explain(name)).state.is_open

    async def count_shut(self) -> int:
        keys = (await self.cluster.client().get(b"coord/queue/", prefix=True)).kvs
        return sum(b"/shut/gate-" in kv.key for kv in keys)

    @asynccontextmanager
    async def steward(self) -> AsyncIterator[asyncio.Task[None]]:
        client = self.cluster.client()
        tenure = await new_term(client, Places())
        running = asyncio.create_task(GateChore(self.timer).run(tenure))
        await settle()
        try:
            yield running
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)


@in_loop
async def test_a_gate_on_a_queue_opens_when_enough_jobs_are_ready_and_stays_open() -> None:
    world = _World()
    async with world.steward():
        await world.gates.set(Gate("g", QueueSize("q", 3), queue="q"))
        worker = await world.worker()
        await world.put("q", 2)
        assert await worker.take("q") == []
        await world.put("q")
        assert len(await worker.take("q")) == 3
        await world.put("q")
        assert len(await worker.take("q")) == 1
        assert [note.what for note in await world.gates.history("g")] == ["set", "opened"]


@in_loop
async def test_a_gate_that_lets_batches_through_shuts_once_its_queue_is_empty() -> None:
    world = _World()
    async with world.steward():
        await world.gates.set(Gate("g", QueueSize("q", 2), queue="q", rearm="empty"))
        worker = await world.worker()
        for _ in range(3):
            await world.put("q", 2)
            assert len(await worker.take("q")) == 2
            await settle()
            await world.put("q")
            assert await worker.take("q") == []
            await world.put("q")
            assert len(await worker.take("q")) == 2
            await settle()
        assert (await world.gates.explain("g")).state.openings == 6


@in_loop
async def test_a_signal_is_used_up_by_the_batch_it_let_through() -> None:
    world = _World()
    async with world.steward():
        await world.gates.set(Gate("g", Signal("go"), queue="q", rearm="empty"))
        worker = await world.worker()
        await world.gates.signal("g", "go", "tested", by="ann")
        assert not await world.is_open("g")  # nothing is there to let through
        await world.put("q")
        assert len(await worker.take("q")) == 1
        assert not await world.is_open("g")
        assert not (await world.gates.explain("g")).verdict.holds


@in_loop
async def test_a_job_and_its_signal_that_come_while_the_gate_opens_are_not_parted(monkeypatch):
    world, late = _World(), list[JobId]()

    async def overtaken(*arguments, **options):
        reading = await read_gate(*arguments, **options)
        if reading.verdict.holds and reading.ready and not late:
            late.append(await world.jobs.enqueue("q", Job("f")))
            await world.gates.signal("g", "go")
        return reading

    monkeypatch.setattr(chore, "read_gate", overtaken)
    async with world.steward():
        await world.gates.set(Gate("g", Signal("go"), queue="q", rearm="empty"))
        worker = await world.worker()
        await world.put("q")
        await world.gates.signal("g", "go")
        await settle()
        taken = await worker.take("q")
        await settle()
        assert len(taken + await worker.take("q")) == 2


@in_loop
async def test_a_gate_may_shut_as_soon_as_its_condition_fails() -> None:
    world = _World()
    async with world.steward():
        await world.gates.set(Gate("g", QueueSize("q", 2, "ready"), rearm="unmet"))
        worker = await world.worker()
        await world.put("q", 2)
        assert await world.is_open("g")
        await worker.take("q", limit=1)
        assert not await world.is_open("g")


@in_loop
async def test_a_gate_for_a_job_shuts_also_when_no_ending_of_it_is_stored() -> None:
    world = _World()
    async with world.steward():
        made = await world.jobs.enqueue("q", Job("f", result_ttl_ms=0))
        await world.gates.set(Gate("g", JobExists(str(made)), rearm="unmet"))
        worker = await world.worker()
        (held,) = await worker.take("q")
        assert await world.is_open("g")
        await worker.complete(held)
        assert not await world.is_open("g")


@in_loop
async def test_a_gate_opens_when_a_job_ends_or_at_a_time() -> None:
    world = _World()
    async with world.steward():
        made = await world.put("other")
        soon = START_UNIX_MS + 1_000
        both: Condition = AllOf((JobExists(str(made), ended=True), Time(soon)))
        await world.gates.set(Gate("both", both))
        await world.gates.set(Gate("there", JobExists(str(made))))
        await world.gates.set(Gate("late", AnyOf((Time(soon), Time(soon + 1)))))
        assert await world.is_open("there")
        worker = await world.worker()
        (held,) = await worker.take("other")
        await worker.complete(held)
        assert not await world.is_open("both")
        world.timer.advance(1_000)
        assert await world.is_open("both")
        assert await world.is_open("late")


@in_loop
async def test_a_manually_opened_gate_stays_open_until_manually_closed() -> None:
    world = _World()
    async with world.steward():
        await world.gates.set(Gate("g", QueueSize("q", 2), queue="q", rearm="unmet"))
        await world.gates.open("g", by="ann")
        assert await world.is_open("g")
        assert await world.count_shut() == 0
        await world.gates.shut("g")
        assert not await world.is_open("g")
        assert await world.count_shut() == 1
        assert (await world.gates.history("g"))[1].by == ("by hand (ann)",)


@in_loop
async def test_a_redefined_gate_is_closed_and_holds_only_its_new_queue() -> None:
    world = _World()
    async with world.steward():
        await world.gates.set(Gate("g", Signal("go"), queue="q"))
        await world.gates.signal("g", "go")
        assert await world.is_open("g")
        await world.gates.set(Gate("g", Signal("go"), queue="r"))
        assert not await world.is_open("g")
        assert await world.count_shut() == 1
        await world.gates.remove("g")
        assert await world.count_shut() == 0
        with pytest.raises(UnknownGate):
            await world.gates.explain("g")


@in_loop
async def test_an_edit_can_keep_what_the_gate_was_given() -> None:
    world = _World()
    both = AllOf((Signal("go"), Signal("tested")))
    async with world.steward():
        await world.gates.set(Gate("g", both, queue="q"), keep=True)
        await world.gates.signal("g", "go")
        await world.gates.signal("g", "tested")
        assert await world.is_open("g")
        await world.gates.set(Gate("g", both, queue="r", note="other words"), keep=True)
        assert await world.is_open("g")
        assert await world.count_shut() == 0
        more = AllOf((Signal("go"), Signal("signed")))
        await world.gates.set(Gate("g", more, queue="r"), keep=True)
        assert not await world.is_open("g")
        assert await world.count_shut() == 1
        await world.gates.signal("g", "signed")
        assert await world.is_open("g")
        await world.gates.set(Gate("g", both, queue="r"), keep=True)
        assert not await world.is_open("g")  # "tested" was forgotten when nothing waited for it


@in_loop
async def test_a_gate_that_was_due_while_there_was_no_steward_opens_with_the_next() -> None:
    world = _World()
    await world.gates.set(Gate("g", QueueSize("q", 1), queue="q"))
    await world.put("q")
    waiting = asyncio.create_task(world.gates.wait("g"))
    await settle()
    assert not waiting.done()
    async with world.steward(), world.steward():
        assert (await waiting).is_open
    assert (await world.gates.explain("g")).state.openings == 1


@in_loop
async def test_a_steward_replaced_without_knowing_opens_nothing() -> None:
    world = _World()
    await world.gates.set(Gate("g", Signal("go")))
    async with world.steward():
        await new_term(world.cluster.client(), Places())
        await world.gates.signal("g", "go")
        assert not await world.is_open("g")


@in_loop
async def test_explain_shows_the_value_target_and_satisfier_of_each_condition() -> None:
    world = _World()
    parts: Condition = AllOf((QueueSize("q", 3), Signal("go")))
    await world.gates.set(Gate("g", parts, queue="q", note="nightly"))
    await world.put("q")
    await world.jobs.pause("q")
    await world.gates.signal("g", "go", "tested", by="ann")
    lines = list((await world.gates.explain("g")).lines())
    assert lines == [
        "gate g is shut since 2023-11-14 22:13:20Z",
        "note: nightly",
        "it holds queue q shut, 1 jobs ready",
        "queue q is also closed by pause",
        "it opens when",
        "  no  all of: 1 of 2",
        "    no  at least 3 jobs ready in queue q: 1 of 3",
        "    yes signal go was given, since 2023-11-14 22:13:20Z (by ann: tested)",
    ]


@pytest.mark.parametrize(
    ("rearm", "by_hand", "said"),
    [
        ("never", False, "it stays open; its condition is now"),
        ("unmet", False, "it stays open while"),
        ("unmet", True, "it stays open; its condition is now"),
        ("empty", False, "it closes once no job is waiting; its condition is now"),
        ("empty", True, "it stays open; its condition is now"),
    ],
)
@in_loop
async def test_explain_shows_what_would_close_an_open_gate(
    rearm: Literal["never", "empty", "unmet"], by_hand: bool, said: str
) -> None:
    world = _World()
    async with world.steward():
        await world.gates.set(Gate("g", QueueSize("q", 1), "q", rearm, admit_late=rearm == "empty"))
        await world.put("q")
        if by_hand:
            await world.gates.open("g")
        lines = list((await world.gates.explain("g")).lines())
    assert lines[1:] == [
        "it lets queue q pass, 1 jobs ready",
        said,
        "  yes at least 1 jobs ready in queue q",
    ]


@pytest.mark.parametrize(
    ("gate", "said"),
    [
        (Gate("a/b", Signal("go")), "gate 'a/b'"),
        (Gate("g", QueueSize("q", 0)), "is always true"),
        (Gate("g", AllOf(())), "must not be empty"),
        (Gate("g", Signal("")), "signal ''"),
        (Gate("g", JobExists("nothing")), "job id 'nothing'"),
        (Gate("g", Time(0)), "time 0"),
        (Gate("g", Time(1_800_000_000)), "milliseconds, not seconds"),
        (Gate("g", Signal("go"), rearm="empty"), "needs the `queue`"),
        (Gate("g", AnyOf(tuple(Signal(f"s{n}") for n in range(101)))), "101 conditions"),
    ],
)
@in_loop
async def test_a_gate_that_can_never_open_or_says_nothing_is_refused(gate: Gate, said: str) -> None:
    world = _World()
    with pytest.raises(Misuse, match=said):
        await world.gates.set(gate)
    assert await world.gates.list() == []


class _WatchesOnce(LocalClient):
    has_watched = False

    def watch(self, key: Text, **options: Any) -> LocalWatch:
        assert not self.has_watched, "the first watch was refused"
        self.has_watched = True
        return super().watch(key, **options)


@in_loop
async def test_a_wait_at_a_gate_that_was_shut_before_a_compaction_needs_one_watch() -> None:
    world = _World()
    await world.gates.set(Gate("g", Signal("go")))
    await world.put("q", 3)
    world.cluster.write(Compact(world.cluster.store.revision))
    gates = GateStore(_WatchesOnce(world.cluster), Places(), world.timer)
    waiting = asyncio.create_task(gates.wait("g"))
    await settle()
    await world.gates.open("g")
    assert (await waiting).by_hand


@pytest.mark.parametrize("admit_late", [False, True])
@in_loop
async def test_enqueue_many_is_one_batch_however_many_transactions_it_takes(
    monkeypatch: pytest.MonkeyPatch, admit_late: bool
) -> None:
    world, send_some, seen = _World(), bulk_enqueue._Batch.send_some, []

    async def slowly(batch: Any) -> bool:
        world.timer.advance(MARK_MS // 2)  # the call outlasts its first marks
        world.cluster.advance(by=(MARK_MS // 2) / 1000)
        seen.append(await world.is_open("g"))
        return await send_some(batch)

    monkeypatch.setattr(bulk_enqueue, "TXN_OPS_MAX", 10)
    monkeypatch.setattr(bulk_enqueue._Batch, "send_some", slowly)
    await world.gates.set(Gate("g", QueueSize("q", 8), "q", "empty", admit_late=admit_late))
    async with world.steward():
        await world.jobs.enqueue_many([NewJob("q", Job("f"))] * 33)
        assert len(seen) > 2
        assert not any(seen)
        assert await world.is_open("g")
    assert not (
        await world.cluster.client().get(b"coord/queue/q/left/@filling/call", prefix=True)
    ).kvs


@in_loop
async def test_overlapping_calls_are_not_split_and_do_not_hold_a_batch_gate_shut() -> None:
    world = _World()
    await world.gates.set(Gate("g", QueueSize("q", 2), "q", "empty"))
    async with world.steward():
        await (slow := CallMarks(world.jobs.job_space, ["q"])).put()
        await world.put("q", 2)
        later = asyncio.create_task(CallMarks(world.jobs.job_space, ["q"]).put())
        for _ in range(40):
            world.timer.advance(RENEW_MS)
            world.cluster.advance(by=RENEW_MS / 1000)
            await slow.put()
            assert (await world.is_open("g"), later.done()) == (False, False)
        assert "remaining jobs" in (await world.gates.explain("g")).warnings[-1]
        await slow.delete()
        assert await world.is_open("g")
        world.timer.advance(RENEW_MS)
        await later


@in_loop
async def test_a_call_whose_turn_does_not_come_is_refused() -> None:
    world = _World()
    await world.gates.set(Gate("g", QueueSize("q", 2), "q", "empty"))
    await world.cluster.client().put(CallKeys(Places(), "q").turn)
    call = asyncio.create_task(CallMarks(world.jobs.job_space, ["q"]).put())
    await settle()
    world.timer.advance(TURN_WAIT_MS)
    with pytest.raises(Contended, match="batch gate of q"):
        await call


@in_loop
async def test_a_call_that_begins_while_late_jobs_are_admitted_keeps_the_gate_open() -> None:
    world = _World()
    await world.gates.set(Gate("g", QueueSize("q", 2), "q", "empty", admit_late=True))
    async with world.steward():
        worker = await world.worker()
        await world.put("q", 2)
        await (marks := CallMarks(world.jobs.job_space, ["q"])).put()
        assert len(await worker.take("q")) == 2
        assert await world.is_open("g")
        await marks.delete()
        assert not await world.is_open("g")
        await world.gates.remove("g")
    assert not (await world.cluster.client().get(b"coord/queue/q/left/@fill", prefix=True)).kvs


@pytest.mark.parametrize("admit_late", [False, True])
@pytest.mark.parametrize("condition", [QueueSize("q", 4), Signal("go")])
@in_loop
async def test_a_call_that_waits_for_room_is_released_as_a_whole(
    condition: Condition, admit_late: bool
) -> None:
    world, taken = _World(), 0
    await QuotaStore(world.cluster.client(), Places(), world.timer).set(
        "queue.q", Quota(max_jobs=4)
    )
    await world.gates.set(Gate("g", condition, "q", "empty", admit_late=admit_late))
    if isinstance(condition, Signal):
        await world.gates.signal("g", "go")
    news = [NewJob("q", Job("f"), quota_wait_ms=60_000)] * 10
    async with world.steward():
        worker, call = await world.worker(), asyncio.create_task(world.jobs.enqueue_many(news))
        for _ in range(6):
            await settle()
            taken += len(await worker.take("q"))
            await world.cluster.client().delete(b"coord/queue/q/held/", prefix=True)
            world.timer.advance(1_000)
        assert (len(call.result()), taken) == (10, 10)
        await world.put("q")
        assert await worker.take("q") == []


@in_loop
async def test_a_call_that_has_lost_its_marks_says_so(caplog: pytest.LogCaptureFixture) -> None:
    world = _World()
    await world.gates.set(Gate("g", QueueSize("q", 2), "q", "empty"))
    await (marks := CallMarks(world.jobs.job_space, ["q"])).put()
    world.cluster.advance(by=2 * MARK_MS / 1000)
    await marks.delete()
    assert "may have released only some of its jobs" in caplog.text


@in_loop
async def test_the_marks_are_written_and_read_as_they_were() -> None:
    world = _World()
    client, stored = world.cluster.client(), json.loads(GOLDEN.read_text())
    await world.gates.set(Gate("g", QueueSize("q", 1), "q", "empty", admit_late=True))
    await world.gates.open("g")
    await world.gates.shut("g")
    await (stalled := CallMarks(world.jobs.job_space, ["q"])).put()
    stalled.begun.add("q")
    await stalled.stall()
    await CallMarks(world.jobs.job_space, ["q"]).put()
    async with world.steward():
        await world.put("q")
    kvs = (await client.get(b"coord/queue/q/left/@filling/", prefix=True)).kvs
    written = [[re.sub("[0-9a-f]{20}", "SEQ", kv.key.decode()), kv.value.decode()] for kv in kvs]
    assert written == stored["calls"]
    assert decode(stored["state"].encode(), GateState) == GateState(True, 1, is_split=True)
    key, value = stored["stage"]
    assert key.encode() == PipelinePlaces(Places()).filling("0" * 20, "load") + b"r"
    await client.put(key, value)
    assert await read_filling(client, Places(), "r") == FillStatus(is_busy=True)
