"""Jobs that leave threads behind; each second attempt tells whether that thread has ended."""

import asyncio
import os
import threading
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from pathlib import Path

from coord.workers import App, AsyncFlow, Context

LONG_S = 120
app = App()
pool, working = ThreadPoolExecutor(2), threading.Event()
kept: list[object] = []


def work(seconds: float) -> None:
    working.set()
    threading.Event().wait(seconds)
    working.clear()


def state() -> list[object]:
    return [working.is_set(), os.getpid()]


def fail() -> None:
    working.wait(5)
    raise ValueError(os.getpid())


@app.job
def submit(ctx: Context, seconds: float) -> object:
    if ctx.attempt == 1:
        pool.submit(work, seconds)
        fail()
    return state()


@app.job
def nest(ctx: Context, seconds: float) -> object:
    if ctx.attempt == 1:
        pool.submit(pool.submit, work, seconds)
        fail()
    return state()


@app.job(run_in="thread")
def start(ctx: Context, seconds: float) -> object:
    if ctx.attempt == 1:
        threading.Thread(target=work, args=(seconds,)).start()
        fail()
    return state()


@app.job
async def wait(ctx: Context, seconds: float) -> object:
    if ctx.attempt == 1:
        await asyncio.to_thread(work, seconds)
    return state()


def work_once(seconds: float, begun: Path) -> object:
    if not begun.exists():  # `flow.attempt` counts only the attempts of a step that were recorded
        begun.touch()
        work(seconds)
    return state()


@app.job
async def step(flow: AsyncFlow, seconds: float, begun: Path) -> object:
    return await flow.step(work_once, seconds, begun)


@app.job
def serve(ctx: Context) -> object:
    if ctx.attempt == 1:
        pool.submit(int).result()
        threading.Thread(target=work, args=(LONG_S,), daemon=True).start()
        fail()
    return state()


@app.job
def use_library() -> None:
    kept.append(processes := ProcessPoolExecutor(1))  # its thread is no daemon
    processes.submit(int).result()
    raise ValueError


@app.job
def succeed() -> None:
    pool.submit(work, LONG_S)
