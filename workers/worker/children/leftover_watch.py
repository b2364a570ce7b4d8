"""Applies `leftover_policy` to the attempts that wait for their work, and shows users the wait."""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence

import msgspec

from coord.process.event_log import EventLog
from coord.workers.child_protocol import (
    Failed,
    Leftover,
    Lingering,
    ProgressReport,
    ReleaseWork,
    Snoozed,
)
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.tracebacks import headline
from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.children.leftover_policy import Action, WaitingAttempt, decide
from coord.workers.worker.held_call import HeldCall, jobs_of
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.settings import PoolSettings

CHECK_S = 0.1
DEFER_S_MAX = 300.0  # half of `stopper.RETIRE_S_MAX`, so that the child's last jobs can finish

log = EventLog("workers")


class _Wait(msgspec.Struct):
    """The state of one attempt's wait for its leftover work."""

    child: ChildProcess
    report: Lingering
    since_s: float
    is_shown: bool = False
    is_logged: bool = False
    deferred_cause: str = ""
    deferred_until_s: float = 0.0


class LeftoverWatch:
    """The waiting attempts of one pool.

    Attributes:
        is_exclusive: returns whether a job must never overlap its retry; set by each session.
        needs_successor: whether the worker still needs a shared child for new jobs.
        warning: names an attempt that has waited for unusually long, or is "".
    """

    def __init__(
        self,
        children: Sequence[ChildProcess],
        settings: PoolSettings,
        kill: Callable[[HeldJob, str], None],
        show: Callable[[HeldJob, ProgressReport], None],
        prepare_kill: Callable[[ChildProcess], bool],
    ) -> None:
        self.is_exclusive: Callable[[HeldJob], bool] = lambda held: True
        self.needs_successor = True
        self.warning = ""
        self._children = children
        self._settings = settings
        self._kill = kill
        self._show = show
        self._prepare_kill = prepare_kill
        self._waits: dict[HeldJob, _Wait] = {}
        self._kept_call_kills: Counter[str] = Counter()
        self._timer: asyncio.TimerHandle | None = None

    def update(self, child: ChildProcess, held: HeldJob, report: Lingering) -> None:
        """Take a child's report of the work that an attempt is waiting for."""
        loop = asyncio.get_running_loop()
        held.stop.lingering = report
        wait = self._waits.get(held)
        if wait is None or wait.report.outcome.run != held.run:
            self._waits[held] = _Wait(child, report, loop.time())
        else:
            if wait.report.kind is Leftover.POLLED and report.kind is not Leftover.POLLED:
                wait.since_s = loop.time()  # the remaining work gets its full time
            wait.report = report
            wait.is_shown = False
        self._timer = self._timer or loop.call_later(CHECK_S, self._check_all)

    def waits_for_server(self, held: HeldJob) -> bool:
        """Return whether an attempt waits only for a server. Such a wait ends soon."""
        wait = self._waits.get(held)
        return wait is not None and wait.child.concurrent and wait.report.kind is Leftover.SERVER

    def defer_kill(self, held: HeldJob, cause: str) -> bool:
        """Take over a kill that must wait for other jobs anyway; return False for any other kill.

        The shared child then keeps taking jobs until its successor is ready.
        """
        wait = self._waits.get(held)
        if wait is None or not wait.child.concurrent or len(wait.child.assigned) == 1:
            return False
        if not wait.deferred_cause:
            wait.deferred_cause = cause
            wait.deferred_until_s = asyncio.get_running_loop().time() + DEFER_S_MAX
        return True

    def _check_all(self) -> None:
        """Show each wait as progress, apply the policy to it, and schedule the next check."""
        loop = asyncio.get_running_loop()
        self._waits = {
            held: wait
            for held, wait in self._waits.items()
            if wait.report.outcome.run in wait.child.assigned and not held.stop.kill_cause
        }
        self._timer = loop.call_later(CHECK_S, self._check_all) if self._waits else None
        self.warning = ""
        children = {wait.child for wait in self._waits.values()}
        working_jobs = {child: _list_working(child) for child in children}
        for held, wait in list(self._waits.items()):
            if not wait.is_shown:
                wait.is_shown = True
                report = _as_progress(held, wait)
                held.note_report(report)
                self._show(held, report)
            situation = self._assess(held, wait, working_jobs[wait.child])
            if not wait.deferred_cause:
                self._apply_policy(held, wait, situation)
            elif (
                not situation.has_neighbours
                or loop.time() >= wait.deferred_until_s
                or self._may_kill(held, wait.child)
            ):
                self._kill(held, wait.deferred_cause)

    def _assess(self, held: HeldJob, wait: _Wait, working_jobs: set[HeldJob]) -> WaitingAttempt:
        """Collect the facts about a wait that `leftover_policy` needs."""
        child = wait.child
        waited_ms = 1000 * (asyncio.get_running_loop().time() - wait.since_s)
        total_ms = waited_ms + wait.report.outcome.took_us / 1000
        timeout_ms = child.application.progress_timeouts_ms.get(held.job.name, 0)
        blocks_loop = child.loop_watch.blocker is held
        return WaitingAttempt(
            kind=wait.report.kind,
            waited_ms=waited_ms,
            is_past_limit=0 < held.job.soft_limit_ms <= total_ms or 0 < timeout_ms <= waited_ms,
            is_shared=child.concurrent,
            is_exclusive=any(map(self.is_exclusive, jobs_of(held))),
            has_neighbours=not (working_jobs <= {held} or blocks_loop),
            blocks_pool=wait.report.blocks_pool,
            is_abandoned=wait.report.is_abandoned,
            has_timed_out=wait.report.has_timed_out,
            is_kept=wait.report.is_kept,
            earlier_kills=self._kept_call_kills[held.job.name],
        )

    def _may_kill(self, held: HeldJob, child: ChildProcess) -> bool:
        """Return False while a kill would leave the other async jobs without a process."""
        if not (child.concurrent and self.needs_successor):
            return True
        if child.loop_watch.blocker is held:  # no other job can run there anyway
            return True
        return self._prepare_kill(child)

    def _apply_policy(self, held: HeldJob, wait: _Wait, situation: WaitingAttempt) -> None:
        """Kill, release or warn about an attempt's leftover work, as the policy decides."""
        action = decide(situation, self._settings)
        log_fields = {"job": held.id, "name": held.job.name, "work": wait.report.description}
        # A child drains for as long as its longest job, so each such call could add a process.
        is_draining = any(child.concurrent and child.retiring for child in self._children)
        if action is Action.REPLACE and self.needs_successor and not is_draining:
            self._prepare_kill(wait.child)
        if action is Action.KILL and self._may_kill(held, wait.child):
            log.warning("an attempt has left work running, so its child is killed", **log_fields)
            self._kept_call_kills[held.job.name] += situation.is_kept
            self._kill(held, "work started by the job did not end")
        elif action is Action.RELEASE:
            hint = "start shared work in around_process, or declare the job with exclusive=True"
            log.warning(
                "leftover work is released, and may overlap a retry", **log_fields, hint=hint
            )
            wait.child.send([ReleaseWork(held.run)])
            del self._waits[held]
        elif (
            situation.kind is not Leftover.SURVIVOR
            and situation.waited_ms >= self._settings.cancel_grace_ms
        ):
            if not wait.is_logged:
                wait.is_logged = True
                hint = "to limit the wait, give the job a hard_limit"
                log.warning(
                    "a job keeps its slot until its leftover work ends", **log_fields, hint=hint
                )
            if situation.waited_ms >= self._settings.leftover_wait_ms:
                self.warning = (
                    f"job {held.job.name} ({held.id}) is still waiting for "
                    f"{wait.report.description}; cancel the job if that work is stuck"
                )


def _list_working(child: ChildProcess) -> set[HeldJob]:
    """Return the jobs for which a kill of the child would destroy work that they still want."""
    return {held for held in child.assigned.values() if not held.stop.has_only_unwanted_work}


def _as_progress(held: HeldJob, wait: _Wait) -> ProgressReport:
    """Build the progress report that tells users which work the attempt is waiting for."""
    outcome_text = _describe_outcome(held, wait.report)
    message = f"{outcome_text}; waiting for work that it started: {wait.report.description}"
    last_report = held.last_report or ProgressReport(held.run, 0, 0, "")
    return ProgressReport(
        held.run, last_report.done, last_report.total, message, cause_codes.WAITING_FOR_WORK
    )


def _describe_outcome(held: HeldJob, report: Lingering) -> str:
    outcomes = [report.outcome, *(held.outcomes.values() if isinstance(held, HeldCall) else ())]
    for outcome in outcomes:
        if isinstance(outcome, Failed):
            return f"the attempt failed ({headline(outcome.cause):.300})"
    if report.step_error:
        return f"a step failed ({report.step_error})"
    is_snoozed = any(isinstance(outcome, Snoozed) for outcome in outcomes)
    return "the job will continue later" if is_snoozed else "the attempt was interrupted"
