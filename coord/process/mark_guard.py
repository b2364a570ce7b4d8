"""A helper process that kills marked programs when its parent dies, even by SIGKILL.

The parent writes a line "+MARK", "+MARK PID STARTED" or "-MARK" to the helper's standard input for
each change. The input ends when the parent does. See `process_table` for the marks.
"""

import signal
import subprocess
import sys
import time

from coord.process.process_table import Identity, MarkedPrograms, kill_marked

_KILL_ROUNDS_MAX = 100  # a program may start another one just before it is killed
_ROUND_S = 0.02


class MarkGuard:
    """The parent's side of the helper, which is started for the first mark."""

    def __init__(self) -> None:
        self._guarded = MarkedPrograms()
        self._helper: subprocess.Popen[bytes] | None = None

    def update(self, mark: str, *, is_guarded: bool, program: Identity | None = None) -> None:
        """Add a mark, perhaps with a program that has it, or remove a mark with its programs.

        Raises:
            OSError: the helper cannot be started or reached. The next call tries again.
        """
        if is_guarded:
            self._guarded.add(mark, program)
        else:
            self._guarded.remove(mark)
        lines = [_format_addition(mark, program) if is_guarded else f"-{mark}\n"]
        if self._helper is None or self._helper.poll() is not None:
            self.close()
            self._helper = subprocess.Popen(
                [sys.executable, "-m", __name__],
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                start_new_session=True,  # out of reach of signals to the parent's group
            )
            lines = [
                _format_addition(guarded_mark, known)
                for guarded_mark, programs in self._guarded.by_mark.items()
                for known in (None, *programs)
            ]
        assert self._helper.stdin is not None
        self._helper.stdin.writelines(line.encode() for line in lines)

    def close(self) -> None:
        """End the helper without killing any program."""
        if self._helper is not None:
            with self._helper:
                self._helper.kill()
            self._helper = None


def _format_addition(mark: str, program: Identity | None) -> str:
    return f"+{mark}\n" if program is None else f"+{mark} {program[0]} {program[1]}\n"


def _guard() -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # some platforms send it to all processes
    guarded = MarkedPrograms()
    for line in sys.stdin:
        mark, *program = line[1:].split()
        if line.startswith("+"):
            guarded.add(mark, (int(program[0]), float(program[1])) if program else None)
        else:
            guarded.remove(mark)
    for _ in range(_KILL_ROUNDS_MAX):
        if not kill_marked(guarded.by_mark, guarded.list_known()):
            return
        time.sleep(_ROUND_S)


if __name__ == "__main__":
    _guard()
