"""Counts files and terms of the corpus independently: directly and in one process.

It uses no list of files, no batches and no index. It has its own definition of words for plain
ASCII text; for other text, it uses that of the index.
"""

from collections.abc import Iterable
from pathlib import Path

from coord.cli.demo.index.corpus import read_text
from coord.cli.demo.index.decoding import NotText
from coord.cli.demo.index.full_text import IndexSize
from coord.cli.demo.index.keys import Root
from coord.cli.demo.index.words import words_of

_WORD = b"0123456789abcdefghijklmnopqrstuvwxyz_"
_FOLD = bytes(
    byte if byte in _WORD else byte + 32 if ord("A") <= byte <= ord("Z") else ord(" ")
    for byte in range(256)
)
_NOT_OURS = {"site-packages", "dist-packages", "__pycache__"}


def count_directly(roots: Iterable[Root]) -> IndexSize:
    """Read the roots and return the size that an index of them must have."""
    files = 0
    occurrences = 0
    terms: set[bytes] = set()
    for root in roots:
        for path in Path(root.path).rglob(root.pattern):
            if not path.is_file() or _NOT_OURS.intersection(path.relative_to(root.path).parts):
                continue
            try:
                text = read_text(path)
            except NotText:
                continue
            plain = text.encode() if text.isascii() else words_of(text).encode()
            words = plain.translate(_FOLD).split() if text.isascii() else plain.split()
            files += 1
            occurrences += len(words)
            terms.update(words)
    return IndexSize(files, len(terms), occurrences)
