"""Tells installed libraries from the application's code, wherever they were installed."""

from types import FrameType

from coord.process.installed_files import is_installed_file
from coord.workers.flows.source import is_library


def is_installed(frame: FrameType, app_module: str) -> bool:
    """Return whether a frame runs library code. The application's own package never counts."""
    if is_library(frame, app_module):
        return True
    package = str(frame.f_globals.get("__name__")).partition(".")[0]
    return package != app_module.partition(".")[0] and is_installed_file(frame.f_code.co_filename)
