"""The stores of a test kit: waiting runs what is ready, and in eager mode so does enqueuing."""

import functools
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable
from contextlib import aclosing, suppress
from typing import Any, Protocol, TypeVar

from coord.workers.app.driven import DrivenStore, driven
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.operations.ids import resolved
from coord.workers.jobs.queries.waits import Told
from coord.workers.jobs.store import JobStore
from coord.workers.testing.kit_failures import Failures

T = TypeVar("T")
Method = Callable[..., Coroutine[Any, Any, Any]]


class World(Protocol):
    """What the stores need of `KitWorld`."""

    failures: Failures

    async def awaited(self, work: Coroutine[Any, Any, T]) -> T:
        """Return the result of `work`; if it waits, run everything that can run now."""

    async def run_if_eager(self) -> None:
        """Run everything that can run now, in eager mode."""


def _eager(name: str) -> Any:
    @functools.wraps(getattr(JobStore, name))
    async def call(self: "KitStore", *args: Any, **kwargs: Any) -> Any:
        answer = await getattr(JobStore, name)(self, *args, **kwargs)  # a test may patch it
        await self.world.run_if_eager()
        return answer

    return call


class KitStore(DrivenStore):
    """See JobStore."""

    world: World
    enqueue = _eager("enqueue")
    enqueue_many = _eager("enqueue_many")
    signal = _eager("signal")
    signal_or_start = _eager("signal_or_start")

    async def awaited(self, work: Coroutine[Any, Any, T]) -> T:
        """See DrivenStore."""
        return await self.world.awaited(work)

    async def wait(self, job_id: JobId | str) -> JobOutcome:
        """See JobStore."""
        job_id = await resolved(self.site, job_id)
        ending = await self.awaited(super().wait(job_id))
        self.world.failures.note_seen([job_id])
        return ending

    def endings(
        self, job_ids: Iterable[JobId | str], *args: Any, **kwargs: Any
    ) -> AsyncGenerator[list[Told], None]:
        """See JobStore."""
        ids: list[str] = list(job_ids)
        return self._noted(ids, driven(self, super().endings(ids, *args, **kwargs)))

    async def _noted(
        self, ids: list[str], batches: AsyncGenerator[list[Told], None]
    ) -> AsyncGenerator[list[Told], None]:
        async with aclosing(batches):
            async for told in batches:
                for number, _ in told:
                    with suppress(UnknownJob):  # a row without a job
                        self.world.failures.note_seen([await resolved(self.site, ids[number])])
                yield told


def waiting_in_world(store: T, world: World) -> T:
    """Let `wait` of a store of pipelines or gates run what is ready."""
    wait: Method = store.wait  # type: ignore[attr-defined]
    vars(store)["wait"] = lambda *args, **kwargs: world.awaited(wait(*args, **kwargs))
    return store
