"""The file or folder into which a follower writes the result of a build.

The target, `into`, is replaced atomically and keeps its permissions.

- A folder is replaced as a whole. A file replaces a folder only if that folder is a version of this
  build.
- A symbolic link is itself replaced.
- In a mounted volume, the result is written to `current`.
- A folder of a container image, or on NFS, is missing for a moment while it is replaced. The path
  that `load` gets is not affected.
"""

import os
import re
import stat
import tempfile
from contextlib import suppress
from os import PathLike
from pathlib import Path

from coord.errors import Misuse

IN_VOLUME = "current"


def checked_target(into: str | PathLike[str]) -> Path:
    """Return the path that each version replaces: `into`, or a name in it if it is a mount point.

    Raises:
        Misuse: it can never be replaced.
        OSError: nothing can be created beside it.
    """
    path = Path(into)
    is_folder = path.is_dir() and not path.is_symlink()
    if is_folder and Path.cwd().is_relative_to(path.resolve()):
        detail = (
            f"into {path} contains the current folder, and would be replaced as a whole; choose a "
            "separate folder"
        )
        raise Misuse(detail)
    if _is_mount_point(path):
        if not is_folder:
            detail = f"into {path} is a mounted file, which cannot be replaced; mount its folder"
            raise Misuse(detail)
        path /= IN_VOLUME
    try:
        tempfile.TemporaryFile(dir=os.path.dirname(os.path.abspath(path))).close()
    except OSError as error:
        detail = f"{error.strerror} (the parent folder of into must exist and be writable)"
        raise OSError(error.errno, detail, str(path)) from error
    return path


def has_content(path: Path) -> bool:
    """Tell whether a target has something in it, as after an earlier run of the program."""
    return any(path.iterdir()) if path.is_dir() else path.is_file() and path.stat().st_size > 0


def draft_of(path: Path) -> Path:
    """Return where the next content of a target is prepared."""
    return path.with_name(f".{path.name}.draft")


def mode_of(path: Path, is_folder: bool) -> int | None:
    """Return the permissions that a file or folder keeps when it replaces `path`, if any."""
    with suppress(FileNotFoundError):
        mode = path.stat().st_mode
        if stat.S_ISDIR(mode) == is_folder:
            return stat.S_IMODE(mode) | stat.S_IRWXU if is_folder else mode & 0o777
    return None


def _is_mount_point(path: Path) -> bool:
    if path.is_symlink():
        return False
    with suppress(OSError):  # `ismount` misses a bind mount within one file system of Linux
        mounts = Path("/proc/self/mountinfo").read_bytes().splitlines()
        return bytes(path.resolve()) in (_unescaped(line.split(b" ")[4]) for line in mounts)
    return os.path.ismount(path)


def _unescaped(field: bytes) -> bytes:
    return re.sub(rb"\\([0-7]{3})", lambda match: bytes([int(match[1], 8)]), field)
