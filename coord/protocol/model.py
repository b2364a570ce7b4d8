"""The data types of the store: key-value pairs and events.

These are msgspec structs, not attrs classes, because the decoder creates them directly, and because
the garbage collector ignores them. A store has millions of them, and a full collection would
otherwise block the event loop. They contain only bytes and ints, so no reference cycles can occur.
"""

from enum import IntEnum

import msgspec


class KeyValue(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One version of one key, with etcd's field meanings.

    `claims` counts how many times the key was claimed; giving the key back does not reset it. A
    deleted key is a KeyValue with `version` 0, an empty value and no lease.
    """

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int = 0
    claims: int = 0


class EventKind(IntEnum):
    """The kind of change to a key."""

    PUT = 0
    DELETE = 1


class Cause(IntEnum):
    """The reason for a change, which etcd's watches do not report."""

    WRITTEN = 0  #: a put
    DELETED = 1  #: a delete request
    EXPIRED = 2  #: its lease ran out
    REVOKED = 3  #: its lease was revoked
    CLAIMED = 4  #: taken by a claim: a delete at the source, a put at the target
    GIVEN_BACK = 5  #: a claim ended: a delete at the target, a put at the source


class Event(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One change of one key. `kv.mod_revision` is the revision that made it.

    `prev_kv` is present only where a watch asked for it and the key existed before.
    """

    kind: EventKind
    cause: Cause
    kv: KeyValue
    prev_kv: KeyValue | None = None

    @property
    def is_create(self) -> bool:
        """Whether this put created the key."""
        return self.kind is EventKind.PUT and self.kv.create_revision == self.kv.mod_revision
