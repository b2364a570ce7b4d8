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

        def counting_setattr(logger: object, name: str, value: object) -> None:
            assign(logger, name, value)
            self.count += name in _NAMES

        self.hook: Any = counting_setattr
        logging.Filterer.__setattr__ = self.hook  # type: ignore[method-assign]


Snapshot = dict[logging.Logger, tuple[Any, ...]]


def snapshot() -> Snapshot:
    """Return the settings of all loggers, with copies of their lists."""
    manager = logging.Logger.manager
    loggers = [
        logger for logger in list(manager.loggerDict.values()) if isinstance(logger, logging.Logger)
    ]
    return {
        logger: (list(logger.handlers), list(logger.filters), *_settings(logger)[2:])
        for logger in (manager.root, *loggers)
    }


class LoggerSettings:
    """Saves the settings of all existing loggers, so that they can be restored later."""

    def __init__(self) -> None:
        self._manager = logging.Logger.manager
        self._disabled_below = self._manager.disable
        self._assignments = _Assignments()
        self._checked_count = 0
        self._saved = snapshot()
        self._loggers = list(self._saved)
        self._handlers: list[logging.Handler] = []
        self._handler_settings: list[tuple[Any, ...]] = []
        self._index()

    def keep_changes(self, before: Snapshot) -> None:
        """Add the changes made since the snapshot `before` to the saved settings."""
        after = snapshot()
        changed = [logger for logger in self._loggers if after.get(logger) != before.get(logger)]
        for logger in changed:
            settings = zip(self._saved[logger], before[logger], after[logger], strict=True)
            self._saved[logger] = tuple(
                saved if old_setting == new_setting else new_setting
                for saved, old_setting, new_setting in settings
            )
        if changed:
            self._index()

    def _index(self) -> None:
        """Record the handler and filter lists that `restore` checks, and their contents."""
        self._settings = [
            (*_settings(logger)[:2], *self._saved[logger][2:]) for logger in self._loggers
        ]
        lists: list[tuple[list[Any], list[Any]]] = [
            *zip(settings[:2], self._saved[logger][:2], strict=True)
            for logger, settings in zip(self._loggers, self._settings, strict=True)
        ]
        for handler in (*saved[0] for saved in self._saved.values()):
            if _has_all_settings(handler) and not any(
                known_handler is handler for known_handler in self._handlers
            ):
                self._handlers.append(handler)
                self._handler_settings.append(_handler_settings(handler))
        lists += [(handler.filters, handler.filters.copy()) for handler in self._handlers]
        self._empty_lists = [live_list for live_list, content in lists if not content]
        self._filled_lists = [live_list for live_list, content in lists if content]
        self._contents = [content for _, content in lists if content]
        hooks = {type(filterer).__setattr__ for filterer in (*self._loggers, *self._handlers)}
        self._is_counted = hooks == {self._assignments.hook}  # a subclass may have its own

    def restore(self) -> None:
        """Reset all recorded loggers and handlers to their saved settings."""
        if self._manager.disable != self._disabled_below:
            logging.disable(self._disabled_below)
        if any(self._empty_lists) or self._filled_lists != self._contents:
            for live_list in self._empty_lists:
                live_list.clear()
            for live_list, content in zip(self._filled_lists, self._contents, strict=True):
                live_list[:] = content
        if self._assignments.count != self._checked_count or not self._is_counted:
            self._checked_count = self._assignments.count
            self._restore_attributes()

    def _restore_attributes(self) -> None:
        """Reassign the saved attributes of each logger and handler that has changed."""
        for logger, saved in zip(self._loggers, self._settings, strict=True):
            current = _settings(logger)
            # An equal list is not enough, because only the saved list is checked for changes.
            if current != saved or current[0] is not saved[0] or current[1] is not saved[1]:
                logger.handlers, logger.filters, level, logger.propagate, logger.disabled = saved
                logger.setLevel(level)
        for handler, saved in zip(self._handlers, self._handler_settings, strict=True):
            if _handler_settings(handler) != saved or handler.filters is not saved[0]:
                handler.filters, handler.level, handler.formatter = saved


def _has_all_settings(handler: object) -> bool:
    """Tell whether a handler has all settings; `logging` itself needs only its level."""
    return all(hasattr(handler, name) for name in ("filters", "level", "formatter"))
