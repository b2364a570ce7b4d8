"""Programs for queues: producers put items; consumers complete, fail, return or forget them.

One queue is open, one is closed by a gate until it has a number of items, and one lets them through
in batches. After the end of the run, producers stop, and consumers continue until nothing is left.
Every item that was put must come out, even if programs die.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Literal

import attrs

from coord.client.client import Client
from coord.client.concurrency.tasks import first_of
from coord.client.ops import Text
from coord.errors import CoordError, MaybeDone
from coord.recipes.consumer import Consumer
from coord.recipes.delay_queue import DelayQueue, Mover
from coord.recipes.errors import AlreadyQueued, StaleClaim
from coord.recipes.gates.batch_gate import BatchGate
from coord.recipes.gates.conditions import Size
from coord.recipes.gates.gate import Gate, SizeGate
from coord.recipes.id_queue import IdQueue
from coord.recipes.parts.interfaces import KeptLease
from coord.recipes.priority_queue import PriorityQueue
from coord.recipes.queue import Claimed, Queue, QueueSettings
from simulation.recipes.actor import Actor
from simulation.recipes.cancellations import request_briefly
from simulation.recipes.journal import Delivery, Order, Settlement

ATTEMPTS_MAX = 4
POLLING_SHARE = 0.5  # of the consumers, in a queue that has polling ones
ITEMS_MAX = 40  # of one producer
SHUT_ITEMS_MAX = 80  # of one producer, while the gate is closed: far more than open any gate


@attrs.frozen
class QueuePlay:
    """One queue and its programs.

    Attributes:
        prefix: the prefix of its keys.
        gate_at: the number of items that opens its gate; 0 for no gate.
        in_batches: whether the gate closes again after each batch.
        kind: the class of the queue.
        done_ttl_ms: see QueueSettings. A run ends when all records under leases are deleted.
        polls: whether some consumers poll with `try_take`.
    """

    prefix: bytes
    gate_at: int = 0
    in_batches: bool = False
    kind: Literal["plain", "priority", "delay", "id"] = "plain"
    done_ttl_ms: int | None = None
    polls: bool = False

    @property
    def latch(self) -> bytes:
        """The key that exists once the gate has opened."""
        return self.prefix + b"gate/open"

    def _queue(self, actor: Actor) -> Queue:
        settings = QueueSettings(ATTEMPTS_MAX, done_ttl_ms=self.done_ttl_ms)
        return _KINDS[self.kind](actor.client, self.prefix, settings)

    def _consumer(self, actor: Actor, session: KeptLease, name: str) -> Consumer:
        queue = self._queue(actor)
        return Consumer(queue, session, name, self._gate(actor, queue))

    def _gate(self, actor: Actor, queue: Queue) -> Gate | None:
        name = self.prefix + b"gate"
        if not self.gate_at:
            return None
        if self.in_batches:
            return BatchGate(queue, name, Size(queue.ready.decode(), self.gate_at))
        return SizeGate(actor.client, name, queue.ready, self.gate_at)

    async def let_out(self, actor: Actor) -> None:
        """At the end, open the gate by hand for a last batch that is too small."""
        gate = self._gate(actor, self._queue(actor))
        assert gate is not None
        await actor.until(actor.is_over)
        while not self.is_over(actor):
            await actor.think(3.0)
            try:
                if not actor.journal.at_work[f"produce {self.prefix!r}"]:
                    await gate.force(actor.name)
            except CoordError as error:
                actor.failed(error)

    async def produce(self, actor: Actor) -> None:
        """Put items, each once, until the end."""
        queue = self._queue(actor)
        with actor.at_work(f"produce {self.prefix!r}"):
            number = 0
            while number < ITEMS_MAX or (number < SHUT_ITEMS_MAX and self._is_closed(actor)):
                await actor.think(2.0)
                if actor.is_over() and not self._is_closed(actor):
                    break
                number += 1
                await self._put(actor, queue, number)

    def _is_closed(self, actor: Actor) -> bool:
        waits = self.gate_at and not self.in_batches
        return bool(waits) and not actor.oracle.keys(self.latch)

    async def _put(self, actor: Actor, queue: Queue, number: int) -> None:
        way = actor.rng.random()
        count = 3 if way < 0.1 and self.kind != "id" else 1
        bodies = [f"{self.prefix!r}/{actor.name}/{number}/{n}" for n in range(count)]
        orders = [Order(self.prefix, body.encode()) for body in bodies]
        actor.journal.orders += orders
        try:
            if count > 1:
                payloads: list[Text] = list(bodies)
                ids = await queue.put_all(payloads)
            else:
                ids = [await _put_one(actor, queue, bodies[0], way > 0.9 and not self.in_batches)]
        except AlreadyQueued:
            actor.journal.orders.remove(orders[0])
            actor.count("names in the queue already")
            return
        except CoordError as error:
            actor.failed(error)
            return
        for order, item in zip(orders, ids, strict=True):
            order.id = item

    async def consume(self, actor: Actor) -> None:
        """Take items and end their claims in various ways, until the end."""
        lives = 0
        while not self.is_over(actor):
            lives += 1
            try:
                async with actor.client.session(ttl=actor.ttl_ms / 1000) as session:
                    consumer = self._consumer(actor, session, f"{actor.name}-{lives}")
                    await self._serve(actor, session, consumer)
            except CoordError as error:
                actor.failed(error)
                await actor.think()

    def is_over(self, actor: Actor) -> bool:
        """Tell whether all producers have ended, and no item is left."""
        journal = actor.journal
        oracle = actor.oracle
        if not actor.is_over() or journal.at_work[f"produce {self.prefix!r}"]:
            return False
        places = (b"ready/", b"held/", b"later/")
        if any(oracle.keys(self.prefix + place) != 0 for place in places):
            return False
        journal.over_at.setdefault(self.prefix, oracle.revision)
        return True

    async def _serve(self, actor: Actor, session: KeptLease, consumer: Consumer) -> None:
        take = self._poll if self.polls and actor.rng.random() < POLLING_SHARE else self._take
        for _ in range(actor.rng.randint(1, 20)):
            items = await take(actor, consumer)
            if self.is_over(actor):
                return
            for item in items:
                delivery = Delivery(
                    self.prefix, item.id, item.key, item.body, item.token, item.attempt,
                    session.lease,
                )  # fmt: skip
                actor.journal.deliveries.append(delivery)
                await actor.think()
                is_settled = await _settle(actor, consumer, item, delivery)
                if not is_settled:
                    return  # items still held return when the session ends

    async def _poll(self, actor: Actor, consumer: Consumer) -> list[Claimed]:
        await actor.think(4.0)
        return await consumer.try_take(actor.rng.choice((1, 3)))

    async def _take(self, actor: Actor, consumer: Consumer) -> list[Claimed]:
        """Wait for items. Return none when the run is over or the wait was cancelled."""
        count = actor.rng.choice((1, 1, 1, 3))
        if actor.rng.random() < 0.1:
            answers = await request_briefly(actor, lambda: consumer.take(count))
            return answers[0] if answers else []
        taking = asyncio.ensure_future(consumer.take(count))
        over = asyncio.ensure_future(actor.until(lambda: self.is_over(actor)))
        patience_s = 0.05 if actor.rng.random() < 0.05 else None
        try:
            await asyncio.wait(
                (taking, over), timeout=patience_s, return_when=asyncio.FIRST_COMPLETED
            )
            if taking.done():
                return taking.result()
            actor.count("takes cancelled")
            return []
        finally:
            taking.cancel()
            over.cancel()
            await asyncio.gather(taking, over, return_exceptions=True)

    async def move(self, actor: Actor) -> None:
        """Take part in moving due items, until the end."""
        over = asyncio.ensure_future(actor.until(lambda: self.is_over(actor)))
        while not over.done():
            try:
                async with actor.client.session(ttl=actor.ttl_ms / 1000) as session:
                    queue = self._queue(actor)
                    assert isinstance(queue, DelayQueue)
                    await first_of(Mover(queue, session).run(), asyncio.wait((over,)))
            except CoordError as error:
                actor.failed(error)
                await actor.think()


async def _put_one(actor: Actor, queue: Queue, body: str, first: bool) -> str:
    rng = actor.rng
    match queue:
        case PriorityQueue():
            return await queue.put(body, first=first, priority=rng.randrange(3))
        case DelayQueue() if not first:
            return await queue.put(body, delay=rng.choice((0, 20, 300)) / 1000)
        case IdQueue():
            return await queue.put(body, first=first, name=f"n{rng.randrange(6)}")
        case _:
            return await queue.put(body, first=first)


async def _settle(actor: Actor, consumer: Consumer, item: Claimed, delivery: Delivery) -> bool:
    """End the claim of an item in one of several ways. Return False if it may still be held."""
    way = actor.rng.random()
    try:
        if way < 0.75:
            revision = await consumer.complete(item, actor.name)
            actor.journal.settlements.append(Settlement(delivery, revision))
        elif way < 0.85:
            await consumer.fail(item, "on purpose")
        elif way < 0.95:
            await consumer.give_back(item)
        else:
            actor.count("items forgotten")
            return False
    except StaleClaim:
        if way < 0.75:
            actor.journal.settlements.append(Settlement(delivery, 0))
    except MaybeDone as error:
        actor.failed(error)
        return False
    return True


_KINDS: Mapping[str, Callable[[Client, bytes, QueueSettings], Queue]] = {
    "plain": Queue,
    "priority": PriorityQueue,
    "delay": DelayQueue,
    "id": IdQueue,
}

OPEN = QueuePlay(b"queue/", done_ttl_ms=10_000)
GATED = QueuePlay(b"gated/", gate_at=12)
BATCHES = QueuePlay(b"batch/", gate_at=5, in_batches=True)
PRIORITY = QueuePlay(b"ranked/", kind="priority")
DELAYED = QueuePlay(b"delayed/", kind="delay")
NAMED = QueuePlay(b"named/", kind="id")
