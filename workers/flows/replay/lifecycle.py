"""The start and the end of a run; the package describes the states between them."""

import logging
from asyncio import CancelledError
from enum import Enum, auto

from msgspec.structs import replace

from coord.errors import Misuse
from coord.recipes.parts.timer import Timer
from coord.workers.app.context import Declaration, Link, NoRetry, Snooze
from coord.workers.flows.errors import Suspended
from coord.workers.flows.messages import (
    Answer,
    Change,
    Edit,
    Leave,
    Load,
    Write,
)
from coord.workers.flows.records import (
    UNDOING,
    Kind,
    Record,
    Status,
    decode_record,
    short_name,
)
from coord.workers.flows.replay.children import Children
from coord.workers.flows.replay.compensation import Compensation
from coord.workers.flows.replay.effects import (
    FLUSH,
    Effects,
)
from coord.workers.flows.replay.failures import (
    bug_in,
    cause_of,
    chain,
    has_any,
    leaves,
)
from coord.workers.flows.replay.first import First
from coord.workers.flows.replay.loops import Loops
from coord.workers.flows.replay.publisher import Publisher
from coord.workers.flows.replay.run import Phase, Run
from coord.workers.flows.replay.signals import Signals
from coord.workers.flows.replay.steps import StepCalls
from coord.workers.flows.replay.timers import Timers
from coord.workers.jobs.durable import (
    ACTS,
    DEAD,
    NOTES,
    RECORDS,
    STREAM_ENDS,
    Mark,
    decode_act,
)
from coord.workers.jobs.job import JOURNAL_FORMAT
from coord.workers.jobs.names import FLOW_GROUPS


class Exit(Enum):
    """What follows from the way in which the function has ended."""

    RETURN = auto()
    RETRY = auto()  #: a failed attempt, or a Snooze
    SUSPEND = auto()  #: a mistake in the code
    FAIL = auto()
    CANCEL = auto()


