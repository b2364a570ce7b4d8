"""Records that a job has cancelled a pool call, or has waited for its work with a timeout.

A job that raises `Retry` may be polling its work, or may have given up on it. These facts tell the
two apart; see `started_work`.
"""

import asyncio
import subprocess
import sys
import traceback
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from concurrent.futures import _base as futures_base
from contextlib import suppress
from multiprocessing.pool import ApplyResult, IMapIterator
from typing import Any
from weakref import ref

import msgspec

from coord.workers.child.kept_objects import is_kept
from coord.workers.child.patching import wrap

Original = Callable[..., Any]


class _Wait(msgspec.Struct):
    """A job's wait for its work: through which object, and the globals of the waiting modules."""

    handle: Callable[[], object]
    namespaces: list[dict[str, object]]
    is_kept: bool | None = None


def was_cancelled(work: object) -> bool:
    """Return whether `cancel` was called on a pool call, which a running call ignores."""
    return hasattr(work, "_coord_was_cancelled")


def has_timed_out(work: object) -> bool:
    """Return whether a job has stopped waiting for this work, which must still be running."""
    return hasattr(work, "_coord_wait")


def is_kept_for_polling(work: object) -> bool:
    """Return whether a waiting module keeps the work, so that the job's next run can find it."""
    wait: _Wait | None = getattr(work, "_coord_wait", None)
    if wait is None:
        return False
    if wait.is_kept is None:  # searched once, after the attempt has ended
        handles = (handle for handle in (work, wait.handle()) if handle is not None)
        wait.is_kept = any(is_kept(handle, wait.namespaces) for handle in handles)
    return wait.is_kept


def track_giving_up() -> None:
    """Record cancellations and waits from now on."""
    wrap(Future, "cancel", _cancel)
    for owner, name in (
        (Future, "result"),
        (Future, "exception"),
        (ApplyResult, "wait"),
        (IMapIterator, "next"),
        (subprocess.Popen, "wait"),
    ):
        wrap(owner, name, _wait_for_one)
    # Applications have already imported `wait` and `as_completed`, so their helpers are wrapped.
    wrap(futures_base, "_create_and_install_waiters", _wait_for_many)
    wrap(asyncio.tasks, "_wait", _wait_for_many)
    wrap(asyncio.futures, "_chain_future", _chain)


def _chain(chain: Original, source: Any, destination: Any) -> None:
    """Link a pool call to the future through which asyncio waits for it."""
    if isinstance(source, Future):
        destination._coord_call = ref(source)
    chain(source, destination)


def _cancel(cancel: Original, future: Any) -> object:
    future._coord_was_cancelled = True
    return cancel(future)


def _wait_for_one(wait: Original, work: Any, /, *args: Any, **kwargs: Any) -> object:
    timeout = args[0] if args else kwargs.get("timeout")
    if timeout:  # 0 only asks whether the work has ended
        work._coord_wait = _Wait(ref(work), _list_waiting_modules())
    return wait(work, *args, **kwargs)


def _wait_for_many(wait: Original, futures: Iterable[Any], /, *args: Any) -> object:
    namespaces = _list_waiting_modules()
    for future in futures:
        with suppress(
            AttributeError, TypeError
        ):  # a call that has ended, or an object with `__slots__`
            call = future._coord_call() if hasattr(future, "_coord_call") else future
            call._coord_wait = _Wait(ref(future), namespaces)
    return wait(futures, *args)


def _list_waiting_modules() -> list[dict[str, object]]:
    """Return the globals of the callers that belong to neither Python nor coord."""
    namespaces: dict[str, dict[str, object]] = {}
    for frame, _ in traceback.walk_stack(sys._getframe(1)):
        module = str(frame.f_globals.get("__name__"))
        package = module.partition(".")[0]
        if package not in ("coord", "__main__") and package not in sys.stdlib_module_names:
            namespaces[module] = frame.f_globals
    return list(namespaces.values())
