"""The crew of children: how it takes the death of one that had done nothing."""

import asyncio
import os
import signal
from unittest.mock import Mock

import pytest

from coord.recipes.parts.timer import WallTimer
from coord.testing.local import in_loop
from coord.workers.child_protocol import Finished, pack
from coord.workers.worker.children.child_pool import RESTART_S, ChildPool, RunTimes
from coord.workers.worker.children.child_process import ChildProcess, last_output
from coord.workers.worker.settings import PoolSettings

pytestmark = pytest.mark.integration


@in_loop
async def test_a_child_that_dies_new_and_idle_is_not_followed_by_the_next_at_once(
    app: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    crew = ChildPool(PoolSettings(app), WallTimer(), RunTimes())
    await crew.start()
    delays: asyncio.Queue[float] = asyncio.Queue()
    monkeypatch.setattr(crew, "_spawn_child", lambda _, delay_s: delays.put_nowait(delay_s))
    for pid in crew.pids:
        os.kill(pid, signal.SIGKILL)
    assert await asyncio.wait_for(delays.get(), 20) == RESTART_S
    await crew.stop()


@in_loop
async def test_output_that_overtakes_collected_answers_is_kept_for_a_crash() -> None:
    owner, transport = Mock(), Mock(get_returncode=lambda: None)
    child = ChildProcess(owner, Mock(), concurrent=False)
    child.connection_made(transport)
    child.assigned = {run: Mock() for run in range(1, 100)}
    child.pipe_data_received(2, b"of the first")
    child.pipe_data_received(1, pack(Finished(1, 5)))
    transport.get_pipe_transport(1).pause_reading.assert_called_once()
    child.pipe_data_received(2, b"of the fourth")
    child.pipe_data_received(1, pack(Finished(2, 5)) + pack(Finished(3, 5)))
    assert last_output(child) == "of the fourth"
    assert [len(call.args[1]) for call in owner.on_answered.mock_calls] == [1, 2]
