"""Repeats a request until the cluster answers.

The client itself retries each request until its timeout. Background work has no caller to report
that timeout to, so it keeps retrying until the client is closed.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NoReturn

from coord.errors import CoordError, ErrorCode, MaybeDone, Unavailable

RETRY_S = 0.2  # avoids a busy loop where a request fails immediately
_NO_SPACE_S = 1.0  # space is freed slowly, and each retry sends all its bytes again
OUTAGE = (Unavailable, MaybeDone)

type OnError = Callable[[CoordError], object]
"""Called with each error before the pause. It may log or record the error, or raise to stop."""
type Errors = type[CoordError] | tuple[type[CoordError], ...]


async def until_answered[T](
    request: Callable[[], Awaitable[T]], on_error: OnError | None = None, *, on: Errors = OUTAGE
) -> T:
    """Return the result of `request()`, which is called again after each error of the kinds `on`.

    By default that includes `MaybeDone`, so a repetition must do no harm.

    Raises:
        CoordError: the client was closed, or the error is of another kind.
    """
    while True:
        try:
            return await request()
        except on as error:
            if on_error is not None and not is_closed(error):
                on_error(error)
            await pause_before_retry(error, RETRY_S)


async def keep_running(
    step: Callable[[], Awaitable[object]], on_error: OnError | None = None, *, on: Errors = OUTAGE
) -> NoReturn:
    """Await `step()` again and again, also through outages; see `until_answered`."""
    while True:
        await until_answered(step, on_error, on=on)


async def pause_before_retry(error: CoordError, pause_s: float = RETRY_S) -> None:
    """Wait after a temporary error; raise it again if the client was closed."""
    if is_closed(error):
        raise error
    await asyncio.sleep(pause_after(error, pause_s))


def pause_after(error: BaseException, pause_s: float = RETRY_S) -> float:
    """Return the seconds to wait after an error; more than `pause_s` if the cluster is full."""
    is_full = isinstance(error, CoordError) and error.code is ErrorCode.NO_SPACE
    return max(pause_s, _NO_SPACE_S) if is_full else pause_s


def is_closed(error: CoordError) -> bool:
    """Return whether an error says that the client was closed, so that no retry can succeed."""
    return error.code is ErrorCode.STOPPING
