"""A search service whose instances share one index, which indexer.py builds for all of them.

    export DOCUMENTS=../../docs BLOBS=/tmp/search/blobs
    mkdir -p $BLOBS && touch $BLOBS/coord-values
    DRAFT=/tmp/search/builder.db python indexer.py &
    INDEX=/tmp/search/1.db uvicorn --port 8001 search:app &
    INDEX=/tmp/search/2.db gunicorn --preload -k asgi -w 2 -b 127.0.0.1:8002 search:app &

    curl '127.0.0.1:8001/search?words=lease+restore'
    curl -X POST 127.0.0.1:8001/rebuild && curl 127.0.0.1:8002/progress
    curl -X POST '127.0.0.1:8002/roll-back?version=2'

All see the folder BLOBS; each instance has an INDEX of its own. It needs fastapi, and uvicorn or
gunicorn. The guide is docs/recipes/build.md.
"""

import asyncio
import os
import sqlite3
import threading
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

from fastapi import Depends, FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse

import coord
from coord.errors import CoordError, Refused
from coord.recipes import BlobStore, Contended, blocking

PREFIX = "search/index/"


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


# Neither view waits for the cluster, so an instance also starts during an outage. With --preload,
# this runs in gunicorn's master, and each worker goes on from what the master has at the fork.
client = coord.connect()
build = blocking.Build(client, PREFIX, blobs=BlobStore(os.environ["BLOBS"]))
opened = ExitStack()
index = opened.enter_context(build.follow(into=os.environ["INDEX"], load=Searcher))
board = opened.enter_context(blocking.Board(client, f"{PREFIX}progress/").patient())


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Notice the first version in each worker, and close the views at a stop."""
    app.state.first = asyncio.create_task(asyncio.to_thread(index.wait))
    yield
    app.state.first.cancel()
    await asyncio.to_thread(opened.close)


app = FastAPI(lifespan=lifespan)


async def first_version() -> None:
    """Wait a little for it: another worker may have had it sooner, and reported all as ready."""
    if not app.state.first.done():
        await asyncio.wait([app.state.first], timeout=20)


@app.get("/search", dependencies=[Depends(first_version)])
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
    return JSONResponse(state | {"process": os.getpid()}, 200 if current else 503)


@app.get("/progress")
def progress() -> dict[str, object]:
    """Show how far the running build is, on whichever builder it runs."""
    return {task: dict(state) for task, state in board.tasks.items()}


@app.post("/rebuild", status_code=202)
def rebuild() -> None:
    """Ask for a new version."""
    build.rebuild()


@app.post("/roll-back", status_code=202)
def roll_back(version: int) -> None:
    """Withdraw a version, and return to the one before it. A repeated request changes nothing."""
    build.roll_back(version=version)


@app.exception_handler(CoordError)
def not_now(request: Request, error: Exception) -> JSONResponse:
    """Tell the caller why the cluster has not done it."""
    is_conflict = isinstance(error, Refused | Contended)
    return JSONResponse({"error": str(error)}, 409 if is_conflict else 503)
