"""Partitioner: divides a changing set of items over changing members, and moves as few as possible.

docs/recipes/partitioner.md has the guarantees and caveats.

Cost: a transaction to take an item, and one to give it up. Each member follows all keys with one
watch, and computes the division itself after each change of items or members. There is no leader.

An item goes to the member that has the highest hash for it and still has capacity; see `divide`. A
member takes or releases up to 64 items at the same time.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from attrs import frozen

from coord.aliases import Duration, to_ms
from coord.client import ops
from coord.client.ops import Text
from coord.client.retrying import keep_running
from coord.errors import ErrorCode, Misuse, error_from
from coord.protocol.model import Cause, Event, EventKind, KeyValue
from coord.protocol.requests import Compare, PutReply, RangeReply
from coord.recipes.division import Division
from coord.recipes.errors import SessionLost, session_ends
from coord.recipes.mirror import Mirror
from coord.recipes.parts.background_loop import BackgroundLoop
from coord.recipes.parts.interfaces import KeptLease, SessionStore
from coord.recipes.parts.line import lease_name
from coord.recipes.parts.waits import while_kept

ITEMS = b"items"
MEMBERS = b"members"
CLAIMS = b"claims"
AT_ONCE = 64  # claims requested or given up concurrently


# The division is recomputed when an item or a member comes or goes, once for all changes that
# arrived together. A changed claim concerns only its own item. So it takes no pass over all items
# to find what a change requires.
class PartitionView:
    """The keys under `prefix`, as known to the member with `lease`. It starts with `keys`."""

    def __init__(
        self, prefix: bytes, lease: int, division: Division, keys: Iterable[KeyValue]
    ) -> None:
        self.items: dict[str, KeyValue] = {}
        """The existing items."""
        self.claims: dict[str, KeyValue] = {}
        """The claims, by item."""
        self.wanted: frozenset[str] = frozenset()
        """The items this member should hold, as of the last call of `concerned`."""
        self._prefix = prefix
        self._me = item_text(lease_name(lease))
        self._division = division
        self._members: dict[str, KeyValue] = {}
        self._is_divided = False
        self._concerned: set[str] = set()
        for kv in keys:
            self._take(kv, is_there=True)

    def take(self, events: Iterable[Event]) -> None:
        """Apply changes in their order."""
        for event in events:
            self._take(event.kv, is_there=event.kind is EventKind.PUT)

    def concerned(self) -> set[str]:
        """Return the items whose claim or assignment has changed since the last call."""
        concerned, self._concerned = self._concerned, set()
        if not self._is_divided:
            self._is_divided = True
            members = {lease: item_text(kv.value) for lease, kv in self._members.items()}
            wanted = frozenset(self._division.divide(self.items, members).get(self._me, ()))
            concerned |= wanted ^ self.wanted
            self.wanted = wanted
        return concerned

    def _take(self, kv: KeyValue, *, is_there: bool) -> None:
        place, _, raw = kv.key.removeprefix(self._prefix).partition(b"/")
        name = item_text(raw)
        if place == CLAIMS:
            self._concerned.add(name)
            _set(self.claims, name, kv, is_there)
        elif place == MEMBERS:
            self._is_divided = False
            _set(self._members, name, kv, is_there)
        elif place == ITEMS and self._can_take(name):
            self._is_divided &= is_there and name in self.items
            _set(self.items, name, kv, is_there)

    def _can_take(self, item: str) -> bool:
        """Tell whether an item's name is valid. Invalid items are ignored."""
        try:
            item_key(self._prefix, CLAIMS, item)
        except Misuse:
            return False
        return True


def item_key(prefix: bytes, place: bytes, item: str) -> bytes:
    """Return an item's key under `place`, which is ITEMS or CLAIMS.

    Raises:
        Misuse: the item has no name, or one too long for a key.
    """
    if not item:
        raise error_from(ErrorCode.INVALID_OPTION, "the item has no name")
    return ops.key_bytes(prefix + place + b"/" + item.encode(errors="surrogateescape"))


def item_text(raw: bytes) -> str:
    """Return a part of a key as text. Any bytes are possible; `item_key` converts them back."""
    return raw.decode(errors="surrogateescape")


def _set(known: dict[str, KeyValue], name: str, kv: KeyValue, is_there: bool) -> None:
    if is_there:
        known[name] = kv
    else:
        known.pop(name, None)


