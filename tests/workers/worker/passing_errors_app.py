"""Jobs whose errors end by themselves, in an application without hooks."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from coord.workers import App, Context, Retry, Snooze, process_index

app = App()
pool = ThreadPoolExecutor(1)
calls = {}

if (broken := os.environ.get("BROKEN_IF")) and Path(broken).exists():
    raise ImportError("a package is missing")


def count_call(path: str) -> int:
    with open(path, "a") as file:
        file.write(".")
        return file.tell()


@app.job
def pid() -> int:
    return os.getpid()


@app.job
def report(ctx: Context, failures: int, leave: str = "", uses_index: bool = False) -> int:
    if uses_index:
        process_index()
    if ctx.attempt <= failures:
        raise ValueError("the provider has answered 502")
    if leave:
        os.mkfifo(leave)
        ctx.progress(0, message="running")
        Path(leave).read_text()
    return os.getpid()


@app.job
def convert(counter: str) -> bool:
    """Fail twice, start something, snooze, and return whether that is still there."""
    call_number = count_call(counter)
    if call_number <= 2:
        raise ValueError("the provider has answered 502")
    if call_number == 3:
        calls[counter] = None
        raise Snooze(after=0)
    return counter in calls


def download(counter: str) -> None:
    if count_call(counter) == 1:
        threading.Event().wait(600)


@app.job
def fetch(ctx: Context, counter: str) -> None:
    if ctx.id not in calls:
        calls[ctx.id] = pool.submit(download, counter)
    try:
        calls[ctx.id].result(timeout=0.2)
    except TimeoutError:
        raise Retry(after=0.2) from None
