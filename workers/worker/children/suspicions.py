"""Learns from the outcomes of jobs which child is suspect, and keeps jobs at risk away from it.

A job that `trial_rules` finds at risk runs in a *trial child*, which gets no other jobs. The old
child is *condemned* if the job succeeds there, if several jobs fail (`failure_streaks`), or if it
has leftover work. `replacements` then replaces it.
"""

import asyncio
import math
from collections import defaultdict
from collections.abc import Callable, Sequence

import structlog

from coord.workers.child_protocol import Failed, Recall, Snoozed
from coord.workers.worker.children.attempt_evidence import find_failure, has_succeeded
from coord.workers.worker.children.candidate import CandidatePool
from coord.workers.worker.children.child_group import ChildGroup
from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.children.effort import WAITING_S, Effort, Refusal, Suspect, loop_time_s
from coord.workers.worker.children.failure_streaks import (
    Failure,
    ReplacementPolicy,
    Streak,
)
from coord.workers.worker.children.launcher import Launcher
from coord.workers.worker.children.replacements import Replacements
from coord.workers.worker.children.start_errors import StartObstacle, read_obstacle
from coord.workers.worker.children.trial_rules import choose_safe, find_doubts, must_avoid_siblings
from coord.workers.worker.held_call import jobs_of
from coord.workers.worker.held_job import Answer, HeldJob
from coord.workers.worker.settings import PoolSettings

log = structlog.get_logger("workers")


