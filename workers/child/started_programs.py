"""The programs that one attempt has started, with their descendants; see `started_work`."""

import os
import signal
import subprocess
import threading
from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary, WeakValueDictionary

from attrs import define

from coord.process.process_table import Process, find_marked, kill_marked, read_process
from coord.workers.child.kept_objects import is_kept
from coord.workers.child_protocol import FromChild, ProgramMark, Spoiled

_PRUNED_FROM = 64


@define
class Starter:
    """The code that has started one program.

    Attributes:
        is_library: whether the nearest caller outside the standard library is another library.
        namespaces: the global variables of the application's modules among the callers.
    """

    is_library: bool
    namespaces: list[dict[str, object]]
    _shares: bool | None = None

    def shares(self, handle: object) -> bool:
        """Return whether later jobs may use the program. Call this after the attempt has ended."""
        if self._shares is None:
            self._shares = self.is_library or is_kept(handle, self.namespaces)
        return self._shares


class StartedPrograms:
    """Finds programs by a mark in their environment, and by their IDs. Any thread may use it."""

    def __init__(self, send: Callable[[FromChild], None]) -> None:
        self._send = send
        self._mark = ""
        self._known: list[Process] = []
        self._known_max = _PRUNED_FROM
        self._handles: WeakValueDictionary[int, subprocess.Popen[Any]] = WeakValueDictionary()
        self._starters: WeakKeyDictionary[subprocess.Popen[Any], Starter] = WeakKeyDictionary()
        self._lock = threading.RLock()
        self._has_sent_term = False

    def mark(self) -> str:
        """Return the mark for a new program. The worker learns it before the program starts."""
        with self._lock:
            if not self._mark:
                self._mark = os.urandom(12).hex()
                self._send(ProgramMark(self._mark, is_owned=True))
            return self._mark

    def add(
        self,
        pid: int,
        handle: subprocess.Popen[Any] | None = None,
        starter: Starter | None = None,
    ) -> None:
        """Record a process by its ID too, because its environment may not show the mark."""
        with self._lock:
            if len(self._known) >= self._known_max:
                self._known = list(filter(Process.is_running, self._known))
                self._known_max = _PRUNED_FROM + 2 * len(self._known)
            if (process := read_process(pid)) is not None:
                self._known.append(process)
                self._report(process)
            if handle is not None and starter is not None:
                self._starters[handle] = starter
                self._handles[pid] = handle

    def _report(self, program: Process) -> None:
        """Tell the worker of a program, because this process is suspended before it is killed."""
        if self._mark:  # else the attempt has ended meanwhile
            self._send(ProgramMark(self._mark, is_owned=True, program=program.identity))

    def find_handle(self, pid: int) -> subprocess.Popen[Any] | None:
        """Return the object through which the job waits for a program, if it still exists."""
        return self._handles.get(pid)

    def search(self) -> list[Process]:
        """Return all running programs. This reads the system's whole process table."""
        with self._lock:
            identities = {program.identity for program in self._known}
            self._known = find_marked({self._mark}, identities) if self._mark else []
            for program in self._known:
                if program.identity not in identities:
                    self._report(program)
            return list(self._known)

    def list_running(self) -> list[Process]:
        """Return the known programs; search again only if one of them has exited."""
        known_programs = list(self._known)
        return known_programs if all(map(Process.is_running, known_programs)) else self.search()

    def find_piped(self) -> dict[int, bool]:
        """Find the programs that wait for our input, and their descendants.

        Returns:
            By process ID, whether the program is a server that later jobs may use.
        """
        piped: dict[int, bool] = {}
        for program in sorted(self._known, key=lambda process: (process.started, process.pid)):
            handle = self._handles.get(program.pid)
            if handle is not None:
                if handle.stdin is not None and not handle.stdin.closed:
                    piped[program.pid] = self._starters[handle].shares(handle)
            elif piped and program.parent != os.getpid():  # a browser detaches its helpers
                piped[program.pid] = piped.get(program.parent, any(piped.values()))
        return piped

    def terminate(self) -> None:
        """Send SIGTERM to the programs, only once, so that their cleanup is not disturbed."""
        if self._has_sent_term:
            return
        self._has_sent_term = True
        if programs := self.search():
            self._send(Spoiled())  # a module may have kept one of them for later jobs
            for program in programs:
                program.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        """Kill the programs immediately."""
        if self._mark:
            kill_marked({self._mark}, [program.identity for program in self._known])

    def release(self) -> None:
        """Let the programs belong to the child instead of the attempt."""
        with self._lock:
            if self._mark:
                self._send(ProgramMark(self._mark, is_owned=False))
            self._mark = ""
            self._known = []
