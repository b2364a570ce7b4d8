"""The stores of a test kit: waiting runs what is ready, and in eager mode so does enqueuing."""

import functools
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable
from contextlib import aclosing, suppress
from typing import Any, Protocol

from coord.workers.functions.driven import DrivenStore, driven
from coord.workers.jobs.errors import UnknownJob
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.operations.ids import resolved
from coord.workers.jobs.queries.waits import IndexedOutcome
from coord.workers.jobs.store import JobStore
from coord.workers.testing.kit_failures import Failures

Method = Callable[..., Coroutine[Any, Any, Any]]


class World(Protocol):
    """What the stores need of `KitWorld`."""

    failures: Failures

    async def awaited[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Return the result of `work`; if it waits, run everything that can run now."""

    async def run_if_eager(self) -> None:
        """Run everything that can run now, in eager mode."""


def _make_eager_method(name: str) -> Any:
    """Wrap a `JobStore` method so that an eager kit runs the ready jobs after each call."""

    @functools.wraps(getattr(JobStore, name))
    async def call(self: KitStore, *args: Any, **kwargs: Any) -> Any:
        answer = await getattr(JobStore, name)(self, *args, **kwargs)  # a test may patch it
        await self.world.run_if_eager()
        return answer

    return call


class KitStore(DrivenStore):
    """A job store whose waiting methods run the kit's jobs."""

    world: World
    _enqueue = _make_eager_method("_enqueue")
    enqueue_many = _make_eager_method("enqueue_many")
    signal = _make_eager_method("signal")
    signal_or_start = _make_eager_method("signal_or_start")

    async def awaited[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Await `work`, running the kit's jobs if it has to wait."""
        return await self.world.awaited(work)

    async def wait(self, job_id: JobId | str) -> JobOutcome:
        """Run the kit until a job ends, and return the job's outcome."""
        job_id = await resolved(self.job_space, job_id)
        outcome = await self.awaited(super().wait(job_id))
        self.world.failures.note_seen([job_id])
        return outcome

    def endings(
        self, job_ids: Iterable[JobId | str], *args: Any, **kwargs: Any
    ) -> AsyncGenerator[list[IndexedOutcome]]:
        """Yield batches of outcomes like `JobStore.endings`, running the kit while waiting."""
        ids: list[str] = list(job_ids)
        return self._mark_as_seen(ids, driven(self, super().endings(ids, *args, **kwargs)))

    async def _mark_as_seen(
        self, ids: list[str], batches: AsyncGenerator[list[IndexedOutcome]]
    ) -> AsyncGenerator[list[IndexedOutcome]]:
        async with aclosing(batches):
            async for batch in batches:
                for number, _ in batch:
                    with suppress(UnknownJob):  # a row without a job
                        self.world.failures.note_seen([await resolved(self.job_space, ids[number])])
                yield batch


def patch_store_wait[T](store: T, world: World) -> T:
    """Patch a pipeline or gate store so that its `wait` runs the kit's jobs; return it."""
    wait: Method = store.wait  # type: ignore[attr-defined]
    vars(store)["wait"] = lambda *args, **kwargs: world.awaited(wait(*args, **kwargs))
    return store
