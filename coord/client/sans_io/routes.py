"""Chooses the node for each request: tracks the nodes, their connections and the leader.

Requests are sent only to nodes that have answered a greeting on the current connection. A request
that no node could accept is therefore known to have had no effect. The client connects to all given
addresses from the start. It connects to members learned from others only if they lead, are chosen
for reads, or no known node answers.

If a node does not respond, the client waits one second before it tries another. A call with a
shorter timeout fails in that case, but later calls avoid that node.
"""

from collections.abc import Callable, Iterable
from typing import Protocol

import msgspec

from coord.client.config.settings import Settings
from coord.errors import ErrorCode
from coord.protocol import limits
from coord.protocol.codec import client_frames
from coord.protocol.frames import PROTOCOL_VERSION, AnswerCredit, Hello, HelloReply
from coord.transport.beat import next_beat_ms

LEADER = "leader"
"""Used instead of an address for the current leader."""
# Interval for reporting the bytes of processed answers.
CREDIT_STEP_BYTES = limits.ANSWER_WINDOW_BYTES // 8
REPLACED = "the nodes now belong to another cluster; create a new client"
_VAGUE = (
    ErrorCode.TIMED_OUT, ErrorCode.NO_LEADER, ErrorCode.NOT_LEADER, ErrorCode.WRONG_CLUSTER,
    ErrorCode.LOG_IN_NEEDED,
)  # fmt: skip
_FAULTS_LISTED = 3
_UNREAD_FACTOR_MAX = 32  # longest pause of reads from a node that fails them, in attempts


class Wire(Protocol):
    """The connections that the core uses, by address. These methods do not call back."""

    def open(self, address: str) -> None:
        """Start connecting; the result is reported by `ClientCore.linked`."""
        ...

    def close_channel(self, address: str) -> None:
        """Close the connection and discard what is in flight."""
        ...

    def send(self, address: str, payload: bytes) -> bool:
        """Queue a message without blocking; return whether it was queued."""
        ...

    def fault(self, address: str) -> str:
        """Return why an address is not connected, if known."""
        ...

    def hash_password(self, salt: bytes, iterations: int) -> None:
        """Start to compute coord.auth.scram.salted; the result goes to `ClientCore.hashed`."""
        ...


class Endpoint(msgspec.Struct, eq=False):
    """The state of one address."""

    address: str
    given: bool
    node: int = 0
    cluster: int = 0
    dialled: bool = False
    linked: bool = False
    ready: bool = False
    """Whether it has greeted on the current connection and accepts this client's requests."""
    refusal: tuple[int, str] | None = None
    """Why it accepts none: the log-in failed."""
    refused_from_ms: float = 0.0
    """When that refusal becomes final; until then, the node may not know a new user yet."""
    foreign: bool = False
    """Whether it belongs to another cluster."""
    owing_since_ms: float | None = None
    """When the first greeting was sent since its last message."""
    greeted_ms: float = 0.0
    leaderless_since_ms: float | None = None
    """Since when it has reported that it knows no leader."""
    shunned_until_ms: float = 0.0
    untold_bytes: int = 0
    """Bytes of answers processed on this connection that were not reported to the node yet."""
    failed_reads: int = 0
    """How many reads in a row it has left unanswered or refused for lack of a leader."""
    unread_until_ms: float = 0.0
    """Until when reads prefer other nodes because of that."""
    holds_claims: bool = False


