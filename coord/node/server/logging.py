"""The log of a node: structured lines on standard error.

Events that unknown clients can cause are limited to a few per second, so that they cannot fill the
disk.
"""

import logging
import sys
from collections.abc import Mapping

import structlog

from coord.node.report import Report
from coord.process.clock import Clock
from coord.process.echo import Echo
from coord.process.terminal import escaped

_NOISY = frozenset({"frame refused", "stranger refused", "peer message refused"})
_NOISY_PER_SECOND_MAX = 5
_WARNINGS = frozenset({
    "troubles", "disk is slow", "space alarm", "snapshot not saved", "snapshot does not fit",
    "log repaired", "member is too old", "snapshot of the leader does not fit",
    "member has ended", "member not reached", "backup spool failed", "backup interrupted",
    "backup has a gap", "backup position not stored", "old objects not deleted",
    "backup is damaged", "backup has a second writer", "backup holds data in memory",
    "retention shortened", "retention is not recorded",
    "oldest points deleted for lack of space", "last writes not saved",
})  # fmt: skip


echo = Echo()


class _Lines:
    """Takes the lines of structlog."""

    def msg(self, line: str) -> None:
        """Write one line."""
        echo.write(f"{line}\n".encode(errors="backslashreplace"))

    debug = info = warning = error = critical = exception = msg


def make_log(name: str, level: str, log_format: str) -> structlog.typing.FilteringBoundLogger:
    """Build the logger of one node.

    Args:
        name: the node's name, on every line.
        level: debug, info, warning or error.
        log_format: `json` or `console` (coloured on a terminal).
    """
    renderer: structlog.typing.Processor = (
        structlog.processors.JSONRenderer()
        if log_format == "json"
        else structlog.dev.ConsoleRenderer(colors=sys.stderr.isatty())
    )
    log = structlog.wrap_logger(
        _Lines(),
        processors=[
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso"),
            renderer,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(getattr(logging, level.upper())),
    )
    return log.bind(node=name)  # type: ignore[no-any-return]


def report_to(log: structlog.typing.FilteringBoundLogger, clock: Clock) -> Report:
    """Return a Report that writes to `log`, and limits events caused by unknown clients."""
    window_ms = 0.0
    count = 0

    def report(event: str, fields: Mapping[str, object]) -> None:
        nonlocal window_ms, count
        # Unknown peers choose some of these texts, and the log has colours of its own.
        fields = {
            name: escaped(field_value) if isinstance(field_value, str) else field_value
            for name, field_value in fields.items()
        }
        if event not in _NOISY:
            (log.warning if event in _WARNINGS else log.info)(event, **fields)
            return
        now_ms = clock.now_ms()
        if now_ms - window_ms >= 1000:
            if count > _NOISY_PER_SECOND_MAX:
                log.warning("more were not logged", count=count - _NOISY_PER_SECOND_MAX)
            window_ms = now_ms
            count = 0
        count += 1
        if count <= _NOISY_PER_SECOND_MAX:
            log.warning(event, **fields)

    return report
