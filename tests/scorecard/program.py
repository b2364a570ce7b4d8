"""What the scorecard knows about a program, and the decorator that states it.

A program declares its jobs in a `World`, and returns a function that is called for each tick. That
function enqueues the tick's inputs, and states the intended effects. It never says what a
particular situation should give. No program sets an option only to be safe, except those that show
the remedy of a trade.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from attrs import frozen

from tests.scorecard.situations import (
    COMMON,
    FOR_DAILY,
    FOR_FREQUENT,
    FOR_SCHEDULED,
    HOUR,
    SITUATIONS,
)

if TYPE_CHECKING:
    from tests.scorecard.world import World

EVERY_HOUR = "0 * * * *"
EVERY_NIGHT = "0 2 * * *"
SHOPS = ("north", "south")
PATIENCE = 5 * HOUR
"""With default retries, a failure that ends within this time must change no result."""

type OnTick = Callable[[int], object]
type Declare = Callable[[World], OnTick]


@frozen
class Program:
    """One row of the scorecard.

    Attributes:
        declare: declares the jobs.
        interval: the time between ticks.
        is_scheduled: whether it has schedules.
        is_fed: whether it also gets inputs from outside, although it has schedules.
        catches_up_pause: whether the runs of a pause are meant to run afterwards.
        gives_up_on: the classes that its `except` clause names, and that may therefore end the
            retries early. `Exception`, `OSError` and `StepFailed` do not count.
        patience: it must outlast failures up to this duration. Less if it states a deadline.
        also: the situations that it meets besides the usual ones.
        only: the situations that it meets instead of the usual ones, besides "calm".
    """

    declare: Declare
    interval: int
    is_scheduled: bool = False
    is_fed: bool = False
    catches_up_pause: bool = False
    gives_up_on: tuple[type[Exception], ...] = ()
    patience: int = PATIENCE
    also: tuple[str, ...] = ()
    only: tuple[str, ...] = ()

    @property
    def is_frequent(self) -> bool:
        return self.interval <= 4 * HOUR

    @property
    def situations(self) -> list[str]:
        usual = (
            *COMMON,
            *(FOR_FREQUENT if self.is_frequent else FOR_DAILY),
            *(FOR_SCHEDULED if self.is_scheduled else ()),
        )
        return sorted({"calm", *(self.only or usual), *self.also}, key=list(SITUATIONS).index)


def program(interval: int, **details) -> Callable[[Declare], Program]:
    """Turn a function into a `Program`."""
    return lambda declare: Program(declare, interval, **details)
