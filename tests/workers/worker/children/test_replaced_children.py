"""A child that is killed tells where its job hung, and one that is replaced frees its number."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from coord.testing.local import in_loop
from coord.workers import Job, JobStore
from coord.workers.testing.running_worker import ended, result, working

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("app")]
HANGING = (
    "function_in_child", "function_in_thread", "coroutine_in_loop", "coroutine_in_child",
    "blocking",
)  # fmt: skip


@in_loop
async def test_a_job_that_is_killed_at_its_limit_says_where_it_hung(store: JobStore) -> None:
    async with working(store.client, "hanging_app:app", crew={"preload": True}):
        for name in HANGING:
            outcome = await ended(store, Job(name, hard_limit_ms=300, attempts_max=1))
            assert outcome.cause == "hard limit of 300 ms exceeded"
            assert "_the_carrier\n" in outcome.log, name
            assert "coord/workers" not in outcome.log


@in_loop
async def test_no_two_children_are_within_their_hook_with_one_number(
    store: JobStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DEVICES", str(tmp_path))
    crew = {"preload": True, "jobs_per_child_max": 1}
    async with working(store.client, "hanging_app:with_device", slots=1, crew=crew):
        assert [result(await ended(store, Job("index"))) for _ in range(2)] == [0, 0]
    assert not (tmp_path / "shared").exists()


@in_loop
async def test_a_pool_that_shrinks_keeps_the_lowest_numbers(store: JobStore) -> None:
    crew = {"preload": True, "processes": 2}
    async with working(store.client, "hanging_app:app", slots=2, crew=crew) as worker:
        pool = worker._pool
        await pool.start()
        low, high = sorted(pool._plain.ready, key=lambda child: child.index)
        high.assigned[0] = Mock()  # as if only that one had a job
        pool.resize(1)
        high.assigned.clear()
        assert (low.retiring, high.retiring) == (False, True)
