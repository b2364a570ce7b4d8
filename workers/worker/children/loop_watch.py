"""Decides when to probe a child's event loop, and what to do if it stays blocked. No I/O."""

from collections.abc import Iterable
from enum import Enum

from coord.process.event_log import EventLog
from coord.workers.worker.held_job import HeldJob

PROBE_S = 0.5
SILENT_PROBES = 10  # without an answer; then not even the thread that answers them can run

log = EventLog("workers")


class LoopAction(Enum):
    """What to do next."""

    WAIT = "wait"
    PROBE = "probe"
    DUMP_STACKS = "dump stacks"  #: by a signal, whose handler needs no interpreter lock


class LoopWatch:
    """The probes of one child; logs each blockage once.

    Attributes:
        blocked_reason: what blocks the loop, for people; "" if nothing does.
        blocker: the job that blocks it, if that is known.
    """

    def __init__(self) -> None:
        self.blocked_reason = ""
        self.blocker: HeldJob | None = None
        self._due_s = 0.0
        self._unanswered = 0

    def step(self, now_s: float, jobs: Iterable[HeldJob]) -> LoopAction:
        """Return what to do about a child that runs these jobs; call this often."""
        if now_s < self._due_s:
            return LoopAction.WAIT
        self._due_s = now_s + PROBE_S
        self._unanswered += 1
        if self._unanswered == 1:
            return LoopAction.PROBE
        if self._unanswered != SILENT_PROBES:
            return LoopAction.WAIT
        names = ", ".join(sorted({held.job.name for held in jobs}))
        self.blocked_reason = f"a job ({names}) holds the interpreter lock; the log has the stacks"
        log.warning("a job holds the interpreter lock; stacks follow", names=names)
        return LoopAction.DUMP_STACKS

    def answered(self, held: HeldJob | None, line: str) -> None:
        """Record the answer to a probe: the job and the line that block the loop, if any."""
        self._unanswered = 0
        self.blocker = held
        culprit = f"job {held.job.name} ({held.id})" if held else "a task"
        prefix = f"{culprit} blocks the event loop"
        if line and not self.blocked_reason.startswith(prefix):
            log_fields = {"job": str(held.id), "name": held.job.name} if held else {}
            hint = "await asyncio.to_thread(...), or declare the job without async"
            log.warning("the event loop is blocked", **log_fields, at=line, hint=hint)
        self.blocked_reason = f"{prefix} at {line}" if line else ""
