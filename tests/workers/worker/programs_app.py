"""Jobs that start programs and process pools."""

import asyncio
import mmap
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import uvloop

from coord.workers import App
from coord.workers.child.background_work import has_background_work

app = App()
MIB = 1 << 20
# Like a process title, the empty environment removes the attempt's mark.
WITHOUT_MARK = ["env", "-i", "/bin/sh", "-c", 'echo $$ >"$0.new"; mv "$0.new" "$0"; exec sleep 90']


@app.job
def start_unmarked(path: str, starter: str) -> None:
    async def start() -> None:
        program = await asyncio.create_subprocess_exec(*WITHOUT_MARK, path, start_new_session=True)
        await program.wait()

    if starter == "uvloop":
        uvloop.run(start())
    subprocess.run([*WITHOUT_MARK, path], start_new_session=True, check=True)


@app.job
def square(number: int) -> int:
    return number * number


@app.job
def use_pool() -> tuple[list[int], bool, bool]:
    with ProcessPoolExecutor(1) as pool:
        squares = [*pool.map(square, [2, 3]), pool.submit(square.options(priority=9), 4).result()]
        is_working_with_pool = has_background_work(__name__)
    return squares, is_working_with_pool, has_background_work(__name__)


@app.job
def run_large_program(is_detached: bool) -> None:
    source = f"import time; kept = b'x' * {200 * MIB}; time.sleep(60)"
    subprocess.run([sys.executable, "-c", source], start_new_session=is_detached, check=True)


@app.job
def share_memory(path: str) -> None:
    """Use the same 64 MiB in four processes, until a file is deleted."""
    shared = mmap.mmap(-1, 64 * MIB)
    reader, writer = os.pipe()
    forks = []
    for _ in range(3):
        if not (pid := os.fork()):
            shared[:: mmap.PAGESIZE] = bytes(len(shared) // mmap.PAGESIZE)
            os.write(writer, b".")
            signal.pause()
        forks.append(pid)
        os.read(reader, 1)
    Path(path).touch()
    while os.path.exists(path):
        threading.Event().wait(0.01)
    for pid in forks:
        os.kill(pid, signal.SIGKILL)
