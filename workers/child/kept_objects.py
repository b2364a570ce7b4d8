"""Tells whether a module keeps an object, so that later jobs can use it or poll it."""

import asyncio
import gc
import threading
import types
from collections import deque
from collections.abc import Iterable
from concurrent.futures import Executor, Future
from multiprocessing.pool import Pool

OBJECTS_MAX = 50_000  # the search blocks the event loop

_NOT_SEARCHED = (
    # These lead to the whole interpreter.
    types.ModuleType,
    types.FunctionType,
    asyncio.AbstractEventLoop,
    # These lead to the local variables of an attempt.
    types.FrameType,
    types.CoroutineType,
    BaseException,
    threading.Thread,
    asyncio.Future,
    Future,
    # These lead to all their unfinished calls, whether anybody will ask for them or not.
    Executor,
    Pool,
)


def is_kept(target: object, namespaces: Iterable[dict[str, object]]) -> bool:
    """Return whether a global variable leads to `target`, through attributes, items or caches.

    Only the nearest OBJECTS_MAX objects are searched. No code of the application runs.
    """
    pending: deque[object] = deque(namespaces)
    seen: set[int] = set()
    while pending and len(seen) < OBJECTS_MAX:
        for referent in gc.get_referents(pending.popleft())[:OBJECTS_MAX]:
            if referent is target:
                return True
            # Unlike isinstance, this does not evaluate a lazy proxy.
            if id(referent) not in seen and not issubclass(type(referent), _NOT_SEARCHED):
                seen.add(id(referent))
                pending.append(referent)
    return False
