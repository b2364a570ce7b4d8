"""Membership: the current members of a group, in the order in which they joined.

docs/recipes/membership.md has the guarantees and caveats.

Cost: a lease, a transaction and a watch to join, one read and one watch to follow.

Keys: `PREFIX` + name, under the member's lease.
"""

from typing import Self

from attrs import frozen

from coord.aliases import Duration
from coord.client import ops
from coord.client.ops import Text
from coord.errors import ErrorCode, error_from
from coord.protocol.model import Event, KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import SessionStore
from coord.recipes.parts.listing import Listing
from coord.recipes.presence import Presence
from coord.recipes.view import View


@frozen
class Member:
    """One member: its name, the value it gave, its lease, and the revision at which it joined."""

    name: str
    value: bytes
    lease: int
    joined: int


class Group(View):
    """A group whose live members can be listed and watched.

    Its keys begin with `prefix`, which should end with a slash. Inside `async with`, `members` is
    kept up to date.
    """

    def __init__(self, client: SessionStore, prefix: Text) -> None:
        self._client = client
        self._prefix = ops.key_bytes(prefix)
        self._listing = self._new_listing()
        super().__init__(client, prefix)
        self._reported: tuple[Member, ...] = ()

    def join(self, name: str, value: Text = b"", *, ttl: Duration | None = None) -> Presence:
        """Create a membership for `async with`. Entering it waits until the name is free.

        Args:
            name: not empty, without a slash.
            value: shown to others. `Presence.update` changes it.
            ttl: the maximum time that the member stays listed after its process dies.

        Raises:
            Misuse: the name is invalid; nothing was sent.
        """
        if not name or "/" in name:
            raise error_from(
                ErrorCode.INVALID_OPTION, f"member {name!r} must not be empty or contain a slash"
            )
        key = self._prefix + name.encode()
        return Presence(self._client, key, value, ttl=ttl, exclusive=True)

    async def list(self) -> tuple[Member, ...]:
        """Return the current members, the oldest first. One read."""
        kvs, _ = await read_all(self._client, self._prefix, prefix=True)
        return self._new_listing().reset(kvs.values())

    @property
    def members(self) -> tuple[Member, ...]:
        """The members at `revision`, the oldest first."""
        self._notice_fork()
        return self._listing.items

    async def change(self) -> tuple[Member, ...]:
        """Wait until the member list differs from the result of the previous call.

        The first call compares with the list at the start of the `async with` block.
        """
        await self.until(lambda: self.members != self._reported)
        self._reported = self.members
        return self.members

    async def __aenter__(self) -> Self:
        await super().__aenter__()
        self._reported = self.members
        return self

    def _reset(self) -> None:
        self._listing.reset(self._mirror.keys.values())

    def _take(self, events: tuple[Event, ...]) -> None:
        self._listing.take(events)

    def _new_listing(self) -> Listing[Member]:
        return Listing(self._member, lambda kv: kv.create_revision)

    def _member(self, kv: KeyValue) -> Member:
        name = kv.key.removeprefix(self._prefix).decode(errors="replace")
        return Member(name, kv.value, kv.lease, kv.create_revision)
