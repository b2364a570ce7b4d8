"""The process that jobs run in: its state, its forks and its memory.

What a job changes in the process is undone, so that the next job finds it unchanged. This covers
the current folder, umask, environment, time zone, locale, signal handlers, loggers and standard
streams. Variables of modules are kept, as caches should be, and so is what the import of a module
has changed, because no later job repeats it. Processes forked by jobs handle signals as usual, and
never send an outcome for the job.

Context variables are restored too. Loggers that a job creates keep their settings, because a
library sets them up only once.
"""

import functools
import importlib
import locale
import logging
import os
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from operator import attrgetter
from types import FrameType
from typing import Any, NamedTuple, NoReturn

from coord.process.usage import own_memory, resident_bytes
from coord.workers.child.capture import JobLogs, StandardStreams
from coord.workers.child.loggers import LoggerSettings, snapshot

log = logging.getLogger("coord.workers")
if sys.platform == "darwin":
    INTERRUPT = int(signal.SIGURG)  # only for sockets that ask for it, which hardly any do
    _UNTRACKED_SIGNALS = {INTERRUPT}
else:
    INTERRUPT = int(signal.SIGRTMIN)
    _UNTRACKED_SIGNALS = set(range(signal.SIGRTMIN, signal.SIGRTMAX + 1))
_SIGNALS = sorted(signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP} - _UNTRACKED_SIGNALS)
_signal = importlib.import_module("_signal")
# signal.getsignal converts the results to enums, which takes fifty times as long.
_handler_of: Callable[[int], Any] = _signal.getsignal
# Likewise; it is checked after every job.
_locale: Callable[[int], str] = importlib.import_module("_locale").setlocale
# Python's own dictionary of the environment; copying it for each job would be slow.
_environment: Callable[[object], dict[bytes, bytes]] = attrgetter("environ._data")
_HANDLERS: dict[signal.Signals, Callable[[int, FrameType | None], object] | signal.Handlers] = {
    signal.SIGINT: signal.default_int_handler,
    signal.SIGTERM: signal.SIG_DFL,
    signal.SIGALRM: signal.SIG_DFL,
}


class _Settings(NamedTuple):
    """A snapshot of the process settings that an import may change."""

    environment: dict[bytes, bytes]
    handlers: list[Any]
    locale: str
    umask: int
    folder: str

    @classmethod
    def now(cls) -> _Settings:
        """Read the current settings of the process."""
        umask = os.umask(0o077)  # the umask can only be read by setting it
        os.umask(umask)
        try:
            folder = os.getcwd()
        except OSError:  # it was deleted
            folder = ""
        handlers = list(map(_handler_of, _SIGNALS))
        return cls(_environment(os).copy(), handlers, _locale(locale.LC_ALL), umask, folder)


class _Setters:
    """Notices calls of the functions that change Python's signal handlers and environment.

    Comparing those tables would take longer than a short job. Native code does not write to them.
    """

    def __init__(self) -> None:
        self.were_called = False
        environ = type(os.environ)
        setters = [(environ, name) for name in ("__setitem__", "__delitem__", "clear")]
        for owner, name in (*setters, (os, "reload_environ"), (_signal, "signal")):
            setattr(owner, name, self._track_calls(getattr(owner, name)))

    def _track_calls(self, setter: Callable[..., object]) -> Callable[..., object]:
        """Wrap `setter` so that each call sets `were_called`."""

        @functools.wraps(setter)
        def tracked_setter(*args: object) -> object:
            try:
                return setter(*args)
            finally:
                # If this were set first, a concurrent `restore` could clear it and miss the change.
                self.were_called = True

        return tracked_setter


