"""A job store whose jobs run only while somebody waits for them, as in the test kit."""

from collections.abc import AsyncGenerator, Coroutine
from contextlib import aclosing
from typing import Any

from coord.workers.jobs.store import JobStore


class DrivenStore(JobStore):
    """A job store that runs jobs only during waits that go through `awaited`."""

    async def awaited[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Return the result of `work`, and run the jobs that it may wait for."""
        raise NotImplementedError


def driven[T](store: JobStore, items: AsyncGenerator[T]) -> AsyncGenerator[T]:
    """Wrap a generator so that a `DrivenStore` runs jobs while each item is awaited."""
    return _iterate_while_running_jobs(store, items) if isinstance(store, DrivenStore) else items


async def _iterate_while_running_jobs[T](
    store: DrivenStore, items: AsyncGenerator[T]
) -> AsyncGenerator[T]:
    async def read_next() -> list[T]:
        async for next_item in items:
            return [next_item]
        return []

    async with aclosing(items):
        while next_items := await store.awaited(read_next()):
            yield next_items[0]
