"""Jobs whose errors end by themselves, in an application without hooks."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor

from coord.workers import App, Context, Retry

app = App()
pool = ThreadPoolExecutor(1)
calls = {}


def count_call(path: str) -> int:
    with open(path, "a") as file:
        file.write(".")
        return file.tell()


@app.job
def pid() -> int:
    return os.getpid()


@app.job
def report(ctx: Context, failures: int) -> int:
    if ctx.attempt <= failures:
        raise ValueError("the provider has answered 502")
    return os.getpid()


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
