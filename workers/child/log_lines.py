"""The lines that a child adds to its worker's log: each names its job, as text or as JSON.

The log that is stored with an attempt has the same lines without these fields.
"""

import logging
from collections.abc import Callable, Mapping
from datetime import UTC, datetime

import msgspec

from coord.recipes.parts.decoding import UNREADABLE
from coord.workers.child_protocol import sendable

Fields = Mapping[str, object]
_LINE_BYTES_MAX = 64 * 1024  # a longer line is passed on in parts
_TASK_LOGGERS = ("django.tasks", "django_tasks")
_PLAIN = logging.Formatter("%(levelname)s %(name)s: %(message)s")
_json = msgspec.json.Encoder(enc_hook=str)


class JsonLines:
    """Turns what a job prints into lines of JSON."""

    def __init__(self, fields: Callable[[], Fields]) -> None:
        self._fields = fields
        self._partial_line = b""

    def add(self, data: bytes) -> bytes:
        """Buffer `data`, and return the lines that it completes as JSON."""
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        if len(self._partial_line) > _LINE_BYTES_MAX:
            lines = [*lines, self._partial_line]
            self._partial_line = b""
        return b"".join(self._format_line(line) for line in lines if line.strip())

    def rest(self) -> bytes:
        """Flush the unterminated last line, if any, and return it as JSON."""
        return self.add(b"\n")

    def _format_line(self, line: bytes) -> bytes:
        """Return a printed line as a line of JSON with the job's fields."""
        if line.startswith(b"{"):
            try:  # the application's own logging writes JSON already
                return _encode_line({**self._fields(), **msgspec.json.decode(line, type=dict)})
            except UNREADABLE:
                pass  # it only begins like JSON
        text = line.decode(errors="backslashreplace")
        return _encode_line(
            {"timestamp": _format_now(), "event": text, **self._fields(), "level": "info"}
        )


class JobLogHandler(logging.Handler):
    """The root log handler for applications that do not configure logging."""

    def __init__(
        self, fields: Callable[[], Fields], write: Callable[[bytes, bytes], None], *, as_json: bool
    ) -> None:
        """Pass each record to `write`: for the log of the attempt, and for that of the worker."""
        super().__init__()
        self._fields = fields
        self._write = write
        self._as_json = as_json
        self.setFormatter(_PLAIN)

    def emit(self, record: logging.LogRecord) -> None:
        """Write a record to the attempt's log and, with the job's fields, to the worker's."""
        if record.name in _TASK_LOGGERS:  # the worker logs each attempt, and stores its traceback
            return
        try:
            plain = sendable(self.format(record))
            formatted = self._format_json(record) if self._as_json else self._format_text(plain)
            self._write(b"" if _was_printed(record) else f"{plain}\n".encode(), formatted)
        except Exception:  # noqa: BLE001 - as all handlers, it reports this on standard error
            self.handleError(record)

    def _format_text(self, plain: str) -> bytes:
        """Return a formatted record with the job's fields appended to its first line."""
        first_line, newline, other_lines = plain.partition("\n")
        fields = "".join(f" {name}={value}" for name, value in self._fields().items())
        return sendable(f"{first_line}{fields}{newline}{other_lines}\n").encode()

    def _format_json(self, record: logging.LogRecord) -> bytes:
        line = {
            "timestamp": _format_now(),
            "event": sendable(record.getMessage()),
            "logger": record.name,
        }
        trace = {"exception": sendable(record.exc_text)} if record.exc_text else {}
        return _encode_line({**line, **self._fields(), "level": record.levelname.lower(), **trace})


def _was_printed(record: logging.LogRecord) -> bool:
    """Tell whether the handler of a named logger has written a record to the job's log already."""
    logger = logging.Logger.manager.loggerDict.get(record.name)
    while isinstance(logger, logging.Logger) and logger.parent is not None:
        for handler in logger.handlers:
            file = getattr(getattr(handler, "stream", None), "buffer", None)
            is_captured = getattr(file, "is_job_output", False)
            # A filter may count or change records, so it must not be called a second time.
            if is_captured and record.levelno >= handler.level and not handler.filters:
                return True
        logger = logger.parent
    return False


def _encode_line(line: Fields) -> bytes:
    return _json.encode(line) + b"\n"


def _format_now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
