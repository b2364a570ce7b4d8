"""Checks leases and claims against the replayed log: expiry is on time, and claims are exclusive.

Lease times are in cluster time. It is also checked that cluster time does not run faster than true
time by more than the clocks' tolerance, based on the requests of clients.
"""

from collections.abc import Iterable, Mapping, Sequence

import attrs

from coord.protocol.model import Cause, Event, EventKind, KeyValue
from coord.protocol.requests import (
    LeaseGrantReply,
    LeaseKeepAliveReply,
    LeaseRevoke,
    LeaseRevokeReply,
)
from simulation.cluster.checks.history import Call
from simulation.cluster.checks.linearizability import FOREVER
from simulation.cluster.checks.replay import Effect, Replay
from simulation.cluster.violation import Violation

_PACE_MAX = 1.06  # maximum clock rate in a simulated world, relative to true time
_NOTICE_MS = 25.0  # interval at which a client checks its clock
_SLACK_MS = 2.0  # rounding of cluster time to milliseconds


@attrs.define
class SessionRecord:
    """A lease kept alive by a client, and until when the client relied on it (true time)."""

    lease: int
    ttl_ms: int
    believed_until_ms: float | None = None
    """None: until the end of the run."""
    pace: float = 1.0
    """Rate of the client's clock; 1.0 is true time."""


class LeaseBook:
    """For every lease, its start, renewals and revocation, in log order."""

    def __init__(self, effects: Iterable[Effect]) -> None:
        self.ttl_ms: dict[int, int] = {}
        self.signs: dict[int, list[Effect]] = {}
        self.revoked: dict[int, int] = {}
        for effect in effects:
            reply = effect.reply
            if isinstance(reply, LeaseGrantReply):
                self.ttl_ms[reply.lease] = reply.ttl_ms
                self.signs[reply.lease] = [effect]
            elif isinstance(reply, LeaseKeepAliveReply) and reply.ttl_ms > 0:
                self.signs.setdefault(reply.lease, []).append(effect)
            elif isinstance(reply, LeaseRevokeReply) and isinstance(effect.op, LeaseRevoke):
                self.revoked[effect.op.lease] = effect.revision_after

    def deadline_ms(self, lease: int, revision: int) -> int:
        """Return the expiry time of `lease` in cluster time, as known just before `revision`."""
        renewals = [renewal for renewal in self.signs[lease] if renewal.revision_before < revision]
        return max(renewal.time_ms for renewal in renewals) + self.ttl_ms[lease]


def check_lease_ends(replay: Replay, book: LeaseBook) -> int:
    """Check that keys deleted with a lease were deleted exactly when it ended.

    Returns:
        The number of leases that ended with keys attached.
    """
    ends = 0
    for revision, events in sorted(replay.events.items()):
        ended = [event for event in events if event.cause in {Cause.EXPIRED, Cause.REVOKED}]
        for event in ended:
            before = event.prev_kv
            if before is None or not before.lease:
                raise Violation(f"lease: {event} at {revision}, and it had no lease")
            if event.cause is Cause.REVOKED:
                if book.revoked.get(before.lease) != revision:
                    raise Violation(f"lease: {event} at {revision}, revoked by nobody")
            elif replay.times[revision] < book.deadline_ms(before.lease, revision):
                raise Violation(f"lease: {event} at {revision} comes before its end")
        ends += bool(ended)
    return ends


