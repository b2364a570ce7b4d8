"""The relay of a worker follows a reload, whenever that comes."""

import asyncio
import signal
from unittest.mock import AsyncMock, Mock

import pytest
import structlog

from coord.testing.local import in_loop
from coord.workers.child_protocol import Loaded
from coord.workers.service import worker_relay


def run(relay, fork, *, is_stopping):
    pool = Mock(
        application=Loaded({}),
        edits=Mock(is_untried=False),
        launcher=Mock(fork_program=fork),
        is_stopping=is_stopping,
    )
    return relay.run(pool, Mock(), Mock())


@pytest.mark.parametrize("reload_during", ["fork", "start"])
@in_loop
async def test_a_reload_replaces_a_starting_relay_and_only_a_crash_is_an_error(
    monkeypatch, reload_during
):
    monkeypatch.setattr(worker_relay, "RESTART_S", 0)
    relay, forks = worker_relay.WorkerRelay("sqlite:///shop.db", []), list[Mock]()

    def reload_at(moment):
        if moment == reload_during and len(forks) == 1:
            relay.restart()

    async def wait():
        reload_at("start")
        if forks[-1].kill.called:
            return -signal.SIGKILL
        return -signal.SIGTERM if forks[-1].terminate.called else 7

    async def fork(*_):
        if len(forks) == 2:
            raise asyncio.CancelledError
        forks.append(Mock(wait=wait))
        reload_at("fork")
        return forks[-1]

    with structlog.testing.capture_logs() as logs, pytest.raises(asyncio.CancelledError):
        await run(relay, fork, is_stopping=False)
    assert [each["exit_code"] for each in logs] == [7]  # that of the second


@in_loop
async def test_a_fork_that_dies_with_its_stopping_worker_is_no_error():
    fork = AsyncMock(side_effect=[Mock(wait=AsyncMock(return_value=-signal.SIGKILL))])
    with structlog.testing.capture_logs() as logs:
        await run(worker_relay.WorkerRelay("sqlite:///shop.db", []), fork, is_stopping=True)
    assert logs == []
