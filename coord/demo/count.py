"""Counts files and terms of the corpus independently: directly and in one process.

It uses no list of files, no batches and no index. It has its own definition of words for plain
ASCII text; for other text, it uses that of the index.
"""

import os
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

from attrs import Factory, define

from coord.demo.corpus import NotText, read_text
from coord.demo.full_text import IndexSize
from coord.demo.keys import Root
from coord.demo.words import words_of

_WORD = b"0123456789abcdefghijklmnopqrstuvwxyz_"
_FOLD = bytes(
    byte if byte in _WORD else byte + 32 if ord("A") <= byte <= ord("Z") else ord(" ")
    for byte in range(256)
)
_NOT_OURS = {"site-packages", "dist-packages", "__pycache__"}
_TERM_BYTES_MAX = 32_768  # FTS5 cuts longer ones


@define
class DirectCount:
    """What an index must contain: its number of files, and the counts of each term."""

    files: int = 0
    _files_with: Counter[bytes] = Factory(Counter)
    _occurrences: Counter[bytes] = Factory(Counter)

    def add(self, root: Root) -> None:
        """Read and count the files of a root."""
        for path in _files(root):
            try:
                text = read_text(path)
            except NotText:
                continue
            plain = text.encode().translate(_FOLD) if text.isascii() else words_of(text).encode()
            words = plain.split()
            terms = set(words)
            if max(map(len, terms), default=0) > _TERM_BYTES_MAX:
                words = [word[:_TERM_BYTES_MAX] for word in words]
                terms = set(words)
            self.files += 1
            self._files_with.update(terms)
            self._occurrences.update(words)

    def size(self) -> IndexSize:
        """Return the size that the index must have."""
        return IndexSize(self.files, len(self._occurrences), self._occurrences.total())

    def terms(self) -> dict[bytes, tuple[int, int]]:
        """Return the number of files and of occurrences of each term."""
        return {term: (self._files_with[term], count) for term, count in self._occurrences.items()}


def count_directly(roots: Iterable[Root]) -> IndexSize:
    """Read the roots and return the size that an index of them must have."""
    count = DirectCount()
    for root in roots:
        count.add(root)
    return count.size()


def _files(root: Root) -> set[Path]:
    # Not `rglob`, which would also search all installed packages.
    paths: set[Path] = set()
    for folder, folders, _ in os.walk(root.path):
        folders[:] = set(folders) - _NOT_OURS
        paths.update(Path(folder).glob(root.pattern))
    ours = (path for path in paths if _NOT_OURS.isdisjoint(path.relative_to(root.path).parts))
    return set(filter(Path.is_file, ours))
