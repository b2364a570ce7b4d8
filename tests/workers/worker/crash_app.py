"""Jobs for the tests of crashes, outages and neighbours."""

import asyncio
import os
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

from coord.testing.local_cluster import wait_for
from coord.workers import App, Context, WorkerStopping, process_index

app = App()
LONG_S = 200


def _await_file(path: str) -> None:
    wait_for(Path(path).exists, LONG_S, str)


def _note(log: str, text: object) -> None:
    with Path(log).open("a") as file:
        print(text, file=file)


@app.job(restartable=True)
def beat(ctx: Context, log: str, until: str) -> str:
    ctx.progress(0, 0, "beating")
    _note(log, os.getpid())
    _await_file(until)
    return "done"


@app.job(exclusive=True, restartable=True)
def beat_alone(log: str, until: str) -> None:
    script = f"echo $$ >> {log}; until [ -e {until} ]; do sleep 0.2; done"
    group = 0 if sys.platform == "linux" else None  # one of its own, as under `timeout`
    subprocess.Popen(["sh", "-c", script], process_group=group).wait()


@app.job(restartable=True)
def beat_on(log: str, until: str) -> None:
    _note(log, os.getpid())
    with suppress(WorkerStopping):
        _await_file(until)
    _await_file(until)


@app.job(restartable=True)
def dump(ctx: Context) -> None:
    with subprocess.Popen(["sleep", str(LONG_S)]) as program:
        ctx.progress(0, 0, "dumping")
    assert program.returncode == 0


@app.job
def lazy() -> list[str | None]:
    os.environ["SET_BY_JOB"] = os.environ.get("SET_BY_JOB", "") + "x"
    import crash_settings  # type: ignore[import-not-found]  # noqa: F401

    return [os.environ.get("SET_BY_IMPORT"), os.environ["SET_BY_JOB"]]


@app.job
def talk() -> int:
    sys.stdout.write("before\n")
    subprocess.run("echo out; echo err >&2", shell=True, check=True)
    code = os.system("echo system; exit 3")
    sys.stdout.write("after\n")
    return os.waitstatus_to_exitcode(code)


@app.job
async def talk_async(word: str) -> None:
    await (await asyncio.create_subprocess_exec("echo", word)).wait()


@app.job
def supervise(ctx: Context, log: str) -> None:
    script = f"trap 'echo cleaned > {log}; exit' TERM; echo ready; while :; do sleep 0.05; done"
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE) as program:
        assert program.stdout
        program.stdout.readline()
        ctx.progress(0, 0, "supervising")


@app.job(run_in="thread")
def block(ctx: Context) -> None:
    ctx.progress(0, 0, "blocking")
    threading.Event().wait(LONG_S)


@app.job
async def neighbour(ctx: Context, log: str, until: str) -> None:
    ctx.progress(0, 0, "waiting")
    _note(log, "started")
    await asyncio.to_thread(_await_file, until)


@app.job
async def pid() -> int:
    return os.getpid()


@app.job
def index() -> int:
    return process_index()


@app.job
def grow() -> int:
    ballast = b"x" * (200 << 20)
    threading.Event().wait(LONG_S)
    return len(ballast)
