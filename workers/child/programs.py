"""Ends the programs that a job has started, through the process group of the child."""

import fcntl
import math
import os
import signal
import sys
import time

import msgspec

from coord.workers.child_protocol import Failed, Outcome

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_CLOCKS_DIFFER_S = 0.02
_STATE, _START_TIME = 0, 19  # fields of stat after the name; see proc(5)


def lead_group() -> None:
    """Lead a process group, which the kernel kills when this process ends in any way.

    A killed worker cannot clean up, and neither can this process. But when one end of a pipe is
    closed, Linux signals the owner of the other end; see F_SETSIG in fcntl(2). This process holds
    both ends of such a pipe, their owner is the group, and the signal is KILL. Elsewhere, the
    worker starts a `Guard` for the group.
    """
    os.setpgid(0, 0)
    if sys.platform == "linux":
        ends = list(os.pipe())
        for end in ends:
            fcntl.fcntl(end, fcntl.F_SETOWN, -os.getpid())
            fcntl.fcntl(end, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(end, fcntl.F_SETFL, os.O_ASYNC)

        def close_copies() -> None:
            while ends:
                os.close(ends.pop())

        os.register_at_fork(after_in_child=close_copies)


def ending_programs(outcome: Outcome) -> Outcome:
    """Return an outcome that has this child replaced if a failed attempt left a program running.

    The program must not run beside the next attempt. It is not killed alone, because a module may
    keep it for later jobs, as a pool of processes.
    """
    if isinstance(outcome, Failed) and _runs_program_younger_than(outcome.took_us / 1e6):
        return msgspec.structs.replace(outcome, replace=True)
    return outcome


def _runs_program_younger_than(age_s: float) -> bool:
    """Tell whether this process leads a group with another, recently started process."""
    own, since_s = os.getpid(), _now_s() - age_s  # before the search, which takes time itself
    try:
        if sys.platform == "linux":
            pids = [int(name) for name in os.listdir("/proc") if name.isdecimal()]
        else:
            import psutil

            pids = psutil.pids()
    except FileNotFoundError:  # no /proc
        return False
    except OSError:  # the job has used up all descriptors, which is as good a reason
        return True
    return any(pid != own and _runs(pid, own, since_s) for pid in pids)


def _runs(pid: int, group: int, since_s: float) -> bool:
    try:
        return os.getpgid(pid) == group and _started_s(pid) >= since_s
    except OSError:  # it has just ended
        return False


def _now_s() -> float:
    """Return the time of the clock by which the system records the starts of processes."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    else:
        return time.time()


def _started_s(pid: int) -> float:
    """Return the latest time at which a process can have started; -inf if it has ended."""
    if sys.platform == "linux":
        with open(f"/proc/{pid}/stat", "rb") as stat:
            fields = stat.read().rpartition(b")")[2].split()
        started_s = (int(fields[_START_TIME]) + 2) / _TICKS_PER_S  # it is rounded down
        return -math.inf if fields[_STATE] == b"Z" else started_s
    else:
        import psutil

        try:
            found = psutil.Process(pid)
            if found.status() == psutil.STATUS_ZOMBIE:
                return -math.inf
            return float(found.create_time()) + _CLOCKS_DIFFER_S
        except psutil.Error:
            return -math.inf
