"""Jobs that end in odd ways, and jobs that look at what those have left."""

import asyncio
import ctypes
import io
import logging
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from fractions import Fraction
from functools import wraps
from pathlib import Path
from typing import Any, cast

from coord.workers import App, Context, NoRetry, Retry

app = App("tcp://127.0.0.1:1")


class Mute(Exception):
    def __str__(self) -> str:
        raise RuntimeError("no text")


class Numeric(Exception):
    def __str__(self) -> str:
        return 7  # type: ignore[return-value]


class Endless(Exception):
    def __str__(self) -> str:
        threading.Event().wait()
        return "never"


class Leaving(Exception):
    def __str__(self) -> str:
        sys.exit(1)


class VagueRetry(Retry):
    def __init__(self) -> None:
        self.after_ms = "soon"  # type: ignore[assignment]


def _cycle() -> Exception:
    first, second = ValueError("first"), ValueError("second")
    first.__cause__, second.__cause__ = second, first
    return first


def _chain() -> Exception:
    error = ValueError("number 0")
    for number in range(1, 20_000):
        after = ValueError(f"number {number}")
        after.__context__ = error
        error = after
    return error


def _nest() -> BaseException:
    error: Exception = ValueError("innermost")
    for _ in range(5_000):
        error = ExceptionGroup("group", [error])
    return error


class Broken:
    """Something whose parts cannot be had."""

    __slots__ = ()

    @property
    def __dict__(self) -> dict[str, Any]:  # type: ignore[override]
        raise ZeroDivisionError("no parts")


ERRORS: dict[str, Callable[[], BaseException]] = {
    "mute": Mute,
    "numeric": Numeric,
    "endless": Endless,
    "leaving": Leaving,
    "cycle": _cycle,
    "chain": _chain,
    "nest": _nest,
    "vague": VagueRetry,
    "interrupt": KeyboardInterrupt,
    "generator exit": GeneratorExit,
}

RESULTS: dict[str, Callable[[], object]] = {
    "generator": lambda: (number for number in range(3)),
    "broken": Broken,
    "lock": threading.Lock,
    "self": lambda: _containing_itself(),
}


def _containing_itself() -> list[object]:
    found: list[object] = []
    found.append(found)
    return found


def _end(how: str) -> object:
    if how in ERRORS:
        raise ERRORS[how]()
    if how in RESULTS:
        return RESULTS[how]()
    if how == "bytes":
        sys.stdout.write(b"x")  # type: ignore[arg-type]
    elif how == "closed":
        sys.stdout.close()
        os.close(1)
        raise ValueError("after closing")
    elif how == "replaced":
        sys.stdout = sys.stderr = None
        raise ValueError("after replacing")
    elif how == "detached":
        sys.stdout = io.TextIOWrapper(
            cast(io.TextIOWrapper, sys.stdout).detach(), encoding="latin-1"
        )
        raise ValueError("after detaching")
    return "well"


@app.job(max_attempts=1)
def in_child(how: str) -> object:
    return _end(how)


@app.job(max_attempts=1, run_in="thread")
def in_thread(how: str) -> object:
    return _end(how)


@app.job(max_attempts=1)
async def in_loop(how: str) -> object:
    await asyncio.sleep(0)
    return _end(how)


@app.job
def close_everything() -> None:
    os.closerange(3, 100)
    signal.pause()


@app.job
def number() -> object:
    return {"share": Fraction(1, 4)}


# --- what a program may do ---


@app.job
def write_all_ways() -> str:
    print("printed")  # noqa: T201
    sys.stdout.buffer.write(b"raw \xff\n")
    sys.stderr.writelines(["in", " pieces\n"])
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(print, ["from a thread"]))
        pool.submit(logging.getLogger("some").warning, "logged by a thread").result()
    subprocess.run(["true"], stdout=sys.stdout, check=True)
    return f"{sys.stdout.fileno()} {sys.stderr.fileno()} {sys.stdout.encoding}"


