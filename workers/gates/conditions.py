"""Conditions of gates and pipelines, and the signals they wait for: stored, and evaluated.

Leaves are about queues, jobs, pipelines, signals and times, and in a pipeline also about its
stages. Unlike a condition of `coord.recipes`, one that holds may cease to hold. Evaluation is pure,
because the caller provides the state of each leaf; see `condition_reads`. The same tree therefore
serves to decide, to explain, and to find the time at which the clock alone can change the result.
"""

import datetime
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import TYPE_CHECKING, Literal

import msgspec

from coord.aliases import ALIAS, AliasedMeta, Duration, milliseconds, seconds
from coord.durations import parse_ms
from coord.errors import ErrorCode, error_from
from coord.recipes.gates.condition_tree import Combination, shape_error
from coord.recipes.gates.condition_tree import leaves as leaves
from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.jobs.calls.checks import TIME_MS_MAX, UNIX_MS_MAX
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job import JobId
from coord.workers.timetable.relative_time import parse_relative, relative_text

PARTS_MAX = 100  # leaves per condition
_UNIX_SECONDS = range(10**9, 10**10)  # the years 2001 to 2286; as milliseconds, early 1970
QueuePlace = Literal["ready", "running", "held", "later", "parked", "dead", "done", "claimable"]
if TYPE_CHECKING:
    Timeout = Duration
else:
    Timeout = float | str  # stored as seconds


# --- conditions -----------------------------------------------------------------------------------


class Ended(msgspec.Struct, frozen=True, tag="ended", forbid_unknown_fields=True):
    """A stage of this pipeline has succeeded."""

    stage: str


class Size(msgspec.Struct, frozen=True, tag="size", forbid_unknown_fields=True):
    """At least `at_least` jobs of a stage have ended. With `well`, only successes count."""

    stage: str
    at_least: int
    well: bool = False


class QueueSize(msgspec.Struct, frozen=True, tag="queue", forbid_unknown_fields=True):
    """A queue has at least `at_least` jobs in the state `place`.

    "ready" counts all jobs that are waiting to run, including parked jobs. "claimable" excludes
    parked jobs, except in the queue's own gate, because that gate keeps them parked. The other
    values are ordinary job states. In a run, "done" and "dead" count the run's own
    partitions if the queue has partitions. Otherwise a scheduled run, like a gate that rearms,
    counts the jobs that have succeeded or died since the last opening.
    """

    queue: str
    at_least: int
    place: QueuePlace = "ready"

    def __post_init__(self) -> None:
        if self.place == "running":  # stored as the value of State.RUNNING
            msgspec.structs.force_setattr(self, "place", "held")


class Waited(
    msgspec.Struct, metaclass=AliasedMeta, frozen=True, tag="waited", forbid_unknown_fields=True
):
    """A job has been ready or parked in a queue for a `duration`, since it was due."""

    queue: str
    for_ms: int
    if TYPE_CHECKING:
        duration: Duration = ALIAS

        def __init__(
            self, queue: str, for_ms: int | timedelta | str = ..., *, duration: Duration = ...
        ) -> None: ...


class Drained(msgspec.Struct, frozen=True, tag="drained", forbid_unknown_fields=True):
    """All jobs of a queue have ended: none waits, runs, is delayed or awaits a retry."""

    queue: str


class NoneDead(msgspec.Struct, frozen=True, tag="none_dead", forbid_unknown_fields=True):
    """A queue has no dead jobs.

    If the queue has partitions, a run counts its own, and the jobs without a partition that have
    died since its interval began. Otherwise a scheduled run, like a gate that rearms, counts only
    the jobs that have died since the last opening.
    """

    queue: str


class Arrived(
    msgspec.Struct, frozen=True, tag="arrived", omit_defaults=True, forbid_unknown_fields=True
):
    """A certain job has arrived in the queue of a gate; the others wait until it has succeeded.

    Attributes:
        queue: the queue.
        function: the name of its function.
        unique: the job's stored unique key. If set, `function` is ignored; see `arrival_of`.
    """

    queue: str
    function: str = ""
    unique: str = ""


class RunDone(
    msgspec.Struct, frozen=True, tag="run", omit_defaults=True, forbid_unknown_fields=True
):
    """The matching runs of an upstream schedule have succeeded.

    An upstream run matches if it is scheduled within this run's interval. If there is none, the
    most recent earlier run matches. If both schedules run once a day, the same day's run matches.

    Attributes:
        schedule: the upstream schedule. Use this schedule's own name to wait for its previous run.
        stage: wait only until this stage has succeeded or been skipped; "" for the whole run.
        if_failed: whether to wait for the repair of a failed upstream run, or to fail too.
        same_day: False ignores upstream runs scheduled after this run, so that a morning report
            waits for last night's load.
    """

    schedule: str
    stage: str = ""
    if_failed: Literal["wait", "fail"] = "wait"
    same_day: bool = True


