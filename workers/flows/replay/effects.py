"""What a call asks its shell to do. Each request of `messages` is an effect, too."""

from collections.abc import Generator
from typing import Any, TypeVar

from attrs import frozen

from coord.workers.flows.messages import (
    Limit,
    Request,
)
from coord.workers.flows.steps import (
    Step,
)

T = TypeVar("T")


@frozen
class Flush:
    """Wait until all records are durable."""


@frozen
class Begin:
    """Wait until the other tasks of the function have replayed their records."""


@frozen
class Turn:
    """Wait until all calls of other tasks with an earlier record have returned."""

    order: int


@frozen
class Race:
    """Wait until this call is the earliest of those that could complete now.

    A wait yields this before it consumes or records anything. The function reacts to each winner
    before the next one is chosen, so a loser that it cancels has had no effect.

    Attributes:
        unix_ms: when its event happened: the timer was due, the signal sent, the child ended.
        sequence: orders the events of one millisecond.
    """

    unix_ms: int
    sequence: int = 0


@frozen
class Linger:
    """Give the function so long to cancel this call again, as it did before."""

    ms: int


@frozen
class Wait:
    """Wait, or suspend the function. The result tells whether the call must raise Cancelled."""

    due_unix_ms: int = 0
    signals: tuple[str, ...] = ()
    jobs: tuple[tuple[str, ...], ...] = ()


@frozen
class Invoke:
    """Run a step; the result is that of its function, or the exception is thrown in.

    Attributes:
        step: the step.
        key: its idempotency key.
        limit: to be sent before a step that cannot be cancelled at its time limit.
    """

    step: Step
    key: str
    limit: Limit | None


Effect = Flush | Begin | Turn | Race | Linger | Wait | Invoke | Request
Effects = Generator[Effect, Any, T]
FLUSH, BEGIN = Flush(), Begin()
