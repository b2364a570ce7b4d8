"""One run of a durable function: what each of its calls does, given the records so far.

Each call is a generator that yields effects, and is sent their results. It does no I/O itself, so
`Flow` and `AsyncFlow` share all decisions. A call with a final record ends as recorded. Any other
call is new work, which begins only when all earlier records are durable.
"""

import hashlib
import logging
import random
from asyncio import CancelledError
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from typing import Any, NoReturn, TypeVar

from attrs import Factory, define, frozen
from msgspec.structs import replace

from coord.errors import CoordError, ErrorCode, Misuse
from coord.recipes.parts.timer import Timer
from coord.workers.app.context import Declaration, Link, NoRetry, Retry, Snooze
from coord.workers.errors import DuplicateJob, JobFailed, NotKept, UnknownJob, WorkerStopping
from coord.workers.flows.errors import Cancelled, StepFailed, Suspended
from coord.workers.flows.journal import Journal, putting
from coord.workers.flows.messages import (
    NOT_KEPT,
    Answer,
    CancelChildren,
    Change,
    Child,
    Collect,
    Edit,
    Enqueue,
    Leave,
    Limit,
    Load,
    Peek,
    Request,
    Sleep,
    Write,
)
from coord.workers.flows.records import (
    ENDINGS,
    FIRST_ROUND,
    JOURNAL_BYTES_MAX,
    POSITIONS,
    RECORDS_MAX,
    UNDOING,
    UNREADABLE_NOTE,
    Kind,
    Record,
    Status,
    decode_record,
    short_name,
)
from coord.workers.flows.steps import (
    BadValue,
    Step,
    calling_line,
    decode_value,
    digest_of,
    encode_value,
    message_of,
    trace_of,
)
from coord.workers.jobs.checks import TIME_MS_MAX
from coord.workers.jobs.durable import (
    ACTS,
    DEAD,
    NOTES,
    RECORDS,
    Mark,
    decode_act,
    decode_signal,
    mark_of,
)
from coord.workers.jobs.encoded import described_args
from coord.workers.jobs.job import (
    Ending,
    JobId,
    decode_ending,
    encode_job,
    headline,
    is_done,
    wait_ms,
)
from coord.workers.jobs.new_job import NewJob
from coord.workers.jobs.order import order_limit

CHILDREN_AT_ONCE = 1_000  # per record of their ids, and per request for their endings
CHILDREN_BYTES_MAX = 32 * 1024 * 1024  # in one message
LINGER_MS = 1_000
MISFIT_MS = 2_000  # after which any worker tries again to read a record that this one cannot
NO_DEFAULT: Any = object()
T = TypeVar("T")


# --- effects --------------------------------------------------------------------------------------
# Each request of `messages` is one, too; its result is the answer.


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
class Linger:
    """Give the function so long to cancel this call again, as it did before."""

    ms: int


@frozen
class Wait:
    """Wait, or suspend the function. The result tells whether the call must raise Cancelled."""

    due_unix_ms: int = 0
    signal: str = ""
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


Effect = Flush | Begin | Turn | Linger | Wait | Invoke | Request
Effects = Generator[Effect, Any, T]
FLUSH, BEGIN = Flush(), Begin()


# --- names ----------------------------------------------------------------------------------------


@define
class Strand:
    """Names the calls of one task; `prefix` is its round and the path of the task."""

    prefix: str = FIRST_ROUND
    is_subtask: bool = False
    counts: Counter[str] = Factory(Counter)
    chance: random.Random | None = None

    def name(self, label: str) -> str:
        """Return the name of the next call with a label."""
        self.counts[label] += 1
        return f"{self.prefix}{label}#{self.counts[label]}"

    def subtask(self, label: str) -> "Strand":
        """Return the strand of the next task that this one starts."""
        return Strand(self.name(label) + "/", is_subtask=True)

    def restart(self, prefix: str) -> None:
        """Count anew, in another round."""
        self.prefix, self.counts, self.chance = prefix, Counter(), None


@define
class Call:
    """One call of the function; `is_strict` if it must have the recorded arguments."""

    name: str
    kind: Kind
    line: str
    digest: bytes = b""
    is_strict: bool = False

    def __str__(self) -> str:
        return f"{short_name(self.name)} at {self.line}"


class _MustCancel(Exception):
    """Ends the work of a call that is to raise Cancelled."""


