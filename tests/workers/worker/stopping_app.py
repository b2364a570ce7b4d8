"""Jobs that are running when their worker stops or dies, and hooks around their processes."""

import asyncio
import contextlib
import ctypes
import multiprocessing
import os
import subprocess
import threading
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

from coord.workers import App, Context, Hooks, WorkerStopping

LONG_S = 120
app = App()


@app.job(restartable=True)
def sleep(ctx: Context) -> object:
    if ctx.position:
        return ctx.position
    try:
        with contextlib.suppress(Exception):
            ctx.progress(0, message="running")
            threading.Event().wait(LONG_S)
    finally:
        ctx.checkpoint({"cleaned": bool(ctx.cancelled)})
    raise ValueError("the interruption was swallowed")


@app.job(restartable=True)
async def sleep_async(ctx: Context) -> object:
    if ctx.position:
        return ctx.position
    try:
        ctx.progress(0, message="running")
        return await asyncio.Event().wait()
    finally:
        await asyncio.to_thread(ctx.checkpoint, {"cleaned": bool(ctx.cancelled)})


@app.job(run_in="thread", restartable=True)
def return_early(ctx: Context) -> object:
    if ctx.position:
        return ctx.position
    ctx.progress(0, message="running")
    ctx.checkpoint({"cleaned": ctx.cancelled.wait(LONG_S)})
    return "half done"


@app.job
def give_way(ctx: Context) -> None:
    ctx.progress(0, message="running")
    ctx.stopping.wait(LONG_S)
    raise WorkerStopping


@app.job(run_in="thread")
def deaf(ctx: Context) -> None:
    ctx.checkpoint(7)
    ctx.progress(0, message="running")
    threading.Event().wait(LONG_S)


def _library_call() -> None:
    threading.Event().wait(LONG_S)


async def _convert() -> None:
    _library_call()


@app.job
async def block() -> None:
    await asyncio.create_task(_convert())


@app.job
async def hold_interpreter() -> None:
    ctypes.PyDLL(None).system(b"sleep %d" % LONG_S)


@app.job
def start_programs(ctx: Context, pids: str, then: str) -> None:
    command = f"sleep {LONG_S} & echo $! >{pids}"  # the shell ends, and leaves an orphan
    subprocess.run(["sh", "-c", command], check=True)
    if then == "fail":
        raise ValueError
    if then == "wait":
        fork = multiprocessing.get_context("fork").Process(target=_library_call)
        fork.start()
        Path(pids).write_text(f"{Path(pids).read_text()} {fork.pid}")
        ctx.progress(0, message="running")
        fork.join()


@app.job
def process() -> int:
    return os.getpid()


def _note(word: str) -> None:
    with (Path(os.environ["NOTES"]) / str(os.getpid())).open("a") as notes:
        notes.write(f"{word} ")


class Model(Hooks):
    @contextlib.contextmanager
    def around_process(self) -> Iterator[None]:
        _note("load")
        yield
        _note("unload")


class Pool(Hooks):
    @contextlib.asynccontextmanager
    async def around_process(self) -> AsyncIterator[None]:
        self.loop = asyncio.get_running_loop()
        _note("open")
        yield
        _note("close")


pool = Pool()
hooked = App(hooks=[Model(), pool])
hooked.job(process)


@hooked.job
async def query() -> bool:
    return pool.loop is asyncio.get_running_loop()
