"""`coord gateway`: serves the API of etcd v3 in front of a cluster."""

import contextlib
import gc
import os
import signal

import click

from coord.certificates.port import PortTls
from coord.cli.access import access, endpoints_option, hand_on
from coord.cli.embedded_warning import warn_own_store
from coord.cli.nodes.gateway_address import host_and_port, named_url
from coord.cli.nodes.gateway_process import EXTRA, MODULES, kept_running
from coord.client.config.credentials import read_password
from coord.errors import Misuse
from coord.process.parent_death import die_with_parent
lazy from coord.cli.security.page_certificate import report_certificate
lazy from coord.client.concurrency.event_loop import run
lazy from coord.transport.zmtp import raise_file_limit

_GC_THRESHOLD = 50_000  # new objects; most of them are gone when their request is answered


@click.command(name="gateway")
@endpoints_option()
@click.option(
    "--listen-etcd",
    default="127.0.0.1:2379",
    show_default=True,
    metavar="HOST:PORT",
    help="Address for etcd clients.",
)
@click.option(
    "--member",
    metavar="ADDRESS",
    help="Client address of the member to identify in responses. Default: the member that the "
    "gateway reads from.",
)
@click.option(
    "--member-url",
    "member_urls",
    multiple=True,
    metavar="NAME=URL",
    help="URL at which clients reach a member's gateway, if it differs from the advertised one. "
    "May be repeated.",
)
@click.option("--cert-file", metavar="FILE", help="TLS certificate for the etcd address.")
@click.option("--key-file", metavar="FILE", help="Private key of the certificate.")
@click.option(
    "--trusted-ca-file",
    metavar="FILE",
    help="Require client certificates signed by these certificate authorities.",
)
@click.option(
    "--cert-user",
    "cert_users",
    multiple=True,
    metavar="NAME=FILE",
    help="Log in gRPC clients whose certificate has the common name NAME as that user, with the "
    "password in FILE. Needs --trusted-ca-file. May be repeated.",
)
@click.option(
    "--processes",
    type=click.IntRange(1, 64),
    default=1,
    show_default=True,
    help="Number of processes that share the port.",
)
@click.option(
    "--sibling",
    is_flag=True,
    hidden=True,
    help="Run as one of several processes that share the port.",
)
@click.option("--parent-pid", type=int, hidden=True, help="Exit when this process has ended.")
def gateway(
    endpoints: str | None,
    listen_etcd: str,
    member: str | None,
    member_urls: tuple[str, ...],
    cert_file: str | None,
    key_file: str | None,
    trusted_ca_file: str | None,
    cert_users: tuple[str, ...],
    processes: int,
    sibling: bool,
    parent_pid: int | None,
) -> None:
    """Serve the etcd v3 API until SIGTERM or Ctrl-C.

    etcdctl and etcd v3 clients in any language can then use the cluster.

    \b
    Example:
        coord gateway --endpoints tcp://127.0.0.1:7412 --listen-etcd 127.0.0.1:2379 &
        ETCDCTL_API=3 etcdctl put greeting hello
    """
    if parent_pid is not None:
        die_with_parent(parent_pid, signal.SIGTERM)
    try:
        from coord.gateway.serve import GatewaySettings, serve  # noqa: PLC0415
    except ModuleNotFoundError as error:
        if (error.name or "").partition(".")[0] not in MODULES:
            raise
        raise Misuse(EXTRA) from error
    if not sibling:
        warn_own_store(endpoints)
    # Of a URL, only the certificates count: each of the gateway's clients logs in for itself.
    hand_on(os.environ, access() | {"user": None, "password": None, "password_file": None})
    tls = PortTls(
        cert_file=cert_file or "", key_file=key_file or "", trusted_ca_file=trusted_ca_file or ""
    )
    if faults := list(tls.faults("--", {})):
        raise Misuse("; ".join(faults))
    if cert_users and not trusted_ca_file:
        raise Misuse("--cert-user needs --trusted-ca-file to verify client certificates")
    settings = GatewaySettings(
        endpoints=endpoints,
        listen=host_and_port(listen_etcd),
        tls=tls.files(),
        member=member,
        urls=dict(map(named_url, member_urls)),
        is_port_shared=sibling or processes > 1,
        cert_users=dict(map(_named_password, cert_users)),
    )

    def ready(address: str) -> None:
        if not sibling:
            click.echo(f"coord: etcd API at {address}", err=True)
        if parent_pid is not None:
            click.echo(address)

    async def served() -> None:
        # One that a member or another gateway has started is part of that.
        async with report_certificate(
            "gateway", cert_file if parent_pid is None else None, endpoints
        ):
            await serve(settings, ready)

    raise_file_limit()
    gc.freeze()
    gc.set_threshold(_GC_THRESHOLD)
    with contextlib.ExitStack() as siblings:
        for _ in range(processes - 1):
            siblings.enter_context(kept_running([*_same_options(), "--sibling"]))
        run(served())


def _named_password(text: str) -> tuple[str, str]:
    """Return the user and the password of a --cert-user."""
    name, _, file = text.partition("=")
    if not name or not file:
        raise Misuse("invalid --cert-user; expected NAME=FILE, such as ann=/etc/coord/ann.password")
    return name, read_password(file)


def _same_options() -> list[str]:
    """Return the options that the other processes need too."""
    given = click.get_current_context().params
    single = ("endpoints", "member", "cert_file", "key_file", "trusted_ca_file")
    return [
        *("--listen-etcd", given["listen_etcd"]),
        *(*(f"--{name.replace('_', '-')}", given[name]) for name in single if given[name]),
        *(*("--member-url", url) for url in given["member_urls"]),
        *(*("--cert-user", user) for user in given["cert_users"]),
    ]
