"""A worker limits the bytes that it prefetches, and those that wait to be stored."""

import asyncio

import pytest

from coord.testing.local import in_loop
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from coord.workers.jobs.states import State
from coord.workers.testing.running_worker import working
from coord.workers.worker import held_bytes
from coord.workers.worker.session_context import HeldJobs
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("app")]

VALUE_BYTES = 10_000
LARGE_ARGUMENT = Job("make", {"size_bytes": 1, "padding": "x" * VALUE_BYTES})
LARGE_RESULT = Job("make", {"size_bytes": VALUE_BYTES})


async def most_held(store, monkeypatch, job):
    """Run a backlog on two slots, and return the most jobs that the worker has held."""
    counts = []
    forget = HeldJobs.forget

    def count_and_forget(held, jobs):
        counts.append(len(held.by_claim))
        forget(held, jobs)

    monkeypatch.setattr(HeldJobs, "forget", count_and_forget)
    job_ids = await store.enqueue_many([NewJob("default", job)] * 200)
    async with working(store.client, "chatty_app:app", slots=2), asyncio.timeout(TIMEOUT_S):
        for job_id in job_ids:
            outcome = await store.wait(job_id)
            assert (outcome.state, outcome.attempt) == (State.DONE, 1)
    return max(counts)


@pytest.mark.parametrize("job", [LARGE_ARGUMENT, LARGE_RESULT], ids=["arguments", "results"])
@in_loop
async def test_few_large_jobs_are_held_beyond_the_slots(store, monkeypatch, job):
    monkeypatch.setattr(held_bytes, "HELD_BYTES_MAX", 5 * VALUE_BYTES)
    assert await most_held(store, monkeypatch, job) <= 5 + 2


@pytest.mark.parametrize("limit", ["HELD_BYTES_MAX", "UNCOMMITTED_BYTES_MAX"])
@in_loop
async def test_jobs_above_a_limit_still_use_all_slots(store, monkeypatch, limit):
    monkeypatch.setattr(held_bytes, limit, 1)
    assert await most_held(store, monkeypatch, LARGE_RESULT) >= 2
