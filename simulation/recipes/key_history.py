"""The history of keys according to the log: which existed from which revision to which."""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from operator import itemgetter

import attrs

from coord.protocol.model import Cause, Event, EventKind, KeyValue

FOREVER = 1 << 62
Events = Mapping[int, Sequence[Event]]


@attrs.define(eq=False)
class KeyLifetime:
    """One life of a key: created in revision `token`, deleted in revision `end`."""

    key: bytes
    value: bytes
    token: int
    lease: int
    end: int = FOREVER
    cause: Cause | None = None


def in_order(events: Events) -> Iterator[Event]:
    """Yield all events in order."""
    for revision in sorted(events):
        yield from events[revision]


def key_lifetimes(events: Events, prefix: bytes) -> list[KeyLifetime]:
    """Return every creation of every key under a prefix, in order."""
    lifetimes: list[KeyLifetime] = []
    live: dict[bytes, KeyLifetime] = {}
    for event in in_order(events):
        kv = event.kv
        if not kv.key.startswith(prefix):
            continue
        if event.kind is EventKind.DELETE:
            ended = live.pop(kv.key)
            ended.end = kv.mod_revision
            ended.cause = event.cause
        elif event.is_create:
            live[kv.key] = KeyLifetime(kv.key, kv.value, kv.create_revision, kv.lease)
            lifetimes.append(live[kv.key])
    return lifetimes


def states(events: Events, prefix: bytes) -> list[tuple[int, dict[bytes, KeyValue]]]:
    """Return the keys under a prefix after each revision that changed them, beginning with none."""
    snapshots: list[tuple[int, dict[bytes, KeyValue]]] = [(0, {})]
    for revision in sorted(events):
        changed = [event for event in events[revision] if event.kv.key.startswith(prefix)]
        if not changed:
            continue
        now = dict(snapshots[-1][1])
        for event in changed:
            if event.kind is EventKind.DELETE:
                del now[event.kv.key]
            else:
                now[event.kv.key] = event.kv
        snapshots.append((revision, now))
    return snapshots


def state_at(
    found: Sequence[tuple[int, dict[bytes, KeyValue]]], revision: int
) -> dict[bytes, KeyValue]:
    """Return the keys at a revision, from the result of `states`."""
    return found[bisect_right(found, revision, key=itemgetter(0)) - 1][1]


def turn_of(
    life: KeyLifetime,
    line: Sequence[KeyLifetime],
    places: int,
    blocks: Callable[[KeyLifetime], bool],
) -> int:
    """Return the revision from which fewer than `places` earlier lives block this one.

    If this is not before the end of the life, its turn never came.
    """
    ends = sorted(
        (other.end for other in line if other.token < life.token and blocks(other)), reverse=True
    )
    return max(life.token, ends[places - 1]) if len(ends) >= places else life.token
