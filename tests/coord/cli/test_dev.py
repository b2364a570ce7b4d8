"""`coord dev` starts its console for the first visitor, or after the first jobs."""

import asyncio
import socket
from unittest.mock import AsyncMock

import pytest

from coord.cli import dev
from coord.errors import Unavailable
from coord.workers.worker.shutdown import Shutdown, Urgency
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.integration


@pytest.fixture
def listening():
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server


def test_the_console_starts_for_its_first_visitor(listening, monkeypatch):
    monkeypatch.setattr(dev, "CONSOLE_DELAY_S", 2 * TIMEOUT_S)
    console = AsyncMock()

    async def visit():
        starting = asyncio.create_task(dev._start_console(console, listening, Shutdown()))
        for _ in range(10):
            await asyncio.sleep(0)
        console.start.assert_not_called()
        _, visitor = await asyncio.open_connection(*listening.getsockname())
        await asyncio.wait_for(starting, TIMEOUT_S)
        visitor.close()

    asyncio.run(visit())
    console.start.assert_awaited_once()
    assert listening.fileno() == -1  # only the console has it now


def test_without_a_visitor_it_starts_later_and_its_failure_stops_the_worker(listening, monkeypatch):
    monkeypatch.setattr(dev, "CONSOLE_DELAY_S", 0.01)
    console = AsyncMock()
    console.start.side_effect = Unavailable("the console did not start")
    shutdown = Shutdown()
    with pytest.raises(Unavailable):
        asyncio.run(dev._start_console(console, listening, shutdown))
    assert shutdown.urgency is Urgency.STOP
