"""Balancer: picks an instance for each call by round robin, lowest load or weight.

docs/recipes/balancer.md has the guarantees and caveats.

Cost: choosing needs no request. The list costs one read and one watch.
"""

import functools
import inspect
import math
import threading
import time
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager
from enum import Enum
from http import HTTPStatus
from typing import Protocol

from attrs import define

from coord.aliases import Duration, to_seconds
from coord.errors import ErrorCode, Misuse, Unavailable
from coord.recipes.parts.call_failures import Failure, failure_of, status_of
from coord.recipes.registry import Instance

PAUSE_S = 5.0
PAUSE_S_MAX = 60.0
SERVER_ERRORS_MAX = 5
_STATUS_ATTRIBUTES = {
    "aiohttp.ClientResponse": "status",
    "httpx.Response": "status_code",
    "httpx2.Response": "status_code",
    "requests.Response": "status_code",
    "http.HTTPResponse": "status",
    "urllib3.BaseHTTPResponse": "status",
}


class Policy(Enum):
    """How the next instance is chosen."""

    ROUND_ROBIN = "round robin"  #: each in turn
    LEAST_BUSY = "least busy"  #: fewest calls in progress for its weight; in turn among equals
    WEIGHTED = "weighted"  #: in turn, in proportion to the weights, evenly mixed


class Listed(Protocol):
    """The living instances, as returned by `Registry.follow`."""

    @property
    def living(self) -> tuple[Instance, ...]:
        """The living instances."""
        ...


@define
class _Streak:
    """The consecutive server errors of an instance, and the last pause that they have caused."""

    errors: int = 0
    pause_s: float = 0.0