def check_true_time(calls: Iterable[Call], replay: Replay, commit_ms: Mapping[int, float]) -> None:
    """Check that no key was deleted too early in true time, given the clocks' tolerance.

    Args:
        calls: the requests; acknowledged renewals and grants count from the time of the request.
        replay: the replayed log.
        commit_ms: for every revision, a true time at or after its commit.
    """
    renewed: dict[int, list[tuple[float, int]]] = {}
    for call in calls:
        reply = call.reply
        granted = isinstance(reply, LeaseGrantReply)
        kept = isinstance(reply, LeaseKeepAliveReply) and reply.ttl_ms > 0
        if granted or kept:
            assert isinstance(reply, LeaseGrantReply | LeaseKeepAliveReply)
            renewed.setdefault(reply.lease, []).append((call.called_ms, _at(call, replay)))
    ttls = {
        effect.reply.lease: effect.reply.ttl_ms
        for effects in replay.effects.values()
        for effect in effects
        if isinstance(effect.reply, LeaseGrantReply)
    }
    for revision, events in replay.events.items():
        for event in events:
            if event.cause is not Cause.EXPIRED or event.prev_kv is None:
                continue
            lease = event.prev_kv.lease
            for called_ms, before in renewed.get(lease, ()):
                gone_ms = commit_ms.get(revision)
                if before >= revision or gone_ms is None:
                    continue
                if gone_ms + _SLACK_MS < called_ms + ttls[lease] / _PACE_MAX:
                    raise Violation(
                        f"lease {lease}: renewed at {called_ms:.1f} ms, gone by {gone_ms:.1f} ms, "
                        f"time to live {ttls[lease]} ms"
                    )


def check_sessions(
    sessions: Iterable[SessionRecord], replay: Replay, seen_ms: Mapping[int, float]
) -> int:
    """Check that no client relied on a lease for much longer than the cluster kept it.

    Returns:
        The number of sessions that expired while keys were attached to their lease.
    """
    ended: dict[int, float] = {}
    for revision, events in replay.events.items():
        for event in events:
            if event.cause is Cause.EXPIRED and event.prev_kv is not None:
                ended.setdefault(event.prev_kv.lease, seen_ms.get(revision, FOREVER))
    expired = 0
    for session in sessions:
        if session.lease not in ended:
            continue
        expired += 1
        until_ms = FOREVER if session.believed_until_ms is None else session.believed_until_ms
        allowed_ms = (
            ended[session.lease] + session.ttl_ms * (1 / session.pace - 1 / _PACE_MAX) + _NOTICE_MS
        )
        if until_ms > allowed_ms:
            raise Violation(f"session: {session} ended at {ended[session.lease]:.1f} ms")
    return expired


def _at(call: Call, replay: Replay) -> int:
    """Return the store's revision just before a call took effect; 0 if it never did."""
    effects = [*replay.effects.get(number, ()) for number in call.numbers]
    return effects[0].revision_before if effects else 0


def check_claims(
    events: Mapping[int, Sequence[Event]], queue: bytes, claims: bytes
) -> tuple[int, int]:
    """Check that every job is in one place at a time, and is never lost.

    Args:
        events: all events by revision, with previous values.
        queue: prefix of waiting jobs.
        claims: prefix of claimed ones.

    Returns:
        The number of claims, and of those returned.
    """
    copies: dict[bytes, int] = {}
    claimed = returned = 0
    for revision in sorted(events):
        for event in events[revision]:
            key = event.kv.key
            if not key.startswith((queue, claims)):
                continue
            # A job is identified by its value, which never changes and is unique.
            value = event.kv.value if event.kind is EventKind.PUT else _before(event).value
            copies[value] = copies.get(value, 0) + (1 if event.kind is EventKind.PUT else -1)
            claimed += event.cause is Cause.CLAIMED and event.kind is EventKind.PUT
            returned += event.cause is Cause.GIVEN_BACK and event.kind is EventKind.PUT
        for event in events[revision]:
            if not event.kv.key.startswith((queue, claims)):
                continue
            value = event.kv.value if event.kind is EventKind.PUT else _before(event).value
            finished = event.cause in {Cause.DELETED, Cause.WRITTEN}
            if copies[value] not in ({0, 1} if finished else {1}):
                raise Violation(f"claims: {value!r} is in {copies[value]} places at {revision}")
            if event.cause in {Cause.EXPIRED, Cause.REVOKED}:
                raise Violation(f"claims: {event} was dropped with its lease at {revision}")
    return claimed, returned


def _before(event: Event) -> KeyValue:
    assert event.prev_kv is not None
    return event.prev_kv
