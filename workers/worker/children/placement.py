"""Chooses a child for each job. Short jobs may wait in a child behind its running job."""

import asyncio
import heapq
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby

import msgspec

from coord.workers.child_protocol import (
    Loaded,
)
from coord.workers.jobs.job import Job
from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.children.run_times import RunTimes
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.settings import PoolSettings

IN_CHILD_MS_MAX = 1_000  # a job that waits in a child has started or is returned by then
STUCK_S = 0.05  # from a child that runs one job for so long, the waiting jobs are taken back

Depths = dict[ChildProcess, int]
"""How many jobs each child may have, for the children that are being filled."""
FindRoom = Callable[[HeldJob, Depths], Iterator[ChildProcess]]
"""Yields a child for each job like the given one that there is room for."""


def place(
    backlog: Iterator[HeldJob], find_room: FindRoom
) -> Iterator[tuple[HeldJob, ChildProcess]]:
    """Yield jobs with their children. The caller must assign each before it asks for the next."""
    depths: Depths = {}
    for _, similar_jobs in groupby(backlog, _placement_key):
        available_children = None
        for held in similar_jobs:
            available_children = available_children or find_room(held, depths)
            if (child := next(available_children, None)) is None:
                return
            yield held, child


def _placement_key(held: HeldJob) -> object:
    """Return a value that is equal for jobs that may go to the same children."""
    return held.job.name, held.job.expires_unix_ms


def is_used_up(child: ChildProcess, settings: PoolSettings) -> bool:
    """Return whether a child has been given as many jobs as one process may run."""
    return 0 < settings.jobs_per_child_max <= child.ended + len(child.assigned)


class Placement(msgspec.Struct, frozen=True):
    """Distributes jobs among the children that run one job at a time."""

    run_times: RunTimes
    application: Loaded
    settings: PoolSettings
    depths: Depths

    def fill(
        self, ready: Sequence[ChildProcess], job: Job, free: int, now_unix_ms: int
    ) -> Iterator[ChildProcess]:
        """Yield a child for each job like this one, the emptiest first; `free` counts slots."""
        depths = self.depths
        # A child would not notice that a waiting job has expired.
        expires_soon = 0 < job.expires_unix_ms < now_unix_ms + IN_CHILD_MS_MAX
        job_depth = 1 if expires_soon else self._depth(job.name)
        for child in ready:
            if not child.assigned:
                if free <= 0 or is_used_up(child, self.settings):
                    return
                free -= 1
                depths[child] = job_depth
                yield child
        stuck_before_s = asyncio.get_running_loop().time() - STUCK_S
        progressing_children = (
            child for child in ready if child in depths or child.busy_since_s > stuck_before_s
        )
        loads = sorted(
            (len(child.assigned), position, child)
            for position, child in enumerate(progressing_children)
        )
        while loads:
            load, position, child = loads[0]
            if child not in depths:
                names = {held.job.name for held in child.assigned.values()}
                depth = min(job_depth, *map(self._depth, names))
                # It is refilled only when it is half empty, which needs fewer messages.
                depths[child] = depth if load < depth // 2 else 0
            elif job_depth < depths[child]:
                depths[child] = job_depth
            if load >= depths[child] or is_used_up(child, self.settings):
                return
            yield child
            heapq.heapreplace(loads, (load + 1, position, child))

    def _depth(self, name: str) -> int:
        """Return how many jobs a child may hold while it has a job of the function `name`."""
        # How long a call of a batch function takes depends on its size.
        return 1 if name in self.application.batches else self.run_times.depth(name)
