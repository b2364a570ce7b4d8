"""Lets a coroutine use the database connections of the synchronous code around it."""

import asyncio
from collections.abc import Callable

from asgiref.sync import SyncToAsync, sync_to_async
from django.db import connections


async def call_on_sync_thread[R](function: Callable[..., R], *args: object) -> R:
    """Call a function on the thread that has the caller's connections and their transactions.

    That thread may have ended with its request, or be blocked in `asyncio.run`. The function then
    runs on another thread, outside any transaction.
    """
    has_started = False

    def call() -> R:
        nonlocal has_started
        has_started = True
        return function(*args)

    def call_and_disconnect() -> R:
        try:
            return function(*args)
        finally:
            connections.close_all()

    result: R
    if not _is_on_sync_thread():
        try:
            result = await sync_to_async(call)()
            return result
        except RuntimeError:  # before the start, it means that the thread takes no calls
            if has_started:
                raise
    result = await sync_to_async(call_and_disconnect, thread_sensitive=False)()
    return result


def _is_on_sync_thread() -> bool:
    """Tell whether this thread runs synchronous code for another event loop, such as a view."""
    served_loop = getattr(SyncToAsync.threadlocal, "main_event_loop", None)
    return bool(
        served_loop and served_loop.is_running() and served_loop is not asyncio.get_running_loop()
    )
