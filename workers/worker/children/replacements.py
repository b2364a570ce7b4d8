"""Starts new children for a suspect child, and switches to one once the suspect is condemned.

The failures may come from an outage, in which no new child starts. So the old child stays until one
has, unless `start_errors` suggests that the old child is in the way.
"""

import asyncio
import math
from contextlib import nullcontext, suppress

import structlog
from attrs import evolve

from coord.workers.errors import AppNotLoaded
from coord.workers.worker.children.candidate import Candidate, CandidatePool
from coord.workers.worker.children.child_group import ChildGroup
from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.children.effort import WAITING_S, Effort, Refusal, Suspect, loop_time_s
from coord.workers.worker.children.failure_streaks import (
    ReplacementPolicy,
)
from coord.workers.worker.children.launcher import Launcher
from coord.workers.worker.children.start_errors import StartObstacle, read_obstacle
from coord.workers.worker.children.trial_rules import can_run
from coord.workers.worker.settings import PoolSettings

START_S_MIN = 30.0  # how long a new child may take to start
START_FACTOR = 5  # or so many times as long as the old child took
RETRY_S_MIN = 2.0  # after a new child has failed to start; the delay then doubles
RETRY_S_MAX = 30.0
OUTAGE_S_MAX = 3600.0  # after that, the old child may be holding the last allowed connection
WAIT_S_MAX = 3600.0  # after that, jobs that wait for a trial child run in the old one
RECENT_START_S = 60.0  # for so long, one successor shows that the others can start too
DRAIN_S = 5.0  # how long a switch waits for the jobs of the trial child
CHECK_S = 1.0

_NO_OVERLAP = Refusal(StartObstacle.RESOURCE_TAKEN, "it must not run alongside the old one")

log = structlog.get_logger("workers")


