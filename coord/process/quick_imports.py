"""Imports large modules without garbage collections, which would slow them and find nothing."""

import gc
import importlib
import sys
from types import ModuleType


def import_permanently(name: str) -> ModuleType:
    """Import a module with the collector paused. Later collections skip all existing objects.

    Only for the start of coord's own processes.
    """
    if name in sys.modules or not gc.isenabled():
        return importlib.import_module(name)
    gc.disable()
    try:
        return importlib.import_module(name)
    finally:
        gc.freeze()
        gc.enable()
