"""A job store whose jobs run only while somebody waits for them, as in the test kit."""

from collections.abc import AsyncGenerator, Coroutine
from contextlib import aclosing
from typing import Any, TypeVar

from coord.workers.jobs.store import JobStore

T = TypeVar("T")


class DrivenStore(JobStore):
    """A store that has to be told of each wait."""

    async def awaited(self, work: Coroutine[Any, Any, T]) -> T:
        """Return the result of `work`, and run the jobs that it may wait for."""
        raise NotImplementedError


def driven(store: JobStore, items: AsyncGenerator[T, None]) -> AsyncGenerator[T, None]:
    """Return a generator that waits for jobs, such that its store is told of each wait."""
    return _driven(store, items) if isinstance(store, DrivenStore) else items


async def _driven(store: DrivenStore, items: AsyncGenerator[T, None]) -> AsyncGenerator[T, None]:
    async def following() -> list[T]:
        async for each in items:
            return [each]
        return []

    async with aclosing(items):
        while found := await store.awaited(following()):
            yield found[0]
