"""Lists the modules that a fork has imported, without touching the ones that it has inherited.

Even reading an object changes its reference count, so the fork gets its own copy of that page.
A look at every loaded module would cost each child of a worker 2 MiB.
"""

import sys
from itertools import takewhile

_marker = ""


def skip_loaded_modules() -> None:
    """Omit the modules that are loaded now from later lists. None of them may be a user's."""
    global _marker
    _marker = __name__
    sys.modules[_marker] = sys.modules.pop(_marker)  # moves it behind the others


def list_module_names() -> list[str]:
    """Return the names of the loaded modules, oldest first, except for the skipped ones."""
    # This runs no Python code, so no other thread can change the dictionary meanwhile.
    return list(takewhile(_marker.__ne__, reversed(sys.modules)))[::-1]
