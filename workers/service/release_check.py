"""Decides whether a reload has reached the current release, or may have loaded an old one again.

A deployment often switches a link, such as /srv/app, to a new folder. A process knows its working
directory only without links, so a worker can follow that link only if PWD names it. PWD may also
hide the link: a shell script that is started without PWD sets it to the path without links.
"""

import os
from collections.abc import Callable
from contextlib import suppress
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

    def __init__(self, get_code: Callable[[], LoadedCode], path: str | None) -> None:
        """Start from the code that runs now; `path` is PWD, if that names this folder."""
        self._get_code = get_code
        self._knows_path = path is not None
        self._first_folder = _find_working_directory()
        follows_link = path is not None and Path(path) != self._first_folder
        self._unfollowed_links = {} if follows_link else _find_links_to(self._first_folder)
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
        elif moved := self._describe_moved_link():
            problem = (
                f"it has imported the application from {folder} again, although {moved}. Set the "
                "environment variable PWD to the path of its working directory through that link, "
                "and restart the worker"
            )
        elif is_unchanged and not (self._knows_path or is_folder_confirmed):
            problem = (
                f"it has restarted its children with unchanged code from {folder}, and cannot tell "
                "whether a link now leads to a newer release. Set the environment variable PWD to "
                "the path of its working directory, and restart the worker"
            )
        remark = "; no imported file there has changed" if is_unchanged else ""
        return Reloaded(f"{folder}{remark}", problem)

    def _describe_moved_link(self) -> str:
        """Describe a link that led to the worker's folder at its start, but now leads elsewhere."""
        for link, first_target in self._unfollowed_links.items():
            with suppress(OSError):  # a link that was removed leads to no other release
                if (target := link.resolve(strict=True)) != first_target:
                    return f"the link {link} now leads to {target}"
        return ""


def _find_links_to(folder: Path) -> dict[Path, Path]:
    """Return the links in the parents of a folder that lead to it or above it, with their targets.

    No link is followed, because an unrelated one may lead to a file server that does not answer.
    """
    links = {}
    for parent in folder.parents:
        with suppress(OSError), os.scandir(parent) as entries:  # the worker may lack permission
            for entry in filter(os.DirEntry.is_symlink, entries):
                target = Path(os.path.normpath(parent / os.readlink(entry)))
                if folder.is_relative_to(target):
                    links[Path(entry)] = target
    return links


def _find_working_directory() -> Path:
    try:
        return Path.cwd()
    except FileNotFoundError:  # it was deleted, so no code is imported from it
        return Path(os.devnull)
