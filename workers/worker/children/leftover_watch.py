"""Applies `leftover_policy` to the attempts that wait for their work, and shows users the wait."""

import asyncio
from collections.abc import Callable

import structlog
from attrs import define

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
from coord.workers.worker.children.leftover_policy import Action, Situation, decide
from coord.workers.worker.held_call import HeldCall, jobs_of
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.settings import PoolSettings

CHECK_S = 0.1

log = structlog.get_logger("workers")


@define
class _Wait:
    child: ChildProcess
    report: Lingering
    since_s: float
    is_shown: bool = False
    is_logged: bool = False


class LeftoverWatch:
    """The waiting attempts of one pool.

    Attributes:
        is_exclusive: returns whether a job must never overlap its retry; set by each session.
        warning: names an attempt that has waited for unusually long, or is "".
    """

    def __init__(
        self,
        settings: PoolSettings,
        kill: Callable[[HeldJob, str], None],
        show: Callable[[HeldJob, ProgressReport], None],
    ) -> None:
        self.is_exclusive: Callable[[HeldJob], bool] = lambda held: True
        self.warning = ""
        self._settings = settings
        self._kill = kill
        self._show = show
        self._waits: dict[HeldJob, _Wait] = {}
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

    def _check_all(self) -> None:
        loop = asyncio.get_running_loop()
        self._waits = {
            held: wait
            for held, wait in self._waits.items()
            if wait.report.outcome.run in wait.child.assigned and not held.stop.kill_cause
        }
        self._timer = loop.call_later(CHECK_S, self._check_all) if self._waits else None
        self.warning = ""
        children = {wait.child for wait in self._waits.values()}
        working = {child: set(filter(_is_working, child.assigned.values())) for child in children}
        for held, wait in list(self._waits.items()):
            if not wait.is_shown:
                wait.is_shown = True
                held.last_report = _as_progress(held, wait)
                self._show(held, held.last_report)
            self._apply(held, wait, self._assess(held, wait, working[wait.child]))

    def _assess(self, held: HeldJob, wait: _Wait, working: set[HeldJob]) -> Situation:
        child = wait.child
        waited_ms = 1000 * (asyncio.get_running_loop().time() - wait.since_s)
        total_ms = waited_ms + wait.report.outcome.took_us / 1000
        timeout_ms = child.application.progress_timeouts_ms.get(held.job.name, 0)
        blocks_loop = child.loop_watch.blocker is held
        return Situation(
            kind=wait.report.kind,
            waited_ms=waited_ms,
            is_past_limit=0 < held.job.soft_limit_ms <= total_ms or 0 < timeout_ms <= waited_ms,
            is_shared=child.concurrent,
            is_exclusive=any(map(self.is_exclusive, jobs_of(held))),
            has_neighbours=not (working <= {held} or blocks_loop),
        )

    def _apply(self, held: HeldJob, wait: _Wait, situation: Situation) -> None:
        action = decide(situation, self._settings)
        about = {"job": held.id, "name": held.job.name, "work": wait.report.description}
        if action is Action.KILL:
            log.warning("an attempt has left work running, so its child is killed", **about)
            self._kill(held, "work started by the job did not end")
        elif action is Action.RELEASE:
            hint = "start shared work in around_process, or declare the job with exclusive=True"
            log.warning("leftover work is released, and may overlap a retry", **about, hint=hint)
            wait.child.send([ReleaseWork(held.run)])
            del self._waits[held]
        elif (
            situation.kind is not Leftover.SURVIVOR
            and situation.waited_ms >= self._settings.cancel_grace_ms
        ):
            if not wait.is_logged:
                wait.is_logged = True
                hint = "to kill such work after --cancel-grace, use --kill-leftovers"
                log.warning("a job keeps its slot until its leftover work ends", **about, hint=hint)
            if situation.waited_ms >= self._settings.leftover_wait_ms:
                self.warning = (
                    f"job {held.job.name} ({held.id}) is still waiting for "
                    f"{wait.report.description}; cancel the job if that work is stuck"
                )


def _is_working(held: HeldJob) -> bool:
    """Return whether a kill of its child would destroy work that a job still wants."""
    report = held.stop.lingering
    return report is None or report.kind in (Leftover.POLLED, Leftover.SURVIVOR)


def _as_progress(held: HeldJob, wait: _Wait) -> ProgressReport:
    ending = _describe_ending(held, wait.report)
    message = f"{ending}; waiting for work that it started: {wait.report.description}"
    last = held.last_report or ProgressReport(held.run, 0, 0, "")
    return ProgressReport(held.run, last.done, last.total, message, cause_codes.WAITING_FOR_WORK)


def _describe_ending(held: HeldJob, report: Lingering) -> str:
    outcomes = [report.outcome, *(held.outcomes.values() if isinstance(held, HeldCall) else ())]
    for outcome in outcomes:
        if isinstance(outcome, Failed):
            return f"the attempt failed ({headline(outcome.cause):.300})"
    if report.step_error:
        return f"a step failed ({report.step_error})"
    is_snoozed = any(isinstance(outcome, Snoozed) for outcome in outcomes)
    return "the job will continue later" if is_snoozed else "the attempt was interrupted"
