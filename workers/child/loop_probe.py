"""Finds the line of code, and the job, that blocks the event loop of a child."""

import asyncio
import contextvars
import inspect
import sys
import threading
import time
import traceback
from collections.abc import Iterable
from operator import attrgetter
from types import FrameType

from coord.client.loop_caller import LoopCaller

BLOCKED_S = 0.9  # two intervals of the worker's probes, which may arrive a little early
_CALLBACK = asyncio.Handle._run.__code__
_ASYNC = inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


class LoopProbe:
    """Probes the event loop in which it is created."""

    def __init__(self, caller: LoopCaller) -> None:
        self._caller = caller
        self._thread = threading.get_ident()
        self._answered = threading.Event()
        self._answered.set()
        self._asked_s = 0.0

    def blocking_frames(self) -> list[FrameType]:
        """Return the stack of the loop, innermost first, if it has long ignored an earlier call."""
        if self._answered.is_set():
            self._answered.clear()
            self._asked_s = time.monotonic()
            if not self._caller.call_soon(self._answered.set):
                self._answered.set()
            return []
        if time.monotonic() - self._asked_s < BLOCKED_S:
            return []
        return [frame for frame, _ in traceback.walk_stack(sys._current_frames()[self._thread])]


def blocking_line(frames: list[FrameType]) -> str:
    """Return the line to change: that of the innermost coroutine, not of the library it calls."""
    frame = next((each for each in frames if each.f_code.co_flags & _ASYNC), frames[0])
    return f"{frame.f_code.co_filename}:{frame.f_lineno} in {frame.f_code.co_name}"


def context_of(frames: Iterable[FrameType]) -> contextvars.Context:
    """Return the context in which an event loop runs these frames; an empty one if none does."""
    for frame in frames:
        if frame.f_code is _CALLBACK:
            context: contextvars.Context = attrgetter("_context")(frame.f_locals["self"])
            return context  # public since 3.12
    return contextvars.Context()
