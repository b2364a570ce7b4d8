"""Checks that all actions of users were permitted by the users and roles at that time.

The replayed log gives the order in which permissions and requests took effect.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from coord.auth.permission_set import PermissionSet
from coord.auth.places import is_system
from coord.auth.policy import Identity, Policy
from coord.auth.rules import missing
from coord.errors import ErrorCode
from coord.protocol.model import Cause, Event, EventKind, KeyValue
from coord.protocol.requests import ErrorReply, LeaseRevoke, Range, RangeReply
from simulation.cluster.checks.history import Call, History
from simulation.cluster.checks.history_checks import effects_of
from simulation.cluster.checks.replay import Effect, Replay
from simulation.cluster.checks.watch_checks import WatchRecord
from simulation.cluster.violation import Violation

_REFUSALS = (ErrorCode.PERMISSION_DENIED, ErrorCode.LOG_IN_NEEDED, ErrorCode.LOG_IN_FAILED)


class Policies:
    """Users and roles at every revision."""

    def __init__(self, replay: Replay) -> None:
        self._revisions = [0]
        self._policies = [Policy()]
        kept: dict[bytes, KeyValue] = {}
        for revision, events in sorted(replay.events.items()):
            changed = [event for event in events if is_system(event.kv.key)]
            for event in changed:
                if event.kind is EventKind.PUT:
                    kept[event.kv.key] = event.kv
                else:
                    kept.pop(event.kv.key, None)
            if changed:
                self._revisions.append(revision)
                self._policies.append(Policy(kept.values()))

    def permissions(self, name: str, revision: int) -> PermissionSet:
        """Return the permissions of a user at a revision."""
        return _permissions(self._policies[bisect_right(self._revisions, revision) - 1], name)

    def permissions_between(self, name: str, first: int, last: int) -> Iterable[PermissionSet]:
        """Return the permissions that a user had at any time between two revisions."""
        start = bisect_right(self._revisions, first) - 1
        end = bisect_right(self._revisions, last)
        return (_permissions(policy, name) for policy in self._policies[start:end])


def check_users(
    history: History,
    replay: Replay,
    watches: Iterable[tuple[str, WatchRecord]],
    seen_ms: Mapping[int, float],
) -> Counter[str]:
    """Check every request and every received event.

    Args:
        history: the requests of the clients; each is the user with its own name.
        replay: the replayed log.
        watches: the watches, with the names of their clients.
        seen_ms: the time at which each revision was first seen on any node.

    Returns:
        The numbers of allowed and refused requests.

    Raises:
        Violation: a user did or read something without permission.
    """
    policies = Policies(replay)
    counts = Counter[str]()
    for call in history.calls:
        counts["refused"] += getattr(call.error, "code", None) in _REFUSALS
        if call.is_write:
            for effect in effects_of(call, replay):
                if not isinstance(effect.reply, ErrorReply):
                    _check_write(call, effect, policies, replay)
                    counts["allowed"] += 1
        elif isinstance(call.reply, RangeReply):
            _demand(call, policies.permissions(call.client, call.reply.revision))
    times_ms = [seen_ms.get(revision, 0.0) for revision in range(max(seen_ms, default=0) + 1)]
    for name, record in watches:
        for (events, _), told_ms in zip(record.batches, record.told_ms, strict=True):
            newest = bisect_right(times_ms, told_ms) - 1
            for event in events:
                _check_event(name, event, newest, policies)
    return counts


def _check_event(name: str, event: Event, newest: int, policies: Policies) -> None:
    """Check that a watch's user could read its events when they were sent, or just before."""
    seen = Range(event.kv.key)
    event_revision = event.kv.mod_revision
    known = policies.permissions_between(name, event_revision, max(event_revision, newest))
    if all(missing(permissions, seen, _no_keys) for permissions in known):
        raise Violation(f"users: a watch of {name} was told of {event}")


def _check_write(call: Call, effect: Effect, policies: Policies, replay: Replay) -> None:
    permissions = policies.permissions(call.client, effect.revision_before)
    _demand(call, permissions)
    if isinstance(call.op, LeaseRevoke):
        for revision in range(effect.revision_before + 1, effect.revision_after + 1):
            for event in replay.events.get(revision, ()):
                key = event.kv.key
                if event.cause is Cause.REVOKED and not permissions.may_write(key, key + b"\0"):
                    raise Violation(f"users: {call} took {key!r} along, which was not theirs")


def _demand(call: Call, permissions: PermissionSet) -> None:
    lacking = missing(permissions, call.op, _no_keys)
    if lacking:
        raise Violation(f"users: {call} was carried out without {lacking}")


def _permissions(policy: Policy, name: str) -> PermissionSet:
    edition = policy.edition(name)
    return policy.permissions(Identity() if edition is None else Identity(name, edition))


def _no_keys(_lease: int) -> Collection[bytes]:
    return ()
