"""Waits for the end of a process that need not be a child."""

import ctypes
import errno
import os
import select
import sys
import time

_PIDFD_OPEN = 434  # on all processors; some builds of Python have no `os.pidfd_open`
_POLL_S = 0.02


def wait_for_exit(pid: int, timeout_s: float | None) -> bool:
    """Return whether a process has ended within the time, or does not exist."""
    try:
        return _notified(pid, timeout_s)
    except ProcessLookupError:
        return True
    except OSError as error:
        if error.errno not in (errno.ENOSYS, errno.EPERM):
            raise
    # Linux before 5.3 and some sandboxes tell only who asks.
    end_s = float("inf") if timeout_s is None else time.monotonic() + timeout_s
    while os.path.exists(f"/proc/{pid}"):
        if time.monotonic() >= end_s:
            return False
        time.sleep(_POLL_S)
    return True


def _notified(pid: int, timeout_s: float | None) -> bool:
    if sys.platform == "linux":
        descriptor = ctypes.CDLL(None, use_errno=True).syscall(_PIDFD_OPEN, pid, 0)
        if descriptor < 0:
            raise OSError(ctypes.get_errno(), "pidfd_open")
        try:
            ended = select.poll()
            ended.register(descriptor, select.POLLIN)
            return bool(ended.poll(None if timeout_s is None else 1000 * timeout_s))
        finally:
            os.close(descriptor)
    else:
        queue = select.kqueue()
        try:
            ending = select.kevent(pid, select.KQ_FILTER_PROC, fflags=select.KQ_NOTE_EXIT)
            queue.control([ending], 0)  # by itself, so that an error is raised
            return bool(queue.control(None, 1, timeout_s))
        finally:
            queue.close()