class PipelineDone(
    msgspec.Struct, metaclass=AliasedMeta, frozen=True, tag="pipeline", forbid_unknown_fields=True
):
    """Another pipeline has ended.

    Attributes:
        pipeline: its id, or a name. A name means the pipeline of that name that was started last,
            once none of that name is running. With `well` and `within`, an earlier one that
            failed in that period must first be repaired, acknowledged or removed.
        well: whether it must have succeeded.
        within: how long a pipeline counts after it has ended; 0 for as long as it is stored. If
            both pipelines are scheduled, this period is measured back from the waiting run's
            scheduled time, and selects one run. To wait for all runs in an interval, use `RunDone`.
    """

    pipeline: str
    well: bool = True
    within_ms: int = 0
    if TYPE_CHECKING:
        within: Duration = ALIAS


class JobExists(msgspec.Struct, frozen=True, tag="job", forbid_unknown_fields=True):
    """A job is waiting or running; with `ended`, it has ended and its outcome is still stored."""

    job: str
    ended: bool = False

    def __post_init__(self) -> None:
        if isinstance(self.job, JobId):  # msgspec encodes no subclass of `str`
            msgspec.structs.force_setattr(self, "job", str(self.job))


class Signal(msgspec.Struct, frozen=True, tag="signal", forbid_unknown_fields=True):
    """The signal with this name has been sent."""

    name: str


class Approval(msgspec.Struct, frozen=True, tag="approval", forbid_unknown_fields=True):
    """A person has approved the results of the earlier stages of this pipeline.

    It is given like a signal, but only once those stages have ended. Unlike a signal, it lapses
    when one of them runs again, and a new run for the same day needs its own approval.
    """

    name: str


class Time(msgspec.Struct, frozen=True, tag="time", forbid_unknown_fields=True):
    """A fixed time has been reached, according to the clock of the evaluating process.

    It may be given as a `datetime`; one without a time zone raises Misuse.
    """

    at_unix_ms: int
    if TYPE_CHECKING:

        def __init__(self, at_unix_ms: int | datetime.datetime) -> None: ...

    def __post_init__(self) -> None:
        given_time: object = self.at_unix_ms
        if isinstance(given_time, datetime.datetime):
            if given_time.tzinfo is None:
                raise error_from(
                    ErrorCode.INVALID_OPTION, f"time {given_time}: the time zone is missing"
                )
            msgspec.structs.force_setattr(self, "at_unix_ms", round(given_time.timestamp() * 1000))


class RunTime(msgspec.Struct, frozen=True, tag="run_time", forbid_unknown_fields=True):
    """A time relative to the run's scheduled time has been reached.

    It is replaced by a `Time` when the pipeline starts.

    Attributes:
        at: a time of day in the run's zone, such as "06:00", which means its first occurrence from
            the scheduled time on; or a duration after that time, such as "90m" or a timedelta.
    """

    at: str

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "at", relative_text(self.at))


class AnyOf(Combination, frozen=True, tag="any", forbid_unknown_fields=True):
    """At least one of these conditions holds."""

    of: tuple[Condition, ...]


class AllOf(Combination, frozen=True, tag="all", forbid_unknown_fields=True):
    """All of these conditions hold."""

    of: tuple[Condition, ...]


StoreLeaf = QueueSize | Waited | Drained | NoneDead | Arrived | JobExists | PipelineDone | RunDone
"""A leaf that is read from the store; `Arrived` is only for gates, and `RunDone` for stages."""
Leaf = Ended | Size | StoreLeaf | Signal | Approval | Time | RunTime
Condition = Leaf | AnyOf | AllOf


