"""The index of the search service, and the job that builds it; see search.py."""

import os
import sqlite3
from contextlib import closing
from datetime import timedelta
from pathlib import Path

from coord.workers import App, Context

app = App()


@app.build(blobs=os.environ["BLOBS"], queue="index", hard_limit=timedelta(minutes=30))
def search_index(ctx: Context, folder: Path) -> Path:
    """Index all documents with SQLite's FTS5."""
    documents = Path(os.environ["DOCUMENTS"])
    paths = sorted(documents.rglob("*.md"))
    if not paths:
        raise FileNotFoundError(f"{documents} has no documents")  # servers keep their version
    with closing(sqlite3.connect(folder / "index.db")) as database:
        database.execute("CREATE VIRTUAL TABLE documents USING fts5(name, text)")
        for done, path in enumerate(paths):
            name = str(path.relative_to(documents))
            ctx.progress(done, len(paths), name)
            text = path.read_text(encoding="utf-8", errors="replace")
            database.execute("INSERT INTO documents VALUES (?, ?)", (name, text))
        database.commit()
    return folder / "index.db"


class Searcher:
    """One version of the index. Its file never changes, so each search can open it again."""

    def __init__(self, path: Path) -> None:
        self._uri = f"{path.as_uri()}?immutable=1"
        self.find("test")  # a file that cannot be searched must not become current

    def find(self, words: str) -> list[str]:
        """Return the names of the ten best documents that contain all the words."""
        quoted = " ".join('"' + word.replace('"', '""') + '"' for word in words.split() or [""])
        query = "SELECT name FROM documents WHERE documents MATCH ? ORDER BY rank LIMIT 10"
        with closing(sqlite3.connect(self._uri, uri=True)) as database:
            return [name for (name,) in database.execute(query, (quoted.replace("\0", " "),))]
