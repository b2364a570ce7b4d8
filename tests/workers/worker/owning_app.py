"""Jobs that start one kind of work, and then end in one way. The work holds a lock on a file."""

import asyncio
import fcntl
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path

import psutil

from coord.workers import App, AsyncFlow, Context, Flow, NoRetry, Retry, Snooze
from tests.waiting import until, until_async

app = App()
FORK = multiprocessing.get_context("fork")
LONG_S = 120
PROGRAM = f"""
import fcntl, os, sys, time
fcntl.flock(os.open(sys.argv[1], os.O_RDONLY), fcntl.LOCK_EX)
for _ in range({10 * LONG_S}):
    if os.path.exists(sys.argv[1]) and not os.path.exists(sys.argv[1] + ".finish"):
        time.sleep(0.1)
"""
kept = []


def is_working(path):
    with open(path) as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def work(path):
    with open(path) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        until(Path(f"{path}.finish").exists)


async def work_async(path):
    fd = os.open(path, os.O_RDONLY)
    fcntl.flock(fd, fcntl.LOCK_EX)
    await until_async(Path(f"{path}.finish").exists)
    os.close(fd)


def keep(value):
    kept.append(value)
    return value


def command(path):
    return [sys.executable, "-IS", "-c", PROGRAM, path]


def detach(path):
    keep(subprocess.Popen(command(path), start_new_session=True))


def daemonize(path):
    script = 'trap "" TERM; "$@" &'
    subprocess.run(["sh", "-c", script, "sh", *command(path)], start_new_session=True, check=True)


CALLS = {
    "thread pool": lambda path: keep(ThreadPoolExecutor()).submit(work, path),
    "process pool": lambda path: keep(ProcessPoolExecutor(1, FORK)).submit(work, path),
    "Pool.apply": lambda path: keep(FORK.Pool(1)).apply_async(work, [path]),
    "Pool.imap": lambda path: keep(FORK.Pool(1)).imap(work, [path]),
    "gather": lambda path: asyncio.gather(work_async(path)),
}
SERVERS = {
    "task": lambda path: asyncio.create_task(work_async(path)),
    "thread": lambda path: threading.Thread(target=work, args=[path]).start(),
    "Process": lambda path: FORK.Process(target=work, args=[path]).start(),
    "fork": lambda path: os.fork() or work(path) or os._exit(0),
    "program": lambda path: subprocess.Popen(command(path)),
    "no environment": lambda path: subprocess.Popen(["env", "-i", *command(path)]),
    "posix_spawn": lambda path: os.posix_spawn(sys.executable, command(path), {}, setpgroup=0),
    "own session": detach,
    "program of thread": lambda path: threading.Thread(target=detach, args=[path]).start(),
    "daemonized": daemonize,
    "browser": lambda path: subprocess.Popen(
        command(path), stdin=subprocess.PIPE, start_new_session=True
    ),
}
KINDS = CALLS | SERVERS


def is_first_run(path):
    is_first = not Path(path).exists()
    Path(path).touch()
    return is_first


def end(path, ending):
    Path(f"{path}.started").touch()
    if ending == "error":
        raise ConnectionError
    if ending == "snooze":
        raise Snooze(after=0)
    if ending == "retry":
        raise Retry(after=0)
    if ending == "crash":
        os.kill(os.getpid(), signal.SIGKILL)


@app.job
def plain(path: str, kind: str, ending: str) -> bool:
    if is_first_run(path):
        keep(KINDS[kind](path))
        until(lambda: is_working(path))
        end(path, ending)
        threading.Event().wait(0 if ending == "success" else LONG_S)
    return is_working(path)


@app.job
async def coroutine(path: str, kind: str, ending: str) -> bool:
    if is_first_run(path):
        keep(KINDS[kind](path))
        await until_async(lambda: is_working(path))
        end(path, ending)
        if ending != "success":
            await asyncio.Event().wait()
    return is_working(path)


