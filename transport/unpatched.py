"""What gevent has replaced in the standard library, or taken away from it.

Its replacements work only in a thread that runs its hub. The transport and the client run in
the thread of an event loop, so they need the originals.
"""

import _thread
import sys
import threading
from collections.abc import Callable
from types import ModuleType
from typing import Any


def unpatched(module: ModuleType, name: str) -> Any:
    """Return an attribute of a module as Python has it; None if this system lacks it."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey is not None and monkey.is_object_patched(module.__name__, name):
        return monkey.get_original(module.__name__, name)
    return getattr(module, name, None)


def start_daemon(run: Callable[[], None], name: str) -> None:
    """Call a function in a real daemon thread; RuntimeError if the system has no more."""
    if (start := unpatched(_thread, "start_new_thread")) is _thread.start_new_thread:
        threading.Thread(target=run, name=name, daemon=True).start()
    else:
        start(run, ())
