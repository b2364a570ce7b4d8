"""`coord member start`, `restart`, `rejoin` and `leave`: the service of this machine's member."""

import click

import coord
from coord.cli.members.local_member import LocalMember
from coord.cli.members.operator import (
    Operator,
    as_operator,
    check_services,
    replace_stopped,
    wait_option,
)
from coord.cli.nodes.member_access import NOT_LET_IN
from coord.client.config.settings import endpoints_from
from coord.config import NodeConfig, parse_initial_cluster
from coord.errors import ErrorCode, Misuse, Refused, Unavailable
from coord.machine import writer
from coord.machine.services import systemctl

peer_option = click.option(
    "--peer", metavar="ADDRESS", help="Its address for members. Default: that of its settings."
)
client_option = click.option(
    "--client", metavar="ADDRESS", help="Its address for clients. Default: that of its settings."
)


@click.command(name="start")
@peer_option
@client_option
@click.option(
    "--initial-cluster",
    help="Create a cluster of these members, n1=tcp://host:port,n2=tcp://host:port, instead of "
    "joining that of --endpoints.",
)
@wait_option
@as_operator
def start(
    operator: Operator,
    peer: str | None,
    client: str | None,
    initial_cluster: str | None,
    wait_ms: int,
) -> None:
    """Start this machine's member with custom settings.

    You supply the settings and certificates.

    The member joins the cluster of --endpoints, and root approves it by running this. In its
    settings, only the addresses change. `coord member invite` also brings the certificates.

    \b
    Example:
        coord member start --config /etc/coord/n4.toml --endpoints tls://10.0.0.1:7412
    """
    member = operator.member
    check_services(member.machine)
    changes: dict[str, str | None] = {**member.moved(peer, client)}
    config = member.config(changes)
    if initial_cluster is None:
        changes |= _joining(_approved_peers(operator, config))
    elif member.name in parse_initial_cluster(initial_cluster):
        changes |= {"initial-cluster": initial_cluster, "join": None}
    else:
        changes |= _joining(tuple(parse_initial_cluster(initial_cluster).values()))
    member.change(changes)
    operator.service("enable", "--now")
    if initial_cluster is None:  # a new cluster begins only with its last member
        operator.wait(config, wait_ms)


@click.command(name="restart")
@wait_option
@as_operator
def restart(operator: Operator, wait_ms: int) -> None:
    """Restart this machine's member, and wait until it has caught up.

    After an upgrade or a change of settings, run it on one machine after the other.

    \b
    Example:
        coord member restart
    """
    check_services(operator.member.machine)
    config = operator.member.config()
    operator.service("restart")
    operator.wait(config, wait_ms)


@click.command(name="rejoin")
@click.option(
    "--via", metavar="ADDRESS", help="Client address of a running member, if not in --endpoints."
)
@click.option("--delete", is_flag=True, help="Delete its old data instead of keeping NAME.old.")
@wait_option
@as_operator
def rejoin(operator: Operator, via: str | None, delete: bool, wait_ms: int) -> None:
    """Fill this machine's member anew from the others.

    Use it when its data are lost or damaged, or after another member was restored. The old data
    are touched only once the cluster expects the member.

    \b
    Example:
        coord member rejoin
    """
    member = operator.member
    check_services(member.machine)
    config = member.config()
    with operator.connect(config, *(endpoints_from(via, {}) if via else ())) as client:
        listed = client.members().members
        others = [each for each in listed if each.name != member.name and each.node]
        if not others:
            raise Misuse(f"{member.name} is the only member; use `coord member restore`")
        operator.service("stop")
        if any(each.name == member.name for each in listed):
            replace_stopped(client, member.name, config.advertise_peer)
        else:
            client.add_member(member.name, config.advertise_peer, learner=config.learner)
    # Before the data go: as an initial member with an empty folder, it could found a cluster.
    member.change(_joining(tuple(each.peer for each in others)))
    if delete:
        member.delete_data()
    elif aside := member.set_data_aside():
        click.echo(f"its old data are in {aside}")
    note_members(member, [config.advertise_client, *(each.client for each in others)])
    operator.service("enable", "--now")
    operator.wait(config, wait_ms)


@click.command(name="leave")
@as_operator
def leave(operator: Operator) -> None:
    """Remove this machine's member from its cluster.

    Also deletes the member's data and settings.

    It is refused if too few of the other members would answer. On a server of `coord server
    set-up`, workers, console, backup and timers stop too; running jobs get their grace period.

    \b
    Example:
        coord member leave
    """
    member = operator.member
    check_services(member.machine)
    with operator.connect(member.config()) as client:
        others = client.remove_member(member.name).members
    for unit in member.machine.side_services() if member.is_prepared else ():
        systemctl(member.machine, "disable", "--now", unit)
    operator.service("disable", "--now")
    note_members(member, [each.client for each in others])
    member.delete_data()
    member.file.unlink()
    click.echo(f"{member.name} is no longer a member")
    if any(member.machine.tls.glob("*.key")):
        click.echo(f"{member.machine.etc} still has keys; delete it before the machine is reused")


def note_members(member: LocalMember, addresses: list[str]) -> None:
    """Let the services of a prepared machine find the cluster at these client addresses."""
    if member.is_prepared and any(addresses):
        writer.set_addresses(member.machine, list(dict.fromkeys(filter(None, addresses))))


def _joining(peers: tuple[str, ...]) -> dict[str, str | None]:
    return {"join": ",".join(peers), "initial-cluster": None}


def _approved_peers(operator: Operator, config: NodeConfig) -> tuple[str, ...]:
    """Return the peer addresses of the cluster, which then expects the member if root asks."""
    if not operator.addresses:
        raise click.UsageError("give --endpoints to join a cluster, or --initial-cluster")
    operator.refuse_plain(config)
    with operator.connect(config) as client:
        try:
            listed = client.status().members
        except Unavailable as error:
            click.echo(f"coord: taken for addresses of peers, since {error}", err=True)
            return operator.addresses
        peers = tuple(each.peer for each in listed if each.name != config.name and each.peer)
        operator.refuse_plain(config, *peers)
        if all(each.name != config.name for each in listed):
            _approve(client, config)
    return peers or (config.advertise_peer,)


def _approve(client: coord.Client, config: NodeConfig) -> None:
    try:
        client.add_member(config.name, config.advertise_peer, learner=config.learner)
    except Refused as error:
        # Its certificate or an earlier approval may admit it; else its log says what root must do.
        if error.code not in (*NOT_LET_IN, ErrorCode.MEMBER_EXISTS):
            raise
