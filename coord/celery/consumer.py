"""Consumes messages, which are held under the lease of this connection and found by a watch.

All messages delivered to a connection are under one prefix, whether a publisher put them there or
the consumer claimed them from a queue. Only the watch of this prefix passes them on, so none is
lost with the answer to a claim. If the process dies, its lease ends, and the store itself returns
the messages to their queues.

One task for each queue claims as many messages as there is room for. If the queue is empty, the
same transaction declares the connection idle, so that publishers deliver to it. The task then
watches the queue, because messages can also return to it.

An expired task stays in its queue until a worker discards it, as on Redis, but for a day at most.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Coroutine
from typing import Any

import msgspec
from attrs import define, evolve, field, frozen

from coord.celery.ack_writer import AckWriter
from coord.celery.admission import Admission
from coord.celery.keys import TIME_DIGITS, Keys, unquoted
from coord.celery.large_values import LargeValues
from coord.celery.publisher import NO_ACK, ONE_SLOT, Publisher
from coord.celery.revocations import Revocations
from coord.celery.stored_message import StoredMessage, decode_message
from coord.celery.unsent import UnsentMessages
from coord.client import ops
from coord.client.client import Client
from coord.client.concurrency.tasks import first_of
from coord.client.retrying import keep_running, until_answered
from coord.client.session import Session
from coord.errors import CoordError, ErrorCode
from coord.protocol.limits import CLAIM_KEYS_MAX
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import ClaimReply, RangeReply, TxnOp
from coord.recipes.delay_queue import DelayQueue, Mover
from coord.recipes.errors import SessionLost
from coord.recipes.parts.interfaces import UntilCompacted, next_batch
from coord.recipes.parts.waits import until_changed

UNREAD_MAX = 500
"""Messages delivered but not yet read by the application, if the channel has no prefetch limit."""

log = logging.getLogger("coord.celery")


@frozen
class Delivery:
    """A message delivered to this connection.

    Attributes:
        queue: its queue.
        key: its present key.
        token: identifies this delivery; needed to return the message.
        message: the message.
        deliveries: how often it has been delivered, this time included.
        large_body: the reference to its body, if that is stored in parts.
        is_revoked: it is a task that a worker must discard.
    """

    queue: str
    key: bytes
    token: int
    message: StoredMessage
    deliveries: int
    large_body: bytes = b""
    is_revoked: bool = False


@define(eq=False)
class PrefetchWindow:
    """The messages that a channel holds, and their limit. Only the client's thread uses it.

    Attributes:
        limit: the number of unacknowledged messages; 0 for no limit.
        unacked: keys of the unacknowledged messages.
        unread: keys of those that the application may not have read yet.
    """

    limit: int = 0
    unacked: set[bytes] = field(factory=set)
    unread: set[bytes] = field(factory=set)
    changed: asyncio.Event = field(factory=asyncio.Event)
    claiming: asyncio.Lock = field(factory=asyncio.Lock)
    """Held by the one queue of the channel that claims messages, so that all respect the limit."""
    _full: asyncio.Event = field(factory=asyncio.Event, init=False)

    def room(self) -> int:
        """Return how many more messages can be delivered."""
        if self.limit:
            return self.limit - len(self.unacked)
        return UNREAD_MAX - len(self.unread)

    def resize(self, limit: int) -> None:
        """Change the limit."""
        self.limit = limit
        self._on_change()

    def mark_read(self, key: bytes) -> None:
        """Note that the application has read a message."""
        self.unread.discard(key)
        self._on_change()

    def add(self, key: bytes) -> None:
        """Add a message."""
        self.unacked.add(key)
        self.unread.add(key)
        self._on_change()

    def remove(self, key: bytes) -> None:
        """Remove a message that was acknowledged or returned."""
        self.unacked.discard(key)
        self.unread.discard(key)
        self._on_change()

    async def until(self, condition: Callable[[], bool]) -> None:
        """Return when a condition on this window holds."""
        while not condition():
            self.changed.clear()
            await self.changed.wait()

    async def until_full(self) -> None:
        """Return when there is no room. All idle queues wait here, so other changes wake none."""
        while self.room() > 0:
            self._full.clear()
            await self._full.wait()

    def _on_change(self) -> None:
        self.changed.set()
        if self.room() <= 0:
            self._full.set()


@frozen
class Subscription:
    """A request for the messages of a queue.

    Attributes:
        queue: the queue.
        window: limits how many are delivered.
        no_ack: they are not acknowledged, and can be lost if this connection ends.
        lister_group: if this is a Celery worker, its control exchange; see `delayed_tasks.py`.
    """

    queue: str
    window: PrefetchWindow
    no_ack: bool = False
    lister_group: str | None = None


class Consumer:
    """Everything that one connection consumes, under one session.

    Args:
        client: sends the requests.
        keys: the keys of the application.
        session: holds the messages until they are acknowledged.
        deliver: called with each message, on the client's thread.
        fail: called there with an error after which no more messages are delivered.
    """

    def __init__(
        self,
        client: Client,
        keys: Keys,
        session: Session,
        deliver: Callable[[Delivery], object],
        fail: Callable[[CoordError], object],
    ) -> None:
        self._client = client
        self._keys = keys
        self._session = session
        self._deliver = deliver
        self._fail = fail
        self.connection = f"{session.lease:016x}".encode()
        """Names this connection in keys."""
        self._unacked = keys.unacked_of(self.connection)
        self._subscriptions: dict[str, Subscription] = {}
        self._claiming: dict[str, asyncio.Task[None]] = {}
        self._windows: dict[bytes, PrefetchWindow] = {}
        """The window that each delivered message takes room in."""
        self._ended: set[bytes] = set()
        """Delivered messages that no longer exist: they were deleted with the result of a task."""
        self._large = LargeValues(client, keys.prefix)
        self._large_bodies: dict[bytes, bytes] = {}
        """References to the bodies of delivered messages, if these are stored in parts."""
        self._acks = AckWriter(client, session, fail)
        self._admission = Admission(client, keys, self.connection, session.lease)
        self._revocations = Revocations(client, keys)
        self._seen = 0
        self._progress = asyncio.Event()
        self._watching = asyncio.create_task(self._watch_deliveries(), name="celery messages")
        self._moving: asyncio.Task[None] | None = None

    @property
    def lease(self) -> int:
        """The lease that ends with this connection."""
        return self._session.lease

    @property
    def is_receiving(self) -> bool:
        """Whether messages can still be delivered to this connection; any thread may ask."""
        return not (self._session.lost.is_set() or self._watching.done())

    # --- queues -----------------------------------------------------------------------------

    def subscribe(self, subscription: Subscription) -> None:
        """Deliver the messages of a queue from now on."""
        queue = subscription.queue
        self.unsubscribe(queue)
        self._subscriptions[queue] = subscription
        self._claiming[queue] = asyncio.create_task(
            self._run(self._claim_forever, subscription), name=f"celery queue {queue}"
        )
        if self._moving is None:
            self._moving = asyncio.create_task(self._run(self._take_part), name="celery delays")

    def unsubscribe(self, queue: str) -> None:
        """Deliver no more messages of a queue."""
        if subscription := self._subscriptions.pop(queue, None):
            self._claiming.pop(queue).cancel()
            if subscription.lister_group is not None:
                lister = self._keys.lister(subscription.lister_group, queue, self.connection)
                self._acks.add(lister, ops.delete(lister))
            idle = self._keys.idle(queue) + self.connection
            self._acks.add(idle, ops.delete(idle))

    async def fetch(self, queue: str) -> Delivery | None:
        """Return the first message of a queue, or None if it is empty or the space is held."""
        target = self._keys.fetched(self.connection, queue)
        claim = ops.claim(self._keys.ready(queue), target, self.lease, 1)
        while True:
            reply = await self._client.txn([ops.missing(self._keys.holds, prefix=True)], [claim])
            claimed = reply.replies[0] if reply.succeeded else None
            if not isinstance(claimed, ClaimReply) or not claimed.kvs:
                return None
            if delivery := await self._decode(queue, claimed.kvs[0]):
                return delivery

    async def catch_up(self, queue: str) -> None:
        """Pass on the messages that are on their way, and the next one of a subscribed queue."""
        target = self._keys.unacked(self.connection, queue)
        claim = ops.claim(self._keys.ready(queue), target, self.lease, 1)
        held = ops.get(target, prefix=True, keys_only=True)
        is_free = ops.missing(self._keys.holds, prefix=True)
        reply = (await self._client.txn([is_free], [claim, held], [held])).replies[-1]
        assert isinstance(reply, RangeReply)
        revision = max((kv.mod_revision for kv in reply.kvs), default=0)
        await first_of(self._until_seen(revision), self._session.lost.wait(), self._watch_ended())

    async def _watch_ended(self) -> None:
        await asyncio.wait((self._watching,))

    async def close(self) -> None:
        """Stop consuming. Messages that were not acknowledged return to their queues."""
        for queue in list(self._subscriptions):
            self.unsubscribe(queue)
        try:
            async with asyncio.timeout(self._session.CLOSE_TIMEOUT_MS / 1000):
                await self.flush()
        except TimeoutError:
            log.warning(
                "the cluster does not answer; recently acknowledged messages may be delivered again"
            )
        self._watching.cancel()
        if self._moving is not None:
            self._moving.cancel()
            await asyncio.wait((self._moving,))
        await self._session.close()

    # --- messages ---------------------------------------------------------------------------

    def mark_read(self, key: bytes) -> None:
        """Note that the application has read a message."""
        if window := self._windows.get(key):
            window.mark_read(key)

    def acknowledge(self, key: bytes) -> None:
        """Delete a message, because it was processed."""
        has_ended = key in self._ended
        large_body = self._large_bodies.get(key, b"")
        self._release(key)
        if not has_ended:
            self._acks.add(key, self._large.delete_with(key, large_body), urgent=False)

    def requeue(self, key: bytes, token: int) -> None:
        """Return a message to its old place in the queue."""
        self._release(key)
        self._acks.add(key, ops.give_back(key, token))

    async def flush(self) -> None:
        """Return when the cluster has confirmed all that was acknowledged or returned."""
        await self._acks.flush()

    def _release(self, key: bytes) -> None:
        self._ended.discard(key)
        self._large_bodies.pop(key, None)
        if window := self._windows.pop(key, None):
            window.remove(key)

    async def _watch_deliveries(self) -> None:
        """Pass on each message delivered to this connection."""
        start = 0
        try:
            while True:
                with UntilCompacted():
                    async with self._client.watch(
                        self._unacked, prefix=True, start_revision=start
                    ) as watch:
                        self._on_progress(max(self._seen, watch.revision))
                        while True:
                            batch = await next_batch(watch)
                            new = [
                                event.kv for event in batch.events if event.kind is EventKind.PUT
                            ]
                            revoked = await self._revocations.among(new)
                            for event in batch.events:
                                if event.kind is EventKind.PUT:
                                    await self._receive(event.kv, revoked)
                                else:
                                    self._on_deleted(event.kv.key)
                            self._on_progress(batch.revision)
                            start = batch.revision + 1
                # The watch's revision was compacted: read the current messages, then watch again.
                reply = await self._client.get(self._unacked, prefix=True)
                revoked = await self._revocations.among(reply.kvs)
                for kv in reply.kvs:
                    if kv.key not in self._windows:
                        await self._receive(kv, revoked)
                start = reply.revision + 1
        except CoordError as error:
            self._fail(error)

    def _on_progress(self, revision: int) -> None:
        self._seen = revision
        self._progress.set()
        self._progress = asyncio.Event()

    async def _until_seen(self, revision: int) -> None:
        """Return when all messages delivered up to a revision were passed on."""
        while self._seen < revision:
            await self._progress.wait()

    async def _receive(self, kv: KeyValue, revoked: set[bytes]) -> None:
        """Pass a delivered message on, or give it back if it has no subscriber or no room."""
        queue = unquoted(kv.key[len(self._unacked) :].partition(b"/")[0])
        subscription = self._subscriptions.get(queue)
        window = subscription.window if subscription else None
        if window is None or (window.limit and window.room() <= 0):
            self._acks.add(kv.key, ops.give_back(kv.key, kv.create_revision))
        elif delivery := await self._decode(queue, kv):
            window.add(kv.key)
            self._windows[kv.key] = window
            self._deliver(evolve(delivery, is_revoked=True) if kv.key in revoked else delivery)

    async def _decode(self, queue: str, kv: KeyValue) -> Delivery | None:
        """Return a message. One that has expired or cannot be decoded is deleted instead."""
        large_body = b""
        try:
            message = decode_message(kv.value)
        except msgspec.DecodeError as error:
            log.error("deleted a message of queue %r that cannot be decoded: %s", queue, error)
        else:
            large_body = message.large_body
            if not message.expires_unix_ms or message.expires_unix_ms > time.time() * 1000:
                if not large_body:
                    return Delivery(queue, kv.key, kv.create_revision, message, kv.claims)
                if (body := await until_answered(lambda: self._large.read(large_body))) is not None:
                    self._large_bodies[kv.key] = large_body
                    whole = msgspec.structs.replace(message, body=body)
                    return Delivery(queue, kv.key, kv.create_revision, whole, kv.claims, large_body)
                log.warning("deleted a message of queue %r whose body no longer exists", queue)
        self._acks.add(kv.key, self._large.delete_with(kv.key, large_body))
        return None

    def _on_deleted(self, key: bytes) -> None:
        """Note that a message no longer exists, so that its acknowledgement is not written."""
        if key in self._windows:
            self._ended.add(key)
        self._acks.discard(key)

    # --- claiming ---------------------------------------------------------------------------

    async def _run(self, work: Callable[..., Coroutine[Any, Any, None]], *args: object) -> None:
        """Run a background task and report an error that ends it."""
        try:
            await work(*args)
        except SessionLost:
            return  # whoever opened the session reports this
        except CoordError as error:
            if error.code is not ErrorCode.STOPPING:
                self._fail(error)

    async def _take_part(self) -> None:
        """Run the background work: register, follow revocations, send delayed and unsent tasks."""
        following = self._admission.run(), self._revocations.follow()
        await first_of(*following, self._move_delayed(), self._send_unsent())

    async def _send_unsent(self) -> None:
        await self._admission.granted.wait()
        client = self._client
        keys = self._keys
        await UnsentMessages(client, keys, Publisher(client, keys)).take_over(self._session)

    async def _move_delayed(self) -> None:
        await self._admission.granted.wait()
        await Mover(DelayedMessages(self._client, self._keys), self._session).run()

    async def _claim_forever(self, subscription: Subscription) -> None:
        await self._admission.granted.wait()
        if (group := subscription.lister_group) is not None:
            lister = self._keys.lister(group, subscription.queue, self.connection)
            self._acks.add(lister, ops.put(lister, lease=self.lease))
        # Claim nothing before the watch of deliveries has started.
        await self._until_seen(1)
        await keep_running(lambda: self._claim_or_wait(subscription))

    async def _claim_or_wait(self, subscription: Subscription) -> None:
        """Claim messages, or wait until there are some."""
        queue = subscription.queue
        window = subscription.window
        async with window.claiming:
            await window.until(lambda: window.room() > 0)
            idle_since = await self._claim_or_declare_idle(subscription)
        if idle_since:
            await first_of(self._arrival(queue, idle_since), window.until_full())
            if window.room() <= 0:
                await self._client.delete(self._keys.idle(queue) + self.connection)

    async def _claim_or_declare_idle(self, subscription: Subscription) -> int:
        """Claim messages and return 0, or declare this connection idle and return the revision."""
        queue = subscription.queue
        room = subscription.window.room()
        ready = self._keys.ready(queue)
        idle = self._keys.idle(queue) + self.connection
        flags = (ONE_SLOT if room == 1 else b"") + (NO_ACK if subscription.no_ack else b"")
        unacked = self._keys.unacked(self.connection, queue)
        claim = ops.claim(ready, unacked, self.lease, min(room, CLAIM_KEYS_MAX))
        reply = await self._client.txn(
            [ops.missing(ready, prefix=True)],
            [ops.put(idle, flags, lease=self.lease)],
            [ops.delete(idle), claim],
        )
        if reply.succeeded:
            return reply.revision
        claimed = reply.replies[-1]
        if isinstance(claimed, ClaimReply) and claimed.kvs:
            await self._until_seen(reply.revision)
        return 0

    async def _arrival(self, queue: str, revision: int) -> None:
        """Return when a message was added to a queue since `revision`, or may have been."""
        await until_changed(
            self._client, self._keys.ready(queue), revision, prefix=True, no_delete=True
        )


class DelayedMessages(DelayQueue):
    """The delayed messages of all queues. When due, each is moved to its own queue."""

    def __init__(self, client: Client, keys: Keys) -> None:
        super().__init__(client, keys.prefix)
        self._keys = keys

    def bringing(self, kv: KeyValue) -> list[TxnOp]:
        """Return the operations that move a message, by priority and with its time to live."""
        rank_and_queue, number = kv.key[len(self.later) + TIME_DIGITS :].split(b"/")
        rank = rank_and_queue[:1]
        queue = unquoted(rank_and_queue[1:])
        ready = self._keys.ready(queue) + rank + number
        return [ops.put(ready, kv.value, lease=kv.lease), ops.delete(kv.key)]
