"""The worker's ends of the processes that fork its children: `child.fork_server` and `template`."""

import asyncio
import os
import signal
import site
import socket
import sys
from abc import ABC, abstractmethod
from asyncio.subprocess import PIPE
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import ClassVar, Self, cast

from coord.process.echo import Echo
from coord.process.event_log import EventLog
from coord.process.orphans import adopting_orphans, exit_code_of, is_live_child
from coord.process.spare import run_in_spare
from coord.process.terminal import escaped_for
from coord.workers.child_protocol import INDEX_DIGITS, Exited, Forked, Frames, NotLoaded, from_child
from coord.workers.worker.children.child_process import DRAIN_S, child_command
from coord.workers.worker.children.forked_transport import ForkedTransport
from coord.workers.worker.settings import PoolSettings

FORK_S = 5.0  # for a template's answer; then it is given up
Fork = tuple[int, asyncio.Future[int]]
"""The id of a process, and its exit code."""

log = EventLog("workers")


class ForkServer(asyncio.SubprocessProtocol, ABC):
    """A process that forks children on request."""

    _FLAG: ClassVar[str]
    _transport: asyncio.SubprocessTransport

    def __init__(self, requests: socket.socket, echo: Echo) -> None:
        self.over: asyncio.Future[None] = asyncio.Future()
        self.packages = package_times()
        self._requests = requests
        self._echo = echo

    @classmethod
    async def start(cls, settings: PoolSettings, echo: Echo) -> Self:
        """Start the server process, and return its protocol object."""
        command = child_command(
            settings.app, settings.include, settings.child_memory_bytes_hard, settings.logs_json
        )
        if settings.skips_hooks:
            command.append("--no-hooks")
        command.append(cls._FLAG)
        if spare := run_in_spare(command):
            server = cls(spare.stdin, echo)
            ForkedTransport(server, spare.pid, exit_code_of(spare.pid), None, spare.output_fds)
            return server
        worker_socket, server_socket = socket.socketpair()
        with server_socket, ExitStack() as on_error:
            on_error.enter_context(worker_socket)
            _, server = await asyncio.get_running_loop().subprocess_exec(
                lambda: cls(worker_socket, echo),
                *command,
                stdin=server_socket.fileno(),
                stdout=PIPE,
                stderr=PIPE,
            )
            on_error.pop_all()
        return server

    async def fork(self, child: asyncio.SubprocessProtocol, index: int) -> bool:
        """Give a child its process; False if the server has ended. One call at a time."""
        # uvloop closes a pipe's descriptor twice, and another thread may have reused it by then.
        jobs_socket, child_socket = socket.socketpair()
        answers_pipe = os.pipe()
        output_pipe = os.pipe()
        child_fds = (child_socket.detach(), answers_pipe[1], output_pipe[1])
        output_fds = (answers_pipe[0], output_pipe[0])
        with ExitStack() as cleanup, ExitStack() as on_failure:
            for fd in child_fds:
                cleanup.callback(os.close, fd)
            for fd in output_fds:
                on_failure.callback(os.close, fd)
            stdin, _ = await asyncio.get_running_loop().connect_write_pipe(
                asyncio.Protocol, jobs_socket
            )
            on_failure.callback(stdin.close)
            if (forked := await self._fork(index, child_fds, stdin)) is None:
                return False
            on_failure.pop_all()
        ForkedTransport(child, *forked, stdin, output_fds)
        return True

    def kill(self) -> None:
        """Kill the server process, unless it has ended."""
        if not self.over.done():
            with suppress(ProcessLookupError):
                self._transport.kill()

    @abstractmethod
    async def _fork(
        self, index: int, pipes: Sequence[int], stdin: asyncio.WriteTransport
    ) -> Fork | None:
        """Return a new process that has these pipes; None if the server cannot make one."""

    @abstractmethod
    def _receive(self, data: bytes) -> None:
        """Handle data from the server's standard output."""

    @abstractmethod
    def _on_end(self) -> None:
        """Wake the tasks that wait for the server, because it has ended."""

    def _send_fork_request(self, index: int, pipes: Sequence[int]) -> None:
        """Send the server the process index and the pipes of a new child."""
        socket.send_fds(self._requests, [b"%0*d" % (INDEX_DIGITS, index)], pipes)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the transport of the server process."""
        self._transport = cast(asyncio.SubprocessTransport, transport)

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        """Handle the server's answers, and echo its standard error."""
        if fd == 1:
            self._receive(data)
        else:
            self._echo.write(escaped_for(sys.stderr, data))

    def connection_lost(self, exc: Exception | None) -> None:
        """Mark the server as ended, and close its transport and socket."""
        if not self.over.done():
            self.over.set_result(None)
            self._transport.close()
            self._requests.close()
            self._on_end()