class Suspicions:
    """Watches the children of one group, and deals with one suspect at a time."""

    def __init__(
        self,
        pool: CandidatePool,
        group: ChildGroup,
        launcher: Launcher,
        settings: PoolSettings,
        now_unix_ms: Callable[[], int],
    ) -> None:
        self._now_unix_ms = now_unix_ms
        self._pool = pool
        self._group = group
        self._leftover_wait_s = settings.leftover_wait_ms / 1000
        self._policy = ReplacementPolicy()
        self._replacements = Replacements(pool, group, launcher, settings, self._policy)
        self._failing_since_s: dict[str, float] = {}
        """The first failure of each function since its last success in any child."""
        self._suspected_for: set[str] = set()
        self._past_streaks: dict[str, Streak] = {}
        """For each function, its failures in the last replaced child in which it was failing."""
        self._last_sibling_wait = ("", -math.inf)
        """The function and time of the last job that waited while no new child was sought."""
        self._effort: Effort | None = None
        self._task: asyncio.Task[None] | None = None

    # --- where jobs run ---

    def choose_children(self, held: HeldJob) -> list[ChildProcess]:
        """Return the children that may get a job or batch call, in order of preference."""
        ready = self._group.ready
        function = held.job.name
        effort = self._effort
        if function in self._suspected_for:
            # What has broken one child, such as an expired token, has probably broken older ones.
            ready.sort(key=lambda child: -child.record.ready_s)
        if doubts := self._find_doubts(held, ready):
            failing_since_s = self._failing_since_s.get(function, math.inf)
            return choose_safe(held, doubts, ready, effort, failing_since_s)
        if effort and effort.condemns_for(function) and effort.is_starting:
            return [child for child in ready if child is not effort.suspect.child]
        if effort and (trial := effort.trial) and trial.is_ready and held.id in effort.trial_jobs:
            return [trial, *ready]
        return ready

    def postpone(self, held: HeldJob, *, has_free_slot: bool) -> bool:
        """Return whether a job that has found no room must wait for a new child; if so, get one."""
        function = held.job.name
        ready = self._group.ready
        doubts = self._find_doubts(held, ready)
        if not (doubts or (self._effort and self._effort.condemns_for(function))):
            return False
        children = self.choose_children(held)
        has_room = any(child.concurrent or not child.assigned for child in children)
        if children and (has_room or not (doubts and has_free_slot)):
            return False
        doubted = (child for child in ready if child.record.streaks.get(function) in doubts)
        if (child := next(doubted, None)) is not None:
            self._suspect(Suspect(child, function, is_condemned=False))
        if (effort := self._effort) is not None:
            effort.postponed_s = loop_time_s()
            effort.used_s = loop_time_s()
            effort.is_outdated = effort.trial is not None and effort.trial not in children
            effort.changed.set()
        else:
            self._last_sibling_wait = (function, loop_time_s())
        return True

    def describe_wait(self, now_s: float) -> str:
        """Return which jobs are waiting for a new child and why, or ""; any thread may ask."""
        effort = self._effort
        if effort is not None:
            return effort.describe_wait(now_s, has_ready_child=bool(self._group.ready))
        function, postponed_s = self._last_sibling_wait
        if now_s - postponed_s >= WAITING_S:
            return ""
        return f"jobs of {function} keep failing, and wait for a child process in which it works"

    def _find_doubts(self, held: HeldJob, ready: list[ChildProcess]) -> list[Streak]:
        """Return the streaks that keep a job out of some children, even of a replaced child."""
        now_unix_ms = self._now_unix_ms()
        if doubts := find_doubts(held, ready, self._effort, now_unix_ms):
            return doubts
        streak = self._past_streaks.get(held.job.name)
        if streak is not None and must_avoid_siblings(held, streak, ready, now_unix_ms):
            return [streak]
        return []

    # --- what outcomes show ---

    def record(self, child: ChildProcess, answers: Sequence[Answer]) -> list[HeldJob]:
        """Count the outcomes of attempts, and condemn a child that they show to be broken.

        Returns:
            The jobs that have failed only because they ran in a trial child.
        """
        if child.pid is None:  # the test kit has no process
            return []
        now_s = loop_time_s()
        obstructed_jobs = []
        succeeded: defaultdict[str, list[str]] = defaultdict(list)
        for held, outcome in answers:
            if has_succeeded(held, outcome) or (child.is_trial and type(outcome) is Snoozed):
                succeeded[held.job.name].append(held.id)
                if child.is_trial:
                    self._on_trial_success(child, held)
            elif (failure := find_failure(child, held, outcome, now_s)) is not None:
                child.record.uses_index |= failure.uses_index
                if earlier_jobs := succeeded.pop(failure.function, None):
                    self._add_success(child, failure.function, earlier_jobs)
                if self._add_failure(child, held, failure) and type(outcome) is Failed:
                    obstructed_jobs.append(held)
        for function, jobs in succeeded.items():
            self._add_success(child, function, jobs)
        if (effort := self._effort) is not None:
            if child is effort.trial:
                effort.used_s = now_s
            effort.changed.set()
        return obstructed_jobs

    def _add_failure(self, child: ChildProcess, held: HeldJob, failure: Failure) -> bool:
        """Count a failure; return whether the attempt itself should not count."""
        self._failing_since_s.setdefault(failure.function, failure.ended_s)
        may_be_broken = self._policy.add_failure(child.record, failure)
        if child.is_trial:
            return self._on_trial_failure(child, held, failure) and _may_repeat(held)
        if may_be_broken:
            self._on_streak(child, failure)
        return False

    def _add_success(self, child: ChildProcess, function: str, jobs: Sequence[str]) -> None:
        self._policy.add_success(child.record, function, jobs)
        child.record.succeeded_s[function] = loop_time_s()
        self._failing_since_s.pop(function, None)

    def _on_streak(self, child: ChildProcess, failure: Failure) -> None:
        """Condemn a child in which several jobs have failed; suspect one in which fewer have."""
        streak = child.record.streaks[failure.function]
        streak.is_suspect = not streak.has_several_jobs
        effort = self._effort
        is_occupied = effort is not None and effort.is_committed
        if streak.is_suspect or is_occupied or child.retiring or child.is_spoiled:
            return
        is_settled = effort is not None or self._pool.is_settled
        if is_settled and self._policy.request_replacement(child.record, failure):
            self._condemn(child, failure.function)

    def _on_trial_success(self, trial: ChildProcess, held: HeldJob) -> None:
        """Condemn the child in which the function has failed often enough to rule out chance."""
        trial.skips_cleanup = False  # the cleanup may flush what the job has written
        effort = self._effort
        if effort is None or effort.trial is not trial or effort.suspect.is_condemned:
            return
        effort.trial_jobs.add(held.id)
        effort.kept_until_s = loop_time_s() + self._leftover_wait_s
        for child in (effort.suspect.child, *self._group.ready):
            streak = child.record.streaks.get(held.job.name)
            # A smaller call of a batch function may only lack the bad job.
            is_comparable = streak is not None and len(jobs_of(held)) >= streak.call_size_min
            if streak and is_comparable and streak.is_long:
                self._condemn(child, held.job.name)
                return

    def _on_trial_failure(self, trial: ChildProcess, held: HeldJob, failure: Failure) -> bool:
        """Learn from a failure in the trial child; return whether the old child has caused it."""
        effort = self._effort
        if effort is None or effort.trial is not trial:
            return False
        streak = effort.suspect.child.record.streaks.get(failure.function)
        obstacle = read_obstacle(failure.error)
        is_other_error = streak is not None and failure.error_type not in streak.error_types
        if is_other_error and obstacle is not StartObstacle.OUTAGE:
            # The function may open a file or a device on first use, which the old child still has.
            effort.refusal = Refusal(obstacle, failure.error)
            effort.trial = None
            if obstacle is StartObstacle.RESOURCE_TAKEN:
                effort.suspect.child.record.blocks_successor = True
                return True
        if held.flow is None and all(job.is_last_attempt for job in jobs_of(held)):
            for child in self._group.ready:
                child.record.acquit(failure.function, held.id)
        return False

    # --- beginning and ending ---

    def prepare_kill(self, child: ChildProcess) -> bool:
        """Start a successor for the shared child; return whether the child may be killed now.

        Call this repeatedly.
        """
        if child.retiring or child.is_trial or child.pid is None or self._pool.is_stopping:
            return True
        if self._replacements.exits_first(child):
            return True
        if self._suspect(Suspect(child, function=None, is_condemned=True)):
            log.warning("replacing a child in which an attempt has left work running")
        return False

    async def cancel(self) -> None:
        """Abandon the new child, if there is one. It finishes the jobs that it has."""
        async with self._replacements.launch_lock:
            if self._task is not None:
                self._task.cancel()
                await asyncio.wait([self._task])

    def _condemn(self, child: ChildProcess, function: str) -> None:
        log.warning("replacing a child in which a function keeps failing", name=function)
        if not child.concurrent:
            child.send([Recall()])
        self._suspect(Suspect(child, function, is_condemned=True))

    def _suspect(self, suspect: Suspect) -> bool:
        """Turn to a suspect, unless a child is being replaced; return whether that was done."""
        effort = self._effort
        if self._pool.is_stopping or (effort is not None and effort.is_committed):
            return False
        if suspect.function is not None:
            self._suspected_for.add(suspect.function)
        if effort is None:
            if not suspect.is_condemned:
                log.info("trying a new child for a job that keeps failing", name=suspect.function)
            self._effort = Effort(suspect)
            self._task = asyncio.create_task(
                self._replacements.run(self._effort), name="replace a child"
            )
            self._task.add_done_callback(self._end)
        else:
            effort.suspect = suspect
            effort.changed.set()
        return True

    def _end(self, task: asyncio.Task[None]) -> None:
        if self._effort is not None and (child := self._effort.suspect.child).retiring:
            # One cause, such as an expired token, can break several functions.
            self._past_streaks.update(child.record.streaks)
        self._effort = None
        self._task = None


def _may_repeat(held: HeldJob) -> bool:
    """Return whether a job or batch call may run again without counting this attempt."""
    return held.flow is None and all(job.job.attempts_max > 1 for job in jobs_of(held))
