"""A logger of structlog, for modules that short-lived programs import and that seldom log.

Importing structlog, which imports rich, takes a fifth of the start of a command or a child process.
"""

from functools import cached_property
from typing import Any


class LazyLog:
    """Stands for `structlog.get_logger(name)`, and imports structlog when it is first used."""

    def __init__(self, name: str) -> None:
        self._name = name

    @cached_property
    def _logger(self) -> Any:
        import structlog

        return structlog.get_logger(self._name)

    def __getattr__(self, method: str) -> Any:
        if method.startswith("_"):  # inspecting a module must not import anything
            raise AttributeError(method)
        return getattr(self._logger, method)
