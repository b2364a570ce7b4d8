"""Writes a file so that readers, also after a crash, see either the old or the new content."""

import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from coord.process.directory_sync import sync_directory_at
from coord.process.file_sync import sync_file


@contextmanager
def atomic_file(
    path: Path, mode: int = 0o666, draft: Path | None = None, *, is_strict: bool = False
) -> Iterator[BinaryIO]:
    """Open a draft that durably replaces `path` at the end of the block, unless that raises.

    Args:
        path: the file to create or replace.
        mode: its permissions, without those of the umask. The draft has them from the beginning.
        draft: the temporary name, which must be free. By default, it is random.
        is_strict: see `sync_directory`.

    Raises:
        OSError: `path` is unchanged, unless only the sync of its folder has failed.
    """
    draft = draft or path.with_name(f"{path.name}.{secrets.token_hex(4)}")
    try:
        with open(draft, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            yield file
            file.flush()
            sync_file(file.fileno())
        draft.replace(path)
    except OSError as error:
        if error.filename != str(draft):
            raise
        raise OSError(error.errno, error.strerror, str(path)) from error
    finally:
        draft.unlink(missing_ok=True)
    if os.name == "posix":
        sync_directory_at(path.parent, is_strict=is_strict)


@contextmanager
def replacing(path: Path, mode: int | None = None, draft: Path | None = None) -> Iterator[BinaryIO]:
    """Like a strict `atomic_file`, but a file that is replaced keeps its permissions.

    A new file gets exactly `mode`, or else the permissions that the umask allows.
    """
    with suppress(FileNotFoundError):
        mode = path.stat().st_mode & 0o777
    # Private at first, because whoever opens the draft keeps access after a chmod.
    with atomic_file(path, 0o666 if mode is None else 0o600, draft, is_strict=True) as file:
        if mode is not None:
            with suppress(OSError):  # some file systems have no modes
                Path(file.name).chmod(mode)
        yield file
