"""What a job changes in a logger is undone, however it makes the change."""

import logging

import pytest

from coord.workers.child.loggers import LoggerSettings

OWN, OTHER = logging.NullHandler(), logging.NullHandler()
CHANGES = [
    lambda logger: logger.setLevel(logging.ERROR),
    lambda logger: setattr(logger, "disabled", True),
    lambda logger: setattr(logger, "propagate", False),
    lambda logger: setattr(logger, "handlers", [OWN]),
    lambda logger: logger.handlers.clear(),
    lambda logger: logger.addHandler(OTHER),
    lambda logger: setattr(logger, "filters", []),
    lambda logger: logger.filters.append(logging.Filter("x")),
    lambda _: OWN.setLevel(logging.CRITICAL),
    lambda _: OWN.setFormatter(logging.Formatter("tenant 7: %(message)s")),
    lambda _: setattr(OWN, "filters", []),
    lambda _: OWN.addFilter(logging.Filter("x")),
]


class Uncounted(logging.Logger):
    __setattr__ = object.__setattr__


@pytest.mark.parametrize("kind", [logging.Logger, Uncounted])
def test_each_change_is_undone(kind, monkeypatch):
    monkeypatch.setattr(logging.Filterer, "__setattr__", object.__setattr__)  # for its undoing
    logger = kind("library", logging.INFO)
    logger.addHandler(OWN)
    monkeypatch.setitem(logging.Logger.manager.loggerDict, "library", logger)
    settings = LoggerSettings()
    for change in CHANGES:
        change(logger)
        settings.restore()
        assert (logger.handlers, logger.filters) == ([OWN], [])
        assert (logger.level, logger.propagate, logger.disabled) == (logging.INFO, True, False)
        assert (OWN.level, OWN.formatter, OWN.filters) == (logging.NOTSET, None, [])
