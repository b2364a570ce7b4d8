"""Finds and stops the process of the embedded store."""

import contextlib
import os
import signal
lazy import fcntl  # not on Windows, which has no embedded store

from coord.client.config.embedded import EmbeddedPlace
from coord.errors import MaybeDone
from coord.process.exits import wait_for_exit

STOP_S = 10.0


def running_pid(place: EmbeddedPlace) -> int | None:
    """Return the process id of the embedded node; None if it does not run.

    The lock is decisive, not the stored process id: it is held exactly as long as the node runs.
    """
    path = place.home / "lock"
    if not path.exists():
        return None
    with path.open("r+") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            text = lock.read().strip()
            return int(text) if text.isdecimal() else None
    return None


def end_store(pid: int) -> None:
    """Send TERM and wait for the end."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal.SIGTERM)
    if not wait_for_exit(pid, STOP_S):
        raise MaybeDone(
            f"process {pid} was asked to stop and is still running after {STOP_S:.0f} s"
        )