class Preloader(ForkServer):
    """A server that has imported the application. When it dies, the kernel kills its children."""

    _FLAG = "--fork-server"

    def __init__(self, requests: socket.socket, echo: Echo) -> None:
        super().__init__(requests, echo)
        self._frames = Frames()
        self._forks: asyncio.Queue[Fork | None] = asyncio.Queue()
        self._exits: dict[int, asyncio.Future[int]] = {}
        self._has_forked = False

    @property
    def was_lost(self) -> bool:
        """Whether the server ended after a successful fork, so that a new one should work."""
        return self._has_forked and self.over.done()

    def retire(self) -> None:
        """Let the server exit after its last child has ended."""
        self._requests.close()

    def process_exited(self) -> None:
        """Close the connection after DRAIN_S; programs of the import may hold the pipes open."""
        asyncio.get_running_loop().call_later(DRAIN_S, self.connection_lost, None)

    async def _fork(
        self, index: int, pipes: Sequence[int], stdin: asyncio.WriteTransport
    ) -> Fork | None:
        try:
            self._send_fork_request(index, pipes)
        except OSError:
            return None
        return await self._forks.get()

    def _receive(self, data: bytes) -> None:
        for message in map(from_child.decode, self._frames.feed(data)):
            if isinstance(message, Forked):
                self._has_forked = True
                self._exits[message.pid] = asyncio.Future()
                self._forks.put_nowait((message.pid, self._exits[message.pid]))
            elif isinstance(message, Exited):
                self._exits.pop(message.pid).set_result(message.code)
            elif isinstance(message, NotLoaded):
                log_no_preload(message.why)

    def _on_end(self) -> None:
        self._forks.put_nowait(None)
        for exited in self._exits.values():
            exited.set_result(-signal.SIGKILL)


class Template(ForkServer):
    """A server that has imported only coord. Its forks become children of this process."""

    _FLAG = "--template"

    def __init__(self, requests: socket.socket, echo: Echo) -> None:
        super().__init__(requests, echo)
        requests.settimeout(FORK_S)
        self._is_ready_or_over = asyncio.Event()

    def process_exited(self) -> None:
        """Close the connection without waiting for the pipes, which forks may hold open."""
        asyncio.get_running_loop().call_soon(self.connection_lost, None)

    async def _fork(
        self, index: int, pipes: Sequence[int], stdin: asyncio.WriteTransport
    ) -> Fork | None:
        await self._is_ready_or_over.wait()
        # This blocks for some milliseconds, so that no cancellation leaves a process behind.
        # There is no lease to renew yet, except with --reload.
        with suppress(OSError, ValueError), adopting_orphans():
            self._send_fork_request(index, pipes)
            with self._requests.makefile("rb") as answers:
                pid = int(answers.readline())
            if is_live_child(pid):
                stdin.write(b".")
                return pid, exit_code_of(pid)
        # The template has failed. Closing its socket makes later children start as programs without
        # another wait.
        self._requests.close()
        return None

    def _receive(self, data: bytes) -> None:
        self._is_ready_or_over.set()

    def _on_end(self) -> None:
        self._is_ready_or_over.set()


def package_times() -> dict[str, int]:
    """Return when a package was last installed or removed, for each folder of packages."""
    folders = filter(os.path.isdir, [*site.getsitepackages(), site.getusersitepackages()])
    return {folder: os.stat(folder).st_mtime_ns for folder in folders}


def log_no_preload(cause: str) -> None:
    """Warn that the option `preload` has no effect."""
    log.warning("cannot preload, so each child imports the application", cause=cause)
