"""`coord proxy`: gives the clients on this machine one local address for the cluster."""

import os

import click

from coord.cli.access import access, endpoints_option, tls_access_options
from coord.cli.nodes.gateway_address import host_and_port
from coord.client.config.credentials import tls_from
from coord.client.config.settings import endpoints_from
lazy from coord.cli.recipes.connection import until_signalled
lazy from coord.client.concurrency.event_loop import run
lazy from coord.gateway.proxy.relay import serve
lazy from coord.transport.zmtp import raise_file_limit


@click.command(name="proxy")
@endpoints_option("none")
@click.option(
    "--listen",
    default="127.0.0.1:7412",
    show_default=True,
    metavar="HOST:PORT",
    help="Address for coord's clients.",
)
@tls_access_options
def proxy(endpoints: str | None, listen: str) -> None:
    """Forward the connections of local clients to the members, until SIGTERM or Ctrl-C.

    Clients then need only the proxy's address. Each client uses its own login and certificate. The
    TLS options here are only used to check the members.

    \b
    Example:
        coord proxy --endpoints tcp://10.0.0.1:7412,tcp://10.0.0.2:7412 &
        coord put greeting hello --endpoints tcp://127.0.0.1:7412
    """
    members = endpoints_from(endpoints, os.environ)
    address = host_and_port(listen, "--listen")
    tls = tls_from(access(), os.environ)
    raise_file_limit()
    run(until_signalled(serve(members, address, tls, _report)))


def _report(sentence: str) -> None:
    click.echo(f"coord: {sentence}", err=True)
