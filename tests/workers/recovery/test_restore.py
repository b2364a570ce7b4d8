"""A purge is undone exactly, from the records of the jobs or from a backup."""

import asyncio
from contextlib import suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from coord.backup.queue_jobs import QueueJobs
from coord.errors import Refused
from coord.testing.local import LocalCluster, in_loop
from coord.workers import App, AsyncKit, Flow, Job, Snooze, State, Unique
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.job import JobId, decode_outcome
from coord.workers.jobs.lifecycle.uncancel import saved_job
from coord.workers.jobs.store import JobStore
from coord.workers.recovery import restore as job_recovery
from simulation.jobs.harness.hand_worker import HandWorker

FAR_MS = 2**44
JOBS = {
    "plain": Job("send", {"to": "ann", "share": 0.1}, attempts_max=1, headers={"trace": "1"}),
    "binary": Job("send", {"file": b"\xff", "sizes": {1: 2}}),
    "delayed": Job("send", due_unix_ms=FAR_MS, expires_unix_ms=FAR_MS + 1),
    "limited": Job("send", limits=("provider", "@order.a")),
    "unique": Job("send", unique="abc"),
    "unique for a time": Job("send", unique="abc", unique_until_unix_ms=FAR_MS),
    "grouped": Job("send", group="batch"),
    "partitioned": Job("send", partition="2026-01-07"),
}


async def contents(store):
    kvs = (await store.client.get(store.places.space, prefix=True)).kvs
    return {kv.key: kv.value for kv in kvs if not kv.key.startswith(store.places.logs)}


async def enqueued(job):
    cluster = LocalCluster()
    store = JobStore(cluster.client())
    job_id = await store.enqueue("mail", job)
    return store, job_id, QueueJobs(cluster.store, store.places, "mail")


async def claim(store):
    worker = HandWorker(store.client, (await store.client.grant(ttl=600)).lease)
    (held,) = await worker.take("mail")
    return worker, held


@pytest.mark.parametrize("kind", JOBS)
@in_loop
async def test_an_uncancel_restores_every_key_and_a_retry_does_not(kind):
    store, job_id, _ = await enqueued(JOBS[kind])
    before = await contents(store)
    await store.purge_waiting("mail")
    with pytest.raises(NotReplayable, match="coord queue uncancel"):
        await store.replay(job_id, force=True)
    await job_recovery.uncancel(store.job_space, job_id)
    assert await contents(store) == before
    with pytest.raises(NotReplayable, match="not cancelled"):
        await job_recovery.uncancel(store.job_space, job_id)


@pytest.mark.parametrize("change", [{"result_ttl_ms": 0}, {"args": {"text": "x" * 20_000}}])
@pytest.mark.parametrize("kind", JOBS)
@in_loop
async def test_a_backup_restores_a_job_without_a_complete_record(kind, change):
    store, job_id, backup = await enqueued(replace(JOBS[kind], **change))
    (saved,) = map(backup.get, backup.ids())
    before = await contents(store)
    assert not await job_recovery.restore(store.job_space, saved)
    await store.purge_waiting("mail")
    if "args" in change:
        with pytest.raises(NotReplayable, match="restore-queue"):
            await job_recovery.uncancel(store.job_space, job_id)
    assert await job_recovery.restore(store.job_space, saved)
    assert await contents(store) == before


@in_loop
async def test_a_repeated_restore_does_not_repeat_a_job_that_left_no_record():
    store, job_id, backup = await enqueued(Job("send", result_ttl_ms=0))
    saved = backup.get(job_id)
    await store.purge_waiting("mail")
    assert await job_recovery.restore(store.job_space, saved)
    worker, held = await claim(store)
    await worker.complete(held)
    assert not await job_recovery.restore(store.job_space, saved)


@in_loop
async def test_a_purged_dead_job_is_dead_again():
    store, job_id, backup = await enqueued(Job("send"))
    worker, held = await claim(store)
    await worker.bury(held, "ValueError: bad")
    saved = backup.get(job_id)
    before = await contents(store)
    await store.purge("mail", State.DEAD)
    assert await job_recovery.restore(store.job_space, saved)
    assert await contents(store) == before


@in_loop
async def test_a_job_stays_cancelled_while_another_has_its_unique_key():
    store, job_id, _ = await enqueued(JOBS["unique"])
    await store.cancel(job_id)
    other = await store.enqueue("mail", JOBS["unique"])
    with pytest.raises(NotReplayable, match=str(other)):
        await job_recovery.uncancel(store.job_space, job_id, force=True)


@pytest.mark.parametrize("is_purged", [True, False])
def test_a_durable_function_continues_unless_it_has_handled_its_cancellation(is_purged):
    app = App()
    effects = []

    def note(what: str) -> None:
        effects.append(what)

    @app.job(queue="mail")
    def onboard(flow: Flow) -> None:
        flow.step(note, "welcome")
        flow.sleep(seconds=3 * 86_400)
        flow.step(note, "reminder")

    async def check():
        async with AsyncKit(app) as kit:
            handle = await onboard.enqueue_async()
            await kit.run()
            job_id = (await kit.store.find(handle.id)).id
            await (kit.store.purge_waiting("mail") if is_purged else kit.store.cancel(job_id))
            await kit.advance(hours=1)
            if is_purged:
                await job_recovery.uncancel(kit.store.job_space, job_id)
            else:
                with pytest.raises(NotReplayable, match="durable"):
                    await job_recovery.uncancel(kit.store.job_space, job_id, force=True)
            await kit.advance(days=2)
            assert effects == ["welcome"]
            await kit.advance(days=2)
        assert effects == (["welcome", "reminder"] if is_purged else ["welcome"])

    asyncio.run(check())


