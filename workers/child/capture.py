"""Captures what jobs print and log: the end of it, up to a limit, for each attempt.

In a child, `sys.stdout` and `sys.stderr` are replaced before the application is imported. The
replacements are text files on top of binary ones, as in any program. Their output goes to the log
of the job that writes it, and to the worker. Output of native code bypasses them; the worker keeps
the end of it in case the child dies. For that of programs, see `program_output`.
"""

import contextvars
import io
import os
import sys
from collections.abc import Buffer, Callable
from operator import attrgetter
from typing import Any

from coord.workers.child.log_lines import JsonLines
from coord.workers.child_protocol import Tail, step_log

current: contextvars.ContextVar[Tail | None] = contextvars.ContextVar("tail", default=None)
"""The log of the job that runs in this context."""


class JobLogs:
    """The logs of the running jobs of this process; tells which one belongs to the caller."""

    def __init__(self, *, as_json: bool = False) -> None:
        """With `as_json`, the worker gets all output as lines of JSON."""
        self.as_json = as_json
        self.beyond: io.BufferedIOBase = io.BytesIO()
        """Where all output goes in addition to the logs."""
        self._running_logs: set[Tail] = set()
        self._lines: dict[Tail | None, JsonLines] = {}

    def begin(self, log: Tail) -> None:
        """Add the log of a job that starts."""
        self._running_logs.add(log)

    def end(self, log: Tail) -> None:
        """Remove the log of a job that has ended."""
        self._running_logs.remove(log)
        if log.programs is not None:
            programs = log.programs
            log.programs = None
            programs.close()
        if self._lines and (lines := self._lines.pop(log, None)) is not None:
            self._write_to_worker(lines.rest())

    def running(self) -> tuple[Tail, ...]:
        """Return the logs of all running jobs."""
        return tuple(self._running_logs.copy())  # threads may change it

    def is_open(self, log: Tail | None) -> bool:
        """Tell whether the job of a log is still running."""
        return log in self._running_logs

    def is_standard(self, fd: int) -> bool:
        """Return whether `fd` still leads to the worker, which means no job redirected it."""
        try:
            return os.path.sameopenfile(fd, self.beyond.fileno())
        except OSError:
            return False

    def forget_programs(self) -> None:
        """Leave the pipes of programs to the process that this one was forked from."""
        for log in self._running_logs:
            log.programs = None

    def fields(self) -> dict[str, object]:
        """Return the log fields that identify the calling job; empty outside a job."""
        log = self.of_caller()
        return {} if log is None else log.fields()

    def write(self, data: bytes, for_worker: bytes | None = None) -> None:
        """Add `data` to the caller's log, and send it (or `for_worker`) to the worker."""
        log = self.of_caller()
        if log is not None:
            if (programs := log.programs) is not None:
                programs.drain()  # keeps the order: the programs wrote their output earlier
            log.add(data)
        if (step := step_log.get()) is not None:
            step.add(data)
        if for_worker is None and self.as_json:
            writer = log if log in self._running_logs else None  # a thread may outlive its job
            lines = JsonLines(dict if writer is None else writer.fields)
            for_worker = self._lines.setdefault(writer, lines).add(data)
        self._write_to_worker(data if for_worker is None else for_worker)
        if log is not None and b"\n" in data:
            log.notify()

    def flush(self) -> None:
        """Flush the output to the worker, and notify the followers of the caller's log."""
        self.beyond.flush()
        if (log := self.of_caller()) is not None:
            log.notify()

    def _write_to_worker(self, data: bytes) -> None:
        self.beyond.write(data)
        if b"\n" in data:
            self.beyond.flush()

    def of_caller(self) -> Tail | None:
        """Return the log of the calling job; without a context, that of the only running job."""
        log = current.get()
        if log is not None:
            return log
        running = (
            list(self._running_logs) if len(self._running_logs) == 1 else []
        )  # threads may change it
        return running[0] if len(running) == 1 else None


class JobOutput(io.BufferedIOBase):
    """The binary file of a child's standard stream: writes to the logs."""

    is_job_output = True

    def __init__(self, logs: JobLogs, fd: int, name: str) -> None:
        """Create the binary layer of one standard stream.

        Args:
            logs: the logs of the running jobs.
            fd: the descriptor that programs expect for this stream; what is written to it directly
                is in no log.
            name: the name that programs see.
        """
        self._logs = logs
        self._fd = fd
        self.name = name
        self.mode = "wb"

    @property
    def raw(self) -> JobOutput:
        """This file itself, because it has no buffer."""
        return self

    def write(self, data: Buffer, /) -> int:
        """Write all of `data`."""
        written = bytes(data)
        self._logs.write(written)
        return len(written)

    def writable(self) -> bool:
        """Return True."""
        return True

    def flush(self) -> None:
        """Flush buffered output to the worker and to log followers."""
        self._logs.flush()

    def close(self) -> None:
        """Only flush, because later jobs write here, too."""
        self.flush()

    def fileno(self) -> int:
        """Return the descriptor that programs expect for this stream."""
        return self._fd


class StandardStreams:
    """The standard streams of a child; changes made by a job are undone for the next one."""

    def __init__(self, logs: JobLogs) -> None:
        """Replace the streams; all output goes to the current standard error."""
        self._logs = logs
        self._stderr_fd = os.dup(2)
        files = (JobOutput(logs, 1, "<stdout>"), JobOutput(logs, 2, "<stderr>"))
        self._streams = [
            (io.TextIOWrapper(file, **_TEXT), file, (file, *_TEXT_VALUES)) for file in files
        ]
        self._open_worker_stream()
        os.register_at_fork(after_in_child=self._open_worker_stream)
        self.restore()

    def redirect(self, fd: int) -> None:
        """Send all output to a copy of this pipe, in place of the one a fork has inherited."""
        os.dup2(fd, self._stderr_fd, inheritable=False)
        os.dup2(fd, 1)
        os.dup2(fd, 2)

    def restore(self) -> None:
        """Restore the streams, whatever was closed, replaced or changed."""
        os.dup2(self._stderr_fd, 1)  # faster than checking whether it is needed
        os.dup2(self._stderr_fd, 2)
        for text, file, original_settings in self._streams:
            try:
                is_same = _settings(text) == original_settings
            except ValueError:  # it was detached from its file
                is_same = False
            if not is_same:
                text.__init__(file, **_TEXT)  # type: ignore[misc]  # loggers refer to this object
        (sys.stdout, _, _), (sys.stderr, _, _) = self._streams

    def _open_worker_stream(self) -> None:
        """Open the stream to the worker. A fork reopens it to drop inherited buffered data."""
        self._logs.beyond = io.BufferedWriter(io.FileIO(self._stderr_fd, "wb", closefd=False))


_TEXT: Any = {"encoding": "utf-8", "errors": "backslashreplace", "write_through": True}
_TEXT_VALUES = tuple(_TEXT.values())
_settings: Callable[[io.TextIOWrapper], tuple[Any, ...]] = attrgetter("buffer", *_TEXT)