class Balancer:
    """Distributes calls over a live list of instances. Threads and tasks may share it.

    Args:
        instances: the result of `Registry.follow` or `blocking.Registry.follow`, already entered.
        policy: how to choose.
        pause: how long a failed instance is paused. For server errors, it doubles up to a minute.
        now_s: a monotonic clock.
    """

    def __init__(
        self,
        instances: Listed,
        policy: Policy = Policy.ROUND_ROBIN,
        *,
        pause: Duration | None = None,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        pause_s = to_seconds("pause", pause, PAUSE_S)
        self._instances = instances
        self._policy = policy
        self._pause_s = pause_s
        self._now_s = now_s
        self._seen: tuple[Instance, ...] = ()
        self._busy: dict[str, int] = {}
        self._credit: dict[str, int] = {}
        self._last_turn: dict[str, int] = {}
        self._turns = 0
        self._choosing = threading.RLock()
        self._paused_until_s: dict[str, float] = {}
        self._streaks: dict[str, _Streak] = {}

    def pick(self) -> Instance:
        """Choose an instance. If the call to it fails, report this with `failed`.

        Raises:
            Unavailable: no instance is listed.
        """
        living = self._instances.living  # outside the lock, as it may wait for the client's thread
        with self._choosing:
            return self._choose(self._able(living, ()))

    def _choose(self, able: tuple[Instance, ...]) -> Instance:
        self._turns += 1
        match self._policy:
            case Policy.ROUND_ROBIN:
                chosen = min(able, key=self._turn)
            case Policy.LEAST_BUSY:
                chosen = min(
                    able, key=lambda instance: (self._load(instance), self._turn(instance))
                )
            case Policy.WEIGHTED:
                chosen = self._next_by_weight(able)
        self._last_turn[chosen.address] = self._turns
        return chosen

    @contextmanager
    def calling(self) -> Iterator[Instance]:
        """Choose an instance for a `with` block, and count a call in progress during the block.

        If the block raises a connection error or a timeout of httpx, Requests, aiohttp, gRPC or the
        standard library, the instance is paused. So it is after five errors in a row with a status
        of 500 or more. Every error is re-raised.

        Raises:
            Unavailable: no instance is listed.
        """
        chosen = self._begin(self._instances.living, [])
        try:
            yield chosen
        except Exception as error:
            self._note_error(chosen, error)
            raise
        finally:
            self._end(chosen)
        self._note_answer(chosen, HTTPStatus.OK)

    def call[T](
        self, request: Callable[[Instance], T], *, idempotent: bool = False, max_attempts: int = 3
    ) -> T:
        """Return `request(instance)`; if no connection was made, try another instance.

        Failures pause an instance as in `calling`. A returned HTTP response with a status of 500 or
        more also counts as a server error.

        Args:
            request: makes one request to the instance that it is given.
            idempotent: whether the request is safe to run twice. If so, it is also retried after a
                timeout or a broken connection.
            max_attempts: the maximum number of different instances to try.

        Raises:
            Unavailable: no instance is listed.
            Exception: the error of the last attempt.
        """
        tried: list[str] = []
        living = self._instances.living
        while True:
            chosen = self._begin(living, tried)
            try:
                result = request(chosen)
            except Exception as error:
                self._note_error(chosen, error)
                living = self._instances.living
                if not _may_repeat(error, idempotent, max_attempts, tried, living):
                    raise
                continue
            finally:
                self._end(chosen)
            if inspect.iscoroutine(result):
                result.close()
                detail = "the request is asynchronous; use `await balancer.call_async(...)`"
                raise Misuse(detail)
            self._note_answer(chosen, _status_of_result(result))
            return result

    async def call_async[T](
        self,
        request: Callable[[Instance], Awaitable[T]],
        *,
        idempotent: bool = False,
        max_attempts: int = 3,
    ) -> T:
        """Like `call`, for a request that is awaited."""
        tried: list[str] = []
        living = self._instances.living
        while True:
            chosen = self._begin(living, tried)
            try:
                result = await request(chosen)
            except Exception as error:
                self._note_error(chosen, error)
                living = self._instances.living
                if not _may_repeat(error, idempotent, max_attempts, tried, living):
                    raise
                continue
            finally:
                self._end(chosen)
            self._note_answer(chosen, _status_of_result(result))
            return result

    def _begin(self, living: tuple[Instance, ...], tried: list[str]) -> Instance:
        with self._choosing:
            chosen = self._choose(self._able(living, tried))
            self._busy[chosen.address] = self._busy.get(chosen.address, 0) + 1
        tried.append(chosen.address)
        return chosen

    def _end(self, chosen: Instance) -> None:
        with self._choosing:
            self._busy[chosen.address] -= 1
            if not self._busy[chosen.address]:
                del self._busy[chosen.address]

    def _note_error(self, chosen: Instance, error: Exception) -> None:
        if failure_of(error) is not Failure.NONE:
            self.failed(chosen)
        elif (status := status_of(error)) is not None:
            self._note_answer(chosen, status)

    def _note_answer(self, chosen: Instance, status: int) -> None:
        """Count server errors, and pause an instance that keeps answering with them."""
        address = chosen.address
        if status < HTTPStatus.INTERNAL_SERVER_ERROR:
            if self._streaks:
                with self._choosing:
                    self._streaks.pop(address, None)
            return
        with self._choosing:
            streak = self._streaks.setdefault(address, _Streak())
            streak.errors += 1
            if streak.errors < SERVER_ERRORS_MAX:
                return
            # Calls that were already in progress do not lengthen a pause. If most instances fail,
            # the requests or a shared database are the cause, and the rest could not take the load.
            paused = self.paused
            if address in paused or len(paused) >= len(self._seen) // 2:
                return
            streak.pause_s = max(self._pause_s, min(2 * streak.pause_s, PAUSE_S_MAX))
            self._paused_until_s[address] = self._now_s() + streak.pause_s

    def failed(self, instance: Instance) -> None:
        """Pause an instance, because a call to it has failed."""
        with self._choosing:
            until_s = self._paused_until_s.get(instance.address, -math.inf)
            self._paused_until_s[instance.address] = max(until_s, self._now_s() + self._pause_s)

    @property
    def paused(self) -> tuple[str, ...]:
        """The addresses of the instances that are paused now."""
        now_s = self._now_s()
        with self._choosing:
            return tuple(sorted(a for a, end_s in self._paused_until_s.items() if end_s > now_s))

    def busy(self, instance: Instance) -> int:
        """Return how many calls of this balancer to an instance are in progress."""
        return self._busy.get(instance.address, 0)

    def _able(self, living: tuple[Instance, ...], tried: Collection[str]) -> tuple[Instance, ...]:
        if living is not self._seen:
            self._forget_gone(living)
        if not living:
            raise Unavailable("no instance is listed", ErrorCode.KEY_NOT_FOUND)
        if tried:
            living = tuple(instance for instance in living if instance.address not in tried)
        if not self._paused_until_s:
            return living
        if not (paused := frozenset(self.paused)):
            self._paused_until_s.clear()
        return tuple(instance for instance in living if instance.address not in paused) or living

    def _forget_gone(self, living: tuple[Instance, ...]) -> None:
        """Forget the data of instances that are gone. If they return, they count as new."""
        self._seen = living
        addresses = {instance.address for instance in living}
        for table in (self._credit, self._last_turn, self._paused_until_s, self._streaks):
            for address in table.keys() - addresses:
                del table[address]

    def _turn(self, instance: Instance) -> int:
        return self._last_turn.get(instance.address, 0)

    def _load(self, instance: Instance) -> float:
        return self.busy(instance) / max(instance.weight, 1)

    def _next_by_weight(self, able: tuple[Instance, ...]) -> Instance:
        """Smooth weighted round robin: each instance earns its weight, the richest pays for all.

        Credit is limited to one full turn. Otherwise, credit earned beside instances that are now
        gone would send call after call to the same instance.
        """
        turn = sum(instance.weight for instance in able)
        for instance in able:
            kept = max(-turn, min(turn, self._credit.get(instance.address, 0)))
            self._credit[instance.address] = kept + instance.weight
        chosen = max(able, key=lambda instance: self._credit[instance.address])
        self._credit[chosen.address] -= turn
        return chosen


def _status_of_result(result: object) -> int:
    """Return the status of an HTTP response. Any other result is a success."""
    kind: type = type(result)
    name = _status_attribute(kind)
    status = getattr(result, name, None) if name else None
    return status if isinstance(status, int) else HTTPStatus.OK


@functools.lru_cache
def _status_attribute(kind: type) -> str:
    names = (f"{base.__module__.partition('.')[0]}.{base.__name__}" for base in kind.__mro__)
    return next(filter(None, map(_STATUS_ATTRIBUTES.get, names)), "")


def _may_repeat(
    error: Exception, idempotent: bool, most: int, tried: list[str], living: tuple[Instance, ...]
) -> bool:
    failure = failure_of(error, tried[-1])
    is_safe = failure is Failure.NOT_SENT or (idempotent and failure is Failure.BROKEN)
    return (
        is_safe and len(tried) < most and any(instance.address not in tried for instance in living)
    )
