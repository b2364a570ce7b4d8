"""Election: at most one candidate leads at a time, in order of arrival.

docs/recipes/election.md has the guarantees and caveats.

Cost: one round trip to enter, and one to check who is ahead. Each candidate watches only its
predecessor (see `coord.recipes.parts.line`), so a resignation wakes one candidate. Proclaiming and
resigning take one round trip each.
"""

import contextlib
from collections.abc import AsyncGenerator

from attrs import frozen

from coord.client import ops
from coord.client.ops import Text
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, RangeReply
from coord.recipes.errors import NotLeader, SessionLost
from coord.recipes.mirror import Mirror
from coord.recipes.parts.hold import Hold, Holds
from coord.recipes.parts.interfaces import KeptLease, KeyStore
from coord.recipes.parts.line import (
    Entered,
    is_leased_place,
    lease_name,
    longer,
    read_first,
    wait_in_line,
)
from coord.recipes.parts.waits import until_gone, while_kept


@frozen
class Leader:
    """The current leader: its key, the value it proclaimed, its fencing token and its lease."""

    key: bytes
    value: bytes
    token: int
    lease: int


class Leadership:
    """The leadership won in an election.

    It lasts until the leader resigns, its key is deleted, or its session ends.
    """

    def __init__(self, client: KeyStore, session: KeptLease, key: bytes, token: int) -> None:
        self._client = client
        self._session = session
        self.key = key
        self.token = token
        self._is_over = False

    def has_ended(self) -> bool:
        """Return whether the leadership is known to have ended. Thread-safe; sends no request.

        Returns True after `resign` or `ended`, when the session is lost, and when a build gives up
        the leadership. False does not prove that this process is still the leader; use `guard` for
        that.
        """
        return self._is_over or self._session.lost.is_set()

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once this leadership has ended."""
        # The create revision: it survives `proclaim`, and differs if the session campaigns again.
        return ops.created(self.key, "==", self.token)

    async def proclaim(self, value: Text) -> int:
        """Change the value that observers see.

        Returns:
            The revision of the change.

        Raises:
            NotLeader: the leadership has ended; nothing was written.
        """
        put = ops.put(self.key, value, lease=self._session.lease)
        reply = await self._client.txn(compare=[self.guard()], success=[put])
        if not reply.succeeded:
            raise NotLeader
        return reply.revision

    async def resign(self) -> None:
        """End the leadership, so that the next candidate leads. Does nothing if it has ended."""
        await self._client.txn(compare=[self.guard()], success=[ops.delete(self.key)])
        self._is_over = True

    async def ended(self) -> None:
        """Wait until the leadership has ended, for any reason."""
        with contextlib.suppress(SessionLost):
            await while_kept(
                self._session, until_gone(self._client, self.key, self.token, self.token)
            )
        self._is_over = True


class Election:
    """A leader election among all clients that use the same prefix."""

    _outlives_fork = True

    def __init__(self, client: KeyStore, prefix: Text) -> None:
        self._client = client
        self._prefix = ops.key_bytes(prefix)
        self._holds = Holds(client)

    async def campaign(self, session: KeptLease, value: Text = b"") -> Leadership:
        """Become a candidate, and wait until this session is the leader.

        A session that campaigns again keeps its position among the candidates. Cancelling the call
        withdraws the session, unless another task of the same session is waiting or has won. If the
        cluster is unreachable, the session is withdrawn later. After any other error, the session
        remains a candidate: campaign again, or end the session.

        Raises:
            SessionLost: the session ended before it was elected, and is no longer a candidate.
        """
        hold = await self.hold(session, value)
        # The tasks of a session share one leadership, which ends with the first `resign`.
        self._holds.keep(session, hold)
        return Leadership(self._client, session, hold.key, hold.token)

    async def hold(self, session: KeptLease, value: Text = b"") -> Hold:
        """Campaign for a leadership that ends when the last task that holds it has released it.

        In other respects, this works like `campaign`. If the session has already won with
        `campaign`, releasing the hold does not end that leadership.
        """
        encoded = ops.text_bytes(value)

        async def turn_come(entered: Entered) -> bool:
            place = entered.place
            (own,) = entered.answers
            assert isinstance(own, RangeReply)
            if not entered.is_new and own.kvs[0].value != encoded:
                put = ops.put(place.key, encoded, lease=session.lease)
                await self._client.txn(compare=[place.guard()], success=[put])
            await wait_in_line(self._client, session, place, self._prefix, self._is_place)
            return True

        key = self._prefix + lease_name(session.lease)
        hold = await self._holds.take(session, key, encoded, [ops.get(key)], turn_come, stays=True)
        assert hold is not None
        return hold

    async def leader(self) -> Leader | None:
        """Return the current leader, or None.

        Costs one linearizable read, or a few more if the prefix contains older keys that are not
        candidates.
        """
        since = 0
        limit = 1
        while True:
            reading = read_first(self._prefix, since, limit)
            (page,) = (await self._client.txn(success=[reading])).replies
            assert isinstance(page, RangeReply)
            first = next(filter(self._is_place, page.kvs), None)
            if first is not None and limit == 1:
                return _leader(first)
            if first is not None:
                # Read this key again on its own, to get its value.
                since = first.create_revision
                limit = 1
            elif page.more:
                since = page.kvs[-1].create_revision + 1
                limit = longer(limit)
            else:
                return None

    async def observe(self) -> AsyncGenerator[Leader]:
        """Yield the current leader, then each new leader and each new value from `proclaim`.

        Changes arrive in order. If the value changes several times between two iterations, you may
        get only the newest value, which is never skipped. Close the generator to stop.
        """
        last: Leader | None = None
        async with Mirror(self._client, self._prefix) as line:
            while True:
                places = filter(self._is_place, line.keys.values())
                first = min(places, key=lambda kv: kv.create_revision, default=None)
                leader = None if first is None else _leader(first)
                if leader is not None and leader != last:
                    yield leader
                last = leader
                await line.change()

    def _is_place(self, kv: KeyValue) -> bool:
        """Exclude data, and the keys of elections whose prefix begins with this one."""
        return is_leased_place(self._prefix, kv)


def _leader(kv: KeyValue) -> Leader:
    return Leader(kv.key, kv.value, kv.create_revision, kv.lease)