class Replay:
    """The state of one run.

    Attributes:
        journal: the records.
        mark: the mark that the job is to have.
        cancel: the reason, once the cancellation of the job was requested.
        halt: the outcome of the run, once that is decided. Every call then raises Suspended.
        is_frozen: whether new work waits for ever, because the function has already failed.
        has_begun: whether the run has come to new work.
        unrecorded: the first call without a record that was frozen.
        differing: calls whose arguments differ from the recorded ones.
    """

    def __init__(self, link: Link, declared: Declaration, timer: Timer, log: logging.Logger):
        self.journal = Journal()
        self.mark = mark_of(link.job, declared.version)
        self.main = Strand()
        self.cancel: str | None = None
        self.halt: BaseException | None = None
        self.is_frozen = False
        self.has_begun = False
        self.unrecorded: Call | None = None
        self.differing: list[Call] = []
        self.called: set[str] = set()
        self._link = link
        self._declared = declared
        self._timer = timer
        self._log = log
        self._sleep: Sleep | None = None
        self._is_handing_over = False
        self._ends_cancelled = False
        self._was_cancelled = False
        self._open_calls = 0
        self._undos: list[tuple[Call, Step]] = []
        self._loop, self._round, self._position_kind = 0, 0, Any
        self._undos_before_loop = 0
        self._taken: dict[str, str] = {}
        """For each name, the last signal that was taken."""
        self._families: dict[str, str] = {}
        """For each child, the family that keeps its ending."""
        self._behind: set[JobId] = set()
        """The children with the order key of this job, which it must not wait for."""
        self._endings: dict[str, str] = {}
        """For each job that has ended, the name of its record."""
        self._errors: dict[object, tuple[object, tuple[str, ...]]] = {}
        """The records behind recorded errors, by the identity of the error or the failed job."""

    @property
    def must_cancel(self) -> bool:
        """Whether waiting calls are to raise Cancelled now."""
        return self.cancel is not None and not (self._was_cancelled or self.is_frozen)

    def hear(self, answer: Answer) -> None:
        """Take the news that come with any answer of the worker."""
        if answer.cancel is not None:
            self.cancel = answer.cancel
        if answer.refusal and not isinstance(self.halt, Retry):
            self.halt, self._sleep = Retry(answer.refusal), None

    def check(self) -> None:
        """Raise Suspended if the run is over, also because its worker has interrupted it."""
        if self.halt is None and self._link.is_over:
            self.halt = WorkerStopping()
        if self.halt is not None:
            raise Suspended

    def key(self, name: str) -> str:
        """Return a text that is the same for a name at each replay, and unique among all jobs."""
        said = f"{self._link.id}/{self._link.job.created_unix_ms}/{self.mark.start}/{name}"
        return hashlib.sha256(said.encode()).hexdigest()[:32]

    def call(self, strand: Strand, kind: Kind, label: str, arguments: object = None) -> Call:
        """Name a call, at the moment when the function makes it."""
        self.check()
        digest = b"" if arguments is None else digest_of(arguments)
        return Call(strand.name(label), kind, calling_line(), digest, strand.is_subtask)

    def step_call(self, strand: Strand, kind: Kind, step: Step) -> Call:
        """Name a step or an undo."""
        label = step.label if kind is Kind.STEP else f"@undo.{step.label}"
        call = self.call(strand, kind, label, (step.args, step.kwargs))
        if step.options.strict and not call.digest:
            raise _misuse(f"{call} is strict, but its arguments cannot be encoded to compare them")
        call.is_strict |= step.options.strict
        return call

    # --- the start of a run -----------------------------------------------------------------------

    def load(self) -> Effects[None]:
        """Read the journal; if the job was dead, forget what has ended it."""
        after, was_dead, more = "", False, self._link.job.is_durable
        while more:
            page: Answer = yield Load(after)
            for after, value in page.found:
                was_dead |= after == DEAD
                self._restore(after, value)
            more = page.more
        if was_dead:
            yield from self._revive()
        records = self.journal.records
        self.is_frozen = UNDOING in records
        for name, record in records.items():
            if record.kind is Kind.ENDING:
                self._endings[name.rpartition(ENDINGS)[2]] = name

    def _restore(self, key: str, value: bytes) -> None:
        if key.startswith(ACTS) and (act := decode_act(value)):
            self.journal.acts.append(act.line)
        elif key.startswith(RECORDS):
            record = decode_record(value)
            if record is None:
                self._stop(NoRetry(f"its {key} is unreadable; it may be of a later version"))
            self.journal.restore(key.removeprefix(RECORDS), record)

    def _revive(self) -> Effects[None]:
        journal = self.journal
        undoing = journal.records.get(UNDOING)
        alive = Change(Edit.DELETE, DEAD)
        if undoing is not None and undoing.status is Status.DONE:
            version = self._declared.version
            self.mark = Mark(version, self.mark.start + 1, version)
            notes = Change(Edit.DELETE_PREFIX, NOTES)
            yield Write((journal.forget_all(""), notes, Change(Edit.FORGET_CHILDREN, ""), alive))
            return
        for name, record in list(journal.records.items()):
            has_failed = record.kind is Kind.UNDO and record.status is Status.FAILED
            if has_failed or (record.is_fatal and undoing is None):
                journal.forget(name)
        yield FLUSH
        yield Write((alive,))

    def again(self) -> "Replay":
        """Return a run that replays the records of this one, and does no new work."""
        other = Replay(self._link, self._declared, self._timer, self._log)
        other.mark, other.is_frozen, other._endings = self.mark, True, self._endings
        for name, record in self.journal.records.items():
            other.journal.restore(name, record)
        return other

    # --- what all calls have in common ------------------------------------------------------------

    def _perform(self, call: Call, work: Callable[[Record], Effects[Record]]) -> Effects[Record]:
        """Return the final record of a call; `work` makes it from the record so far."""
        self.check()
        self.called.add(call.name)
        record = self.journal.records.get(call.name)
        if record is not None and record.digest != call.digest and record.digest and call.digest:
            record = self._differs(call, record)
        self._open_calls += 1
        try:
            if record is None or not record.is_final:
                record = yield from self._work(call, record, work)
            yield Turn(record.order)
        finally:
            self._open_calls -= 1
        self.check()
        if record.status is Status.CANCELLED:
            self._was_cancelled = True
            raise Cancelled(record.error)
        return record

    def _work(
        self, call: Call, record: Record | None, work: Callable[[Record], Effects[Record]]
    ) -> Effects[Record]:
        since_ms = self._timer.now_unix_ms()
        new = Record(call.kind, Status.WAITING, 0, since_ms, 0, call.line, call.digest)
        if record is not None and record.status is Status.ABANDONED:
            yield Linger(record.ended_unix_ms - record.started_unix_ms + LINGER_MS)
        if record is None or record.status is Status.PLANNED:
            record = new
        try:
            return (yield from work(record))
        except _MustCancel:
            self._was_cancelled = True
            return self._finish(call, record, Status.CANCELLED, error=self.cancel)
        except CancelledError:
            if self.halt is None and not self.is_frozen:
                record = self.journal.records.get(call.name, record)
                self._finish(call, record, Status.ABANDONED, started_unix_ms=since_ms)
            raise

    def _begin(self, call: Call, *, is_lazy: bool = False) -> Effects[None]:
        """Wait until new work may be done."""
        yield BEGIN
        if not is_lazy:
            yield FLUSH
        self.check()
        if call.kind is not Kind.UNDO and (self.is_frozen or self.must_cancel):
            if self.unrecorded is None and call.name not in self.journal.records:
                self.unrecorded = call
            yield from self._wait(Wait())
        if self._link.is_stopping:
            # As a wait, so that the steps of other tasks can finish, and nothing is repeated.
            self._is_handing_over = True
            yield from self._wait(Wait())
        if self.journal.is_full and call.kind is not Kind.UNDO:
            most = f"{RECORDS_MAX} records or {JOURNAL_BYTES_MAX >> 20} MiB"
            self._stop(NoRetry(f"{call}: the journal has {most}; use flow.saved and flow.save"))
        if not self.has_begun:
            self.has_begun = True
            if self._link.job.is_durable:
                self._link.forget_output()  # the earlier runs have logged it

    def _wait(self, wait: Wait) -> Effects[None]:
        if (yield wait):
            raise _MustCancel

    def _finish(
        self, call: Call, record: Record, status: Status, *beside: Change, **fields: Any
    ) -> Record:
        is_lazy = fields.pop("is_lazy", False)
        record = replace(record, status=status, ended_unix_ms=self._timer.now_unix_ms(), **fields)
        return self.journal.keep(call.name, record, *beside, is_lazy=is_lazy)

    def _pending(self, call: Call, record: Record, due_unix_ms: int) -> Record:
        """Record that a call waits; its time is fixed by the first such record."""
        if record.order and record.status is Status.WAITING:
            return record
        due_unix_ms = record.due_unix_ms or due_unix_ms
        waiting = replace(record, status=Status.WAITING, due_unix_ms=due_unix_ms)
        return self.journal.keep(call.name, waiting, is_lazy=True)

    def _is_due(self, record: Record) -> bool:
        return 0 < record.due_unix_ms <= self._timer.now_unix_ms()

    def _stop(self, outcome: BaseException) -> NoReturn:
        self.halt = self.halt or outcome
        raise Suspended

    def _differs(self, call: Call, record: Record) -> Record:
        self.differing.append(call)
        said = f"{call} has other arguments than when it was recorded at {record.line}"
        if call.is_strict:
            redo = f"coord job redo {self._link.id} --from '{short_name(call.name)}'"
            self._stop(
                NoRetry(
                    f"{said}. If a call was put before it, give the new one a key; give "
                    "as_completed tasks, not bare coroutines. Then replay the job, or forget the "
                    f"record: {redo}"
                )
            )
        if not record.note:
            record = replace(record, note=f"called with other arguments at {call.line}")
            self.journal.amend(call.name, record)
            self._log.warning("%s; the record stands", said)
            self.has_begun = True  # which keeps this line in the log
        return record

    def _value(self, call: Call, record: Record, kind: Any) -> Any:
        """Return a recorded value; if this release cannot read it, leave the job to another."""
        try:
            value = decode_value(record.value, kind)
        except BadValue as error:
            note = (
                f"{UNREADABLE_NOTE} at {call.line}: {error!s:.200}. Start a worker of the "
                "earlier release, or use `coord job answer` or `coord job redo`"
            )
            if record.note != note:
                self.journal.amend(call.name, replace(record, note=note))
            self.is_frozen = False  # its undos are unknown, too
            self.suspend([Wait(self._timer.now_unix_ms() + MISFIT_MS)])
            raise Suspended from None
        if record.is_unreadable:
            self.journal.amend(call.name, replace(record, note=""))
        return value

    def _recorded(self, error: BaseException, *names: str) -> BaseException:
        """Return an error that each replay would raise again."""
        self._errors[id(error)] = error, names
        return error

    # --- steps ------------------------------------------------------------------------------------

    def step(self, call: Call, step: Step) -> Effects[Any]:
        """Return the result of a step, which is run unless it is recorded."""
        record = yield from self._perform(call, lambda record: self._attempts(call, step, record))
        if record.status is Status.DONE:
            return self._value(call, record, step.returns)
        name, line = short_name(call.name), headline(record.error)
        tried = f" after {record.attempts} attempts" if record.attempts > 1 else ""
        message = f"step {name} at {record.line} failed{tried}: {line}"
        error = StepFailed(message, name, record.error_kind, record.attempts)
        if line != record.error:
            error.add_note(record.error)
        raise self._recorded(error, call.name)

    def _attempts(self, call: Call, step: Step, record: Record) -> Effects[Record]:
        while not record.is_final:
            yield from self._begin(call, is_lazy=step.options.lazy)
            if record.due_unix_ms and not self._is_due(record):
                yield from self._wait(Wait(record.due_unix_ms))
                continue
            invoke = Invoke(step, self.key(call.name), self._limit(call, step, record))
            try:
                result = yield invoke
            except Exception as error:  # noqa: BLE001 - any error of a step is recorded
                self.check()
                record = self.journal.keep(call.name, self._failed(call, step, record, error))
            else:
                record = self._returned(call, step, record, result)
        return record

    def _returned(self, call: Call, step: Step, record: Record, result: object) -> Record:
        record = replace(record, attempts=record.attempts + 1, due_unix_ms=0)
        try:
            value = encode_value(result)
            decode_value(value, step.returns)
        except BadValue as error:
            cause = f"its result cannot be kept: {error}"
            return self._finish(call, record, Status.FAILED, error=cause, error_kind="")
        error_line = headline(record.error)[:200]  # the value needs the room
        return self._finish(
            call, record, Status.DONE, value=value, error=error_line, is_lazy=step.options.lazy
        )

    def _failed(self, call: Call, step: Step, record: Record, error: Exception) -> Record:
        """Return the record of a step after a failed attempt."""
        job, options, now_unix_ms = self._link.job, step.options, self._timer.now_unix_ms()
        record = replace(record, status=Status.WAITING, ended_unix_ms=now_unix_ms)
        if isinstance(error, Snooze):
            return replace(record, due_unix_ms=now_unix_ms + error.after_ms)
        attempts = record.attempts + 1
        kind = type(error).__name__[:100]
        record = replace(record, attempts=attempts, error=trace_of(error), error_kind=kind)
        hopeless: tuple[type[BaseException], ...] = options.no_retry_for
        hopeless += (NoRetry, *self._declared.no_retry_for)
        if attempts >= (options.attempts_max or job.attempts_max) or _has(error, hopeless):
            return replace(record, status=Status.FAILED, due_unix_ms=0)
        after_ms = error.after_ms if isinstance(error, Retry) else None
        if after_ms is None:
            draw = random.Random(self.key(f"{call.name}/{attempts}")).random
            after_ms = wait_ms(options.backoff or job.backoff, attempts, draw)
        return replace(record, due_unix_ms=now_unix_ms + after_ms)

    def _limit(self, call: Call, step: Step, record: Record) -> Limit | None:
        limit_ms = step.options.hard_limit_ms
        if not limit_ms or step.is_async:
            return None
        late = self._failed(call, step, record, too_long(limit_ms))
        due_unix_ms = late.due_unix_ms and late.due_unix_ms + limit_ms
        late = replace(late, ended_unix_ms=late.ended_unix_ms + limit_ms, due_unix_ms=due_unix_ms)
        failure = Write((putting(call.name, self.journal.numbered(late)),), is_progress=True)
        return Limit(call.name, limit_ms, failure)

    def plan_undo(self, call: Call, step: Step) -> None:
        """Note a step that runs if the function fails for good or is cancelled."""
        self._undos.append((call, step))
        self.called.add(call.name)
        if call.name not in self.journal.records:
            planned = Record(Kind.UNDO, Status.PLANNED, 0, self._timer.now_unix_ms(), 0, call.line)
            self.journal.keep(call.name, planned, is_lazy=True)

    # --- time and signals -------------------------------------------------------------------------

    def now(self, call: Call) -> int:
        """Return the time of the first execution of a call, in Unix milliseconds."""
        self.called.add(call.name)
        record = self.journal.records.get(call.name)
        if record is None:
            record = Record(Kind.NOW, Status.DONE, 0, self._timer.now_unix_ms(), 0, call.line)
            self.journal.keep(call.name, record, is_lazy=True)
        return record.started_unix_ms

    def sleep(self, call: Call, due_unix_ms: int) -> Effects[None]:
        """Return when the time has come that the first execution of the call has asked for."""

        def work(record: Record) -> Effects[Record]:
            while True:
                yield from self._begin(call, is_lazy=True)
                record = self._pending(call, record, max(due_unix_ms, 1))
                if self._is_due(record):
                    return self._finish(call, record, Status.DONE)
                yield from self._wait(Wait(record.due_unix_ms))

        yield from self._perform(call, work)

    def signal(
        self, call: Call, name: str, kind: Any, due_unix_ms: int, default: object
    ) -> Effects[Any]:
        """Return the value of the next signal of a name; `due_unix_ms` is 0 for no time limit."""

        def work(record: Record) -> Effects[Record]:
            while not record.is_final:
                yield from self._begin(call, is_lazy=True)
                record = self._pending(call, record, due_unix_ms)
                is_due, after = self._is_due(record), self._taken.get(name, "")
                found = (yield Peek(name, after)).found
                if after != self._taken.get(name, ""):
                    continue  # another task was faster
                if found:
                    record = self._take(call, record, name, kind, *found[0])
                elif is_due:
                    record = self._finish(call, record, Status.FAILED, error="no signal in time")
                else:
                    yield from self._wait(Wait(record.due_unix_ms, name))
            return record

        record = yield from self._perform(call, work)
        if record.status is Status.DONE:
            return self._value(call, record, kind)
        if default is not NO_DEFAULT:
            return default
        late = TimeoutError(f"no signal {name!r} came in time, at {record.line}")
        raise self._recorded(late, call.name)

    def _take(
        self, call: Call, record: Record, name: str, kind: Any, key: str, stored: bytes
    ) -> Record:
        self._taken[name] = key
        taking, signal = Change(Edit.TAKE_SIGNAL, key), decode_signal(stored)
        try:
            if signal is None:
                raise BadValue("it is unreadable")
            decode_value(signal.value, kind)
        except BadValue as error:
            # A mistyped answer must not end the function, which may then undo its work.
            note = f"refused a signal of {signal.by if signal else 'somebody'}: {error!s:.200}"
            return self.journal.keep(call.name, replace(record, note=note), taking)
        return self._finish(call, record, Status.DONE, taking, value=signal.value, by=signal.by)

    # --- positions --------------------------------------------------------------------------------

    def saved(self, strand: Strand, start: object, kind: Any) -> Any:
        """Begin a loop; return its last saved position, or `start`."""
        self._check_alone(strand, "saved")
        self._loop, self._position_kind = self._loop + 1, kind
        self._undos_before_loop = len(self._undos)
        call = Call(f"{POSITIONS}{self._loop}", Kind.POSITION, calling_line())
        self.called.add(call.name)
        record = self.journal.records.get(call.name)
        self._round = record.attempts if record else 0
        strand.restart(f"{self._loop}.{self._round}/")
        return start if record is None else self._value(call, record, kind)

    def save(self, strand: Strand, position: object) -> Effects[Any]:
        """Replace the records since the last position by a new one, and return that."""
        call = Call(f"{POSITIONS}{self._loop}", Kind.POSITION, calling_line())
        try:
            value = encode_value(position)
            position = decode_value(value, self._position_kind)
        except BadValue as error:
            raise _misuse(f"flow.save: the position cannot be kept: {error}") from None
        if not self._loop:
            raise _misuse("flow.save needs flow.saved before it, which tells where to continue")
        if len(self._undos) > self._undos_before_loop:
            raise _misuse("flow.save would forget the undos since flow.saved; plan them before it")
        yield BEGIN
        yield FLUSH
        self._check_alone(strand, "save")
        if self.is_frozen:
            self.unrecorded = self.unrecorded or call
            yield Wait()
        prefix, self._round = strand.prefix, self._round + 1
        beside = [self.journal.forget_all(prefix), Change(Edit.DELETE_PREFIX, NOTES + prefix)]
        if self._families:
            family = self._family(prefix)
            beside.append(Change(Edit.FORGET_CHILDREN, family))
            self._families = {job: its for job, its in self._families.items() if its != family}
        if self._endings:
            self._endings = {
                j: its for j, its in self._endings.items() if not its.startswith(prefix)
            }
        self.called = {name for name in self.called if not name.startswith(prefix)}
        self._errors.clear()
        now_unix_ms = self._timer.now_unix_ms()
        record = Record(
            call.kind, Status.DONE, 0, now_unix_ms, 0, call.line, b"", self._round, value
        )
        self.journal.keep(call.name, record, *beside)
        strand.restart(f"{self._loop}.{self._round}/")
        return position

    def _check_alone(self, strand: Strand, word: str) -> None:
        self.check()
        if strand.is_subtask or self._open_calls:
            raise _misuse(f"flow.{word} belongs in the function's own task, after its other tasks")

    # --- other jobs -------------------------------------------------------------------------------

    @staticmethod
    def _family(name: str) -> str:
        """Return which children are forgotten together: those of one loop."""
        return name.partition("/")[0].partition(".")[0]

    def enqueue(self, strand: Strand, jobs: Sequence[NewJob]) -> Effects[list[JobId]]:
        """Enqueue jobs, unless an earlier run has, and return their ids."""
        ids: list[JobId] = []
        for first in range(0, len(jobs), CHILDREN_AT_ONCE):
            some = jobs[first : first + CHILDREN_AT_ONCE]
            arguments = [(new.job.name, described_args(new.job.args)) for new in some]
            call = self.call(strand, Kind.ENQUEUE, f"@enqueue.{some[0].job.name}", arguments)
            ids += yield from self._enqueue(call, some)
        if own := order_limit(self._link.job):
            made = zip(ids, jobs, strict=True)
            self._behind.update(job_id for job_id, new in made if order_limit(new.job) == own)
        return ids

    def _enqueue(self, call: Call, jobs: Sequence[NewJob]) -> Effects[list[JobId]]:
        family = self._family(call.name)

        def work(record: Record) -> Effects[Record]:
            children = tuple(map(_child, jobs))
            if sum(len(child.value) for child in children) > CHILDREN_BYTES_MAX:
                most = f"{CHILDREN_BYTES_MAX >> 20} MiB"
                raise _misuse(f"{call}: these jobs take more than {most}; enqueue fewer at once")
            yield from self._begin(call)
            answer: Answer = yield Enqueue(call.name, family, children)
            noted = Change(Edit.DELETE_PREFIX, f"{NOTES}{call.name}/")
            if answer.taken_by:
                error = str(DuplicateJob(JobId.parse(answer.taken_by)))
                taken_by = encode_value(answer.taken_by)
                return self._finish(call, record, Status.FAILED, noted, error=error, value=taken_by)
            ids = encode_value([job for job, _ in answer.found])
            return self._finish(call, record, Status.DONE, noted, value=ids, is_lazy=True)

        record = yield from self._perform(call, work)
        found = decode_value(record.value)
        if record.status is Status.FAILED:
            raise self._recorded(DuplicateJob(JobId.parse(found)), call.name)
        if len(found) != len(jobs):
            call.is_strict = True
            self._differs(call, record)
        self._families.update(dict.fromkeys(found, family))
        return [JobId(*job.split(":")) for job in found]

    def endings(
        self, strand: Strand, jobs: dict[int, JobId], due_unix_ms: int, is_any: bool
    ) -> Effects[list[tuple[int, Ending | CoordError | TimeoutError]]]:
        """Wait for all jobs, or for any of them, and return what has become of these.

        Args:
            strand: the calling task.
            jobs: the jobs, by their number in the result.
            due_unix_ms: when all jobs that have not ended get a TimeoutError; 0 for never.
            is_any: whether to return once at least one job has ended.
        """
        if behind := sorted(self._behind.intersection(jobs.values())):
            raise _misuse(f"job {behind[0]} has the order key of this one, and runs only after it")
        label = f"@result.{digest_of(list(map(str, jobs.values()))).hex()[:8]}"
        call = self.call(strand, Kind.RESULT, label)

        def work(record: Record) -> Effects[Record]:
            while True:
                yield from self._begin(call, is_lazy=True)
                record = self._pending(call, record, due_unix_ms)
                is_due = self._is_due(record)
                yield from self._collect(strand, jobs.values())
                ended = [number for number, job in jobs.items() if job in self._endings]
                if len(ended) == len(jobs) or (is_any and ended):
                    return self._finish(
                        call, record, Status.DONE, value=encode_value(ended), note=""
                    )
                if is_due:
                    return self._finish(call, record, Status.FAILED, value=encode_value(ended))
                left = tuple(str(job) for job in jobs.values() if job not in self._endings)
                note = f"for job {left[0]}" + (f" and {len(left) - 1} more" if left[1:] else "")
                if record.note != note:
                    record = replace(record, note=note)
                    self.journal.amend(call.name, record)
                lists = tuple((job,) for job in left) if is_any else (left,)
                yield from self._wait(Wait(record.due_unix_ms, jobs=lists))

        record = yield from self._perform(call, work)
        told: dict[int, Ending | CoordError | TimeoutError] = {}
        for number in decode_value(record.value):
            told[number] = self._ending(call, jobs[number])
        if record.status is Status.FAILED:
            for number in jobs.keys() - told.keys():
                told[number] = late = TimeoutError(f"job {jobs[number]} has not ended in time")
                self._recorded(late, call.name)
        return sorted(told.items())

    def _collect(self, strand: Strand, jobs: Iterable[JobId]) -> Effects[None]:
        """Record the endings of those jobs that have ended."""
        unknown = [str(job) for job in dict.fromkeys(jobs) if job not in self._endings]
        for first in range(0, len(unknown), CHILDREN_AT_ONCE):
            some, more = unknown[first : first + CHILDREN_AT_ONCE], True
            while more and (some := [job for job in some if job not in self._endings]):
                answer: Answer = yield Collect(tuple((j, self._families.get(j, "")) for j in some))
                more = answer.more
                for job, ending in answer.found:
                    if job not in self._endings:
                        name = f"{strand.prefix.partition('/')[0]}/{ENDINGS}{job}"
                        self._endings[job] = name
                        record = Record(Kind.ENDING, Status.DONE, value=ending)
                        self.journal.keep(name, record, is_lazy=True)

    def _ending(self, call: Call, job: JobId) -> Ending | CoordError:
        name = self._endings[job]
        self.called.add(name)
        stored = self.journal.records[name].value
        if not is_done(stored):
            self._errors[job] = job, (*self._errors.get(job, (job, (name,)))[1], call.name)
        return decode_ending(stored) or (NotKept.of(job) if stored == NOT_KEPT else UnknownJob(job))

    # --- the end of a run -------------------------------------------------------------------------

    def suspend(self, waits: Iterable[Wait]) -> None:
        """Decide that the run ends, until the first of some waits is over."""
        if self.halt is not None or self._is_handing_over:
            self.halt = self.halt or WorkerStopping()
            return
        waits = list(waits)
        due_unix_ms = min((wait.due_unix_ms for wait in waits if wait.due_unix_ms), default=0)
        self._sleep = Sleep(
            due_unix_ms,
            tuple(sorted({wait.signal for wait in waits if wait.signal})),
            tuple(jobs for wait in waits for jobs in wait.jobs),
            knows_cancel=self.cancel is not None,
        )
        after_ms = due_unix_ms - self._timer.now_unix_ms() if due_unix_ms else TIME_MS_MAX
        self.halt = Snooze(min(max(after_ms, 0), TIME_MS_MAX))

    def conclude(self, error: BaseException | None) -> Effects[None]:
        """End the run after the function was left; return if its result is that of the job.

        Args:
            error: what the function has raised, if anything.

        Raises:
            BaseException: the outcome of the attempt.
        """
        records = self.journal.records
        if self.is_frozen and UNDOING in records and isinstance(self.halt, Snooze):
            self.halt = self._sleep = None  # it has come as far as before
        if error is not None and self._link.is_over:
            self.halt = self.halt or error
        self.check()
        if UNDOING not in records:
            if error is None and not self._was_cancelled:
                self._log_unused()
                return
            if error is not None and not self._was_cancelled:
                error = self._final(error)
            cause = self.cancel if self._was_cancelled or error is None else _cause(error)
            status = Status.CANCELLED if self._was_cancelled else Status.FAILED
            undoing = Record(Kind.UNDOING, status, 0, self._timer.now_unix_ms(), error=cause or "")
            self.journal.keep(UNDOING, undoing)
        yield from self._undo(records[UNDOING])

    def _final(self, error: BaseException) -> BaseException:
        """Return an error after which the function is undone; raise any other."""
        fatal = [name for each in _chain(error) for name in self._records_of(each)]
        is_recorded = all(map(self._records_of, _leaves(error)))
        attempt = 1 if self.journal.has_progressed else self._link.attempt
        is_hopeless = is_recorded or _has(error, (NoRetry, *self._declared.no_retry_for))
        if isinstance(error, Snooze) or not (is_hopeless or attempt >= self._link.job.attempts_max):
            raise error
        if self._undos:
            return error
        for name in fatal:
            self.journal.amend(name, replace(self.journal.records[name], is_fatal=True))
        if is_recorded:
            raise NoRetry(_cause(error)) from None
        raise error

    def _records_of(self, error: BaseException) -> tuple[str, ...]:
        about = error.job_id if isinstance(error, JobFailed | UnknownJob) else id(error)
        _, names = self._errors.get(about, (None, ()))
        return names

    def _undo(self, undoing: Record) -> Effects[None]:
        """Run the undos, latest first, and raise the outcome."""
        self.is_frozen = True
        is_cancelled = undoing.status is Status.CANCELLED
        if is_cancelled:
            yield FLUSH
            yield CancelChildren(f"its parent {self._link.id} was cancelled")
        faults: list[str] = []
        for call, step in reversed(self._undos):
            try:
                yield from self.step(call, step)
            except StepFailed as error:
                faults.append(str(error))
        if faults:
            first = f"cancelled: {undoing.error}" if is_cancelled else undoing.error
            raise NoRetry("\n".join((first, *faults)))
        self._ends_cancelled = is_cancelled
        if not is_cancelled:
            self.journal.amend(UNDOING, replace(undoing, status=Status.DONE))
        raise NoRetry(undoing.error)

    def _log_unused(self) -> None:
        records = self.journal.records
        if unused := [name for name in records.keys() - self.called if _is_work(records[name])]:
            names = ", ".join(sorted(map(short_name, unused))[:20])
            self._log.warning("recorded, but no longer called: %s", names)

    def leave(self, outcome: BaseException | None) -> Leave:
        """Return the last message of a run with this outcome; all later calls raise Suspended."""
        self.halt = self.halt or outcome or Suspended()
        if isinstance(outcome, Snooze):
            return Leave(self._sleep)
        cancelled = self.journal.records[UNDOING].error if self._ends_cancelled else None
        is_ending = outcome is None or cancelled is not None
        return Leave(None, cancelled, self.journal.lines() if is_ending else ())


