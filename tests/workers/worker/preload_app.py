"""Jobs that tell where their module was imported; AT_IMPORT names what the import leaves behind."""

import asyncio
import contextlib
import ctypes
import gc
import mmap
import multiprocessing
import os
import random
import signal
import socket
import sqlite3
import tempfile
import threading

from coord.workers import App, process_index

app = App()
all_there = asyncio.Barrier(2_000)
IMPORTED_IN = os.getpid()
if os.environ.get("AT_IMPORT") == "thread":
    threading.Thread(target=threading.Event().wait, name="exporter", daemon=True).start()
elif os.environ.get("AT_IMPORT") == "connection":
    server = socket.create_server(("127.0.0.1", 0))
    connection = socket.create_connection(server.getsockname())
elif os.environ.get("AT_IMPORT") == "database":
    database = sqlite3.connect(os.environ["TMPDIR"] + "/shop.db")
elif os.environ.get("AT_IMPORT") in ("folder", "frozen folder"):
    folder = tempfile.TemporaryDirectory(prefix="scratch")
    if os.environ.get("AT_IMPORT") == "frozen folder":
        gc.freeze()
elif os.environ.get("AT_IMPORT") == "native":  # without a name of its own, like those of OpenMP
    libc = ctypes.CDLL(None)
    libc.pthread_create(ctypes.byref(ctypes.c_ulong()), None, libc.pause, None)
elif os.environ.get("AT_IMPORT") == "allocator":  # the thread that pyarrow starts
    libc = ctypes.CDLL(None)
    thread = ctypes.c_ulong()
    libc.pthread_create(ctypes.byref(thread), None, libc.pause, None)
    libc.pthread_setname_np(thread, b"jemalloc_bg_thd")
LEFT_BEHIND = {
    "index": process_index,
    "index variable": lambda: os.getenv("COORD_PROCESS_INDEX", "0"),
    "loop": asyncio.new_event_loop,
    "pipe": os.pipe,
    "sockets": lambda: socket.socketpair(type=socket.SOCK_DGRAM),
    "eventfd": lambda: os.eventfd(0),
    "mapping": lambda: mmap.mmap(-1, 4096),
    "lock": lambda: multiprocessing.get_context("fork").Lock(),
    "harmless": lambda: (
        asyncio.run(asyncio.sleep(0)),
        dict(os.environ),
        os.dup(2),
        socket.socket(type=socket.SOCK_DGRAM),
        mmap.mmap(os.open(__file__, os.O_RDONLY), 0, access=mmap.ACCESS_READ),
    ),
}.get(os.environ.get("AT_IMPORT", ""), tuple)()
with contextlib.suppress(KeyError, FileNotFoundError):
    os.unlink(os.environ["KILLED_ONCE_IF"])
    os.kill(IMPORTED_IN, signal.SIGKILL)
UNSEEDED, SEEDED = random.Random(), random.Random(7)
SOURCE = os.open(__file__, os.O_RDONLY)
os.read(SOURCE, 3)


@app.job
def inherited() -> tuple[float, float, str]:
    return UNSEEDED.random(), SEEDED.random(), os.read(SOURCE, 4).decode()


@app.job
def origin() -> tuple[int, int, float]:
    os.kill(os.getpid(), signal.SIGTERM)  # which no child heeds
    return IMPORTED_IN, os.getpid(), random.random()


@app.job
def crash() -> None:
    os.write(2, b"last words")
    os._exit(7)


@app.job
def hang(kills_parent: bool = False) -> None:
    if kills_parent:
        os.kill(IMPORTED_IN, signal.SIGKILL)
    threading.Event().wait(60)


@app.job
def crash_at(number: int, fatal: int) -> int:
    if number == fatal:
        crash()
    return number


@app.job
async def meet() -> None:
    await all_there.wait()


@app.job
async def nothing() -> None:
    pass
