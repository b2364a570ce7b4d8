"""Jobs that keep state in their process. They talk to their test through files in FOLDER."""

import asyncio
import fcntl
import os
import subprocess
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from coord.workers import App, Context, Hooks


def path(name):
    return Path(os.environ["FOLDER"], name)


def connect():
    if path("outage").exists():
        raise ConnectionRefusedError("the database is down")


class Setup(Hooks):
    """Connects to the database, and owns a scratch file with a fixed name."""

    @contextmanager
    def around_process(self):
        connect()
        path("scratch").touch()
        yield
        path("scratch").unlink(missing_ok=True)


# Each application has only one kind of job, so that its worker starts only one child.
shared = App()
shared_with_hook = App(hooks=[Setup()])
plain = App()
plain_with_hook = App(hooks=[Setup()])


@cache
def locked_file():
    file = path("ledger").open("a")
    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    return file


@shared.job
async def book(amount: str) -> None:
    locked_file().write(f"{int(amount)}\n")


@shared.job
async def watch_prices() -> None:
    with path("watchers").open("a") as watchers:
        watchers.write("started\n")
    await asyncio.Event().wait()


@shared.job
async def transcode(film: str) -> bool:
    """Return whether the program of an earlier job is still running, or else hang in one."""
    if film == "second":
        with path("encoder").open() as encoder:
            try:
                fcntl.flock(encoder, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return True
        return False
    with path("encoder").open("w") as encoder:
        fcntl.flock(encoder, fcntl.LOCK_EX)
        program = await asyncio.create_subprocess_exec("sleep", "120", stdout=encoder)
    path("encoding").touch()
    return bool(await program.wait())


@cache
def client():
    """Start a task that answers requests, as a connection pool does on first use."""
    requests = asyncio.Queue()

    async def answer():
        while True:
            (await requests.get()).set()

    return requests, asyncio.create_task(answer())


@shared.job
async def ask() -> int:
    answered = asyncio.Event()
    client()[0].put_nowait(answered)
    await answered.wait()
    return os.getpid()


@shared.job
async def download(ctx: Context) -> list[str]:
    async def video():
        path("parts").write_text("")
        for part in "abc":
            await ask()
            await asyncio.sleep(0.05)
            path("parts").write_text(path("parts").read_text() + part)

    async def subtitles():
        if ctx.attempt == 1:
            raise ConnectionResetError

    await asyncio.gather(video(), subtitles())
    return list(path("parts").read_text())


@shared_with_hook.job
async def save() -> None:
    path("tried").touch()
    connect()


@shared_with_hook.job
async def send_alert() -> None: ...


@cache
def process_pool():
    return ProcessPoolExecutor(1)


@plain.job
def recognize() -> int:
    return process_pool().submit(os.getpid).result()


@plain.job
def encode() -> int:
    """Ignore the exit code of a program that, like ffmpeg, answers SIGTERM with 255."""
    script = "trap 'exit 255' TERM; touch encoding; sleep 120 & wait"
    return subprocess.run(["sh", "-c", script], cwd=path(""), check=False).returncode


@plain.job(restartable=True)
def encode_restartably() -> int:
    return encode()


@plain_with_hook.job
def upload() -> None:
    if path("provider down").exists():
        raise ConnectionResetError


@plain_with_hook.job
def convert() -> None:
    path("scratch").read_text()
