"""Registry: the live instances of services, with their addresses and properties.

docs/recipes/registry.md has the guarantees and caveats. A lookup sees every registration that was
acknowledged before it.

Cost: a lease, a put and a watch to register, one read to look up, a read and a watch to follow.
"""

from collections.abc import Mapping
from ipaddress import ip_address
from typing import Self

import msgspec

from coord.aliases import Duration
from coord.client import ops
from coord.client.ops import Text
from coord.errors import ErrorCode, error_from
from coord.protocol.model import Event, KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.decoding import UNREADABLE, encoded
from coord.recipes.parts.interfaces import KeyStore, SessionStore
from coord.recipes.parts.listing import Listing
from coord.recipes.presence import Presence
from coord.recipes.view import View

PREFIX = "services/"
WEIGHT_MAX = 1000
_PORT_DIGITS_MAX = 5


class Instance(msgspec.Struct, frozen=True):
    """One instance: its address, its share of the load, and any other properties."""

    address: str
    weight: int = 1
    metadata: Mapping[str, str] = {}


class Registry:
    """The services under one prefix. The keys are PREFIX + SERVICE/ADDRESS, the values JSON."""

    _outlives_fork = True

    def __init__(self, client: SessionStore, prefix: Text = PREFIX) -> None:
        self._client = client
        self._prefix = ops.key_bytes(prefix)

    def register(
        self, service: str, instance: Instance, *, ttl: Duration | None = None
    ) -> Presence:
        """Create a registration for `async with`, which lasts while the instance serves.

        Args:
            service: the name of the service; not empty, without a slash.
            instance: the instance to list.
            ttl: the maximum time that the instance stays listed after its process dies.

        Raises:
            Misuse: the name, address, weight or metadata is invalid; nothing was sent.
        """
        value = encode(instance)
        check_address(instance.address)
        if not 1 <= instance.weight <= WEIGHT_MAX:
            raise error_from(
                ErrorCode.INVALID_OPTION,
                f"weight must be from 1 to {WEIGHT_MAX}, got {instance.weight}",
            )
        key = self._service(service) + instance.address.encode()
        return Presence(self._client, key, value, ttl=ttl)

    async def lookup(self, service: str) -> tuple[Instance, ...]:
        """Return the live instances, sorted by address."""
        kvs, _ = await read_all(self._client, self._service(service), prefix=True)
        return _instances(kvs)

    async def services(self) -> dict[str, tuple[Instance, ...]]:
        """Return the instances of every service that has any, by name."""
        kvs, _ = await read_all(self._client, self._prefix, prefix=True)
        services: dict[bytes, dict[bytes, KeyValue]] = {}
        for key, kv in kvs.items():
            name, slash, _ = key.removeprefix(self._prefix).partition(b"/")
            if slash:
                services.setdefault(name, {})[key] = kv
        listed = {}
        for name, keys in sorted(services.items()):
            if instances := _instances(keys):
                listed[name.decode(errors="replace")] = instances
        return listed

    def follow(self, service: str) -> Instances:
        """Create a live list of a service's instances, for `async with`."""
        return Instances(self._client, self._service(service))

    def _service(self, service: str) -> bytes:
        if not service or "/" in service:
            raise error_from(
                ErrorCode.INVALID_OPTION,
                f"service {service!r} must not be empty or contain a slash",
            )
        return self._prefix + ops.text_bytes(service) + b"/"


class Instances(View):
    """The live instances of one service, kept up to date. Created by `Registry.follow`."""

    def __init__(self, client: KeyStore, prefix: bytes) -> None:
        self._listing: Listing[Instance] = Listing(decode)
        super().__init__(client, prefix)
        self._reported: tuple[Instance, ...] = ()

    @property
    def living(self) -> tuple[Instance, ...]:
        """The live instances at `revision`, sorted by address."""
        self._notice_fork()
        return self._listing.items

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

    def _reset(self) -> None:
        self._listing.reset(self._mirror.keys.values())

    def _take(self, events: tuple[Event, ...]) -> None:
        self._listing.take(events)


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
    try:
        return msgspec.json.decode(kv.value, type=Instance)
    except UNREADABLE:
        return None


def _is_wildcard(host: str) -> bool:
    try:
        return ip_address(host).is_unspecified
    except ValueError:
        return host == "*"


def _instances(keys: Mapping[bytes, KeyValue]) -> tuple[Instance, ...]:
    read = (decode(kv) for _, kv in sorted(keys.items()))
    return tuple(instance for instance in read if instance is not None)
