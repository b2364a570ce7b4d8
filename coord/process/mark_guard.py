"""A helper process that kills marked programs when its parent dies, even by SIGKILL.

The parent writes a line "+MARK" or "-MARK" to the helper's standard input for each change. The
input ends when the parent does. See `process_table` for the marks.
"""

import signal
import subprocess
import sys
import time

from coord.process.process_table import kill_marked

_KILL_ROUNDS_MAX = 100  # a program may start another one just before it is killed
_ROUND_S = 0.02


class MarkGuard:
    """The parent's side of the helper, which is started for the first mark."""

    def __init__(self) -> None:
        self._marks: set[str] = set()
        self._helper: subprocess.Popen[bytes] | None = None

    def update(self, mark: str, *, is_guarded: bool) -> None:
        """Add or remove a mark.

        Raises:
            OSError: the helper cannot be started or reached. The next call tries again.
        """
        if is_guarded:
            self._marks.add(mark)
        else:
            self._marks.discard(mark)
        lines = [f"+{mark}\n" if is_guarded else f"-{mark}\n"]
        if self._helper is None or self._helper.poll() is not None:
            self.close()
            self._helper = subprocess.Popen(
                [sys.executable, "-m", __name__],
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                start_new_session=True,  # out of reach of signals to the parent's group
            )
            lines = [f"+{guarded}\n" for guarded in self._marks]
        assert self._helper.stdin is not None
        self._helper.stdin.writelines(line.encode() for line in lines)

    def close(self) -> None:
        """End the helper without killing any program."""
        if self._helper is not None:
            with self._helper:
                self._helper.kill()
            self._helper = None


def _guard() -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # some platforms send it to all processes
    marks: set[str] = set()
    for line in sys.stdin:
        if line.startswith("+"):
            marks.add(line[1:].strip())
        else:
            marks.discard(line[1:].strip())
    for _ in range(_KILL_ROUNDS_MAX):
        if not kill_marked(marks):
            return
        time.sleep(_ROUND_S)


if __name__ == "__main__":
    _guard()
