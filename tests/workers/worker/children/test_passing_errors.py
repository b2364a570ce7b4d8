"""An error that ends by itself costs no healthy child, and no job waits needlessly."""

import pytest

from coord.testing.local import in_loop
from coord.workers import Backoff, Job, State
from coord.workers.testing.running_worker import ended, shows, working

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("app")]
APP = "passing_errors_app:app"
NO_BACKOFF = Backoff(base_ms=0)


def report(failures, attempts_max=5, total_limit_ms=0, **args):
    return Job(
        "report",
        {"failures": failures, **args},
        attempts_max=attempts_max,
        backoff=NO_BACKOFF,
        total_limit_ms=total_limit_ms,
    )


@pytest.mark.parametrize(("failures", "attempts_max"), [(2, 3), (3, 5), (4, 5)])
@in_loop
async def test_a_function_that_is_new_to_a_child_does_not_end_it(store, failures, attempts_max):
    async with working(store.client, APP):
        old_pid = (await ended(store, Job("pid"))).result
        outcome = await ended(store, report(failures, attempts_max))
        assert outcome.state is State.DONE
        assert (outcome.result == old_pid) is (outcome.attempt < attempts_max)
        assert (await ended(store, Job("pid"))).result == old_pid


@in_loop
async def test_long_retries_do_not_queue_for_the_trial_child(store, tmp_path):
    pipes = [tmp_path / "first", tmp_path / "second"]
    async with working(store.client, APP, slots=4):
        await ended(store, report(0))
        job_ids = []
        for count, pipe in enumerate(pipes, start=1):
            job_ids.append(await store.enqueue("default", report(3, leave=str(pipe))))
            await shows(store, "running", times=count)
        for pipe in pipes:
            pipe.write_text("")
        assert {(await store.wait(job_id)).state for job_id in job_ids} == {State.DONE}


@in_loop
async def test_a_job_does_not_wait_until_its_total_limit(store, tmp_path, monkeypatch):
    monkeypatch.setenv("BROKEN_IF", str(tmp_path / "broken"))
    async with working(store.client, APP):
        await ended(store, Job("pid"))
        (tmp_path / "broken").touch()
        outcome = await ended(store, report(2, attempts_max=3, total_limit_ms=12_000))
    assert outcome.state is State.DONE


@in_loop
async def test_a_job_that_snoozes_in_the_trial_child_returns_to_it(store, tmp_path):
    job = Job("convert", {"counter": str(tmp_path / "calls")}, attempts_max=3, backoff=NO_BACKOFF)
    async with working(store.client, APP):
        assert bytes((await ended(store, job)).result) == b"true"


@in_loop
async def test_a_child_whose_jobs_use_its_number_gets_no_twin(store):
    async with working(store.client, APP, slots=2, crew={"processes": 1}):
        new_pid = (await ended(store, report(2, attempts_max=3, uses_index=True))).result
        assert (await ended(store, Job("pid"))).result == new_pid


@in_loop
async def test_a_polled_call_that_hangs_does_not_block_its_pool_permanently(store, tmp_path):
    job = Job("fetch", {"counter": str(tmp_path / "calls")}, attempts_max=100)
    async with working(store.client, APP, crew={"leftover_wait_ms": 1000, "cancel_grace_ms": 0}):
        job_ids = [await store.enqueue("default", job) for _ in range(2)]
        assert {(await store.wait(job_id)).state for job_id in job_ids} == {State.DONE}
