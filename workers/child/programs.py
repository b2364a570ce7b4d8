"""The programs that jobs start: they are in the process group of their child, and end with it."""

import fcntl
import os
import signal
import time

import msgspec

from coord.workers.child_protocol import Failed, Outcome

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_STATE, _START_TIME = 0, 19  # fields of stat after the name; see proc(5)


def lead_group() -> None:
    """Lead a process group, which the kernel kills when this process ends in any way.

    A killed worker cannot clean up, and neither can this process. But when one end of a pipe is
    closed, Linux signals the owner of the other end; see F_SETSIG in fcntl(2). This process holds
    both ends of such a pipe, their owner is the group, and the signal is KILL.
    """
    os.setpgid(0, 0)
    if not hasattr(fcntl, "F_SETSIG"):
        return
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
    if not os.path.isdir("/proc/self"):
        return False
    since_ticks = int((time.clock_gettime(time.CLOCK_BOOTTIME) - age_s) * _TICKS_PER_S) - 1
    own = os.getpid()
    try:
        pids = [int(name) for name in os.listdir("/proc") if name.isdecimal()]
    except OSError:  # the job has used up all descriptors, which is as good a reason
        return True
    return any(pid != own and _runs(pid, own, since_ticks) for pid in pids)


def _runs(pid: int, group: int, since_ticks: int) -> bool:
    try:
        if os.getpgid(pid) != group:
            return False
        with open(f"/proc/{pid}/stat", "rb") as stat:
            fields = stat.read().rpartition(b")")[2].split()
    except OSError:  # it has just ended
        return False
    return fields[_STATE] != b"Z" and int(fields[_START_TIME]) >= since_ticks
