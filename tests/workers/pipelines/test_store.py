"""Pipelines from outside: started whole or once, listed, waited for, forgotten."""

import asyncio
from collections.abc import Awaitable, Iterable
from typing import Any

import pytest

from coord.client.ops import Text
from coord.errors import MaybeDone, Misuse
from coord.protocol.requests import Compare, DeleteReply, PutReply, TxnOp, TxnReply
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle
from coord.workers.errors import (
    NothingToRetry,
    PipelineEnded,
    PipelineStillRunning,
    UnknownPipeline,
)
from coord.workers.pipelines import cleanup, start
from coord.workers.pipelines.run import RunState
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from simulation.jobs.harness.pipeline_world import PipelineWorld

ONE = Pipeline("p", (Stage("s", (JobTemplate("a"),)),), keep_ms=5_000)
NOBODY = "0" * 20


class _Dies(LocalClient):
    """It writes so often, and then no more."""

    def __init__(self, cluster: LocalCluster, writes: int) -> None:
        super().__init__(cluster)
        self._left = writes

    async def put(self, key: Text, value: Text = b"", **options: Any) -> PutReply:
        self._count()
        return await super().put(key, value, **options)

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        self._count()
        return await super().txn(compare, success, failure)

    def _count(self) -> None:
        self._left -= 1
        if self._left < 0:
            self.lose_requests()


def _many(count: int) -> Pipeline:
    return Pipeline("many", (Stage("s", tuple(JobTemplate("a", {"n": n}) for n in range(count))),))


@in_loop
async def test_many_jobs_are_written_in_pages_and_enqueued_in_their_order() -> None:
    world = PipelineWorld()
    made = await world.store.start(_many(20_000))
    assert await world.count(b"coord/pipeline/jobs/") > 3
    assert await world.count(b"coord/pipeline/draft/") == 0
    assert world.cluster.store.lease_count == 0
    async with world.steward():
        while await world.count(b"coord/queue/default/ready/") < 20_000:
            await settle()
        worker = await world.worker()
        assert [held.job.args["n"] for held in await worker.take(limit=1000)] == list(range(1000))
        assert (await world.store.status(made)).stages["s"].released == 20_000


