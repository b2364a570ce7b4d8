"""`coord member`: list and change the members of a running cluster."""

import click

import coord
from coord.cli.connection import with_client
from coord.cli.lazy_commands import LazyCommands
from coord.cli.members import invitation
from coord.cli.output import Format, Table, print_result, write_out
from coord.doctor.clusters import reported_members
from coord.errors import Unavailable
from coord.process.exit_codes import ExitCode
from coord.protocol.requests import MembersReply, MemberState, StatusReply

_LEADER_MS = 3_000.0  # longer than nearly every election
_COLUMNS = ("name", "id", "role", "peer address", "client address", "behind", "heard", "version")

_IN_OTHER_MODULES = {
    "invite": "invite:invite",
    "join": "join:join",
    "leave": "service:leave",
    "rejoin": "service:rejoin",
    "restart": "service:restart",
    "restore": "restore:restore",
    "start": "service:start",
}


@click.group(name="member", commands=LazyCommands("coord.cli.members", _IN_OTHER_MODULES))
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
        _show(client.members(timeout=_patience_ms() / 1000), form)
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
    peers = ",".join(member_state.peer for member_state in reply.members if member_state.node)
    peer = _find(reply, name).peer
    _show(
        reply,
        form,
        f"{name} is expected at {peer}; start it:\n"
        f"coord serve --name {name} --join {peers} --listen-peer {peer}"
        " --listen-client ADDRESS --data-dir FOLDER",
    )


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
    _show(client.remove_member(name), form, f"{name} is no longer a member")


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
    _show(client.promote_member(name), form, f"{name} votes")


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
    _show(client.move_member(name, address), form, f"{name} now has the address {address}")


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
    _show(client.replace_member(name, address), form, words)


def _find(reply: MembersReply, name: str) -> MemberState:
    return next(member_state for member_state in reply.members if member_state.name == name)


def _show(reply: MembersReply, form: Format, text: str = "") -> None:
    print_result(
        form,
        lambda: {
            "header": {"cluster_id": reply.cluster},
            "members": [_as_json(member_state) for member_state in reply.members],
        },
        text or (", ".join(_row(member_state)) for member_state in reply.members),
        Table(_COLUMNS, map(_row, reply.members)),
    )


def _row(member_state: MemberState) -> tuple[str, ...]:
    last_heard = (
        "never" if member_state.silent_ms < 0 else f"{member_state.silent_ms / 1000:.1f} s ago"
    )
    is_here = member_state.node != 0
    return (
        member_state.name,
        f"{member_state.node:x}" if is_here else "",
        f"{member_state.role} (permanent)" if member_state.observer else member_state.role,
        member_state.peer,
        member_state.client,
        str(member_state.behind) if is_here and member_state.behind >= 0 else "",
        last_heard if is_here and member_state.role != "leader" else "",
        member_state.version,
    )


def _as_json(member_state: MemberState) -> dict[str, object]:
    return {
        "ID": member_state.node,
        "name": member_state.name,
        "peerURLs": [member_state.peer],
        "clientURLs": [member_state.client] if member_state.client else [],
        "isLearner": member_state.role == "learner",
        "role": member_state.role,
        "behind": member_state.behind,
        "silentMs": member_state.silent_ms,
        "version": member_state.version,
        "sinceMs": member_state.since_ms,
        "receivesSnapshot": member_state.receives_snapshot,
        "snapshotBytes": member_state.snapshot_bytes,
        "snapshotSentBytes": member_state.snapshot_sent_bytes,
    }
