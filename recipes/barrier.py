"""Barriers: wait until a barrier is opened; or enter together and leave together.

docs/recipes/barrier.md has the guarantees and caveats.

Cost: closing a barrier, opening it or passing an open one takes one round trip. Waiting takes one
read and one watch. Entering or leaving a double barrier takes two round trips and one watch. Each
participant watches all the others, so use it for tens of participants, not thousands.

Not for: waiting until a number of tasks have finished; use a gate.

Keys: a barrier uses its name as its only key. A double barrier uses `NAME/inside/LEASE` for each
participant. While participants are inside, `NAME/together` records the position of the last one
admitted.
"""

from collections.abc import Iterable, Mapping
from typing import Self

from attrs import frozen

from coord.aliases import Duration, refuses_bare_ms, to_ms
from coord.client import ops
from coord.client.ops import Text
from coord.errors import MaybeDone, Misuse
from coord.protocol.model import Event, KeyValue
from coord.recipes.errors import BarrierFull, session_ends
from coord.recipes.mirror import Mirror
from coord.recipes.parts.hold import Hold, Holds
from coord.recipes.parts.interfaces import KeptLease, KeyStore, only
from coord.recipes.parts.line import Entered, Place, is_leased_place, lease_name, line_of
from coord.recipes.parts.waits import check_timeout, until_gone, while_kept, within

PARTICIPANTS_MAX = 1000


class Barrier:
    """A barrier that blocks waiters while its key exists."""

    _outlives_fork = True

    def __init__(self, client: KeyStore, key: Text) -> None:
        self._client = client
        self._key = ops.key_bytes(key)

    async def shut(self, session: KeptLease | None = None) -> None:
        """Close the barrier. With a session, it opens automatically when the session ends.

        Raises:
            SessionLost: the session has ended; nothing was changed.
        """
        lease = 0 if session is None else session.lease
        with session_ends(session):
            await self._client.put(self._key, lease=lease)

    async def open(self) -> None:
        """Open the barrier, which releases all waiters."""
        await self._client.txn(success=[ops.delete(self._key)])

    async def wait(self) -> None:
        """Wait until the barrier opens, even if it closes again immediately."""
        reply = await self._client.get(self._key)
        kv = only(reply)
        if kv is not None:
            await until_gone(self._client, self._key, kv.create_revision, reply.revision)


