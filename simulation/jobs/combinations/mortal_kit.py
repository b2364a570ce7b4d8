"""The test kit with a worker that can die between any two writes to the store.

The previous release imports this file too, so it must not import the simulator of clusters.
"""

from collections.abc import Callable

from coord.client import ops
from coord.protocol.requests import LeaseRevoke, RangeReply
from coord.workers.app.app import App
from coord.workers.testing.kit import Kit
from coord.workers.testing.kit_calls import Driver
from coord.workers.testing.kit_world import KitWorld
from coord.workers.worker.shutdown import Urgency


class MortalKit(Kit):
    """A kit that calls `dies(has_jobs)` before each write of a running worker.

    `cut_off` gets the key of each job of the default queue that the worker held at its death.
    """

    def __init__(
        self, app: App, start: str, dies: Callable[[bool], bool], cut_off: list[bytes]
    ) -> None:
        super().__init__(app, start=start, check_failures=False)
        self._dies = dies
        self._cut_off = cut_off

    def _new_world(self, driver: Driver | None = None) -> KitWorld:
        assert driver is not None
        world = _World(self._app, self._start, self._patience_s, driver.place, host=driver.host)
        world.dies = self._dies
        world.cut_off = self._cut_off
        return world


class _World(KitWorld):
    """A death ends the leases of the worker, which fences all that it still does."""

    dies: Callable[[bool], bool]
    cut_off: list[bytes]
    _is_dead = False

    def _on_write(self) -> None:
        super()._on_write()
        worker = self._worker
        sessions = self.cluster.sessions
        if worker is None or not sessions or self._is_dead:
            return
        held = self.cluster.store.read(ops.get(self.app.places.queue("default").held, prefix=True))
        assert isinstance(held, RangeReply)
        if self.dies(bool(held.kvs)):
            self._is_dead = True
            self.cut_off += (kv.key for kv in held.kvs)
            for session in sessions:
                self.cluster.write(LeaseRevoke(session.lease))
            self.cluster.notice_lost_sessions()
            worker.shutdown.request(Urgency.NOW)

    async def _run_until_idle(self, depth: int) -> None:
        await super()._run_until_idle(depth)
        while self._is_dead and not depth:
            await self._stop_worker()
            await self._start_worker()
            await super()._run_until_idle(depth)

    async def _start_worker(self) -> None:
        self._is_dead = False
        await super()._start_worker()
