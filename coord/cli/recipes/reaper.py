"""Runs a command for `coord`, and exits when all processes that it started have exited.

    python -I -S reaper.py PARENT GRACE_MS ORPHAN_GRACE_MS COMMAND...

As a subreaper, it adopts all orphaned descendants, whatever their session, group or user. It passes
TERM to the command first, which may know how to stop the others. They get TERM when the command has
exited, or after a second, and KILL after GRACE_MS. If PARENT dies, it stops them likewise within
ORPHAN_GRACE_MS, because another program may soon get PARENT's lock. It exits with the command's
code, as a shell does.

It does not import coord, so that it starts fast. It needs Linux.
"""

import ctypes
import os
import signal
import sys
import time
from collections.abc import Iterable, Iterator, Sequence

PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
NOT_EXECUTABLE = 126
NOT_FOUND = 127
# The signals that are blocked, and then received one at a time.
HEARD: tuple[signal.Signals, ...] = (signal.SIGTERM, signal.SIGINT)
if sys.platform != "win32":  # there, commands only import this module
    HEARD += (signal.SIGCHLD, signal.SIGHUP, signal.SIGQUIT)
SAME_S = 0.5  # a signal from PARENT within this time is the one that the whole group already got
PATIENCE_S = 1.0  # how long the command may take to stop the others itself


class Reaper:
    """The processes that the command started."""

    def __init__(self, parent: int, grace_s: float, orphan_grace_s: float) -> None:
        self._parent = parent
        self._grace_s = grace_s
        self._orphan_grace_s = orphan_grace_s
        self._command_pid = 0
        self._exit_code: int | None = None
        self._warn_at_s = float("inf")
        self._term_at_s = float("inf")
        self._kill_at_s = float("inf")
        self._interrupted_s = float("-inf")
        """When the whole group last got INT, as with Ctrl-C; the command then has it already."""
        self._has_warned_of_permission = False

    def run(self, command: Sequence[str]) -> int:
        """Run a command until all its processes have exited; return its exit code."""
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if ignored, exit codes would be lost
        signal.pthread_sigmask(signal.SIG_BLOCK, HEARD)  # the parent process has already done this
        _prctl(PR_SET_CHILD_SUBREAPER, 1)
        _prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
        if self._is_orphan():
            return 128 + signal.SIGTERM
        own_pid = os.getpid()
        self._command_pid = os.fork()
        if not self._command_pid:
            _prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
            if os.getppid() == own_pid:
                _exec_command(command)
            os._exit(128 + signal.SIGTERM)
        while self._reap():
            self._forward_signal()
        assert self._exit_code is not None
        return self._exit_code

    def _reap(self) -> bool:
        """Collect the exited processes; return whether any are left."""
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return False
            if not pid:
                return True
            if pid == self._command_pid:
                exit_code = os.waitstatus_to_exitcode(status)
                self._exit_code = exit_code if exit_code >= 0 else 128 - exit_code
                if self._kill_at_s < float("inf"):
                    self._term_at_s = time.monotonic()
                else:
                    self._warn_at_s = time.monotonic() + PATIENCE_S

    def _forward_signal(self) -> None:
        """Do the steps that are due, then wait for a signal, and forward it if necessary."""
        now_s = time.monotonic()
        if now_s >= self._warn_at_s:
            self._warn_at_s = float("inf")
            pids = " ".join(map(str, _descendants(os.getpid())))
            _warn(f"the command has ended; waiting for processes that it left running: {pids}")
        if now_s >= self._term_at_s:
            self._term_at_s = float("inf")
            self._send(signal.SIGTERM, _descendants(os.getpid()))
        if now_s >= self._kill_at_s:
            self._send(signal.SIGKILL, _descendants(os.getpid()))
            # A process created meanwhile is found when its parent exits.
            signal_number, sender = _next_signal(None)
        else:
            next_s = min(self._warn_at_s, self._term_at_s, self._kill_at_s, now_s + 86_400)
            signal_number, sender = _next_signal(max(0.0, next_s - now_s))
        if signal_number == signal.SIGTERM:
            grace_s = self._orphan_grace_s if self._is_orphan() else self._grace_s
            self._kill_at_s = min(self._kill_at_s, time.monotonic() + grace_s)
            self._warn_at_s = float("inf")
            if self._exit_code is None:
                self._send(signal.SIGTERM, (self._command_pid,))
                self._term_at_s = time.monotonic() + min(PATIENCE_S, grace_s / 2)
            else:
                self._term_at_s = time.monotonic()
        elif signal_number == signal.SIGINT:
            if sender != self._parent:
                self._interrupted_s = time.monotonic()
            elif time.monotonic() - self._interrupted_s > SAME_S:
                self._send(signal.SIGINT, _descendants(os.getpid()))

    def _is_orphan(self) -> bool:
        return os.getppid() != self._parent

    def _send(self, signal_number: signal.Signals, pids: Iterable[int]) -> None:
        for pid in pids:
            try:
                os.kill(pid, signal_number)
            except ProcessLookupError:
                continue
            except PermissionError:
                if not self._has_warned_of_permission:
                    _warn(f"no permission to signal process {pid}; waiting until it exits")
                self._has_warned_of_permission = True


def _next_signal(wait_s: float | None) -> tuple[int, int]:
    """Return a signal and the process that sent it; zeros if none came in time."""
    if sys.platform == "linux":
        signal_info = (
            signal.sigwaitinfo(HEARD) if wait_s is None else signal.sigtimedwait(HEARD, wait_s)
        )
        return (0, 0) if signal_info is None else (signal_info.si_signo, signal_info.si_pid)
    else:
        raise NotImplementedError("the reaper needs Linux")


def _exec_command(command: Sequence[str]) -> None:
    """Replace this process by the command, with the original signal handling; report errors."""
    for signal_number in (signal.SIGPIPE, signal.SIGXFSZ, signal.SIGINT):
        signal.signal(signal_number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, HEARD)
    try:
        os.execvp(command[0], list(command))
    except FileNotFoundError:
        _warn(f"{command[0]}: command not found")
        os._exit(NOT_FOUND)
    except (OSError, ValueError) as error:
        _warn(f"{command[0]}: {getattr(error, 'strerror', None) or error}")
        os._exit(NOT_EXECUTABLE)


def _descendants(own_pid: int) -> Iterator[int]:
    """Yield the running descendants of `own_pid`, parents first."""
    children: dict[int, list[tuple[int, bool]]] = {}
    for name in os.listdir("/proc"):
        if name.isdigit():
            try:
                with open(f"/proc/{name}/stat", "rb") as file:
                    state, parent = file.read().rpartition(b")")[2].split()[:2]
            except OSError:
                continue  # has exited since, or is not visible to us
            children.setdefault(int(parent), []).append((int(name), state != b"Z"))
    pending = [own_pid]
    for pid in pending:
        for child, is_running in children.get(pid, ()):
            pending.append(child)
            if is_running:
                yield child


def _prctl(option: int, value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(option, value, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), f"prctl({option})")


def _warn(message: str) -> None:
    os.write(2, os.fsencode(f"coord: {message}\n"))


if __name__ == "__main__":
    _parent, _grace_ms, _orphan_grace_ms = map(int, sys.argv[1:4])
    os._exit(Reaper(_parent, _grace_ms / 1000, _orphan_grace_ms / 1000).run(sys.argv[4:]))
