"""Recycles the children that `failure_streaks` finds due, one at a time.

The successor starts only after the old child has left its hooks and exited, so no two children
share a place. No job is held back or routed meanwhile. The shared child therefore keeps taking jobs
until it is idle. After `--leftover-wait`, its jobs are interrupted as for a deployment instead.

That wait doubles while recycling does not help. The shared child stays while it runs a thread, or a
job that cannot run again. No child is recycled while another cannot start, or while the code on
disk does not import.
"""

import asyncio
import math
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress

from coord.process.event_log import EventLog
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
IMPORT_VALID_S = 10.0  # how long a successful check of the import is relied on
RECYCLINGS_REPORTED = 3

log = EventLog("workers")


class Recycler:
    """Counts the failures in the children of one pool, and replaces those that may be broken."""

    def __init__(self, pool: CandidatePool, launcher: Launcher, settings: PoolSettings) -> None:
        self._pool = pool
        self._launcher = launcher
        self._settings = settings
        self._streaks: defaultdict[int, dict[str, Streak]] = defaultdict(dict)
        """By process index and function."""
        self._obstacles: dict[int, str] = {}
        """Why a child that is due stays, by process index."""
        self._imported_s = -math.inf
        self._answered = asyncio.Event()
        self._tasks: dict[bool, asyncio.Task[None]] = {}
        """By `concurrent`, so that no plain child waits for the jobs of the shared child."""

    def on_loaded(self, child: ChildProcess) -> None:
        """Begin to count the failures of a new child."""
        self._obstacles.pop(child.index, None)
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
                task = self._tasks.get(child.concurrent)
                if streak.is_due and (task is None or task.done()):
                    task = asyncio.create_task(self._recycle(child), name="recycle a child")
                    self._tasks[child.concurrent] = task
        self._answered.set()

    def describe(self, now_s: float) -> str:
        """Return why children are recycled repeatedly, or cannot be, or ""; any thread may ask."""
        for index, streaks in self._streaks.copy().items():
            for function, streak in streaks.copy().items():
                if now_s - streak.last_s > FORGET_S:
                    continue
                problem = f"jobs of {function} keep failing in a child process"
                if streak.is_due and (obstacle := self._obstacles.get(index)):
                    return f"{problem}, which is not recycled {obstacle}"
                if streak.failures and streak.recyclings >= RECYCLINGS_REPORTED:
                    return f"{problem}, although it was recycled {streak.recyclings} times"
        return ""

    async def cancel(self) -> None:
        """Abandon the recyclings that have not retired their children yet."""
        if tasks := list(self._tasks.values()):
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    def _find_due(self, child: ChildProcess) -> dict[str, Streak]:
        streaks = self._streaks[child.index] if child.is_ready else {}
        return {function: streak for function, streak in streaks.items() if streak.is_due}

    async def _recycle(self, child: ChildProcess) -> None:
        """Replace a child, unless its functions recover or no successor could start."""
        loop = asyncio.get_running_loop()
        # The doubling lets a long job finish, although another function keeps failing.
        recyclings = max((each.recyclings for each in self._find_due(child).values()), default=0)
        deadline_s = loop.time() + self._settings.leftover_wait_ms / 1000 * (1 << recyclings)
        # Every condition is checked again after each wait, because jobs start meanwhile.
        while due := self._find_due(child):
            if self._must_wait_for_jobs(child, is_overdue=loop.time() >= deadline_s):
                self._answered.clear()
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._answered.wait(), CHECK_S)
            elif not self._pool.is_settled:
                return  # its next failure tries again
            elif loop.time() - self._imported_s < IMPORT_VALID_S:
                log.warning("recycling a child in which a function keeps failing", names=list(due))
                for streak in due.values():
                    streak.note_recycling()
                self._pool.recycle(child)
                return
            elif await self._can_import(child):
                self._imported_s = loop.time()
            else:
                await asyncio.sleep(RECHECK_S)
                return

    def _must_wait_for_jobs(self, child: ChildProcess, *, is_overdue: bool) -> bool:
        """Return whether a shared child has jobs that need not or cannot be interrupted."""
        if not (child.concurrent and child.assigned):
            return False
        if is_overdue and not _can_interrupt_jobs(child):
            self._obstacles[child.index] = "while it runs jobs that cannot be interrupted"
            return True
        return not is_overdue

    async def _can_import(self, child: ChildProcess) -> bool:
        """Return whether a child's successor could import the application."""
        self._obstacles.pop(child.index, None)
        if not self._settings.preload:  # a fork does not read the disk
            try:
                await asyncio.wait_for(self._launcher.check_import(), START_S_MAX)
            except (AppNotLoaded, OSError) as error:  # including the timeout
                cause = str(error) or "it takes too long"
                log.warning("a child stays, because the code does not import", cause=cause)
                self._obstacles[child.index] = f"because the code on disk does not import: {cause}"
                return False
        return True


def _can_interrupt_jobs(child: ChildProcess) -> bool:
    """Return whether all jobs of the shared child can be interrupted, and then run again."""
    jobs = (*jobs_of(assignment) for assignment in child.assigned.values())
    return all(
        held.may_restart and child.application.functions.get(held.job.name) != "thread"
        for held in jobs
    )
