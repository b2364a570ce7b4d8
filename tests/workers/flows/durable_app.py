"""Durable functions for real child processes; their effects are lines of a file."""

import asyncio
import os
import signal
import sys
import threading
from pathlib import Path

from coord.workers import App, AsyncFlow, Backoff, Flow

app = App()
AT_ONCE = Backoff(base_ms=0)


def note(path: Path, name: str) -> int:
    """Append a line; return how often it is there."""
    with path.open("a") as file:
        file.write(f"{name}\n")
    sys.stdout.write(f"ran {name}\n")
    return path.read_text().split().count(name)


def die_once(path: Path) -> bytes:
    if note(path, "die") == 1:
        os._exit(9)
    return bytes(900_000)  # more than a pipe holds


def hang_once(path: Path) -> None:
    if note(path, "hang") == 1:
        threading.Event().wait()


@app.job(backoff=AT_ONCE, max_attempts=2)
def plain(flow: Flow, path: Path) -> int:
    sys.stdout.write("body\n")
    flow.step(note, path, "first")
    data = flow.step(die_once, path)
    flow.options(hard_limit=0.2, max_attempts=100).step(hang_once, path)
    flow.step(note, path, flow.wait("word", str))
    return len(data)


@app.job(backoff=AT_ONCE, max_attempts=2)
async def awaited(flow: AsyncFlow, path: Path) -> int:
    sys.stdout.write("body\n")
    await flow.step(note, path, "first")
    data = await flow.step(die_once, path)
    await flow.options(hard_limit=0.2, max_attempts=100).step(hang_once, path)
    await flow.step(note, path, await flow.wait("word", str))
    return len(data)


def print_ticket(path: Path) -> None:
    note(path, "printed")
    os.kill(os.getpid(), signal.SIGKILL)


@app.job(undo_for=[ChildProcessError])
def crashing(flow: Flow, path: Path) -> None:
    flow.undo(note, path, "refunded")
    flow.options(max_attempts=2).step(print_ticket, path)


@app.job
def crashing_in_body(flow: Flow, path: Path) -> None:
    flow.undo(note, path, "refunded")
    flow.step(note, path, "charged")
    flow.sleep(ms=1)
    if "mended" not in path.read_text():
        os._exit(9)
    flow.step(note, path, "shipped")


both_running = asyncio.Barrier(2)


async def print_together(path: Path) -> None:
    has_crashed = await asyncio.to_thread(path.exists)  # from then on, they run apart
    if has_crashed or await both_running.wait() == 0:
        await asyncio.to_thread(print_ticket, path)
    await asyncio.Future()


@app.job
async def crashing_together(flow: AsyncFlow, path: Path, order: int) -> None:
    flow.undo(note, path, f"refunded-{order}")
    await flow.options(max_attempts=1).step(print_together, path)


def copy_pages(flow: Flow, path: Path) -> None:
    """Crash after the first page, and hang after the second."""
    for page in range(flow.position or 0, 3):
        note(path, f"page{page}")
        flow.checkpoint(page + 1)
        if page == 0:
            os._exit(9)
        if page == 1:
            threading.Event().wait()


@app.job(backoff=AT_ONCE, max_attempts=2)
def copying(flow: Flow, path: Path) -> None:
    flow.options(hard_limit=1).step(copy_pages, flow, path)
