"""What Flow and AsyncFlow have in common: the calls that never wait, and the link to the worker."""

import itertools
import math
import random
import uuid
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from typing import Any, ParamSpec, Protocol, cast

from coord.workers.app.context import Declaration, DurableContext, Linked, body_here
from coord.workers.flows.errors import misuse
from coord.workers.flows.messages import Question, Request, encode
from coord.workers.flows.records import Kind
from coord.workers.flows.replay.calls import Strand
from coord.workers.flows.replay.effects import (
    Effects,
)
from coord.workers.flows.replay.lifecycle import Replay
from coord.workers.flows.replay.run import Run
from coord.workers.flows.steps import Step, StepOptions
from coord.workers.jobs.checks import TIME_MS_MAX, UNIX_MS_MAX
from coord.workers.jobs.durable import check_signal_name

P = ParamSpec("P")
PLAIN = StepOptions()
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

strand_here: ContextVar[Strand] = ContextVar("strand")
_key_here: ContextVar[str] = ContextVar("key of the step", default="")


class Inspector(Protocol):
    """Checks that a function does the same at each replay; the test kit has one."""

    def watching(self, name: str) -> AbstractContextManager[object]:
        """Return a context in which code of the job function `name` runs."""
        ...

    def compare(self, name: str, first: Run, again: Run, results: tuple[Any, Any]) -> None:
        """Compare a run that has returned with its replay, which may have raised instead."""
        ...


inspector_here: ContextVar[Inspector | None] = ContextVar("inspector", default=None)


class FlowBase(DurableContext):
    """The context of a durable function; see Flow."""

    _replay: Replay

    @property
    def version(self) -> int:
        """The version that the function had when this job was first started."""
        return self._replay.run.mark.version

    @property
    def key(self) -> str:
        """In a step: 32 hexadecimal digits, the same in each of its attempts and repetitions.

        No other step has them. Give them as idempotency key to services, such as for payments.

        Raises:
            Misuse: no step is running.
        """
        key = _key_here.get()
        if not key:
            raise misuse("flow.key belongs to a step: read it in the function of the step")
        return key

    @property
    def random(self) -> random.Random:
        """Random numbers that are the same at each replay. They are not fit for secrets."""
        strand = self._strand()
        if strand.chance is None:
            strand.chance = random.Random(self._replay.run.key(strand.prefix))
        return strand.chance

    def uuid(self) -> uuid.UUID:
        """Return a new UUID, the same at each replay. It is not fit for secrets."""
        return uuid.UUID(self._replay.run.key(self._strand().name("@uuid")), version=4)

    def now(self) -> datetime:
        """Return the time at which the function first came here, in UTC."""
        return _EPOCH + timedelta(milliseconds=self._now_unix_ms())

    def undo(self, function: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Plan a step that runs if the job fails for good or is cancelled; the latest runs first.

        Raises:
            Misuse: the function has no name.
        """
        self._undo(Step(function, args, kwargs, PLAIN))

    # --- for both shells ---

    def _open(self, declared: Declaration, hear: Callable[[bytes], None]) -> None:
        self.app = declared.app
        self._link = cast("Linked", self._running).link
        self._link.hear = hear
        self._replay = Replay(self._link, declared, self._timer, self.log)
        self._numbers = itertools.count(1)

    def _send(self, request: Request) -> int:
        """Send a request to the worker, and return its number."""
        number = next(self._numbers)
        self._link.send(encode(Question(number, self._replay.run.mark, request)))
        return number

    def _leave(self, outcome: BaseException | None) -> None:
        """Send what is left to send. The worker writes it before it acts on the outcome."""
        self._link.hear = None
        while outcome is not None and (write := self._replay.run.journal.next_write()):
            self._send(write)
        self._send(self._replay.leave(outcome))

    def _strand(self) -> Strand:
        """Return the strand of the caller, which must be the body of the function."""
        if body_here.get() is not self:
            raise misuse("a flow serves the body of its function: not its steps, nor other threads")
        self._replay.run.check()
        return strand_here.get()

    def _now_unix_ms(self) -> int:
        return self._replay.timers.now(self._replay.run.call(self._strand(), Kind.NOW, "@now"))

    def _undo(self, step: Step) -> None:
        self._replay.compensation.plan(
            self._replay.steps.call(self._strand(), Kind.UNDO, step), step
        )

    def _step(self, step: Step) -> Effects[Any]:
        return self._replay.steps.step(
            self._replay.steps.call(self._strand(), Kind.STEP, step), step
        )

    def _sleep(self, due_unix_ms: int) -> Effects[None]:
        call = self._replay.run.call(self._strand(), Kind.SLEEP, "@sleep")
        return self._replay.timers.sleep(call, due_unix_ms)

    def _wait(self, name: str, kind: Any, due_unix_ms: int, default: object) -> Effects[Any]:
        call = self._replay.run.call(
            self._strand(), Kind.SIGNAL, f"@wait.{check_signal_name(name)}"
        )
        return self._replay.signals.receive(call, name, kind, due_unix_ms, default)

    def _saved(self, start: object, kind: Any) -> Any:
        if kind is None:
            kind = Any if isinstance(start, _UNTYPED) else type(start)
        return self._replay.loops.saved(self._strand(), start, kind)

    def _after(self, days: float, hours: float, minutes: float, seconds: float, ms: float) -> int:
        """Return the time after a duration, in Unix milliseconds."""
        try:
            all_ms = 1000 * (((days * 24 + hours) * 60 + minutes) * 60 + seconds) + ms
            is_valid = 0 <= all_ms <= TIME_MS_MAX
        except TypeError:
            is_valid = False
        if not is_valid:
            raise misuse("a duration is a number of days, hours and so on, from 0 to ten years")
        return self._timer.now_unix_ms() + math.ceil(all_ms)

    def _deadline(self, *duration: float | None) -> int:
        """Return the end of a time limit given as for `_after`; 0 if none is given."""
        if all(part is None for part in duration):
            return 0
        return self._after(*(part or 0 for part in duration))

    def _results_deadline(self, timeout_s: float | None) -> int:
        """Return the end of a time limit that several calls share; 0 for none."""
        if timeout_s is None:
            return 0
        return self._now_unix_ms() + min(max(math.ceil(1000 * timeout_s), 0), TIME_MS_MAX)


_UNTYPED = (type(None), bool, int, float, str, bytes, list, tuple, dict)


def unix_ms_of(when: object) -> int:
    """Return a time in Unix milliseconds.

    Raises:
        Misuse: it is no datetime with a time zone.
    """
    if not isinstance(when, datetime) or when.tzinfo is None:
        raise misuse(f"sleep_until({when!r:.100}): a datetime with a time zone")
    return min(math.ceil(when.timestamp() * 1000), UNIX_MS_MAX)


@contextmanager
def in_step(key: str) -> Iterator[None]:
    """Mark code in a `with` block as a step: it may do anything, except use its flow."""
    body, before = body_here.set(None), _key_here.set(key)
    try:
        yield
    finally:
        _key_here.reset(before)
        body_here.reset(body)
