"""Conditions of gates and pipelines, and the signals they wait for: stored, and evaluated.

Leaves are about queues, jobs, signals and times, and in a pipeline also about its stages. Unlike a
condition of `coord.recipes`, one that holds may cease to hold. Evaluation is pure, because the
caller provides the state of each leaf. The same tree therefore serves to decide, to explain, and to
find the time at which the clock alone can change the result.
"""

import datetime
from collections.abc import Callable, Iterator
from typing import Literal, TypeAlias

import msgspec

from coord.errors import ErrorCode, error_from
from coord.recipes.gates.condition_tree import DEPTH_MAX as DEPTH_MAX
from coord.recipes.gates.condition_tree import Combination, shape_error
from coord.recipes.gates.condition_tree import leaves as leaves
from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.jobs.checks import UNIX_MS_MAX
from coord.workers.jobs.job import JobId
from coord.workers.jobs.names import check_name

PARTS_MAX = 100  # leaves per condition
QueuePlace = Literal["ready", "held", "later", "parked", "dead", "done"]


# --- conditions -----------------------------------------------------------------------------------


class Ended(msgspec.Struct, frozen=True, tag="ended", forbid_unknown_fields=True):
    """A stage of this pipeline has succeeded."""

    stage: str


class Size(msgspec.Struct, frozen=True, tag="size", forbid_unknown_fields=True):
    """At least so many jobs of a stage of this pipeline have ended; with `well`, succeeded."""

    stage: str
    at_least: int
    well: bool = False


class QueueSize(msgspec.Struct, frozen=True, tag="queue", forbid_unknown_fields=True):
    """At least so many jobs of a queue are in a place."""

    queue: str
    at_least: int
    place: QueuePlace = "ready"


class JobThere(msgspec.Struct, frozen=True, tag="job", forbid_unknown_fields=True):
    """A job is waiting or running; with `ended`, it has ended and its ending is stored."""

    job: str
    ended: bool = False


class Signal(msgspec.Struct, frozen=True, tag="signal", forbid_unknown_fields=True):
    """The signal of this name was given."""

    name: str


class Time(msgspec.Struct, frozen=True, tag="time", forbid_unknown_fields=True):
    """The time has come, by the clock of the evaluating process."""

    at_unix_ms: int


class AnyOf(Combination, frozen=True, tag="any", forbid_unknown_fields=True):
    """At least one of these conditions holds."""

    of: tuple["Condition", ...]


class AllOf(Combination, frozen=True, tag="all", forbid_unknown_fields=True):
    """All of these conditions hold."""

    of: tuple["Condition", ...]


Leaf: TypeAlias = Ended | Size | QueueSize | JobThere | Signal | Time
Condition: TypeAlias = Leaf | AnyOf | AllOf


def words(condition: Condition) -> str:
    """Return a condition as text."""
    match condition:
        case Ended(stage):
            return f"stage {stage} has ended well"
        case Size(stage, at_least, well):
            return f"at least {at_least} jobs of stage {stage} ended{' well' if well else ''}"
        case QueueSize(queue, at_least, place):
            return f"at least {at_least} jobs {place} in queue {queue}"
        case JobThere(job, ended):
            return f"job {job} {'has ended' if ended else 'is there'}"
        case Signal(name):
            return f"signal {name} was given"
        case Time(at_unix_ms):
            return f"it is {time_text(at_unix_ms)}"
        case AnyOf() | AllOf():
            return f"{condition.kind} of"


def signal_names_of(condition: Condition | None) -> list[str]:
    """Return the names of the signals in a condition, without duplicates; none for None."""
    if condition is None:
        return []
    found = [leaf.name for leaf in leaves(condition) if isinstance(leaf, Signal)]
    return list(dict.fromkeys(found))


def next_time(condition: Condition, now_unix_ms: int) -> int | None:
    """Return the next time at which the clock alone may change the result, if there is any."""
    times = [leaf.at_unix_ms for leaf in leaves(condition) if isinstance(leaf, Time)]
    return min((time for time in times if time > now_unix_ms), default=None)


def check(what: str, condition: Condition, allowed: tuple[type, ...]) -> None:
    """Refuse a condition that is invalid or can never hold.

    Args:
        what: what the condition belongs to, for the error: "gate nightly".
        condition: the condition.
        allowed: the types of leaves allowed here.

    Raises:
        Misuse: the message says what is wrong, and what is allowed.
    """
    if wrong := shape_error(condition, PARTS_MAX):
        raise _wrong(what, wrong)
    found: tuple[Leaf, ...] = leaves(condition)
    for leaf in found:
        if not isinstance(leaf, allowed):
            raise _wrong(what, f"{words(leaf)!r} has no meaning here")
        _check_leaf(what, leaf)


def _check_leaf(what: str, leaf: Leaf) -> None:
    match leaf:
        case Size(at_least=at_least) | QueueSize(at_least=at_least) if at_least < 1:
            raise _wrong(what, f"{words(leaf)!r} asks for nothing; at least 1 is")
        case QueueSize(queue=queue):
            check_name("queue", queue)
        case Signal(name):
            check_name("signal", name)
        case JobThere(job=job):
            JobId.parse(job)
        case Time(at_unix_ms) if not 1 <= at_unix_ms <= UNIX_MS_MAX:
            raise _wrong(what, f"time {at_unix_ms}; unix milliseconds, 1 to {UNIX_MS_MAX}")


