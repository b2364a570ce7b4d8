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
    """Import structlog without the libraries that it needs only for features that coord skips.

    These are rich, which colours tracebacks, and asyncio with ssl, for `await log.ainfo(...)`.
    Only for processes that run no code of users, and before they start a thread.
    """
    if "rich" in sys.modules:
        return
    lazy_mode = sys.get_lazy_imports()
    lazy_filter = sys.get_lazy_imports_filter()
    sys.modules["rich"] = None  # type: ignore[assignment]
    sys.set_lazy_imports_filter(_is_asyncio_for_structlog)
    sys.set_lazy_imports("all")
    try:
        import_permanently("structlog")
    finally:
        sys.set_lazy_imports(lazy_mode)
        sys.set_lazy_imports_filter(lazy_filter)
        del sys.modules["rich"]


def _is_asyncio_for_structlog(importer: str | None, name: str, _names: object) -> bool:
    return name == "asyncio" and (importer or "").startswith("structlog")
