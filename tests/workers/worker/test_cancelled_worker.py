"""A worker that is cancelled ends, whatever else goes wrong at that moment."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from coord.errors import ErrorCode, Unavailable
from coord.testing.local import LocalClient, LocalCluster, LocalSession, in_loop, settle
from coord.workers.app.app import App
from coord.workers.testing.hand_timer import HandTimer
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.testing.kit_functions import KitFunctions
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.worker import Worker


class _Parted(LocalClient):
    """Cannot reach the cluster when a session is to end."""

    @asynccontextmanager
    async def session(self, *, ttl: float = 10) -> AsyncIterator[LocalSession]:  # type: ignore[override]
        async with super().session(ttl=ttl) as session:
            try:
                yield session
            finally:
                raise Unavailable("nobody answers", ErrorCode.NO_LEADER)


@in_loop
async def test_a_worker_cancelled_while_the_cluster_is_away_does_not_start_over() -> None:
    crew, timer = PoolSettings("inline:app"), HandTimer()
    hands = InlineChildPool(crew, timer, KitFunctions(App(), timer), None)
    worker = Worker(_Parted(LocalCluster()), WorkerSettings("w", crew), timer, crew=hands)
    running = asyncio.create_task(worker.run())
    await settle()
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        async with asyncio.timeout(5.0):
            await running
    assert running.cancelled()
