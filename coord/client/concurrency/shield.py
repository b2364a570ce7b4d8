"""Awaits shared work that continues when one of its waiting tasks is cancelled."""

import asyncio


async def outlasting[T](work: asyncio.Future[T]) -> T:
    """Await `work`, which continues if the waiting task is cancelled.

    Unlike `asyncio.shield`, this never logs an error if the work then fails and nobody is waiting.
    """
    # Every claim waits here, and `asyncio.wait` would add a twentieth to its CPU time.
    ended = work.get_loop().create_future()

    def wake(_: object) -> None:
        if not ended.done():
            ended.set_result(None)

    work.add_done_callback(wake)
    try:
        await ended
    except asyncio.CancelledError:
        work.remove_done_callback(wake)
        work.add_done_callback(_retrieve_exception)
        raise
    return work.result()


def _retrieve_exception[T](work: asyncio.Future[T]) -> None:
    if not work.cancelled():
        work.exception()
