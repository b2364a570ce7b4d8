"""The state of the search for a new child, which `suspicions` and `replacements` share."""

import asyncio
import math

from attrs import Factory, define, frozen

from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.children.failure_streaks import (
    Streak,
)
from coord.workers.worker.children.start_errors import StartObstacle

TRIAL_IDLE_S = 30.0  # how long a trial child stays after its last job
WAITING_S = 3.0  # a postponed job that has not come back by then has gone elsewhere


@frozen
class Suspect:
    """A child in which `function` keeps failing or, with None, that has leftover work.

    Attributes:
        is_condemned: whether a new child takes its place, instead of being tried first.
    """

    child: ChildProcess
    function: str | None
    is_condemned: bool

    @property
    def streak(self) -> Streak | None:
        """The failures of the function in the child; None once it has succeeded there."""
        return self.child.record.streaks.get(self.function or "")


@frozen
class Refusal:
    """Why no new child can work alongside the old one now."""

    obstacle: StartObstacle
    cause: str


@define
class Effort:
    """The work on one suspect, from the first new child until the last is ready or unneeded.

    Attributes:
        trial: the new child, while it takes the jobs that are at risk.
        trial_jobs: the jobs that have worked there. One that has snoozed returns, because it may
            be polling work in that process.
        refusal: why the last new child has failed; None if it has started.
        is_starting: False during the pause after a refusal.
        postponed_s: when a job last had to wait.
        used_s: when a job last had to wait, or has ended in the trial child.
        kept_until_s: until when the trial child stays for work that a successful job has left.
        is_outdated: whether a job is waiting because the trial child is not new enough.
        is_overdue: whether no new child has started for so long that jobs no longer wait for one.
        exits_first: whether no new child may start while the suspect is running.
        has_made_room: whether the suspect was told to exit before a new child had started.
        changed: set when the task that starts the new children should look at these fields.
    """

    suspect: Suspect
    trial: ChildProcess | None = None
    trial_jobs: set[str] = Factory(set)
    refusal: Refusal | None = None
    is_starting: bool = True
    postponed_s: float = -math.inf
    used_s: float = -math.inf
    kept_until_s: float = -math.inf
    is_outdated: bool = False
    is_overdue: bool = False
    exits_first: bool = False
    has_made_room: bool = False
    changed: asyncio.Event = Factory(asyncio.Event)

    @property
    def is_committed(self) -> bool:
        """Whether the suspect is being replaced, so that the effort cannot turn to another."""
        return self.suspect.is_condemned or self.has_made_room

    def is_needed(self, now_s: float) -> bool:
        """False if the child is ending, the function has recovered, or the work has ended."""
        suspect = self.suspect
        if not suspect.child.is_ready:
            return False
        if suspect.function is None:
            return any(held.stop.lingering for held in suspect.child.assigned.values())
        is_wanted = suspect.is_condemned or now_s < self.used_s + TRIAL_IDLE_S
        return is_wanted and suspect.streak is not None

    def condemns_for(self, function: str) -> bool:
        """Return whether the suspect is being replaced because this function still fails there."""
        suspect = self.suspect
        return suspect.is_condemned and suspect.function == function and suspect.streak is not None

    def describe_wait(self, now_s: float, *, has_ready_child: bool) -> str:
        """Return which jobs are waiting for a new child and why, or ""; any thread may ask."""
        function = self.suspect.function
        refusal = self.refusal
        trial = self.trial
        is_postponing = now_s - self.postponed_s < WAITING_S
        if function is None:
            if refusal is None:
                return ""
            waiting = "a job has left work running, and waits for a new child process"
        elif not has_ready_child or (is_postponing and (trial is None or trial.assigned)):
            waiting = f"jobs of {function} keep failing, and wait for a new child process"
        else:
            return ""
        if refusal is not None:
            return f"{waiting}, which cannot start: {refusal.cause}"
        return f"{waiting}, which is {'starting' if trial is None else 'busy'}"


def loop_time_s() -> float:
    """Return the time on the clock of the event loop."""
    return asyncio.get_running_loop().time()
