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
from coord.server_setup import writer
from coord.server_setup.services import systemctl

peer_option = click.option(
    "--peer", metavar="ADDRESS", help="The member's peer address. Default: from its settings file."
)
client_option = click.option(
    "--client",
    metavar="ADDRESS",
    help="The member's client address. Default: from its settings file.",
)


@click.command(name="start")
@peer_option
@client_option
@click.option(
    "--initial-cluster",
    help="Create a cluster with these members instead of joining one: "
    "n1=tcp://host:port,n2=tcp://host:port. A member that is not listed joins them.",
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

    The member joins the cluster at --endpoints, unless you pass --initial-cluster. Running this
    command as the cluster's root user approves the new member. Only the addresses in its settings
    file are changed. To have certificates created for you, use `coord member invite` instead.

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

    After an upgrade or a settings change, run this on one machine at a time.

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
    """Rebuild this machine's member from the other members.

    Use this if the member's data is lost or damaged, or after another member was restored. The old
    data is not touched until the cluster is ready for the member to rejoin.

    \b
    Example:
        coord member rejoin
    """
    member = operator.member
    check_services(member.machine)
    config = member.config()
    with operator.connect(config, *(endpoints_from(via, {}) if via else ())) as client:
        listed = client.members().members
        others = [
            member_state
            for member_state in listed
            if member_state.name != member.name and member_state.node
        ]
        if not others:
            raise Misuse(f"{member.name} is the only member; use `coord member restore`")
        operator.service("stop")
        if any(member_state.name == member.name for member_state in listed):
            replace_stopped(client, member.name, config.advertise_peer)
        else:
            client.add_member(member.name, config.advertise_peer, learner=config.learner)
    # Change the settings first: with `initial-cluster` and no data, it would create a new cluster.
    member.change(_joining(tuple(member_state.peer for member_state in others)))
    if delete:
        member.delete_data()
    elif aside := member.set_data_aside():
        click.echo(f"its old data is in {aside}")
    note_members(
        member, [config.advertise_client, *(member_state.client for member_state in others)]
    )
    operator.service("enable", "--now")
    operator.wait(config, wait_ms)


@click.command(name="leave")
@as_operator
def leave(operator: Operator) -> None:
    """Remove this machine's member from its cluster.

    Also deletes the member's data and settings.

    The command fails if too few working members would remain. On a server created with `coord
    server set-up`, it also stops the workers, console, backup and timers. Running jobs get their
    grace period.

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
    note_members(member, [member_state.client for member_state in others])
    member.delete_data()
    member.file.unlink()
    click.echo(f"{member.name} is no longer a member")
    if any(member.machine.tls.glob("*.key")):
        click.echo(
            f"{member.machine.etc} still contains private keys; delete it before the machine is "
            "reused"
        )


def note_members(member: LocalMember, addresses: list[str]) -> None:
    """Let the services of a prepared machine find the cluster at these client addresses."""
    if member.is_prepared and any(addresses):
        writer.set_addresses(member.machine, list(dict.fromkeys(filter(None, addresses))))


def _joining(peers: tuple[str, ...]) -> dict[str, str | None]:
    return {"join": ",".join(peers), "initial-cluster": None}


def _approved_peers(operator: Operator, config: NodeConfig) -> tuple[str, ...]:
    """Add the member to the cluster if the user may, and return the others' peer addresses."""
    if not operator.addresses:
        raise click.UsageError("give --endpoints to join a cluster, or --initial-cluster")
    operator.refuse_plain(config)
    with operator.connect(config) as client:
        try:
            listed = client.status().members
        except Unavailable as error:
            click.echo(
                f"coord: treating the endpoints as peer addresses, because {error}", err=True
            )
            return operator.addresses
        peers = tuple(
            member_state.peer
            for member_state in listed
            if member_state.name != config.name and member_state.peer
        )
        operator.refuse_plain(config, *peers)
        if all(member_state.name != config.name for member_state in listed):
            _approve(client, config)
    return peers or (config.advertise_peer,)


def _approve(client: coord.Client, config: NodeConfig) -> None:
    try:
        client.add_member(config.name, config.advertise_peer, learner=config.learner)
    except Refused as error:
        # The member may still join with its certificate or an earlier approval. If it cannot,
        # its log names the command that root must run.
        if error.code not in (*NOT_LET_IN, ErrorCode.MEMBER_EXISTS):
            raise
