"""Requests about nodes instead of keys: state, leadership, members, snapshots.

Part of the asyncio client, in a separate file to keep both short.
"""

import asyncio
import contextlib
import math
from typing import Any, cast

from coord.aliases import Duration, to_ms
from coord.client import ops
from coord.client.config.settings import endpoints_from
from coord.client.driver import Driver
from coord.client.sans_io.reads import LEADER
from coord.errors import CoordError, ErrorCode, Unavailable, error_from
from coord.protocol.requests import (
    ChangeMembers,
    HashReply,
    HashSlice,
    HashSliceReply,
    HashState,
    ListMembers,
    LogReply,
    MemberAct,
    MembersReply,
    ReadLog,
    ReadOp,
    SnapshotNext,
    SnapshotPartReply,
    Status,
    StatusReply,
    TransferLeader,
    TransferReply,
)
lazy from coord.config import MEMBER_NAME, address_fault

STATUSES_TIMEOUT_MS = 2_000.0


def _reachable(address: str) -> str:
    """Return a peer address with its scheme."""
    (written,) = endpoints_from([address], {})
    fault = address_fault("address", written, reachable=True)
    if fault:
        raise error_from(ErrorCode.INVALID_OPTION, fault)
    return written


class NodeCalls:
    """The methods of `coord.aio.Client` that inspect and manage cluster members."""

    _driver: Driver

    async def status(
        self, endpoint: str | None = None, *, timeout: Duration | None = None
    ) -> StatusReply:
        """Return the state of the node at `endpoint`, or of the one used for reads."""
        timeout_ms = to_ms("timeout", timeout)
        reply = await self._read(Status(), timeout_ms, serializable=True, endpoint=endpoint)
        return cast(StatusReply, reply)

    async def statuses(
        self, *, timeout: Duration | None = None
    ) -> dict[str, StatusReply | CoordError]:
        """Return the state of every known node, or the error if it does not answer.

        Here, `timeout` None means two seconds, so that a node that is down does not delay the
        others. The client's first login may take as long as the client's own timeout.
        """
        timeout_ms = to_ms("timeout", timeout, STATUSES_TIMEOUT_MS)
        with contextlib.suppress(CoordError):
            await self._find_members(timeout_ms)
        endpoints = self._driver.endpoints()
        outcomes = await asyncio.gather(
            *(self.status(endpoint, timeout=timeout_ms / 1000) for endpoint in endpoints),
            return_exceptions=True,
        )
        answers: dict[str, StatusReply | CoordError] = {}
        for endpoint, answer in zip(endpoints, outcomes, strict=True):
            if not isinstance(answer, (StatusReply, CoordError)):
                raise answer
            answers[endpoint] = answer
        return answers

    async def _find_members(self, timeout_ms: float) -> None:
        """Wait for any node's answer, which names the other members."""
        driver = self._driver
        is_new = not (driver.is_running and driver.is_greeted)
        try:
            await self.status(timeout=timeout_ms / 1000)
        except Unavailable:
            left_ms = driver.settings.timeout_ms - timeout_ms
            if not (is_new and driver.has_begun_login and left_ms > 0):
                raise
            await self.status(timeout=left_ms / 1000)

    async def hash_state(
        self, endpoint: str | None = None, *, revision: int = 0, timeout: Duration | None = None
    ) -> HashReply:
        """Return the hash of a node's store at its applied index.

        With `revision`, the hash covers the keys at that revision, and is equal on all members that
        have reached it. Members of older versions do not support this, and answer with
        `of_revision` 0.

        Raises:
            Refused: that revision is compacted on the node, or has not been reached yet.
        """
        timeout_ms = to_ms("timeout", timeout)
        ops.natural(revision=revision)
        wait_ms = self._driver.settings.timeout_ms if timeout_ms is None else timeout_ms
        request = HashState(revision, math.ceil(wait_ms) if 0 < wait_ms < 2**63 else 0)
        reply = await self._read(request, timeout_ms, serializable=True, endpoint=endpoint)
        return cast(HashReply, reply)

    async def _hash_slice(self, endpoint: str, request: HashSlice) -> HashSliceReply:
        """Return the hash of some keys of a node, for `coord.doctor.comparison`."""
        reply = await self._read_if_supported(request, request.timeout_ms, True, endpoint)
        return cast(HashSliceReply, reply)

    async def snapshot_part(
        self,
        snapshot: int = 0,
        part: int = 0,
        endpoint: str | None = None,
        *,
        timeout: Duration | None = None,
    ) -> SnapshotPartReply:
        """Return one part of a snapshot of a node's store; snapshot 0 starts a new one.

        Parts are numbered from 0 and must be read in order. The last one can be read again after a
        lost answer.
        """
        timeout_ms = to_ms("timeout", timeout)
        ops.natural(snapshot=snapshot, part=part)
        request = SnapshotNext(snapshot, part)
        reply = await self._read(
            request, timeout_ms, serializable=bool(snapshot), endpoint=endpoint
        )
        return cast(SnapshotPartReply, reply)

    async def read_log(
        self, first: int = 0, endpoint: str | None = None, *, timeout: Duration | None = None
    ) -> LogReply:
        """Return about 1 MiB of committed log entries from index `first` on, for a backup.

        The node at `endpoint`, by default the leader, answers once it is up to date.

        Raises:
            Refused: the user is not root.
        """
        timeout_ms = to_ms("timeout", timeout)
        ops.natural(first=first)
        reply = await self._read_if_supported(ReadLog(first), timeout_ms, False, endpoint or LEADER)
        return cast(LogReply, reply)

    async def transfer_leader(
        self, target: int = 0, *, timeout: Duration | None = None
    ) -> TransferReply:
        """Transfer leadership to the node `target`; with 0, the leader chooses."""
        timeout_ms = to_ms("timeout", timeout)
        ops.natural(target=target)
        return cast(
            TransferReply, await self._read(TransferLeader(target), timeout_ms, True, LEADER)
        )

    async def members(self, *, timeout: Duration | None = None) -> MembersReply:
        """Return the members of the cluster and their state, as seen by the leader."""
        timeout_ms = to_ms("timeout", timeout)
        return await self._ask_leader(ListMembers(), timeout_ms)

    async def add_member(
        self, name: str, address: str, *, learner: bool = False, timeout: Duration | None = None
    ) -> MembersReply:
        """Add a new member with this name and peer address.

        The member is listed as "expected" until you start it. It becomes a voter once it has caught
        up, unless `learner` is true.

        Returns:
            All members, including the new one.

        Raises:
            Misuse: the name or address is invalid.
            Refused: another member has that name or address.
            MaybeDone: no answer in time; repeating the call is safe. This also applies to the other
                methods that change members.
        """
        timeout_ms = to_ms("timeout", timeout)
        op = ChangeMembers(MemberAct.ADD, name, _reachable(address), learner)
        return await self._change(op, timeout_ms)

    async def remove_member(self, name: str, *, timeout: Duration | None = None) -> MembersReply:
        """Remove a member, which then exits.

        Raises:
            Refused: there is no such member, or the remaining members would have no quorum.
        """
        timeout_ms = to_ms("timeout", timeout)
        return await self._change(ChangeMembers(MemberAct.REMOVE, name), timeout_ms)

    async def promote_member(self, name: str, *, timeout: Duration | None = None) -> MembersReply:
        """Promote a learner to a voting member.

        Raises:
            Refused: there is no such member, or it has not caught up.
        """
        timeout_ms = to_ms("timeout", timeout)
        return await self._change(ChangeMembers(MemberAct.PROMOTE, name), timeout_ms)

    async def move_member(
        self, name: str, address: str, *, timeout: Duration | None = None
    ) -> MembersReply:
        """Change the peer address of a member.

        Raises:
            Misuse: the address is invalid.
            Refused: there is no such member, or another member has that address.
        """
        timeout_ms = to_ms("timeout", timeout)
        op = ChangeMembers(MemberAct.MOVE, name, _reachable(address))
        return await self._change(op, timeout_ms)

    async def replace_member(
        self, name: str, address: str = "", *, timeout: Duration | None = None
    ) -> MembersReply:
        """Replace a member that has lost its data.

        Afterwards, start it with an empty folder. It votes once it has caught up.

        Args:
            name: name of the member.
            address: its new peer address; "" to keep the old one.
            timeout: how long to wait; None for the client's default.

        Raises:
            Refused: there is no such member, it is still running, or too few other members are
                running.
        """
        timeout_ms = to_ms("timeout", timeout)
        where = _reachable(address) if address else ""
        return await self._change(ChangeMembers(MemberAct.REPLACE, name, where), timeout_ms)

    async def _change(self, op: ChangeMembers, timeout_ms: float | None) -> MembersReply:
        if not MEMBER_NAME.fullmatch(str(op.name)):
            detail = f"invalid name {op.name!r:.100}: use up to 63 letters, digits, '.', '_', '-'"
            raise error_from(ErrorCode.INVALID_OPTION, detail)
        try:
            return await self._ask_leader(op, timeout_ms)
        except Unavailable as error:
            if error.code is not ErrorCode.TIMED_OUT:
                raise
            raise error_from(ErrorCode.LOST_ANSWER, str(error)) from error

    async def _ask_leader(
        self, op: ListMembers | ChangeMembers, timeout_ms: float | None
    ) -> MembersReply:
        return cast(MembersReply, await self._read_if_supported(op, timeout_ms, True, LEADER))

    async def _read_if_supported(
        self, op: ReadOp, timeout_ms: float | None, serializable: bool, endpoint: str
    ) -> Any:
        try:
            return await self._read(op, timeout_ms, serializable, endpoint)
        except CoordError as error:
            if error.code is not ErrorCode.MALFORMED:
                raise
            # The request is valid, so the node must be too old to support it.
            who = "the leader" if endpoint == LEADER else endpoint
            detail = f"{who}; update and restart it first"
            raise error_from(ErrorCode.MEMBERS_TOO_OLD, detail) from error

    async def _read(
        self,
        request: ReadOp,
        timeout_ms: float | None,
        serializable: bool = False,
        endpoint: str | None = None,
    ) -> Any:
        if not self._driver.is_running:
            await self._driver.start()
        return await self._driver.read(request, timeout_ms, serializable, endpoint or "")
