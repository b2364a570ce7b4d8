"""The service Cluster: lists and changes members.

Where the member list shows a gateway that runs:

- alongside a member, at an address of its own: at that address.
- alongside a member, at `0.0.0.0` or `[::]`: at the host of the member's `--advertise-client`.
- alongside a member, behind a proxy or a mapped port: at the URL in `--member-url NAME=URL`, given
  to that member.
- on its own: only in its own responses, as the URL of the member that it uses, and only if that
  member has no gateway.

If a running member has no gateway, the responding gateway substitutes its own member's URL. A URL
starts with `https` if the gateway has a certificate. The URL is removed when the gateway exits, or
ten seconds after its member stops responding.

Without a leader, a list that is not linearizable comes from one member. It has the URLs that this
gateway last heard from a leader, and no members that are only expected.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Mapping
from hashlib import blake2b
from urllib.parse import urlsplit

from msgspec.structs import replace

from coord.errors import Unavailable
from coord.gateway.caller import Caller
from coord.gateway.faults import Code, fault
from coord.gateway.messages import Message, etcdserverpb
from coord.protocol.requests import MembersReply, MemberState

_WILDCARDS = ("0.0.0.0", "::")

_SILENCE_MS = 10_000  # then clients are no longer sent to a member's gateways
_LEADER_S = 1.0  # how long a list that may be stale waits for the leader

_Member = etcdserverpb.Member
_Add = etcdserverpb.MemberAddResponse
_Remove = etcdserverpb.MemberRemoveResponse
_Update = etcdserverpb.MemberUpdateResponse
_List = etcdserverpb.MemberListResponse
_Promote = etcdserverpb.MemberPromoteResponse


class Cluster:
    """Identifies members by number, as in etcd; the cluster uses names."""

    def __init__(self, urls: Mapping[str, str], own_url: str) -> None:
        """Serve.

        Args:
            urls: addresses of members' gateways, by member name, that differ from what the members
                tell.
            own_url: address of this gateway; its host may be 0.0.0.0 or [::], for all addresses.
        """
        self._urls = urls
        self._own_url = own_url
        self._last_states: dict[int, MemberState] = {}

    async def member_list(self, request: Message, caller: Caller) -> Message:
        """List all members, including expected ones."""
        try:
            async with asyncio.timeout(None if request.linearizable else _LEADER_S):
                reply = await caller.client.members()
            self._last_states = {member.node: member for member in reply.members}
        except TimeoutError, Unavailable:
            if request.linearizable:
                raise
            reply = await self._members_without_leader(caller)
        members = await self._members(reply, caller)
        return _List(header=caller.member.header_bare(), members=members)

    async def member_add(self, request: Message, caller: Caller) -> Message:
        """Add a member; its name is derived from its address, and returned in the answer."""
        address = _address(request.peerURLs)
        name = address.partition("://")[2].strip("[]").replace(":", "-").replace("]", "")
        reply = await caller.client.add_member(name, address, learner=request.isLearner)
        members = await self._members(reply, caller)
        added = next(member for member in members if member.name == name)
        return _Add(header=caller.member.header_bare(), member=added, members=members)

    async def member_remove(self, request: Message, caller: Caller) -> Message:
        """Remove a member."""
        reply = await caller.client.remove_member(await self._name(request.ID, caller))
        members = await self._members(reply, caller)
        return _Remove(header=caller.member.header_bare(), members=members)

    async def member_update(self, request: Message, caller: Caller) -> Message:
        """Change the address of a member."""
        address = _address(request.peerURLs)
        reply = await caller.client.move_member(await self._name(request.ID, caller), address)
        members = await self._members(reply, caller)
        return _Update(header=caller.member.header_bare(), members=members)

    async def member_promote(self, request: Message, caller: Caller) -> Message:
        """Give a learner a vote."""
        name = await self._name(request.ID, caller)
        known = {member.name: member for member in (await caller.client.members()).members}
        if known[name].role in {"leader", "voter"}:
            raise fault(Code.FAILED_PRECONDITION, "can only promote a learner member")
        reply = await caller.client.promote_member(name)
        members = await self._members(reply, caller)
        return _Promote(header=caller.member.header_bare(), members=members)

    async def _members_without_leader(self, caller: Caller) -> MembersReply:
        status = await caller.client.status()
        states = []
        for member in sorted(status.members, key=lambda member: member.name):
            role = "voter" if member.voter else "learner"
            state = MemberState(member.node, member.name, member.peer, member.client, role)
            if (last := self._last_states.get(member.node)) is not None:
                state = replace(state, silent_ms=last.silent_ms, etcd_urls=last.etcd_urls)
            states.append(state)
        return MembersReply(status.cluster, tuple(states))

    async def _name(self, number: int, caller: Caller) -> str:
        for member in (await caller.client.members()).members:
            if _number(member) == number:
                return member.name
        raise fault(Code.NOT_FOUND, "member not found")

    async def _members(self, reply: MembersReply, caller: Caller) -> list[Message]:
        urls = {member.name: self._urls_of(member) for member in reply.members}
        own = next((member for member in reply.members if member.node == caller.member.node), None)
        if own is not None:
            # This gateway also stands for the living members that have none.
            urls[own.name] = urls[own.name] or [await gateway_url(self._own_url, own.client)]
            for member in reply.members:
                if member.node and member.silent_ms < _SILENCE_MS:
                    urls[member.name] = urls[member.name] or urls[own.name]
        return [
            _Member(
                ID=_number(member),
                name=member.name,
                peerURLs=[_url(member.peer)] if member.peer else [],
                clientURLs=urls[member.name],
                isLearner=member.role not in {"leader", "voter"},
            )
            for member in reply.members
        ]

    def _urls_of(self, member: MemberState) -> list[str]:
        if member.name in self._urls:
            return [self._urls[member.name]]
        return list(member.etcd_urls) if member.silent_ms < _SILENCE_MS else []


def _number(member: MemberState) -> int:
    """Return a member's number; for an expected member, one derived from its name."""
    if member.node:
        return member.node
    digest = blake2b(member.name.encode(), digest_size=8).digest()
    return int.from_bytes(digest, "big") >> 1 | 1


def _address(urls: Iterable[str]) -> str:
    """Return the one address among a member's peer URLs, as the cluster writes it."""
    given = list(urls)
    host = given[0].partition("://")[2] if len(given) == 1 else ""
    if not host.strip("/"):
        raise fault(Code.INVALID_ARGUMENT, "given member URLs are invalid")
    return f"tcp://{host.rstrip('/')}"


def _url(address: str) -> str:
    return address.replace("tcp://", "http://", 1)


async def gateway_url(url: str, member: str) -> str:
    """Return the URL of a gateway for clients.

    Clients are expected where the cluster is: a gateway that listens on all addresses is reached at
    the one from which it reaches its member.

    Args:
        url: where it listens; other hosts than 0.0.0.0 and [::] stay as they are.
        member: client address of its member, as tcp://host:port.
    """
    listening = urlsplit(url)
    there = urlsplit(member)
    if listening.hostname not in _WILDCARDS:
        return url
    host = "localhost"
    if there.hostname and there.port:
        # This asks the system for the route, and sends nothing.
        with contextlib.suppress(OSError):
            transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
                asyncio.DatagramProtocol, remote_addr=(there.hostname, there.port)
            )
            host = transport.get_extra_info("sockname")[0]
            transport.close()
    shown = f"[{host}]" if ":" in host else host
    return f"{listening.scheme}://{shown}:{listening.port}"