class Replacements:
    """Starts the trial children and successors of one group.

    Attributes:
        launch_lock: held during a launch, which would leave a process behind if it were cancelled.
    """

    def __init__(
        self,
        pool: CandidatePool,
        group: ChildGroup,
        launcher: Launcher,
        settings: PoolSettings,
        policy: ReplacementPolicy,
    ) -> None:
        self.launch_lock = asyncio.Lock()
        self._pool = pool
        self._group = group
        self._launcher = launcher
        self._settings = settings
        self._policy = policy
        self._leftover_wait_s = settings.leftover_wait_ms / 1000
        self._successor_started_s = -math.inf

    async def run(self, effort: Effort) -> None:
        """Start new children while one is needed; return when any successor is ready."""
        began_s = loop_time_s()
        delay_s = RETRY_S_MIN
        while effort.is_needed(loop_time_s()):
            effort.exits_first = self.exits_first(effort.suspect.child)
            if effort.exits_first or self._needs_no_proof(effort.suspect):
                effort.refusal = await self._check_release(effort)
            else:
                await self._try_new_child(effort)
            if effort.refusal is None:
                began_s = loop_time_s()
            elif await self._pause_or_give_up(effort, effort.refusal, began_s, delay_s):
                break
            else:
                delay_s = min(2 * delay_s, RETRY_S_MAX)
        effort.refusal = None
        if effort.suspect.child.retiring:
            await self._wait_for_successor(effort)

    async def _check_release(self, effort: Effort) -> Refusal:
        """Return why no child can start alongside: the old one, or else the code on disk."""
        child = effort.suspect.child
        if self._settings.no_trial_child or self._settings.preload or effort.refusal is _NO_OVERLAP:
            return _NO_OVERLAP
        try:
            async with asyncio.timeout(_start_timeout_s(child)):
                await self._launcher.check_import()
        except AppNotLoaded as error:
            return Refusal(read_obstacle(str(error), is_import_error=True), str(error))
        except OSError as error:  # including the timeout
            log.warning("the code on disk could not be checked", cause=repr(error))
        return _NO_OVERLAP

    async def _wait_for_successor(self, effort: Effort) -> None:
        """Keep the jobs that are at risk out of the siblings until the successor is ready."""
        timeout_s = _start_timeout_s(effort.suspect.child)
        with suppress(TimeoutError):  # the old child may be running a long job
            await asyncio.wait_for(self._pool.wait_for_starts(), timeout_s)
        while (cause := self._group.start_error) and loop_time_s() < effort.used_s + WAITING_S:
            effort.refusal = Refusal(read_obstacle(cause), cause)
            effort.is_starting = False
            await _wait_for_change(effort)

    async def _pause_or_give_up(
        self, effort: Effort, refusal: Refusal, began_s: float, delay_s: float
    ) -> bool:
        """Wait until the next try; return True if the old child was told to exit instead."""
        retry_s = loop_time_s() + (CHECK_S if refusal is _NO_OVERLAP else delay_s)
        while effort.is_needed(loop_time_s()):
            suspect = effort.suspect
            if self._must_make_room(effort, refusal, loop_time_s() - began_s):
                log.warning("the old child exits before a new one starts", cause=refusal.cause)
                effort.is_starting = True
                effort.is_overdue = False
                effort.has_made_room = True
                if suspect.function is None:
                    suspect.child.record.blocks_successor = True
                else:
                    self._pool.replace(suspect.child)
                return True
            if effort.is_starting and refusal is not _NO_OVERLAP:
                log.warning("a new child cannot start, so the old one stays", cause=refusal.cause)
            effort.is_starting = False
            effort.is_overdue = loop_time_s() - began_s >= WAIT_S_MAX
            if loop_time_s() >= retry_s:
                break
            await asyncio.sleep(min(CHECK_S, retry_s - loop_time_s()))
        return False

    def _must_make_room(self, effort: Effort, refusal: Refusal, waited_s: float) -> bool:
        """Return whether the old child exits now, although no new child has started."""
        suspect = effort.suspect
        child = suspect.child
        streak = suspect.streak
        is_overdue = waited_s >= self._leftover_wait_s
        has_working_function = not suspect.is_condemned or _has_working_function(child)
        if streak is not None and not self._pool.is_settled:  # one child at a time
            return False
        is_awaited = loop_time_s() - effort.postponed_s < WAITING_S
        if not suspect.is_condemned and (child.is_busy_shared or not is_awaited):
            return False
        if refusal.obstacle is StartObstacle.OUTAGE:
            return is_overdue and waited_s >= OUTAGE_S_MAX
        if refusal.obstacle is StartObstacle.BROKEN_RELEASE and streak is not None:
            return is_overdue and waited_s >= OUTAGE_S_MAX and not has_working_function
        if is_overdue or not has_working_function:
            return True
        if refusal.obstacle is not StartObstacle.RESOURCE_TAKEN:
            return False
        if streak is None:
            return True
        if suspect.is_condemned:  # a retired shared child keeps its resources until it is idle
            return not child.is_busy_shared
        failure = evolve(streak.last_failure, ended_s=loop_time_s())
        return self._policy.request_replacement(child.record, failure)

    async def _try_new_child(self, effort: Effort) -> None:
        """Start a child, try it, and switch to it if the suspect is condemned by then."""
        old_child = effort.suspect.child
        candidate = Candidate()
        effort.is_starting = True
        try:
            refusal = await self._start(candidate, old_child)
            effort.refusal = refusal
            if refusal is not None or (new_child := candidate.child) is None:
                return
            self._successor_started_s = loop_time_s()
            effort.is_overdue = False
            candidate.child = None
            try:
                self._pool.add_trial(new_child)
                await self._keep_on_trial(effort, new_child)
                if effort.suspect.is_condemned and not effort.refusal and new_child.is_ready:
                    await self._switch(effort, old_child, new_child)
                if (only_child := self._find_exposed_child(new_child)) is not None:
                    log.info("restarting a child, because the hooks of its trial child clean up")
                    await self._restart_after(only_child, new_child)
            finally:
                effort.trial = None
                if self._pool.is_stopping:  # no child needs its setup any more
                    new_child.skips_cleanup = False
                if new_child.is_trial:
                    new_child.retire()
            if new_child.is_trial and not new_child.assigned:
                await new_child.over()
        finally:
            await candidate.discard()

    async def _start(self, candidate: Candidate, old_child: ChildProcess) -> Refusal | None:
        """Start a child alongside the old one, and return why it has not become ready."""
        needs_own_index = old_child.application.has_process_hook and old_child.is_busy_shared
        timeout_s = _start_timeout_s(old_child)
        with (
            self._pool.reserve_index() if needs_own_index else nullcontext(old_child.index) as index
        ):
            try:
                async with self.launch_lock:
                    child = await self._launcher.start(
                        concurrent=old_child.concurrent, index=index, is_candidate=True
                    )
                candidate.child = child
                child.index = index
                await asyncio.wait_for(child.imported(), timeout_s)
            except TimeoutError:  # it may be waiting for a lock, or for a server that is down
                return Refusal(StartObstacle.UNKNOWN, f"not ready after {timeout_s:.0f} s")
            except OSError as error:
                return Refusal(read_obstacle(repr(error)), repr(error))
        if child.is_ready:
            return None
        cause = child.cause_of_death or "it has exited"
        return Refusal(read_obstacle(cause, is_import_error=child.has_import_error), cause)

    async def _keep_on_trial(self, effort: Effort, child: ChildProcess) -> None:
        """Let a new child take the jobs that are at risk, until it is not needed for that."""
        suspect = effort.suspect
        function = suspect.function
        if function and not _can_work_alongside(child, suspect.child, function):
            effort.suspect = evolve(suspect, is_condemned=True)
        effort.trial = child
        effort.trial_jobs.clear()
        effort.is_outdated = False
        while child.is_ready and effort.trial is child and not effort.suspect.is_condemned:
            exposed_child = self._find_exposed_child(child)
            is_wanted = (
                effort.is_needed(loop_time_s())
                or loop_time_s() < effort.kept_until_s
                or (exposed_child is not None and bool(exposed_child.assigned))
            )
            if not child.assigned and (effort.is_outdated or not is_wanted):
                break
            await _wait_for_change(effort)
        effort.trial = None

    async def _switch(
        self, effort: Effort, old_child: ChildProcess, new_child: ChildProcess
    ) -> None:
        """Replace the condemned child, now that one has started alongside `old_child`."""
        # A child that is killed for leftover work runs no cleanup.
        takes_turns = effort.suspect.function is not None and self._hooks_take_turns(old_child)
        drained_s = loop_time_s() + DRAIN_S
        while takes_turns and new_child.assigned and loop_time_s() < drained_s:
            await _wait_for_change(effort)
        if not (effort.is_needed(loop_time_s()) and new_child.is_ready):
            return
        if effort.suspect.child is not old_child:
            self._pool.replace(effort.suspect.child)
        elif new_child.assigned or not (takes_turns and self._hooks_take_turns(old_child)):
            old_child.retire()
            self._pool.adopt(new_child, new_child.index, concurrent=old_child.concurrent)
        elif len(self._group.ready) > 1:
            new_child.retire()
            await new_child.over()
            self._pool.replace(old_child)
        else:
            await self._restart_after(old_child, new_child)

    def _find_exposed_child(self, trial: ChildProcess) -> ChildProcess | None:
        """Return the group's only child, if the trial child's cleanup may undo its setup."""
        has_hook = trial.application.has_process_hook
        if not (trial.is_trial and has_hook) or trial.skips_cleanup or self._settings.overlap_hooks:
            return None
        children = self._group.children
        return children[0] if len(children) == 1 and not children[0].retiring else None

    async def _restart_after(self, old_child: ChildProcess, trial: ChildProcess) -> None:
        """Start a third child after both have exited, as either may undo the other's setup."""
        must_wait = not old_child.is_busy_shared  # its jobs may never end
        self._pool.replace(old_child, after=trial)
        if must_wait:
            await old_child.over()
        trial.skips_cleanup = False

    def exits_first(self, child: ChildProcess) -> bool:
        """Return whether no new child may start while this one is running."""
        application = child.application
        holds_device = application.has_process_hook and application.uses_index
        return (
            self._settings.no_trial_child
            or child.record.blocks_successor
            or (holds_device and not child.is_busy_shared)
        )

    def _needs_no_proof(self, suspect: Suspect) -> bool:
        """Return whether a child exits without an extra start that shows a successor to work.

        That start would double the wait. It is needless if the child has siblings and does no
        useful work, or if a sibling's successor has just started.
        """
        child = suspect.child
        has_sibling = len(self._group.ready) > 1
        if not (suspect.is_condemned and has_sibling and self._hooks_take_turns(child)):
            return False
        is_useful = bool(child.record.succeeded_s.keys() - child.record.streaks.keys())
        return not is_useful or loop_time_s() - self._successor_started_s < RECENT_START_S

    def _hooks_take_turns(self, child: ChildProcess) -> bool:
        """Return whether the child's process hook must end before that of its successor begins."""
        may_overlap = self._settings.overlap_hooks or child.is_busy_shared
        return child.application.has_process_hook and not may_overlap


def _can_work_alongside(trial: ChildProcess, old_child: ChildProcess, function: str) -> bool:
    """Return whether both children can run jobs. If not, the new one replaces the old one."""
    # The number may select a device. Another declaration of the function may be a fix.
    shares_device = old_child.record.uses_index and trial.index == old_child.index
    return can_run(trial, old_child, function) and not shares_device


def _start_timeout_s(old_child: ChildProcess) -> float:
    return max(START_S_MIN, START_FACTOR * (old_child.record.ready_s - old_child.record.started_s))


def _has_working_function(child: ChildProcess) -> bool:
    """Return whether any function has no failure streak in the child."""
    return bool(child.application.functions.keys() - child.record.streaks.keys())


async def _wait_for_change(effort: Effort) -> None:
    effort.changed.clear()
    with suppress(TimeoutError):
        async with asyncio.timeout(CHECK_S):
            await effort.changed.wait()
