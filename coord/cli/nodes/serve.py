"""`coord serve`: runs one node in the foreground."""

import signal
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import attrs
import click

from coord.cli.nodes.gateway_process import gateway_beside
from coord.cli.nodes.node_options import tls_options, tuning_options
from coord.cli.settings import ConfigurableCommand, sources
from coord.config import NodeConfig, parse_initial_cluster
from coord.errors import CoordError, Corruption, Misuse, Refused
from coord.process.echo import end_if_unread
from coord.process.exit_codes import ExitCode
from coord.process.parent_death import die_with_parent
from coord.transport.base import TransportError
lazy import coord
lazy from coord.cli.nodes.member_access import NOT_LET_IN, access_to_members
lazy from coord.client.config.settings import endpoints_from
lazy from coord.node.serve import serve as serve_node
lazy from coord.node.server.logging import echo, make_log
lazy from coord.wal.identity import IDENTITY_NAME

_ASK_MS = 1_500.0  # time to find a client port at an address given to --join


@click.command(name="serve", cls=ConfigurableCommand)
@click.option(
    "--name",
    required=True,
    help="Name of this member. If it is not in --initial-cluster, it joins that cluster.",
)
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path),
    help="Folder for this member's log and snapshots; created if missing.",
)
@click.option(
    "--listen-peer", required=True, help="Listen address for the other members: tcp://host:port"
)
@click.option("--listen-client", required=True, help="Listen address for clients: tcp://host:port")
@click.option(
    "--allow-open",
    is_flag=True,
    help="Listen beyond this machine even if neither a login nor a certificate is required.",
)
@click.option(
    "--listen-http",
    help="Address for health checks and metrics: http://host:port, or https:// to use "
    "--cert-file. Default: none.",
)
@click.option(
    "--listen-etcd",
    metavar="HOST:PORT",
    help="Run a gateway for etcd clients at this address.",
)
@click.option(
    "--member-url",
    "member_urls",
    multiple=True,
    metavar="NAME=URL",
    help="With --listen-etcd: URL at which clients reach a member's gateway, if it differs from "
    "the listen address. May be repeated.",
)
@click.option(
    "--advertise-peer", help="Address at which other members reach --listen-peer, if different."
)
@click.option(
    "--advertise-client", help="Address at which clients reach --listen-client, if different."
)
@click.option(
    "--initial-cluster",
    help="To create a cluster: the peer addresses of all initial members, "
    "n1=tcp://host:port,n2=tcp://host:port.",
)
@click.option(
    "--join",
    metavar="ADDRESSES",
    help="To join a running cluster: addresses of some members, separated by commas.",
)
@click.option("--learner", is_flag=True, help="With --join: stay a learner (a non-voting member).")
@click.option(
    "--cluster-token",
    default="coord",
    show_default=True,
    help="Distinguishes clusters whose members have the same names.",
)
@click.option(
    "--at-once",
    is_flag=True,
    hidden=True,
    help="Create a throwaway cluster: look for no other members, and start at revision 1.",
)
@click.option("--from-clock", is_flag=True, hidden=True, help="With --at-once: not at revision 1.")
@click.option("--parent-pid", type=int, hidden=True, help="Exit when this process has ended.")
@tls_options
@tuning_options
def serve(
    initial_cluster: str | None,
    join: str | None,
    parent_pid: int | None,
    member_urls: tuple[str, ...],
    **options: Any,
) -> int:
    """Run one cluster member until SIGTERM or Ctrl-C.

    A new cluster starts once all members in --initial-cluster are running. Any other member joins
    through the addresses in --join, or otherwise in --initial-cluster. It receives the cluster's
    data, and votes once it has caught up.

    Later starts use the data folder and ignore both options. A member whose folder was emptied
    cannot rejoin automatically; see `coord member replace`.

    \b
    Example, for the first of three members:
        coord serve --name n1 --data-dir /var/lib/coord/n1 \\
            --listen-peer tcp://127.0.0.1:7411 --listen-client tcp://127.0.0.1:7412 \\
            --initial-cluster \\
            n1=tcp://127.0.0.1:7411,n2=tcp://127.0.0.1:7421,n3=tcp://127.0.0.1:7431
    """
    if not __debug__:
        raise Misuse("coord uses assertions as safety checks; run without python -O")
    if parent_pid is not None:
        die_with_parent(parent_pid, signal.SIGTERM)
    given = {name: value for name, value in options.items() if value is not None}
    members = parse_initial_cluster(initial_cluster) if initial_cluster is not None else {}
    typed = () if join is None else _addresses(join)
    if given["name"] in members or not members:
        typed = () if members else typed
        config = NodeConfig(initial_cluster=members, join=typed, **given)
    else:
        config = NodeConfig(join=typed or tuple(members.values()), **given)
        _refuse_misspelt_name(config, members)
    if typed:
        config = attrs.evolve(config, join=_members_at(typed, config))
    with gateway_beside(config, options["listen_etcd"], member_urls) as etcd_urls:
        code = _run(config, etcd_urls)
    end_if_unread(code)
    return code


def _refuse_misspelt_name(config: NodeConfig, members: Mapping[str, str]) -> None:
    for name, address in members.items():
        if config.peer_tls.reached(address) == config.advertise_peer:
            detail = f"name {config.name!r} is not in the initial cluster ({', '.join(members)})"
            raise Misuse(
                f"{detail}, but has the address of {name}; check --name and --initial-cluster"
            )


def _addresses(join: str) -> tuple[str, ...]:
    return endpoints_from(join, {})


def _members_at(typed: tuple[str, ...], config: NodeConfig) -> tuple[str, ...]:
    """Return the peer addresses for --join, which may also name client addresses."""
    if (config.data_dir / IDENTITY_NAME).exists():
        return typed  # already a member: its data folder has the addresses
    addresses = [config.client_tls.reached(address) for address in typed]
    with coord.connect(addresses, timeout=_ASK_MS / 1000, **access_to_members(config)) as client:
        try:
            members = client.status().members
        except CoordError as error:
            if error.code in NOT_LET_IN:
                hint = "or use a member's peer address in --join, which needs no login"
                raise Refused(f"{', '.join(typed)}: {error}; {hint}", error.code) from error
            return typed  # not a client address
    return tuple(member.peer for member in members if member.peer)


def _run(config: NodeConfig, etcd_urls: Callable[[], tuple[str, ...]]) -> int:
    if setting_sources := sources():
        log = make_log(config.name, config.log_level, config.log_format)
        log.info("settings read", file=setting_sources.file, variables=setting_sources.variables)
    try:
        return serve_node(config, etcd_urls=etcd_urls)
    except Corruption as error:
        # This exit code tells a service manager that another start would not help.
        raise Misuse(str(error)) from error
    except (TransportError, OSError) as error:
        raise CoordError(f"{config.name}: {error}") from error
    except KeyboardInterrupt:
        # Until the node handles signals itself, there is nothing to shut down.
        sys.exit(ExitCode.INTERRUPTED)
    finally:
        echo.finish()
