"""Keeps a worker from running its function for a call of another module's that has the same name.

A job is known by the name of its function, so that this can move to another module while jobs
wait. A call therefore only notes its module in a header. If that is not the worker's, the source
tells which of the two has happened: a name from the store is never imported.
"""

import functools
import logging
import re
import sys
from pathlib import Path

from coord.workers.app.context import LOGGER


@functools.lru_cache(maxsize=1024)
def namesake_fault(name: str, called: str, own: str) -> str:
    """Return why a call of `called.name` must not run `own.name`; else warn once and return ""."""
    # An imported module has declared no other function of this name, or that was refused.
    if called not in sys.modules and _defines(called, name):
        return (
            f"this is a call of {called}.{name}, and the worker has only {own}.{name}; give one of "
            "them another name with @app.job(name=...), and include both modules in the App"
        )
    text = (
        "a call of %s.%s runs %s.%s, assuming that the function has moved; if these are "
        "different functions, give one of them another name"
    )
    logging.getLogger(LOGGER).warning(text, called, name, own, name)
    return ""


def _defines(module: str, function: str) -> bool:
    parts = module.split(".")
    if not all(part.isidentifier() for part in parts):
        return False
    definition = re.compile(rf"^\s*(async )?def {re.escape(function)}\b".encode(), re.MULTILINE)
    for place in (Path(folder, *parts) for folder in sys.path):
        for file in (place.with_suffix(".py"), place / "__init__.py"):
            if file.is_file():
                return definition.search(file.read_bytes()) is not None
    return False
