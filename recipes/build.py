"""Elected build: one participant computes a result, and all receive it.

Guarantee: only the elected leader computes. If it fails, the next in line takes over. The result is
published once, by a transaction with the conditions that its sender still leads and that nothing is
published yet. So even if two leaders both believe that they lead, only one result is published.
Everybody who takes part or waits gets that result.

What breaks it: a computation may be started more than once. The second usually starts after the
first has failed, but both can run at the same time if a leader was paused for longer than its time
to live. Side effects must allow for this, or use `Leadership.guard()`.

Cost: an election to take part, two watches while waiting, a read and a transaction to publish.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, NoReturn, TypeVar, cast

from attrs import frozen

from coord.client import ops
from coord.client.ops import Text
from coord.client.racing import unless
from coord.errors import MaybeDone
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import RangeReply
from coord.recipes.election import Election, Leadership
from coord.recipes.errors import NotLeader
from coord.recipes.parts.interfaces import KeptLease, KeyStore, UntilCompacted, next_batch, only
from coord.recipes.parts.waiting import while_kept

T = TypeVar("T")


@frozen
class Built:
    """A published result and its revision."""

    value: bytes
    revision: int


Compute = Callable[[Leadership], Coroutine[Any, Any, Text]]


class Build:
    """One build. Its keys begin with `prefix`, which is its own and should end with a slash."""

    def __init__(self, client: KeyStore, prefix: Text) -> None:
        self._client = client
        prefix = ops.key_bytes(prefix)
        self.key = prefix + b"result"
        """The key of the result."""
        self._election = Election(client, prefix + b"line/")

    async def result(self) -> Built | None:
        """Return the result if it is published. One read."""
        found = only(await self._client.get(self.key))
        return None if found is None else _built(found)

    async def wait(self) -> Built:
        """Wait for the result without taking part."""
        while True:
            reply = await self._client.get(self.key)
            found = only(reply)
            if found is not None:
                return _built(found)
            with UntilCompacted():
                return await self._published(reply.revision + 1)

    async def take_part(self, session: KeptLease, compute: Compute, name: Text = b"") -> Built:
        """Return the result: computed here if this session is elected, else received.

        Args:
            session: the session of this participant.
            compute: returns the result, at most 1 MiB. Store a larger one elsewhere and return its
                location. Cancelled if the leadership ends first.
            name: shown to others as the one who computes.

        Raises:
            SessionLost: the session ended first.
            Exception: any error of `compute`; the next in line then tries.
        """
        return await while_kept(session, self._race(session, compute, name))

    async def _race(self, session: KeptLease, compute: Compute, name: Text) -> Built:
        received = asyncio.ensure_future(self.wait())
        building = asyncio.ensure_future(self._lead(session, compute, name))
        try:
            await asyncio.wait((received, building), return_when=asyncio.FIRST_COMPLETED)
            return building.result() if building.done() else received.result()
        finally:
            received.cancel()
            building.cancel()
            await asyncio.gather(received, building, return_exceptions=True)

    async def _lead(self, session: KeptLease, compute: Compute, name: Text) -> Built:
        while True:
            try:
                hold = await self._election.hold(session, name)
            except MaybeDone:
                continue  # the next attempt finds the place in line
            leadership = Leadership(self._client, session, hold.key, hold.token)
            try:
                return await self._result_of(leadership, compute)
            except NotLeader:
                continue
            finally:
                # Not `resign`: another call of this session may lead now.
                await hold.abandon()

    async def _result_of(self, leadership: Leadership, compute: Compute) -> Built:
        # The previous leader may have published. This read is later than the end of its leadership.
        built = await self.result()
        if built is not None:
            return built
        value = await _while_leading(leadership, compute(leadership))
        while True:
            try:
                return await self._publish(leadership, value)
            except MaybeDone:
                continue  # the next attempt finds the result if it was published

    async def _publish(self, leadership: Leadership, value: Text) -> Built:
        reply = await self._client.txn(
            compare=[leadership.guard(), ops.missing(self.key)],
            success=[ops.put(self.key, value)],
            failure=[ops.get(self.key)],
        )
        if reply.succeeded:
            return Built(ops.text_bytes(value), reply.revision)
        answer = reply.replies[0]
        assert isinstance(answer, RangeReply)
        found = only(answer)
        if found is None:
            raise NotLeader
        return _built(found)

    async def _published(self, start_revision: int) -> Built:
        async with self._client.watch(self.key, start_revision=start_revision) as watch:
            while True:
                for event in (await next_batch(watch)).events:
                    if event.kind is EventKind.PUT:
                        return _built(event.kv)


async def _while_leading(leadership: Leadership, awaited: Coroutine[Any, Any, T]) -> T:
    """Await `awaited`. If the leadership ends first, cancel it and raise NotLeader."""

    async def refuse() -> NoReturn:
        await leadership.ended()
        raise NotLeader

    return cast("T", await unless(refuse(), awaited, None))


def _built(kv: KeyValue) -> Built:
    return Built(kv.value, kv.mod_revision)
