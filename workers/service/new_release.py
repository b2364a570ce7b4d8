"""Reloads: a running worker switches to the release that is on disk.

Unlike a restart, this leaves no time without a worker. The worker starts one new child, and retires
the old ones only when that child is ready. Running jobs finish in the old children. If the
application has an `around_process` hook, one old child exits first; see `ChildPool.reload`.

`systemctl reload` sends its current folder to an abstract Unix socket of the worker (Linux), and
receives the result. Each is a line of JSON. Only root and the worker's user may ask. `coord worker
reload` asks through the cluster. HUP also starts a reload, but then only the log has the result.
"""

import asyncio
import json
import os
import signal
import socket
import struct
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from typing import Any, NamedTuple

import click

from coord.client.concurrency.tasks import unless
from coord.errors import CoordError, MaybeDone, NotDone
from coord.process.event_log import EventLog
from coord.process.one_release import ReleaseChanged
from coord.workers.errors import AppNotLoaded
from coord.workers.service.release_check import ReleaseCheck

_CREDENTIALS = struct.Struct("iII")  # process, user and group; see unix(7)
_KEPT = "the worker keeps its release"
_POSTPONED = (
    "the reload is postponed until a child process has finished its job. The new code can be "
    "imported, but its hooks have not run yet. The worker will log the result"
)

Switch = Callable[[Callable[[], None]], Awaitable[None]]

log = EventLog("workers")


class Result(NamedTuple):
    """Why a reload has failed ("" if it has succeeded), and whether repeating it may help.

    After a success, `loaded` describes the code.
    """

    cause: str = ""
    is_temporary: bool = False
    is_postponed: bool = False
    loaded: str = ""

    def encode(self) -> bytes:
        """Return a line of JSON with three items; the second depends on the outcome."""
        return _line((self.cause, self.loaded or self.is_temporary, self.is_postponed))

    @classmethod
    def decode(cls, line: bytes) -> Result:
        """Read the result of `encode`."""
        cause, detail, is_postponed = json.loads(line)
        if isinstance(detail, str):
            return cls(cause, is_postponed=is_postponed, loaded=detail)
        return cls(cause, detail, is_postponed)


def request_reload(pid: int) -> None:
    """Ask a worker that runs under a service manager to reload, and wait for the result.

    Raises:
        UsageError: the new release does not start, or the worker accepts no reloads. The worker
            keeps its release.
        NotDone: the worker keeps its release for another reason, such as an outage of the cluster.
        MaybeDone: the worker has not answered.
    """
    with socket.socket(socket.AF_UNIX) as connection:
        if connection.connect_ex(_address(pid)) or _peer_of(connection)[0] != pid:
            raise click.UsageError(
                f"process {pid} does not accept reloads. If coord was upgraded after the worker "
                "started, restart the worker"
            )
        answer = b""
        with suppress(ConnectionError), connection.makefile("rb") as answers:
            connection.sendall(_line(os.getcwd()))
            answer = answers.readline()
    if not answer:
        raise MaybeDone(
            "the worker has not answered: it is stopping, runs as another user, or has begun a "
            "later reload. See its log"
        )
    report_result(answer)


def report_result(answer: bytes, worker: str = "the worker") -> str:
    """Return what a worker has reloaded, as a text; "" if it has postponed the reload.

    The errors are those of `request_reload`.
    """
    result = Result.decode(answer)
    if result.cause:
        error_type = NotDone if result.is_temporary else click.UsageError
        raise error_type(f"{worker} keeps its release: {result.cause}")
    if result.is_postponed:
        click.echo(_POSTPONED, err=True)
        return ""
    if not result.loaded:
        return "reloaded; this worker's version of coord does not report from which folder"
    return f"reloaded from {result.loaded}"


