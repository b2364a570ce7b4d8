"""Searches a finished index for files and lines."""

import sqlite3
import zlib
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from attrs import frozen

from coord.demo.full_text import open_index
from coord.demo.words import phrases_of, words_of

SHOWN_CHARS = 160  # maximum length of a shown line


class NoIndex(Exception):
    """There is no index; the message says what was found instead."""


@frozen
class Hit:
    """A search result.

    Attributes:
        path: the path of the file, relative to the indexed folder.
        score: a greater score is a better match.
        line: the number of the best matching line, from 1; 0 if unknown.
        text: this line, or a part of it.
    """

    path: str
    score: float
    line: int = 0
    text: str = ""


def newest_index(place: Path) -> Path:
    """Return the newest index in the folder of a run; `place` may also be an index itself.

    Raises:
        NoIndex: there is none; the message says why.
    """
    if place.is_file():
        return place
    if not place.is_dir():
        raise NoIndex(f"{place}: no such folder")
    paths = sorted(place.glob("index-*.db"))
    if not paths:
        raise NoIndex(
            f"{place} contains no index; create one with `coord demo index --keep {place}`"
        )
    return paths[-1]


def search(path: Path, query: str, limit: int = 3) -> list[Hit]:
    """Return the files that contain all of `query`, the best match first.

    Files in which the words are adjacent come before those in which they are scattered.

    Args:
        path: the path of the index.
        query: words in any spelling variant; words in quotes must be adjacent.
        limit: maximum number of files.

    Raises:
        NoIndex: the file is not an index, or is damaged.
    """
    phrases = phrases_of(query)
    if not phrases:
        return []
    match = " AND ".join(f'"{phrase}"' for phrase in phrases)
    if len(phrases) > 1:
        match = f'({match}) OR "{" ".join(phrases)}"'
    try:
        with closing(open_index(path)) as index:
            rows = index.execute(
                "SELECT files.id, files.path, -bm25(terms) FROM terms"
                " JOIN files ON files.id = terms.rowid"
                " WHERE terms MATCH ? ORDER BY bm25(terms), files.path LIMIT ?",
                (match, limit),
            ).fetchall()
            return [
                Hit(file, round(score, 3), *_best_line(_text(index, number), phrases))
                for number, file, score in rows
            ]
    except (sqlite3.DatabaseError, zlib.error) as error:
        raise NoIndex(f"{path} is not an index, or is damaged: {error}") from None


def _text(index: sqlite3.Connection, number: int) -> str:
    if not index.execute("SELECT 1 FROM sqlite_master WHERE name = 'texts'").fetchone():
        return ""  # an older index without texts
    (body,) = index.execute("SELECT body FROM texts WHERE id = ?", (number,)).fetchone()
    return zlib.decompress(body).decode() if body else ""


def _best_line(text: str, phrases: list[str]) -> tuple[int, str]:
    """Return the first line with the most phrases, or else with the most words of them."""
    best = (0, 0)
    where = (0, "")
    words = {*phrase.split() for phrase in phrases}
    for number, piece in _pieces(text):
        held = f" {words_of(piece)} "
        has = sum(f" {phrase} " in held for phrase in phrases)
        score = (has, sum(f" {word} " in held for word in words))
        if score > best:
            best = score
            where = (number, piece.strip())
        if has == len(phrases):
            break
    return where


def _pieces(text: str) -> Iterator[tuple[int, str]]:
    """Yield each line with its number; long lines are split into overlapping pieces."""
    for number, line in enumerate(text.split("\n"), start=1):
        for start in range(0, max(1, len(line) - SHOWN_CHARS // 2), SHOWN_CHARS // 2):
            yield number, line[start : start + SHOWN_CHARS]
