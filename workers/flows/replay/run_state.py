"""The parts of a run's state. Any module may read their attributes; only their methods write.

A *run* is one execution of a durable function from its first line. The *journal* has a *record* for
each call that earlier runs made, such as a step or a sleep. The run replays those records, and then
continues with new work.

A run *halts* once it is decided which exception it ends with. That can be an error, or for example:

- Snooze: the job sleeps until a time or an event.
- Suspension, a kind of Snooze: the job waits for a fix, such as new code or a person's decision.
- Retry: the attempt has failed.

`Suspended` is different: calls raise it inside the function, to unwind it once the run has halted.
"""

from asyncio import CancelledError
from collections import Counter
from collections.abc import Collection
from types import CodeType

from coord.workers.errors import JobFailed, UnknownJob
from coord.workers.flows.errors import Suspended
from coord.workers.flows.messages import Sleep
from coord.workers.flows.replay.calls import Call
from coord.workers.flows.replay.early_errors import EarlyErrors
from coord.workers.flows.replay.failures import chain
from coord.workers.functions.context import Retry, Snooze, Suspension
from coord.workers.jobs.job import JobId

CodeLine = tuple[CodeType, int]


class Outcome:
    """How the run ends.

    Invariants: the first `halt` stays, unless a method says that it replaces or revokes it.
    `wake_on` is set only while `halt` is a Snooze, which includes a Suspension.

    Attributes:
        halt: what the run raises, once that is decided. Every call then raises Suspended.
        wake_on: the events that wake the job.
        fault: why the run waits for a fix; "" if it does not.
        is_outage: whether that fault is an error which is no bug, such as a failed connection.
        is_restarting: whether the run ends only so that the next one replays the function.
        is_handing_over: whether the job is left to another worker as soon as all its tasks wait.
    """

    def __init__(self) -> None:
        self.halt: BaseException | None = None
        self.wake_on: Sleep | None = None
        self.fault = ""
        self.is_outage = False
        self.is_restarting = False
        self.is_handing_over = False

    @property
    def finishes_steps(self) -> bool:
        """Whether the run has halted for one task, so that the steps of the others may finish."""
        return bool(self.fault) or self.is_restarting

    def decide(self, halt: BaseException) -> None:
        """Halt the run, unless it has already halted."""
        self.halt = self.halt or halt

    def sleep(self, wake_on: Sleep, snooze: Snooze) -> None:
        """Halt the run until an event occurs, or the time of `snooze` has passed."""
        self.wake_on = wake_on
        self.halt = snooze

    def suspend(self, suspension: Suspension) -> None:
        """Replace a sleep by a wait for a fix. A run that is handed over does not change."""
        if self.wake_on is not None:
            self.halt = suspension

    def refuse(self, reason: str) -> None:
        """Replace the outcome by a failed attempt, because the worker has refused a request."""
        if not isinstance(self.halt, Retry):
            self.halt = Retry(reason)
            self.wake_on = None

    def revoke_sleep(self) -> None:
        """Let a run continue that was about to sleep, unless it waits for a fix."""
        if isinstance(self.halt, Snooze) and not self.fault:
            self.halt = None
            self.wake_on = None

    def pause(self) -> None:
        """Make all calls raise Suspended until `resume`, so that closing tasks record nothing."""
        self.decide(Suspended())

    def resume(self) -> None:
        """Revoke a `pause`, but no other outcome."""
        if isinstance(self.halt, Suspended):
            self.halt = None

    def note_fault(self, fault: str) -> None:
        """Note why the run waits for a fix."""
        self.fault = fault

    def note_outage(self) -> None:
        """Note that the fault is not in the function's code."""
        self.is_outage = True

    def note_restart(self) -> None:
        """Note that the run ends only so that the next one replays the function."""
        self.is_restarting = True

    def hand_over(self) -> None:
        """Leave the job to another worker instead of sleeping."""
        self.is_handing_over = True


class Cancellation:
    """What the run knows about the cancellation of its job.

    Invariant: no attribute returns to its initial value. They are independent, because a
    replay raises a recorded cancellation even without a request.

    Attributes:
        reason: the reason of the request; None if there is no request.
        was_raised: whether any call has ended with Cancelled.
        was_deferred: whether a wait has returned an existing result or signal instead.
    """

    def __init__(self) -> None:
        self.reason: str | None = None
        self.was_raised = False
        self.was_deferred = False

    @property
    def ends_job(self) -> bool:
        """Whether the job is cancelled however the function ends."""
        return self.was_raised or self.was_deferred

    def note_deferred(self) -> None:
        """Note that a wait returns what already exists, although the job is cancelled."""
        self.was_deferred = True

    def note_request(self, reason: str) -> None:
        """Note that the worker has reported a request."""
        self.reason = reason

    def note_raised(self) -> None:
        """Note that a call ends with Cancelled."""
        self.was_raised = True


