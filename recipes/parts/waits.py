"""Waits that end with the session, at a time, with a deadline, or when a key changes.

They use watches and never poll.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from coord.client.concurrency.tasks import first_of as first_of
from coord.client.ops import Text
from coord.client.retrying import until_answered
from coord.errors import Misuse, Unavailable
from coord.protocol.model import EventKind
from coord.recipes.errors import StillHeld, session_lost
from coord.recipes.parts.interfaces import KeptLease, KeyStore, UntilCompacted, next_batch, only
from coord.recipes.parts.timer import Timer


async def through_outages[T](session: KeptLease, attempt: Callable[[], Awaitable[T]]) -> T:
    """Await `attempt()`. If the session is `patient`, retry until the cluster answers."""
    if not getattr(session, "patient", False):
        return await attempt()
    return await until_answered(attempt, on=Unavailable)


async def while_kept[T](session: KeptLease, awaited: Coroutine[Any, Any, T]) -> T:
    """Await `awaited` until the session ends.

    Returns:
        The result of `awaited`, even if the session ended at the same moment.

    Raises:
        SessionLost: the session ended first; `awaited` was cancelled.
    """
    work = asyncio.ensure_future(awaited)
    lost = asyncio.ensure_future(session.lost.wait())
    try:
        await asyncio.wait((work, lost), return_when=asyncio.FIRST_COMPLETED)
        if work.done():
            return work.result()
        raise session_lost(session)
    finally:
        lost.cancel()
        if not work.done():
            work.cancel()
            await asyncio.gather(work, return_exceptions=True)
        elif not work.cancelled():
            work.exception()  # avoids a warning if this task was cancelled just as the work failed


async def until_set(told: asyncio.Event, timer: Timer, due_unix_ms: int | None) -> None:
    """Return when the event `told` is set, or at `due_unix_ms` (None: never)."""
    if due_unix_ms is None:
        await told.wait()
    else:
        await first_of(told.wait(), timer.until(due_unix_ms))


async def until_changed(
    client: KeyStore,
    key: Text,
    revision: int,
    *,
    range_end: Text | None = None,
    prefix: bool = False,
    no_delete: bool = False,
) -> None:
    """Return once a key or range has changed after `revision`, or a compaction may hide a change.

    The keyword arguments are those of `watch`.
    """
    with UntilCompacted():
        async with client.watch(
            key,
            range_end=range_end,
            prefix=prefix,
            start_revision=revision + 1,
            no_delete=no_delete,
        ) as watch:
            await next_batch(watch)


async def until_gone(
    client: KeyStore, key: bytes, create_revision: int, seen_revision: int
) -> None:
    """Return once a key has been deleted, even if it has been created again since.

    Args:
        client: sends the requests.
        key: the key.
        create_revision: which creation of the key is meant.
        seen_revision: a revision at which it existed.
    """
    while True:
        with UntilCompacted():
            async with client.watch(key, start_revision=seen_revision + 1) as watch:
                while True:
                    batch = await next_batch(watch)
                    if any(event.kind is EventKind.DELETE for event in batch.events):
                        return
        # The deletion may be in the compacted history; only the create revision can tell.
        reply = await client.get(key)
        kv = only(reply)
        if kv is None or kv.create_revision != create_revision:
            return
        seen_revision = reply.revision


async def within[T](timeout_ms: float | None, taking: Awaitable[T | None]) -> T:
    """Await the acquisition `taking` for at most `timeout_ms` milliseconds; None for no limit.

    With 0, `taking` must not wait for others, and returns None if it would have to.

    Raises:
        StillHeld: others held it until the deadline; `taking` was cancelled and has cleaned up.
        Unavailable: no member answered before the deadline; `taking` was cancelled.
    """
    try:
        async with asyncio.timeout(timeout_ms / 1000 if timeout_ms else None):
            taken = await taking
    except TimeoutError as error:
        raise given_up(error) from None
    if taken is None:
        raise StillHeld("it is held by someone else")
    return taken


def given_up(error: TimeoutError) -> Unavailable:
    """Return the error for an acquisition that timed out.

    `Holds.take` attaches `StillHeld` to its cancellation if it was waiting for another holder.
    """
    cancelled = error.__cause__
    if cancelled is not None and isinstance(cancelled.__cause__, StillHeld):
        return cancelled.__cause__
    return Unavailable("no member answered before the deadline")


def check_timeout(timeout_ms: float | None) -> None:
    """Raise Misuse if the timeout is not positive."""
    if timeout_ms is not None and not timeout_ms > 0:
        raise Misuse(f"timeout {timeout_ms / 1000:g} must be more than 0")


def check_wait(timeout_ms: float | None) -> None:
    """Raise Misuse if the longest wait for a lock is negative."""
    if timeout_ms is not None and not timeout_ms >= 0:
        raise Misuse(f"timeout {timeout_ms / 1000:g} must be 0 or more")
