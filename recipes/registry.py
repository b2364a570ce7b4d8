"""Registry: the live instances of services, with their addresses and properties.

docs/recipes/registry.md has the guarantees and caveats. A lookup sees every registration that was
acknowledged before it.

Cost: a lease, a write, four reads and two watches to register, one read to look up, a read and a
watch to follow.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from ipaddress import ip_address
from itertools import groupby
from os import PathLike
from typing import Self

from coord.aliases import Duration, to_ms, to_seconds
from coord.client import ops
from coord.client.concurrency.callbacks import check_callback
from coord.client.ops import Text
from coord.errors import ErrorCode, Misuse, error_from
from coord.protocol.model import Event, KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.author import find_author
from coord.recipes.parts.declarations import Declaration, RecipeKind
from coord.recipes.parts.decoding import encoded
from coord.recipes.parts.interfaces import KeyStore, SessionStore
from coord.recipes.parts.listing import Listing
from coord.recipes.presence import Presence
from coord.recipes.services.drains import DRAIN_MS, Drains
from coord.recipes.services.health import HealthCheck
from coord.recipes.services.records import Drain, InstanceStatus, decode_status, decoded, usable
from coord.recipes.services.records import Instance as Instance
from coord.recipes.services.registration import Registration
from coord.recipes.view import View

PREFIX = "services/"
WEIGHT_MAX = 1000
CHECK_INTERVAL_S = 3.0
_PORT_DIGITS_MAX = 5


class Registry:
    """The services under one prefix. The keys are PREFIX + SERVICE/ADDRESS, the values JSON."""

    _outlives_fork = True

    def __init__(self, client: SessionStore, prefix: Text = PREFIX) -> None:
        self._client = client
        self._prefix = ops.key_bytes(prefix)

    def register(
        self,
        service: str,
        instance: Instance,
        *,
        ttl: Duration | None = None,
        check: Callable[[], object] | None = None,
        check_interval: Duration | None = None,
    ) -> Presence:
        """Create a registration for `async with`, which lasts while the instance serves.

        Several processes may register one address. It stays listed while any of them lives.

        Args:
            service: the name of the service; not empty, without a slash.
            instance: the instance to list.
            ttl: the maximum time that the instance stays listed after its process dies.
            check: a health check, plain or `async def`. It fails if it raises, returns False, or
                takes longer than `check_interval`. After three failures in a row, the instance
                gets no calls until the check passes.
            check_interval: the time between two checks; three seconds by default.

        Raises:
            Misuse: an argument is invalid; nothing was sent.
        """
        value = encode(instance)
        check_address(instance.address)
        if not 1 <= instance.weight <= WEIGHT_MAX:
            raise error_from(
                ErrorCode.INVALID_OPTION,
                f"weight must be from 1 to {WEIGHT_MAX}, got {instance.weight}",
            )
        check_callback("check", check, may_be_async=True)
        interval_s = to_seconds("check_interval", check_interval, CHECK_INTERVAL_S)
        if not interval_s > 0:
            raise Misuse(f"check_interval must be more than 0, got {check_interval!r}")
        prefix = self._service(service)
        label = f"the instance {instance.address} of {service}"
        return Registration(
            self._client,
            prefix + instance.address.encode(),
            value,
            ttl=ttl,
            drain_key=self._drains(service).key(instance.address),
            health=None if check is None else HealthCheck(check, interval_s, label),
            declaration=Declaration(self._client, RecipeKind.INSTANCE, prefix, members=prefix),
        )

    async def lookup(self, service: str) -> tuple[Instance, ...]:
        """Return the instances that get calls, sorted by address; see `Instances.living`."""
        return usable(await self.statuses(service))

    async def services(self) -> dict[str, tuple[Instance, ...]]:
        """Return the result of `lookup` for every service that has a usable instance, by name."""
        by_service = groupby(await self.statuses(), lambda status: status.service)
        return {name: found for name, statuses in by_service if (found := usable(statuses))}

    async def statuses(self, service: str | None = None) -> tuple[InstanceStatus, ...]:
        """Return all registered instances, including unhealthy and drained ones.

        They are sorted by service and address. With `service` None, all services are read.
        """
        prefix = self._prefix if service is None else self._service(service)
        kvs, _ = await read_all(self._client, prefix, prefix=True)
        statuses = []
        for key in sorted(kvs):
            name, slash, _ = key.removeprefix(self._prefix).partition(b"/")
            if slash and (status := decode_status(name.decode(errors="replace"), kvs[key])):
                statuses.append(status)
        return tuple(sorted(statuses, key=lambda status: status.service))

    async def drain(
        self,
        service: str,
        address: str,
        *,
        duration: Duration | None = None,
        permanent: bool = False,
        reason: str = "",
        force: bool = False,
    ) -> Drain:
        """Stop new calls to an instance. The drain continues if the instance restarts.

        Draining an instance again replaces the duration and the reason.

        Args:
            service: the name of the service.
            address: the address of the instance.
            duration: when the drain expires; one hour by default.
            permanent: keep the drain until `undrain`.
            reason: shown with the drain.
            force: drain even the last usable instance.

        Raises:
            LastInstance: no other instance would get calls; nothing was changed.
            Refused: no such instance is registered, or it cannot be drained; nothing was changed.
            Misuse: an argument is invalid; nothing was changed.
            MaybeDone: the answer was lost; repeating the call is safe.
        """
        if permanent and duration is not None:
            raise Misuse("a permanent drain has no duration; pass only one of them")
        duration_ms = None if permanent else to_ms("duration", duration, DRAIN_MS)
        if duration_ms is not None and duration_ms <= 0:
            raise Misuse(f"duration must be more than 0, got {duration!r}")
        drains = self._drains(service)
        by = await find_author(self._client)
        return await drains.add(address, duration_ms, by=by, reason=reason, force=force)

    async def undrain(self, service: str, address: str) -> bool:
        """Let a drained instance get calls again, and return whether it was drained."""
        return await self._drains(service).remove(address)

    def follow(self, service: str, *, cache: str | PathLike[str] | None = None) -> Instances:
        """Create a live list of a service's instances, for `async with`.

        Args:
            service: the name of the service.
            cache: a file that keeps the last list. If the cluster has no quorum for two seconds,
                entering succeeds with `error` set. The list then comes from this file or from a
                member that still answers, whichever is newer.
        """
        return Instances(self._client, self._service(service), cache=cache)

    def _drains(self, service: str) -> Drains:
        return Drains(self._client, service, self._service(service))

    def _service(self, service: str) -> bytes:
        if not service or "/" in service:
            raise error_from(
                ErrorCode.INVALID_OPTION,
                f"service {service!r} must not be empty or contain a slash",
            )
        return self._prefix + ops.text_bytes(service) + b"/"


class Instances(View):
    """The live instances of one service, kept up to date. Created by `Registry.follow`."""

    _starts_from_member = True

    def __init__(
        self, client: KeyStore, prefix: bytes, *, cache: str | PathLike[str] | None = None
    ) -> None:
        self._listing = Listing(partial(decode_status, ""))
        self._usable: tuple[Instance, ...] | None = None
        super().__init__(client, prefix, cache=cache)
        self._reported: tuple[Instance, ...] = ()
        self._add_background_loop(self._stay_declared)

    @property
    def living(self) -> tuple[Instance, ...]:
        """The instances that get calls at `revision`, sorted by address.

        Drained instances are omitted. So are unhealthy ones, unless no healthy one is left.
        """
        self._notice_fork()
        if self._usable is None:
            self._usable = usable(self._listing.items)
        return self._usable

    async def __aenter__(self) -> Self:
        await super().__aenter__()
        self._reported = self.living
        return self

    async def change(self) -> tuple[Instance, ...]:
        """Wait until the list differs from the result of the previous call.

        The first call compares with the list at the start of the `async with` block.
        """
        await self.until(lambda: self.living != self._reported)
        self._reported = self.living
        return self.living

    async def _stay_declared(self) -> None:
        await self._until_declarable()
        async with Declaration(self._store, RecipeKind.CALLER, self._mirror._key):
            await asyncio.Future()

    def _reset(self) -> None:
        self._listing.reset(self._mirror.keys.values())
        self._usable = None

    def _take(self, events: tuple[Event, ...]) -> None:
        self._listing.take(events)
        self._usable = None


def check_address(address: str) -> None:
    """Check that others can connect to HOST:PORT.

    An IPv6 host needs brackets, and SCHEME:// may come first.

    Raises:
        Misuse: the host or port is missing, the port is out of range, or the address is a wildcard
            such as 0.0.0.0.
    """
    host, _, port = address.rpartition("://")[2].rpartition(":")
    numbers = host[1:-1] if host.startswith("[") and host.endswith("]") else host
    problem = ""
    if not numbers or not port.isascii() or not port.isdigit():
        problem = "must be HOST:PORT"
    elif len(port) > _PORT_DIGITS_MAX or not 1 <= int(port) <= 65_535:
        problem = "the port must be from 1 to 65535"
    elif any(c.isspace() or c in "/[]" for c in numbers) or (":" in numbers and numbers == host):
        problem = "the host is invalid; IPv6 addresses need brackets"
    elif _is_wildcard(numbers):
        problem = "others cannot connect to a wildcard address"
    if problem:
        raise error_from(ErrorCode.INVALID_OPTION, f"address {address!r:.200}: {problem}")


def encode(instance: Instance) -> bytes:
    """Return the stored value of an instance.

    Raises:
        Misuse: a field has the wrong type, so that no lookup would return the instance.
    """
    return encoded(instance)


def decode(kv: KeyValue) -> Instance | None:
    """Return the instance from a key's value, or None if it is not a registration."""
    return decoded(kv, Instance)


def _is_wildcard(host: str) -> bool:
    try:
        return ip_address(host).is_unspecified
    except ValueError:
        return host == "*"
