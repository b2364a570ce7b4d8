"""The Flask application of `celery_web`: it fetches results, and opens files and sockets."""

import gc
import os
import socket
import tempfile

from flask import Flask

from benchmarks.celery.celery_tasks import app as celery
from benchmarks.celery.celery_tasks import noop

PATIENCE_S = 120


def fetch(number: int) -> dict[str, int]:
    """Run a task. Return its result, and the bytes that a file and two sockets got meanwhile."""
    left, right = socket.socketpair()
    with left, right, tempfile.TemporaryFile() as file:
        result = celery.AsyncResult(noop.delay(number).id).get(timeout=PATIENCE_S)
        for end in (left, right):
            end.shutdown(socket.SHUT_WR)
        foreign_bytes = os.fstat(file.fileno()).st_size + len(left.recv(64) + right.recv(64))
    return {"result": result, "foreign_bytes": foreign_bytes}


def descriptors() -> dict[str, int]:
    """Count the open descriptors, with all connections of Celery's pool open."""
    producers = [celery.producer_pool.acquire(block=True) for _ in range(celery.pool.limit)]
    for producer in producers:
        noop.apply_async((0,), producer=producer).get(timeout=PATIENCE_S)
        producer.release()
    gc.collect()
    return {"open": len(os.listdir("/proc/self/fd"))}


site = Flask(__name__)
site.add_url_rule("/fetch/<int:number>", view_func=fetch)
site.add_url_rule("/descriptors", view_func=descriptors)
