"""Jobs that wait for other jobs say so, and go on as before."""

import asyncio
import logging
from typing import Any

import pytest

from coord.testing.local import in_loop, settle
from coord.workers.functions import context as context_module
from coord.workers.functions.context import Context, part_of, report_wait
from coord.workers.jobs.job import Job
from coord.workers.testing.hand_timer import HandTimer


class _Running:
    """A running job that notes what is said of it."""

    id, name, queue, attempt, tags, deadline_unix_ms = "q:1", "parent", "q", 1, (), 0
    cancelled: Any = None
    stopping: Any = None
    reported_by: Any = None
    position = ""

    job = Job("f")
    is_called_off = False

    @property
    def log_fields(self) -> dict[str, object]:
        return {}

    def is_fatal(self, error: BaseException) -> bool:
        return False

    is_hopeless = is_fatal

    def __init__(self) -> None:
        self.said: list[tuple[int, int, str]] = []

    def progress(self, done: int, total: int = 0, message: str = "", code: str = "") -> None:
        self.said.append((done, total, message))

    @property
    def unhooked(self) -> None: ...

    def checkpoint(self, position: object) -> None: ...

    def report_start(self) -> None: ...

    def enqueue_when_done(self, *args: object) -> None: ...


@in_loop
async def test_progress_names_the_awaited_job_and_is_restored_afterwards(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(context_module, "REPORT_AFTER_S", 0)
    running = _Running()
    context = Context(running, HandTimer())
    context.progress(3, 10, "half")
    with caplog.at_level(logging.WARNING), part_of(context):
        with report_wait("q:2", 5.0):
            await settle()
        assert not caplog.messages
        with report_wait("q:3", None):
            await settle()
    assert [message for _, _, message in running.said] == [
        "half", "waits for job q:2", "half", "waits for job q:3", "half",
    ]  # fmt: skip
    assert {said[:2] for said in running.said} == {(3, 10)}
    (said,) = caplog.messages
    assert said.startswith("waits for job q:3 without a time limit")


@in_loop
async def test_short_waits_and_waits_outside_jobs_are_not_reported(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with report_wait("q:2", None):
        await asyncio.sleep(0)
    assert not caplog.messages
    running = _Running()
    with part_of(Context(running, HandTimer())), report_wait("q:2", 1.0):
        await asyncio.sleep(0)
    assert running.said == []