class Reloader:
    """The worker's side of reloads. A new reload cancels one that is still in progress."""

    def __init__(
        self,
        folder: str | None,
        switch: Switch,
        check: ReleaseCheck,
        on_switched: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """Prepare to reload.

        Args:
            folder: the path of the application, which may lead to another folder at each reload.
            switch: switches to the release in the current folder, or raises an error. It calls its
                argument if it has to wait for a long job.
            check: tells whether the switch has reached the current release.
            on_switched: is awaited before success is reported. The switch is then final, even if
                a later reload cancels this call.
        """
        self._on_switched = on_switched
        self._folder = folder
        self._switch = switch
        self._check = check
        self._lock = asyncio.Lock()
        self._tasks: set[asyncio.Task[Result]] = set()

    @asynccontextmanager
    async def listening(
        self, *, is_service: bool = True, stop: Callable[[], None] = lambda: None
    ) -> AsyncIterator[None]:
        """Accept HUP, and for a service also `request_reload`, within this block.

        `stop` is called instead if HUP means that the worker's terminal has closed.
        """
        if hangup := getattr(signal, "SIGHUP", None):
            needs_terminal = _has_terminal() and signal.getsignal(hangup) != signal.SIG_IGN

            def on_hangup() -> None:
                if needs_terminal and not _has_terminal():
                    stop()
                else:
                    self.start()

            asyncio.get_running_loop().add_signal_handler(hangup, on_hangup)
        with ExitStack() as stack:
            if is_service:
                await self._listen_on_socket(stack)
            try:
                yield
            finally:
                self._cancel()
                await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _listen_on_socket(self, stack: ExitStack) -> None:
        listener = stack.enter_context(socket.socket(socket.AF_UNIX))
        try:
            listener.bind(_address(os.getpid()))
        except OSError as error:
            log.warning("cannot listen for reloads; only HUP starts one", cause=str(error))
        else:
            server = await asyncio.start_unix_server(self._answer, sock=listener)
            stack.callback(server.close)

    async def obey(
        self, asked: asyncio.Event, answer: Callable[[bytes], Awaitable[object]]
    ) -> None:
        """Reload each time `asked` is set, and pass the result to `answer`."""
        while await asked.wait():
            asked.clear()
            has_answer = asyncio.Event()
            task = self.start(postponed=has_answer)
            task.add_done_callback(lambda _, event=has_answer: event.set())  # type: ignore[misc]
            await has_answer.wait()
            if task.cancelled():
                result = Result("a later reload has replaced this one", is_temporary=True)
            else:
                result = task.result() if task.done() else Result(is_postponed=True)
            try:
                await answer(result.encode())
            except CoordError as error:
                log.warning("cannot report the result of the reload", cause=str(error))

    def start(
        self, postponed: asyncio.Event | None = None, *, is_folder_confirmed: bool = False
    ) -> asyncio.Task[Result]:
        """Start a reload; `postponed` is set if it has to wait for a long job."""
        self._cancel()
        reload = self._reload(postponed or asyncio.Event(), is_folder_confirmed)
        task = asyncio.create_task(reload, name="reload")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _cancel(self) -> None:
        for task in self._tasks:
            if not task.cancelling():
                task.cancel()

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # The caller may disconnect at any time, or may not be `request_reload`.
        with closing(writer), suppress(ConnectionError, ValueError):
            _, user = _peer_of(writer.get_extra_info("socket"))
            if user not in (0, os.geteuid()):
                return
            folder = json.loads(await reader.readline())
            if self._folder is None and folder != os.readlink("/proc/self/cwd"):
                advice = "Set PWD in its unit to the WorkingDirectory, and restart it"
                writer.write(Result(f"the worker runs in another folder. {advice}").encode())
                return
            has_answer = asyncio.Event()
            task = self.start(postponed=has_answer, is_folder_confirmed=True)
            task.add_done_callback(lambda _: has_answer.set())
            await unless(reader.read(), has_answer.wait(), None)
            if not has_answer.is_set():  # the command has failed, so the reload must not happen
                task.cancel()
            elif not task.done():
                writer.write(Result(is_postponed=True).encode())
            elif not task.cancelled():
                writer.write(task.result().encode())

    async def _reload(self, postponed: asyncio.Event, is_folder_confirmed: bool) -> Result:
        def on_postponed() -> None:
            log.info(_POSTPONED)
            postponed.set()

        async with self._lock:
            log.info("reloading the application")
            try:
                await self._switch_in_folder(on_postponed)
            except (AppNotLoaded, CoordError, OSError, ReleaseChanged) as error:
                log.error(_KEPT, cause=str(error))
                return Result(str(error), is_temporary=isinstance(error, CoordError))
            if self._on_switched is not None:
                await self._on_switched()
            loaded, problem = self._check.judge(is_folder_confirmed=is_folder_confirmed)
            if problem:
                log.error(_KEPT, cause=problem)
                return Result(problem)
            log.info("the new release is running", loaded_from=loaded)
            return Result(loaded=loaded)

    async def _switch_in_folder(self, on_postponed: Callable[[], None]) -> None:
        previous = os.open(os.curdir, getattr(os, "O_PATH", os.O_RDONLY))
        try:
            os.chdir(self._folder or os.curdir)  # running children stay in their folder
            await self._switch(on_postponed)
        except BaseException:
            os.fchdir(previous)
            raise
        finally:
            os.close(previous)


def _has_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY))
    except OSError:
        return False
    return True


def _address(pid: int) -> str:
    return f"\0coord-worker-reload-{pid}"


def _line(value: object) -> bytes:
    return json.dumps(value).encode() + b"\n"


def _peer_of(connection: Any) -> tuple[int, int]:
    """Return the process ID and user ID at the other end of a Unix socket; -1 if unknown."""
    if sys.platform == "linux":
        packed = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        pid, user, _ = _CREDENTIALS.unpack(packed)
        return pid, user
    else:
        return -1, -1
