"""Lets a task's requests wait out an outage, because its message may be gone already.

Celery has no point at which it would send a task's retry, replacement, callbacks or result again.
So each single request waits, whichever of them it belongs to, and also the one that connects. It
waits within the client, which repeats a write under the same number: the cluster applies it once.

- A waiting task delays a warm shutdown. The wait counts towards its `time_limit` and
  `soft_time_limit`.
- If you set `outage_seconds`, a call fails after that time. However, coord always tries for at
  least a minute to store a result. The same applies to states stored by the worker's main process,
  such as the failure of a task whose process was killed.
- Outside a worker, sending a task fails with `OperationalError` after 10 s. A cluster normally
  elects a new leader within that time.
- A `get()` that is already waiting continues until its `timeout`, including for chords and chains.
  It raises `Unavailable` if the outage has not ended by then. A `get()` that starts during an
  outage can raise this error after 10 s; call it again.
"""

import asyncio
import logging
import math
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

from coord.client.client import Client
from coord.client.retrying import RETRY_S, until_answered
from coord.errors import CoordError, Misuse
from coord.protocol.limits import WRITER_TTL_MS

OPTION = "outage_seconds"
RECORDING_S = 60.0
"""The wait for storing a state outside a task. It is limited so as not to block a worker."""
WARN_S = 10.0
_CLIENT_TIMEOUT_S = 10.0  # the timeout of a request
_TRY_MS_MAX = WRITER_TTL_MS / 2  # the cluster remembers its answers for longer
_REQUESTS = frozenset({"get", "put", "delete", "txn", "grant"})

log = logging.getLogger("coord.celery")
_minimum_wait_s = ContextVar("coord_celery_recording", default=0.0)
_deadline_s = ContextVar("coord_celery_deadline", default=0.0)


@contextmanager
def recording() -> Iterator[None]:
    """Let this thread wait for at least RECORDING_S, while it records what a task did."""
    with waiting(RECORDING_S):
        yield


@contextmanager
def waiting(seconds: float) -> Iterator[None]:
    """Let this thread wait `seconds` for the cluster, if that exceeds the normal timeout."""
    token = _minimum_wait_s.set(
        max(_minimum_wait_s.get(), seconds if seconds > _CLIENT_TIMEOUT_S else 0.0)
    )
    try:
        yield
    finally:
        _minimum_wait_s.reset(token)


def outage_s(options: Any) -> float:
    """Return how long tasks wait, according to the options of the transport.

    Raises:
        Misuse: the option is no number of seconds.
    """
    value = (options or {}).get(OPTION)
    try:
        seconds = math.inf if value is None else float(value)
    except TypeError, ValueError:
        seconds = math.nan
    if not seconds >= 0:
        raise Misuse(f"{OPTION} must be a number of seconds, 0 or more; got {value!r:.100}")
    return seconds


def patience_s() -> float:
    """Return how long this thread waits for the cluster; 0 for the normal timeout."""
    celery = sys.modules.get("celery")  # kombu can be used without it
    task = celery.current_task.app.current_worker_task if celery and celery.current_task else None
    if task is None or task.request.is_eager:
        return _minimum_wait_s.get()
    return max(_minimum_wait_s.get(), outage_s(task.app.conf.broker_transport_options))


async def patiently[R](work: Coroutine[Any, Any, R], wait_s: float, *, warn: bool = True) -> R:
    """Await a coroutine whose requests through a `PatientClient` may wait `wait_s` in total."""
    text = "a task is waiting for the cluster, which has not answered for %g s"
    warning = asyncio.get_running_loop().call_later(WARN_S, log.warning, text, WARN_S)
    if not warn:
        warning.cancel()
    token = _deadline_s.set(time.monotonic() + wait_s if wait_s else 0.0)
    try:
        return await work
    finally:
        _deadline_s.reset(token)
        warning.cancel()


class PatientClient:
    """A proxy for a client. Within `patiently`, its requests survive an outage."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._client, name)
        return (
            partial(_retry_through_outage, attribute)
            if name in _REQUESTS and _deadline_s.get()
            else attribute
        )


async def _retry_through_outage[R](
    request: Callable[..., Awaitable[R]], /, *args: Any, **options: Any
) -> R:
    def attempt() -> Awaitable[R]:
        left_ms = (_deadline_s.get() - time.monotonic()) * 1000
        limit = {"timeout": min(left_ms, _TRY_MS_MAX) / 1000} if left_ms > 0 else {}
        return request(*args, **options | limit)

    def warn_or_give_up(error: CoordError) -> None:
        if time.monotonic() + RETRY_S >= _deadline_s.get():
            raise error
        log.warning("a task is still waiting for the cluster: %s", error)

    return await until_answered(attempt, warn_or_give_up)
