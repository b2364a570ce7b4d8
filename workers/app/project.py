"""Tells the projects on one machine apart, which would share jobs through the embedded store.

The default space of that store belongs to the first project that uses it, for as long as that
project's folder exists. Projects that name a space have chosen what they share.

To identify a project, coord searches upwards from the file that creates the `App` for a folder
containing `.git`, `pyproject.toml`, `manage.py` or setup.py. If there is none, it uses the folder
that contains the module or its package. The file `project-path` in the store's folder names the
project that owns the default space.
"""

import os
import sys
from pathlib import Path
from types import FrameType

from coord.errors import Misuse
from coord.workers.jobs.keys import SPACE_DEFAULT
lazy from coord.client.config.embedded import place_of
lazy from coord.client.config.embedded_folder import OWNER_FILE, read_owner, write_owner

_ROOT_MARKS = (".git", "pyproject.toml", "setup.py", "manage.py")
_PYTHON_FOLDERS = ("lib", "lib64", "bin", "Lib", "Scripts")


def find_calling_file() -> str:
    """Return the nearest file on the call stack outside coord and libraries, or ""."""
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        file = frame.f_globals.get("__file__")
        is_coord = str(frame.f_globals.get("__package__")).partition(".")[0] == "coord"
        if isinstance(file, str) and not is_coord and not _is_installed(file):
            return os.path.abspath(file)
        frame = frame.f_back
    return ""


def find_calling_modules() -> list[str]:
    """Return the non-coord modules on the call stack, up to the first module-level frame."""
    frame: FrameType | None = sys._getframe()
    modules = []
    while frame is not None:
        name = str(frame.f_globals.get("__name__"))
        is_top = frame.f_code.co_name == "<module>"
        if is_top or not name.startswith("coord."):
            modules.append(name)
        frame = None if is_top else frame.f_back
    return modules or [""]


def _is_installed(file: str) -> bool:
    # Not the whole prefix: with the system's Python, that contains /usr/src/app.
    python_folders = tuple(
        os.path.join(prefix, folder, "")
        for prefix in (sys.prefix, sys.base_prefix)
        for folder in _PYTHON_FOLDERS
    )
    return file.startswith(python_folders) or "site-packages" in file or "dist-packages" in file


def find_project_root(file: str) -> Path:
    """Return the root folder of the project with this file; for "", with the current folder."""
    folder = Path(file).resolve().parent if file else Path.cwd()
    for candidate in (folder, *folder.parents):
        if candidate == Path(os.path.expanduser("~")):  # often a repository of settings
            break
        if any((candidate / mark).exists() for mark in _ROOT_MARKS):
            return candidate
    outside_packages = (
        candidate
        for candidate in (folder, *folder.parents)
        if not (candidate / "__init__.py").exists()
    )
    return next(outside_packages, folder)


def claim_space(space: bytes, file: str, *, may_share: bool = False) -> str:
    """Claim the embedded store's default space for the project that contains `file`.

    Returns:
        A warning if another project owns the space, and sharing is allowed; otherwise "". It is
        allowed with `may_share` or COORD_HOME, because each release may have a folder of its own.

    Raises:
        Misuse: another project owns the space and sharing is not allowed, or the folder of the
            embedded store cannot be used.
    """
    if space != SPACE_DEFAULT:
        return ""
    home = place_of(os.environ).home
    project = find_project_root(file)
    if read_owner(home) is None:
        write_owner(home, project)
    if (owner := read_owner(home)) in (None, project):
        return ""
    conflict = (
        f"the project in {project} shares its jobs with the project in {owner}, because both use"
        " the default space of the embedded store: each project's workers run the other project's"
        ' jobs. Give this project its own space, as in App(space="myproject/"), or set'
        " COORD_HOME. If the other project no longer uses that space, delete the file"
        f" {home / OWNER_FILE}"
    )
    if not (may_share or os.environ.get("COORD_HOME")):
        raise Misuse(conflict)
    return conflict
