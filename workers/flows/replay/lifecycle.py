"""The start and the end of a run; the package describes the states between them."""

import logging

from msgspec.structs import replace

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
from coord.workers.flows.replay.failures import cause_of, chain, has_any, leaves
from coord.workers.flows.replay.first import First
from coord.workers.flows.replay.loops import Loops
from coord.workers.flows.replay.publisher import Publisher
from coord.workers.flows.replay.run import Run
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


class Replay:
    """One run of a durable function, with a part for each kind of call."""

    def __init__(self, link: Link, declared: Declaration, timer: Timer, log: logging.Logger):
        self._timer = timer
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
        records = self.run.journal.records
        self.run.is_frozen = UNDOING in records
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
            self.run.mark = Mark(version, self.run.mark.start + 1, version)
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
        other = Replay(self.run.link, self.run.declared, self._timer, self.run.log)
        other.run.mark, other.run.is_frozen = self.run.mark, True
        for name, record in self.run.journal.records.items():
            other.run.journal.restore(name, record)
        other.children.restore()
        return other

    def conclude(self, error: BaseException | None) -> Effects[None]:
        """End the run after the function was left; return if its result is that of the job.

        Args:
            error: what the function has raised, if anything.

        Raises:
            BaseException: the outcome of the attempt.
        """
        records = self.run.journal.records
        if self.run.is_frozen and UNDOING in records and isinstance(self.run.halt, Snooze):
            self.run.halt = self.run.wake_on = None  # it has come as far as before
        if error is not None and self.run.link.is_over:
            self.run.halt = self.run.halt or error
        self.run.check()
        if UNDOING not in records:
            if error is None and not self.run.was_cancelled:
                self._log_unused()
                return
            if error is not None and not self.run.was_cancelled:
                error = self._final(error)
            cause = self.run.cancel if self.run.was_cancelled or error is None else cause_of(error)
            status = Status.CANCELLED if self.run.was_cancelled else Status.FAILED
            undoing = Record(Kind.UNDOING, status, 0, self.run.now_unix_ms(), error=cause or "")
            self.run.journal.keep(UNDOING, undoing)
        yield from self.compensation.compensate(records[UNDOING])

    def _final(self, error: BaseException) -> BaseException:
        """Return an error after which the function is undone; raise any other."""
        fatal = [name for each in chain(error) for name in self.run.records_of(each)]
        is_recorded = all(map(self.run.records_of, leaves(error)))
        attempt = 1 if self.run.journal.has_progressed else self.run.link.attempt
        is_hopeless = is_recorded or has_any(error, (NoRetry, *self.run.declared.no_retry_for))
        if isinstance(error, Snooze) or not (
            is_hopeless or attempt >= self.run.link.job.attempts_max
        ):
            raise error
        if self.compensation.undos:
            return error
        for name in fatal:
            self.run.journal.amend(name, replace(self.run.journal.records[name], is_fatal=True))
        if is_recorded:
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