def test_the_stored_form_of_a_cancelled_job_stays_readable():
    value = (Path(__file__).parents[2] / "golden/cancelled-job-4.json").read_bytes()
    assert saved_job(decode_outcome(value)) == JOBS["plain"]


@in_loop
async def test_a_job_that_was_cancelled_after_its_recovery_stays_cancelled():
    store, job_id, backup = await enqueued(Job("send"))
    before_purge = backup.get(job_id)
    await store.purge_waiting("mail")
    await job_recovery.uncancel(store.job_space, job_id)
    before_cancel = backup.get(job_id)
    await store.cancel(job_id)
    with pytest.raises(NotReplayable, match="cancelled again"):
        await job_recovery.restore(store.job_space, before_purge)
    assert await job_recovery.restore(store.job_space, before_cancel)


@in_loop
async def test_a_restore_does_not_repeat_an_uncancelled_job_whose_result_is_gone():
    store, job_id, backup = await enqueued(Job("send"))
    saved = backup.get(job_id)
    await store.purge_waiting("mail")
    await job_recovery.uncancel(store.job_space, job_id)
    worker, held = await claim(store)
    await worker.complete(held)
    await store.purge("mail", State.DONE)
    assert not await job_recovery.restore(store.job_space, saved)


@in_loop
async def test_the_stored_form_of_a_receipt_stays_readable():
    store, job_id, _ = await enqueued(Job("send"))
    key, value = (Path(__file__).parents[2] / "golden/recovery-receipt-1.txt").read_text().split()
    await store.client.put(key.replace("ID", str(job_id)), value)
    await job_recovery.check_first_recovery(store.job_space, job_id, 2001)
    with pytest.raises(NotReplayable):
        await job_recovery.check_first_recovery(store.job_space, job_id, 2000)


@in_loop
async def test_undoing_a_purge_neither_repeats_nor_loses_a_job_of_another_queue():
    app = App()
    effects = []

    @app.job(queue="pay")
    def do(what: str) -> None:
        effects.append(what)

    async with AsyncKit(app) as kit:
        await do.enqueue_async("earlier payment")
        letter = await do.options(queue="mail", delay=60).enqueue_async("letter")
        assert await kit.store.purge_waiting("mail") == 1
        await kit.run()
        await do.options(delay=30).enqueue_async("later payment")
        await job_recovery.uncancel(kit.store.job_space, JobId.parse(letter.id))
        await kit.advance(minutes=2)
    assert effects == ["earlier payment", "later payment", "letter"]


@in_loop
async def test_jobs_that_return_to_paused_queues_in_any_order_run_in_their_old_order():
    app = App()
    effects = []

    @app.job(order="account")
    def book(number: int) -> None:
        effects.append(number)

    async with AsyncKit(app) as kit:
        handles = [
            await book.options(queue=queue, delay=1).enqueue_async(number)
            for number, queue in enumerate("abab")
        ]
        for queue in "ab":
            assert await kit.store.purge_waiting(queue) == 2
            await kit.store.pause(queue, "held")
        for handle in reversed(handles):
            await job_recovery.uncancel(kit.store.job_space, JobId.parse(handle.id))
            await kit.advance(seconds=5)
        for queue in "ba":
            await kit.store.resume(queue)
            await kit.advance(seconds=5)
    assert effects == [0, 1, 2, 3]


async def effects_of_unique_jobs(policy, kind, purge_after):
    """Make three calls with one key, and undo a purge after one of them."""
    app = App()
    effects = []
    options = {"unique": Unique(key="key", policy=policy), "delay": 100 if kind == "delayed" else 1}

    def note(what: str) -> None:
        effects.append(what)

    @app.job(**options)
    def plain(number: int) -> None:
        note(f"run {number}")
        if kind == "snoozing" and len(effects) <= 2:
            raise Snooze(after=100)

    @app.job(**options)
    def durable(flow: Flow, number: int) -> None:
        flow.step(note, f"begin {number}")
        flow.sleep(seconds=100)
        flow.step(note, f"end {number}")

    async with AsyncKit(app) as kit:
        for number in range(3):
            with suppress(Refused):
                await (durable if kind == "durable" else plain).enqueue_async(number)
            await kit.advance(seconds=10)
            if number == purge_after:
                assert await kit.store.purge_waiting("default")
                cancelled = [found async for found in kit.store.every("default", State.CANCELLED)]
                for found in sorted(cancelled, key=lambda found: found.id):
                    if found.ending.saved_job:
                        await job_recovery.uncancel(kit.store.job_space, found.id)
        await kit.advance(minutes=6)
    return effects


@pytest.mark.parametrize("kind", ["delayed", "snoozing", "durable"])
@pytest.mark.parametrize("policy", ["reject", "replace", "debounce"])
@in_loop
async def test_unique_jobs_behave_as_if_there_had_been_no_purge(policy, kind):
    expected = await effects_of_unique_jobs(policy, kind, purge_after=None)
    assert expected
    for purge_after in (0, 1):
        assert await effects_of_unique_jobs(policy, kind, purge_after) == expected
