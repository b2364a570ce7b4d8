"""Periodic tasks with several beats: each due time is sent once."""

import asyncio
import os
import signal
from collections.abc import Callable
from pathlib import Path
from subprocess import Popen
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

import coord
import coord.aio
from coord.celery.beat_workers import BeatWorkers
from coord.celery.keys import Keys
from coord.workers.blocking import ScheduleStore
from tests.waiting import until

pytestmark = [pytest.mark.integration]

Start = Callable[..., "Popen[bytes]"]


def test_periodic_tasks_continue_when_one_beat_is_killed(
    shop: Any, start: Start, tmp_path: Path, broker_url: str
) -> None:
    first = start("beat", "-S", "coord", "-l", "INFO", until="beat: Starting")
    start("beat", "-S", "coord", "-l", "INFO", until="beat: Starting")
    start("worker", "-c", "1", "-l", "INFO", until="ready.")
    notes = tmp_path / "notes"

    def counted() -> int:
        return len(notes.read_text().splitlines()) if notes.exists() else 0

    def explain() -> str:
        return "".join(each.read_text() for each in tmp_path.glob("celery-*.log"))

    until(lambda: counted() >= 2, explain)
    os.kill(first.pid, signal.SIGKILL)
    before = counted()
    until(lambda: counted() >= before + 3, explain)

    with coord.connect(broker_url.removeprefix("coord://")) as client:
        schedules = ScheduleStore(client)
        (name,) = (each.schedule.name for each in schedules.list())
        schedules.pause(name)  # so that no more due times pass
        fired = schedules.find(name).state.firings
        until(lambda: counted() >= fired, explain)
        assert counted() == fired  # each due time once, including those before the kill


def test_a_beat_says_at_once_that_its_worker_has_failed(broker_url, caplog):
    def new_worker(sends):
        return Mock(run=AsyncMock(side_effect=TypeError("broken")))

    async def run_beat():
        async with coord.aio.connect(broker_url.removeprefix("coord://")) as client:
            workers = BeatWorkers(client, Keys(b"failing/"), AsyncMock(), AsyncMock(), new_worker)
            await asyncio.to_thread(until, lambda: "stopped sending tasks" in caplog.text)
            with pytest.raises(TypeError, match="broken"):
                workers.check()
            await workers.stop()

    asyncio.run(run_beat())
    assert "TypeError: broken" in caplog.text
