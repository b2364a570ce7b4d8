"""The children of one kind: those that run one job at a time, or the shared child."""

import asyncio
import math
from collections.abc import Coroutine, Sequence
from operator import attrgetter

from coord.workers.worker.children.child_process import ChildProcess

EMPTY_S_MAX = 5.0  # an ordinary restart is quicker, and needs no warning


class ChildGroup:
    """Counts the children of one kind, and tells how many the pool must start or retire.

    Attributes:
        concurrent: whether its children run several jobs at the same time.
        size: how many children it has if the application needs this kind.
        is_needed: whether any function of the application runs in this kind of child.
        starts: one task for each child that is about to be launched.
        start_error: why the last child has exited before it was ready; "" once one was ready.
        failing_since_s: when the first of those children exited.
        ready_count: how many of its children have become ready so far.
        empty_since_s: since when none is ready although one is due; infinite otherwise.
    """

    def __init__(
        self, all_children: Sequence[ChildProcess], *, concurrent: bool, size: int
    ) -> None:
        self.concurrent = concurrent
        self.size = size
        self.is_needed = False
        self.starts: set[asyncio.Task[None]] = set()
        self.start_error = ""
        self.failing_since_s = 0.0
        self.ready_count = 0
        self.empty_since_s = math.inf
        self._all_children = all_children

    @property
    def children(self) -> list[ChildProcess]:
        """Its live children, including those that are starting or retiring."""
        return [child for child in self._all_children if child.concurrent is self.concurrent]

    @property
    def ready(self) -> list[ChildProcess]:
        """The children that can be given jobs, by index, so that a successor inherits the work."""
        return sorted((child for child in self.children if child.is_ready), key=attrgetter("index"))

    @property
    def wanted(self) -> int:
        """How many children it should have now."""
        return self.size if self.is_needed else 0

    @property
    def vacancies(self) -> int:
        """How many children it lacks of its size, after those that are starting."""
        staying_count = sum(not child.retiring for child in self.children)
        return self.size - staying_count - len(self.starts)

    def add_start(self, start: Coroutine[None, None, None]) -> None:
        """Run the launch of a child in the background, and count that child meanwhile."""
        if not self.ready:
            self.empty_since_s = min(self.empty_since_s, asyncio.get_running_loop().time())
        task = asyncio.create_task(start, name="start a child")
        self.starts.add(task)
        task.add_done_callback(self.starts.discard)

    def on_ready(self) -> None:
        """Note that one of its children has become ready."""
        self.start_error = ""
        self.empty_since_s = math.inf
        self.ready_count += 1

    def on_start_error(self, cause: str) -> None:
        """Note that one of its children has exited before it was ready."""
        if not self.start_error:
            self.failing_since_s = asyncio.get_running_loop().time()
        self.start_error = cause

    def describe_wait(self, now_s: float) -> str:
        """Return why it has lacked a child for a while, or ""; any thread may ask."""
        if self.start_error and self.ready and now_s - self.failing_since_s >= EMPTY_S_MAX:
            return f"it lacks a child process, which cannot start: {self.start_error}"
        if now_s - self.empty_since_s < EMPTY_S_MAX or self.start_error or not self.is_needed:
            return ""
        if any(child.retiring for child in self.children):
            return "jobs wait for a new child process, which starts when the old one has exited"
        return "jobs wait for a new child process, which is starting"

    def retire_surplus(self) -> None:
        """Retire the ready children beyond its size, extra ones and high indexes first."""
        for child in sorted(self.ready, key=attrgetter("is_extra"))[self.size :]:
            child.retire()
