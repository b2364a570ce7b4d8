"""`coord transfer-leader`: make another member the leader."""

import click

import coord
from coord.cli.connection import with_client
from coord.cli.output import Format, Table, print_result, write_out
from coord.errors import ErrorCode, error_from
from coord.protocol.requests import MemberStatus


@click.command(name="transfer-leader")
@click.argument("member", required=False)
@write_out()
@with_client
def transfer_leader(client: coord.Client, form: Format, member: str | None) -> None:
    """Make MEMBER the leader. If you omit MEMBER, the current leader chooses its successor.

    MEMBER is a name or id from `coord status`. The command returns when the transfer has started.
    Writes are delayed briefly, but not lost.

    \b
    Example:
        coord transfer-leader n2
    """
    members = client.status().members
    target = _find(member, members).node if member else 0
    reply = client.transfer_leader(target)
    names = {known.node: known.name for known in members}
    # 0: the leader has not named its choice.
    name = names.get(reply.target, "another member")
    print_result(
        form,
        {"target": reply.target, "name": name},
        f"transferring leadership to {name}",
        Table(("transferring leadership to", "id"), [(name, f"{reply.target:x}")]),
    )


def _find(text: str, members: tuple[MemberStatus, ...]) -> MemberStatus:
    for member in members:
        if text in (member.name, f"{member.node:x}"):
            return member
    known = ", ".join(sorted(member.name for member in members))
    raise error_from(ErrorCode.INVALID_OPTION, f"no member {text!r}; the members are {known}")