class Routes:
    """All known addresses, and the probable leader."""

    def __init__(self, settings: Settings, wire: Wire) -> None:
        self._settings = settings
        self._wire = wire
        self._endpoints: dict[str, Endpoint] = {}
        self._cluster = 0
        self._term = 0
        self._turn = settings.draw(0, 1023)
        self._home = ""
        self._unreachable_since_ms: float | None = None
        self._failing: set[str] = set()  # addresses with failed reads
        self._member_count = 0
        self._names: dict[int, str] = {}
        self.leader = 0
        self.user = ""
        """The user name of this client, from the last greeting of a node."""
        for address in settings.endpoints:
            self._endpoints[address] = Endpoint(address, given=True)

    @property
    def cluster(self) -> int:
        """The cluster id; 0 until a node of a cluster that has had an election has greeted."""
        return self._cluster

    @property
    def term(self) -> int:
        """The newest term for which a node has named a leader; 0: none."""
        return self._term

    def addresses(self) -> list[str]:
        """Every known address, given ones first."""
        return list(self._endpoints)

    def add(self, address: str) -> None:
        """Add an address given by the caller, and connect to it."""
        endpoint = self._endpoints.setdefault(address, Endpoint(address, given=True))
        self._dial(endpoint)

    def start(self, now_ms: float) -> None:
        """Connect to every given address."""
        self._unreachable_since_ms = now_ms
        for endpoint in self._endpoints.values():
            self._dial(endpoint)

    # --- news of connections ---

    def linked(self, address: str, now_ms: float) -> None:
        """Note a new connection, and send a greeting."""
        endpoint = self._endpoints.get(address)
        if endpoint is not None:
            endpoint.linked = True
            endpoint.untold_bytes = 0
            # Another node, even of another cluster, may listen at this address now.
            endpoint.ready = False
            endpoint.refusal = None
            endpoint.owing_since_ms = None
            self.answered_read(address)  # it may have been fixed: try it again
            self._greet(endpoint, now_ms)

    def unlinked(self, address: str, now_ms: float) -> None:
        """Note a lost connection."""
        endpoint = self._endpoints.get(address)
        if endpoint is not None:
            endpoint.linked = False
            endpoint.ready = False
            endpoint.refusal = None
            endpoint.foreign = False
            self._update_reachability(now_ms)

    def mark_active(self, address: str) -> None:
        """Note that the node has sent something."""
        endpoint = self._endpoints.get(address)
        if endpoint is not None:
            endpoint.owing_since_ms = None

    def took(self, address: str, size_bytes: int) -> None:
        """Count an answer; report processed bytes to the node, which limits unprocessed ones."""
        endpoint = self._endpoints.get(address)
        if endpoint is None:
            return
        endpoint.untold_bytes += size_bytes
        if endpoint.untold_bytes >= CREDIT_STEP_BYTES:
            credit = AnswerCredit(endpoint.untold_bytes)
            if self._wire.send(address, client_frames.encode(credit)):
                endpoint.untold_bytes = 0

    def greeted(self, address: str, reply: HelloReply, now_ms: float) -> bool:
        """Handle a greeting.

        Returns:
            Whether the node is now ready. A node of another cluster never is.
        """
        endpoint = self._endpoints.get(address)
        if endpoint is None or not endpoint.linked:
            return False
        endpoint.foreign = self._cluster not in (0, reply.cluster)
        if endpoint.foreign:
            self.shun(address, now_ms + self._settings.silence_ms)
            return False
        became_ready = not endpoint.ready
        endpoint.ready = True
        endpoint.refusal = None
        self.user = reply.user
        endpoint.node = reply.node
        endpoint.cluster = reply.cluster
        endpoint.holds_claims = reply.holds_claims
        if reply.term and not self._cluster:
            self.settle_on(reply.cluster)
        endpoint.leaderless_since_ms = (
            None if reply.leader else endpoint.leaderless_since_ms or now_ms
        )
        if self._unreachable_since_ms is not None:
            # After all nodes were gone, a restored cluster may continue with another state.
            self._unreachable_since_ms = None
            self._term = 0
        self._learn_members(reply)
        # A node that is cut off may still name the leader of an earlier term.
        if reply.term >= self._term and reply.leader:
            self._term = reply.term
            self.believe(reply.leader)
        if not self._home:
            self._settle(now_ms)
        return became_ready

    def settle_on(self, cluster: int) -> None:
        """Use only this cluster from now on.

        This does not apply before the first election, because its initial members may still lose a
        disk and start as another cluster.
        """
        self._cluster = cluster
        for endpoint in self._endpoints.values():
            endpoint.ready = endpoint.ready and endpoint.cluster == cluster

    def greet(self, address: str, now_ms: float) -> None:
        """Send a greeting to `address` at once."""
        endpoint = self._endpoints.get(address)
        if endpoint is not None and endpoint.linked:
            self._greet(endpoint, now_ms)

    def lock(self, address: str) -> None:
        """Send no requests to `address` until it greets as ready."""
        endpoint = self._endpoints.get(address)
        if endpoint is not None:
            endpoint.ready = False

    def on_auth_failure(
        self, address: str, refusal: tuple[int, str], patience_ms: float, now_ms: float
    ) -> None:
        """Note a failed log-in at `address`, and try other nodes.

        Args:
            address: of the node.
            refusal: the reason, as a code and detail.
            patience_ms: how long to retry after the first refusal.
            now_ms: the time now.
        """
        endpoint = self._endpoints.get(address)
        if endpoint is None or not endpoint.linked:
            return
        if endpoint.refusal is None:
            endpoint.refused_from_ms = now_ms + patience_ms
        endpoint.refusal = refusal
        self._unreachable_since_ms = None
        if patience_ms:
            for other in self._endpoints.values():
                self._dial(other)

    def forget_refusal(self, address: str) -> None:
        """Let requests wait for `address` again, where a log-in with another proof has begun."""
        endpoint = self._endpoints.get(address)
        if endpoint is not None:
            endpoint.refusal = None

    def refusal(self, address: str, now_ms: float) -> tuple[int, str] | None:
        """Return why the node at `address`, or with "" every node, refuses this client.

        None: a node accepts it, or may do so soon.
        """
        named = self._endpoints.get(address)
        first_refusal = None
        for endpoint in self._endpoints.values() if named is None else (named,):
            if endpoint.refusal is not None and endpoint.refused_from_ms <= now_ms:
                first_refusal = first_refusal or endpoint.refusal
            elif endpoint.linked and not endpoint.foreign:
                return None
        return first_refusal

    def refused(self, address: str, code: int, now_ms: float) -> None:
        """Handle a refusal of this client by the node at `address`."""
        self.shun(address, now_ms + self._settings.silence_ms)
        endpoint = self._endpoints.get(address)
        if endpoint is not None and endpoint.linked:
            endpoint.foreign = code == ErrorCode.WRONG_CLUSTER

    def is_replaced(self, now_ms: float) -> bool:
        """Whether only nodes of another cluster have answered during a request timeout."""
        is_long = _is_past(self._unreachable_since_ms, self._settings.timeout_ms, now_ms)
        return is_long and any(endpoint.foreign for endpoint in self._endpoints.values())

    def explain(
        self, refusal: tuple[int, str] | None, now_ms: float, address: str = ""
    ) -> tuple[int, str] | None:
        """Return why a request was not answered in time, as a code and detail.

        Args:
            refusal: the last refusal, which is the reason unless a better one is known.
            now_ms: the time now.
            address: the only address that could answer; LEADER; "" for any.

        Returns:
            None if no node answers for an unknown reason.
        """
        if refusal is not None and refusal[0] not in _VAGUE:
            return refusal
        ready = [endpoint for endpoint in self._endpoints.values() if endpoint.ready]
        if not ready and any(endpoint.foreign for endpoint in self._endpoints.values()):
            return ErrorCode.WRONG_CLUSTER, REPLACED
        refusals = [
            endpoint.refusal
            for endpoint in self._endpoints.values()
            if endpoint.refusal is not None
        ]
        if not ready and refusals:
            return refusals[0]
        if refusal is None and address in self._endpoints and not self.is_ready(address):
            return self._faults([address])  # what the others know of a leader is not the reason
        if self._is_leaderless(0, now_ms):
            count = len({endpoint.node for endpoint in ready})
            verb = "answers" if count == 1 else "answer"
            total = max(self._member_count, count)  # a member that has just started may list few
            return ErrorCode.NO_LEADER, f"{count} of {total} members {verb}"
        if leads := self._leader_out_of_reach(address):
            return ErrorCode.TIMED_OUT, leads
        if refusal is None and not ready:
            return self._faults(self._endpoints)
        if (
            refusal
            and refusal[0] == ErrorCode.LOG_IN_NEEDED
            and not self._settings.credentials.lack
        ):
            # As at a joining member, which learns of the users after it has greeted.
            return ErrorCode.TIMED_OUT, "the login has not finished"
        return refusal

    def _leader_out_of_reach(self, address: str) -> str:
        """Return that the leader cannot be reached, if only it can answer; else empty."""
        if address != LEADER or not self.leader:
            return ""
        leading = self._of_node(self.leader)
        if leading is not None and leading.ready:
            return ""
        name = self._names.get(self.leader) or f"{self.leader:x}"
        where = f" at {leading.address}" if leading is not None else ""
        fault = self._wire.fault(leading.address) if leading is not None else ""
        return f"{name} is the leader but cannot be reached{where}{f': {fault}' if fault else ''}"

    def _faults(self, addresses: Iterable[str]) -> tuple[int, str] | None:
        """Return why no connection is established, if known."""
        faults = ((address, self._wire.fault(address)) for address in addresses)
        listed = [f"{address}: {fault}" for address, fault in faults if fault][:_FAULTS_LISTED]
        return (ErrorCode.TIMED_OUT, f"no node answers: {'; '.join(listed)}") if listed else None

    def believe(self, leader: int) -> None:
        """Take `leader` for the leading node; 0 changes nothing."""
        if leader and leader != self.leader:
            self.leader = leader
            endpoint = self._of_node(leader)
            if endpoint is not None:
                self._dial(endpoint)

    def doubt(self, address: str) -> None:
        """Forget the leader if it is the node at `address`: it just said it is not."""
        endpoint = self._endpoints.get(address)
        if endpoint is not None and endpoint.node == self.leader:
            self.leader = 0

    def ask_who_leads(self, address: str, now_ms: float) -> None:
        """Greet the node at `address` again, now and then: it may know a leader we never met."""
        endpoint = self._endpoints.get(address)
        if endpoint is not None and endpoint.ready:
            self._greet_after(endpoint, self._settings.retry_ms_max, now_ms)

    def shun(self, address: str, until_ms: float) -> None:
        """Prefer other nodes until then."""
        endpoint = self._endpoints.get(address)
        if endpoint is not None:
            endpoint.shunned_until_ms = max(endpoint.shunned_until_ms, until_ms)

    def failed_read(self, address: str, now_ms: float) -> None:
        """Read elsewhere for a while, longer after each failure: the node may be cut off.

        A node that has lost the others often still answers greetings. One that hears the leader
        but is not heard by it even names a leader in them.
        """
        endpoint = self._endpoints.get(address)
        if endpoint is not None:
            factor = min(1 << min(endpoint.failed_reads, 10), _UNREAD_FACTOR_MAX)
            endpoint.failed_reads += 1
            endpoint.unread_until_ms = now_ms + factor * self._settings.attempt_ms
            self._failing.add(address)
            if not any(other.ready for other in self._endpoints.values() if other is not endpoint):
                for other in self._endpoints.values():
                    self._dial(other)

    def answered_read(self, address: str) -> None:
        """Forget the failed reads of a node, as it has answered a linearizable one."""
        if address in self._failing:
            self._failing.discard(address)
            endpoint = self._endpoints.get(address)
            if endpoint is not None:
                endpoint.failed_reads = 0
                endpoint.unread_until_ms = 0.0

    # --- choices ---

    def is_ready(self, address: str) -> bool:
        """Whether the node there has greeted on the current connection."""
        endpoint = self._endpoints.get(address)
        return endpoint is not None and endpoint.ready

    def holds_claims(self, address: str) -> bool:
        """Whether the node there knows waiting claims."""
        return self._endpoints[address].holds_claims

    def knows_leader(self, address: str) -> bool:
        """Whether the node there named a leader in its last greeting."""
        endpoint = self._endpoints.get(address)
        return endpoint is not None and endpoint.leaderless_since_ms is None

    def for_writes(self, now_ms: float, avoid: str = "") -> str:
        """Return the address for a write; "" if no node is ready.

        Args:
            now_ms: the time now.
            avoid: an address to avoid if possible, because it just failed.
        """
        if self.leader:
            leading = self._of_node(self.leader)
            if leading is not None and leading.address != avoid and self._is_good(leading, now_ms):
                return leading.address
        return self._any(now_ms, avoid)

    def for_reads(self, now_ms: float, avoid: str = "") -> str:
        """Return the address for a read or watch; "" if no node is ready."""
        if self._settings.read_from == "leader":
            return self.for_writes(now_ms, avoid)
        home = self._endpoints.get(self._home)
        if home is not None and home.address != avoid and self._is_good(home, now_ms):
            if self._may_read(home, now_ms):
                return home.address
            if home.leaderless_since_ms is not None:  # ask whether it knows a leader again
                self._greet_after(home, self._settings.heartbeat_ms, now_ms)
        chosen = self._any(now_ms, avoid)
        if chosen and (home is None or not home.linked):
            self._home = chosen  # keep using the same node
        return chosen

    def _any(self, now_ms: float, avoid: str) -> str:
        ready = [e for e in self._endpoints.values() if e.ready]
        others = [e for e in ready if e.address != avoid] or ready
        good = [e for e in others if e.shunned_until_ms <= now_ms] or others
        good = [e for e in good if self._may_read(e, now_ms)] or good
        if not good:
            return ""
        self._turn += 1
        return good[self._turn % len(good)].address

    def _is_good(self, endpoint: Endpoint, now_ms: float) -> bool:
        return endpoint.ready and endpoint.shunned_until_ms <= now_ms

    def _may_read(self, endpoint: Endpoint, now_ms: float) -> bool:
        """Whether the node knew a leader last, and has not just failed to answer reads."""
        return endpoint.leaderless_since_ms is None and endpoint.unread_until_ms <= now_ms

    def _settle(self, now_ms: float) -> None:
        """Choose a random node to read from, so that clients spread over all nodes."""
        candidates = list(self._endpoints.values())
        home = candidates[self._settings.draw(0, len(candidates) - 1)]
        self._home = home.address
        self._dial(home)

    # --- time ---

    def tick(self, now_ms: float, watched: Callable[[str], bool]) -> list[str]:
        """Send greetings to nodes with unanswered requests, and as heartbeats.

        Args:
            now_ms: the time now.
            watched: whether an address has watches, so that it must be checked.

        Returns:
            Addresses that have been silent for too long. Their connections were closed and are
            being opened again.
        """
        silent = []
        for endpoint in list(self._endpoints.values()):
            if not endpoint.linked:
                continue
            if not endpoint.ready:
                if self._is_undecided(endpoint, now_ms):
                    self._greet_after(endpoint, self._settings.heartbeat_ms / 2, now_ms)
            elif watched(endpoint.address):
                owing_ms = now_ms - (endpoint.owing_since_ms or now_ms)
                if owing_ms > self._settings.silence_ms:
                    silent.append(endpoint.address)
                    self.reopen(endpoint.address, now_ms)
                elif now_ms >= next_beat_ms(endpoint.greeted_ms, self._settings.heartbeat_ms):
                    self._greet(endpoint, now_ms)
        self._widen(now_ms)
        return silent

    def cut_off(self, now_ms: float, watched: Callable[[str], bool]) -> list[str]:
        """Return watched addresses that have long known no leader, while another node knows one.

        Such a node answers but gets no new events, so its watches should move. Meanwhile, greetings
        are sent to the other nodes to get their state.
        """
        addresses = []
        for endpoint in self._endpoints.values():
            since_ms = endpoint.leaderless_since_ms
            if since_ms is None or not endpoint.ready or not watched(endpoint.address):
                continue
            others = [e for e in self._endpoints.values() if e.ready and e is not endpoint]
            for other in others:
                self._greet_after(other, self._settings.heartbeat_ms, now_ms)
            led = any(other.leaderless_since_ms is None for other in others)
            if led and now_ms - since_ms > self._settings.silence_ms:
                self.shun(endpoint.address, now_ms + self._settings.silence_ms)
                addresses.append(endpoint.address)
        return addresses

    def reopen(self, address: str, now_ms: float) -> None:
        """Close a connection that seems dead, and reconnect."""
        endpoint = self._endpoints[address]
        self._wire.close_channel(address)
        endpoint.dialled = False
        self.unlinked(address, now_ms)
        self._dial(endpoint)

    @property
    def is_cut_off(self) -> bool:
        """Whether there is no connection."""
        return not any(endpoint.linked for endpoint in self._endpoints.values())

    def waits_for_greeting(self, now_ms: float) -> bool:
        """Whether timers are needed, because a node has not greeted or none can be reached."""
        if self._unreachable_since_ms is not None:
            return True
        return any(
            endpoint.linked and not endpoint.ready and self._is_undecided(endpoint, now_ms)
            for endpoint in self._endpoints.values()
        )

    def _is_undecided(self, endpoint: Endpoint, now_ms: float) -> bool:
        """Whether greetings may make a node ready.

        A node that refused a log-in permanently greets again by itself when users change.
        """
        return endpoint.refusal is None or now_ms < endpoint.refused_from_ms

    def _widen(self, now_ms: float) -> None:
        """If no node answers or knows a leader, connect to members learned from others."""
        is_unreachable = _is_past(self._unreachable_since_ms, self._settings.retry_ms, now_ms)
        if is_unreachable or self._is_leaderless(self._settings.attempt_ms, now_ms):
            for endpoint in self._endpoints.values():
                self._dial(endpoint)

    def _is_leaderless(self, for_ms: float, now_ms: float) -> bool:
        """Whether nodes answer, but none has known a leader for this long."""
        ready = [endpoint for endpoint in self._endpoints.values() if endpoint.ready]
        return bool(ready) and all(_is_past(e.leaderless_since_ms, for_ms, now_ms) for e in ready)

    def _update_reachability(self, now_ms: float) -> None:
        reached = any(endpoint.ready or endpoint.refusal for endpoint in self._endpoints.values())
        if not reached and self._unreachable_since_ms is None:
            self._unreachable_since_ms = now_ms

    # --- members ---

    def _learn_members(self, reply: HelloReply) -> None:
        self._member_count = len(reply.members)
        self._names = {node: name for node, name, _ in reply.members}
        members = {address: node for node, _, address in reply.members if address}
        for address, node in members.items():
            known = self._endpoints.get(address)
            if known is not None:
                known.node = node
            elif not self._is_reached(node):
                # A node that is connected under another address needs no second connection.
                self._endpoints[address] = Endpoint(address, given=False, node=node)
        for endpoint in list(self._endpoints.values()):
            if not endpoint.given and endpoint.address not in members:
                self._forget(endpoint)

    def _is_reached(self, node: int) -> bool:
        return any(
            endpoint.node == node and endpoint.linked for endpoint in self._endpoints.values()
        )

    def _forget(self, endpoint: Endpoint) -> None:
        """Remove a learned address that left the cluster, unless it is in use."""
        if not endpoint.linked:
            if endpoint.dialled:
                self._wire.close_channel(endpoint.address)
            del self._endpoints[endpoint.address]

    def _of_node(self, node: int) -> Endpoint | None:
        """Return the address of `node`, preferably a ready one."""
        fallback = None
        for endpoint in self._endpoints.values():
            if endpoint.node == node:
                if endpoint.ready:
                    return endpoint
                fallback = fallback or endpoint
        return fallback

    # --- connections ---

    def _dial(self, endpoint: Endpoint) -> None:
        if not endpoint.dialled:
            endpoint.dialled = True
            self._wire.open(endpoint.address)

    def _greet_after(self, endpoint: Endpoint, pause_ms: float, now_ms: float) -> None:
        if now_ms - endpoint.greeted_ms >= pause_ms:
            self._greet(endpoint, now_ms)

    def _greet(self, endpoint: Endpoint, now_ms: float) -> None:
        endpoint.greeted_ms = now_ms
        if endpoint.owing_since_ms is None:
            endpoint.owing_since_ms = now_ms
        # If the greeting cannot be queued, it is repeated like a lost one.
        hello = Hello(
            PROTOCOL_VERSION,
            self._cluster,
            self._settings.exposed_page,
            self._settings.page_certificate,
        )
        self._wire.send(endpoint.address, client_frames.encode(hello))


def _is_past(since_ms: float | None, for_ms: float, now_ms: float) -> bool:
    """Whether a condition has lasted this long; None: it is not true."""
    return since_ms is not None and now_ms - since_ms >= for_ms
