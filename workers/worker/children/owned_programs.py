"""Ends the programs of a child's unfinished attempts, including those outside its process group.

Each child has its own process group. Before the worker kills or replaces a child, its programs get
TERM and two seconds to clean up. Then the whole group is killed. The group is killed immediately if
the child crashes or exceeds its memory limit, or if the worker dies.

A program can detach from that process group, for example if you start it with
`start_new_session=True` or the `timeout` command. The worker can still find and stop it, because
every program of an attempt has the environment variable `COORD_ATTEMPT_MARK`. If the attempt
succeeds or snoozes, such a program keeps running, even after the child process that started it has
exited.

After ending the program of a failed attempt, the worker replaces the child, because a module may
have kept that program for later jobs.
"""

import signal

from coord.process.event_log import EventLog
from coord.process.mark_guard import MarkGuard
from coord.process.process_table import Process, find_marked, kill_marked

log = EventLog("workers")


class OwnedPrograms:
    """The programs that must end with one child. The guard ends them if the worker dies."""

    def __init__(self, guard: MarkGuard) -> None:
        self._guard = guard
        self._marks: set[str] = set()
        self._signalled_programs: list[Process] = []

    def update(self, mark: str, *, is_owned: bool) -> None:
        """Add or remove the mark of an attempt."""
        if is_owned:
            self._marks.add(mark)
        else:
            self._marks.discard(mark)
        try:
            self._guard.update(mark, is_guarded=is_owned)
        except OSError as error:
            log.warning("detached programs would survive a crash of this worker", cause=str(error))

    def terminate(self, *, except_group: int) -> None:
        """Send TERM to the programs that a signal to the child's process group does not reach."""
        self._signalled_programs = find_marked(self._marks)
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
        self._signalled_programs = kill_marked(self._marks, self._signalled_programs)
        return [program.pid for program in self._signalled_programs]

    def forget(self) -> None:
        """Remove all marks."""
        for mark in list(self._marks):
            self.update(mark, is_owned=False)
