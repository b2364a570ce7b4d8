"""The members of a cluster as a client sees them: their statuses, and the leader's list."""

from collections.abc import Iterable
from typing import Protocol, runtime_checkable

from attrs import frozen

from coord.client.capabilities import implements
from coord.errors import CoordError
from coord.protocol.requests import MembersReply, MemberState, StatusReply

LIST_TIMEOUT_MS = 2_000.0


@frozen
class Member:
    """The status of one member, or why it does not answer.

    Attributes:
        endpoint: its address for clients.
        status: its status; None if it does not answer.
        error: why it does not; "" if it does.
    """

    endpoint: str
    status: StatusReply | None = None
    error: str = ""

    @classmethod
    def of(cls, endpoint: str, answer: StatusReply | CoordError) -> Member:
        """Return the member for an answer."""
        if isinstance(answer, CoordError):
            return cls(endpoint, error=str(answer) or type(answer).__name__)
        return cls(endpoint, answer)


@runtime_checkable
class AsksMembers(Protocol):
    """A client that can ask all members."""

    async def statuses(
        self, *, timeout: float | None = None
    ) -> dict[str, StatusReply | CoordError]:
        """Ask every known member at once."""
        ...


@runtime_checkable
class ListsMembers(Protocol):
    """A client that can ask the leader for the list of members."""

    async def members(self, *, timeout: float | None = None) -> MembersReply:
        """Ask the leader for the list of members."""
        ...


def statuses_of(members: Iterable[Member]) -> dict[str, StatusReply]:
    """Return the statuses of the members that answer, by endpoint."""
    return {member.endpoint: member.status for member in members if member.status is not None}


async def read_member_list(client: object) -> tuple[MemberState, ...]:
    """Return the members as known to the leader; none if it does not answer."""
    if not implements(client, ListsMembers):
        return ()
    try:
        return (await client.members(timeout=LIST_TIMEOUT_MS / 1000)).members
    except CoordError:
        return ()  # no leader, or one of an older version; the statuses of the members show it


def leader_text(members: Iterable[Member]) -> str:
    """Return who leads the cluster, according to the members that answer."""
    views = sorted(
        {
            (status.term, names.get(status.leader, f"{status.leader:x}") if status.leader else "")
            for status in (member.status for member in members)
            if status is not None
            for names in [{member.node: member.name for member in status.members}]
        }
    )
    if not views:
        return "nobody leads"
    texts = [f"{leader or 'nobody'} leads term {term}" for term, leader in views]
    return " or ".join(texts)
