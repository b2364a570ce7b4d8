"""The state that all calls of one run share, and the path that each call takes."""

import hashlib
import logging
from asyncio import CancelledError
from collections.abc import Callable, Iterable
from typing import Any, NoReturn

from msgspec.structs import replace

from coord.recipes.parts.timer import Timer
from coord.workers.app.context import Declaration, Link, NoRetry, Retry, Snooze
from coord.workers.errors import JobFailed, UnknownJob, WorkerStopping
from coord.workers.flows.errors import Cancelled, Suspended
from coord.workers.flows.journal import Journal
from coord.workers.flows.messages import (
    Answer,
    Change,
    Sleep,
)
from coord.workers.flows.records import (
    JOURNAL_BYTES_MAX,
    RECORDS_MAX,
    UNREADABLE_NOTE,
    Kind,
    Record,
    Status,
    short_name,
)
from coord.workers.flows.replay.calls import Call, Strand
from coord.workers.flows.replay.effects import (
    BEGIN,
    FLUSH,
    Effects,
    Linger,
    Turn,
    Wait,
)
from coord.workers.flows.steps import (
    BadValue,
    calling_line,
    decode_value,
    digest_of,
)
from coord.workers.jobs.checks import TIME_MS_MAX
from coord.workers.jobs.durable import (
    mark_of,
)

LINGER_MS = 1_000
MISFIT_MS = 2_000  # after which any worker tries again to read a record that this one cannot


class _MustCancel(Exception):
    """Ends the work of a call that is to raise Cancelled."""


