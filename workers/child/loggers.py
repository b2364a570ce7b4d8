"""Undoes what a job changes in the loggers of its process.

An application has hundreds of loggers, and comparing their settings would take longer than a short
job. So assignments to loggers and handlers are counted, and only their lists, nearly
all of them empty, are checked after each job.
"""

import logging
from collections.abc import Callable
from operator import attrgetter
from typing import Any

_settings = attrgetter("handlers", "filters", "level", "propagate", "disabled")
_handler_settings = attrgetter("filters", "level", "formatter")
_NAMES = frozenset(("handlers", "filters", "level", "propagate", "disabled", "formatter"))


class _Assignments:
    """Counts the assignments to settings of loggers and handlers."""

    def __init__(self) -> None:
        self.count = 0
        assign: Callable[..., None] = logging.Filterer.__setattr__

        def counted(logger: object, name: str, value: object) -> None:
            assign(logger, name, value)
            self.count += name in _NAMES

        self.hook: Any = counted
        logging.Filterer.__setattr__ = self.hook  # type: ignore[method-assign]


class LoggerSettings:
    """The loggers that exist now, and their settings."""

    def __init__(self) -> None:
        self._manager = manager = logging.Logger.manager
        found = [each for each in manager.loggerDict.values() if isinstance(each, logging.Logger)]
        self._disabled_below = manager.disable
        self._loggers = [manager.root, *found]
        self._settings = list(map(_settings, self._loggers))
        lists: list[list[Any]] = [each for kept in self._settings for each in kept[:2]]
        handlers = {id(each): each for logger in self._loggers for each in logger.handlers}
        self._handlers = [each for each in handlers.values() if _is_complete(each)]
        self._handler_settings = list(map(_handler_settings, self._handlers))
        lists += [each.filters for each in self._handlers]
        self._empty = [each for each in lists if not each]
        self._filled = [each for each in lists if each]
        self._contents = [each.copy() for each in self._filled]
        self._assignments = _Assignments()
        self._checked_count = 0
        hooks = {type(each).__setattr__ for each in (*self._loggers, *self._handlers)}
        self._is_counted = hooks == {self._assignments.hook}  # a subclass may have its own

    def restore(self) -> None:
        """Give them these settings again."""
        if self._manager.disable != self._disabled_below:
            logging.disable(self._disabled_below)
        if any(self._empty) or self._filled != self._contents:
            for each in self._empty:
                each.clear()
            for each, content in zip(self._filled, self._contents, strict=True):
                each[:] = content
        if self._assignments.count != self._checked_count or not self._is_counted:
            self._checked_count = self._assignments.count
            self._restore_attributes()

    def _restore_attributes(self) -> None:
        for logger, kept in zip(self._loggers, self._settings, strict=True):
            found = _settings(logger)
            # An equal list is not enough, because only the kept one is checked for changes.
            if found != kept or found[0] is not kept[0] or found[1] is not kept[1]:
                logger.handlers, logger.filters, level, logger.propagate, logger.disabled = kept
                logger.setLevel(level)
        for handler, kept in zip(self._handlers, self._handler_settings, strict=True):
            if _handler_settings(handler) != kept or handler.filters is not kept[0]:
                handler.filters, handler.level, handler.formatter = kept


def _is_complete(handler: object) -> bool:
    """Tell whether a handler has all settings; `logging` itself needs only its level."""
    return all(hasattr(handler, name) for name in ("filters", "level", "formatter"))