@app.job
async def start_server(path: str, kind: str, ending: str) -> bool:
    if not is_first_run(path):
        return is_working(path)
    if kind == "library":  # no module of the application keeps it
        asyncio.get_running_loop().server = psutil.Popen(command(path), stdin=subprocess.PIPE)
    else:
        keep(
            {"server": await asyncio.create_subprocess_exec(*command(path), stdin=subprocess.PIPE)}
        )
    await until_async(lambda: is_working(path))
    return end(path, ending)


@app.job
async def give_up(path: str, kind: str, ending: str) -> bool:
    if not is_first_run(path):
        return is_working(path)
    if kind == "loader":
        options = {"stdin": subprocess.PIPE, "start_new_session": True}
        call = await asyncio.create_subprocess_exec(*command(path), **options)
    else:
        call = CALLS["thread pool"](path)
    await until_async(lambda: is_working(path))
    with suppress(TimeoutError):
        if kind == "wait_for":
            await asyncio.wait_for(asyncio.wrap_future(call), 0.01)
        elif kind == "asyncio.wait":
            await asyncio.wait([asyncio.wrap_future(call)], timeout=0.01)
        elif kind == "result":
            call.result(timeout=0.01)
        elif kind == "wait":
            wait([call], timeout=0.01)
    return end(path, ending)


@app.job
def poll(path: str, kind: str, is_kept: bool) -> bool:
    if not is_first_run(path):
        return is_working(path)
    call = CALLS[kind](path)
    if is_kept:
        keep(call)
    until(lambda: is_working(path))
    with suppress(TimeoutError):
        call.result(timeout=0.01)
    raise Snooze(after=0)


@app.job(exclusive=True)
async def exclusive(path: str, kind: str, ending: str) -> bool:
    return await coroutine.function(path, kind, ending)


@app.job
async def neighbour(ctx: Context, path: str) -> None:
    ctx.progress(0, 0, "running")
    await until_async(Path(f"{path}.leave").exists)


@app.job
def decorated(path: str, kind: str, ending: str):
    return coroutine.function(path, kind, ending)


@app.job
def plain_step(flow: Flow, path: str, kind: str, ending: str) -> bool:
    return flow.step(plain.function, path, kind, ending)


@app.job
async def async_step(flow: AsyncFlow, path: str, kind: str, ending: str) -> bool:
    return await flow.step(coroutine.function, path, kind, ending)


async def until_started(path):
    await until_async(Path(f"{path}.started").exists)


def report_overlap(path):
    Path(f"{path}.overlaps").write_text(str(is_working(path)))


@app.job
async def cancel_step(flow: AsyncFlow, path: str, kind: str, then: str) -> bool:
    flow.undo(report_overlap, path)
    first = asyncio.create_task(flow.step(coroutine.function, path, kind, "cancel"))
    await flow.step(until_started, path)
    first.cancel()
    await asyncio.wait([first])
    if then == "undo":
        raise NoRetry
    return await flow.step(coroutine.function, path, kind, "cancel")


def item(path: str, kind: str, ending: str):
    return path, kind, ending


@app.batch(item, size=1, wait=0)
def batch(items):
    try:
        return [plain.function(*items[0])]
    except (ConnectionError, Snooze) as error:
        return [error]


@app.job(progress_timeout=1)
def hang(ctx: Context, path: str) -> object:
    if ctx.position is None:
        try:
            ctx.checkpoint(7)
            Path(f"{path}.started").touch()
            threading.Event().wait(LONG_S)
        finally:
            Path(f"{path}.cleaned").touch()
    return ctx.position


@app.job
def block(path: str) -> None:
    try:
        Path(f"{path}.started").touch()
        threading.Event().wait(LONG_S)
    finally:
        Path(f"{path}.cleaned").touch()


@app.job
def use_connection(breaks: bool = False) -> int:
    if "broken" in kept:
        raise ConnectionError
    if breaks:
        kept.append("broken")
    return os.getpid()
