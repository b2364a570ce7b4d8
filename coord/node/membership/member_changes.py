"""Computes the new member list for a requested change, and refuses unsafe changes. Pure.

Each function takes the current list and returns the next one, or raises an error that says what
would go wrong and what to do first. A change that is already in effect changes nothing, so requests
can be repeated after a lost answer. Only one voter changes at a time, so that any majority of the
old list and any majority of the new one share a member.
"""

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace as replace_fields

from coord.errors import ErrorCode, error_from
from coord.protocol import limits
from coord.protocol.requests import ChangeMembers, MemberAct
from coord.raft.messages import Member, Membership
from coord.raft.quorum import majority

_REMOVED_MAX = 64  # removed members that are remembered, to inform them if they return


class Health(msgspec.Struct, frozen=True):
    """The state of the members, as known to the leader."""

    leader: int
    alive: frozenset[int]
    """Members heard from recently, including the leader."""
    ready: frozenset[int]
    """Learners that have nearly the whole log."""


def changed(members: Membership, op: ChangeMembers, health: Health) -> Membership:
    """Return the list after `op`; an equal one if nothing changes.

    Args:
        members: the current list, with its directory.
        op: the requested change.
        health: the state of the members.

    Raises:
        CoordError: the change is not possible, or not now; nothing was changed.
    """
    match op.act:
        case MemberAct.ADD:
            return expect(members, Member(0, op.name, op.address, op.learner))
        case MemberAct.REMOVE:
            return remove(members, op.name, health)
        case MemberAct.PROMOTE:
            return promote(members, op.name, health)
        case MemberAct.MOVE:
            return move(members, op.name, op.address)
        case MemberAct.REPLACE:
            return replace(members, op.name, op.address, health)


def find(members: Membership, name: str) -> Member:
    """Return the member with this name; raise Refused if there is none."""
    for member in members.directory:
        if member.name == name:
            return member
    known = ", ".join(member.name for member in members.directory)
    raise error_from(ErrorCode.MEMBER_NOT_FOUND, f"{name!r}; the members are {known}")


def expect(members: Membership, wanted: Member) -> Membership:
    """Expect a new member with this name; the number of its folder is not known yet."""
    for member in members.directory:
        if member.name == wanted.name:
            if member == wanted:
                return members
            if member.node:
                raise error_from(
                    ErrorCode.MEMBER_EXISTS,
                    f"{wanted.name} is a member; to move it: coord member move; if its data folder"
                    " is lost: coord member replace",
                )
    directory = [member for member in members.directory if member.name != wanted.name]
    _check_address(directory, wanted)
    return with_directory(members, (*directory, wanted))


def admit(members: Membership, newcomer: Member) -> Membership:
    """Add a member as a learner, replacing its expected entry, if there is one."""
    directory = [member for member in members.directory if member.name != newcomer.name]
    _check_address(directory, newcomer)
    if len(members.learners) >= limits.LEARNERS_MAX:
        detail = (
            f"the maximum is {limits.LEARNERS_MAX}; wait until they become voters, or remove one"
        )
        raise error_from(ErrorCode.TOO_MANY_LEARNERS, detail)
    learners = tuple(sorted((*members.learners, newcomer.node)))
    return with_directory(replace_fields(members, learners=learners), (*directory, newcomer))


def remove(members: Membership, name: str, health: Health) -> Membership:
    """Remove a member or an expected member."""
    is_here = any(member.name == name for member in members.directory)
    if not is_here and any(member.name == name for member in members.removed):
        return members
    gone = find(members, name)
    directory = tuple(member for member in members.directory if member is not gone)
    if not gone.node:
        return with_directory(members, directory)
    voters = _without(members.voters, gone.node)
    if not voters:
        raise error_from(
            ErrorCode.QUORUM_AT_RISK, f"{name} is the last voting member: stop it instead"
        )
    if voters != members.voters:
        _check_quorum(members, voters, health, f"without {name}")
    removed = (*members.removed, gone)[-_REMOVED_MAX:]
    learners = _without(members.learners, gone.node)
    return with_directory(
        replace_fields(members, voters=voters, learners=learners, removed=removed), directory
    )


def promote(members: Membership, name: str, health: Health) -> Membership:
    """Give a learner a vote."""
    named_member = find(members, name)
    if named_member.node in members.voters:
        return members
    if not named_member.node:
        raise error_from(ErrorCode.LEARNER_NOT_READY, f"{name} has not joined yet: start it first")
    if named_member.node not in health.ready:
        raise error_from(ErrorCode.LEARNER_NOT_READY, f"{name} is still behind: try again later")
    voters = tuple(sorted((*members.voters, named_member.node)))
    _check_quorum(members, voters, health, f"with {name} voting")
    directory = [
        Member(member.node, member.name, member.address) if member is named_member else member
        for member in members.directory
    ]
    learners = _without(members.learners, named_member.node)
    return with_directory(replace_fields(members, voters=voters, learners=learners), directory)


def move(members: Membership, name: str, address: str) -> Membership:
    """Change the address of a member."""
    named_member = find(members, name)
    if named_member.address == address:
        return members
    moved = Member(named_member.node, named_member.name, address, named_member.is_observer)
    directory = [member for member in members.directory if member is not named_member]
    _check_address(directory, moved)
    return with_directory(members, (*directory, moved))


def replace(members: Membership, name: str, address: str, health: Health) -> Membership:
    """Remove a member that has lost its data folder, and expect a new one with the same name."""
    lost = find(members, name)
    if not lost.node:
        return members if not address else move(members, name, address)
    if lost.node in health.alive:
        raise error_from(
            ErrorCode.MEMBER_IS_ALIVE, f"{name} is running and has its data: stop it first"
        )
    observer = lost.is_observer
    expected = Member(0, name, address or lost.address, observer)
    return expect(remove(members, name, health), expected)


def with_directory(members: Membership, directory: Iterable[Member]) -> Membership:
    """Return the list with a new directory, sorted by name."""
    in_order = tuple(sorted(directory, key=lambda member: member.name))
    return replace_fields(members, directory=in_order)


def _without(nodes: tuple[int, ...], gone: int) -> tuple[int, ...]:
    return tuple(node for node in nodes if node != gone)


def _check_address(others: Iterable[Member], member: Member) -> None:
    for other in others:
        if other.address == member.address:
            detail = f"{member.address} is the address of {other.name}"
            raise error_from(ErrorCode.ADDRESS_EXISTS, detail)


def _check_quorum(members: Membership, voters: tuple[int, ...], health: Health, how: str) -> None:
    """Refuse a list of voters if too few of them are alive for a majority."""
    alive = [node for node in voters if node in health.alive]
    if len(alive) >= majority(voters):
        return
    names = {member.node: member.name for member in members.directory}
    silent = " and ".join(names[node] for node in voters if node not in health.alive)
    raise error_from(
        ErrorCode.QUORUM_AT_RISK,
        f"{how} {majority(voters)} of {len(voters)} must answer, and {silent} do not: start them,"
        " or remove them first",
    )
