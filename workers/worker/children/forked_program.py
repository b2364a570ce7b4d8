"""A program of coord that runs as a fork of the preloaded application, and shares its memory."""

import asyncio
import signal
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import cast

import msgspec

from coord.process.echo import Echo
from coord.process.terminal import escaped_for


class ForkedProgram(asyncio.SubprocessProtocol):
    """Its output goes to the worker's log; see `child.fork_server.run_program`."""

    _transport: asyncio.SubprocessTransport

    def __init__(self, command: Sequence[str], variables: Mapping[str, str], echo: Echo) -> None:
        self._request = msgspec.msgpack.encode((command, variables))
        self._echo = echo
        self._exited = asyncio.Event()

    def terminate(self) -> None:
        """Send it TERM, unless it has ended."""
        with suppress(ProcessLookupError):
            self._transport.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        """Kill it, unless it has ended."""
        with suppress(ProcessLookupError):
            self._transport.kill()

    async def wait(self) -> int:
        """Return its exit code once it has ended."""
        await self._exited.wait()
        return self._transport.get_returncode() or 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio.SubprocessProtocol."""
        self._transport = cast(asyncio.SubprocessTransport, transport)
        stdin = cast(asyncio.WriteTransport, self._transport.get_pipe_transport(0))
        stdin.write(self._request)
        stdin.close()

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        """See asyncio.SubprocessProtocol."""
        self._echo.write(escaped_for(sys.stderr, data))

    def process_exited(self) -> None:
        """See asyncio.SubprocessProtocol."""
        self._exited.set()
