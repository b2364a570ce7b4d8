"""The rounds of `flow.repeat`: each is a call of a function that takes and returns the state."""

import inspect
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Generic, TypeVar

from attrs import frozen

from coord.errors import Misuse
from coord.workers.flows.errors import Unkeepable
from coord.workers.flows.identity import READ
from coord.workers.flows.plain_values import BadValue, pack_value
from coord.workers.flows.replay.calls import TaskCalls
from coord.workers.flows.replay.effects import Effects
from coord.workers.flows.replay.lifecycle import Replay
from coord.workers.flows.replay.loops import OWN_CLASSES, OpenLoop
from coord.workers.flows.source import short_hash
from coord.workers.flows.step_options import StepOptions
from coord.workers.flows.steps import Step

T_co = TypeVar("T_co", covariant=True)
WATCHED_BYTES = 64 * 1024  # compared per round, on average


@frozen
class Done(Generic[T_co]):  # noqa: UP046  # checkers would not infer its variance
    """Returned by the last round of `Flow.repeat`, whose result is `value`."""

    value: T_co = None  # type: ignore[assignment]


class OuterValues:
    """Values from before a loop. A replay skips finished rounds, and would lose their changes."""

    def __init__(self, read: Callable[[], dict[str, object]]) -> None:
        """Hash the named values that `read` returns, ignoring those without a plain form."""
        self._read = read
        packed = self._pack_values()
        self._hashes = {name: short_hash(encoded) for name, encoded in packed.items()}
        # Check large values less often, or a long loop over them would take quadratic time.
        self._rounds_per_check = 1 + sum(map(len, packed.values())) // WATCHED_BYTES
        self._rounds = -1

    def changed(self) -> str:
        """After a round, return the name of a value that has changed; "" if none has."""
        self._rounds += 1
        if not self._hashes or self._rounds % self._rounds_per_check:
            return ""
        current_hashes = (
            (name, short_hash(encoded)) for name, encoded in self._pack_values().items()
        )
        return next(
            (name for name, digest in current_hashes if self._hashes.get(name, digest) != digest),
            "",
        )

    def _pack_values(self) -> dict[str, bytes]:
        packed = {}
        for name, value in self._read().items():
            with suppress(BadValue):
                packed[name] = pack_value(value)
        return packed


class Rounds:
    """One call of `flow.repeat`."""

    _loop: OpenLoop

    def __init__(
        self,
        replay: Replay,
        task_calls: TaskCalls,
        function: Callable[..., Any],
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
    ) -> None:
        if not callable(function):
            raise Misuse("flow.repeat needs a function: write flow.repeat(f, state), not f(...)")
        self._loops = replay.loops
        self._body = replay.run.body
        self._task_calls = task_calls
        self._round = Step(function, (None, None, *args), kwargs, StepOptions())
        self._name = self._round.qualified_name.rpartition(":")[2].rpartition(".")[2]
        self._outer = OuterValues(self._read_outer_values)

    def _read_outer_values(self) -> dict[str, object]:
        """Return the round function's arguments, captured variables and `self` attributes."""
        values, _ = self._round.held(self._body)
        function = self._round.function
        attributes = (
            getattr(function.__self__, "__dict__", {}) if inspect.ismethod(function) else {}
        )
        return (
            self._round.arguments
            | values
            | {f"self.{name}": attribute for name, attribute in attributes.items()}
        )

    def begin(self, start: object) -> Effects[Any]:
        """Return the state of the first unfinished round. It is a copy, as it is in a replay."""
        self._may_be_none = start is None
        start = self._loops.copy(start, OWN_CLASSES, "flow.repeat")[0]
        self._loop = yield from self._loops.begin(self._task_calls, start, OWN_CLASSES, "repeat")
        self._loops.check_function(self._loop, self._name)
        return self._loop.position

    def save(self, state: object) -> Effects[Any]:
        """End a round, and return the state for the next."""
        if state is None and not self._may_be_none:
            raise Unkeepable(f"{self._name} has returned None; return the state, or Done(...)")
        if name := self._outer.changed().removeprefix(READ):
            raise Unkeepable(
                f"{self._name} has changed `{name}`, which a replay would lose; keep it in the "
                "state that the round returns"
            )
        return (yield from self._loops.save(self._task_calls, state, self._loop))
