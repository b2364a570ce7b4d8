"""Pins all threads of a process to one processor, as long as others hardly use it.

CPython runs Python code in only one thread at a time, so the event loop, the log thread and the
transport's thread of a node together use at most one processor. If they are spread over several,
each hand-over wakes a sleeping core, which takes longer than the work itself. On a four-core
virtual machine, pinning halves the latency of a single write, and increases the rate of many writes
by half. On a busy processor, the opposite is true. The choice is therefore checked every few
seconds: the process moves to a less busy processor, or lets the system decide until there is one.

Processes claim processors with abstract socket names, which the kernel releases when a process
exits. Processes in different network namespaces, such as containers, do not see each other's
claims. Linux only; elsewhere nothing is pinned.

Pinning only affects speed: if the system refuses it, the process continues without.
"""

import contextlib
import os
import socket
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path

import msgspec

_CHECK_MS = 1_000.0
_CALM_SHARE = 0.10  # share of a processor's time used by others, below which it counts as ours
_CROWDED_SHARE = 0.40  # share of a processor's time used by others, above which we leave it
_IDLE_SHARE = 0.60  # idle share that makes a processor worth moving to
_CAN_PIN = sys.platform == "linux" and hasattr(os, "sched_setaffinity")
_IDLE_FIELDS = (3, 4)  # fields of a /proc/stat line: idle, iowait


class Affinity:
    """The claim of a process on a processor."""

    def __init__(self, on_refused: Callable[[OSError], None] = lambda _error: None) -> None:
        """Create the claim without pinning anything.

        Args:
            on_refused: called once, when the system first refuses to pin.
        """
        self._on_refused = on_refused
        self._is_refused = False
        self._claim: socket.socket | None = None
        self._cpu: int | None = None
        self._allowed: frozenset[int] = frozenset()
        self._seen = _Usage(0.0, 0.0, {})
        self._is_calm = False

    @property
    def cpu(self) -> int | None:
        """The processor this process is pinned to; None if it is not."""
        return self._cpu

    @property
    def is_calm(self) -> bool:
        """Whether this process has the processor almost to itself.

        Only then does it help to yield to the process's other threads, or to poll briefly before
        sleeping. On a shared processor, other processes would use that time.
        """
        return self._is_calm

    def start(self, now_ms: float, *, looks_first: bool = False) -> None:
        """Claim a processor and pin all threads; those started later inherit it.

        No effect if the system cannot pin, has only one processor, or all are claimed. With
        `looks_first`, it is left to `check` to claim one that is idle.
        """
        if not _CAN_PIN:
            return
        self._seen = _sample_usage(now_ms)
        try:
            self._allowed = frozenset(_allowed_now())
        except OSError as error:
            self._report_refusal(error)
            return
        if len(self._allowed) > 1 and not looks_first:
            # The load is not known yet, so just spread over the processors. The first one comes
            # last, because it often handles interrupts.
            self._is_calm = self._claim_one_of(sorted(self._allowed, reverse=True))

    def check(self, now_ms: float) -> None:
        """Every few seconds, leave a busy processor, or claim an idle one."""
        if len(self._allowed) < 2 or now_ms < self._seen.at_ms + _CHECK_MS:
            return
        before, self._seen = self._seen, _sample_usage(now_ms)
        idle = self._seen.idle_shares_since(before)
        if self._cpu is None:
            self._is_calm = self._settle(idle)
            return
        others = self._seen.others_share_since(before, self._cpu)
        self._is_calm = others < _CALM_SHARE
        if others > _CROWDED_SHARE or self._was_moved():
            self._is_calm = self._settle(idle)
            if not self._is_calm:
                self._unpin()

    def _was_moved(self) -> bool:
        """Whether the system no longer allows the processor, as after limiting a container."""
        return _allowed_now() != {self._cpu}

    def _settle(self, idle: dict[int, float]) -> bool:
        """Claim the least busy processor, if it is idle enough; return whether there was one."""
        usable = self._usable()
        if len(usable) < 2:
            return False
        idler = [cpu for cpu in usable if idle.get(cpu, 0.0) >= _IDLE_SHARE]
        return self._claim_one_of(sorted(idler, key=lambda cpu: -idle[cpu]))

    def _claim_one_of(self, cpus: Iterable[int]) -> bool:
        for cpu in cpus:
            claim = _claim(cpu)
            if claim is not None:
                self._drop_claim()
                self._claim = claim
                self._cpu = cpu
                if self._pin(frozenset((cpu,))):
                    return True
                self._unpin()  # some threads may be pinned
                return False
        return False

    def _unpin(self) -> None:
        self._drop_claim()
        self._pin(self._allowed)

    def _usable(self) -> frozenset[int]:
        """Return the processors that this process may use now; also unpins this thread.

        For a pinned thread, the system reports only its own processor. So this requests all
        processors allowed at the start, and the system grants those that still are.
        """
        with contextlib.suppress(OSError):  # none of them is
            _allow(0, self._allowed)
        granted = frozenset(_allowed_now())
        if not granted & self._allowed:
            self._allowed = granted
        return granted

    def _pin(self, cpus: frozenset[int]) -> bool:
        """Pin all threads to `cpus`; return whether the system accepted it."""
        try:
            _pin_all(cpus)
        except OSError as error:
            self._report_refusal(error)
            return False
        return True

    def _report_refusal(self, error: OSError) -> None:
        if not self._is_refused:
            self._is_refused = True
            self._on_refused(error)

    def _drop_claim(self) -> None:
        if self._claim is not None:
            self._claim.close()
        self._claim = None
        self._cpu = None