@frozen
class Share:
    """An item assigned to a member. `token` increases with each new holder."""

    item: str
    value: bytes
    key: bytes
    token: int

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once this hold has ended."""
        return ops.created(self.key, "==", self.token)


class _WorkFailed(Exception):
    """Carries an error of the work past the handlers for errors of the cluster."""

    def __init__(self, error: BaseException) -> None:
        super().__init__(str(error))
        self.error = error


Work = Callable[[Share], Coroutine[Any, Any, None]]


class Partitioner:
    """Divides a set of items among live members, and runs this member's share.

    Its keys begin with `prefix`, which should end with a slash.
    """

    def __init__(
        self, client: SessionStore, prefix: Text, name: str, *, ttl: Duration | None = None
    ) -> None:
        ttl_ms = to_ms("ttl", ttl, 10_000)
        self._client = client
        self._ttl_ms = ttl_ms
        self._prefix = ops.key_bytes(prefix)
        self._name = name
        self._held: dict[str, tuple[Share, asyncio.Task[None]]] = {}
        # Claims whose deletion was sent but not answered. It may still take effect at any time.
        self._leaving: set[int] = set()
        # Tokens of own claims that the mirror has not seen yet.
        self._unseen: deque[tuple[int, str]] = deque()
        self._division = Division()
        self._background_loop = BackgroundLoop(f"Partitioner of {item_text(self._prefix)!r}")
        self._failed: asyncio.Future[BaseException] | None = None

    @property
    def held(self) -> Mapping[str, Share]:
        """The items that this member holds, by name."""
        return {item: share for item, (share, _) in sorted(self._held.items())}

    async def add(self, item: str, value: Text = b"") -> None:
        """Add an item, or change its value.

        Work that is already running sees the new value only after the item moves to another member.

        Raises:
            Misuse: the item has no name, or one too long for a key.
        """
        # Checks the longer of the two keys: a member needs it to take the item.
        item_key(self._prefix, CLAIMS, item)
        await self._client.put(item_key(self._prefix, ITEMS, item), value)

    async def remove(self, item: str) -> None:
        """Remove an item. Its work is stopped."""
        await self._client.txn(success=[ops.delete(item_key(self._prefix, ITEMS, item))])

    async def run(self, work: Work) -> None:
        """Run as a member until cancelled. Keeps retrying during outages and permission errors.

        Args:
            work: runs as a task for each item held. When the item moves, the task is cancelled and
                then awaited before another member can start. If it returns, the item remains held.

        Raises:
            Exception: any error of `work`; all items are first stopped and given up.
            Unavailable: the client was closed.
        """
        self._failed = asyncio.get_running_loop().create_future()
        try:
            await self._background_loop.repeat(partial(self._as_member, work))
        except _WorkFailed as failed:
            raise failed.error from None

    async def _as_member(self, work: Work) -> None:
        """Take part under one session."""
        with suppress(SessionLost):
            async with self._client.session(ttl=self._ttl_ms / 1000) as session:
                self._leaving.clear()
                # Held items remain held during an outage, until the session ends.
                joining = partial(self._take_part, session, work)
                try:
                    await while_kept(session, keep_running(joining, self._background_loop.fails))
                finally:
                    await self._stop(list(self._held))

    async def _take_part(self, session: KeptLease, work: Work) -> None:
        """Join, and return if somebody else deletes this member's key."""
        me = self._prefix + MEMBERS + b"/" + lease_name(session.lease)
        with session_ends(session):
            await self._client.put(me, self._name, lease=session.lease)
        async with Mirror(self._client, self._prefix) as mirror:
            view = PartitionView(self._prefix, session.lease, self._division, mirror.keys.values())
            concerned = {*view.concerned(), *self._held}
            while True:
                await self._settle(view, concerned, mirror.revision, session, work)
                self._background_loop.works()
                changes = await self._next_changes(mirror)
                if any(event.cause is Cause.DELETED and event.kv.key == me for event in changes):
                    return
                view.take(changes)
                concerned = view.concerned() | self._seen(mirror.revision)

    def _seen(self, revision: int) -> set[str]:
        """Remove and return the items in `_unseen` that were claimed up to `revision`."""
        seen = set()
        while self._unseen and self._unseen[0][0] <= revision:
            seen.add(self._unseen.popleft()[1])
        return seen

    async def _settle(
        self,
        view: PartitionView,
        concerned: Iterable[str],
        revision: int,
        session: KeptLease,
        work: Work,
    ) -> None:
        """Stop and start work on the concerned items, according to the keys at `revision`."""
        items = sorted(concerned)
        claims = view.claims
        wanted = view.wanted
        held = [item for item in items if item in self._held]
        ours = {item for item in items if item in claims and claims[item].lease == session.lease}
        # Stop work whose claim was lost, and hand over items that now belong to other members.
        await self._stop([item for item in held if self._is_taken_away(item, view, revision)])
        await self._give_up([item for item in held if item in self._held and item not in wanted])
        # Release our claims that have no work running and are not wanted.
        strays = [claims[item] for item in sorted(ours.difference(held, wanted))]
        await _each(lambda kv: self._release(kv.key, kv.create_revision), strays)
        # Claim the wanted items that no other member holds.
        free = [
            item
            for item in items
            if item in wanted and item not in self._held and (item not in claims or item in ours)
        ]
        await _each(lambda item: self._claim(session, view.items[item], work), free)

    def _is_taken_away(self, item: str, view: PartitionView, revision: int) -> bool:
        """Tell whether the claim of a held item had ended by `revision`."""
        token = self._held[item][0].token
        claim = view.claims.get(item)
        return revision >= token and (claim is None or claim.create_revision != token)

    async def _next_changes(self, mirror: Mirror) -> tuple[Event, ...]:
        """Wait for changes of the keys, or for work that ends with an error."""
        assert self._failed is not None
        change = asyncio.ensure_future(mirror.change())
        try:
            await asyncio.wait((change, self._failed), return_when=asyncio.FIRST_COMPLETED)
            if self._failed.done():
                raise _WorkFailed(self._failed.result())
            return change.result()
        finally:
            change.cancel()
            await asyncio.gather(change, return_exceptions=True)

    async def _claim(self, session: KeptLease, kv: KeyValue, work: Work) -> None:
        item = item_text(kv.key.removeprefix(self._prefix + ITEMS + b"/"))
        key = item_key(self._prefix, CLAIMS, item)
        with session_ends(session):
            reply = await self._client.txn(
                compare=[ops.missing(key), ops.exists(kv.key)],
                success=[ops.put(key, self._name, lease=session.lease)],
                failure=[ops.get(key)],
            )
        answer = reply.replies[0]
        if isinstance(answer, PutReply):
            token = answer.revision
        else:
            assert isinstance(answer, RangeReply)
            if not answer.kvs or answer.kvs[0].lease != session.lease:
                return  # another member still holds it; when it ends, that change wakes this one
            # An earlier attempt succeeded, with only its answer lost.
            token = answer.kvs[0].create_revision
            if token in self._leaving:
                await self._release(key, token)
                return  # its deletion is a change that wakes this member, which then claims again
        share = Share(item, kv.value, key, token)
        task = asyncio.create_task(work(share), name=f"item {item}")
        task.add_done_callback(self._on_work_done)
        self._held[item] = share, task
        self._unseen.append((token, item))

    def _on_work_done(self, task: asyncio.Future[None]) -> None:
        """Pass an error of the work to `_next_changes`."""
        assert self._failed is not None
        if not task.cancelled() and (error := task.exception()) and not self._failed.done():
            self._failed.set_result(error)

    async def _give_up(self, items: Sequence[str]) -> None:
        shares = [self._held[item][0] for item in items]
        await self._stop(items)
        await _each(lambda share: self._release(share.key, share.token), shares)

    async def _release(self, key: bytes, token: int) -> None:
        self._leaving.add(token)
        await self._client.txn(compare=[ops.created(key, "==", token)], success=[ops.delete(key)])
        self._leaving.discard(token)

    async def _stop(self, items: Iterable[str]) -> None:
        """Cancel the work on items and wait for its end. Only then are they no longer held."""
        tasks = {item: self._held[item][1] for item in items}
        for task in tasks.values():
            if not task.cancelling():  # cancelling twice would interrupt its cleanup
                task.cancel()
        if tasks:
            await asyncio.wait(tasks.values())
        for item in tasks:
            del self._held[item]
        for task in tasks.values():
            if not task.cancelled() and (error := task.exception()):
                raise _WorkFailed(error)


async def _each[T](act: Callable[[T], Coroutine[Any, Any, None]], arguments: Sequence[T]) -> None:
    """Call `act` for each argument, in concurrent batches. Raise an error after its batch ends."""
    for start in range(0, len(arguments), AT_ONCE):
        acting = map(act, arguments[start : start + AT_ONCE])
        for error in await asyncio.gather(*acting, return_exceptions=True):
            if error is not None:
                raise error
