"""Tells whether an idle child still does work that its exit would cut short.

A job that succeeds may leave threads and programs running. The daemon threads of libraries, such as
those that send telemetry, never end. They count only while they run code of the application.
"""

import os
import sys
import threading
import traceback
from types import FrameType

from coord.process.process_table import has_programs
from coord.workers.flows.source import is_installed

_POOL_LOOP = ("concurrent.futures.thread", "_worker")
_HELPERS = (  # the module, its object, and the attribute with the process ID
    ("multiprocessing.forkserver", "_forkserver", "_forkserver_pid"),
    ("multiprocessing.resource_tracker", "_resource_tracker", "_pid"),
)


def has_background_work(app_module: str) -> bool:
    """Return whether a thread other than the main one, or a program of this process, is working."""
    threads = {thread.ident: thread for thread in threading.enumerate()}
    return has_programs(os.getpid(), _find_helpers()) or any(
        _is_working(threads.get(ident), frame, app_module)
        for ident, frame in sys._current_frames().items()
        if ident != threading.main_thread().ident
    )


def _find_helpers() -> list[int]:
    """Return the IDs of Python's fork server and resource tracker, which outlive their pools."""
    pids = (
        getattr(getattr(sys.modules.get(module), helper, None), attribute, None)
        for module, helper, attribute in _HELPERS
    )
    return [pid for pid in pids if pid is not None]


def _is_working(thread: threading.Thread | None, innermost: FrameType, app_module: str) -> bool:
    if _is_pool_loop(innermost):
        variables = innermost.f_locals
        return variables.get("work_item") is not None or not variables["work_queue"].empty()
    # `work_tracking` gives that attribute to the threads that the application starts.
    if thread is not None and (not thread.daemon or hasattr(thread, "_coord_logs")):
        return True
    frames = (frame for frame, _ in traceback.walk_stack(innermost))
    return any(_is_pool_loop(frame) or not is_installed(frame, app_module) for frame in frames)


def _is_pool_loop(frame: FrameType) -> bool:
    return (frame.f_globals.get("__name__"), frame.f_code.co_name) == _POOL_LOOP