class Replay:
    """One run of a durable function, with a part for each kind of call."""

    def __init__(self, link: Link, declared: Declaration, timer: Timer, log: logging.Logger):
        self._timer = timer
        self._exit: Exit | None = None
        self.run = run = Run(link, declared, timer, log)
        self.steps = StepCalls(run)
        self.timers = Timers(run)
        self.signals = Signals(run)
        self.children = Children(run)
        self.first = First(run, self.signals, self.children)
        self.publisher = Publisher(run)
        self.compensation = Compensation(run, self.steps, self.children)
        self.loops = Loops(run, self.children, self.compensation)

    def load(self) -> Effects[None]:
        """Read the journal; if the job was dead, forget what has ended it."""
        after, was_dead, more = "", False, self.run.link.job.is_durable
        while more:
            page: Answer = yield Load(after)
            for after, value in page.found:
                was_dead |= after == DEAD
                self._restore(after, value)
            more = page.more
        if was_dead:
            yield from self._revive()
        self._start(Phase.FROZEN if UNDOING in self.run.journal.records else Phase.RUNNING)

    def _start(self, phase: Phase) -> None:
        self.run.phase = phase
        self.run.matcher.restore()
        self.children.restore()

    def _restore(self, key: str, value: bytes) -> None:
        if key.startswith(ACTS) and (act := decode_act(value)):
            self.run.journal.acts.append(act.line)
        elif key.startswith(STREAM_ENDS):
            self.publisher.restore(key.removeprefix(STREAM_ENDS), value)
        elif key.startswith(RECORDS):
            record = decode_record(value)
            if record is None:
                self.run.stop(NoRetry(f"its {key} is unreadable; it may be of a later version"))
            self.run.journal.restore(key.removeprefix(RECORDS), record)

    def _revive(self) -> Effects[None]:
        journal = self.run.journal
        undoing = journal.records.get(UNDOING)
        alive = Change(Edit.DELETE, DEAD)
        if undoing is not None and undoing.status is Status.DONE:
            version = self.run.declared.version
            self.run.mark = Mark(version, self.run.mark.start + 1, version, JOURNAL_FORMAT)
            notes = Change(Edit.DELETE_PREFIX, NOTES)
            yield Write((journal.forget_all(""), notes, Change(Edit.FORGET_CHILDREN, ""), alive))
            return
        for name, record in list(journal.records.items()):
            if record.kind is Kind.UNDO and record.status is Status.FAILED:
                journal.amend(name, replace(record, status=Status.PLANNED))
            elif record.is_fatal and undoing is None:
                journal.forget(name)
        yield FLUSH
        yield Write((alive,))

    def again(self) -> "Replay":
        """Return a run that replays the records of this one, and does no new work."""
        other = Replay(self.run.link, self.run.declared, self._timer, self.run.log)
        other.run.mark = self.run.mark
        for name, record in self.run.journal.records.items():
            other.run.journal.restore(name, record)
        other._start(Phase.FROZEN)
        return other

    def on_exit(self, error: BaseException | None) -> bool:
        """Note that the function has ended; return whether its other tasks are to clean up."""
        run = self.run
        if run.is_frozen:
            return True
        self._exit = self._classify(error)
        is_final = self._exit not in (Exit.RETRY, Exit.SUSPEND)
        run.phase = Phase.UNWINDING if is_final else Phase.FROZEN
        return is_final

    def _classify(self, error: BaseException | None) -> Exit:
        run = self.run
        if error is not None and self._is_mistake(error):
            # A request to cancel is the way out if the data are at fault, and no fix will come.
            is_given_up = run.must_cancel and not any(run.matcher.unreached())
            return Exit.CANCEL if is_given_up else Exit.SUSPEND
        if run.was_cancelled:
            return Exit.CANCEL
        if error is None:
            return Exit.RETURN
        attempt = 1 if run.journal.has_progressed else run.link.attempt
        is_last = attempt >= run.link.job.attempts_max and not isinstance(error, Snooze)
        is_hopeless = has_any(error, (NoRetry, *run.declared.no_retry_for))
        return Exit.FAIL if is_last or is_hopeless or self._is_recorded(error) else Exit.RETRY

    def _is_mistake(self, error: BaseException) -> bool:
        run = self.run
        if bug_in(error, run.declared) is not None:
            return True
        # A refused call fails the job as usual, unless that would undo its work or its parent's.
        is_refused = any(isinstance(e, Misuse) and not run.records_of(e) for e in leaves(error))
        is_child = run.link.job.group.startswith(FLOW_GROUPS)
        return is_refused and bool(self.compensation.undos or is_child)

    def _is_recorded(self, error: BaseException) -> bool:
        return all(map(self.run.records_of, leaves(error)))

    def conclude(self, error: BaseException | None) -> Effects[None]:
        """End the run after the function was left; return if its result is that of the job.

        Args:
            error: what the function has raised, if anything.

        Raises:
            BaseException: the outcome of the attempt.
        """
        run, records = self.run, self.run.journal.records
        run.error = error
        if UNDOING in records and isinstance(run.halt, Snooze) and not run.fault:
            run.halt = run.wake_on = None  # it has come as far as before
        if error is not None and run.link.is_over:
            run.halt = run.halt or error
        run.check()
        if UNDOING in records:
            self.compensation.check_complete("")
        else:
            how = self._exit or self._classify(error)
            if how is Exit.RETURN:
                run.matcher.check_early_draws()
                run.clear_suspension()
                self._log_unused()
                return
            if how is Exit.CANCEL or error is None:
                self.compensation.check_complete("")
                status, cause = Status.CANCELLED, run.cancel or ""
            else:
                self._raise_unless_undone(how, error)
                status, cause = Status.FAILED, run.values.seal_text(cause_of(error))
            run.journal.keep(
                UNDOING, Record(Kind.UNDOING, status, 0, run.now_unix_ms(), error=cause)
            )
        yield from self.compensation.compensate(records[UNDOING])

    def _raise_unless_undone(self, how: Exit, error: BaseException) -> None:
        """Raise the outcome of a failure after which the job keeps its work."""
        run, journal = self.run, self.run.journal
        if how is Exit.SUSPEND:
            run.suspend_for_bug(bug_in(error, run.declared) or next(leaves(error)))
            raise Suspended
        if how is Exit.FAIL:
            self.compensation.check_complete(cause_of(error))
            if self.compensation.undos:
                return
            for name in (name for each in chain(error) for name in run.records_of(each)):
                journal.amend(name, replace(journal.records[name], is_fatal=True))
        causes = {id(each) for each in (error, *chain(error))}
        for handled, call in run.cleanups:
            if id(handled) in causes or isinstance(handled, CancelledError):
                run.matcher.detach(call.name)
        if self._is_recorded(error):
            raise NoRetry(cause_of(error)) from None
        raise error

    def _log_unused(self) -> None:
        records = self.run.journal.records
        if unused := [name for name in records.keys() - self.run.called if _is_work(records[name])]:
            names = ", ".join(sorted(map(short_name, unused))[:20])
            self.run.log.warning("recorded, but no longer called: %s", names)

    def leave(self, outcome: BaseException | None) -> Leave:
        """Return the last message of a run with this outcome; all later calls raise Suspended."""
        self.run.halt = self.run.halt or outcome or Suspended()
        if isinstance(outcome, Snooze):
            return Leave(self.run.wake_on)
        cancelled = (
            self.run.journal.records[UNDOING].error if self.compensation.ends_cancelled else None
        )
        is_ending = outcome is None or cancelled is not None
        return Leave(None, cancelled, self.run.journal.lines() if is_ending else ())


def _is_work(record: Record) -> bool:
    return record.kind in (Kind.STEP, Kind.ENQUEUE, Kind.SIGNAL) and record.status is Status.DONE