def condition_text(condition: Condition) -> str:  # noqa: C901 - one case for each kind
    """Return a condition as text."""
    match condition:
        case Ended(stage):
            return f"stage {stage} has succeeded"
        case Size(stage, at_least, well):
            return f"at least {at_least} jobs of stage {stage} {'succeeded' if well else 'ended'}"
        case QueueSize(queue, at_least, place):
            label = "running" if place == "held" else place
            return f"at least {at_least} jobs {label} in queue {queue}"
        case Waited(queue, for_ms):
            return f"a job has waited {duration_text(for_ms)} in queue {queue}"
        case Drained(queue):
            return f"queue {queue} is drained"
        case NoneDead(queue):
            return f"no job of queue {queue} is dead"
        case Arrived(queue, function, unique):
            job_text = f"job {function}".strip() + (
                f" with the unique key {unique}" if unique else ""
            )
            return f"a {job_text} has arrived in queue {queue}"
        case RunDone(schedule, stage):
            part = f"stage {stage} of " if stage else ""
            return f"{part}schedule {schedule} has succeeded for this run"
        case PipelineDone(pipeline, well, within_ms):
            within = f" within the last {duration_text(within_ms)}" if within_ms else ""
            return f"pipeline {pipeline} has {'succeeded' if well else 'ended'}{within}"
        case JobExists(job, ended):
            return f"job {job} {'has ended' if ended else 'is waiting or running'}"
        case Signal(name):
            return f"signal {name} was given"
        case Approval(name):
            return f"{name} is approved"
        case Time(at_unix_ms):
            return f"it is {time_text(at_unix_ms)}"
        case RunTime(at):
            return f"it is {at} after the scheduled time"
        case AnyOf() | AllOf():
            return f"{condition.kind} of"


def signal_names_of(condition: Condition | None) -> list[str]:
    """Return the names of the signals in a condition, without duplicates; none for None."""
    if condition is None:
        return []
    names = [leaf.name for leaf in leaves(condition) if isinstance(leaf, Signal)]
    return list(dict.fromkeys(names))


def approval_names_of(condition: Condition | None) -> list[str]:
    """Return the names of the approvals in a condition, without duplicates; none for None."""
    names = (leaf.name for leaf in leaves(condition) if isinstance(leaf, Approval))
    return list(dict.fromkeys(names))


def only_approvals(condition: Condition | None) -> Condition | None:
    """Simplify a condition by assuming that every leaf except approvals is true.

    Return None if the condition then needs no approval.
    """
    if not isinstance(condition, Combination):
        return condition if isinstance(condition, Approval) else None
    remaining = tuple(filter(None, map(only_approvals, condition.of)))
    if len(condition.of) - len(remaining) >= condition.needed:
        return None
    return msgspec.structs.replace(condition, of=remaining)


def store_leaves(condition: Condition | None) -> list[StoreLeaf]:
    """Return the leaves that are read from the store, without duplicates; none for None."""
    return list(dict.fromkeys(leaf for leaf in leaves(condition) if isinstance(leaf, StoreLeaf)))


def sufficient_leaves(condition: Condition | None) -> list[Leaf]:
    """Return the leaves that each satisfy the condition on their own; empty for None."""
    if condition is None:
        return []
    all_leaves: tuple[Leaf, ...] = leaves(condition)
    return [leaf for leaf in all_leaves if holds_if(condition, {leaf}.__contains__)]


def holds_if(condition: Condition, is_true: Callable[[Leaf], bool]) -> bool:
    """Evaluate a condition, using `is_true` to decide each leaf."""
    if not isinstance(condition, Combination):
        return is_true(condition)
    return sum(holds_if(part, is_true) for part in condition.of) >= condition.needed


def with_fixed_times(condition: Condition, resolve: Callable[[str], int]) -> Condition:
    """Return a condition with a `Time` for each `RunTime`; `resolve` gives Unix milliseconds."""
    return map_leaves(
        condition, lambda leaf: Time(resolve(leaf.at)) if isinstance(leaf, RunTime) else leaf
    )


def map_leaves(condition: Condition, change: Callable[[Leaf], Leaf]) -> Condition:
    """Return a condition with each leaf replaced by what `change` returns for it."""
    if isinstance(condition, Combination):
        parts = tuple(map_leaves(part, change) for part in condition.of)
        return msgspec.structs.replace(condition, of=parts)
    return change(condition)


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
    if problem := shape_error(condition, PARTS_MAX):
        raise _build_option_error(what, problem)
    all_leaves: tuple[Leaf, ...] = leaves(condition)
    for leaf in all_leaves:
        if not isinstance(leaf, allowed):
            raise _build_option_error(
                what, f"{condition_text(leaf)!r} cannot be used here; {_suggest_alternative(leaf)}"
            )
        _check_leaf(what, leaf)
    for drained in (leaf for leaf in all_leaves if isinstance(leaf, Drained)):
        _check_drained(what, condition, drained)


def _suggest_alternative(leaf: Leaf) -> str:
    """Return advice for a gate-only leaf used in a stage, or a stage-only leaf in a gate."""
    match leaf:
        case Arrived(queue):
            return (
                f'wait for that job with QueueSize("{queue}", 1, "done") in a queue of its own, or '
                "give Arrived to a Gate of the queue"
            )
        case Approval():
            return "a gate of a queue has no results to approve, so write Signal(name)"
        case RunDone():
            return "a gate has no scheduled time, so write PipelineDone(name, within=...)"
        case RunTime():
            return (
                "a gate has no scheduled time, so write Time(...), or let a schedule give a Signal"
            )
        case _:
            return "a gate has no stages, so write PipelineDone(name), or let a stage give a Signal"


