"""The members that a proxy knows, and which of them gets a client's connection.

A client with one address cannot move to another member by itself. So the proxy closes the
connections to a member that is silent or knows no leader, if another member does know one.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable
from typing import NoReturn

from attrs import Factory, define

from coord.client.channel import LoopDialer
from coord.gateway.proxy.probe import Probe
from coord.protocol.frames import HelloReply
from coord.transport.base import TransportError

REVIEW_S = 0.5
_REVIEWS_MISSED_MAX = 6  # longer than an election, during which the members learn of its result


@define(eq=False)
class Upstream:
    """One address of a member.

    Attributes:
        relays: the tasks that copy a client's connection to it.
        missed: the reviews in a row at which it knew no leader, although another member did.
    """

    address: str
    probe: Probe
    probing: asyncio.Task[None] | None = None
    relays: set[asyncio.Task[None]] = Factory(set)
    missed: int = 0
    reported_fault: str = ""


class Upstreams:
    """Follows the members of one cluster.

    Args:
        endpoints: client addresses of some members, all with the same scheme.
        dialer: makes the connections of the probes.
        is_own: tells whether an address is the proxy's own.
        report: shows a sentence to the operator.
    """

    def __init__(
        self,
        endpoints: Iterable[str],
        dialer: LoopDialer,
        is_own: Callable[[str], Awaitable[bool]],
        report: Callable[[str], None],
    ) -> None:
        self._given = {address: Upstream(address, Probe(address)) for address in endpoints}
        self._learned: dict[str, Upstream] = {}
        self._scheme = next(iter(self._given)).partition("://")[0]
        self._dialer = dialer
        self._is_own = is_own
        self._report = report
        self._cluster = 0

    def best_first(self) -> list[Upstream]:
        """Return the members to try: first those that know a leader, and the least used of them.

        The given addresses are tried even if they do not answer the probe, because a client may
        have a valid certificate when the proxy has none.
        """

        def rank(upstream: Upstream) -> tuple[bool, bool, int, float]:
            is_silent = self._reply(upstream) is None
            return (
                not self._knows_leader(upstream),
                is_silent,
                len(upstream.relays),
                random.random(),
            )

        return sorted(
            [*self._given.values(), *filter(self._reply, self._learned.values())], key=rank
        )

    async def follow(self) -> NoReturn:
        """Probe the members and follow their list, until cancelled."""
        async with asyncio.TaskGroup() as probes:
            while True:
                self._choose_cluster()
                self._learn_members()
                for upstream in self._all():
                    if upstream.probing is None:
                        upstream.probing = probes.create_task(self._probe(upstream))
                    self._report_fault(upstream)
                self._move_stranded_clients()
                await asyncio.sleep(REVIEW_S)
        raise AssertionError("unreachable")

    def _all(self) -> list[Upstream]:
        return [*self._given.values(), *self._learned.values()]

    def _reply(self, upstream: Upstream) -> HelloReply | None:
        reply = upstream.probe.reply
        return reply if reply is not None and self._cluster in (0, reply.cluster) else None

    def _knows_leader(self, upstream: Upstream) -> bool:
        return (reply := self._reply(upstream)) is not None and bool(reply.leader)

    def _choose_cluster(self) -> None:
        """Keep to one cluster while it answers. Only a given address can introduce another."""
        if not (self._cluster and any(map(self._reply, self._all()))):
            replies = (upstream.probe.reply for upstream in self._given.values())
            self._cluster = next((reply.cluster for reply in replies if reply), self._cluster)

    def _learn_members(self) -> None:
        replies = list(filter(None, map(self._reply, self._all())))
        if not replies:
            return
        newest = max(replies, key=lambda reply: (bool(reply.leader), reply.term))
        reached = {reply.node for reply in map(self._reply, self._given.values()) if reply}
        wanted = {
            address
            for node, _, address in newest.members
            if node not in reached and address.startswith(f"{self._scheme}://")
        }
        for address in wanted - self._given.keys() - self._learned.keys():
            self._learned[address] = Upstream(address, Probe(address))
        for address, upstream in list(self._learned.items()):
            if address not in wanted and not upstream.relays:
                del self._learned[address]
                if upstream.probing is not None:
                    upstream.probing.cancel()

    async def _probe(self, upstream: Upstream) -> None:
        # A member that advertises a loopback address may name this proxy, which would be a loop.
        if await self._is_own(upstream.address):
            return
        try:
            await upstream.probe.run(self._dialer)
        except TransportError as error:
            upstream.probe.fault = str(error)

    def _report_fault(self, upstream: Upstream) -> None:
        probe = upstream.probe
        if probe.fault and probe.reply is None and not upstream.reported_fault:
            upstream.reported_fault = probe.fault
            self._report(f"cannot check the member at {upstream.address}: {probe.fault}")
        elif probe.reply is not None and upstream.reported_fault:
            upstream.reported_fault = ""
            self._report(f"the member at {upstream.address} answers again")

    def _move_stranded_clients(self) -> None:
        has_leader = any(map(self._knows_leader, self._all()))
        for upstream in self._all():
            is_stranded = has_leader and not self._knows_leader(upstream)
            upstream.missed = upstream.missed + 1 if is_stranded else 0
            if upstream.missed >= _REVIEWS_MISSED_MAX and upstream.relays:
                self._report(
                    f"the member at {upstream.address} is silent or knows no leader; "
                    f"closing its connections ({len(upstream.relays)})"
                )
                for relay in upstream.relays:
                    relay.cancel()
