"""Process 1 of a container: passes signals to the worker and reaps orphaned processes.

Processes that jobs leave behind become children of process 1, and remain zombies until it waits for
them. The worker cannot do this, because its event loop waits only for its own children.
"""

import os
import signal
import sys
from contextlib import suppress
from typing import NoReturn

lazy from coord.process.spare import set_title


def stay_as_init() -> None:
    """Return in a new process. This one, process 1, exits when that exits, with the same code."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    worker = os.fork()
    if worker == 0:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
        return
    _change_title()
    _serve(worker)


def _change_title() -> None:
    """Stop matching the worker's command line, or one `pkill` would signal the worker twice."""
    with suppress(OSError, ValueError):  # a sandbox may forbid this, and the worker must still run
        set_title(["coord.workers.init"], "worker-init")


def _serve(worker: int) -> NoReturn:
    if sys.platform == "linux":
        while True:
            signal_info = signal.sigwaitinfo(signal.valid_signals())
            if signal_info.si_signo == signal.SIGCHLD:
                _collect(worker)
            elif signal_info.si_code <= 0:
                # Only signals sent by a process. The worker gets those of a terminal itself.
                os.kill(worker, signal_info.si_signo)
    else:
        raise NotImplementedError("only in a container is a program process 1")


def _collect(worker: int) -> None:
    """Reap all exited processes; exit like the worker."""
    while True:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == 0:
            return
        if pid == worker:
            code = os.waitstatus_to_exitcode(status)
            os._exit(code if code >= 0 else 128 - code)
