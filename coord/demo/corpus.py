"""The corpus: the text files in some folders, divided into batches."""

import os
import sysconfig
from enum import StrEnum
from pathlib import Path

from click import unstyle

from coord.demo.keys import Batch, Root
from coord.errors import Misuse
from coord.process.text_files import decode_text

LEFT_OUT = frozenset({"site-packages", "dist-packages", "__pycache__"})
FILE_BYTES_MAX = 64 * 1024 * 1024  # a worker needs several times the size of a file in memory


class Reason(StrEnum):
    """Why a file is not in the index."""

    BINARY = "binary"
    UNREADABLE = "unreadable"
    TOO_LARGE = "too large"
    UNKNOWN_ENCODING = "unknown encoding"


class NotText(Exception):
    """A file that is not indexed; `detail` may say more than the reason."""

    def __init__(self, reason: Reason, detail: str = "") -> None:
        super().__init__(reason, detail)
        self.reason = reason
        self.detail = detail


def default_root() -> Root:
    """Return the source files of this Python's standard library."""
    return Root(sysconfig.get_path("stdlib"), "*.py")


def files_of(root: Root) -> list[str]:
    """Return the files of `root` that match its pattern, as sorted relative paths.

    Installed packages and special files, such as pipes, are left out. A folder that cannot be
    listed is returned itself.
    """
    paths: list[str] = []

    def unreadable(error: OSError) -> None:
        paths.append(Path(error.filename).relative_to(root.path).as_posix())

    for folder, folders, names in os.walk(root.path, onerror=unreadable):
        folders[:] = [name for name in folders if name not in LEFT_OUT]
        here = Path(folder).relative_to(root.path)
        files = (here / name for name in names)
        paths += [
            file.as_posix()
            for file in files
            if file.match(root.pattern) and Path(root.path, file).is_file()
        ]
    return sorted(paths)


def read_text(path: Path) -> str:
    """Return the text of a file in UTF-8, UTF-16 or UTF-32, without terminal colours.

    Raises:
        NotText: it is not text, is too large, or cannot be read.
    """
    try:
        if path.stat().st_size > FILE_BYTES_MAX:
            raise NotText(Reason.TOO_LARGE, f"more than {FILE_BYTES_MAX} bytes")
        data = path.read_bytes()
        text = decode_text(data, "the file")
    except Misuse:
        raise NotText(Reason.BINARY if b"\0" in data else Reason.UNKNOWN_ENCODING) from None
    except IsADirectoryError:
        raise NotText(Reason.UNREADABLE, "a folder that cannot be listed") from None
    except OSError as error:
        raise NotText(Reason.UNREADABLE, error.strerror or str(error)) from None
    if "\0" in text:
        raise NotText(Reason.BINARY)
    return unstyle(text)


def has_text(root: Root) -> bool:
    """Whether `root` has any file that would be indexed."""
    for file in files_of(root):
        try:
            read_text(Path(root.path, file))
        except NotText:
            continue
        return True
    return False


def in_batches(build: str, roots: list[Root], batch_bytes: int, batches_max: int) -> list[Batch]:
    """Divide the files of all roots, in order, into batches of about `batch_bytes` each.

    Args:
        build: the build of the batches.
        roots: the folders; each batch has files of one of them.
        batch_bytes: size of a batch in bytes; larger if there would be more than `batches_max`.
        batches_max: approximate maximum number of batches.
    """
    sizes = [
        (root, file, _size(Path(root.path, file))) for root in roots for file in files_of(root)
    ]
    batch_bytes = max(batch_bytes, -(-sum(size for _, _, size in sizes) // batches_max))
    batches: list[Batch] = []
    filled_bytes = 0
    for root, file, size_bytes in sizes:
        if not batches or filled_bytes >= batch_bytes or batches[-1].root != root:
            batches.append(Batch(build, len(batches), root, []))
            filled_bytes = 0
        batches[-1].files.append(file)
        filled_bytes += size_bytes
    return batches


def _size(path: Path) -> int:
    """Return how many bytes of a file will be read; 0 if it no longer exists."""
    try:
        return min(path.stat().st_size, FILE_BYTES_MAX)
    except OSError:
        return 0
