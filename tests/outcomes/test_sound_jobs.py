"""A failing job, a broken process or an outage does not harm the other jobs of a real worker."""

import asyncio
import os
import signal

import pytest

from coord.testing.local import in_loop
from coord.workers import Backoff, Job, Limit, LimitStore, State
from coord.workers.testing.running_worker import ended, result, working
from coord.workers.worker.shutdown import Urgency
from tests.violations import guaranteed
from tests.waiting import until_async

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("folder")]
SHORT_WAITS = Backoff(base_ms=20)


def job(name, **arguments):
    return Job(name, arguments, backoff=SHORT_WAITS)


async def states_of(store, jobs):
    outcomes = await asyncio.gather(*(ended(store, each) for each in jobs))
    return {outcome.state for outcome in outcomes}


@in_loop
async def test_bad_input_kills_no_job_that_needs_a_lock_of_its_process(store, folder):
    async with working(store.client, "stateful_app:shared", slots=8):
        await store.enqueue("default", job("watch_prices"))
        await ended(store, job("book", amount="1"))
        assert (await ended(store, job("book", amount="n/a"))).state is State.DEAD
        with guaranteed():
            assert await states_of(store, [job("book", amount="2")] * 5) == {State.DONE}
            assert (folder / "watchers").read_text() == "started\n"


@in_loop
async def test_jobs_succeed_after_a_process_of_their_pool_was_killed(store, monkeypatch):
    # Default retries last for hours, and so outlast the interval. Both are shortened here.
    monkeypatch.setattr("coord.workers.worker.children.failure_streaks.INTERVAL_S", 0.5)
    patient = Job("recognize", backoff=Backoff(base_ms=100, max_ms=1000), attempts_max=100)
    async with working(store.client, "stateful_app:plain"):
        os.kill(result(await ended(store, job("recognize"))), signal.SIGKILL)
        with guaranteed():
            assert await states_of(store, [patient] * 10) == {State.DONE}


@in_loop
async def test_a_job_without_the_database_runs_during_its_outage(store, folder):
    async with working(store.client, "stateful_app:shared_with_hook", slots=8):
        await ended(store, job("save"))
        (folder / "outage").touch()
        patient = Job("save", backoff=Backoff(base_ms=0), attempts_max=1000)
        saves = [await store.enqueue("default", patient) for _ in range(3)]
        await until_async((folder / "tried").exists)
        for _ in range(5):
            assert (await ended(store, job("send_alert"))).attempt == 1
        for job_id in saves:
            await store.cancel(job_id)


@in_loop
async def test_the_cleanup_of_a_hook_does_not_harm_later_jobs(store, folder):
    async with working(store.client, "stateful_app:plain_with_hook"):
        await ended(store, job("upload"))
        (folder / "provider down").touch()
        await ended(store, job("upload"))
        (folder / "provider down").unlink()
        await ended(store, job("upload"))
        with guaranteed():
            for _ in range(3):
                assert (await ended(store, job("convert"))).state is State.DONE


@in_loop
async def test_the_program_of_a_cancelled_job_ends_before_its_limit_admits_the_next(store, folder):
    await LimitStore(store.client).set("encoder", Limit(concurrency=1))
    async with working(store.client, "stateful_app:shared", slots=3):
        neighbour = await store.enqueue("default", job("watch_prices"))
        first, second = [
            await store.enqueue("default", Job("transcode", {"film": film}, limits=("encoder",)))
            for film in ("first", "second")
        ]
        await until_async((folder / "encoding").exists)
        await store.cancel(first)
        for _ in range(3):  # time for a worker that would release the limit too early
            await ended(store, job("ask"))
        await store.cancel(neighbour)
        with guaranteed():
            assert result(await store.wait(second)) is False


@in_loop
async def test_a_failed_gather_neither_writes_during_its_retry_nor_ends_a_shared_client(store):
    async with working(store.client, "stateful_app:shared", slots=2):
        pid = result(await ended(store, job("ask")))
        outcome = await ended(store, job("download"))
        with guaranteed():
            assert (result(outcome), outcome.attempt) == (["a", "b", "c"], 2)
        assert result(await ended(store, job("ask"))) == pid


@pytest.mark.parametrize(
    ("encoding", "state"),
    [
        (Job("encode"), State.READY),
        (Job("encode_restartably", attempts_max=1), State.READY),
        (Job("encode", attempts_max=1), State.DEAD),
    ],
    ids=["default", "restartable", "one attempt"],
)
@in_loop
async def test_a_job_is_interrupted_if_the_stop_of_its_worker_cuts_its_encoder_short(
    store, folder, encoding, state
):
    job_id = await store.enqueue("default", encoding)
    async with working(store.client, "stateful_app:plain", urgency=Urgency.STOP) as worker:
        await until_async((folder / "encoding").exists)
        for pid in worker.pids:  # as a service manager signals all processes
            os.killpg(pid, signal.SIGTERM)
    status = await store.find(job_id)
    assert status.state is state
    assert "interrupted" in status.job.history[-1].cause
