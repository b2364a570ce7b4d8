"""Ends processes when the one that started them dies, even by SIGKILL."""

import ctypes
import os
import subprocess
import sys
import threading

from coord.process.exits import wait_for_exit

_PR_SET_PDEATHSIG = 1
# `read` returns when the last writer of the pipe is gone. $1: a process or group; $2: seconds.
_GUARD = 'read _; if [ "$2" != 0 ]; then kill -TERM "$1" && sleep "$2"; fi; kill -KILL "$1"'


def die_with_parent(parent_pid: int, signal_number: int) -> None:
    """Have this process get `signal_number` when its parent dies.

    On Linux the kernel sends it, as soon as the *thread* that created this process ends. Elsewhere
    a thread of this process does.

    Args:
        parent_pid: the process that started this one. If it is no longer the parent, it died before
            this call, and this process exits at once.
        signal_number: the signal to receive.
    """
    if sys.platform == "linux":
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.prctl(_PR_SET_PDEATHSIG, signal_number, 0, 0, 0) != 0:
            raise OSError(ctypes.get_errno(), "prctl(PR_SET_PDEATHSIG)")
    if os.getppid() != parent_pid:
        sys.exit(0)
    if sys.platform != "linux":

        def watch() -> None:
            wait_for_exit(parent_pid, None)
            os.kill(os.getpid(), signal_number)

        threading.Thread(target=watch, name="coord-parent", daemon=True).start()


class Guard:
    """A shell at the other end of a pipe, which ends a process when this one ends.

    Where the kernel cannot do that, this works for any program, even one that is stopped or stuck.
    """

    def __init__(self, target: int, grace_s: float = 0) -> None:
        """Start to guard.

        Args:
            target: a process id, or the negative id of a process group.
            grace_s: the time between TERM and KILL; with 0, there is only KILL.

        Raises:
            OSError: no process can be started.
        """
        self._shell = subprocess.Popen(
            ["/bin/sh", "-c", _GUARD, "coord-guard", str(target), f"{grace_s:g}"],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,  # out of reach of Ctrl-C, and of signals to our group
        )

    def dismiss(self) -> None:
        """End the guard without harm to its target; may be called again."""
        with self._shell:
            self._shell.kill()
