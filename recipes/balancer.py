"""Balancer: chooses the instance for the next call: in turn, the least busy, or by weight.

Guarantee: only listed instances are chosen. Once this process knows that an instance has stopped or
lost its lease, no call goes to it. An instance that failed a call is paused until it registers
again or the pause is over. If all are paused, they are used nevertheless. While the list is
unchanged, turns are distributed evenly or, with weights, in proportion to them.

What breaks it: an instance that has just died may still be chosen before its time to live is over,
so calls must be able to fail. Balancers do not share what they know of failures and load.

Cost: choosing needs no request. The list costs one read and one watch.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum
from typing import Protocol

from coord.aliases import Duration, to_seconds
from coord.errors import ErrorCode, Unavailable
from coord.recipes.registry import Instance

PAUSE_S = 5.0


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


class Balancer:
    """Distributes calls over a live list of instances.

    Args:
        instances: the result of `Registry.follow`, already entered.
        policy: how to choose.
        pause_s: how long a failed instance is paused, in seconds.
        now_s: a monotonic clock.
    """

    def __init__(
        self,
        instances: Listed,
        policy: Policy = Policy.ROUND_ROBIN,
        *,
        pause: Duration | None = None,
        pause_s: float = PAUSE_S,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        pause_s = to_seconds("pause", pause, pause_s, PAUSE_S)
        self._instances = instances
        self._policy = policy
        self._pause_s = pause_s
        self._now_s = now_s
        self._seen: tuple[Instance, ...] = ()
        self._busy: dict[str, int] = {}
        self._credit: dict[str, int] = {}
        self._last_turn: dict[str, int] = {}
        self._turns = 0
        self._paused_until_s: dict[str, float] = {}

    def pick(self) -> Instance:
        """Choose an instance. If the call to it fails, report this with `failed`.

        Raises:
            Unavailable: no instance is listed.
        """
        able = self._able()
        self._turns += 1
        match self._policy:
            case Policy.ROUND_ROBIN:
                chosen = min(able, key=self._turn)
            case Policy.LEAST_BUSY:
                chosen = min(able, key=lambda each: (self._load(each), self._turn(each)))
            case Policy.WEIGHTED:
                chosen = self._next_by_weight(able)
        self._last_turn[chosen.address] = self._turns
        return chosen

    @contextmanager
    def calling(self) -> Iterator[Instance]:
        """Choose an instance for a `with` block, and count a call in progress during the block.

        If the block raises OSError, TimeoutError or Unavailable, the instance counts as failed. The
        error is passed on.

        Raises:
            Unavailable: no instance is listed.
        """
        chosen = self.pick()
        self._busy[chosen.address] = self._busy.get(chosen.address, 0) + 1
        try:
            yield chosen
        except (OSError, Unavailable):
            self.failed(chosen)
            raise
        finally:
            self._busy[chosen.address] -= 1
            if not self._busy[chosen.address]:
                del self._busy[chosen.address]

    def failed(self, instance: Instance) -> None:
        """Pause an instance, because a call to it has failed."""
        self._paused_until_s[instance.address] = self._now_s() + self._pause_s

    @property
    def paused(self) -> tuple[str, ...]:
        """The addresses of the instances that are paused now."""
        now_s = self._now_s()
        return tuple(sorted(a for a, end_s in self._paused_until_s.items() if end_s > now_s))

    def busy(self, instance: Instance) -> int:
        """Return how many calls of this balancer to an instance are in progress."""
        return self._busy.get(instance.address, 0)

    def _able(self) -> tuple[Instance, ...]:
        living = self._instances.living
        if living is not self._seen:
            self._forget_gone(living)
        if not living:
            raise Unavailable("no instance is listed", ErrorCode.KEY_NOT_FOUND)
        if not self._paused_until_s:
            return living
        paused = frozenset(self.paused)
        return tuple(each for each in living if each.address not in paused) or living

    def _forget_gone(self, living: tuple[Instance, ...]) -> None:
        """Forget the data of instances that are gone. If they return, they count as new."""
        self._seen = living
        addresses = {each.address for each in living}
        for table in (self._credit, self._last_turn, self._paused_until_s):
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
        turn = sum(each.weight for each in able)
        for each in able:
            kept = max(-turn, min(turn, self._credit.get(each.address, 0)))
            self._credit[each.address] = kept + each.weight
        chosen = max(able, key=lambda each: self._credit[each.address])
        self._credit[chosen.address] -= turn
        return chosen
