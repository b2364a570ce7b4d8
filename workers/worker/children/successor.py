"""Starts the successor of a shared child before that child is killed for its leftover work.

In an outage, a hook may fail, and all async jobs would then have no process. So the old child stays
until a successor is ready. It may itself be the obstacle, for example by holding a port, so it
stays for at most `--leftover-wait`.
"""

import asyncio
from contextlib import nullcontext

from coord.process.event_log import EventLog
from coord.workers.worker.children.candidate import START_S_MAX, Candidate, CandidatePool
from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.children.launcher import Launcher
from coord.workers.worker.settings import PoolSettings

PAUSE_S = 10.0

log = EventLog("workers")


class Successor:
    """Replaces the shared child of one pool; `warning` says why a job waits for that, or is ""."""

    def __init__(self, pool: CandidatePool, launcher: Launcher, settings: PoolSettings) -> None:
        self.warning = ""
        self._pool = pool
        self._launcher = launcher
        self._wait_s = settings.leftover_wait_ms / 1000
        self._overdue_child: ChildProcess | None = None
        self._launch_lock = asyncio.Lock()  # a cancelled launch would leave a process behind
        self._task: asyncio.Task[None] | None = None

    def prepare_kill(self, child: ChildProcess) -> bool:
        """Start a successor; return whether the child may be killed now. Call this repeatedly."""
        if child.retiring or child.pid is None or self._pool.is_stopping:
            return True
        holds_device = child.application.has_process_hook and child.application.uses_index
        if child is self._overdue_child or (holds_device and not child.is_busy_shared):
            return True
        if self._task is None or self._task.done():
            log.warning("replacing a child in which an attempt has left work running")
            self._task = asyncio.create_task(self._replace(child), name="replace a child")
        return False

    async def cancel(self) -> None:
        """Abandon the successor, if one is starting."""
        async with self._launch_lock:
            if self._task is not None:
                self._task.cancel()
                await asyncio.wait([self._task])

    async def _replace(self, child: ChildProcess) -> None:
        """Start children until one is ready, the work has ended, or the wait is over."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._wait_s
        try:
            while child.is_ready and any(held.stop.lingering for held in child.assigned.values()):
                if not (cause := await self._try_start(child)):
                    return
                if loop.time() >= deadline_s:
                    self._overdue_child = child
                    return
                self.warning = (
                    "a job has left work running, and waits for a new child process, which"
                    f" cannot start: {cause}"
                )
                await asyncio.sleep(min(PAUSE_S, deadline_s - loop.time()))
        finally:
            self.warning = ""

    async def _try_start(self, old_child: ChildProcess) -> str:
        """Switch to a new child and return "", or return why it has not become ready."""
        needs_own_index = old_child.application.has_process_hook and old_child.is_busy_shared
        place = self._pool.reserve_index() if needs_own_index else nullcontext(old_child.index)
        candidate = Candidate()
        try:
            with place as index:
                async with self._launch_lock:
                    child = candidate.child = await self._launcher.start(
                        concurrent=True, index=index, is_candidate=True
                    )
                await asyncio.wait_for(child.imported(), START_S_MAX)
                if not child.is_ready:
                    return child.cause_of_death or "it has exited"
                candidate.child = None
                old_child.retire()
                self._pool.adopt(child, index, concurrent=True)
                return ""
        except OSError as error:  # including the timeout
            return repr(error)
        finally:
            await candidate.discard()
