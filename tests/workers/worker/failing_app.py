"""Jobs that fail next to healthy ones. Files in the folder SWITCHES control the process hook."""

import asyncio
import fcntl
import multiprocessing
import os
import threading
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from coord.workers import App, AsyncFlow, Context, Hooks, Retry, replace_process

STEPS = 40
connection_is_lost = threading.Event()
all_steps_run = threading.Barrier(STEPS)

if (folder := os.environ.get("SWITCHES")) and Path(folder, "broken release").exists():
    Path(folder, "refused").touch()
    raise ImportError("a package is missing")


class Database(Hooks):
    @contextmanager
    def around_process(self):
        switches = Path(os.environ["SWITCHES"])
        if (switches / "down").exists():
            (switches / "refused").touch()
            raise RuntimeError((switches / "down").read_text() or "the database is down")
        if (switches / "foreign loop").exists():  # as synchronous Playwright does
            asyncio._set_running_loop(asyncio.new_event_loop())
        with (switches / "device").open("w") as device, TemporaryDirectory(".own", dir=switches):
            if (switches / "exclusive").exists():
                fcntl.flock(device, fcntl.LOCK_EX | fcntl.LOCK_NB)
            (switches / "scratch").touch()
            yield
            (switches / "scratch").unlink(missing_ok=True)
            (switches / f"{os.getpid()}.cleaned").touch()


def query(then: str = "") -> int:
    if connection_is_lost.is_set():
        raise ConnectionResetError
    if then == "disconnect":
        connection_is_lost.set()
    if then == "replace":
        connection_is_lost.set()
        replace_process()
    if then == "retry":
        raise Retry("the connection is closed")
    if then == "reject":
        raise ValueError("bad input")
    return os.getpid()


def call_api() -> bool:
    return Path(os.environ["SWITCHES"], "scratch").exists()


def pid() -> int:
    return os.getpid()


plain = App(hooks=[Database()])
shared = App(hooks=[Database()])
for function in (query, call_api, pid):
    plain.job(function)
    shared.job(run_in="thread")(function)


@plain.job
def run_commands() -> list[int]:
    with multiprocessing.get_context("fork").Pool(1) as pool:
        return pool.map(os.system, ["true", "exit 1"])


@cache
def small_pool(kind: str):
    return {"threads": ThreadPoolExecutor, "processes": ProcessPoolExecutor}[kind](1)


@shared.job
async def leave_call(ctx: Context, kind: str = "threads") -> int:
    if ctx.attempt == 1:
        small_pool(kind).submit(time.sleep, 600)
        raise TimeoutError
    return os.getpid()


def is_first_run() -> bool:
    with Path(os.environ["SWITCHES"], "runs").open("a") as runs:
        runs.write(".")
        return runs.tell() == 1


@shared.job
async def wait_once(ctx: Context) -> int:
    if is_first_run():
        ctx.progress(0, message="running")
        await asyncio.Event().wait()
    return os.getpid()


@shared.job
async def use_pool(kind: str) -> None:
    small_pool(kind).submit(int)


@shared.job(run_in="thread")
def neighbour(ctx: Context) -> None:
    pipe = Path(os.environ["SWITCHES"], "leave")
    os.mkfifo(pipe)
    ctx.progress(0, message="running")
    pipe.read_text()


def meet() -> str:
    all_steps_run.wait(60)
    return threading.current_thread().name


@shared.job
async def agent(flow: AsyncFlow) -> str:
    return await flow.step(meet)
