"""Finds out whether a call in a `concurrent.futures` pool is delaying other calls.

The pools have no public way to show their queues, so this module reads private attributes.
"""

from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from typing import Any
from weakref import ref


def note_pool(future: Any, pool: object) -> None:
    """Record the pool to which a call was submitted, without keeping that pool alive."""
    future._coord_pool = ref(pool)


def is_queued(work: object) -> bool:
    """Return whether `work` is a call that is still waiting for its pool."""
    return isinstance(work, Future) and not (work.running() or work.done())


def is_delaying_calls(work: object) -> bool:
    """Return whether `work` is a running call in a pool in which other calls are waiting."""
    reference = getattr(work, "_coord_pool", None)
    if reference is None or not (isinstance(work, Future) and work.running()):
        return False
    pool = reference()
    if isinstance(pool, ThreadPoolExecutor):
        return not (pool._shutdown or pool._work_queue.empty())  # a shutdown queues a marker
    if isinstance(pool, ProcessPoolExecutor):
        size: int = vars(pool)["_max_workers"]
        return len(pool._pending_work_items) > size
    return False
