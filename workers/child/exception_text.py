"""Formats exceptions safely, however their classes behave.

The text comes from user code, which may raise, never return, or have thousands of chained
exceptions. It is therefore computed in another thread, for a limited time.

During an outage, the same frames fail many times. Python parses the source of each frame to
underline its expression, so formatted frames are cached.
"""

import importlib
import os
import queue
import threading
import traceback
from collections.abc import Callable
from types import TracebackType
from typing import Any

from coord.process import lazy_imports
from coord.workers.app import importing, load
from coord.workers.errors import AppNotFound
from coord.workers.functions import hooks, own_modules
from coord.workers.functions.migration_hints import add_setup_hint

ANSWER_S = 2.0
CHAIN_MAX = 50  # length of a chain of exceptions; earlier ones are left out
FRAMES_MAX = 1000  # per exception; the last ones are kept
CACHED_FRAMES_MAX = 1000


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
    return _threads.call(lambda: _format_message(error))


def traceback_of(error: BaseException) -> str:
    """Return an exception as text with its traceback, starting in the application, and causes.

    Raises:
        NoAnswer: it took too long.
    """
    return _threads.call(lambda: _format_traceback(error))


def application_trace(error: BaseException) -> TracebackType | None:
    """Return the traceback without the outer frames of this package; None if that is all."""
    trace = error.__traceback__
    while trace is not None and trace.tb_frame.f_code.co_filename.startswith(_FRAMEWORK_FOLDERS):
        trace = trace.tb_next
    return trace


def import_failure(error: BaseException) -> tuple[str, str]:
    """Return why an application cannot be imported: in one line, and with the traceback.

    The traceback starts in the application, and is "" if the error is not in its code.
    """
    root_error = error
    if isinstance(error, AppNotFound):
        if error.__cause__ is None:
            return str(error), ""
        root_error = error.__cause__
    trace = root_error.__traceback__
    while trace is not None and _is_import(trace.tb_frame.f_code.co_filename):
        trace = trace.tb_next
    if trace is None and isinstance(root_error, ModuleNotFoundError):
        return str(root_error), ""
    line = f"{kind_of(root_error)}: {_format_message(root_error)}".splitlines()[0]
    return line, "".join(traceback.format_exception(type(root_error), root_error, trace))


def _is_import(file: str) -> bool:
    """Whether a file belongs to the machinery that imports an application."""
    return file.startswith(("<frozen importlib", *_IMPORT_MACHINERY_PATHS))


class _TextThreads:
    """Computes texts in threads, so that the caller can stop waiting for them.

    Attributes:
        is_reusing: whether one thread stays for later texts.
    """

    type _Inbox = queue.SimpleQueue[tuple[Callable[[], str], queue.SimpleQueue[str]]]

    def __init__(self) -> None:
        self.is_reusing = False
        self._idle: list[_TextThreads._Inbox] = []

    def call(self, format_text: Callable[[], str]) -> str:
        """Return `format_text()`; raise `NoAnswer` after ANSWER_S."""
        thread = None
        try:
            inbox = self._idle.pop()
        except IndexError:
            inbox = queue.SimpleQueue()
            thread = threading.Thread(
                target=self._serve, args=(inbox,), name="exception", daemon=True
            )
            try:
                thread.start()
            except RuntimeError:  # no thread can be started, such as when memory is short
                return format_text()
        answer: queue.SimpleQueue[str] = queue.SimpleQueue()
        inbox.put((format_text, answer))
        try:
            text = answer.get(timeout=ANSWER_S)
        except queue.Empty:
            raise NoAnswer from None
        if thread is not None and not self.is_reusing:
            thread.join()
        return text

    def _serve(self, inbox: _Inbox) -> None:
        is_needed = True
        while is_needed:
            format_text, answer = inbox.get()
            text = format_text()
            del format_text  # it refers to the exception, and thus to the job's variables
            if is_needed := self.is_reusing and not self._idle:
                self._idle.append(inbox)
            answer.put(text)


_threads = _TextThreads()


def reuse_thread() -> None:
    """Keep one thread for all later exceptions. A user's own process must be left without one."""
    _threads.is_reusing = True


class _CachedStack(traceback.StackSummary):
    """A stack that formats each of its frames only once per process."""

    def format_frame_summary(self, frame_summary: traceback.FrameSummary, **options: Any) -> str:
        frame = frame_summary
        span = (frame.lineno, frame.end_lineno, frame.colno, frame.end_colno)
        key = (frame.filename, frame.name, span, frame.line)
        if (text := _frame_texts.get(key)) is None:
            if len(_frame_texts) >= CACHED_FRAMES_MAX:
                _frame_texts.clear()
            text = _frame_texts[key] = super().format_frame_summary(frame, **options)
        return text


_frame_texts: dict[object, str] = {}


def _use_cached_stacks(report: traceback.TracebackException) -> None:
    """Replace the stacks of an exception, its causes and the members of its groups."""
    reports = [report]
    for part in reports:
        part.stack = _CachedStack(part.stack)
        reports += filter(None, (part.__cause__, part.__context__, *(part.exceptions or ())))


def _format_message(error: BaseException) -> str:
    """Return `str(error)`, or a text with the class name if that is empty or raises."""
    try:
        return "".join(str(error)) or kind_of(error)
    except BaseException as str_error:  # noqa: BLE001 - user code may raise anything
        return f"{kind_of(error)}, whose text raises {kind_of(str_error)}"


def _format_traceback(error: BaseException) -> str:
    """Format an exception with its causes, or only its own frames if that raises."""
    trace = application_trace(error)
    try:
        _shorten_chain(error)
        add_setup_hint(error)
        report = traceback.TracebackException(
            type(error), error, trace, limit=-FRAMES_MAX, compact=True
        )
        _use_cached_stacks(report)
        return "".join(report.format()).rstrip()
    except BaseException:  # noqa: BLE001 - user code may raise anything
        opening = "Traceback (most recent call last):\n"
        frames = traceback.format_tb(trace, limit=-FRAMES_MAX)
        return f"{opening}{''.join(frames)}{kind_of(error)}: {_format_message(error)}"


def _shorten_chain(error: BaseException) -> None:
    """Cut the chain of causes in place after CHAIN_MAX exceptions."""
    seen_ids: set[int] = set()
    while len(seen_ids) < CHAIN_MAX:
        seen_ids.add(id(error))
        cause = error.__context__ if error.__cause__ is None else error.__cause__
        if cause is None or id(cause) in seen_ids:
            return
        error = cause
    error.__cause__ = error.__context__ = None


_IMPORT_MACHINERY_PATHS = (
    os.path.dirname(importlib.__file__) + os.sep,
    load.__file__,
    importing.__file__,
    own_modules.__file__,
    lazy_imports.__file__,
    os.path.join(os.path.dirname(__file__), "__main__.py"),
)
_PACKAGE = os.path.dirname(os.path.dirname(hooks.__file__))
_FRAMEWORK_FOLDERS = (
    os.path.dirname(__file__) + os.sep,
    *(os.path.join(_PACKAGE, folder, "") for folder in ("app", "flows", "functions", "testing")),
)
