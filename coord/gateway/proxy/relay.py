"""Accepts the connections of clients, and copies their bytes to and from a member."""

import asyncio
import ipaddress
import socket
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Any

from coord.client.channel import new_dialer
from coord.client.concurrency.tasks import first_of, join
from coord.errors import Misuse, Unavailable
from coord.gateway.proxy.upstreams import Upstreams
from coord.transport import addresses
from coord.transport.base import TransportError
from coord.transport.settings import TlsFiles

_CONNECT_S = 2.0
_CHUNK_BYTES = 256 * 1024

type _Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def serve(
    endpoints: Sequence[str], listen: str, tls: TlsFiles | None, report: Callable[[str], None]
) -> None:
    """Run a proxy until cancelled.

    Args:
        endpoints: client addresses of some members.
        listen: HOST:PORT for clients.
        tls: the certificates with which the proxy checks members. They are never used for clients.
        report: shows a sentence to the operator.

    Raises:
        Misuse: the endpoints cannot be used.
        Unavailable: the proxy cannot listen at its address.
    """
    scheme = _common_scheme(endpoints)
    try:
        address = addresses.parse(f"{scheme}://{listen}")
        listening = addresses.listen(address)
    except TransportError as error:
        raise Unavailable(str(error)) from error
    with listening, closing(new_dialer(tls)) as dialer:
        host, port = listening.getsockname()[:2]
        is_own = partial(_leads_to, host, port)
        for endpoint in endpoints:
            if await is_own(endpoint):
                raise Misuse(f"{endpoint} is this proxy itself; pass members with --endpoints")
        if not ipaddress.ip_address(host).is_loopback:
            report(f"anyone who can reach {listen} can reach the members; require logins or TLS")
        bound = addresses.bound_address(listening, address)
        upstreams = Upstreams(endpoints, dialer, is_own, report)
        async with asyncio.TaskGroup() as relays:

            def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                if (relay := join(relays, _relay(upstreams, (reader, writer)))) is None:
                    writer.close()
                else:
                    relay.add_done_callback(lambda _: writer.close())

            server = await asyncio.start_server(accept, sock=listening, backlog=socket.SOMAXCONN)
            with closing(server):
                report(f"proxy at {bound}")
                await upstreams.follow()


async def _relay(upstreams: Upstreams, client: _Streams) -> None:
    """Serve one client. However this ends, the client connects again and repeats its requests."""
    task = asyncio.current_task()
    assert task is not None
    for upstream in upstreams.best_first():
        upstream.relays.add(task)  # before connecting, so that a burst of clients is spread
        try:
            if (member := await _connect(upstream.address)) is not None:
                await _copy_both_ways(client, member)
                return
        finally:
            upstream.relays.discard(task)


async def _connect(endpoint: str) -> _Streams | None:
    try:
        address = addresses.parse(endpoint)
        async with asyncio.timeout(_CONNECT_S):
            return await asyncio.open_connection(address.host, address.port)
    except OSError, UnicodeError, TransportError:  # the probe reports it
        return None


async def _copy_both_ways(client: _Streams, member: _Streams) -> None:
    with closing(member[1]), suppress(OSError):  # a reset ends it like a normal close
        for _, writer in (client, member):
            if not writer.is_closing():
                addresses.prepare(writer.get_extra_info("socket"))
        await first_of(_copy(client[0], member[1]), _copy(member[0], client[1]))


async def _copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    # uvloop raises a RuntimeError for a write to a closed connection.
    while (chunk := await source.read(_CHUNK_BYTES)) and not target.is_closing():
        target.write(chunk)
        await target.drain()


def _common_scheme(endpoints: Sequence[str]) -> str:
    if not endpoints:
        raise Misuse("a proxy needs the addresses of members; pass them with --endpoints")
    schemes = {endpoint.partition("://")[0] for endpoint in endpoints}
    # A local socket is protected by the permissions of its file, which the proxy would lend.
    if schemes not in ({"tcp"}, {"tls"}):
        detail = f"the endpoints of a proxy must all be tcp:// or all tls://, got {list(endpoints)}"
        raise Misuse(detail)
    return schemes.pop()


async def _leads_to(host: str, port: int, endpoint: str) -> bool:
    """Tell whether a connection to `endpoint` would arrive at a listener on `host` and `port`."""
    try:
        address = addresses.parse(endpoint)
        if address.port != port:
            return False
        targets = await asyncio.get_running_loop().getaddrinfo(address.host, 0)
    except OSError, UnicodeError, TransportError:  # nothing can connect to it
        return False
    if ipaddress.ip_address(host).is_unspecified:
        return any(_is_on_this_machine(family, target) for family, *_, target in targets)
    return any(
        target[0] == host or ipaddress.ip_address(target[0]).is_unspecified
        for *_, target in targets
    )


def _is_on_this_machine(family: int, target: tuple[Any, ...]) -> bool:
    try:
        with socket.socket(family) as trial:
            trial.bind(target)
    except OSError:
        return False
    return True
