"""Checks the TLS certificate of a console or gateway, and informs `coord doctor`."""

import asyncio
import contextlib
import os
import socket
import time
from collections.abc import AsyncIterator
from pathlib import Path

import click

from coord import aio
from coord.cli.access import access
from coord.client.config.connection import Connection
from coord.client.page_notice import send_notice
from coord.doctor.renewal_findings import CERTIFICATE_WARNING_MS
from coord.errors import Misuse
from coord.protocol.frames import PAGE_NOTICE_MS
from coord.protocol.member_warnings import EXPOSED_PAGE
lazy from coord.certificates.certificate import Kind, is_signed_by, read_certificate
lazy from coord.certificates.folder import read_pem


@contextlib.asynccontextmanager
async def report_certificate(
    server_kind: str, cert_file: str | None, endpoints: str | None
) -> AsyncIterator[None]:
    """During the block, notify the members if the server's certificate is a risk.

    That is so if it expires soon, or if it is a member's certificate, whose key gives full access.

    Args:
        server_kind: "console" or "gateway".
        cert_file: the server's certificate, if any.
        endpoints: the addresses of its cluster.
    """
    if not cert_file:
        yield
        return
    connection = Connection.of(endpoints, access(), os.environ)
    file = Path.cwd() / cert_file
    host = socket.gethostname()
    exposed_server = ""
    if connection.cacert and is_a_members(file, connection.cacert):
        exposed_server = f"{server_kind} on {host} with {file}"
        click.echo(f"warning: {exposed_server}: {EXPOSED_PAGE}", err=True)
    client = aio.connect(endpoints, **connection.access)
    notices = _repeat_notices(client, f"{server_kind} {host}", file, exposed_server)
    task = asyncio.create_task(notices, name="page notice")
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])
        await client.close()


async def _repeat_notices(
    client: aio.Client, server_name: str, file: Path, exposed_server: str
) -> None:
    expiry_unix_ms = 0
    while True:
        # If the file has become unusable, the server keeps the previous certificate.
        with contextlib.suppress(Misuse):
            expiry_unix_ms = int(1000 * read_certificate(read_pem(file)).ends.timestamp())
        is_expiring = 0 < expiry_unix_ms < 1000 * time.time() + CERTIFICATE_WARNING_MS
        certificate = (server_name, str(file), expiry_unix_ms) if is_expiring else None
        if exposed_server or certificate:
            await send_notice(client, exposed_server, certificate)
        await asyncio.sleep(PAGE_NOTICE_MS / 1000)


def hosts_of(cert_file: str | None) -> tuple[str, ...]:
    """Return the hosts for which a certificate is valid; none without one."""
    if not cert_file:
        return ()
    return read_certificate(read_pem(Path(cert_file))).hosts


def is_a_members(cert_file: Path, cacert: str) -> bool:
    """Whether a certificate identifies a member of the cluster.

    The key usages alone do not show that, because public certificates can have the same ones.
    """
    pem = read_pem(cert_file)
    authorities = cacert.encode() if cacert.startswith("-----BEGIN ") else read_pem(Path(cacert))
    return is_signed_by(pem, authorities) and read_certificate(pem).kind is Kind.MEMBER