class Run:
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
        self.link = link
        self.declared = declared
        self.now_unix_ms = timer.now_unix_ms
        self.log = log
        self.wake_on: Sleep | None = None
        self._is_handing_over = False
        self.was_cancelled = False
        self.open_calls = 0
        self.errors: dict[object, tuple[object, tuple[str, ...]]] = {}
        """The records behind recorded errors, by the identity of the error or the failed job."""

    @property
    def must_cancel(self) -> bool:
        """Whether waiting calls are to raise Cancelled now."""
        return self.cancel is not None and not (self.was_cancelled or self.is_frozen)

    def on_answer(self, answer: Answer) -> None:
        """Take the news that come with any answer of the worker."""
        if answer.cancel is not None:
            self.cancel = answer.cancel
        if answer.refusal and not isinstance(self.halt, Retry):
            self.halt, self.wake_on = Retry(answer.refusal), None

    def check(self) -> None:
        """Raise Suspended if the run is over, also because its worker has interrupted it."""
        if self.halt is None and self.link.is_over:
            self.halt = WorkerStopping()
        if self.halt is not None:
            raise Suspended

    def key(self, name: str) -> str:
        """Return a text that is the same for a name at each replay, and unique among all jobs."""
        said = f"{self.link.id}/{self.link.job.created_unix_ms}/{self.mark.start}/{name}"
        return hashlib.sha256(said.encode()).hexdigest()[:32]

    def call(self, strand: Strand, kind: Kind, label: str, arguments: object = None) -> Call:
        """Name a call, at the moment when the function makes it."""
        self.check()
        digest = b"" if arguments is None else digest_of(arguments)
        return Call(strand.name(label), kind, calling_line(), digest, strand.is_subtask)

    def perform(self, call: Call, work: Callable[[Record], Effects[Record]]) -> Effects[Record]:
        """Return the final record of a call; `work` makes it from the record so far."""
        self.check()
        self.called.add(call.name)
        record = self.journal.records.get(call.name)
        if record is not None and record.digest != call.digest and record.digest and call.digest:
            record = self.differs(call, record)
        self.open_calls += 1
        try:
            if record is None or not record.is_final:
                record = yield from self._work(call, record, work)
            yield Turn(record.order)
        finally:
            self.open_calls -= 1
        self.check()
        if record.status is Status.CANCELLED:
            self.was_cancelled = True
            raise Cancelled(record.error)
        return record

    def _work(
        self, call: Call, record: Record | None, work: Callable[[Record], Effects[Record]]
    ) -> Effects[Record]:
        since_ms = self.now_unix_ms()
        new = Record(call.kind, Status.WAITING, 0, since_ms, 0, call.line, call.digest)
        if record is not None and record.status is Status.ABANDONED:
            yield Linger(record.ended_unix_ms - record.started_unix_ms + LINGER_MS)
        if record is None or record.status is Status.PLANNED:
            record = new
        try:
            return (yield from work(record))
        except _MustCancel:
            self.was_cancelled = True
            return self.finish(call, record, Status.CANCELLED, error=self.cancel)
        except CancelledError:
            if self.halt is None and not self.is_frozen:
                record = self.journal.records.get(call.name, record)
                self.finish(call, record, Status.ABANDONED, started_unix_ms=since_ms)
            raise

    def begin(self, call: Call, *, is_lazy: bool = False) -> Effects[None]:
        """Wait until new work may be done."""
        yield BEGIN
        if not is_lazy:
            yield FLUSH
        self.check()
        if call.kind is not Kind.UNDO and (self.is_frozen or self.must_cancel):
            if self.unrecorded is None and call.name not in self.journal.records:
                self.unrecorded = call
            yield from self.wait(Wait())
        if self.link.is_stopping:
            # As a wait, so that the steps of other tasks can finish, and nothing is repeated.
            self._is_handing_over = True
            yield from self.wait(Wait())
        if self.journal.is_full and call.kind is not Kind.UNDO:
            most = f"{RECORDS_MAX} records or {JOURNAL_BYTES_MAX >> 20} MiB"
            self.stop(NoRetry(f"{call}: the journal has {most}; use flow.saved and flow.save"))
        if not self.has_begun:
            self.has_begun = True
            if self.link.job.is_durable:
                self.link.forget_output()  # the earlier runs have logged it

    def wait(self, wait: Wait) -> Effects[None]:
        """Wait within the work of a call, which a cancellation may end here."""
        if (yield wait):
            raise _MustCancel

    def finish(
        self, call: Call, record: Record, status: Status, *beside: Change, **fields: Any
    ) -> Record:
        """Record how a call has ended, in one transaction with the changes `beside`."""
        is_lazy = fields.pop("is_lazy", False)
        record = replace(record, status=status, ended_unix_ms=self.now_unix_ms(), **fields)
        return self.journal.keep(call.name, record, *beside, is_lazy=is_lazy)

    def pending(self, call: Call, record: Record, due_unix_ms: int) -> Record:
        """Record that a call waits; its time is fixed by the first such record."""
        if record.order and record.status is Status.WAITING:
            return record
        due_unix_ms = record.due_unix_ms or due_unix_ms
        waiting = replace(record, status=Status.WAITING, due_unix_ms=due_unix_ms)
        return self.journal.keep(call.name, waiting, is_lazy=True)

    def is_due(self, record: Record) -> bool:
        """Tell whether the time of a waiting call has come."""
        return 0 < record.due_unix_ms <= self.now_unix_ms()

    def stop(self, outcome: BaseException) -> NoReturn:
        """Halt the run with an outcome, and leave the function."""
        self.halt = self.halt or outcome
        raise Suspended

    def differs(self, call: Call, record: Record) -> Record:
        """Handle a call with other arguments than recorded."""
        self.differing.append(call)
        said = f"{call} has other arguments than when it was recorded at {record.line}"
        if call.is_strict:
            redo = f"coord job redo {self.link.id} --from '{short_name(call.name)}'"
            self.stop(
                NoRetry(
                    f"{said}. If a call was put before it, give the new one a key; give "
                    "as_completed tasks, not bare coroutines. Then replay the job, or forget the "
                    f"record: {redo}"
                )
            )
        if not record.note:
            record = replace(record, note=f"called with other arguments at {call.line}")
            self.journal.amend(call.name, record)
            self.log.warning("%s; the record stands", said)
            self.has_begun = True  # which keeps this line in the log
        return record

    def value(self, call: Call, record: Record, kind: Any) -> Any:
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
            self.suspend([Wait(self.now_unix_ms() + MISFIT_MS)])
            raise Suspended from None
        if record.is_unreadable:
            self.journal.amend(call.name, replace(record, note=""))
        return value

    def recorded(self, error: BaseException, *names: str) -> BaseException:
        """Return an error that each replay would raise again."""
        self.errors[id(error)] = error, names
        return error

    def records_of(self, error: BaseException) -> tuple[str, ...]:
        """Return the names of the records that make each replay raise an error."""
        about = error.job_id if isinstance(error, JobFailed | UnknownJob) else id(error)
        _, names = self.errors.get(about, (None, ()))
        return names

    def suspend(self, waits: Iterable[Wait]) -> None:
        """Decide that the run ends, until the first of some waits is over."""
        if self.halt is not None or self._is_handing_over:
            self.halt = self.halt or WorkerStopping()
            return
        waits = list(waits)
        due_unix_ms = min((wait.due_unix_ms for wait in waits if wait.due_unix_ms), default=0)
        self.wake_on = Sleep(
            due_unix_ms,
            tuple(sorted({name for wait in waits for name in wait.signals})),
            tuple(jobs for wait in waits for jobs in wait.jobs),
            knows_cancel=self.cancel is not None,
        )
        after_ms = due_unix_ms - self.now_unix_ms() if due_unix_ms else TIME_MS_MAX
        self.halt = Snooze(min(max(after_ms, 0), TIME_MS_MAX))
