"""Awaits shared work that continues when one of its waiting tasks is cancelled."""

import asyncio


async def outlasting[T](work: asyncio.Future[T]) -> T:
    """Await `work`, which continues if the waiting task is cancelled.

    Unlike `asyncio.shield`, this never logs an error if the work then fails and nobody is waiting.
    """
    try:
        await asyncio.wait((work,))
    except asyncio.CancelledError:
        work.add_done_callback(_retrieve_exception)
        raise
    return work.result()


def _retrieve_exception[T](work: asyncio.Future[T]) -> None:
    if not work.cancelled():
        work.exception()
