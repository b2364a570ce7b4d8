"""The builder of the search service's index; see search.py. Of several, one is elected.

It is a program of its own, so that a computation that runs out of memory kills no server. Run it
under a supervisor that restarts it.
"""

import os
import signal
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

import coord
from coord.recipes import BlobStore, blocking

DOCUMENTS, DRAFT = Path(os.environ["DOCUMENTS"]), Path(os.environ["DRAFT"])
PREFIX = "search/index/"


def compute(leadership: blocking.Leadership) -> Path:
    """Index all documents with SQLite's FTS5, and report how far that is."""
    DRAFT.unlink(missing_ok=True)
    paths = sorted(DOCUMENTS.rglob("*.md"))
    with (
        blocking.Reporter(client, None, f"{PREFIX}progress/", by=DRAFT.stem) as reporter,
        closing(sqlite3.connect(DRAFT)) as database,
    ):
        database.execute("PRAGMA journal_mode=OFF")  # a half-built file is never used
        database.execute("CREATE VIRTUAL TABLE documents USING fts5(name, text)")
        for done, path in enumerate(paths):
            if leadership.has_ended():
                break  # another builder computes now, and this result is dropped
            name = str(path.relative_to(DOCUMENTS))
            reporter.report("index", done, len(paths), name)
            text = path.read_text(encoding="utf-8", errors="replace")
            database.execute("INSERT INTO documents VALUES (?, ?)", (name, text))
        database.commit()
    return DRAFT


# Leaving the block hands a running build over at once, and does not count as a crash.
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with coord.connect() as client:
    build = blocking.Build(client, PREFIX, blobs=BlobStore(os.environ["BLOBS"]))
    # With `into`, its own copy is a file, and takes no memory.
    with build.follow(compute, DRAFT.stem, into=DRAFT.with_suffix(".copy")) as view:
        view.until(lambda: False)
