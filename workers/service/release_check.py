"""Decides whether a reload has reached the current release, or may have loaded an old one again.

A deployment often switches a link, such as /srv/app, to a new folder. A process knows its working
directory only without links, so a worker can follow that link only if PWD names it.
"""

import os
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from coord.workers.child_protocol import LoadedCode


class Reloaded(NamedTuple):
    """What a reload has loaded.

    Attributes:
        description: the folder, and a remark if its code has not changed.
        problem: why that may be an old release; "" if it is the current one.
    """

    description: str
    problem: str = ""


class ReleaseCheck:
    """Compares the code after each reload with the code before it."""

    def __init__(self, get_code: Callable[[], LoadedCode], *, knows_path: bool) -> None:
        """Start from the code that runs now; `knows_path` is whether PWD names this folder."""
        self._get_code = get_code
        self._knows_path = knows_path
        self._first_folder = _find_working_directory()
        # Not the code just before a reload: a replaced child may have imported the new code.
        self._last_code = get_code()

    def judge(self, *, is_folder_confirmed: bool) -> Reloaded:
        """Judge a completed reload. A service manager may have confirmed the working directory."""
        code = self._get_code()
        current_folder = _find_working_directory()
        is_unchanged = code == self._last_code
        self._last_code = code
        if not code.folder:
            return Reloaded("the installed packages")
        folder = Path(os.fsdecode(code.folder))
        problem = ""
        if not folder.is_relative_to(current_folder):
            if folder.is_relative_to(self._first_folder):
                problem = (
                    f"it has imported the application from {folder} again, although its working "
                    f"directory is now {current_folder}. Make PYTHONPATH or the virtual "
                    "environment follow the link too, and restart the worker"
                )
        elif is_unchanged and not (self._knows_path or is_folder_confirmed):
            problem = (
                f"it has imported unchanged code from {folder}, and cannot tell whether a link now "
                "leads to a newer release. Set the environment variable PWD to the path of its "
                "working directory, and restart the worker"
            )
        remark = "; no imported file there has changed" if is_unchanged else ""
        return Reloaded(f"{folder}{remark}", problem)


def _find_working_directory() -> Path:
    try:
        return Path.cwd()
    except FileNotFoundError:  # it was deleted, so no code is imported from it
        return Path(os.devnull)