def all_done(queue: str, at_least: int = 1) -> AllOf:
    """Return the condition that jobs have come into a queue, and all of them have succeeded.

    If the jobs have a `partition`, a run waits for `at_least` different partitions of its own day
    or interval, and ignores all other jobs.
    """
    return AllOf((QueueSize(queue, at_least, "done"), Drained(queue), NoneDead(queue)))


def refuse_seconds(what: str, condition: Condition | None) -> None:
    """Reject a `Time` that was given in seconds instead of milliseconds.

    This is separate from `check`, which conditions that are already stored must still pass.

    Raises:
        Misuse: the condition contains such a time.
    """
    for leaf in leaves(condition):
        if isinstance(leaf, Time) and leaf.at_unix_ms in _UNIX_SECONDS:
            raise _build_option_error(
                what, f"time {leaf.at_unix_ms} is in 1970; give milliseconds, not seconds"
            )


def _check_drained(what: str, condition: Condition, drained: Drained) -> None:
    """Refuse a condition that needs a queue to be drained, and to have jobs at the same time."""
    is_needed = not holds_if(condition, lambda leaf: leaf != drained)
    if is_needed and not holds_if(
        condition, lambda leaf: _get_required_queue(leaf) != drained.queue
    ):
        raise _build_option_error(
            what, f"queue {drained.queue} cannot be drained and contain jobs at the same time"
        )


def _get_required_queue(leaf: Leaf) -> str:
    """Return the queue in which a leaf needs a job that has not ended; "" for none."""
    match leaf:
        case QueueSize(place="done" | "dead"):
            return ""
        case QueueSize() | Waited():
            return leaf.queue
        case JobExists(job, ended=False):
            return JobId.parse(job).queue
        case _:
            return ""


def _check_leaf(what: str, leaf: Leaf) -> None:
    """Raise Misuse if a leaf has an invalid name, count or time."""
    match leaf:
        case Size(at_least=at_least) | QueueSize(at_least=at_least) if at_least < 1:
            raise _build_option_error(
                what, f"{condition_text(leaf)!r} is always true; use a count of 1 or more"
            )
        case Waited(for_ms=for_ms) if not 1 <= for_ms <= TIME_MS_MAX:
            raise _build_option_error(what, f"for_ms {for_ms}; must be from 1 to {TIME_MS_MAX}")
        case PipelineDone(within_ms=within_ms) if not 0 <= within_ms <= TIME_MS_MAX:
            raise _build_option_error(
                what, f"within_ms {within_ms}; must be from 0 to {TIME_MS_MAX}"
            )
        case Arrived(function="", unique=""):
            raise _build_option_error(what, "Arrived needs the function or the unique key of a job")
        case RunDone(schedule):
            check_name("schedule", schedule)
        case QueueSize() | Waited() | Drained() | NoneDead() | Arrived():
            check_name("queue", leaf.queue)
        case PipelineDone(pipeline):
            check_name("pipeline", pipeline)
        case Signal(name) | Approval(name):
            check_name("signal", name)
        case RunTime(at):
            parse_relative(f"{what}: time", at)
        case JobExists(job=job):
            JobId.parse(job)
        case Time(at_unix_ms) if not 1 <= at_unix_ms <= UNIX_MS_MAX:
            raise _build_option_error(
                what, f"time {at_unix_ms}; must be Unix milliseconds from 1 to {UNIX_MS_MAX}"
            )


def _build_option_error(what: str, detail: str) -> Exception:
    return error_from(ErrorCode.INVALID_OPTION, f"{what}: {detail}")


# --- signals, as they are stored ------------------------------------------------------------------


class SignalRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """A signal: when and by whom it was given, its message, and the user ("" if unknown)."""

    unix_ms: int
    by: str = ""
    message: str = ""
    user: str = ""

    def __str__(self) -> str:
        sender = f"by {self.by or self.user}" if self.by or self.user else ""
        if sender and self.message:
            return f"{sender}: {self.message}"
        return sender or self.message


_decoder = msgspec.json.Decoder(SignalRecord)


def encode_given(given: SignalRecord) -> bytes:
    """Return a signal as stored."""
    return msgspec.json.encode(given)