def _wrong(what: str, detail: str) -> Exception:
    return error_from(ErrorCode.INVALID_OPTION, f"{what}: {detail}")


# --- signals, as they are stored ------------------------------------------------------------------


class Given(msgspec.Struct, frozen=True, omit_defaults=True):
    """A signal: when and by whom it was given, its message, and the user ("" if unknown)."""

    unix_ms: int
    by: str = ""
    message: str = ""
    user: str = ""

    def __str__(self) -> str:
        who = f"by {self.by or self.user}" if self.by or self.user else ""
        return f"{who}: {self.message}" if who and self.message else who or self.message


_decoder = msgspec.json.Decoder(Given)


def encode_given(given: Given) -> bytes:
    """Return a signal as stored."""
    return msgspec.json.encode(given)


def decode_given(value: bytes) -> Given:
    """Return a decoded signal; any other value, such as one put by hand, becomes its message."""
    try:
        return _decoder.decode(value)
    except UNREADABLE:
        return Given(0, message=value.decode(errors="replace"))


# --- evaluation -----------------------------------------------------------------------------------


class LeafState(msgspec.Struct, frozen=True, omit_defaults=True):
    """The state of one leaf.

    Attributes:
        value: the current value, in the leaf's own unit.
        target: the value at which it holds.
        since_unix_ms: since when it holds; 0 if it does not, or if that is unknown.
        by: who made it hold, with a message.
    """

    value: int
    target: int
    since_unix_ms: int = 0
    by: str = ""

    @property
    def holds(self) -> bool:
        """Whether the value has reached the target."""
        return self.value >= self.target


Look = LeafState  # its former name


class Evaluation(msgspec.Struct, frozen=True, omit_defaults=True):
    """Whether a condition holds, and why, as a tree of the same shape."""

    condition: str
    holds: bool
    value: int
    target: int
    since_unix_ms: int = 0
    by: str = ""
    parts: "tuple[Evaluation, ...]" = ()

    def lines(self, indent: int = 0) -> Iterator[str]:
        """Yield it as text, one line per condition."""
        mark = "yes" if self.holds else "no "
        by = f" ({self.by})" if self.by else ""
        since = f", since {time_text(self.since_unix_ms)}" if self.since_unix_ms else ""
        count = "" if self.target <= 1 and not self.parts else f": {self.value} of {self.target}"
        yield f"{'  ' * indent}{mark} {self.condition}{count}{since}{by}"
        for part in self.parts:
            yield from part.lines(indent + 1)

    def leaves(self) -> Iterator["Evaluation"]:
        """Yield the evaluations of the leaves."""
        if not self.parts:
            yield self
        for part in self.parts:
            yield from part.leaves()

    def missing(self) -> tuple[str, ...]:
        """Return the leaves that do not hold yet."""
        if self.holds:
            return ()
        if not self.parts:
            return (self.condition,)
        return tuple(text for part in self.parts for text in part.missing())

    def evidence(self) -> tuple[str, ...]:
        """Return the leaves that hold, and who made them hold."""
        return tuple(
            leaf.condition + (f" ({leaf.by})" if leaf.by else "")
            for leaf in self.leaves()
            if leaf.holds
        )


Verdict = Evaluation  # its former name


def evaluate(condition: Condition, look: Callable[[Leaf], LeafState]) -> Evaluation:
    """Evaluate a condition.

    Args:
        condition: the condition, checked by `check`.
        look: returns the state of a leaf.
    """
    if not isinstance(condition, Combination):
        found = look(condition)
        return Evaluation(
            words(condition), found.holds, found.value, found.target, found.since_unix_ms, found.by
        )
    parts = tuple(evaluate(part, look) for part in condition.of)
    since = sorted(part.since_unix_ms for part in parts if part.holds)
    count, needed, since_unix_ms = len(since), condition.needed, condition.met_at(since) or 0
    return Evaluation(words(condition), count >= needed, count, needed, since_unix_ms, parts=parts)


def signal_state(given: Given | None) -> LeafState:
    """Return the state of a Signal that was given, or not."""
    return LeafState(0, 1) if given is None else LeafState(1, 1, given.unix_ms, str(given))


def time_state(time: Time, now_unix_ms: int) -> LeafState:
    """Return the state of a Time."""
    if now_unix_ms < time.at_unix_ms:
        return LeafState(0, 1, by=f"now {time_text(now_unix_ms)}")
    return LeafState(1, 1, time.at_unix_ms)


def time_text(unix_ms: int) -> str:
    """Return a time as text, in UTC."""
    try:
        at = datetime.datetime.fromtimestamp(unix_ms / 1000, datetime.UTC)
    except (OverflowError, ValueError, OSError):
        return f"unix time {unix_ms} ms"
    return f"{at:%Y-%m-%d %H:%M:%S}Z"
