"""What came of many jobs: few requests, whatever happened since, and each with its own error."""

import asyncio

from coord.protocol.requests import Compact
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers.errors import NotKept, UnknownJob
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job, JobId, JobOutcome
from coord.workers.jobs.queries.waits import READ_OUTCOMES
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.testing.hand_timer import HandTimer
from simulation.jobs.harness.hand_worker import HandWorker
from tests.workers.jobs.queries.test_shared_waiting import CountingClient

NOBODY = JobId("mail", "4" + "0" * 20)


async def some_jobs(store: JobStore, count: int, job: Job = Job("send")) -> list[JobId]:  # noqa: B008
    return await store.enqueue_many([NewJob("mail", job)] * count)


async def end(store: JobStore, count: int) -> None:
    async with store.client.session() as session:
        worker = HandWorker(store.client, session.lease)
        for held in await worker.take("mail", count):
            assert await worker.complete(held)


@in_loop
async def test_the_end_of_one_job_is_one_request_whatever_happened_since() -> None:
    client = CountingClient(LocalCluster())
    store = JobStore(client, timer=HandTimer())
    ids = await some_jobs(store, 300)
    await end(store, 300)
    for forgotten in (False, True):
        if forgotten:
            client.cluster.write(Compact(client.cluster.store.revision))
        client.watches = client.reads = 0
        assert (await store.wait(ids[0])).state is State.DONE
        assert (client.watches, client.reads) == (0, 1)


@in_loop
async def test_waiting_for_a_just_enqueued_job_needs_a_watch_but_no_read() -> None:
    client = CountingClient(LocalCluster())
    store = JobStore(client, timer=HandTimer())
    job_id = await store.enqueue("mail", Job("send"))
    client.watches = client.reads = 0
    waiting = asyncio.create_task(store.wait(job_id))
    await settle()
    assert (client.watches, client.reads) == (1, 0)
    await end(store, 1)
    assert (await waiting).state is State.DONE


@in_loop
async def test_a_thousand_ends_are_a_few_reads_and_no_watch() -> None:
    client = CountingClient(LocalCluster())
    store = JobStore(client, timer=HandTimer())
    ids = await some_jobs(store, 4 * READ_OUTCOMES)
    for _ in range(5):
        await end(store, 1000)
    client.watches = client.reads = 0
    told = [each async for some in store.endings(ids) for each in some]
    assert sorted(number for number, _ in told) == list(range(len(ids)))
    assert all(isinstance(end, JobOutcome) for _, end in told)
    assert (client.watches, client.reads) == (0, 4)


@in_loop
async def test_outcomes_are_yielded_as_jobs_end_and_the_rest_time_out() -> None:
    store = JobStore(CountingClient(LocalCluster()), timer=HandTimer())
    ids = await some_jobs(store, 30)
    told: list[tuple[int, object]] = []

    async def collect(timeout_s: float | None) -> None:
        async for some in store.endings(ids, timeout_s):
            told.extend(some)

    collecting = asyncio.create_task(collect(None))
    await settle()
    assert told == []
    await end(store, 10)
    await settle()
    assert [number for number, _ in told] == list(range(10))
    collecting.cancel()
    await asyncio.wait((collecting,))
    told.clear()
    await collect(0.3)
    late = [number for number, end in told if isinstance(end, TimeoutError)]
    assert late == list(range(10, 30))


@in_loop
async def test_an_unknown_or_unstored_outcome_does_not_hide_the_others() -> None:
    store = JobStore(CountingClient(LocalCluster()), timer=HandTimer())
    ids = await some_jobs(store, 2)
    await end(store, 2)
    (unkept,) = await some_jobs(store, 1, Job("send", result_ttl_ms=0))
    wanted = [ids[0], NOBODY, unkept, ids[1], ids[0]]
    told = dict([each async for some in store.endings(wanted) for each in some])
    kinds = [type(told[number]) for number in range(len(wanted))]
    assert kinds == [JobOutcome, UnknownJob, NotKept, JobOutcome, JobOutcome]
