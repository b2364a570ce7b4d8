"""Decides how many children a worker has for functions that need a process each."""

import math
from collections.abc import Collection

import structlog

from coord.process.memory_limits import available_bytes
from coord.workers.worker.children.child_group import ChildGroup
from coord.workers.worker.children.child_process import IN_CHILD
from coord.workers.worker.settings import PoolSettings, usable_processors

BUSY_S_MIN = 0.25  # a shorter burst is over before a new child could be ready
MEMORY_FACTOR = 2  # a child needs more memory for its jobs than for the import
FEW_PROCESSES = 4

log = structlog.get_logger("workers")


class Demand:
    """Sets the size of the group of plain children. With "auto", it grows but never shrinks.

    An idle child may still be running work that a successful job has left, so none is retired.
    """

    def __init__(self, group: ChildGroup, settings: PoolSettings) -> None:
        self._group = group
        self._is_automatic = settings.processes == "auto"
        self._is_default = settings.processes == 0
        self._size_max = settings.process_count
        self._busy_since_s = math.inf
        self._awaited_count = 0  # the `ready_count` of the group once its last growth has started
        self._child_bytes = 0
        self._has_reported_memory = False
        group.size = 1 if self._is_automatic else self._size_max

    @property
    def can_grow(self) -> bool:
        """Whether more children may start."""
        return self._group.size < self._size_max

    def resize(self, size_max: int) -> None:
        """Follow a change of the worker's slots."""
        self._size_max = size_max
        self._group.size = min(self._group.size, size_max) if self._is_automatic else size_max

    def observe(self, waiting_count: int, now_s: float) -> None:
        """Enlarge the group if all its children have been busy for a while; call this often.

        Args:
            waiting_count: how many jobs have a free slot, but no child.
            now_s: the time on the clock of the event loop.
        """
        group = self._group
        children = group.ready
        if children:
            self._child_bytes = max(child.application.rss_bytes for child in children)
        # A child that is being replaced counts as busy, as with `jobs_per_child_max`.
        is_growing = group.ready_count < self._awaited_count or group.start_error
        if is_growing or not all(child.assigned for child in children):
            self._busy_since_s = math.inf
            return
        self._busy_since_s = min(self._busy_since_s, now_s)
        if not waiting_count or now_s - self._busy_since_s < BUSY_S_MIN:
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

    def report_idle_processes(self, locations: Collection[str]) -> None:
        """Suggest "auto" if the slots are probably meant for the functions in the shared child."""
        plain_count = sum(location == IN_CHILD for location in locations)
        is_mostly_shared = 0 < plain_count <= len(locations) / 2
        is_many = self._group.size > max(FEW_PROCESSES, usable_processors())
        if self._is_default and is_mostly_shared and is_many:
            log.warning(
                f"starting {self._group.size} child processes for plain def functions, one for each"
                " slot; with --processes auto, they start only when jobs need them"
            )
