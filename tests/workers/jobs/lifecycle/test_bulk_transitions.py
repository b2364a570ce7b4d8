"""Jobs that move in bulk leave the same keys as jobs that move one by one."""

from typing import Any

import pytest
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.expansion import expand, expansion_bytes
from coord.protocol.model import KeyValue
from coord.protocol.requests import ForEach, TxnOp
from coord.testing.local import LocalCluster, in_loop
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.fields.names import ORDER_LIMITS
from coord.workers.jobs.job import FLOW, Job, JobId, JobOutcome, encode_job, encode_record
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.bulk_transitions import (
    Bulk,
    admit_many,
    can_admit_many,
    can_end_many,
    end_many,
    moved,
)
from coord.workers.jobs.lifecycle.transitions import PendingTxn, admit_if, end_held, queue_limit
from coord.workers.jobs.operations import bulk_enqueue
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.rule import Limit
from coord.workers.limits.store import LimitStore
from simulation.jobs.harness.job_world import JobWorld, at_work, read_held

PLACES, ID, LATE = Places(), JobId("mail", "5" + "0" * 20), 9_000_000_000_000
AT = PLACES.queue("mail")
OPTIONS: list[dict[str, Any]] = [
    {},
    {"result_ttl_ms": 0},
    {"limits": ("a", "b")},
    {"limits": (f"{ORDER_LIMITS}a",)},
    {"limits": ("a",), "metered": True},
    {"headers": {"trace": "1"}},
    {"group": "g"},
    {"due_unix_ms": LATE},
    {"expires_unix_ms": LATE},
]


def _rows(op: Bulk) -> tuple[TxnOp, ...]:
    assert isinstance(op, ForEach)
    return expand(op).success


@pytest.mark.parametrize("options", [*OPTIONS, {"unique": "u"}, {"args": {FLOW: {}}}], ids=str)
def test_a_job_moves_in_bulk_only_if_that_equals_its_single_transition(
    options: dict[str, Any],
) -> None:
    job, outcome = Job("f", **options), JobOutcome(State.DONE, "f", token=7)
    parked, held = (
        KeyValue(place + ID.item.encode(), encode_job(job), 7, 8, 2)
        for place in (AT.parked, AT.held_by("w"))
    )
    (row,) = _rows(admit_many(PLACES, "mail", [job.limits], [parked]))
    assert (row == admit_if(PLACES, ID, parked, job, ()).nested()) is can_admit_many(job, parked)
    lease, records = job.result_ttl_ms and 3, [encode_record(outcome, job)]
    (row,) = _rows(end_many(PLACES, "mail", [job.limits], "w", [held], records, lease))
    move, counting = end_held(PLACES, ID, job, "w", outcome, lease), PLACES.count_total("mail")
    steps = [op for op in move.ops if getattr(op, "compare", ()) != (ops.exists(counting),)]
    assert (row == ops.txn(move.compare, steps)) is can_end_many(job)