def decode_given(value: bytes) -> SignalRecord:
    """Return a decoded signal; any other value, such as one put by hand, becomes its message."""
    try:
        return _decoder.decode(value)
    except UNREADABLE:
        return SignalRecord(0, message=value.decode(errors="replace"))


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


class Evaluation(msgspec.Struct, frozen=True, omit_defaults=True):
    """Whether a condition holds, and why, as a tree of the same shape."""

    condition: str
    holds: bool
    value: int
    target: int
    since_unix_ms: int = 0
    by: str = ""
    parts: tuple[Evaluation, ...] = ()

    def lines(self, indent: int = 0) -> Iterator[str]:
        """Yield the evaluation as indented text, one line per condition."""
        mark = "yes" if self.holds else "no "
        detail = f" ({self.by})" if self.by else ""
        since_text = f", since {time_text(self.since_unix_ms)}" if self.since_unix_ms else ""
        value = min(self.value, self.target) if self.parts else self.value
        count_text = "" if self.target <= 1 and not self.parts else f": {value} of {self.target}"
        yield f"{'  ' * indent}{mark} {self.condition}{count_text}{since_text}{detail}"
        for part in self.parts:
            yield from part.lines(indent + 1)

    def leaves(self) -> Iterator[Evaluation]:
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
        return tuple(*part.missing() for part in self.parts)

    def missing_text(self) -> str:
        """Describe the unmet parts, joined by "and" and "or"; "" if the condition holds."""
        if not self.parts:
            return "" if self.holds else self.condition
        parts = [] if self.holds else [part for part in self.parts if not part.holds]
        texts = [part.missing_text() for part in parts]
        if len(parts) > 1:
            texts = [f"({text})" if " or " in text or " and " in text else text for text in texts]
        return (" or " if self.target < len(self.parts) else " and ").join(texts)

    def evidence(self) -> tuple[str, ...]:
        """Describe the leaves that make it hold, with details such as a signal's sender."""
        if self.parts:
            return tuple(*part.evidence() for part in self.parts if part.holds or not self.holds)
        return (self.condition + (f" ({self.by})" if self.by else ""),) if self.holds else ()


def evaluate(condition: Condition, look: Callable[[Leaf], LeafState]) -> Evaluation:
    """Evaluate a condition.

    Args:
        condition: the condition, checked by `check`.
        look: returns the state of a leaf.
    """
    if not isinstance(condition, Combination):
        leaf_state = look(condition)
        return Evaluation(
            condition=condition_text(condition),
            holds=leaf_state.holds,
            value=leaf_state.value,
            target=leaf_state.target,
            since_unix_ms=leaf_state.since_unix_ms,
            by=leaf_state.by,
        )
    parts = tuple(evaluate(part, look) for part in condition.of)
    satisfied_times = sorted(part.since_unix_ms for part in parts if part.holds)
    count = len(satisfied_times)
    needed = condition.needed
    since_unix_ms = condition.met_at(satisfied_times) or 0
    return Evaluation(
        condition_text(condition), count >= needed, count, needed, since_unix_ms, parts=parts
    )


def signal_state(given: SignalRecord | None) -> LeafState:
    """Evaluate a `Signal` from its stored record, which is None if it was not sent."""
    return LeafState(0, 1) if given is None else LeafState(1, 1, given.unix_ms, str(given))


def time_state(time: Time, now_unix_ms: int) -> LeafState:
    """Return the state of a Time."""
    if now_unix_ms < time.at_unix_ms:
        return LeafState(0, 1, by=f"now {time_text(now_unix_ms)}")
    return LeafState(1, 1, time.at_unix_ms)


def as_seconds(owner: msgspec.Struct, name: str) -> None:
    """Convert the `Timeout` field `name` of a frozen struct to seconds, in place."""
    timeout = getattr(owner, name)
    if isinstance(timeout, str) and (parsed_ms := parse_ms(timeout)) is not None:
        timeout = parsed_ms / 1000
    msgspec.structs.force_setattr(owner, name, seconds(name, timeout) or 0)


def timeout_ms(timeout: Timeout) -> int:
    """Return the timeout of a gate, stage or pipeline in milliseconds."""
    return milliseconds("timeout", timeout)


def duration_text(duration_ms: int) -> str:
    """Return a duration as text, in seconds."""
    return f"{duration_ms / 1000:.3f}".rstrip("0").removesuffix(".") + " s"


def time_text(unix_ms: int) -> str:
    """Return a time as text, in UTC."""
    try:
        moment = datetime.datetime.fromtimestamp(unix_ms / 1000, datetime.UTC)
    except OverflowError, ValueError, OSError:
        return f"unix time {unix_ms} ms"
    return f"{moment:%Y-%m-%d %H:%M:%S}Z"
