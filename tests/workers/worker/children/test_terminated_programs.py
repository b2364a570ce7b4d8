"""A job is not done if the stop of its worker has ended its program."""

import asyncio
import os
import signal

import pytest

from coord.testing.local import in_loop
from coord.workers import Job, JobStore, State
from coord.workers.testing.running_worker import shows, working
from coord.workers.worker.shutdown import Urgency


@pytest.mark.integration
@pytest.mark.usefixtures("app")
@pytest.mark.parametrize(
    ("name", "stops", "state"),
    [
        ("convert", True, State.READY),
        ("convert_async", True, State.READY),
        ("convert_in_step", True, State.READY),
        ("convert_in_pool", True, State.READY),
        ("convert_in_executor", True, State.READY),
        ("convert_in_pool_of_step", True, State.READY),
        ("convert_in_thread", True, State.READY),
        ("convert_in_thread_of_step", True, State.READY),
        ("convert", False, State.DONE),
        ("finish", True, State.DONE),
    ],
)
@in_loop
async def test_a_job_that_returns_after_the_term_runs_again_if_that_has_ended_its_program(
    store: JobStore, name: str, stops: bool, state: State
) -> None:
    await store.enqueue("default", Job("accompany"))  # so that a shared child has several jobs
    async with working(
        store.client, "term_app:app", slots=2, urgency=Urgency.STOP, grace=60
    ) as worker:
        await shows(store, "beside")
        job = await store.enqueue("default", Job(name))
        await shows(store, "running")
        for pid in worker.pids:  # the children of this test, each with its programs
            if os.getpgid(pid) == pid:  # one may still be starting
                os.killpg(pid, signal.SIGTERM)
        if not stops:
            await asyncio.wait_for(store.wait(job), 60)
    found = await store.find(job)
    assert found
    assert found.state is state
    if state is State.READY and name.endswith("step"):  # the step has recorded no result
        async with working(store.client, "term_app:app", urgency=Urgency.STOP, grace=0):
            await shows(store, "running")
