"""Knows what a job has left running in threads, which must not go on beside its next attempt.

That is each call that it has given to a `ThreadPoolExecutor`, and each thread that code of the
application has started for it. Daemons and the threads of libraries usually serve the whole
process and never end, so they do not count.

A call in a pool works for the job and step that submitted it, so its output, its programs and its
own calls are theirs too.
"""

import functools
import sys
import weakref
from collections.abc import Callable
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from contextlib import suppress
from threading import Thread
from typing import Any

from coord.workers.child.capture import current
from coord.workers.child_protocol import Tail, step_log
from coord.workers.flows.source import is_library

Work = Thread | Future[Any]

# Weak, so that results are not kept. Python itself refers to work that has not ended.
_by_log = weakref.WeakKeyDictionary[Tail, set[weakref.ref[Work]]]()


def track_threads(module: str) -> None:
    """From now on, note what jobs start; `module` is that of the application."""
    start = Thread.start
    submit: Any = ThreadPoolExecutor.submit

    @functools.wraps(start)
    def start_and_note(thread: Thread, *args: Any, **kwargs: Any) -> None:
        if not (thread.daemon or is_library(sys._getframe(1), module)):
            _note(thread)
        start(thread, *args, **kwargs)

    @functools.wraps(submit)
    def submit_and_note(
        pool: ThreadPoolExecutor, call: Callable[..., Any], /, *args: Any, **kwargs: Any
    ) -> Future[Any]:
        if (log := current.get()) is not None and not _pickles_calls(pool):
            call = functools.partial(_call_for, log, step_log.get(), call)
        future: Future[Any] = submit(pool, call, *args, **kwargs)
        _note(future)
        return future

    for owner, name, noting in (
        (Thread, "start", start_and_note),
        (ThreadPoolExecutor, "submit", submit_and_note),
    ):
        setattr(owner, name, noting)


def _pickles_calls(pool: ThreadPoolExecutor) -> bool:
    module = sys.modules.get("concurrent.futures.interpreter")  # since Python 3.14
    return isinstance(pool, getattr(module, "InterpreterPoolExecutor", ()))


def _call_for(
    log: Tail, step: Tail | None, call: Callable[..., Any], /, *args: Any, **kwargs: Any
) -> Any:
    # Not in a copy of the job's context, which would hide what the pool's initializer has set.
    of_job, of_step = current.set(log), step_log.set(step)
    try:
        return call(*args, **kwargs)
    finally:
        step_log.reset(of_step)
        current.reset(of_job)


def _note(work: Work) -> None:
    if (log := current.get()) is not None:
        noted = _by_log.setdefault(log, set())
        noted.add(weakref.ref(work, noted.discard))


def left_in_threads(log: Tail) -> list[Work]:
    """Return what has not ended of the work of the job with this log."""
    found = filter(None, (each() for each in _by_log.get(log, set()).copy()))
    return [it for it in found if (it.is_alive() if isinstance(it, Thread) else not it.done())]


def join_threads(log: Tail) -> None:
    """Wait until all of that has ended. The worker kills this process if it takes too long."""
    while left := left_in_threads(log):
        for work in left:
            if isinstance(work, Thread):
                work.join()
            else:
                with suppress(CancelledError):  # it will never begin
                    work.exception()