def too_long(limit_ms: int) -> TimeoutError:
    """Return the error of a step at its time limit."""
    return TimeoutError(f"hard limit of {limit_ms} ms exceeded")


def _is_work(record: Record) -> bool:
    return record.kind in (Kind.STEP, Kind.ENQUEUE, Kind.SIGNAL) and record.status is Status.DONE


def _child(new: NewJob) -> Child:
    value = encode_job(new.job)
    return Child(new.queue, value, new.priority, new.when_taken.value, new.wait_max_ms)


def _misuse(detail: str) -> Misuse:
    return Misuse(detail, ErrorCode.INVALID_OPTION)


def _cause(error: BaseException) -> str:
    """Return why a function has failed: one line, then the traceback of the first error."""
    first = next(_leaves(error))
    if isinstance(first, StepFailed):
        return "\n".join((message_of(first), *getattr(first, "__notes__", ())[:1]))
    return trace_of(first)


def _leaves(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception, or those of a group."""
    errors = [error]
    while errors:
        found = errors.pop()
        if isinstance(found, BaseExceptionGroup):
            errors += reversed(found.exceptions)
        else:
            yield found


def _has(error: BaseException, kinds: tuple[type[BaseException], ...]) -> bool:
    return any(isinstance(each, kinds) for each in _leaves(error))


def _chain(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception and those that were raised into it with `from`."""
    seen: set[int] = set()
    for first in _leaves(error):
        found: BaseException | None = first
        while found is not None and id(found) not in seen:
            seen.add(id(found))
            yield found
            found = found.__cause__
