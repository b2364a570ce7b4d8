"""A search service whose instances share one index, built by whichever of them is elected.

    export DOCUMENTS=../../docs BLOBS=/tmp/search/blobs
    mkdir -p $BLOBS && touch $BLOBS/coord-values
    INDEX=/tmp/search/1.db uvicorn --port 8001 search:app &      # likewise 2 and 3

    curl '127.0.0.1:8001/search?words=lease+restore'
    curl -X POST 127.0.0.1:8001/rebuild && curl 127.0.0.1:8002/progress
    curl -X POST 127.0.0.1:8003/roll-back

All instances see the folders DOCUMENTS and BLOBS; each has an INDEX of its own. It needs fastapi
and uvicorn. The guide is docs/recipes/build.md.
"""

import asyncio
import os
import sqlite3
import threading
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, closing
from pathlib import Path

from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse

import coord
from coord.errors import CoordError, Refused
from coord.recipes import BlobStore, blocking

DOCUMENTS, INDEX = Path(os.environ["DOCUMENTS"]), Path(os.environ["INDEX"])
PROGRESS = "search/progress/"

client = coord.connect()


def compute(leadership: blocking.Leadership) -> Path:
    """Index all documents with SQLite's FTS5, and report how far that is."""
    new = INDEX.with_suffix(".new")
    new.unlink(missing_ok=True)
    paths = sorted(DOCUMENTS.rglob("*.md"))
    with (
        blocking.Reporter(client, None, PROGRESS, by=INDEX.stem) as reporter,
        closing(sqlite3.connect(new)) as database,
    ):
        database.execute("PRAGMA journal_mode=OFF")  # a half-built file is never used
        database.execute("CREATE VIRTUAL TABLE documents USING fts5(name, text)")
        for done, path in enumerate(paths):
            if leadership.has_ended():
                break  # another instance builds now, and this result is dropped
            name = str(path.relative_to(DOCUMENTS))
            reporter.report("index", done, len(paths), name)
            text = path.read_text(encoding="utf-8", errors="replace")
            database.execute("INSERT INTO documents VALUES (?, ?)", (name, text))
        database.commit()
    return new


class Searcher:
    """One version of the index. It keeps its file open, because the path gets the next version."""

    def __init__(self, path: Path) -> None:
        uri = f"{path.as_uri()}?immutable=1"
        self._database = sqlite3.connect(uri, uri=True, check_same_thread=False)
        self._turn = threading.Lock()
        self.find("test")  # a file that cannot be searched must not become current

    def find(self, words: str) -> list[str]:
        """Return the names of the ten best documents that have all words."""
        quoted = " ".join('"' + word.replace('"', '""') + '"' for word in words.split() or [""])
        query = "SELECT name FROM documents WHERE documents MATCH ? ORDER BY rank LIMIT 10"
        with self._turn:
            return [name for (name,) in self._database.execute(query, (quoted.replace("\0", " "),))]


# Neither view waits for the cluster, so an instance also starts during an outage.
build = blocking.Build(client, "search/index/", blobs=BlobStore(os.environ["BLOBS"]))
opened = ExitStack()
index = opened.enter_context(build.follow(compute, INDEX.stem, into=INDEX, load=Searcher))
board = opened.enter_context(blocking.Board(client, PROGRESS).patient())


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Give up a running build at a stop, so that another instance takes over at once."""
    yield
    await asyncio.to_thread(opened.close)


app = FastAPI(lifespan=lifespan)


@app.get("/search")
def search(words: str) -> dict[str, object]:
    """Search the current version."""
    if (current := index.current) is None:
        raise HTTPException(503, str(index.error))
    return {"version": current.version, "found": current.loaded.find(words)}


@app.get("/ready")
def ready() -> JSONResponse:
    """Fail only without an index. `error` is for alerts: in an outage, all instances have one."""
    current, error = index.current, index.error
    state = {"version": current and current.version, "error": error and str(error)}
    return JSONResponse(state, 200 if current else 503)


@app.get("/progress")
def progress() -> dict[str, object]:
    """Show how far the running build is, on whichever instance it runs."""
    return {task: dict(state) for task, state in board.tasks.items()}


@app.post("/rebuild", status_code=202)
def rebuild() -> None:
    """Ask for a new version."""
    build.rebuild()


@app.post("/roll-back", status_code=202)
def roll_back() -> None:
    """Return to the previous version."""
    build.roll_back()


@app.exception_handler(CoordError)
def not_now(request: Request, error: Exception) -> JSONResponse:
    """Tell the caller why the cluster has not done it."""
    return JSONResponse({"error": str(error)}, 409 if isinstance(error, Refused) else 503)
