"""`coord member`: list and change the members of a running cluster."""

import click

import coord
from coord.cli.connection import with_client
from coord.cli.exits import ExitCode
from coord.cli.members import invitation, invite, join, restore, service
from coord.cli.output import Format, print_json, print_table, write_out
from coord.diagnostics.clusters import reported_members
from coord.errors import Unavailable
from coord.protocol.requests import MembersReply, MemberState, StatusReply

_LEADER_MS = 3_000.0  # longer than nearly every election
_COLUMNS = ("name", "id", "role", "peer address", "client address", "behind", "heard", "version")


@click.group(name="member")
def member() -> None:
    """List and change the members of a running cluster.

    \b
    These commands act on the local machine and its systemd service:
        invite, join   add a machine, or replace a lost one
        rejoin         rebuild a member that has lost its data
        restore        restore a backup
        restart        restart the member after an upgrade
        leave          remove the member permanently

    \b
    Example:
        coord member list
    """


for _command in (
    *(invite.invite, join.join, restore.restore),
    *(service.start, service.restart, service.rejoin, service.leave),
):
    member.add_command(_command)


@member.command(name="list")
@write_out(Format.TABLE)
@with_client
def list_members(client: coord.Client, form: Format) -> int:
    """Show the leader's view of every member.

    `behind` is the number of log entries that the member has not confirmed, and `heard` the time
    since the leader last heard from it. An expected member has not been started yet.

    If the leader cannot be reached from here, the view of the other members is shown, with the
    reason on stderr, and the exit code is 4.

    \b
    Example:
        coord member list
    """
    client.status()  # the login gets the whole timeout, and the leader only a short one
    try:
        _show(client.members(timeout_ms=_patience_ms()), form)
    except Unavailable as error:
        answers = client.statuses()
        statuses = {at: answer for at, answer in answers.items() if isinstance(answer, StatusReply)}
        if not statuses:
            raise
        _show(reported_members(statuses), form)
        names = " and ".join(sorted(answer.name for answer in statuses.values()))
        click.echo(f"{error}; showing the view of {names}", err=True)
        return ExitCode.UNAVAILABLE
    return ExitCode.OK


def _patience_ms() -> float:
    """Return how long to wait for the leader before asking the other members."""
    timeout_ms: float = click.get_current_context().params["timeout_ms"]
    return min(timeout_ms, _LEADER_MS)


@member.command(name="add")
@click.argument("name")
@click.argument("address")
@click.option("--learner", is_flag=True, help="Add it as a permanent learner, without a vote.")
@write_out()
@with_client
def add(client: coord.Client, form: Format, name: str, address: str, learner: bool) -> None:
    """Add the member NAME with the peer address ADDRESS.

    Members started with --join normally add themselves. If the cluster requires login but no peer
    certificates, root must approve each new member with this command. Adding a member in advance
    also reserves its name and address, and lets it start with the cluster's --initial-cluster
    instead of --join.

    \b
    Example:
        coord member add n4 tcp://127.0.0.1:7441
    """
    reply = client.add_member(name, address, learner=learner)
    if form is Format.SIMPLE:
        found = _find(reply, name)
        click.echo(f"{name} is expected at {found.peer}; start it:")
        peers = ",".join(each.peer for each in reply.members if each.node)
        click.echo(
            f"coord serve --name {name} --join {peers} --listen-peer {found.peer}"
            " --listen-client ADDRESS --data-dir FOLDER"
        )
    else:
        _show(reply, form)


@member.command(name="remove")
@click.argument("name")
@write_out()
@with_client
def remove(client: coord.Client, form: Format, name: str) -> None:
    """Remove the member NAME, which then exits. A leader first hands over its leadership.

    The removal is rejected if too few working members would remain, and the error says what to do
    first. Any unused invitation for NAME is revoked, even if the removal is rejected.

    \b
    Example:
        coord member remove n3
    """
    invitation.withdraw(client, name)
    _print_result(client.remove_member(name), form, f"{name} is no longer a member")


@member.command(name="promote")
@click.argument("name")
@write_out()
@with_client
def promote(client: coord.Client, form: Format, name: str) -> None:
    """Make the learner NAME a voting member.

    This is only needed for members started or added with --learner.

    \b
    Example:
        coord member promote n4
    """
    _print_result(client.promote_member(name), form, f"{name} votes")


@member.command(name="move")
@click.argument("name")
@click.argument("address")
@write_out()
@with_client
def move(client: coord.Client, form: Format, name: str, address: str) -> None:
    """Change the peer ADDRESS of the member NAME.

    Stop the member, copy its data folder to the new machine, run this command, and start the member
    there.

    \b
    Example:
        coord member move n2 tcp://127.0.0.1:7521
    """
    _print_result(client.move_member(name, address), form, f"{name} now has the address {address}")


@member.command(name="replace")
@click.argument("name")
@click.argument("address", required=False, default="")
@write_out()
@with_client
def replace(client: coord.Client, form: Format, name: str, address: str) -> None:
    """Replace the member NAME after losing its disk.

    Pass ADDRESS if the member's address has changed.

    Afterwards, start the member as before, with an empty data folder. It votes once it has caught
    up. The command fails if NAME is still running.

    \b
    Example:
        coord member replace n2
    """
    words = f"{name} can rejoin: start it with an empty data folder"
    _print_result(client.replace_member(name, address), form, words)


def _print_result(reply: MembersReply, form: Format, words: str) -> None:
    if form is Format.SIMPLE:
        click.echo(words)
    else:
        _show(reply, form)


def _find(reply: MembersReply, name: str) -> MemberState:
    return next(each for each in reply.members if each.name == name)


def _show(reply: MembersReply, form: Format) -> None:
    if form is Format.JSON:
        print_json(
            {
                "header": {"cluster_id": reply.cluster},
                "members": [_as_json(each) for each in reply.members],
            }
        )
    elif form is Format.TABLE:
        print_table(_COLUMNS, map(_row, reply.members))
    else:
        for each in reply.members:
            click.echo(", ".join(_row(each)))


def _row(each: MemberState) -> tuple[str, ...]:
    heard = "never" if each.silent_ms < 0 else f"{each.silent_ms / 1000:.1f} s ago"
    is_here = each.node != 0
    return (
        each.name,
        f"{each.node:x}" if is_here else "",
        f"{each.role} (permanent)" if each.observer else each.role,
        each.peer,
        each.client,
        str(each.behind) if is_here and each.behind >= 0 else "",
        heard if is_here and each.role != "leader" else "",
        each.version,
    )


def _as_json(each: MemberState) -> dict[str, object]:
    return {
        "ID": each.node,
        "name": each.name,
        "peerURLs": [each.peer],
        "clientURLs": [each.client] if each.client else [],
        "isLearner": each.role == "learner",
        "role": each.role,
        "behind": each.behind,
        "silentMs": each.silent_ms,
        "version": each.version,
        "sinceMs": each.since_ms,
        "receivesSnapshot": each.receives_snapshot,
        "snapshotBytes": each.snapshot_bytes,
        "snapshotSentBytes": each.snapshot_sent_bytes,
    }
