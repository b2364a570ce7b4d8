"""Lets a member with a new data folder join or create its cluster.

An empty folder may belong to a new cluster, or to a member whose disk was replaced and which has
lost its votes and acknowledgements. The member itself cannot tell the difference. So it does not
vote with an empty folder. It contacts the others and waits for one of these:

- Another node belongs to a cluster: its leader decides whether this member is expected (then it
  becomes a learner) or not (then it exits with a message that says what to do).
- All initial members are present, and none has ever belonged to a cluster: the first of them by
  name creates the cluster with a random identity, and tells the others.
- The same, but exactly one of them was restored from a snapshot: that one creates the cluster
  alone, and expects the others, which then join it.

A majority of the initial members is not enough, because the missing one may be the only one that
still has acknowledged writes. Neither are all of them, if a member that joined later is heard of.

Time, randomness and the network are passed in, so that the simulator runs the same code.

A member whose `--initial-cluster` lists only itself cannot contact the others after losing its
data. It listens for two seconds, and refuses to start if an existing member contacts it. If no
other member is running, it creates a new cluster.
"""

from collections.abc import Callable, Iterable, Mapping

import attrs

from coord.errors import ProtocolError
from coord.node.peers import (
    Introduce,
    JoinDecision,
    JoinReply,
    JoinRequest,
    NotAMember,
    peer_frames,
)
from coord.node.report import Report
from coord.process.clock import Clock
from coord.protocol.levels import FEATURE_LEVEL
from coord.raft.messages import Member
from coord.store.snapshots.revision_clock import clock_revision, new_store_revision
from coord.transport.base import PeerTransport, TransportError
from coord.wal.origin import Origin

ASK_THE_LEADER = "a word of the leader"  # what a newcomer waits for, as far as a follower knows
_RETRY_MS = 50.0
_RETRY_MS_MAX = 1_000.0
# How long to wait for a definite answer before doubts or answers of older versions count.
_SURE_MS = 3_000.0
_LOG_EVERY_MS = 10_000.0
_CLUSTER_MAX = 2**62
_FRAMES_PER_TURN = 256


@attrs.frozen(kw_only=True)
class JoinOptions:
    """The start options of a member that concern joining."""

    name: str
    address: str
    """Its peer address."""
    token: str
    first_members: Mapping[str, str] = attrs.field(factory=dict)
    """Peer addresses of all initial members by name, including this one; empty if it joins a
    cluster.
    """
    join: tuple[str, ...] = ()
    """Peer addresses of some members of a running cluster."""
    is_observer: bool = False
    listen_ms: float = 0.0
    """How long the first member by name listens before it creates a cluster: if the cluster has
    grown since, its other members still contact this address.
    """
    unix_ms: int = 0
    """The wall clock at its start, for the first revision of a restored cluster."""
    starts_from_clock: bool = False
    """Whether an empty cluster takes its first revision from the clock too, instead of 1. Job IDs
    contain revisions, so it then repeats none of a cluster that was lost.
    """


