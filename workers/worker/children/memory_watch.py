"""Kills a child that uses too much memory while it has a job, together with its programs.

The programs that count are those that end with the child. Memory that several of these processes
share counts once. No measure here exceeds what they really use, so no job is killed by mistake.
"""

import time
from collections.abc import Iterable, Sequence

from coord.process.process_table import Identity, ProcessTable
from coord.process.usage import proportional_bytes, resident_bytes
from coord.workers.worker.children.child_process import ChildProcess

_CPU_SHARE = 0.02  # of the worker's time, for measuring programs
_SEARCH_PAUSE_S_MAX = 2.0


class MemoryWatch:
    """Enforces `--child-memory-kill` for the children of one pool."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._next_search_s = 0.0
        self._seen_programs: set[Identity] = set()

    def check(self, children: Iterable[ChildProcess]) -> None:
        """Kill the children that exceed the limit; call this often."""
        if not self._limit_bytes:
            return
        busy = {child.pid: child for child in children if child.assigned and child.pid}
        for pid, child in busy.items():
            self._enforce(child, "the process", resident_bytes(pid))
        if busy and time.monotonic() >= self._next_search_s:
            started_cpu_s = time.thread_time()
            self._check_programs(busy)
            cpu_s = time.thread_time() - started_cpu_s
            self._next_search_s = time.monotonic() + min(cpu_s / _CPU_SHARE, _SEARCH_PAUSE_S_MAX)

    def _check_programs(self, children: dict[int, ChildProcess]) -> None:
        table = ProcessTable()
        seen_before = self._seen_programs
        self._seen_programs = set()
        for pid, child in children.items():
            programs = {program.identity for program in child.find_programs(table)}
            self._seen_programs |= programs
            # For a moment after vfork, a new program shows all memory of its parent as its own.
            if pids := [program_pid for program_pid, _ in programs & seen_before]:
                self._enforce(child, "the process and its programs", self._measure([pid, *pids]))

    def _measure(self, pids: Sequence[int]) -> int:
        """Return the memory of some processes; if that is within the limit, only roughly."""
        sizes = list(map(resident_bytes, pids))
        if sum(sizes) <= self._limit_bytes:
            return sum(sizes)
        return max(*sizes, sum(map(proportional_bytes, pids)))

    def _enforce(self, child: ChildProcess, subject: str, used_bytes: int) -> None:
        if used_bytes > self._limit_bytes:
            child.is_overgrown = True
            child.kill(
                f"{subject} used {used_bytes >> 20} MiB of memory; "
                f"limit: {self._limit_bytes >> 20} MiB"
            )