class _Usage(msgspec.Struct, frozen=True):
    """A sample of CPU times."""

    at_ms: float
    own_ms: float
    """CPU time of this process."""
    idle_ms: dict[int, float]
    """Idle time of each processor."""

    def idle_shares_since(self, before: _Usage) -> dict[int, float]:
        """Return the idle share of each processor since `before`."""
        elapsed_ms = max(self.at_ms - before.at_ms, 1.0)
        return {
            cpu: (idle - before.idle_ms.get(cpu, 0.0)) / elapsed_ms
            for cpu, idle in self.idle_ms.items()
        }

    def others_share_since(self, before: _Usage, cpu: int) -> float:
        """Return the share of `cpu` that other processes used, while this one was pinned to it."""
        elapsed_ms = max(self.at_ms - before.at_ms, 1.0)
        own = (self.own_ms - before.own_ms) / elapsed_ms
        return 1.0 - self.idle_shares_since(before).get(cpu, 1.0) - own


def _sample_usage(now_ms: float) -> _Usage:
    return _Usage(now_ms, time.process_time_ns() / 1e6, _idle_ms())


def _claim(cpu: int) -> socket.socket | None:
    """Claim the name of a processor; None if another process has it."""
    claim = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    try:
        claim.bind(f"\0coord-cpu-{cpu}")  # abstract name: no file, released with the process
    except OSError:
        claim.close()
        return None
    return claim


def _pin_all(cpus: frozenset[int]) -> None:
    """Let every thread of this process run on `cpus` only."""
    for thread in sorted(int(name) for name in os.listdir("/proc/self/task")):
        # A thread may end while this looks.
        with contextlib.suppress(ProcessLookupError):
            _allow(thread, cpus)


def _idle_ms() -> dict[int, float]:
    """Return how long each processor has been idle since the machine's start; empty if unknown."""
    try:
        lines = Path("/proc/stat").read_text().splitlines()
    except OSError:
        return {}
    tick_ms = 1000 / os.sysconf("SC_CLK_TCK")
    return {
        int(name[3:]): sum(int(fields[field]) for field in _IDLE_FIELDS) * tick_ms
        for name, *fields in map(str.split, lines)
        if name.startswith("cpu") and name != "cpu"
    }


def _allowed_now() -> set[int]:
    if sys.platform == "linux":
        return os.sched_getaffinity(0)
    else:
        return set()


def _allow(thread: int, cpus: Iterable[int]) -> None:
    if sys.platform == "linux":
        os.sched_setaffinity(thread, cpus)