@app.job(max_attempts=2)
def retry_from() -> None:
    try:
        raise KeyError("the real cause")
    except KeyError as error:
        raise Retry("provider said no", after=0.001) from error


@app.job
def hopeless() -> None:
    try:
        raise KeyError("the real cause")
    except KeyError as error:
        raise NoRetry("bad input") from error


@app.job(no_retry_for=[LookupError])
def hopeless_kind() -> None:
    raise KeyError("made from LookupError")


@app.job(no_retry_for=[LookupError])
async def hopeless_group() -> None:
    async def fail() -> None:
        raise KeyError("one of a group")

    async with asyncio.TaskGroup() as group:
        group.create_task(fail())


@app.job(max_attempts=1)
def enqueue_wrongly() -> None:
    in_child.enqueue(what="?")  # type: ignore[call-arg]


def traced[**P, T](function: Callable[P, Awaitable[T]]) -> Callable[P, Awaitable[T]]:
    @wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> Awaitable[T]:
        return function(*args, **kwargs)

    return call


@app.job
@traced
async def loop_behind_decorator() -> int:
    return id(asyncio.get_running_loop())


def _speak(ctx: Context, pipe: str) -> str:
    print(f"attempt {ctx.attempt} is half way")  # noqa: T201
    word = Path(pipe).read_text()
    print(f"heard {word}")  # noqa: T201
    if ctx.attempt == 1:
        raise ValueError("not yet")
    return word


@app.job
def speak_in_child(ctx: Context, pipe: str) -> str:
    return _speak(ctx, pipe)


@app.job(run_in="thread")
def speak_in_thread(ctx: Context, pipe: str) -> str:
    return _speak(ctx, pipe)


@app.job
async def speak_in_loop(ctx: Context, pipe: str) -> str:
    return await asyncio.to_thread(_speak, ctx, pipe)


# --- what a job leaves to others ---


@app.job
def change_everything(folder: str) -> None:
    os.chdir(folder)
    os.umask(0o77)
    os.environ["LEFT_BEHIND"] = "1"
    os.environ.pop("HOME", None)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.alarm(1)
    logging.disable()
    logging.getLogger().handlers.clear()
    logging.getLogger("asyncio").disabled = True


@app.job
def look_around() -> dict[str, object]:
    logging.getLogger("some").warning("heard")
    umask = os.umask(0o22)
    os.umask(umask)
    return {
        "folder": str(Path.cwd()),
        "umask": umask,
        "left": os.environ.get("LEFT_BEHIND"),
        "home": "HOME" in os.environ,
        "term": str(signal.getsignal(signal.SIGTERM)),
        "asyncio": logging.getLogger("asyncio").disabled,
    }


@app.job(max_attempts=1)
async def neighbour(ctx: Context, port: int) -> str:
    """Wait until somebody lets it go on."""
    ctx.progress(0, 1, "beside")
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    await reader.read()
    writer.close()
    return "unharmed"


@app.job(max_attempts=1)
async def leave(how: str) -> None:
    async def exit_soon() -> None:
        await asyncio.sleep(0)
        sys.exit("bad configuration")

    if how == "awaited":
        await asyncio.wait_for(exit_soon(), 5)
    elif how == "forgotten":
        task = asyncio.create_task(exit_soon())
        await asyncio.Event().wait()
        task.cancel()
    elif how == "callback":
        asyncio.get_running_loop().call_soon(sys.exit, "bad configuration")
        await asyncio.Event().wait()
    elif how == "process":
        os._exit(3)


@app.job(max_attempts=1)
def die_with_program(folder: str, how: str) -> None:
    program = subprocess.Popen(["sleep", "600"])
    Path(folder, how).write_text(str(program.pid))
    if how == "killed":
        os.kill(os.getpid(), signal.SIGKILL)
    elif how == "crashed":
        ctypes.string_at(0)
    os._exit(0)
