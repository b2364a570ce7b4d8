"""Runs the console's HTTP server on a socket."""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Iterable

import click
import uvicorn

from coord.certificates.port import PortTls
from coord.certificates.server_context import serving_context
from coord.client.channel import allow_many_connections
from coord.client.concurrency.beat import next_beat
from coord.client.concurrency.tasks import unless
from coord.workers.app.app import App
from coord.workers.console.address import is_loopback, url_of
from coord.workers.console.application import console_application
from coord.workers.console.sessions import Sessions

GRACE_S = 2


def tls_context(tls: PortTls) -> ssl.SSLContext | None:
    """Return the TLS context of the server, or None without a certificate.

    It reads renewed certificate files.

    Raises:
        Misuse: an option is missing, or the files cannot be used.
    """
    if not tls.has_own_files:
        return None
    return serving_context(tls, lambda fault: click.echo(f"coord: {fault}", err=True))


async def serve(
    sessions: Sessions,
    listening: socket.socket,
    names: Iterable[str] = (),
    tls: ssl.SSLContext | None = None,
    app: App | None = None,
    base_path: str = "",
    *,
    decodes: bool = False,
    person_header: str = "",
) -> None:
    """Serve until cancelled; then end the live updates of all pages, and return.

    Args:
        sessions: the sessions of its users, already entered.
        listening: the socket.
        names, app, base_path, decodes, person_header: see `console_application`.
        tls: the TLS context; None for plain HTTP.
    """
    allow_many_connections()  # each page and each user has connections
    application = console_application(
        sessions, names, app, base_path, decodes=decodes, person_header=person_header
    )
    config = uvicorn.Config(
        application,
        log_config=None,
        access_log=False,
        server_header=False,
        lifespan="off",
        ws="none",
        timeout_graceful_shutdown=GRACE_S,
    )
    config.load()
    config.ssl = tls  # uvicorn's own options would not read renewed files
    server = _QuietServer(config)
    server.capture_signals = contextlib.nullcontext  # the command handles signals
    server_task = asyncio.create_task(server.serve([listening]), name="console")
    scheme = "http" if tls is None else "https"
    click.echo(f"console at {url_of(listening, scheme)}{base_path}")
    if tls is None and not is_loopback(listening.getsockname()[0]):
        click.echo(
            "warning: open to the network without TLS, so passwords and tokens reach the console "
            "in plain text, unless a proxy encrypts them. Set --cert-file and --key-file",
            err=True,
        )
    try:
        await asyncio.shield(server_task)
    except asyncio.CancelledError:
        sessions.stop()
        server.stopping.set()
        await server_task


class _QuietServer(uvicorn.Server):  # type: ignore[misc]  # the library is optional
    """Wakes once a second, to update the header `Date`, instead of polling ten times for a stop."""

    def __init__(self, config: uvicorn.Config) -> None:
        super().__init__(config)
        self.stopping = asyncio.Event()

    async def main_loop(self) -> None:
        await unless(self.stopping.wait(), self._tick(), None)

    async def _tick(self) -> None:
        while not await self.on_tick(0):
            await next_beat(1.0)
