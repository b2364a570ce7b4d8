"""What the registry stores about an instance, and which instances get calls.

The value of an instance's key is one JSON object with the fields of `Instance` and of `Marks`.
"""

from collections.abc import Iterable, Mapping
from typing import Literal

import msgspec

from coord.protocol.model import KeyValue
from coord.recipes.parts.decoding import UNREADABLE


class Instance(msgspec.Struct, frozen=True):
    """One instance: its address, its share of the load, and any other properties."""

    address: str
    weight: int = 1
    metadata: Mapping[str, str] = {}


class Unhealthy(msgspec.Struct, frozen=True):
    """Since when the health check of an instance has failed, and how."""

    since_unix_ms: int
    reason: str


class Drain(msgspec.Struct, frozen=True):
    """Who took an instance out of service, and why. `until_unix_ms` is None if it is permanent."""

    since_unix_ms: int
    until_unix_ms: int | None
    by: str
    reason: str


class Marks(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a registration adds to the value of its instance.

    Attributes:
        leases: the sessions of all processes that have registered the address.
        drainable: whether the process that holds the key follows the instance's drain.
        unhealthy: set while the health check fails.
        drain: a copy of the drain, so that callers need no second watch.
        healthy_since_unix_ms: when it was registered or has recovered; 0 while it is unhealthy.
    """

    leases: tuple[int, ...] = ()
    drainable: bool = False
    unhealthy: Unhealthy | None = None
    drain: Drain | None = None
    healthy_since_unix_ms: int = 0


class InstanceStatus(msgspec.Struct, frozen=True):
    """A registered instance of `service`, with its failing health check and its drain, if any."""

    service: str
    instance: Instance
    unhealthy: Unhealthy | None = None
    drain: Drain | None = None

    @property
    def state(self) -> Literal["healthy", "unhealthy", "drained"]:
        """A summary. An instance that is both unhealthy and drained is "drained"."""
        if self.drain is not None:
            return "drained"
        return "healthy" if self.unhealthy is None else "unhealthy"


def usable(statuses: Iterable[InstanceStatus]) -> tuple[Instance, ...]:
    """Return the instances of one service that get calls.

    If all are unhealthy, their check probably tests something that they share, so all are used.
    """
    undrained = [status for status in statuses if status.drain is None]
    healthy = [status for status in undrained if status.unhealthy is None]
    return tuple(status.instance for status in healthy or undrained)


def decode_status(service: str, kv: KeyValue) -> InstanceStatus | None:
    """Return the status in a key's value, or None if it is not a registration."""
    if (instance := decoded(kv, Instance)) is None:
        return None
    marks = marks_of(kv)
    return InstanceStatus(service, instance, marks.unhealthy, marks.drain)


def marks_of(kv: KeyValue | None) -> Marks:
    """Return the marks in a key's value. They are empty if it has no valid ones."""
    return decoded(kv, Marks) or Marks()


def with_marks(value: bytes, marks: Marks) -> bytes:
    """Return `value` with its marks replaced. A value that is no JSON object is unchanged."""
    try:
        fields = msgspec.json.decode(value, type=dict[str, msgspec.Raw])
    except UNREADABLE:
        return value
    own = {name: raw for name, raw in fields.items() if name not in Marks.__struct_fields__}
    return msgspec.json.encode(own | msgspec.to_builtins(marks))


def decoded[T](kv: KeyValue | None, kind: type[T]) -> T | None:
    """Return a key's value as `kind`, or None if the key is missing or has another value."""
    try:
        return None if kv is None else msgspec.json.decode(kv.value, type=kind)
    except UNREADABLE:
        return None
