"""What all parts of the in-memory network share: time, random numbers, faults.

The owner provides the time and the random numbers, so the same seed always gives the same run. A
direction from one host to another can be blocked; the opposite direction is independent.
"""

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Protocol


class Timeline(Protocol):
    """The owner's virtual time."""

    @property
    def now_ms(self) -> float:
        """The present moment."""
        ...

    def at(self, due_ms: float, action: Callable[[], None]) -> object:
        """Schedule `action` for `due_ms`; actions for the same time run in order of scheduling."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultRates:
    """Fault rates of the network, per message, from 0.0 to 1.0; by default there are no faults."""

    loss: float = 0.0
    """Loss of a message between peers."""
    duplicate: float = 0.0
    """Duplication of a message between peers, which the real transport never does."""
    breaks: float = 0.0
    """Break of a client's connection, with the loss of this message and all later ones."""
    delay_min_ms: float = 0.0
    delay_mean_ms: float = 0.0
    """Mean of the random delay that is added to the minimum, exponentially distributed. It reorders
    messages between peers, but not those of a client's connection.
    """
    straggler: float = 0.0
    """Delay of a message by a factor of up to fifty."""


_STRAGGLE_FACTOR_MAX = 50.0


class Space:
    """The environment of one network: time, random numbers, faults and blocked directions.

    Args:
        timeline: the virtual time.
        luck: the random number generator.
        weather: the fault rates, which may be replaced during a run.
    """

    def __init__(self, timeline: Timeline, luck: Random, weather: FaultRates) -> None:
        self.timeline = timeline
        self.weather = weather
        self.last_arrival_ms = 0.0
        """When the slowest of the messages sent so far arrives, unless it is blocked."""
        self._random = luck
        self._cuts: set[tuple[str, str]] = set()

    @property
    def now_ms(self) -> float:
        """The present moment."""
        return self.timeline.now_ms

    def happens(self, chance: float) -> bool:
        """Return True with this probability; for 0, no random number is used."""
        return chance > 0 and self._random.random() < chance

    def delay_ms(self) -> float:
        """Return a random delay for one message."""
        rates = self.weather
        delay_ms = rates.delay_min_ms
        if rates.delay_mean_ms > 0:
            delay_ms += self._random.expovariate(1.0) * rates.delay_mean_ms
        if self.happens(rates.straggler):
            delay_ms *= self._random.uniform(1.0, _STRAGGLE_FACTOR_MAX)
        self.last_arrival_ms = max(self.last_arrival_ms, self.now_ms + delay_ms)
        return delay_ms

    def after(self, delay_ms: float, action: Callable[[], None]) -> None:
        """Schedule `action` in `delay_ms`."""
        self.timeline.at(self.timeline.now_ms + delay_ms, action)

    def cut(self, source: str, target: str) -> None:
        """Block the direction from one host to another; no effect if already blocked."""
        self._cuts.add((source, target))

    def heal(self, source: str, target: str) -> None:
        """Unblock a direction; no effect if it is not blocked."""
        self._cuts.discard((source, target))

    def is_cut(self, source: str, target: str) -> bool:
        """Whether the direction from one host to another is blocked."""
        return (source, target) in self._cuts