class DoubleBarrier:
    """A barrier that a fixed number of participants enter and leave together.

    Its keys are NAME/inside/LEASE and NAME/together.

    Args:
        client: sends the requests.
        name: the name of the barrier.
        participants: how many enter together, 1 to 1000, each under its own session.

    Raises:
        Misuse: `participants` is out of range, or the name is invalid (see `Lock`).
    """

    def __init__(self, client: KeyStore, name: Text, participants: int) -> None:
        if not 1 <= participants <= PARTICIPANTS_MAX:
            raise Misuse(f"participants must be from 1 to {PARTICIPANTS_MAX}, got {participants}")
        self._client = client
        self._participants = participants
        self._folder = line_of(name)
        self._inside = self._folder + b"inside/"
        self._together = self._folder + b"together"
        self._holds = Holds(client)

    @refuses_bare_ms("timeout")
    async def enter(self, session: KeptLease, *, timeout: Duration | None = None) -> Inside:
        """Enter the barrier, and wait until all participants have entered.

        If the call is cancelled, this participant has not entered.

        Raises:
            BarrierFull: all participants are already inside.
            StillHeld: some participants were still missing after `timeout`; this participant has
                not entered.
            Unavailable: no member answered for `timeout`; this participant has not entered.
            SessionLost: the session ended.
        """
        timeout_ms = to_ms("timeout", timeout)
        check_timeout(timeout_ms)
        return await within(timeout_ms, self._enter(session))

    async def _enter(self, session: KeptLease) -> Inside:
        key = self._inside + lease_name(session.lease)
        rounds: list[_Round] = []

        async def turn_come(entered: Entered) -> bool:
            rounds.append(await self._gather(session, entered.place))
            return True

        while True:
            try:
                hold = await self._holds.take(session, key, b"", (), turn_come)
            except _PlaceGone:
                # Lost with the session, as the next attempt shows, or withdrawn by another task of
                # it.
                continue
            assert hold is not None
            since = rounds[-1].since
            last = rounds[-1].last
            return Inside(self._client, hold, since, self._inside, self._together, last)

    async def _gather(self, session: KeptLease, place: Place) -> _Round:
        """Wait until all are inside. Decided from the keys alone, so that all agree."""
        async with Mirror(self._client, self._folder) as mirror:
            ahead = _places(mirror, self._inside, place.token - 1)
            while True:
                own = mirror.keys.get(place.key)
                sign = mirror.keys.get(self._together)
                if own is None or own.create_revision != place.token:
                    raise _PlaceGone
                if sign is not None:
                    last = _Round.of(sign)
                    if place.token <= last.last:
                        return last
                    if _places(mirror, self._inside, last.last):
                        await self._withdraw(place, sign.create_revision)
                    else:  # the last to leave died before it could delete the sign
                        await _take_down(self._client, self._together, sign.create_revision)
                elif len(ahead) >= self._participants:
                    await self._withdraw(place, 0)
                elif len(ahead) == self._participants - 1:
                    await self._mark_all_entered(place, ahead)
                _forget_gone(ahead, await while_kept(session, mirror.change()))

    async def _withdraw(self, place: Place, sign: int) -> None:
        """Leave a full barrier. If its sign has changed, stay: the place may be in the next round.

        Raises:
            BarrierFull: the place is given up, and nobody has counted it.
        """
        unchanged = [ops.created(self._together, "==", sign), place.guard()]
        while True:
            try:
                reply = await self._client.txn(unchanged, [ops.delete(place.key)])
            except MaybeDone:
                continue
            if reply.succeeded:
                raise BarrierFull
            return

    async def _mark_all_entered(self, place: Place, ahead: Mapping[bytes, int]) -> None:
        """Write the sign that all are inside, if they still are. Called by the last to arrive."""
        there = [ops.created(key, "==", token) for key, token in ahead.items()]
        while True:
            try:
                await self._client.txn(
                    compare=[ops.missing(self._together), place.guard(), *there],
                    success=[ops.put(self._together, str(place.token))],
                )
                return
            except MaybeDone:
                continue


class _PlaceGone(Exception):
    """A place no longer exists. The next attempt finds out why."""


@frozen
class _Round:
    """Those who entered together: the revision of the sign, and the token of the last one."""

    since: int
    last: int

    @classmethod
    def of(cls, sign: KeyValue) -> Self:
        """Read the sign. Older clients leave it empty, which includes all older places."""
        last = int(sign.value) if sign.value.isdigit() else sign.create_revision
        return cls(sign.create_revision, last)


class Inside:
    """One participant between entering and leaving, created by `DoubleBarrier.enter`."""

    def __init__(
        self,
        client: KeyStore,
        hold: Hold,
        together_since: int,
        inside: bytes,
        together: bytes,
        last: int = 0,
    ) -> None:
        self._client = client
        self._hold = hold
        self._last = last or together_since  # token of the last one of this round
        self._inside = inside
        self._together = together
        self.together_since = together_since
        """The revision at which all were inside. The same for all, and larger in each round."""

    async def leave(self) -> None:
        """Leave the barrier, and wait until all other participants have left.

        Raises:
            NotHolder: already left.
            SessionLost: the session has ended, and this participant left with it.
        """
        await self._hold.release()
        async with Mirror(self._client, self._inside) as mirror:
            others = _places(mirror, self._inside, self._last)
            while others:
                _forget_gone(others, await mirror.change())
        await _take_down(self._client, self._together, self.together_since)


def _places(mirror: Mirror, inside: bytes, last: int) -> dict[bytes, int]:
    """Return the places created up to revision `last`, with their tokens."""
    return {
        key: kv.create_revision
        for key, kv in mirror.keys.items()
        if kv.create_revision <= last and is_leased_place(inside, kv)
    }


def _forget_gone(places: dict[bytes, int], events: Iterable[Event]) -> None:
    """Remove the places that were deleted, even if their keys were created again."""
    for event in events:
        if places.get(event.kv.key) != event.kv.create_revision:
            places.pop(event.kv.key, None)


async def _take_down(client: KeyStore, key: bytes, create_revision: int) -> None:
    while True:
        try:
            await client.txn(
                compare=[ops.created(key, "==", create_revision)], success=[ops.delete(key)]
            )
            return
        except MaybeDone:
            continue
