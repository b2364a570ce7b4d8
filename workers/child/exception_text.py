"""The text of an exception for people, whatever its class does.

Its text comes from user code, which may raise, never return, or have thousands of chained
exceptions. It is therefore computed in a thread of its own, for a limited time.
"""

import importlib
import os
import threading
import traceback
from collections.abc import Callable
from types import TracebackType

from coord.workers.app import hooks
from coord.workers.app.migration_hints import add_setup_hint
from coord.workers.errors import AppNotFound
from coord.workers.facade import importing, load

ANSWER_S = 2.0
CHAIN_MAX = 50  # length of a chain of exceptions; earlier ones are left out
FRAMES_MAX = 1000  # per exception; the last ones are kept


class NoAnswer(Exception):
    """The exception's text took longer than ANSWER_S; the thread that computes it continues."""


def kind_of(error: BaseException) -> str:
    """Return the name of an exception's class; no class can override this."""
    return str(type.__dict__["__name__"].__get__(type(error)))


def message_of(error: BaseException) -> str:
    """Return the message of an exception.

    Raises:
        NoAnswer: it took too long.
    """
    return _in_time(lambda: _message(error))


def traceback_of(error: BaseException) -> str:
    """Return an exception as text with its traceback, starting in the application, and causes.

    Raises:
        NoAnswer: it took too long.
    """
    return _in_time(lambda: _traceback(error))


def application_trace(error: BaseException) -> TracebackType | None:
    """Return the traceback without the outer frames of this package; None if that is all."""
    trace = error.__traceback__
    while trace is not None and trace.tb_frame.f_code.co_filename.startswith(_OURS):
        trace = trace.tb_next
    return trace


def import_failure(error: BaseException) -> tuple[str, str]:
    """Return why an application cannot be imported: in one line, and with the traceback.

    The traceback starts in the application, and is "" if the fault is not in its code.
    """
    fault = error
    if isinstance(error, AppNotFound):
        if error.__cause__ is None:
            return str(error), ""
        fault = error.__cause__
    trace = fault.__traceback__
    while trace is not None and _is_import(trace.tb_frame.f_code.co_filename):
        trace = trace.tb_next
    if trace is None and isinstance(fault, ModuleNotFoundError):
        return str(fault), ""
    line = f"{kind_of(fault)}: {_message(fault)}".splitlines()[0]
    return line, "".join(traceback.format_exception(type(fault), fault, trace))


def _is_import(file: str) -> bool:
    """Whether a file belongs to the machinery that imports an application."""
    return file.startswith(("<frozen importlib", *_IMPORTING))


def _in_time(ask: Callable[[], str]) -> str:
    answers: list[str] = []
    asking = threading.Thread(target=lambda: answers.append(ask()), name="exception", daemon=True)
    try:
        asking.start()
    except RuntimeError:  # no thread can be started, such as when memory is short
        return ask()
    asking.join(ANSWER_S)
    if not answers:
        raise NoAnswer
    return answers[0]


def _message(error: BaseException) -> str:
    try:
        return "".join(str(error)) or kind_of(error)
    except BaseException as fault:  # noqa: BLE001 - user code may raise anything
        return f"{kind_of(error)}, whose text raises {kind_of(fault)}"


def _traceback(error: BaseException) -> str:
    trace = application_trace(error)
    try:
        _shorten_chain(error)
        add_setup_hint(error)
        return "".join(
            traceback.format_exception(type(error), error, trace, limit=-FRAMES_MAX)
        ).rstrip()
    except BaseException:  # noqa: BLE001 - user code may raise anything
        opening = "Traceback (most recent call last):\n"
        frames = traceback.format_tb(trace, limit=-FRAMES_MAX)
        return f"{opening}{''.join(frames)}{kind_of(error)}: {_message(error)}"


def _shorten_chain(error: BaseException) -> None:
    seen: set[int] = set()
    while len(seen) < CHAIN_MAX:
        seen.add(id(error))
        before = error.__context__ if error.__cause__ is None else error.__cause__
        if before is None or id(before) in seen:
            return
        error = before
    error.__cause__ = error.__context__ = None


_IMPORTING = (
    os.path.dirname(importlib.__file__) + os.sep,
    load.__file__,
    importing.__file__,
    os.path.join(os.path.dirname(__file__), "__main__.py"),
)
_PACKAGE = os.path.dirname(os.path.dirname(hooks.__file__))
_OURS = (
    os.path.dirname(__file__) + os.sep,
    *(os.path.join(_PACKAGE, folder, "") for folder in ("app", "facade", "flows", "testing")),
)