class OpenCalls:
    """The calls that the function has made, and that have not returned.

    Invariant: no count is negative, because each call leaves a count only after it has entered it.

    Attributes:
        count: how many are being performed, excluding the timeouts of asyncio.
        early_count: how many do their work although the replay has yet to reach some records.
            New work normally waits for that; `divergence` has the exceptions.
    """

    def __init__(self) -> None:
        self.count = 0
        self.early_count = 0
        self._unawaited: Counter[CodeLine] = Counter()

    def enter(self) -> None:
        """Count a call that is being performed."""
        self.count += 1

    def leave(self) -> None:
        """Revert `enter`."""
        self.count -= 1

    def enter_early(self) -> None:
        """Count a call that begins its work before the replay has reached all records."""
        self.early_count += 1

    def leave_early(self) -> None:
        """Revert `enter_early`."""
        self.early_count -= 1

    def note_created(self, origin: CodeLine) -> None:
        """Count an async call that must still be awaited."""
        self._unawaited[origin] += 1

    def note_awaited(self, origin: CodeLine) -> None:
        """Revert `note_created`."""
        self._unawaited[origin] -= 1

    def unawaited_lines(self) -> list[CodeLine]:
        """Return the origins of the async calls that were not awaited."""
        return list(+self._unawaited)


class Trail:
    """What the function has passed in this run: records, recorded errors and cleanup calls.

    Invariant: it keeps nothing of a loop's finished rounds, so it does not grow with their number.

    Attributes:
        reached: the names of the records that the function has reached.
        early_errors: the errors that it has got before the retries of their steps had ended.
    """

    def __init__(self) -> None:
        self.reached: set[str] = set()
        self.early_errors = EarlyErrors()
        self._cleanups: list[tuple[BaseException, Call]] = []
        self._errors: dict[object, tuple[object, tuple[str, ...]]] = {}
        """By the identity of an error, or by a failed job: that object, and its records."""

    def reach(self, name: str) -> None:
        """Note that the function has reached a record."""
        self.reached.add(name)

    def note_call(self, call: Call, handled: BaseException | None) -> None:
        """Note a call, and the exception that was being handled when it was made."""
        self.early_errors.note_call(call.name)
        if handled is not None:
            self._cleanups.append((handled, call))

    def cleanups_after(self, error: BaseException | None, link: str) -> list[Call]:
        """Return the calls made while handling a cancellation, `error`, or an error that led to it.

        `link` is the attribute that leads to those errors: "__cause__" or "__context__".
        """
        causes = {id(cause) for cause in chain(error, link)} if error else ()
        return [
            call
            for handled, call in self._cleanups
            if id(handled) in causes or isinstance(handled, CancelledError)
        ]

    def recorded(self, error: BaseException, *names: str) -> BaseException:
        """Note that the records `names` make each replay raise `error`, and return it."""
        self._errors[id(error)] = error, names
        return error

    def note_failed_job(self, job: JobId, outcome_name: str, call_name: str) -> None:
        """Note the records of a job's unsuccessful outcome, and of a call that has read it."""
        _, names = self._errors.get(job, (job, (outcome_name,)))
        self._errors[job] = job, (*names, call_name)

    def records_of(self, error: BaseException) -> tuple[str, ...]:
        """Return the names of the records that make each replay raise an error."""
        error_key = error.job_id if isinstance(error, JobFailed | UnknownJob) else id(error)
        _, names = self._errors.get(error_key, (None, ()))
        return names

    def forget_round(self, remaining_names: Collection[str]) -> None:
        """Forget a finished round of a loop, given the records that the journal still has."""
        self.reached.intersection_update(remaining_names)
        self._errors.clear()
        self._cleanups.clear()
        self.early_errors.clear()


class Work:
    """What the run has started, planned or had to leave undone.

    Invariant: no attribute returns to an earlier value.

    Attributes:
        has_begun: whether the run has come to new work.
        can_be_lost: whether a failure of the function would start undos, its own or its parent's.
        spawns: how many jobs it has spawned.
        first_blocked: the first call without a record that was not allowed to begin.
    """

    def __init__(self, *, has_durable_parent: bool) -> None:
        self.has_begun = False
        self.can_be_lost = has_durable_parent
        self.spawns = 0
        self.first_blocked: Call | None = None

    def note_begun(self) -> None:
        """Note that a call begins new work."""
        self.has_begun = True

    def note_undo(self) -> None:
        """Note that the function has registered an undo."""
        self.can_be_lost = True

    def note_spawn(self) -> None:
        """Count a spawned job."""
        self.spawns += 1

    def note_blocked(self, call: Call) -> None:
        """Note a call without a record that must not begin."""
        if self.first_blocked is None:
            self.first_blocked = call
