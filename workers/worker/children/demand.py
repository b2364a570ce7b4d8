"""Decides how many children a worker has for functions that need a process each.

With children on demand, there is one at first. The others are *extra* children. They start while
jobs wait for a process, and end after IDLE_S without a job, unless they have background work.

If all children have been busy for a quarter of a second while jobs wait, the worker up to doubles
them. It stops at one per slot (one per CPU above 1,024 slots), or when less than twice a child's
memory is left.
"""

import asyncio
import math

from coord.process.event_log import EventLog
from coord.process.memory_limits import available_bytes
from coord.workers.child_protocol import AskIdle, Loaded
from coord.workers.worker.children.child_group import ChildGroup
from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.settings import PoolSettings

BUSY_S_MIN = 0.25  # a shorter burst is over before a new child could be ready
MEMORY_FACTOR = 2  # a child needs more memory for its jobs than for the import
CHILD_BYTES_MIN = 32 << 20  # a fork soon copies some of what it shares
IDLE_S = 300.0
IDLE_CHECK_S = 30.0

log = EventLog("workers")


class Demand:
    """Sets the size of the group of plain children.

    Attributes:
        is_automatic: whether they start on demand.
    """

    def __init__(self, group: ChildGroup, settings: PoolSettings) -> None:
        self.is_automatic = settings.processes == "auto"
        self._group = group
        self._is_default = settings.processes == 0
        self._size_max = settings.process_count
        self._busy_since_s = math.inf
        self._awaited_count = 0  # the `ready_count` of the group once its last growth has started
        self._child_bytes = 0
        self._has_reported_memory = False
        self._idle_timer: asyncio.TimerHandle | None = None
        group.size = 1

    @property
    def can_grow(self) -> bool:
        """Whether more children may start."""
        return self._group.size < self._size_max

    def follow_application(self, *, has_shared_child: bool) -> None:
        """By default, start children on demand if some slots are meant for the shared child."""
        if self._is_default:
            self.is_automatic = has_shared_child
        self.resize(self._size_max)

    def resize(self, size_max: int) -> None:
        """Follow a change of the worker's slots."""
        self._size_max = size_max
        self._group.size = min(self._group.size, size_max) if self.is_automatic else size_max

    def add_extra(self, child: ChildProcess) -> None:
        """Begin to watch whether a new extra child is idle."""
        loop = asyncio.get_running_loop()
        child.is_extra = True
        child.busy_since_s = loop.time()
        self._idle_timer = self._idle_timer or loop.call_later(IDLE_CHECK_S, self._ask_idle_extras)

    def on_idle(self, child: ChildProcess) -> None:
        """End a child that has no background work, unless it was given a job in the meantime."""
        if _is_unneeded(child):
            self._group.size -= 1
            log.info("ending an idle child process", processes=self._group.size)
            child.retire()

    def close(self) -> None:
        """Stop watching the extra children."""
        if self._idle_timer is not None:
            self._idle_timer.cancel()

    def _ask_idle_extras(self) -> None:
        extras = [child for child in self._group.ready if child.is_extra]
        for child in filter(_is_unneeded, extras):
            child.send([AskIdle()])
        loop = asyncio.get_running_loop()
        self._idle_timer = loop.call_later(IDLE_CHECK_S, self._ask_idle_extras) if extras else None

    def observe(self, waiting_count: int, now_s: float, starting_count: int = 0) -> None:
        """Enlarge the group if all its children have been busy for a while; call this often.

        Args:
            waiting_count: how many jobs have a free slot, but no child.
            now_s: the time on the clock of the event loop.
            starting_count: how many of those jobs have their starts being recorded. An idle child
                that waits for such a job counts as busy.
        """
        group = self._group
        children = group.ready
        if children:
            self._child_bytes = max(_estimate_bytes(child.application) for child in children)
        # A child that is being replaced counts as busy, as with `jobs_per_child_max`.
        is_growing = group.ready_count < self._awaited_count or group.start_error
        idle_count = sum(not child.assigned for child in children)
        if is_growing or idle_count > starting_count:
            self._busy_since_s = math.inf
            return
        self._busy_since_s = min(self._busy_since_s, now_s)
        waiting_count -= idle_count
        if waiting_count <= 0 or now_s - self._busy_since_s < BUSY_S_MIN:
            return
        # It doubles at most, because the jobs may end before many children have started.
        wanted_count = min(waiting_count, group.size, self._size_max - group.size)
        added_count = self._limit_by_memory(wanted_count, self._child_bytes)
        group.size += added_count
        self._awaited_count = group.ready_count + added_count

    def _limit_by_memory(self, count: int, child_bytes: int) -> int:
        """Return for how many of `count` new children the machine has memory."""
        left_bytes = available_bytes()
        if left_bytes < 0 or not child_bytes:
            return count
        fitting_count = left_bytes // (MEMORY_FACTOR * child_bytes)
        if not fitting_count and not self._has_reported_memory:
            self._has_reported_memory = True
            log.warning(
                "jobs wait for a child process, because there is too little memory for another",
                processes=self._group.size,
                available_mib=left_bytes >> 20,
            )
        return min(count, fitting_count)


def _estimate_bytes(application: Loaded) -> int:
    """Return how much more memory another child like this one needs before its first job."""
    return max(application.rss_bytes - application.inherited_bytes, CHILD_BYTES_MIN)


def _is_unneeded(child: ChildProcess) -> bool:
    idle_s = asyncio.get_running_loop().time() - child.busy_since_s
    return child.is_ready and not child.assigned and idle_s >= IDLE_S