@pytest.mark.parametrize("writes", range(6))
@in_loop
async def test_a_starter_that_dies_half_way_leaves_nothing(
    writes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(start, "SPEC_BYTES_MAX", 0)
    monkeypatch.setattr(start, "PAGE_BYTES", 100)
    world = PipelineWorld()
    store = PipelineStore(_Dies(world.cluster, writes), world.places, world.timer)
    with pytest.raises(MaybeDone):
        await store.start(_many(10))
    assert await world.count(b"coord/pipeline/live/") == 0
    world.cluster.advance(by=2 * start.DRAFT_TTL_MS / 1000)
    assert await world.count(b"coord/") == 0


@in_loop
async def test_a_key_starts_at_most_one_pipeline_until_that_expires() -> None:
    world = PipelineWorld()
    first = await world.store.start(ONE, once="monday")
    assert await world.store.start(ONE, once="monday") == first
    assert await world.store.start(_many(10_000), once="monday") == first
    assert await world.store.start(ONE, once="tuesday") != first
    with pytest.raises(Misuse, match="once"):
        await world.store.start(ONE, once="a/b")
    async with world.steward():
        await world.work(first)
        await world.store.remove(first)
    assert await world.store.start(ONE, once="monday") != first


@in_loop
async def test_a_start_whose_answer_was_lost_is_repeated_by_its_key() -> None:
    world = PipelineWorld()
    client = world.client
    client.lose_answers()
    store = PipelineStore(client, world.places, world.timer)
    with pytest.raises(MaybeDone):
        await store.start(ONE, once="monday")
    made = await store.start(ONE, once="monday")
    assert [name for name, _ in await store.list()] == [made]


@in_loop
async def test_pipelines_are_listed_in_pages_and_filtered_by_whether_they_ended() -> None:
    world = PipelineWorld()
    made = [await world.store.start(ONE) for _ in range(5)]
    await world.store.signal(made[1], "go", allow_unknown=True)
    await world.store.cancel(made[0])
    assert [name for name, _ in await world.store.list(limit=2)] == made[:2]
    assert [name for name, _ in await world.store.list(after=made[1])] == made[2:]
    async with world.steward():
        await world.store.wait(made[0])
        assert [name for name, _ in await world.store.list(ended=True)] == made[:1]
        assert [name for name, _ in await world.store.list()] == made[1:]


@in_loop
async def test_an_expired_pipeline_leaves_no_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(start, "SPEC_BYTES_MAX", 0)
    world = PipelineWorld()
    async with world.steward():
        made = await world.store.start(ONE, once="monday")
        await world.work(made)
        kept = await world.store.start(_many(20))
        await world.work(kept)
        await world.advance(4_999)
        assert (await world.store.status(made)).state is RunState.DONE
        await world.advance(1)
        with pytest.raises(UnknownPipeline):
            await world.store.status(made)
        await world.store.remove(kept)
        left = {kv.key for kv in (await world.client.get(b"coord/", prefix=True)).kvs}
        places = (b"coord/queue/default/done/", b"coord/steward/")
        assert [key for key in left if not key.startswith(places)] == []


class _NotesDeletes(LocalClient):
    """Notes how many keys each transaction deletes."""

    most = 0

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        reply = await super().txn(compare, success, failure)
        deleted = sum(each.deleted for each in reply.replies if isinstance(each, DeleteReply))
        self.most = max(self.most, deleted)
        return reply


@in_loop
async def test_the_records_of_many_jobs_are_deleted_in_chunks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(cleanup, "SLICE_KEYS", 7)
    world = PipelineWorld()
    client = _NotesDeletes(world.cluster)
    async with world.steward():
        made = await world.store.start(_many(50))
        await world.work(made)
        await PipelineStore(client, world.places, world.timer).remove(made)
    assert await world.count(b"coord/group/") == await world.count(b"coord/pipeline/") == 0
    assert 1 < client.most <= 7


@in_loop
async def test_a_retried_pipeline_does_not_expire_at_its_old_time() -> None:
    world = PipelineWorld()
    async with world.steward():
        made = await world.store.start(ONE)
        worker = await world.worker()
        (held,) = await world.take(worker)
        await worker.bury(held)
        await world.store.wait(made)
        await world.store.retry(made)
        await world.advance(10_000)
        assert (await world.work(made)).state is RunState.DONE


@in_loop
async def test_a_wait_blocks_until_the_pipeline_ends() -> None:
    world = PipelineWorld()
    made = await world.store.start(ONE)
    waiting = asyncio.create_task(world.store.wait(made))
    async with world.steward():
        await settle()
        assert not waiting.done()
        await world.work(made)
        assert (await waiting).state is RunState.DONE


@in_loop
async def test_an_action_in_the_wrong_state_is_rejected_and_changes_nothing() -> None:
    world = PipelineWorld()
    store = world.store
    made = await store.start(ONE)
    for doing in (store.retry(made), store.remove(made)):
        with pytest.raises(PipelineStillRunning):
            await doing
    async with world.steward():
        await world.work(made)
    for doing in (store.cancel(made), store.signal(made, "go", allow_unknown=True)):
        with pytest.raises(PipelineEnded):
            await doing
    with pytest.raises(NothingToRetry):
        await store.retry(made)
    unknown: tuple[Awaitable[object], ...] = (
        store.status(NOBODY), store.wait(NOBODY), store.cancel(NOBODY), store.retry(NOBODY),
        store.signal(NOBODY, "go"), store.remove(NOBODY), store.explain(NOBODY),
    )  # fmt: skip
    for asking in unknown:
        with pytest.raises(UnknownPipeline):
            await asking


@in_loop
async def test_a_pipeline_whose_spec_is_unreadable_fails_and_holds_up_nobody() -> None:
    world = PipelineWorld()
    broken, whole = await world.store.start(ONE), await world.store.start(ONE)
    await world.client.put(f"coord/pipeline/spec/{broken}", "nothing")
    async with world.steward():
        assert (await world.store.wait(broken)).cause == "its definition is unreadable"
        assert (await world.work(whole)).state is RunState.DONE


@in_loop
async def test_a_pipeline_continues_once_its_definition_is_readable():
    world = PipelineWorld()
    pipeline = await world.store.start(ONE)
    (stored,) = (await world.client.get(f"coord/pipeline/spec/{pipeline}")).kvs
    await world.client.put(stored.key, "a newer format")
    async with world.steward():
        assert (await world.store.wait(pipeline)).state is RunState.FAILED
    await world.client.put(stored.key, stored.value)
    await world.store.retry(pipeline)
    async with world.steward():
        assert (await world.work(pipeline)).state is RunState.DONE
