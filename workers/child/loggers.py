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


Snapshot = dict[logging.Logger, tuple[Any, ...]]


def snapshot() -> Snapshot:
    """Return the settings of all loggers, with copies of their lists."""
    manager = logging.Logger.manager
    found = [each for each in list(manager.loggerDict.values()) if isinstance(each, logging.Logger)]
    return {
        each: (list(each.handlers), list(each.filters), *_settings(each)[2:])
        for each in (manager.root, *found)
    }


class LoggerSettings:
    """The loggers that exist now, and their settings."""

    def __init__(self) -> None:
        self._manager = logging.Logger.manager
        self._disabled_below = self._manager.disable
        self._assignments = _Assignments()
        self._checked_count = 0
        self._kept = snapshot()
        self._loggers = list(self._kept)
        self._handlers: list[logging.Handler] = []
        self._handler_settings: list[tuple[Any, ...]] = []
        self._index()

    def keep_changes(self, before: Snapshot) -> None:
        """Make what has changed since a snapshot part of the settings that are restored."""
        now = snapshot()
        changed = [each for each in self._loggers if now.get(each) != before.get(each)]
        for logger in changed:
            settings = zip(self._kept[logger], before[logger], now[logger], strict=True)
            self._kept[logger] = tuple(kept if old == new else new for kept, old, new in settings)
        if changed:
            self._index()

    def _index(self) -> None:
        """Note which lists to check, and what belongs into them."""
        self._settings = [(*_settings(each)[:2], *self._kept[each][2:]) for each in self._loggers]
        lists: list[tuple[list[Any], list[Any]]] = [
            pair
            for logger, own in zip(self._loggers, self._settings, strict=True)
            for pair in zip(own[:2], self._kept[logger][:2], strict=True)
        ]
        for handler in (each for kept in self._kept.values() for each in kept[0]):
            if _is_complete(handler) and not any(each is handler for each in self._handlers):
                self._handlers.append(handler)
                self._handler_settings.append(_handler_settings(handler))
        lists += [(each.filters, each.filters.copy()) for each in self._handlers]
        self._empty = [own for own, content in lists if not content]
        self._filled = [own for own, content in lists if content]
        self._contents = [content for _, content in lists if content]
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
