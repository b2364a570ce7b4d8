"""Recycles the children that `failure_streaks` finds due, one at a time.

The successor starts only after the old child has left its hooks and exited, so no two children
share a place. No job is held back or routed meanwhile. The shared child therefore keeps taking jobs
until it is idle. After `--leftover-wait`, its jobs are interrupted as for a deployment instead.
"""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress

import structlog

from coord.workers.errors import AppNotLoaded
from coord.workers.worker.children.candidate import START_S_MAX, CandidatePool
from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.children.failure_streaks import FORGET_S, Streak, has_worked
from coord.workers.worker.children.launcher import Launcher
from coord.workers.worker.held_call import jobs_of
from coord.workers.worker.held_job import Answer
from coord.workers.worker.settings import PoolSettings

CHECK_S = 1.0
RECHECK_S = 60.0  # after the code on disk did not import
RECYCLINGS_REPORTED = 3

log = structlog.get_logger("workers")


class Recycler:
    """Counts the failures in the children of one pool, and replaces those that may be broken."""

    def __init__(self, pool: CandidatePool, launcher: Launcher, settings: PoolSettings) -> None:
        self._pool = pool
        self._launcher = launcher
        self._settings = settings
        self._streaks: defaultdict[int, dict[str, Streak]] = defaultdict(dict)
        """By process index and function."""
        self._obstacle = ""
        self._answered = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def on_loaded(self, child: ChildProcess) -> None:
        """Begin to count the failures of a new child."""
        for streak in self._streaks[child.index].values():
            streak.failures = 0

    def record(self, child: ChildProcess, answers: Sequence[Answer]) -> None:
        """Count the outcomes of attempts, and begin to recycle their child if it is due."""
        if child.retiring or child.pid is None:  # the test kit has no process
            return
        streaks = self._streaks[child.index]
        for held, outcome in answers:
            if verdict := has_worked(held, outcome):
                streaks.pop(held.job.name, None)
            elif verdict is not None:
                streak = streaks.setdefault(held.job.name, Streak())
                streak.add_failure(asyncio.get_running_loop().time())
                if streak.is_due and (self._task is None or self._task.done()):
                    self._task = asyncio.create_task(self._recycle(child), name="recycle a child")
        self._answered.set()

    def describe(self, now_s: float) -> str:
        """Return why children are recycled repeatedly, or cannot be, or ""; any thread may ask."""
        for streaks in self._streaks.copy().values():
            for function, streak in streaks.copy().items():
                if now_s - streak.last_s > FORGET_S:
                    continue
                problem = f"jobs of {function} keep failing in a child process"
                if streak.is_due and self._obstacle:
                    return f"{problem}, which is not recycled {self._obstacle}"
                if streak.failures and streak.recyclings >= RECYCLINGS_REPORTED:
                    return f"{problem}, although it was recycled {streak.recyclings} times"
        return ""

    async def cancel(self) -> None:
        """Abandon a recycling that has not retired its child yet."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])

    def _find_due(self, child: ChildProcess) -> dict[str, Streak]:
        streaks = self._streaks[child.index] if child.is_ready else {}
        return {function: streak for function, streak in streaks.items() if streak.is_due}

    async def _recycle(self, child: ChildProcess) -> None:
        """Replace a child, unless its functions recover or no successor could start."""
        if child.concurrent:
            await self._wait_for_jobs(child)
        if not (self._find_due(child) and self._pool.is_settled):
            return  # its next failure tries again
        if not await self._can_import():
            await asyncio.sleep(RECHECK_S)
        elif (due := self._find_due(child)) and _may_retire(child):
            log.warning("recycling a child in which a function keeps failing", names=list(due))
            for streak in due.values():
                streak.note_recycling()
            self._pool.recycle(child)

    async def _wait_for_jobs(self, child: ChildProcess) -> None:
        """Wait until the shared child is idle, or until its jobs must and can be interrupted."""
        loop = asyncio.get_running_loop()
        # The doubling lets a long job finish, although another function keeps failing.
        recyclings = max((each.recyclings for each in self._find_due(child).values()), default=0)
        deadline_s = loop.time() + self._settings.leftover_wait_ms / 1000 * (1 << recyclings)
        while child.assigned and self._find_due(child):
            if loop.time() >= deadline_s:
                if _may_retire(child):
                    return
                self._obstacle = "while it runs jobs that cannot be interrupted"
            self._answered.clear()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._answered.wait(), CHECK_S)

    async def _can_import(self) -> bool:
        """Return whether a successor could import the application."""
        self._obstacle = ""
        if not self._settings.preload:  # a fork does not read the disk
            try:
                await asyncio.wait_for(self._launcher.check_import(), START_S_MAX)
            except (AppNotLoaded, OSError) as error:  # including the timeout
                cause = str(error) or "it takes too long"
                log.warning("a child stays, because the code does not import", cause=cause)
                self._obstacle = f"because the code on disk does not import: {cause}"
        return not self._obstacle


def _may_retire(child: ChildProcess) -> bool:
    """Return whether all jobs of the shared child can be interrupted, and then run again."""
    jobs = (held for assignment in child.assigned.values() for held in jobs_of(assignment))
    return not child.concurrent or all(
        held.may_restart and child.application.functions.get(held.job.name) != "thread"
        for held in jobs
    )
