"""The log of a worker, its steward and the sender of alerts: events with fields, through structlog.

Code that a user's program calls logs with `logging` instead, which that program has configured.
"""

import sys
from functools import cached_property
from typing import Any

lazy import structlog

from coord.process.quick_imports import import_permanently


class EventLog:
    """A structlog logger that imports structlog when it first logs.

    That import includes rich, and takes a fifth of the start of a command or a child process.
    """

    def __init__(self, name: str) -> None:
        self._name = name

    @cached_property
    def _logger(self) -> Any:
        return structlog.get_logger(self._name)  # noqa: TID251

    def __getattr__(self, method: str) -> Any:
        if method.startswith("_"):  # inspecting a module must not import anything
            raise AttributeError(method)
        return getattr(self._logger, method)


def import_plain_structlog() -> None:
    """Import structlog as if rich were not installed, which it needs only to colour tracebacks.

    Only for processes that run no code of users, and before they start a thread.
    """
    if "rich" in sys.modules:
        return
    sys.modules["rich"] = None  # type: ignore[assignment]
    try:
        import_permanently("structlog")
    finally:
        del sys.modules["rich"]
