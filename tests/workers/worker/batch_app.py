"""Batch functions for workers with real children: one of each kind, and some that misbehave."""

import asyncio
import os
import signal
import sys
import threading
from dataclasses import dataclass

from coord.workers import App, Context

app = App()
unbatched, without = App(), App()
HOUR_MS = 3_600_000
LONG_S = 120


@dataclass
class Row:
    ctx: Context
    n: int = 0
    way: str = ""


def _begin(ctx: Context, rows: list[Row]) -> None:
    sys.stdout.write(f"{len(rows)} rows\n")
    if any(row.way == "crash" for row in rows):
        os.kill(os.getpid(), signal.SIGKILL)
    for row in rows:
        row.ctx.checkpoint(row.n)
    ctx.progress(0, len(rows), "running")


def _outcomes(rows: list[Row]) -> list[int | Exception]:
    return [ValueError("off") if row.ctx.cancelled else len(rows) for row in rows]


def blocking(ctx: Context, rows: list[Row]) -> list[int | Exception]:
    _begin(ctx, rows)
    for row in rows:
        if row.way == "deaf" or (row.way == "once" and row.ctx.attempt == 1):
            threading.Event().wait(LONG_S)
        elif row.way == "hang":
            row.ctx.cancelled.wait(LONG_S)
    return _outcomes(rows)


async def awaited(ctx: Context, rows: list[Row]) -> list[int | Exception]:
    _begin(ctx, rows)
    for row in rows:
        if row.way == "deaf":
            await asyncio.Event().wait()
        elif row.way == "hang":
            await asyncio.to_thread(row.ctx.cancelled.wait, LONG_S)
    return _outcomes(rows)


app.batch(Row, size=3, wait=HOUR_MS / 1000, name="child")(blocking)
app.batch(Row, size=3, wait=HOUR_MS / 1000, name="thread", run_in="thread")(blocking)
app.batch(Row, size=3, wait=HOUR_MS / 1000, name="loop")(awaited)
app.batch(Row, size=100, wait=HOUR_MS / 1000, name="hundred", queue="rows")(blocking)
app.batch(Row, size=10_000, wait=HOUR_MS / 1000, name="most", queue="most")(blocking)
app.batch(Row, size=100, wait=0.3, name="soon")(blocking)


@app.job
def plain() -> int:
    return 0


@unbatched.job(name="child")
def single(n: int = 0, way: str = "") -> int:
    return 1


without.job(plain.function)
