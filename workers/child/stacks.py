"""Tells where a job stands, as a traceback would. Another thread may ask while the job runs."""

import asyncio
import sys
import traceback
from collections.abc import Iterable, Iterator
from types import FrameType

from coord.workers.child_protocol import sendable

FRAMES_MAX = 30
_PLUMBING = ("coord", "asyncio", "concurrent", "selectors", "threading", "contextlib", "runpy")


def stack_text(frames: Iterable[FrameType]) -> str:
    """Return the frames that are not those of coord or of an event loop; "" if there is none."""
    own = [(each, each.f_lineno) for each in frames if _package(each) not in _PLUMBING]
    return sendable("".join(traceback.StackSummary.extract(own[-FRAMES_MAX:]).format()))


def of_thread(thread: int) -> list[FrameType]:
    """Return the frames of a thread, outermost first."""
    innermost = sys._current_frames().get(thread)
    return [frame for frame, _ in traceback.walk_stack(innermost)][::-1] if innermost else []


def of_method(owner: object) -> list[FrameType]:
    """Return the frames of the thread that is within one of coord's methods of an object."""
    for frames in map(of_thread, sys._current_frames()):
        if any(_package(it) == "coord" and it.f_locals.get("self") is owner for it in frames):
            return frames
    return []


def of_task(task: asyncio.Task[object]) -> Iterator[FrameType]:
    """Yield the frames of a waiting task, and of the task that it awaits, outermost first."""
    step: object = task.get_coro()
    while frame := getattr(step, "cr_frame", None) or getattr(step, "gi_frame", None):
        yield frame
        step = getattr(step, "cr_await", None) or getattr(step, "gi_yieldfrom", None)
    if isinstance(awaited := getattr(task, "_fut_waiter", None), asyncio.Task):
        yield from of_task(awaited)


def _package(frame: FrameType) -> str:
    spec = frame.f_globals.get("__spec__")  # the name of the main module is `__main__`
    return str(getattr(spec, "name", "")).partition(".")[0]
