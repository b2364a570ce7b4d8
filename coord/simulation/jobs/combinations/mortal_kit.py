"""The test kit with a worker that can die between any two writes to the store."""

from collections.abc import Callable

from coord.client import ops
from coord.protocol.requests import LeaseRevoke, RangeReply
from coord.workers.facade.app import App
from coord.workers.testing.kit import Kit
from coord.workers.testing.kit_calls import Driver
from coord.workers.testing.kit_world import KitWorld
from coord.workers.worker.shutdown import Urgency


class MortalKit(Kit):
    """A kit that asks `dies` before each write of a running worker, telling if it holds jobs.

    `cut_off` gets the key of each job of the default queue that the worker held at its death.
    """

    def __init__(
        self, app: App, start: str, dies: Callable[[bool], bool], cut_off: list[bytes]
    ) -> None:
        super().__init__(app, start=start)
        self._dies = dies
        self._cut_off = cut_off

    def _new_world(self, driver: Driver | None = None) -> KitWorld:
        assert driver is not None
        world = _World(self._app, self._start, self._patience_s, driver.place, host=driver.host)
        world.dies, world.cut_off = self._dies, self._cut_off
        return world


class _World(KitWorld):
    """A death ends the leases of the worker, which fences all that it still does."""

    dies: Callable[[bool], bool]
    cut_off: list[bytes]
    _is_dead = False

    def _on_write(self) -> None:
        super()._on_write()
        worker, sessions = self._worker, self.cluster.sessions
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

    async def _quiet(self, depth: int) -> None:
        await super()._quiet(depth)
        while self._is_dead and not depth:
            await self._end()
            await self._start()
            await super()._quiet(depth)

    async def _start(self) -> None:
        self._is_dead = False
        await super()._start()
