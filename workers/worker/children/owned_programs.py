"""Ends the programs of a child's unfinished attempts, including those outside its process group.

Each child has its own process group. Before the worker kills or replaces a child, its programs get
TERM and two seconds to clean up. Then the whole group is killed. The group is killed immediately if
the child crashes or exceeds its memory limit, or if the worker dies.

A program can detach from that process group, for example if you start it with
`start_new_session=True` or the `timeout` command. The worker can still find and stop it, because
the child reports each program's ID, and the program and its descendants have the environment
variable `COORD_ATTEMPT_MARK`. If the attempt succeeds or snoozes, such a program keeps running,
even after the child process that started it has exited.

After ending the program of a failed attempt, the worker replaces the child, because a module may
have kept that program for later jobs.
"""

import signal

from coord.process.event_log import EventLog
from coord.process.mark_guard import MarkGuard
from coord.process.process_table import (
    Identity,
    MarkedPrograms,
    Process,
    ProcessTable,
    find_marked,
    kill_marked,
)

log = EventLog("workers")


class OwnedPrograms:
    """The programs that must end with one child. The guard ends them if the worker dies."""

    def __init__(self, guard: MarkGuard) -> None:
        self._guard = guard
        self._owned = MarkedPrograms()
        self._signalled_programs: list[Process] = []

    def update(self, mark: str, *, is_owned: bool, program: Identity | None = None) -> None:
        """Add or remove the mark of an attempt, or add a program that has the mark."""
        if is_owned:
            self._owned.add(mark, program)
        else:
            self._owned.remove(mark)
        try:
            self._guard.update(mark, is_guarded=is_owned, program=program)
        except OSError as error:
            log.warning("detached programs would survive a crash of this worker", cause=str(error))

    def find(self, table: ProcessTable, child_pid: int) -> list[Process]:
        """Return these programs, and the other processes in the child's process group."""
        return table.find(self._owned.by_mark, self._owned.list_known(), leader=child_pid)

    def terminate(self, *, except_group: int) -> None:
        """Send TERM to the programs that a signal to the child's process group does not reach."""
        self._signalled_programs = find_marked(self._owned.by_mark, self._owned.list_known())
        for program in self._signalled_programs:
            if program.group != except_group:
                program.send_signal(signal.SIGTERM)

    def are_cleaning_up(self) -> bool:
        """Return whether a program may still be handling the signal of `terminate`."""
        return any(
            not program.ignores_term and program.is_running()
            for program in self._signalled_programs
        )

    def kill(self) -> list[int]:
        """Kill the programs, and return the IDs of those that were still running."""
        known = self._owned.list_known() + [each.identity for each in self._signalled_programs]
        self._signalled_programs = kill_marked(self._owned.by_mark, known)
        return [program.pid for program in self._signalled_programs]

    def forget(self) -> None:
        """Remove all marks."""
        for mark in list(self._owned.by_mark):
            self.update(mark, is_owned=False)
