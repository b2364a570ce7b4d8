"""A search service whose servers share one index, which a worker builds with indexer.py.

    export DOCUMENTS=../../docs BLOBS=/tmp/search/blobs
    mkdir -p $BLOBS && touch $BLOBS/coord-values
    coord dev -A indexer &
    coord job submit search_index -A indexer
    INDEX=/tmp/search/1.db ADDRESS=127.0.0.1:8001 gunicorn -w 2 -b 127.0.0.1:8001 search:web &

    curl '127.0.0.1:8001/search?words=lease+restore'
    coord service list search
    coord build show search_index

All workers and servers must share the folder BLOBS, and each server needs its own INDEX. The
example needs flask and gunicorn. The guide is docs/guide/builds.md.
"""

import atexit
import os
from contextlib import ExitStack

from flask import Flask, request
from indexer import Searcher, search_index

import coord
from coord.recipes import Instance, blocking

web = Flask(__name__)
opened = ExitStack()
registry = blocking.Registry(coord.connect())
index = opened.enter_context(search_index.follow(into=os.environ["INDEX"], load=Searcher))
atexit.register(opened.close)

# Register only with an index, or callers would be sent to a server that cannot answer. During an
# outage of the cluster, this returns the local copy, and the registration follows later.
index.wait()
opened.enter_context(registry.register("search", Instance(os.environ["ADDRESS"])).patient())


@web.get("/search")
def search() -> dict[str, object]:
    """Search the current version."""
    current = index.wait()
    return {"version": current.version, "found": current.loaded.find(request.args["words"])}


@web.get("/health")
def health() -> dict[str, object]:
    """Report `error` for alerting, but do not fail: a cluster outage sets it on every server."""
    error = index.error
    return {"version": index.wait().version, "error": error and str(error)}
