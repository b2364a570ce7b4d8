"""Cancels requests at random moments, singly or in groups, without waiting for them to end.

Programs do this when a user leaves, a timeout passes or another task fails. The cancelled work then
continues for a while, concurrently with the program's next requests.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from coord.errors import CoordError
from simulation.recipes.actor import Actor

_TIMEOUTS_S = (0.0, 0.0, 0.001, 0.005, 0.02, 0.3)
_PAUSES_S = (0.0, 0.0, 0.001, 0.005, 0.02)


async def request_briefly[T](
    actor: Actor, ask: Callable[[], Coroutine[Any, Any, T]], most: int = 1
) -> list[T]:
    """Start up to `most` identical requests, and cancel those that are not answered quickly.

    Returns:
        The answers that came in time. The program may continue before the cancelled requests have
        ended.

    Raises:
        CoordError: the error of one of them, if none succeeded in time.
    """
    rng = actor.rng
    requests = [asyncio.ensure_future(ask()) for _ in range(rng.randint(1, most))]
    try:
        await asyncio.wait(requests, timeout=rng.choice(_TIMEOUTS_S))
    finally:
        finished = [task for task in requests if task.done()]
        for task in requests:
            if task not in finished:
                task.cancel()
                task.add_done_callback(_raise_if_unexpected)
                actor.count("waits cancelled")
    errors = [error for task in finished if (error := task.exception()) is not None]
    answers = [task.result() for task in finished if task.exception() is None]
    if errors and not answers:
        raise errors[0]
    await asyncio.sleep(rng.choice(_PAUSES_S))
    return answers


async def request_with_cancellations[T](
    actor: Actor, ask: Callable[[], Coroutine[Any, Any, T]]
) -> T:
    """Request something until it succeeds, sometimes after a few cancelled attempts."""
    while actor.rng.random() < 0.2:
        if answers := await request_briefly(actor, ask):
            return answers[0]
    return await ask()


def _raise_if_unexpected(task: asyncio.Task[Any]) -> None:
    """Raise the error of a cancelled wait, unless it comes from the cluster."""
    if not task.cancelled() and not isinstance(task.exception(), CoordError | None):
        task.result()
