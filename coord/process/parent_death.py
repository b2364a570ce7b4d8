"""Ends a child process when its parent dies, even by SIGKILL.

Works on Linux, with prctl(PR_SET_PDEATHSIG). Elsewhere it does nothing, and the parent must stop
its children itself. The signal is sent when the *thread* that created the child ends, not the
process.
"""

import ctypes
import os
import sys

_PR_SET_PDEATHSIG = 1


def die_with_parent(parent_pid: int, signal_number: int) -> None:
    """Ask the kernel to send this process `signal_number` when its parent dies.

    Args:
        parent_pid: the process that started this one. If it is no longer the parent, it died before
            this call, and this process exits at once.
        signal_number: the signal to receive.
    """
    if not sys.platform.startswith("linux"):
        return
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(_PR_SET_PDEATHSIG, signal_number, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl(PR_SET_PDEATHSIG)")
    if os.getppid() != parent_pid:
        sys.exit(0)
