"""Runs `coord console` as a child process, for commands that start a local cluster."""

import asyncio
import contextlib
import importlib.util
import os
import re
import signal
import socket
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import Sequence

from coord.cli.access import hand_on
from coord.client.config.credentials import Access
from coord.errors import Misuse, Unavailable

PORT_OFFSET = 80
"""Distance of the console's port from the base port of `coord up`; the nodes use those between."""

_MODULES = ("starlette", "uvicorn")
_STOP_S = 5.0  # between TERM and KILL; the console needs up to two seconds to stop
_ADDRESS = re.compile(rb"console at (https?://\S+)")


def check_installed() -> None:
    """Raise Misuse if the libraries of the console are not installed."""
    missing = [name for name in _MODULES if importlib.util.find_spec(name) is None]
    if missing:
        what = " and ".join(missing)
        raise Misuse(f"the console needs {what}: pip install {' '.join(missing)}")


class ConsoleProcess:
    """A `coord console` that ends with this process, even if this process is killed."""

    def __init__(
        self,
        endpoints: str | None,
        listen: str | socket.socket = "127.0.0.1:0",
        *,
        options: Sequence[str] = (),
        access: Access | None = None,
    ) -> None:
        """Set the options; `start` starts the process.

        Args:
            endpoints: client addresses of the cluster; None for the embedded store.
            listen: HOST:PORT of the page; port 0 chooses a free port. Or a listening socket, which
                the caller may close after `start`.
            options: more options of the command.
            access: user, password and TLS files for the cluster.
        """
        cluster = () if endpoints is None else ("--endpoints", endpoints)
        if isinstance(listen, str):
            self._fds: tuple[int, ...] = ()
            self._options = ("--listen", listen, *cluster, *options)
        else:
            self._fds = (listen.fileno(),)
            self._options = ("--listen-fd", str(listen.fileno()), *cluster, *options)
        self._access = access or Access()
        self._process: Process | None = None
        self.address = ""
        """The URL of the page, after `start`."""

    async def start(self) -> None:
        """Start the process, and return when the page can be opened.

        Raises:
            Unavailable: the process has exited; it has written the reason to standard error.
        """
        environment = dict(os.environ)
        hand_on(environment, self._access)
        self._process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-u", "-m", "coord.cli", "console", *self._options),
            *("--parent-pid", str(os.getpid())),
            stdin=DEVNULL,
            stdout=PIPE,
            pass_fds=self._fds,
            env=environment,
            start_new_session=True,  # Ctrl-C reaches only the parent, which stops it
        )
        assert self._process.stdout is not None
        match = _ADDRESS.search(await self._process.stdout.readline())
        if match is None:
            await self.stop()
            raise Unavailable("the console did not start")
        self.address = match[1].decode()

    async def ended(self) -> int:
        """Wait until the process ends, and return its exit code."""
        assert self._process is not None
        return await self._process.wait()

    async def stop(self) -> None:
        """End the process with TERM, after 5 s with KILL; do nothing if it is not running."""
        process = self._process
        if process is None or process.returncode is not None:
            return
        _send(process, signal.SIGTERM)
        try:
            async with asyncio.timeout(_STOP_S):
                await process.wait()
        except TimeoutError:
            _send(process, signal.SIGKILL)
            await process.wait()


def _send(process: Process, number: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):  # it has just ended
        process.send_signal(number)
