"""Writes files completely or not at all, and computes their digests."""

import hashlib
import os
import shutil
from collections.abc import Callable
from pathlib import Path

from coord.process.atomic_files import atomic_file


def publish_file(target: Path, write: Callable[[Path], object]) -> None:
    """Let `write` fill a temporary file, make that durable, and rename it to `target`.

    Readers see either the old or the new content. If the process is killed meanwhile, `target` is
    unchanged, and a file named `.NAME.PID.tmp` remains beside it.
    """
    aside = target.with_name(f".{target.name}.{os.getpid()}.tmp")
    aside.unlink(missing_ok=True)
    with atomic_file(target, draft=aside):
        write(aside)


def copy_file(source: Path, target: Path) -> None:
    """Copy a file; `target` is written completely or not at all."""
    publish_file(target, lambda aside: shutil.copyfile(source, aside))


def digest_of(path: Path) -> str:
    """Return the SHA-256 of a file, in hexadecimal."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
