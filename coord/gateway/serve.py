"""Runs a gateway as a process: it connects to the cluster and listens until it is stopped."""

import asyncio
import contextlib
import signal
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from functools import partial
from typing import Unpack

import attrs

from coord import aio
from coord.client.concurrency.tasks import first_of
from coord.client.config.credentials import Access
from coord.client.retrying import until_answered
from coord.errors import CoordError, ErrorCode, Unavailable
from coord.gateway.callers import Callers
from coord.gateway.grpc_server import GrpcServer
from coord.gateway.http_paths import paths
from coord.gateway.http_server import HttpServer
from coord.gateway.member import Member
from coord.gateway.pages import PAGES
from coord.gateway.rpc.services import calls
from coord.gateway.trust import TrustedConnections
from coord.gateway.wire.one_port import OnePort
from coord.transport.settings import TlsFiles
from coord.transport.tls_context import TlsContext

REQUEST_MS = 7_000.0  # etcd's default
_STOP_S = 2.0  # for calls in progress at shutdown
_OF_LOG_INS = (ErrorCode.LOG_IN_FAILED, ErrorCode.LOG_IN_NEEDED, ErrorCode.PERMISSION_DENIED)


@attrs.frozen(kw_only=True)
class GatewaySettings:
    """Settings of a gateway.

    Attributes:
        endpoints: client addresses of members, as for `coord.connect`.
        listen: HOST:PORT for etcd's clients.
        tls: the gateway's certificate, and the authorities for client certificates; None: no TLS.
        member: the address of the member it belongs to; None: the member it currently reads from.
        urls: the gateway address of each member, by the member's name.
        key: has no effect any more.
        is_port_shared: whether other processes listen at the same address.
        cert_users: the passwords of users who log in by client certificate, by name.
    """

    endpoints: str | None
    listen: str
    tls: TlsFiles | None = None
    member: str | None = None
    urls: Mapping[str, str] = attrs.Factory(dict)
    key: bytes = attrs.field(default=b"", repr=False)
    is_port_shared: bool = False
    cert_users: Mapping[str, str] = attrs.field(factory=dict, repr=False)


async def serve(settings: GatewaySettings, ready: Callable[[str], None]) -> None:
    """Serve until TERM or Ctrl-C.

    Args:
        settings: address, certificates and cluster.
        ready: called with the address once requests are served.

    Raises:
        CoordError: the address cannot be used, or the cluster refuses one of `cert_users`.
    """
    ending = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, ending.set)

    def connect(**log_in: Unpack[Access]) -> aio.Client:
        return aio.connect(settings.endpoints, timeout=REQUEST_MS / 1000, **log_in)

    # Empty, not missing, which would mean the user in the environment variables.
    connect_anonymously = partial(connect, user="", password="")
    async with connect_anonymously() as client, contextlib.AsyncExitStack() as clients:
        certified = {
            name: await clients.enter_async_context(connect(user=name, password=password))
            for name, password in settings.cert_users.items()
        }
        member = Member(client, settings.member, connect_anonymously)
        await first_of(ending.wait(), _met(member, [client, *certified.values()]))
        if not ending.is_set():
            callers = Callers(client, member, connect, certified=certified)
            async with _listening(settings, callers) as address:
                ready(address)
                await ending.wait()
            await callers.close()


@contextlib.asynccontextmanager
async def _listening(settings: GatewaySettings, callers: Callers) -> AsyncIterator[str]:
    """Serve requests at the address; return the address with its port."""
    scheme = "http" if settings.tls is None else "https"
    served = calls(settings.urls, f"{scheme}://{settings.listen}")
    context = trusted = None
    if settings.tls is not None:
        tls = TlsContext(settings.tls, listens=True)
        context = tls.for_server(_offer_protocols)
        trusted = TrustedConnections(tls) if settings.tls.ca_file else None
    http = HttpServer(paths(served), PAGES, callers.find)
    grpc = GrpcServer(served, callers, http.stream)
    one_port = OnePort(grpc.protocol, http.serve, trusted)
    host, _, port = settings.listen.rpartition(":")
    loop = asyncio.get_running_loop()
    try:
        if host == "[::]" and socket.has_dualstack_ipv6():
            # asyncio would serve only IPv6 there; etcd serves both.
            both = socket.create_server(
                ("::", int(port)),
                family=socket.AF_INET6,
                dualstack_ipv6=True,
                reuse_port=settings.is_port_shared,
            )
            server = await loop.create_server(
                one_port.protocol, sock=both, ssl=context, backlog=socket.SOMAXCONN
            )
        else:
            server = await loop.create_server(
                one_port.protocol,
                host.strip("[]"),
                int(port),
                ssl=context,
                backlog=socket.SOMAXCONN,
                reuse_port=settings.is_port_shared,
            )
    except OSError as error:
        raise Unavailable(f"cannot listen at {settings.listen}: {error.strerror}") from error
    following = asyncio.create_task(trusted.follow()) if trusted else None
    try:
        yield f"{host}:{server.sockets[0].getsockname()[1]}"
    finally:
        server.close()
        if following is not None:
            following.cancel()
        await asyncio.gather(grpc.close(_STOP_S), http.close(_STOP_S))


def _offer_protocols(context: ssl.SSLContext) -> None:
    context.set_alpn_protocols(["h2", "http/1.1"])  # the first one that the client offers too


async def _met(member: Member, clients: Iterable[aio.Client]) -> None:
    """Wait until the member has answered each client, because response headers need its data.

    If the member requires a log-in, the first client with a log-in is used.

    Raises:
        CoordError: a client has a wrong password, or its user no role.
    """

    def give_up_if_lasting(error: CoordError) -> None:
        if error.code in _OF_LOG_INS:
            raise error

    for client in clients:
        try:
            await until_answered(partial(member.status, client), give_up_if_lasting, on=CoordError)
        except CoordError as error:
            if error.code is not ErrorCode.LOG_IN_NEEDED:
                raise
