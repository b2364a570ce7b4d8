"""Lists the modules that a fork has imported, without touching the ones that it has inherited.

Even reading an object changes its reference count, so the fork gets its own copy of that page.
A look at all modules and their lazy imports would cost each child of a worker 3 MiB.
"""

import sys
from itertools import takewhile

_marker = ""
_skipped_lazy_names: set[str] = set()


def skip_loaded_modules() -> None:
    """Omit the present modules and lazy imports from later lists. None may be a user's."""
    global _marker
    _marker = __name__
    sys.modules[_marker] = sys.modules.pop(_marker)  # moves it behind the others
    _skipped_lazy_names.update(sys.lazy_modules)


def list_module_names() -> list[str]:
    """Return the names of the loaded modules, oldest first, except for the skipped ones."""
    # This runs no Python code, so no other thread can change the dictionary meanwhile.
    return list(takewhile(_marker.__ne__, reversed(sys.modules)))[::-1]


def list_lazy_names() -> list[str]:
    """Return the sorted targets of lazy imports, except for the skipped ones."""
    return sorted(sys.lazy_modules - _skipped_lazy_names)
