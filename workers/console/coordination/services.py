"""Reads the instances of a registry, with their health and drains."""

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import Any, Literal

import msgspec

from coord.protocol.folders import DECLARATIONS
from coord.protocol.model import KeyValue
from coord.recipes.parts.declarations import RecipeKind
from coord.recipes.services.drains import split_drain_key
from coord.recipes.services.records import (
    Drain,
    Instance,
    InstanceStatus,
    decode_status,
    decoded,
    marks_of,
)
from coord.workers.console.coordination.display import (
    error_text,
    key_text,
    lease_text,
    without_secrets,
)
from coord.workers.console.coordination.key_space import KEYS_SEARCHED, KeySpace, prefix_span
from coord.workers.formatting.redaction import redacted
from coord.workers.jobs.role_fallback import if_permitted

InstanceState = Literal["healthy", "unhealthy", "drained"]


class ServiceInstance(msgspec.Struct):
    """A registered or drained address of a service.

    Attributes:
        key: its key in the registry.
        service, address, weight, metadata: as registered.
        lease: that of its registration; empty if a drained instance is not running.
        state: "drained" also if it is unhealthy.
        since_unix_ms: when this state began; 0 if the instance does not record that.
        failure: why its health check fails; empty if it passes.
        drain: its drain, if it has one.
        is_drainable: false for an instance of 0.13.0, or one that may not read its drain.
        may_change: whether the user may drain it, and end its drain.
    """

    key: str
    service: str
    address: str
    weight: float
    metadata: Any
    lease: str
    state: InstanceState
    since_unix_ms: int
    failure: str
    drain: Drain | None
    is_drainable: bool
    may_change: bool


class ServiceSummary(msgspec.Struct):
    """The number of a service's instances in each state."""

    name: str
    healthy: int
    unhealthy: int
    drained: int


class InstanceScan(msgspec.Struct):
    """Instances in the order of their keys. `after` is where the next scan starts, or empty."""

    instances: list[ServiceInstance]
    after: str


async def scan_instances(space: KeySpace, prefix: bytes, start: bytes = b"") -> InstanceScan:
    """Read up to `KEYS_SEARCHED` keys of a registry from `start` on, and the drains among them."""
    low, high = prefix_span(prefix)
    low = max(low, start)
    kvs = await space.read(low, high, KEYS_SEARCHED + 1, keys_only=False)
    after = kvs.pop().key if len(kvs) > KEYS_SEARCHED else b""
    instances = {kv.key: row for kv in kvs if (row := _describe_registration(space, prefix, kv))}
    drains = []
    with if_permitted():  # members of 0.13.0 know no permissions for drains
        drains = await space.read_prefixes([DECLARATIONS + prefix], keys_only=False)
    for kv in drains:
        if (names := split_drain_key(prefix, kv.key)) and (drain := decoded(kv, Drain)):
            key = prefix + b"/".join(names)
            if key not in instances and low <= key < (after or high) and space.may_read(key):
                service, address = map(key_text, names)
                stopped = InstanceStatus(service, Instance(address), drain=drain)
                instances[key] = _describe(space, key, stopped, None)
    return InstanceScan([instances[key] for key in sorted(instances)], key_text(after))


def summarize(instances: Iterable[ServiceInstance], others: Iterable[str]) -> list[ServiceSummary]:
    """Count the instances of each service. `others` are also listed if they have none."""
    counts = defaultdict[str, Counter[str]](Counter, {name: Counter() for name in others})
    for instance in instances:
        counts[instance.service][instance.state] += 1
    return [
        ServiceSummary(name, count["healthy"], count["unhealthy"], count["drained"])
        for name, count in sorted(counts.items())
    ]


async def read_declared_services(space: KeySpace) -> dict[bytes, set[str]]:
    """Return the services that programs provide or call, by the prefix of their registry."""
    services = defaultdict[bytes, set[str]](set)
    for declared in await space.read_declarations(RecipeKind.INSTANCE, RecipeKind.CALLER):
        parent, slash, name = declared.prefix.removesuffix(b"/").rpartition(b"/")
        if slash and space.may_read_all(declared.prefix):
            services[parent + slash].add(key_text(name))
    return dict(services)


def _describe_registration(space: KeySpace, prefix: bytes, kv: KeyValue) -> ServiceInstance | None:
    service, _, address = kv.key.removeprefix(prefix).partition(b"/")
    status = decode_status(key_text(service), kv)
    if status is None or status.instance.address.encode() != address:
        return None
    return _describe(space, kv.key, status, kv)


def _describe(
    space: KeySpace, key: bytes, status: InstanceStatus, registration: KeyValue | None
) -> ServiceInstance:
    marks = marks_of(registration)
    cause = status.drain or status.unhealthy
    return ServiceInstance(
        key=key_text(key),
        service=status.service,
        address=redacted(status.instance.address),
        weight=status.instance.weight,
        metadata=without_secrets(status.instance.metadata),
        lease=lease_text(registration.lease) if registration else "",
        state=status.state,
        since_unix_ms=cause.since_unix_ms if cause else marks.healthy_since_unix_ms,
        failure=error_text(status.unhealthy.reason) if status.unhealthy else "",
        drain=status.drain,
        is_drainable=marks.drainable or registration is None,
        may_change=space.may_write(key),
    )
