"""Positions, total limits and the hooks of processes, as a test of an application sees them."""

import asyncio
import os
from pathlib import Path

import pytest

from coord.workers import App, AsyncKit, Backoff, Context, Kit, Snooze, State
from tests.workers.worker.stopping_app import hooked, query

app = App()


@app.job(max_attempts=100, backoff=Backoff(base_ms=60_000, factor=1.0))
def count(ctx: Context, fail_at: int = -1) -> list[int]:
    numbers = range(ctx.position or 0, 5)
    for number in numbers:
        ctx.checkpoint(number + 1)
        if number == fail_at:
            raise ValueError
    return list(numbers)


@app.job(max_attempts=1)
def keep(ctx: Context, which: int) -> None:
    ctx.checkpoint([b"bytes", {1: 2}, "x" * 5000, object()][which])


def test_a_job_continues_from_its_position_after_a_stop_or_a_failure() -> None:
    with Kit(app) as kit:
        kit.stop_next("count", after_checkpoints=2)
        stopped = count.enqueue()
        assert (stopped.result(), stopped.status().attempt) == ([2, 3, 4], 1)
        failed = count.enqueue(fail_at=3)
        kit.advance(minutes=1)
        assert (failed.result(), failed.status().attempt) == ([4], 2)


@app.job(max_attempts=1)
def fan_out(ctx: Context) -> None:
    ctx.spawn(count.call())
    ctx.checkpoint(1)


def test_a_checkpoint_cannot_skip_spawned_jobs() -> None:
    with Kit(app):
        assert "enqueue them instead" in fan_out.enqueue().wait().cause


@pytest.mark.parametrize("which", range(4))
def test_a_position_that_would_not_come_back_equal_is_refused(which: int) -> None:
    with Kit(app):
        assert "at most 4000 bytes as JSON" in keep.enqueue(which).wait().cause


@pytest.mark.parametrize("error", [ValueError("down"), Snooze(after=60)])
def test_the_total_limit_counts_from_the_first_start_and_resets_on_replay(
    error: Exception,
) -> None:
    with Kit(app) as kit:
        kit.fail_next("count", error, times=3)
        handle = count.options(total_limit=150, delay=600).enqueue()
        kit.advance(minutes=11)
        assert handle.status().state is State.LATER
        kit.advance(minutes=5)
        assert handle.wait().cause.startswith("total limit of 150000 ms ends before the next")
        app.jobs.replay(handle.id)
        assert handle.wait().state is State.DONE


def test_no_attempt_starts_after_the_total_limit() -> None:
    with Kit(app) as kit:
        handle = count.options(total_limit=150).enqueue(fail_at=0)
        kit.run()
        app.jobs.pause("default")
        kit.advance(minutes=3)
        app.jobs.resume("default")
        assert handle.wait().cause.startswith("total limit of 150000 ms exceeded\nThe last attempt")


@pytest.fixture
def notes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("NOTES", str(tmp_path))
    return tmp_path / str(os.getpid())


def test_a_kit_counts_as_one_process(notes: Path) -> None:
    with Kit(hooked):
        assert [query.enqueue().result() for _ in range(2)] == [True, True]
    assert notes.read_text() == "load open close unload "


def test_an_async_kit_counts_as_one_process(notes: Path) -> None:
    async def use_kit() -> None:
        async with AsyncKit(hooked) as kit:
            handle = await query.enqueue_async()
            await kit.run()
            assert await handle.result()

    asyncio.run(use_kit())
    assert notes.read_text() == "load open close unload "
