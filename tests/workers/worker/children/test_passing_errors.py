"""An error that ends by itself costs no healthy child, and no job waits needlessly."""

import pytest

from coord.testing.local import in_loop
from coord.workers import Backoff, Job, State
from coord.workers.testing.running_worker import ended, result, working

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("app")]
APP = "passing_errors_app:app"
NO_BACKOFF = Backoff(base_ms=0)


@pytest.mark.parametrize(("failures", "attempts_max"), [(2, 3), (3, 5), (4, 5)])
@in_loop
async def test_a_job_is_retried_in_the_child_in_which_it_has_failed(store, failures, attempts_max):
    job = Job("report", {"failures": failures}, attempts_max=attempts_max, backoff=NO_BACKOFF)
    async with working(store.client, APP) as worker:
        pid = result(await ended(store, Job("pid")))
        assert result(await ended(store, job)) == pid
        assert worker.pids == (pid,)


@in_loop
async def test_a_polled_call_that_hangs_does_not_block_its_pool_permanently(store, tmp_path):
    job = Job("fetch", {"counter": str(tmp_path / "calls")}, attempts_max=100)
    async with working(store.client, APP, crew={"leftover_wait_ms": 1000, "cancel_grace_ms": 0}):
        job_ids = [await store.enqueue("default", job) for _ in range(2)]
        assert {(await store.wait(job_id)).state for job_id in job_ids} == {State.DONE}
