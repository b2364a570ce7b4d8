"""The full-text index, built from all partials.

It is an SQLite database with an FTS5 table of words, the paths and texts of the files, and a list
of the files left out. Files are added in the order of their batches, so the same corpus always
gives the same index.
"""

import itertools
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from attrs import frozen

from coord.demo.corpus import Reason
from coord.demo.partials import LeftOut, ParsedFile, read_partial

# `words_of` has already handled the different scripts; this tokenizer only splits at spaces.
_SCHEMA = """
PRAGMA journal_mode = OFF;
PRAGMA synchronous = OFF;
CREATE TABLE files (id INTEGER PRIMARY KEY, path TEXT NOT NULL, occurrences INT NOT NULL);
CREATE TABLE texts (id INTEGER PRIMARY KEY, body BLOB NOT NULL);
CREATE TABLE left_out (path TEXT NOT NULL, reason TEXT NOT NULL, detail TEXT NOT NULL);
CREATE VIRTUAL TABLE terms USING fts5 (body, content='', tokenize="ascii tokenchars '_'");
CREATE VIRTUAL TABLE vocabulary USING fts5vocab (terms, 'row');
"""


@frozen
class IndexSize:
    """The size of an index: files, different terms, and occurrences of all terms."""

    files: int
    terms: int
    occurrences: int


def has_full_text() -> bool:
    """Whether this Python's sqlite3 has FTS5, as all common builds do."""
    with closing(sqlite3.connect(":memory:")) as database:
        try:
            database.execute("CREATE VIRTUAL TABLE terms USING fts5 (body)")
        except sqlite3.OperationalError:
            return False
    return True


def build_index(path: Path, partials: list[Path], on_partial: Callable[[int], None]) -> None:
    """Build an index from partials in the given order; call `on_partial` with the number added."""
    with closing(sqlite3.connect(path)) as index, index:
        index.executescript(_SCHEMA)
        numbers = itertools.count(1)
        for place, partial in enumerate(partials, start=1):
            parsed = read_partial(partial)
            for file in parsed.files:
                _add(index, next(numbers), file)
            index.executemany(
                "INSERT INTO left_out VALUES (?, ?, ?)",
                [(file.path, file.reason, file.detail) for file in parsed.left_out],
            )
            on_partial(place)


def _add(index: sqlite3.Connection, number: int, file: ParsedFile) -> None:
    occurrences = file.words.count(" ") + 1 if file.words else 0
    index.execute("INSERT INTO files VALUES (?, ?, ?)", (number, file.path, occurrences))
    index.execute("INSERT INTO texts VALUES (?, ?)", (number, file.text))
    index.execute("INSERT INTO terms (rowid, body) VALUES (?, ?)", (number, file.words))


def index_size(path: Path) -> IndexSize:
    """Return the size of an index."""
    with closing(open_index(path)) as index:
        (files,) = index.execute("SELECT count(*) FROM files").fetchone()
        terms, occurrences = index.execute(
            "SELECT count(*), coalesce(sum(cnt), 0) FROM vocabulary"
        ).fetchone()
    return IndexSize(files, terms, occurrences)


def term_counts(path: Path) -> dict[bytes, tuple[int, int]]:
    """Return the number of files and of occurrences of each term in an index."""
    with closing(open_index(path)) as index:
        index.text_factory = bytes
        rows = index.execute("SELECT term, doc, cnt FROM vocabulary")
        return {term: (files, occurrences) for term, files, occurrences in rows}


def left_out(path: Path) -> list[LeftOut]:
    """Return the files left out of an index, with the reasons, in order."""
    with closing(open_index(path)) as index:
        rows = index.execute("SELECT path, reason, detail FROM left_out ORDER BY rowid").fetchall()
    return [LeftOut(file, Reason(reason), detail) for file, reason, detail in rows]


def open_index(path: Path) -> sqlite3.Connection:
    """Open an index for reading; the caller must close it."""
    return sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro", uri=True)