class Bootstrap:
    """The join procedure of one member; call turn() until `origin` or `refusal` is set.

    A "doubt" is a provisional refusal, from a member without a leader or of an older version. It
    becomes the `refusal` if nothing clears it within `_SURE_MS`. A "seed" identifies the snapshot
    from which a folder was restored, and is empty for other folders.
    """

    def __init__(
        self,
        newcomer: JoinOptions,
        origin: Origin,
        peers: PeerTransport,
        clock: Clock,
        draw: Callable[[int, int], int],
        report: Report,
    ) -> None:
        """Start to connect.

        Args:
            newcomer: the joining member.
            origin: that of its folder, with its durable random number.
            peers: bound; connected here to all known addresses.
            clock: the only source of time.
            draw: a random int between two bounds, inclusive.
            report: takes an event name and fields, for the log.
        """
        self.origin: Origin | None = None
        """The new origin of the folder, once this member belongs to a cluster; not written yet."""
        self.refusal = ""
        """Why it cannot join in the current situation, and what to do."""
        self.waits_for = "the others"
        """What it is waiting for, as of the last attempt; for messages."""
        self._me = newcomer
        self._drawn = origin
        self._lowest_revision = _lowest_revision(newcomer, origin)
        self._peers = peers
        self._clock = clock
        self._draw = draw
        self._report = report
        others = [a for name, a in newcomer.first_members.items() if name != newcomer.name]
        self._addresses = tuple(dict.fromkeys((*others, *newcomer.join)))
        self._heard: dict[str, JoinRequest] = {}
        self._began_ms = clock.now_ms()
        self._is_known = False  # to a cluster, by this address
        self._later_member = ""  # the name of one in a running cluster that is no initial member
        self._was_answered = False
        self._reason = ""
        self._reason_holds_until_ms = self._began_ms
        self._doubt = ""
        self._doubt_ms: float | None = None
        self._retry_at_ms = self._began_ms
        self._logged_ms = self._began_ms
        self._pause_ms = _RETRY_MS
        self._connect()
        self._found()

    def next_wake_ms(self) -> float:
        """When to call turn() next, even if nothing arrives."""
        return self._retry_at_ms

    def turn(self) -> None:
        """Handle messages, and repeat the request when it is time."""
        for payload in self._peers.receive(_FRAMES_PER_TURN):
            try:
                frame = peer_frames.decode(payload)
            except ProtocolError as error:
                self._report("peer message refused", {"reason": str(error)})
                continue
            self._is_known |= not isinstance(frame, JoinRequest | JoinReply | NotAMember)
            if isinstance(frame, Introduce):
                self._record_members([frame.name])
            if isinstance(frame, JoinRequest):
                self._on_join_request(frame)
            elif isinstance(frame, JoinReply):
                self._on_join_reply(frame)
            elif isinstance(frame, Introduce) and frame.peer_address:
                # It considers this node a member, and may be at an address that we do not know.
                self._reach([frame.peer_address])
            elif isinstance(frame, Introduce) and not self._was_answered:
                # The same, from a version that cannot answer a JoinRequest.
                self._doubt_for(
                    f"a member of a running cluster knows {self._me.name}, whose data "
                    "folder is empty, but runs an older version: update that member, "
                    "then follow the new message here"
                )
        if self.origin is None:
            self._found()
        now_ms = self._clock.now_ms()
        if self._doubt_ms is not None and now_ms - self._doubt_ms >= _SURE_MS:
            self.refusal = self.refusal or self._doubt
        if now_ms >= self._retry_at_ms:
            self._send_join_request(now_ms)
            self.waits_for = self._explain()
        if now_ms - self._logged_ms >= _LOG_EVERY_MS or (
            self._logged_ms == self._began_ms and now_ms - self._began_ms >= _SURE_MS
        ):
            self._logged_ms = now_ms
            self._report("waits without a vote", {"for": self.waits_for})

    # --- incoming messages ------------------------------------------------------------------

    def _on_join_request(self, request: JoinRequest) -> None:
        """Note another node that is not in a cluster yet."""
        names = self._me.first_members
        if (
            request.name in names
            and request.name != self._me.name
            and request.token == self._me.token
        ):
            self._heard[request.name] = request
            self._reach([request.address])  # it may have moved since the list was written

    def _on_join_reply(self, reply: JoinReply) -> None:
        if reply.to != self._drawn.node:
            return  # meant for the previous member with this address
        if not self._was_answered:
            self._was_answered = True
            self._doubt_ms = None
        if reply.verdict == JoinDecision.WELCOME:
            self._begin(
                reply.cluster, reply.is_founder, reply.members, reply.lineage, reply.start_revision
            )
        elif reply.verdict == JoinDecision.REFUSED:
            self.refusal = reply.detail
        elif reply.verdict == JoinDecision.DOUBTED:
            self._doubt_for(reply.detail)
        else:
            self._doubt_ms = None  # that cluster has a leader, or will have one
            self._record_reason(reply.detail)
        self._reach([member.address for member in reply.members if member.node])
        self._record_members([member.name for member in reply.members if member.node])

    def _record_reason(self, reason: str) -> None:
        """Note what to wait for; the answers of followers do not hide that of the leader."""
        now_ms = self._clock.now_ms()
        if reason != ASK_THE_LEADER:
            self._reason = reason
            self._reason_holds_until_ms = now_ms + _SURE_MS
        elif now_ms >= self._reason_holds_until_ms:
            self._reason = reason

    def _record_members(self, names: Iterable[str]) -> None:
        """Note members of a running cluster; those that joined it later may have its data."""
        if self._me.first_members and not self._drawn.seed:  # a restore means to replace it
            later = (name for name in names if name not in self._me.first_members)
            self._later_member = next(later, self._later_member)

    def _reach(self, addresses: Iterable[str]) -> None:
        """Also contact this address from now on."""
        all_addresses = tuple(dict.fromkeys((*self._addresses, *addresses)))
        if all_addresses != self._addresses:
            self._addresses = all_addresses
            self._connect()

    def _doubt_for(self, reason: str) -> None:
        """Record a provisional refusal, and start its timer unless that is running."""
        self._doubt = reason
        if self._doubt_ms is None:
            self._doubt_ms = self._clock.now_ms()

    def _explain(self) -> str:
        """Return what this member is waiting for, as text for messages."""
        if self._later_member:
            later = f"an answer from {self._later_member}, a member of a running cluster"
            return self._reason or later
        missing = (
            []
            if self._was_answered
            else [
                f"{name} at {address}"
                for name, address in self._me.first_members.items()
                if name != self._me.name and name not in self._heard
            ]
        )
        others = [
            f"{name}, which {difference}"
            for name, request in self._heard.items()
            if (difference := _differences(request, self._me.first_members, self._drawn.seed))
        ]
        if missing or others:
            return ", ".join(missing + others)
        if self._me.join:
            return self._reason or f"an answer from {', '.join(self._me.join)}"
        return self._reason or "the member whose name sorts first to create the cluster"

    # --- a new cluster ----------------------------------------------------------------------

    def _found(self) -> None:
        """Create the cluster, if that falls to this member and all others are present."""
        names = self._me.first_members
        if not names or self._may_have_grown():
            return
        requests = [self._heard[name] for name in names if name in self._heard]
        if len(requests) != len(names) - 1:
            return
        alone_has_data = bool(self._drawn.seed) and not any(request.seed for request in requests)
        if not alone_has_data and self._me.name != min(names):
            return
        seed = "" if alone_has_data else self._drawn.seed
        for request in requests:
            if _differences(request, names, seed) or self._drawn.node not in request.heard:
                # It has other settings, or this is an old message of a node that
                # has joined since.
                return
        members = [
            Member(0 if alone_has_data else request.sender, request.name, request.address)
            for request in requests
        ]
        members.append(Member(self._drawn.node, self._me.name, self._me.address))
        in_order = tuple(sorted(members, key=lambda member: member.name))
        lowest = [
            self._lowest_revision,
            *(request.start_revision for request in requests if not alone_has_data),
        ]
        revision = max(lowest) if all(lowest) else 0  # with 0, a member cannot change its revision
        self._begin(self._draw(1, _CLUSTER_MAX), True, in_order, self._drawn.lineage, revision)

    def _may_have_grown(self) -> bool:
        """Whether a cluster with later members exists, or such members may still make contact."""
        is_listening = self._clock.now_ms() - self._began_ms < self._me.listen_ms
        if len(self._me.first_members) == 1:
            return is_listening or self._is_known
        return bool(self._later_member) or (is_listening and not self._drawn.seed)

    def _begin(
        self,
        cluster: int,
        is_founder: bool,
        members: tuple[Member, ...],
        lineage: int,
        start_revision: int = 0,
    ) -> None:
        self.refusal = ""
        self.origin = Origin(
            node=self._drawn.node,
            name=self._me.name,
            token=self._me.token,
            cluster=cluster,
            is_founder=is_founder,
            members=members,
            seed=self._drawn.seed if is_founder else "",
            lineage=lineage,
            start_revision=start_revision,
        )

    # --- outgoing messages ------------------------------------------------------------------

    def _connect(self) -> None:
        """Connect to every known address; the numbers only distinguish the links."""
        own = self._me.address
        targets = [address for address in self._addresses if address != own]
        try:
            self._peers.set_peers(dict(enumerate(targets, 1)))
        except TransportError as error:
            self._report("peer unreachable", {"reason": str(error)})
        self._links = range(1, len(targets) + 1)

    def _send_join_request(self, now_ms: float) -> None:
        me = self._me
        # The first member creates no cluster with a node that has not heard it.
        received_requests = () if self._later_member else self._heard.values()
        request = JoinRequest(
            cluster=0,
            to=0,
            sender=self._drawn.node,
            term=0,
            name=me.name,
            address=me.address,
            token=me.token,
            first_names=tuple(sorted(me.first_members)),
            heard=tuple(sorted(request.sender for request in received_requests)),
            is_observer=me.is_observer,
            seed=self._drawn.seed,
            start_revision=self._lowest_revision,
            level=FEATURE_LEVEL,
        )
        payload = peer_frames.encode(request)
        for link in self._links:
            self._peers.send(link, payload)  # nodes that are not running yet are asked again
        self._retry_at_ms = now_ms + self._pause_ms
        if now_ms - self._began_ms > _SURE_MS:
            self._pause_ms = min(self._pause_ms * 1.5, _RETRY_MS_MAX)


def _lowest_revision(newcomer: JoinOptions, origin: Origin) -> int:
    """Return the lowest first revision that a member accepts; 0: that of its data, or else 1."""
    if not origin.seed:
        return new_store_revision(newcomer.unix_ms) if newcomer.starts_from_clock else 0
    if not origin.start_revision:
        return 0
    # Another cluster may have run since the folder was restored.
    return max(origin.start_revision, clock_revision(origin.start_revision, newcomer.unix_ms))


def _differences(request: JoinRequest, names: Iterable[str], seed: str) -> str:
    """Return why a node cannot create a cluster with this one; empty if it can."""
    if set(request.first_names) != set(names):
        return f"has different initial members ({', '.join(request.first_names) or 'none'})"
    return "was restored from another snapshot, or from none" if request.seed != seed else ""
