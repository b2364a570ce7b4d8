"""The jobs of `fan_outs`. They append what they do to files in the folder COORD_BENCH_FOLDER."""

import functools
import hashlib
import os
import time
from collections.abc import Iterator
from pathlib import Path

from coord.workers import App, Call, Context

app = App()


@functools.cache
def _open_log(name: str) -> int:
    path = Path(os.environ["COORD_BENCH_FOLDER"]) / name
    return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)


def _log(name: str, *words: object) -> None:
    os.write(_open_log(name), " ".join(map(str, words)).encode() + b"\n")


@app.job(queue="mail", result_ttl=0)
def send(ctx: Context, to: int, token: str) -> None:
    """Record the recipient, the job, the worker's run and the time."""
    _log("sent", to, ctx.id, os.environ["COORD_BENCH_WORKER"], time.time())


def _iter_calls(count: int) -> Iterator[Call[None]]:
    for to in range(count):
        if to == count // 2:
            _log("halfway", os.getpid())
        yield send.call(to, hashlib.sha256(b"%d" % to).hexdigest())


@app.job
def spawn(ctx: Context, count: int) -> None:
    """Spawn a job for each recipient."""
    ctx.spawn(_iter_calls(count))


@app.job
def enqueue_many(count: int) -> None:
    """Enqueue the same jobs."""
    app.enqueue_many(_iter_calls(count))


@app.job(queue="other")
def ping() -> None:
    """Do nothing, in another queue."""