@pytest.mark.parametrize("options", OPTIONS, ids=str)
@in_loop
async def test_enqueuing_in_bulk_gives_the_same_ids_and_keys(
    options: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def enqueued() -> tuple[object, object]:
        store = JobStore(LocalCluster().client())
        jobs = (Job("f" if n < 1030 else "g", {"n": n}, **options) for n in range(1040))
        ids = await store.enqueue_many(NewJob("mail", job) for job in jobs)
        return ids, (await store.client.get("coord/", prefix=True)).kvs

    in_bulk = await enqueued()
    monkeypatch.setattr(bulk_enqueue, "_place_like", lambda *_: None)
    assert await enqueued() == in_bulk


@in_loop
async def test_each_job_of_a_bulk_is_under_the_limit_of_its_queue() -> None:
    world = JobWorld()
    await LimitStore(world.client, PLACES, world.timer).set(queue_limit("q"), Limit(1))
    jobs = JobStore(world.client, PLACES, world.timer)
    await jobs.enqueue_many(NewJob("q", Job("f", {"n": n})) for n in range(5))
    parked = (await world.client.get(world.q.parked, prefix=True)).kvs
    limits = (queue_limit("q"),)
    assert [kv.value for kv in parked] == [
        encode_job(Job("f", {"n": n}, limits=limits)) for n in range(5)
    ]


@pytest.mark.parametrize("race", ["cancel", "new rule"])
@in_loop
async def test_an_admission_in_bulk_yields_to_what_came_first(
    race: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = JobWorld()
    jobs = JobStore(world.client, PLACES, world.timer)
    limits = LimitStore(world.client, PLACES, world.timer)
    await limits.set("a", Limit(20))
    ids = await jobs.enqueue_many([NewJob("q", Job("f", limits=("a",)))] * 30)
    steward = world.cluster.client()
    txn = steward.txn

    async def overtaken(compare: Any = (), success: Any = (), failure: Any = ()) -> Any:
        if expansion_bytes(success):
            monkeypatch.undo()
            await (jobs.cancel(ids[0]) if race == "cancel" else limits.set("a", Limit(3)))
        return await txn(compare, success, failure)

    monkeypatch.setattr(steward, "txn", overtaken)
    async with at_work(world, AdmissionChore, client=steward):
        await world.advance(200)
        admitted = ids[1:21] if race == "cancel" else ids[:3]
        assert await world.items(world.q.ready) == [each.item for each in admitted]
        assert await world.items(PLACES.admitted("a")) == admitted


@pytest.mark.parametrize("is_stale", [False, True])
@in_loop
async def test_jobs_with_different_limits_move_all_like_single_ones_or_none(is_stale: bool) -> None:
    async def keys(*, in_bulk: bool) -> list[object]:
        world, seen = JobWorld(), list[object]()
        jobs = [Job("f", limits=("all", f"t.{n}", f"u.{n}")) for n in range(128)]
        limits, ids = [job.limits for job in jobs], [await world.enqueue(job) for job in jobs]

        async def move(op: Bulk, steps: list[PendingTxn], first: KeyValue) -> None:
            if is_stale:
                await world.client.delete(first.key)
                before = await world.client.get("coord/", prefix=True)
                assert not any(moved(op, (await world.client.txn(success=[op])).replies[0]))
                assert await world.client.get("coord/", prefix=True) == before
            if in_bulk and not is_stale:
                assert all(moved(op, (await world.client.txn(success=[op])).replies[0]))
            else:
                await world.client.txn(success=[step.nested() for step in steps])
            found = await world.client.get("coord/", prefix=True)
            seen.append([(kv.key, kv.value) for kv in found.kvs])

        parked = (await world.client.get(world.q.parked, prefix=True)).kvs
        steps = [admit_if(PLACES, *each, ()) for each in zip(ids, parked, jobs, strict=True)]
        await move(admit_many(PLACES, "q", limits, parked), steps, parked[0])
        held = [kv for _ in jobs if (kv := await world.claim())]
        steps = [
            end_held(PLACES, job_id, job, "w", JobOutcome(State.DONE, "f", kv.create_revision))
            for kv in held
            for job_id, _, stored in [read_held(PLACES, kv)]
            for job in [replace(stored, result_ttl_ms=0)]
        ]
        await move(end_many(PLACES, "q", limits[is_stale:], "w", held, [], 0), steps, held[0])
        return seen

    assert await keys(in_bulk=True) == await keys(in_bulk=False)


@in_loop
async def test_a_cancelled_job_keeps_no_other_tenant_from_being_admitted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = JobWorld()
    jobs = JobStore(world.client, PLACES, world.timer)
    await LimitStore(world.client, PLACES, world.timer).set("t.*", Limit(1))
    ids = await jobs.enqueue_many(NewJob("q", Job("f", limits=(f"t.{n}",))) for n in range(30))
    steward = world.cluster.client()
    txn = steward.txn

    async def overtaken(compare: Any = (), success: Any = (), failure: Any = ()) -> Any:
        if expansion_bytes(success):
            monkeypatch.undo()
            await jobs.cancel(ids[0])
        return await txn(compare, success, failure)

    monkeypatch.setattr(steward, "txn", overtaken)
    async with at_work(world, AdmissionChore, client=steward):
        assert await world.items(world.q.ready) == [each.item for each in ids[1:]]