class ProcessState:
    """The state of a child after importing the application."""

    def __init__(self, logs: JobLogs, streams: StandardStreams) -> None:
        """Record the current state; call this and `restore` on the main thread."""
        self.logs = logs
        self._folder_fd = os.open(".", getattr(os, "O_PATH", os.O_RDONLY))
        self._umask = os.umask(0)
        os.umask(self._umask)
        self._environ = os.environ
        self._environment = _environment(os).copy()
        self._locale = locale.setlocale(locale.LC_ALL)
        self._handlers = list(map(_handler_of, _SIGNALS))
        self._loggers = LoggerSettings()
        self._setters = _Setters()
        self._restore_steps = (
            streams.restore,
            self._restore_cwd_and_umask,
            self._restore_locale,
            self._loggers.restore,
        )
        self._importing_threads: set[int] = set()
        """The threads that are in an import."""

    def preserve_import_effects(self) -> None:
        """From now on, make the changes of each import part of the state that is restored."""
        machinery: Any = importlib.import_module("_frozen_importlib")
        load = machinery._load_unlocked

        def load_and_keep(spec: object) -> object:
            if (thread := threading.get_ident()) in self._importing_threads:
                return load(spec)
            before = _Settings.now()
            loggers = snapshot()
            self._importing_threads.add(thread)
            try:
                return load(spec)
            finally:  # also after an error, because the modules that it has imported stay
                self._keep_changes(before, _Settings.now())
                self._loggers.keep_changes(loggers)
                self._importing_threads.discard(thread)

        # Tracebacks and warnings skip the frames of this file name, as for any import.
        importlib_filename = load.__code__.co_filename
        load_and_keep.__code__ = load_and_keep.__code__.replace(co_filename=importlib_filename)
        machinery._load_unlocked = load_and_keep

    def _keep_changes(self, before: _Settings, after: _Settings) -> None:
        """Add the differences between two snapshots to the state that `restore` sets."""
        for name in before.environment.keys() - after.environment.keys():
            self._environment.pop(name, None)
        self._environment.update(after.environment.items() - before.environment.items())
        for index, handler in enumerate(after.handlers):
            if handler is not before.handlers[index]:
                self._handlers[index] = handler
        if after.locale != before.locale:
            self._locale = after.locale
        if after.umask != before.umask:
            self._umask = after.umask
        if after.folder != before.folder:
            os.close(self._folder_fd)
            self._folder_fd = os.open(".", getattr(os, "O_PATH", os.O_RDONLY))

    def restore(self) -> None:
        """Undo the changes of jobs; a change that cannot be undone is logged and left."""
        if self._importing_threads:  # its changes are not known yet
            return
        os.environ = self._environ  # noqa: B003 - a job may have put a copy in its place
        restore_steps: tuple[Callable[[], None], ...] = self._restore_steps
        if self._setters.were_called:
            self._setters.were_called = False
            restore_steps = (self._restore_signals, self._restore_environment, *restore_steps)
        for restore_step in restore_steps:
            try:
                restore_step()
            except Exception:
                log.exception("cannot undo a job's changes to its process")

    def _restore_signals(self) -> None:
        if list(map(_handler_of, _SIGNALS)) == self._handlers:
            return
        for number, handler in zip(_SIGNALS, self._handlers, strict=True):
            if _handler_of(number) is not handler and handler is not None:
                signal.signal(number, handler)

    def _restore_cwd_and_umask(self) -> None:
        os.fchdir(self._folder_fd)
        os.umask(self._umask)

    def _restore_environment(self) -> None:
        if (current_environment := _environment(os)) != self._environment:
            for name in current_environment.keys() - self._environment.keys():
                del os.environb[name]
            for name, value in self._environment.items():
                os.environb[name] = value
            time.tzset()

    def _restore_locale(self) -> None:
        if _locale(locale.LC_ALL) != self._locale:
            locale.setlocale(locale.LC_ALL, self._locale)


def reset_signals_in_forks() -> None:
    """Restore the usual signal handlers in forked processes.

    `multiprocessing` ends its processes with TERM, and waits until they have ended.
    """
    forking = _ForkSignalGuard()
    os.register_at_fork(
        before=forking.begin, after_in_parent=forking.end, after_in_child=forking.reset_in_child
    )


def end_copy(error: BaseException | None) -> NoReturn:
    """End a forked process that has returned from the job's function.

    Args:
        error: the exception it raised; None if it returned.
    """
    code = 0
    if isinstance(error, SystemExit) and isinstance(error.code, int | None):
        code = error.code or 0
    elif error is not None:
        code = 1
        traceback.print_exception(error)
    sys.stdout.flush()
    os._exit(code)


class _ForkSignalGuard:
    """Blocks signals during a fork, so that they wait until the child has its handlers."""

    def __init__(self) -> None:
        self._mask: set[int] = set()

    def begin(self) -> None:
        self._mask = signal.pthread_sigmask(signal.SIG_BLOCK, _HANDLERS)

    def end(self) -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, self._mask)

    def reset_in_child(self) -> None:
        """Install the default signal handlers in the new process, and unblock signals."""
        for number, handler in _HANDLERS.items():
            signal.signal(number, handler)
        self.end()


def rss_bytes() -> int:
    """Return the resident memory in bytes, without mapped files; 0 if unknown."""
    return resident_bytes(os.getpid())


def address_space_bytes() -> int:
    """Return the size of the address space, which RLIMIT_AS limits, in bytes; 0 if unknown."""
    return own_memory().address_space
