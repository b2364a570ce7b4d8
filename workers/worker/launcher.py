"""Starts the children of a worker: each as a new program, or with `preload` as a fork.

Forks come from a server process that has imported the application (`child.fork_server`). Whenever
that cannot fork, the child is started as a program, which also reports a failed import as usual.
"""

import asyncio
import os
import signal
import socket
import sys
from asyncio.subprocess import PIPE
from contextlib import ExitStack, suppress
from typing import Self, cast

import structlog

from coord.client.shield import outlasting
from coord.process.echo import Echo
from coord.process.terminal import escaped_for
from coord.workers.child_protocol import Exited, Forked, Frames, NotLoaded, from_child
from coord.workers.worker.child_process import DRAIN_S, ChildOwner, ChildProcess, child_command
from coord.workers.worker.forked_transport import ForkedTransport
from coord.workers.worker.settings import PoolSettings

log = structlog.get_logger("workers")


class Launcher:
    """Starts children, and owns their fork servers."""

    def __init__(self, settings: PoolSettings, owner: ChildOwner) -> None:
        self._settings = settings
        self._owner = owner
        self._echo = Echo()
        self._servers: list[_ForkServer] = []
        """The last one forks; the others live as long as their children."""
        self._is_outdated = True
        self._forking = asyncio.Lock()
        self._preloads = settings.preload and sys.platform == "linux"
        if settings.preload and not self._preloads:
            _log_no_preload("forking is safe only on Linux")

    async def start(self, *, concurrent: bool, index: int = 0) -> ChildProcess:
        """Start a child; `owner.on_loaded` is called once it is ready."""
        if self._preloads:
            child = ChildProcess(self._owner, self._echo, concurrent=concurrent)
            async with self._forking:
                if await (await self._server()).fork(child, index):
                    return child
        return await ChildProcess.start(
            self._owner,
            self._echo,
            self._settings.app,
            include=self._settings.include,
            concurrent=concurrent,
            memory_bytes_max=self._settings.child_memory_bytes_hard,
            logs_json=self._settings.logs_json,
            index=index,
        )

    def reload(self) -> None:
        """Have the application imported again for later children."""
        self._is_outdated = True

    async def close(self) -> None:
        """Kill the fork servers, and wait until they have ended."""
        for server in self._servers:
            server.kill()
        for server in self._servers:
            await outlasting(server.over)

    async def _server(self) -> "_ForkServer":
        if self._is_outdated or self._servers[-1].was_lost:
            self._is_outdated = False
            for old in self._servers:
                old.retire()
            server = await _ForkServer.start(self._settings, self._echo)
            self._servers = [*(old for old in self._servers if not old.over.done()), server]
        return self._servers[-1]


class _ForkServer(asyncio.SubprocessProtocol):
    """The worker's end of one fork server. When that dies, the kernel kills its children."""

    _transport: asyncio.SubprocessTransport

    def __init__(self, requests: socket.socket, echo: Echo) -> None:
        self.over: asyncio.Future[None] = asyncio.Future()
        self._requests = requests
        self._echo = echo
        self._frames = Frames()
        self._forks: asyncio.Queue[tuple[int, asyncio.Future[int]] | None] = asyncio.Queue()
        self._exits: dict[int, asyncio.Future[int]] = {}
        self._has_forked = False

    @classmethod
    async def start(cls, settings: PoolSettings, echo: Echo) -> Self:
        command = child_command(
            settings.app, settings.include, settings.child_memory_bytes_hard, settings.logs_json
        )
        ours, theirs = socket.socketpair()
        with theirs, ExitStack() as on_error:
            on_error.enter_context(ours)
            _, server = await asyncio.get_running_loop().subprocess_exec(
                lambda: cls(ours, echo),
                *command,
                "--fork-server",
                stdin=theirs.fileno(),
                stdout=PIPE,
                stderr=PIPE,
            )
            on_error.pop_all()
        return server

    @property
    def was_lost(self) -> bool:
        """Whether it has worked and then ended, so that another one would work too."""
        return self._has_forked and self.over.done()

    async def fork(self, child: ChildProcess, index: int) -> bool:
        """Give a child its process; False if the server has ended. One call at a time."""
        jobs, answers, output = os.pipe(), os.pipe(), os.pipe()
        theirs, outputs = (jobs[0], answers[1], output[1]), (answers[0], output[0])
        with ExitStack() as always, ExitStack() as on_failure:
            for fd in theirs:
                always.callback(os.close, fd)
            for fd in outputs:
                on_failure.callback(os.close, fd)
            stdin, _ = await asyncio.get_running_loop().connect_write_pipe(
                asyncio.Protocol, os.fdopen(jobs[1], "wb", buffering=0)
            )
            on_failure.callback(stdin.close)
            try:
                socket.send_fds(self._requests, [b"%08d" % index], theirs)
            except OSError:
                return False
            if (forked := await self._forks.get()) is None:
                return False
            on_failure.pop_all()
        ForkedTransport(child, *forked, stdin, outputs)
        return True

    def retire(self) -> None:
        """Let it end after its last child."""
        self._requests.close()

    def kill(self) -> None:
        if not self.over.done():
            with suppress(ProcessLookupError):
                self._transport.kill()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.SubprocessTransport, transport)

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        if fd != 1:
            self._echo.write(escaped_for(sys.stderr, data))
            return
        for message in map(from_child.decode, self._frames.feed(data)):
            if isinstance(message, Forked):
                self._has_forked = True
                self._exits[message.pid] = asyncio.Future()
                self._forks.put_nowait((message.pid, self._exits[message.pid]))
            elif isinstance(message, Exited):
                self._exits.pop(message.pid).set_result(message.code)
            elif isinstance(message, NotLoaded):
                _log_no_preload(message.why)

    def process_exited(self) -> None:
        # Programs that the import has started may hold its pipes open.
        asyncio.get_running_loop().call_later(DRAIN_S, self.connection_lost, None)

    def connection_lost(self, exc: Exception | None) -> None:
        if self.over.done():
            return
        self.over.set_result(None)
        self._transport.close()
        self._requests.close()
        self._forks.put_nowait(None)
        for exited in self._exits.values():
            exited.set_result(-signal.SIGKILL)


def _log_no_preload(cause: str) -> None:
    log.warning("cannot preload, so each child imports the application", cause=cause)
